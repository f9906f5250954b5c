//! `/federate`: the newest sample of each selected series, in the text exposition format 0.0.4.

use std::borrow::Cow;
use std::collections::BTreeMap;

use axum::extract::State;
use axum::http::HeaderMap;
use axum::http::header::{ACCEPT, CONTENT_TYPE};
use axum::response::{IntoResponse as _, Response};
use saturn_api::{ApiError, Params, Tenant};
use saturn_cluster::Serving;
use saturn_model::{Labels, METRIC_NAME, Selection, TimestampMs, is_stale_nan, work};
use saturn_replication::Freshness;

use super::lists::names::{Escaping, NameKind};
use super::{QueryApi, regions};
use crate::admission::QueryContext;
use crate::fanout::describe_missing;

/// `GET /federate?match[]=...`
pub(crate) async fn federate(
    State(api): State<QueryApi>,
    Tenant(tenant): Tenant,
    headers: HeaderMap,
    params: Params,
) -> Result<Response, ApiError> {
    regions::reject(&params)?;
    let Serving { coordinator, .. } = &*api.state.serving()?;
    let (_permit, budget) =
        (api.frontend.admit(&QueryContext::of_tenant(&tenant)).await?, api.frontend.budget(&tenant.limits));
    let now = api.clock.now_ms();
    let mut newest: BTreeMap<Labels, (i64, f64)> = BTreeMap::new();
    for matchers in params.selectors()? {
        api.observe_copy(&tenant.id, &matchers);
        let start = TimestampMs(now - tenant.limits.lookback_ms() + 1);
        let end = TimestampMs(now);
        let selection = Selection { tenant: tenant.id.clone(), matchers, start, end, windows: None };
        let response = coordinator
            .select(&selection, tenant.limits.query_series_max, &budget, Freshness::default())
            .await;
        let response = response.map_err(ApiError::from)?;
        // The format has no place for warnings, and a silent gap would look like vanished series.
        if let Some(text) = describe_missing(&response.completeness).into_iter().next() {
            return Err(ApiError::unavailable(text));
        }
        for series in response.value {
            // The text format cannot hold a native histogram. Prometheus leaves such series out, too.
            if series.histograms.timestamps.last() > series.timestamps.last() {
                continue;
            }
            let last = series.timestamps.last().copied().zip(series.values.last().copied());
            let has_name = !series.labels.metric_name().is_empty();
            if let Some(sample) = last.filter(|(_, value)| !is_stale_nan(*value) && has_name) {
                newest.insert(series.labels, sample);
            }
        }
    }
    let accept = headers.get(ACCEPT).and_then(|accept| accept.to_str().ok());
    let escaping = Escaping::accepted(accept.unwrap_or_default());
    let content_type = format!("text/plain; version=0.0.4; charset=utf-8; escaping={}", escaping.name());
    let text = exposition(&newest, escaping);
    work::reserve_bytes(text.len())?;
    Ok(([(CONTENT_TYPE, content_type)], text).into_response())
}

fn exposition(newest: &BTreeMap<Labels, (i64, f64)>, escaping: Escaping) -> String {
    // Sorted by name first, because an exposition keeps the series of a metric together.
    let mut lines = BTreeMap::new();
    let (legacy, others): (Vec<_>, Vec<_>) = newest.iter().partition(|(labels, _)| {
        labels.iter().all(|(name, value)| {
            NameKind::Label.is_legacy(name) && (name != METRIC_NAME || NameKind::Metric.is_legacy(value))
        })
    });
    for (labels, sample) in legacy.into_iter().chain(others) {
        // If escaping makes two labels or two series equal, the reversible scheme keeps them apart.
        let series = series_text(labels, escaping).filter(|series| !lines.contains_key(series));
        lines.extend(series.or_else(|| series_text(labels, Escaping::Values)).map(|series| (series, sample)));
    }
    let (mut text, mut last_name) = (String::new(), "");
    for ((name, series), (timestamp, value)) in &lines {
        if name != last_name {
            text.push_str(&format!("# TYPE {name} untyped\n"));
            last_name = name;
        }
        text.push_str(&format!("{series} {} {timestamp}\n", saturn_promql::format_value(*value)));
    }
    text
}

/// The metric name and the whole series as they are written. `None` if two labels get the same name.
fn series_text(labels: &Labels, escaping: Escaping) -> Option<(String, String)> {
    let written = |kind: NameKind, name| match escaping.escape(kind, name) {
        name if kind.is_legacy(&name) => name,
        name => Cow::from(quoted(&name)),
    };
    let mut values = BTreeMap::new();
    for (name, value) in labels.iter() {
        if values.insert(written(NameKind::Label, name), value).is_some() {
            return None;
        }
    }
    values.remove(METRIC_NAME);
    // A series without an instance gets an empty one, so that the scraping side does not add its own.
    values.entry("instance".into()).or_default();
    let pairs: Vec<_> = values.iter().map(|(name, value)| format!("{name}={}", quoted(value))).collect();
    let (name, pairs) = (written(NameKind::Metric, labels.metric_name()), pairs.join(","));
    let series =
        if name.starts_with('"') { format!("{{{name},{pairs}}}") } else { format!("{name}{{{pairs}}}") };
    Some((name.into_owned(), series))
}

fn quoted(text: &str) -> String {
    format!("\"{}\"", text.replace('\\', r"\\").replace('\n', r"\n").replace('"', r#"\""#))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn text(series: &[&[(&str, &str)]], escaping: Escaping) -> String {
        let labels = series.iter().map(|pairs| Labels::from_pairs(pairs.iter().copied()).expect("valid"));
        exposition(&labels.map(|labels| (labels, (1000, f64::INFINITY))).collect(), escaping)
    }

    #[test]
    fn names_are_quoted_only_if_the_scraper_allows_utf8() {
        let series: [&[_]; 2] = [
            &[("__name__", "up"), ("job", "a\"b")],
            &[("__name__", "my.metric"), ("a:b", "c"), ("instance", "i")],
        ];
        let up = "# TYPE up untyped\nup{instance=\"\",job=\"a\\\"b\"} +Inf 1000\n";
        assert_eq!(
            text(&series, Escaping::AllowUtf8),
            format!(
                "# TYPE \"my.metric\" untyped\n{{\"my.metric\",\"a:b\"=\"c\",instance=\"i\"}} +Inf 1000\n{up}"
            )
        );
        assert_eq!(
            text(&series, Escaping::Underscores),
            format!("# TYPE my_metric untyped\nmy_metric{{a_b=\"c\",instance=\"i\"}} +Inf 1000\n{up}")
        );
    }

    #[test]
    fn escaping_merges_neither_series_nor_labels() {
        let series: [&[_]; 3] = [
            &[("__name__", "a.b")],
            &[("__name__", "a_b")],
            &[("__name__", "a_b"), ("x.y", "1"), ("x_y", "2")],
        ];
        assert_eq!(
            text(&series, Escaping::Underscores),
            "# TYPE U__a_2e_b untyped\n\
             U__a_2e_b{instance=\"\"} +Inf 1000\n\
             # TYPE a_b untyped\n\
             a_b{U__x_2e_y=\"1\",instance=\"\",x_y=\"2\"} +Inf 1000\n\
             a_b{instance=\"\"} +Inf 1000\n"
        );
    }
}
