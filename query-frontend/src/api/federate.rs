//! `/federate`: the newest sample of each selected series, in the protobuf exposition format or in the text format 0.0.4.

use std::borrow::Cow;
use std::collections::BTreeMap;

use axum::extract::State;
use axum::http::HeaderMap;
use axum::http::header::{ACCEPT, CONTENT_TYPE};
use axum::response::{IntoResponse as _, Response};
use prost::Message as _;
use saturn_api::{ApiError, Params, Tenant};
use saturn_cluster::Serving;
use saturn_formats::decoders::PointValue;
use saturn_formats::prometheus::auxiliary::PbLabel;
use saturn_formats::prometheus::client_model::{self, Family, Histogram, Metric, Number};
use saturn_model::{CounterResetHint, Labels, METRIC_NAME, Selection, SeriesColumns, TimestampMs, work};

use super::lists::names::{Escaping, NameKind};
use super::{QueryApi, regions};
use crate::admission::QueryContext;
use crate::fanout::{describe_lag, describe_missing};

struct Sample {
    time_ms: i64,
    value: PointValue,
}

impl Sample {
    /// `None` if the series has ended.
    fn newest(series: &SeriesColumns) -> Option<Self> {
        let histograms = &series.histograms;
        let sample = if histograms.timestamps.last() > series.timestamps.last() {
            let value = PointValue::Histogram(histograms.values.last()?.clone());
            Self { time_ms: *histograms.timestamps.last()?, value }
        } else {
            Self { time_ms: *series.timestamps.last()?, value: PointValue::Float(*series.values.last()?) }
        };
        (!sample.value.is_stale()).then_some(sample)
    }
}

/// A series with escaped names. An exposition keeps the series of a metric together, so the name comes first.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Exposed<'a> {
    name: Cow<'a, str>,
    labels: BTreeMap<Cow<'a, str>, &'a str>,
}

impl<'a> Exposed<'a> {
    /// `None` if two labels get the same name.
    fn new(series: &'a Labels, escaping: Escaping) -> Option<Self> {
        let mut labels = BTreeMap::new();
        for (name, value) in series.iter() {
            if labels.insert(escaping.escape(NameKind::Label, name), value).is_some() {
                return None;
            }
        }
        labels.remove(METRIC_NAME);
        // A series without an instance gets an empty one, so that the scraping side does not add its own.
        labels.entry("instance".into()).or_default();
        Some(Self { name: escaping.escape(NameKind::Metric, series.metric_name()), labels })
    }
}

/// `GET /federate?match[]=...`
pub(crate) async fn federate(
    State(api): State<QueryApi>,
    Tenant(tenant): Tenant,
    headers: HeaderMap,
    params: Params,
) -> Result<Response, ApiError> {
    regions::reject(&params)?;
    let Serving { coordinator, .. } = &*api.state.serving()?;
    let _permit = api.frontend.admit(&QueryContext::of_tenant(&tenant)).await?;
    let budget = api.frontend.budget(&tenant.limits);
    let now = api.clock.now_ms();
    let mut newest: BTreeMap<Labels, Sample> = BTreeMap::new();
    for matchers in params.selectors()? {
        api.observe_copy(&tenant.id, &matchers);
        let start = TimestampMs(now - tenant.limits.lookback_ms() + 1);
        let end = TimestampMs(now);
        let selection = Selection { tenant: tenant.id.clone(), matchers, start, end, windows: None };
        let response = coordinator.select(&selection, tenant.limits.query_series_max, &budget, None).await;
        let response = response.map_err(ApiError::from)?;
        // The format has no place for warnings, and a silent gap would look like vanished series.
        let missing = describe_missing(&response.completeness).into_iter().next();
        if let Some(text) = missing.or_else(|| describe_lag(&tenant, &selection).pop()) {
            return Err(ApiError::unavailable(text));
        }
        for series in response.value.into_iter().filter(|series| !series.labels.metric_name().is_empty()) {
            newest.extend(Sample::newest(&series).map(|sample| (series.labels, sample)));
        }
    }

    let accept = headers.get(ACCEPT).and_then(|accept| accept.to_str().ok()).unwrap_or_default();
    let escaping = Escaping::accepted(accept);
    let exposed = expose(&newest, escaping);
    let (media_type, body) = if prefers_protobuf(accept) {
        (client_model::CONTENT_TYPE, protobuf(&exposed))
    } else {
        ("text/plain; version=0.0.4; charset=utf-8", text(&exposed).into_bytes())
    };
    work::reserve_bytes(body.len())?;
    Ok(([(CONTENT_TYPE, format!("{media_type}; escaping={}", escaping.name()))], body).into_response())
}

/// Whether an `Accept` header ranks the protobuf format at least as high as the text format.
fn prefers_protobuf(accept: &str) -> bool {
    let quality = |required: &[&str]| {
        let ranges = accept.split(',').map(|range| Vec::from_iter(range.split(';').map(str::trim)));
        let matching = ranges.filter(|parts| required.iter().all(|part| parts.contains(part)));
        let qualities =
            matching.map(|parts| parts.iter().find_map(|part| part.strip_prefix("q=")?.parse().ok()));
        qualities.map(|quality| quality.unwrap_or(1.0)).fold(0.0, f64::max)
    };
    let protobuf = quality(&Vec::from_iter(client_model::CONTENT_TYPE.split("; ")));
    protobuf > 0.0 && protobuf >= quality(&["text/plain"])
}

fn expose(newest: &BTreeMap<Labels, Sample>, escaping: Escaping) -> BTreeMap<Exposed<'_>, &Sample> {
    let mut exposed = BTreeMap::new();
    let (legacy, others): (Vec<_>, Vec<_>) = newest.iter().partition(|(labels, _)| {
        labels.iter().all(|(name, value)| {
            NameKind::Label.is_legacy(name) && (name != METRIC_NAME || NameKind::Metric.is_legacy(value))
        })
    });
    for (labels, sample) in legacy.into_iter().chain(others) {
        // If escaping makes two labels or two series equal, the reversible scheme keeps them apart.
        let series = Exposed::new(labels, escaping).filter(|series| !exposed.contains_key(series));
        exposed
            .extend(series.or_else(|| Exposed::new(labels, Escaping::Values)).map(|series| (series, sample)));
    }
    exposed
}

fn protobuf(exposed: &BTreeMap<Exposed<'_>, &Sample>) -> Vec<u8> {
    // A family has one type, so a name with floats and histograms gets several.
    let mut families: BTreeMap<(&str, u64), Vec<Metric>> = BTreeMap::new();
    for (series, sample) in exposed {
        let labels = series
            .labels
            .iter()
            .map(|(name, value)| PbLabel { name: name.to_string(), value: (*value).into() });
        let mut metric = Metric { labels: labels.collect(), time_ms: sample.time_ms, ..Metric::default() };
        let kind = match &sample.value {
            PointValue::Float(value) => {
                metric.untyped = Some(Number { value: *value, ..Number::default() });
                client_model::UNTYPED
            }
            PointValue::Histogram(histogram) => {
                metric.histogram = Some(Histogram::from_native(histogram));
                let is_gauge = histogram.hint == CounterResetHint::Gauge;
                if is_gauge { client_model::GAUGE_HISTOGRAM } else { client_model::HISTOGRAM }
            }
        };
        families.entry((&*series.name, kind)).or_default().push(metric);
    }

    let mut body = Vec::new();
    for ((name, kind), metrics) in families {
        let family = Family { name: name.to_owned(), kind, metrics, ..Family::default() };
        body.extend(family.encode_length_delimited_to_vec());
    }
    body
}

fn text(exposed: &BTreeMap<Exposed<'_>, &Sample>) -> String {
    let written =
        |kind: NameKind, name: &str| if kind.is_legacy(name) { name.to_owned() } else { quoted(name) };
    let mut text = String::new();
    let mut last_name = "";
    for (series, sample) in exposed {
        // The text format cannot hold a native histogram. Prometheus leaves such series out, too.
        let PointValue::Float(value) = sample.value else { continue };
        let name = written(NameKind::Metric, &series.name);
        if series.name != last_name {
            text.push_str(&format!("# TYPE {name} untyped\n"));
            last_name = &series.name;
        }

        let pairs = series.labels.iter();
        let pairs =
            pairs.map(|(name, value)| format!("{}={}", written(NameKind::Label, name), quoted(value)));
        let pairs = Vec::from_iter(pairs).join(",");
        let series =
            if name.starts_with('"') { format!("{{{name},{pairs}}}") } else { format!("{name}{{{pairs}}}") };
        text.push_str(&format!("{series} {} {}\n", saturn_promql::format_value(value), sample.time_ms));
    }
    text
}

fn quoted(text: &str) -> String {
    format!("\"{}\"", text.replace('\\', r"\\").replace('\n', r"\n").replace('"', r#"\""#))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn text(series: &[&[(&str, &str)]], escaping: Escaping) -> String {
        let labels = series.iter().map(|pairs| Labels::from_pairs(pairs.iter().copied()).expect("valid"));
        let sample = || Sample { time_ms: 1000, value: PointValue::Float(f64::INFINITY) };
        super::text(&expose(&labels.map(|labels| (labels, sample())).collect(), escaping))
    }

    #[test]
    fn protobuf_is_used_unless_the_scraper_prefers_text() {
        let protobuf = client_model::CONTENT_TYPE.replace(' ', "");
        for (accept, expected) in [
            (protobuf.clone(), true),
            (format!("{protobuf};q=0.6,text/plain;version=0.0.4;q=0.2"), true),
            (format!("application/openmetrics-text;q=0.9,{protobuf};q=0.5"), true),
            (format!("text/plain;version=0.0.4,{protobuf};q=0.5"), false),
            (format!("{protobuf};q=0"), false),
            ("application/vnd.google.protobuf;encoding=text".to_owned(), false),
            ("*/*".to_owned(), false),
        ] {
            assert_eq!(prefers_protobuf(&accept), expected, "{accept}");
        }
    }

    #[test]
    fn protobuf_has_floats_and_native_histograms() {
        let labels = |job| Labels::from_pairs([("__name__", "a.b"), ("job", job)]).expect("valid");
        let mut series = SeriesColumns::floats(labels("h"), vec![1], vec![9.0]);
        let histogram = saturn_model::Histogram { count: 3.0, zero_count: 3.0, ..Default::default() };
        series.histograms.push(2, histogram.into());
        let newest = [series, SeriesColumns::floats(labels("f"), vec![5], vec![7.0])]
            .map(|series| (series.labels.clone(), Sample::newest(&series).expect("has not ended")));

        let body = protobuf(&expose(&newest.into(), Escaping::Underscores));
        let mut rest = &body[..];
        let [floats, histograms] =
            [(); 2].map(|()| Family::decode_length_delimited(&mut rest).expect("valid"));

        assert!(rest.is_empty() && floats.name == "a_b" && histograms.kind == client_model::HISTOGRAM);
        assert_eq!(floats.metrics[0].untyped.as_ref().map(|number| number.value), Some(7.0));
        let Metric { labels, time_ms, histogram, .. } = &histograms.metrics[0];
        let native = histogram.as_ref().expect("a histogram").to_native(false).expect("valid");
        assert_eq!((&*labels[1].value, *time_ms, native.count), ("h", 2, 3.0));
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
