//! Handlers for Prometheus's exposition formats, at the import path of VictoriaMetrics and the paths of the
//! Pushgateway.

use axum::http::{Method, StatusCode};
use axum::response::Response;
use base64::prelude::{BASE64_URL_SAFE_NO_PAD, Engine as _};
use percent_encoding::percent_decode_str;
use saturn_formats::decoders::{ExpositionFormat, IngestFormat};

use crate::error::IngestError;
use crate::push::{PushRequest, plain_response};

fn syntax(push: &PushRequest) -> ExpositionFormat {
    match push.media_type().as_str() {
        "application/openmetrics-text" => ExpositionFormat::OpenMetrics,
        "application/vnd.google.protobuf" => ExpositionFormat::Protobuf,
        _ => ExpositionFormat::Classic,
    }
}

pub(crate) async fn import(push: PushRequest) -> Response {
    let format = Ok(IngestFormat::Text(syntax(&push)));
    plain_response(push.store(format).await, StatusCode::NO_CONTENT)
}

pub(crate) async fn push(push: PushRequest) -> Response {
    let group = push.parts.uri.path().split_once("/metrics/").and_then(|(_, path)| group(path));
    let wrong = "invalid path: expected /metrics/job/JOB followed by /LABEL/VALUE pairs; label names \
                 must not start with __";
    let format = group
        .map(|group| IngestFormat::Push(syntax(&push), group))
        .ok_or_else(|| IngestError::invalid(wrong));
    let success = if push.parts.method == Method::DELETE { StatusCode::ACCEPTED } else { StatusCode::OK };
    plain_response(push.store(format).await, success)
}

/// The grouping labels of a path. The path is split before it is decoded, so a value may contain `%2F`.
fn group(path: &str) -> Option<Vec<(String, String)>> {
    let parts = path.trim_end_matches('/').split('/').map(|part| percent_decode_str(part).decode_utf8().ok());
    let parts: Vec<_> = parts.collect::<Option<_>>()?;
    let (pairs, []) = parts.as_chunks::<2>() else { return None };
    let labels = pairs.iter().map(|[name, value]| match name.strip_suffix("@base64") {
        _ if name.is_empty() || name.starts_with("__") => None,
        Some(name) => Some((
            name.to_owned(),
            String::from_utf8(BASE64_URL_SAFE_NO_PAD.decode(value.trim_end_matches('=')).ok()?).ok()?,
        )),
        None => Some((name.to_string(), value.to_string())),
    });
    labels
        .collect::<Option<Vec<_>>>()
        .filter(|labels| labels.first().is_some_and(|(name, job)| name == "job" && !job.is_empty()))
}

#[cfg(test)]
mod tests {
    #[test]
    fn a_group_begins_with_a_job_and_has_pairs() {
        assert_eq!(
            super::group("job/a%2Fb/x@base64/="),
            Some(vec![("job".into(), "a/b".into()), ("x".into(), String::new())])
        );
        for path in ["", "job", "job@base64/=", "x/a", "job/a/b", "job/a/__b/c", "job/%ff", "job@base64/*"] {
            assert_eq!(super::group(path), None, "{path}");
        }
    }
}
