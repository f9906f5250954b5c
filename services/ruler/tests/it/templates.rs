//! Compares template output with results recorded from Prometheus and Alertmanager.

mod hostile;

use std::collections::BTreeMap;
use std::path::Path;

use saturn_model::{Labels, TimestampMs};
use saturn_ruler::template::{
    LabelPairs, NotificationTemplates, QueriedSample, RuleTemplates, TemplateAlert, TemplateData,
};
use saturn_test_support::conformance;
use serde::Deserialize;
use serde::de::DeserializeOwned;

fn read<T: DeserializeOwned>(directory: &Path, file: &str) -> T {
    let text = std::fs::read_to_string(directory.join(file)).expect("the file can be read");
    serde_json::from_str(&text).expect("the file has the form that its README says")
}

/// Compares each case's result with the recorded output or error, and fails with all differences. Returns the
/// number of cases.
fn compare<'a>(results: impl Iterator<Item = (&'a Case, Result<String, String>)>) -> usize {
    let (mut passed, mut failures) = (0, Vec::new());
    for (case, result) in results {
        let want = match (&case.output, &case.error) {
            (Some(output), None) => Ok(output.clone()),
            (None, Some(error)) => Err(error.clone()),
            _ => panic!("{} wants neither an output nor an error, or both", case.name),
        };
        if result == want {
            passed += 1;
        } else {
            failures.push(format!("{}: {}\n  got  {result:?}\n  want {want:?}", case.name, case.template));
        }
    }
    assert!(failures.is_empty(), "{}", failures.join("\n"));
    passed
}

#[derive(Deserialize)]
struct Case {
    name: String,
    template: String,
    output: Option<String>,
    error: Option<String>,
    // Fields of rule template cases.
    value: Option<String>,
    labels: Option<BTreeMap<String, String>>,
    external_labels: Option<BTreeMap<String, String>>,
    external_url: Option<String>,
    time_ms: Option<i64>,
    queries: Option<BTreeMap<String, Vec<RecordedSample>>>,
    // Fields of notification template cases.
    data: Option<String>,
    #[serde(default)]
    html: bool,
    #[serde(default)]
    template_files: Vec<String>,
}

#[derive(Deserialize)]
struct RecordedSample {
    labels: BTreeMap<String, String>,
    value: String,
}

#[derive(Deserialize)]
struct RuleCases {
    common: Common,
    cases: Vec<Case>,
}

#[derive(Deserialize)]
struct Common {
    labels: BTreeMap<String, String>,
    external_labels: BTreeMap<String, String>,
    external_url: String,
    time_ms: i64,
    queries: BTreeMap<String, Vec<RecordedSample>>,
}

fn labels(pairs: &BTreeMap<String, String>) -> Labels {
    Labels::from_pairs(pairs.iter().map(|(name, value)| (name.as_str(), value.as_str())))
        .expect("valid labels")
}

fn number(text: &str) -> f64 {
    text.parse().expect("a number")
}

fn expand_rule(case: &Case, common: &Common) -> Result<String, String> {
    let queries = case.queries.as_ref().unwrap_or(&common.queries);
    let query = |expression: &str| {
        let found = queries.get(expression).ok_or_else(|| format!("no such query: {expression}"))?;
        let sample = |found: &RecordedSample| QueriedSample {
            labels: labels(&found.labels),
            value: number(&found.value),
        };
        Ok(found.iter().map(sample).collect())
    };
    let templates = RuleTemplates {
        external_labels: &labels(case.external_labels.as_ref().unwrap_or(&common.external_labels)),
        external_url: case.external_url.as_ref().unwrap_or(&common.external_url),
        now: TimestampMs(case.time_ms.unwrap_or(common.time_ms)),
        query: &query,
    };
    let labels = labels(case.labels.as_ref().unwrap_or(&common.labels));
    let value = number(case.value.as_deref().expect("cases of rules have a value"));
    templates.expand("T", &case.template, &labels, value).map_err(|error| error.to_string())
}

#[test]
fn conformance_rules() {
    let file: RuleCases = read(&conformance::path("alerting"), "rule-templates.json");
    let compared = compare(file.cases.iter().map(|case| (case, expand_rule(case, &file.common))));
    conformance::assert_compared(compared, 133);
}

#[derive(Deserialize)]
struct NotificationCases {
    datasets: BTreeMap<String, Dataset>,
    cases: Vec<Case>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Dataset {
    receiver: String,
    group_labels: LabelPairs,
    #[serde(default)]
    route_labels: LabelPairs,
    #[serde(rename = "externalURL")]
    external_url: String,
    #[serde(default, rename = "notification_reason")]
    reason: String,
    alerts: Vec<SentAlert>,
    #[serde(rename = "built_data")]
    built_data: serde_json::Value,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct SentAlert {
    labels: LabelPairs,
    #[serde(default)]
    annotations: LabelPairs,
    starts_at: jiff::Timestamp,
    ends_at: Option<jiff::Timestamp>,
    #[serde(rename = "generatorURL")]
    generator_url: String,
}

impl Dataset {
    fn data(&self) -> TemplateData {
        let time = |time: jiff::Timestamp| TimestampMs(time.as_millisecond());
        let alert = |alert: &SentAlert| TemplateAlert {
            labels: alert.labels.clone(),
            annotations: alert.annotations.clone(),
            starts_at: time(alert.starts_at),
            resolved_at: alert.ends_at.map(time),
            generator_url: alert.generator_url.clone(),
        };
        TemplateData {
            receiver: self.receiver.clone(),
            alerts: self.alerts.iter().map(alert).collect(),
            notification_reason: self.reason.clone(),
            group_labels: self.group_labels.clone(),
            route_labels: self.route_labels.clone(),
            external_url: self.external_url.clone(),
            ..TemplateData::default()
        }
    }
}

/// The time of the recording, which is later than all its alerts.
const NOW: TimestampMs = TimestampMs(1_790_000_000_000);

fn expand_notification(case: &Case, datasets: &BTreeMap<String, Dataset>) -> Result<String, String> {
    let data = datasets[case.data.as_deref().expect("cases of notifications have data")].data();
    let names: Vec<String> = (0..case.template_files.len()).map(|index| format!("{index}.tmpl")).collect();
    let files = names.iter().zip(&case.template_files).map(|(name, text)| (name.as_str(), text.as_str()));
    let templates = NotificationTemplates::new(files).map_err(|error| error.to_string())?;
    let expanded = if case.html {
        templates.expand_html(&case.template, &data, NOW)
    } else {
        templates.expand_text(&case.template, &data, NOW)
    };
    expanded.map_err(|error| error.to_string())
}

#[test]
fn conformance_notifications() {
    let compared = compare_notifications(&conformance::path("alerting"), "notification-templates.json");
    conformance::assert_compared(compared, 166);
}

/// Saturn's own cases, which cover formatting, errors and HTML in more depth.
#[test]
fn own_cases() {
    compare_notifications(Path::new("testdata"), "templates.json");
}

fn compare_notifications(directory: &Path, name: &str) -> usize {
    let file: NotificationCases = read(directory, name);
    for (name, dataset) in &file.datasets {
        let built = serde_json::to_value(dataset.data()).expect("data has a JSON");
        assert_eq!(built, dataset.built_data, "{name}");
    }
    compare(file.cases.iter().map(|case| (case, expand_notification(case, &file.datasets))))
}
