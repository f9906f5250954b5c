//! Parses rule unit tests in promtool's format. [`TestFile::run`] runs them.

mod run;

use std::collections::BTreeMap;

use jiff::Timestamp;
use saturn_model::TimestampMs;
use saturn_promql::parse_duration;
use serde::{Deserialize, Deserializer};

pub use run::{Explain, TestFailure, TestReport};

const MINUTE_MS: i64 = 60_000;

/// A file of rule tests.
#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct TestFile {
    /// The rule files, as patterns relative to this file.
    #[serde(default)]
    pub rule_files: Vec<String>,
    /// The evaluation interval of all groups.
    #[serde(rename = "evaluation_interval", default, deserialize_with = "duration")]
    evaluation_interval_ms: i64,
    /// Group names in evaluation order.
    #[serde(default)]
    group_eval_order: Vec<String>,
    /// Whether a float may differ from the expected value by one unit in the last place.
    #[serde(default)]
    fuzzy_compare: bool,
    #[serde(default)]
    tests: Vec<Test>,
}

/// One test: input series, and the expected alerts and query results.
#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct Test {
    #[serde(default)]
    name: String,
    /// The interval between input samples.
    #[serde(rename = "interval", default, deserialize_with = "duration")]
    interval_ms: i64,
    /// The timestamp that corresponds to time 0 in the test.
    #[serde(rename = "start_timestamp", default, deserialize_with = "timestamp")]
    start: TimestampMs,
    #[serde(default)]
    external_labels: BTreeMap<String, String>,
    #[serde(default)]
    external_url: String,
    #[serde(default)]
    input_series: Vec<InputSeries>,
    #[serde(default)]
    alert_rule_test: Vec<AlertCheck>,
    #[serde(default)]
    promql_expr_test: Vec<ExprCheck>,
}

#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct InputSeries {
    series: String,
    #[serde(default)]
    values: String,
}

/// The alerts that are expected to fire at a given time.
#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct AlertCheck {
    #[serde(rename = "eval_time", default, deserialize_with = "duration")]
    time_ms: i64,
    #[serde(default)]
    alertname: String,
    #[serde(default)]
    exp_alerts: Vec<ExpectedAlert>,
}

/// An expected alert, without its `alertname`.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Deserialize)]
#[serde(deny_unknown_fields, default)]
struct ExpectedAlert {
    exp_labels: BTreeMap<String, String>,
    exp_annotations: BTreeMap<String, String>,
}

/// The expected result of a query at a given time.
#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct ExprCheck {
    expr: String,
    #[serde(rename = "eval_time", default, deserialize_with = "duration")]
    time_ms: i64,
    #[serde(default)]
    exp_samples: Vec<ExpectedSample>,
}

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(deny_unknown_fields, default)]
struct ExpectedSample {
    labels: String,
    value: f64,
    /// The expected native histogram. If set, `value` is ignored.
    histogram: String,
}

/// Parses a file of rule tests. Errors include the line number.
pub fn parse_test_file(text: &str) -> Result<TestFile, String> {
    if text.trim().is_empty() {
        return Err("the file is empty".into());
    }
    let mut file: TestFile = saturn_formats::yaml::from_str(text).map_err(|error| error.to_string())?;
    if file.evaluation_interval_ms == 0 {
        file.evaluation_interval_ms = MINUTE_MS;
    }
    for test in &mut file.tests {
        if test.interval_ms == 0 {
            test.interval_ms = file.evaluation_interval_ms;
        }
    }
    let order = &file.group_eval_order;
    match order.iter().enumerate().find(|(index, name)| order[..*index].contains(name)) {
        Some((_, name)) => Err(format!("group name repeated in evaluation order: {name}")),
        None => Ok(file),
    }
}

fn duration<'de, D: Deserializer<'de>>(from: D) -> Result<i64, D::Error> {
    parse_duration(&String::deserialize(from)?).map_err(serde::de::Error::custom)
}

/// Deserializes an RFC 3339 timestamp or Unix seconds.
fn timestamp<'de, D: Deserializer<'de>>(from: D) -> Result<TimestampMs, D::Error> {
    let text = String::deserialize(from)?;
    if let Ok(time) = text.parse::<Timestamp>() {
        return Ok(TimestampMs(time.as_millisecond()));
    }
    let seconds = text.parse::<f64>().ok().filter(|seconds| seconds.abs() < 1e12);
    let seconds = seconds.ok_or_else(|| {
        let text = format!("invalid start_timestamp {text:?}: expected RFC 3339 or Unix seconds");
        serde::de::Error::custom(text)
    })?;
    #[expect(clippy::cast_possible_truncation, reason = "the range was checked above")]
    Ok(TimestampMs((seconds * 1000.0).round() as i64))
}
