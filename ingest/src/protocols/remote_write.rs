//! Handler for remote write 1.0 and 2.0, and for the agents' compact protocol, which gets 2.0 responses.

use axum::http::{HeaderValue, StatusCode};
use axum::response::Response;
use saturn_formats::collection::COMPACT_CONTENT_TYPE;
use saturn_formats::decoders::IngestFormat;
use saturn_formats::fleet::REPLAY_RATE_HEADER;
use saturn_formats::prometheus::remote_write2::{DROPPED_HEADER, WRITTEN_HEADERS};

use crate::error::IngestError;
use crate::push::{PushRequest, plain_response};

pub(crate) async fn write(mut push: PushRequest) -> Response {
    if push.encoding.is_empty() {
        push.encoding = "snappy".to_owned();
    }
    let (format, is_vmagent) = (format(&push), push.header("user-agent").starts_with("vmagent"));
    let is_2 = matches!(format, Ok(IngestFormat::RemoteWrite2 | IngestFormat::Compact));
    let replay_rate = push.ingest.admission.replay_rate();
    let result = push.store(format).await.map_err(|error| match error.status {
        // vmagent would retry the request forever, and send nothing else.
        StatusCode::PAYLOAD_TOO_LARGE if is_vmagent => IngestError::invalid(error.message),
        _ => error,
    });
    // Prometheus treats each count that differs from what it has sent as a failure, so dropped items count too.
    let counts = result.as_ref().map_or([0; 3], |written| {
        let histograms = written.histograms + written.dropped_histograms;
        let floats = (written.samples + written.dropped).saturating_sub(histograms);
        [floats, histograms, written.exemplars + written.dropped_exemplars]
    });
    let dropped = result.as_ref().map_or(0, |written| written.dropped);
    let mut response = plain_response(result, StatusCode::NO_CONTENT);
    response.headers_mut().insert(REPLAY_RATE_HEADER, replay_rate.into());
    if dropped > 0 {
        response.headers_mut().insert(DROPPED_HEADER, dropped.into());
    }
    if is_2 {
        for (name, count) in WRITTEN_HEADERS.into_iter().zip(counts) {
            response.headers_mut().insert(name, HeaderValue::from(count));
        }
    }
    response
}

/// The format from the content type: `application/x-protobuf` with an optional message name, which defaults
/// to that of 1.0.
fn format(push: &PushRequest) -> Result<IngestFormat, IngestError> {
    let (text, encoding) = (push.header("content-type"), &push.encoding);
    if encoding != "snappy" && encoding != "zstd" {
        return Err(IngestError::unsupported(format!(
            "content encoding {encoding:?} is not supported: expected snappy (block format) or zstd"
        )));
    }
    match text.split(';').map(str::trim).collect::<Vec<_>>()[..] {
        ["" | "application/x-protobuf"] | ["application/x-protobuf", "proto=prometheus.writerequest"] => {
            Ok(IngestFormat::RemoteWrite)
        }
        ["application/x-protobuf", "proto=io.prometheus.write.v2.request"] => Ok(IngestFormat::RemoteWrite2),
        [COMPACT_CONTENT_TYPE] => Ok(IngestFormat::Compact),
        _ => Err(IngestError::unsupported(format!(
            "content type {text:?} is not supported: expected application/x-protobuf \
             (prometheus.WriteRequest or io.prometheus.write.v2.Request)"
        ))),
    }
}
