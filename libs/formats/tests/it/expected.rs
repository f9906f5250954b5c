//! Loads the recorded conformance cases, and formats samples as comparable lines. The black-box tests include
//! this file too.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use anyhow::{Context as _, Result, ensure};
use saturn_formats::decoders::{self, Points};
use saturn_model::{Buckets, CounterResetHint, MemoryPool, decode_label_pairs};
use saturn_test_support::conformance;
use serde_json::{Value, json};

/// The time of arrival for decoders. All recorded times are before it.
const ARRIVAL_MS: i64 = 1_798_000_000_000;

pub(super) fn bytes(file: &str) -> Result<Vec<u8>> {
    std::fs::read(conformance::path(&format!("senders/{file}"))).with_context(|| file.to_owned())
}

pub(super) fn read(file: &str) -> Result<Value> {
    Ok(serde_json::from_slice(&bytes(file)?)?)
}

/// Returns the names of all files with this suffix.
pub(super) fn files(ending: &str) -> Result<Vec<String>> {
    let names = std::fs::read_dir(conformance::path("senders"))?
        .filter_map(|entry| entry.ok()?.file_name().into_string().ok());
    Ok(names.filter(|name| name.ends_with(ending)).collect::<BTreeSet<_>>().into_iter().collect())
}

pub(super) fn items(list: &Value) -> &[Value] {
    list.as_array().map_or(&[], Vec::as_slice)
}

pub(super) fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}

pub(super) fn empty_points(settings: Value) -> Result<Points> {
    Ok(Points::new(
        Arc::new(serde_json::from_value(settings)?),
        ARRIVAL_MS,
        (32 << 20, MemoryPool::unlimited().empty_reservation()),
    ))
}

/// The ingest settings of a case of OTLP.
pub(super) fn otlp_settings(case: &Value) -> Value {
    let mut otlp = case["settings"].as_object().cloned().unwrap_or_default();
    let deltas = match otlp.remove("delta").as_ref().map(text) {
        Some("cumulative") => "accumulate",
        Some(_) => "store",
        None => "refuse",
    };
    json!({"deltas": deltas, "otlp": otlp})
}

/// Points in the form of the cases.
pub(super) fn samples(points: &Points) -> Vec<Value> {
    let map = |labels| json!(decode_label_pairs(labels).collect::<BTreeMap<_, _>>());
    let buckets =
        |side: &Buckets| json!(side.iter().filter(|(_, count)| *count > 0.0).collect::<BTreeMap<_, _>>());
    let all = points.iter().filter_map(|(labels, point)| {
        let exemplars: Vec<_> = point.exemplars.iter().map(|one| json!({"labels": map(one.labels.as_encoded()), "t": one.timestamp.0, "v": one.value})).collect();
        let time = Some(point.time_ms).filter(|time| *time < ARRIVAL_MS);
        let mut sample = json!({"labels": map(labels), "t": time, "st": point.start_ms, "exemplars": exemplars});
        match point.value.as_ref()? {
            value if value.is_stale() => sample["v"] = "stale".into(),
            decoders::PointValue::Float(value) => sample["v"] = value.to_string().into(),
            decoders::PointValue::Histogram(h) => {
                sample["h"] = json!({
                    "schema": h.schema, "count": h.count, "sum": h.sum.to_string(), "zero_count": h.zero_count,
                    "zero_threshold": h.zero_threshold, "positive": buckets(&h.positive), "negative": buckets(&h.negative),
                    "custom_values": *h.custom_values, "reset_hint": (h.hint == CounterResetHint::Gauge).then_some("gauge"),
                });
            }
        }
        Some(sample)
    });
    all.collect()
}

/// The parts of a sample that are compared.
#[derive(Clone, Copy, PartialEq)]
pub(super) enum CompareMode {
    /// Labels, timestamps and values.
    Stored,
    /// Also start timestamps and exemplars.
    Decoded,
}

/// Formats a number without losing precision.
fn number(value: &Value) -> String {
    value
        .as_f64()
        .or_else(|| text(value).parse().ok())
        .map_or_else(|| text(value).to_owned(), |number| format!("{number:?}"))
}

fn sorted(map: &Value, show: fn(&Value) -> String) -> String {
    format!(
        "{:?}",
        map.as_object()
            .into_iter()
            .flatten()
            .map(|(key, value)| (key, show(value)))
            .collect::<BTreeMap<_, _>>()
    )
}

fn line(sample: &Value, mode: CompareMode) -> String {
    let h = &sample["h"];
    let value = match h {
        _ if sample["labels"]["__name__"] == "push_time_seconds" => String::new(),
        Value::Null => number(&sample["v"]),
        _ if h["sum"] == "stale" => "stale".to_owned(),
        _ => {
            // The StatsD cases, which have no timestamp, give no zero threshold.
            let threshold = sample["t"].as_i64().map(|_| number(&h["zero_threshold"]));
            let numbers: Vec<_> = ["schema", "count", "sum", "zero_count"]
                .iter()
                .map(|key| &h[key])
                .chain(items(&h["custom_values"]))
                .map(number)
                .collect();
            format!(
                "{numbers:?} {threshold:?} {} {} {}",
                sorted(&h["positive"], number),
                sorted(&h["negative"], number),
                h["reset_hint"] == "gauge"
            )
        }
    };
    let more = (mode == CompareMode::Decoded).then(|| {
        (sample["st"].as_i64().unwrap_or(0), lines(items(&sample["exemplars"]), CompareMode::Stored))
    });
    format!("{} {} {value} {more:?}", sorted(&sample["labels"], |value| text(value).to_owned()), sample["t"])
}

fn lines(stored: &[Value], mode: CompareMode) -> BTreeSet<String> {
    let of_entry = |entry: &Value| match entry["samples"].as_array() {
        None => vec![line(entry, mode)],
        Some(pairs) => pairs
            .iter()
            .map(|pair| line(&json!({"labels": entry["labels"], "t": pair[0], "v": pair[1]}), mode))
            .collect(),
    };
    stored.iter().flat_map(of_entry).collect()
}

pub(super) fn compare(found: &[Value], wanted: &[Value], mode: CompareMode) -> Result<()> {
    let (found, wanted) = (lines(found, mode), lines(wanted, mode));
    ensure!(found == wanted, "too much: {:#?}\nmissing: {:#?}", &found - &wanted, &wanted - &found);
    Ok(())
}
