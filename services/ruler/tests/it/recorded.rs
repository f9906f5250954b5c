//! Replays a recorded run of Prometheus, and compares the API responses, the written series and the alerts
//! sent to Alertmanager.
//!
//! Two series cross a threshold at 2.7 s and fall back at 14.7 s, where one of them ends.

use std::collections::BTreeMap;

use jiff::Timestamp;
use saturn_model::{Labels, STALE_NAN_BITS, TimestampMs, is_stale_nan};
use saturn_promql::promqltest::{TestStore, parse_metric};
use saturn_promql::{SampleValue, VectorSample};
use saturn_ruler::rules::{
    GroupState, GroupView, RuleGroup, RulesFilter, SendOptions, ServerContext, alerts_response,
    alerts_to_send, parse_rule_file, rules_response,
};
use saturn_test_support::conformance;
use serde_json::{Value, json};

use crate::driver::evaluate_group;

const RULES: &str = "
groups:
- name: demo
  interval: 2s
  rules:
  - {record: 'job:demo_load:max', expr: max by (job) (demo_load), labels: {kind: rolled}}
  - alert: HighLoad
    expr: demo_load > 5
    for: 6s
    keep_firing_for: 6s
    labels: {severity: page, where: '{{ $labels.instance }}'}
    annotations: {summary: 'load {{ $value }} on {{ $labels.instance }}'}
  - {alert: NoFor, expr: demo_load > 8}
  - {alert: Broken, expr: demo_load * on() group_left() demo_load}
- name: empty-result
  interval: 5s
  limit: 3
  rules:
  - {record: nothing, expr: absent_metric}
";
/// The evaluation time at which the threshold is crossed, 2.7 s into the run.
const CROSSED_MS: i64 = 1_797_514_148_568;
const CROSSED_AT: f64 = 2.7;

/// The state and output after one evaluation.
struct Snapshot {
    seconds: f64,
    states: Vec<GroupState>,
    written: Vec<VectorSample>,
    posted: Value,
}

fn groups() -> Vec<RuleGroup> {
    parse_rule_file(RULES).expect("valid").groups
}

fn load(store: &mut TestStore, eval_time: i64, a: f64, b: f64) {
    for (instance, value) in [("a", a), ("b", b)] {
        let labels =
            parse_metric(&format!("demo_load{{instance=\"{instance}\", job=\"toy\"}}")).expect("valid");
        store.append(&labels, eval_time, &SampleValue::Float(value)).expect("one value a time");
    }
}

/// Replays the run. Here, both groups are evaluated at the same times.
fn run() -> Vec<Snapshot> {
    let (groups, mut store) = (groups(), TestStore::default());
    let external_labels = Labels::from_pairs([("region", "eu")]).expect("valid");
    let surroundings =
        ServerContext { external_labels: &external_labels, external_url: "http://prom.example.com" };
    let sending = SendOptions { resend_delay_ms: 3000, lifetime_ms: 12_000, server: surroundings };
    let mut states: Vec<GroupState> = groups.iter().map(GroupState::new).collect();
    let mut snapshots = Vec::new();
    for (step, seconds) in (-2_i32..=16).map(|step| (step, f64::from(step) * 2.0 + CROSSED_AT)) {
        let eval_time = CROSSED_MS + i64::from(step) * 2000;
        match step {
            ..0 => load(&mut store, eval_time, 0.0, 0.0),
            0..6 => load(&mut store, eval_time, 6.0, 9.0),
            _ => load(&mut store, eval_time, 1.0, f64::from_bits(STALE_NAN_BITS)),
        }
        let (mut written, mut posted) = (Vec::new(), Vec::new());
        for (group, state) in groups.iter().zip(&mut states) {
            let (mut next, _, samples) = evaluate_group(group, state, TimestampMs(eval_time), &mut store);
            posted.extend(alerts_to_send(group, &mut next, TimestampMs(eval_time), &sending));
            written.extend(samples);
            *state = next;
        }
        snapshots.push(Snapshot { seconds, states: states.clone(), written, posted: json!(posted) });
    }
    snapshots
}

/// The last snapshot at or before a time of the recording.
fn at(snapshots: &[Snapshot], seconds: f64) -> &Snapshot {
    snapshots
        .iter()
        .rfind(|snapshot| snapshot.seconds <= seconds)
        .expect("the run begins before the recording")
}

fn views<'a>(groups: &'a [RuleGroup], snapshot: &'a Snapshot) -> Vec<GroupView<'a>> {
    let view = |(group, state): (&'a RuleGroup, &'a GroupState)| GroupView {
        file: "rules.yml",
        group,
        interval_ms: group.interval_ms.expect("set"),
        state,
        timings: &[],
    };
    groups.iter().zip(&snapshot.states).map(view).collect()
}

/// Sorts lists of alerts, truncates timestamps to milliseconds, and removes machine-dependent values.
fn comparable(mut value: Value) -> Value {
    match &mut value {
        Value::Object(fields) => {
            fields.retain(|name, _| name != "evaluationTime" && name != "lastEvaluation");
            for (name, field) in fields.iter_mut() {
                *field = comparable(field.take());
                if let (true, Some(text)) =
                    (name.ends_with("At") || name == "keepFiringSince", field.as_str())
                {
                    let time = text.parse::<Timestamp>().expect("a time");
                    *field = json!(time.as_millisecond());
                }
                // The order of the series in the message is arbitrary.
                if let ("lastError", Some(text)) = (name.as_str(), field.as_str()) {
                    *field = json!(text.split('[').next());
                }
            }
        }
        Value::Array(items) => {
            items.iter_mut().for_each(|item| *item = comparable(item.take()));
            if items.iter().any(|item| item["labels"].get("alertname").is_some()) {
                items.sort_by_key(Value::to_string);
            }
        }
        _ => {}
    }
    value
}

#[test]
fn conformance_rules_api() {
    let recorded = conformance::json("alerting/recorded/rules-api.json");
    let (groups, snapshots) = (groups(), run());
    let states = [("inactive", 0.0), ("pending", 3.0), ("firing", 11.0), ("keep_firing_for", 15.0)];
    for (name, seconds) in states {
        let answer =
            rules_response(&views(&groups, at(&snapshots, seconds)), &RulesFilter::default()).expect("valid");
        let expected = comparable(recorded[name]["data"].clone());
        assert_eq!(comparable(json!(answer)), expected, "{name}");
    }
    conformance::assert_compared(
        states.iter().filter(|(name, _)| recorded[name]["data"].is_object()).count(),
        1,
    );
}

#[test]
fn conformance_alerts_api() {
    let recorded = conformance::json("alerting/recorded/alerts-api.json");
    let (groups, snapshots) = (groups(), run());
    for snapshot in recorded.as_array().expect("a list") {
        let seconds = snapshot["seconds"].as_f64().expect("a number");
        let answer = alerts_response(&views(&groups, at(&snapshots, seconds)));
        assert_eq!(
            comparable(json!(answer)),
            comparable(snapshot["response"]["data"].clone()),
            "{seconds} s"
        );
    }
    conformance::assert_compared(recorded.as_array().map_or(0, Vec::len), 6);
}

#[test]
fn conformance_written_series() {
    let recorded = conformance::json("alerting/recorded/alert-series.json");
    let mut written: BTreeMap<String, Vec<(String, f64)>> = BTreeMap::new();
    for snapshot in run() {
        for sample in snapshot.written {
            let SampleValue::Float(value) = sample.value else { panic!("no histograms here") };
            if !is_stale_nan(value) {
                let series = written.entry(sample.labels.to_string()).or_default();
                series.push((format!("{:.1}", snapshot.seconds), value));
            }
        }
    }
    let expected = recorded.as_array().expect("a list").iter().map(|series| {
        let labels = series["metric"].as_object().expect("labels").iter();
        let labels =
            Labels::from_pairs(labels.map(|(name, value)| (name.as_str(), value.as_str().expect("text"))));
        let values = series["values"].as_array().expect("a list").iter();
        let values = values.map(|point| {
            let value = point[1].as_str().expect("text").parse::<f64>().expect("a number");
            (format!("{:.1}", point[0].as_f64().expect("a number")), value)
        });
        (labels.expect("valid").to_string(), values.collect())
    });
    assert_eq!(written, expected.collect());
    conformance::assert_compared(written.len(), 11);
}

#[test]
fn conformance_alerts_sent_to_alertmanager() {
    let recorded = conformance::json("alerting/recorded/alerts-posted.json");
    let mut expected: BTreeMap<String, Vec<Value>> = BTreeMap::new();
    for request in recorded.as_array().expect("a list") {
        let seconds = request["seconds"].as_f64().expect("a number");
        let alerts = request["body"].as_array().expect("a list").iter().cloned();
        expected.entry(format!("{seconds:04.1}")).or_default().extend(alerts);
    }
    // The recording ends partway through the requests of its last evaluation.
    expected.pop_last();
    let sent = run().into_iter().filter(|snapshot| snapshot.posted != json!([]));
    let sent: BTreeMap<String, Value> =
        sent.map(|snapshot| (format!("{:04.1}", snapshot.seconds), comparable(snapshot.posted))).collect();
    for (seconds, alerts) in &expected {
        assert_eq!(sent.get(seconds), Some(&comparable(json!(alerts))), "{seconds} s");
    }
    let last = expected.keys().next_back().expect("requests").clone();
    assert_eq!(sent.range(..=last).count(), expected.len());
    conformance::assert_compared(expected.len(), 9);
}

#[test]
fn rules_are_filtered_and_paginated() {
    let (groups, snapshots) = (groups(), run());
    let views = views(&groups, &snapshots[3]);
    let ask = |parameters: &[(&str, &str)]| {
        let filter = RulesFilter::from_parameters(parameters.iter().copied()).map_err(|e| e.to_string())?;
        rules_response(&views, &filter).map_err(|e| e.to_string())
    };
    let names = |parameters: &[(&str, &str)]| -> Vec<String> {
        let groups = ask(parameters).expect("valid").groups.into_iter();
        groups.flat_map(|group| group.rules).map(|rule| rule.name).collect()
    };
    assert_eq!(names(&[("type", "record")]), ["job:demo_load:max", "nothing"]);
    assert_eq!(names(&[("rule_group", "demo"), ("type", "alert"), ("rule_name[]", "NoFor")]), ["NoFor"]);
    assert_eq!(names(&[("match[]", "{severity=\"page\"}"), ("match[]", "{kind=~\"r.*\"}")]).len(), 2);
    assert_eq!(names(&[("file[]", "other.yml")]), [""; 0]);
    let first = ask(&[("group_limit", "1")]).expect("valid");
    let token = first.group_next_token.expect("there is a second page");
    let second = ask(&[("group_limit", "1"), ("group_next_token", &token)]).expect("valid");
    assert_eq!((second.groups[0].name.as_str(), second.group_next_token), ("empty-result", None));
    let error = |parameters: &[(&str, &str)]| ask(parameters).expect_err("invalid");
    assert_eq!(error(&[("type", "x")]), "invalid parameter \"type\": not supported value \"x\"");
    assert!(error(&[("group_limit", "1"), ("group_next_token", "x")]).contains("were rule groups changed?"));
    assert!(error(&[("group_next_token", &token)]).contains("group_limit needs to be present"));
    let alerts =
        ask(&[("exclude_alerts", "true")]).expect("valid").groups.into_iter().flat_map(|group| group.rules);
    assert!(alerts.filter_map(|rule| rule.alerting).all(|alerting| alerting.alerts.is_empty()));
}
