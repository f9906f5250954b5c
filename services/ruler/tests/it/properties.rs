//! Property tests of the alert lifecycle with arbitrary query results.

use std::collections::BTreeMap;

use proptest::prelude::*;
use saturn_model::{Labels, TimestampMs};
use saturn_promql::{SampleValue, Value, VectorSample};
use saturn_ruler::rules::{
    AlertState, EvaluationStep, GroupChanges, GroupEvaluation, GroupState, GroupStateEntry, RuleAlert,
    RuleGroup, RuleHealth, RuleQueryResult, ServerContext, parse_rule_file,
};

const RULES: &str = "
groups:
- name: g
  limit: 3
  rules:
  - {alert: Plain, expr: a}
  - {alert: Patient, expr: a, for: 3m, keep_firing_for: 2m, annotations: {x: '{{ $value }}'}}
  - {record: r, expr: a}
";

/// The result that every query returns during one evaluation.
#[derive(Clone, Debug)]
enum MockResult {
    Series(Vec<(char, f64)>),
    Failed,
    Incomplete,
}

fn mock_results() -> impl Strategy<Value = Vec<MockResult>> {
    let series = proptest::sample::subsequence(vec!['a', 'b', 'c', 'd'], 0..=4);
    let series = (series, -1.0..1.0)
        .prop_map(|(names, value)| MockResult::Series(names.into_iter().map(|name| (name, value)).collect()));
    proptest::collection::vec(
        prop_oneof![6 => series, 1 => Just(MockResult::Failed), 1 => Just(MockResult::Incomplete)],
        1..40,
    )
}

fn query_result(mock: &MockResult, time: TimestampMs) -> RuleQueryResult {
    match mock {
        MockResult::Failed => RuleQueryResult::Failed("no".into()),
        MockResult::Incomplete => RuleQueryResult::Incomplete("shard 7".into()),
        MockResult::Series(series) => {
            let sample = |(name, value): &(char, f64)| VectorSample {
                labels: Labels::from_pairs([("s", name.to_string().as_str())]).expect("valid"),
                timestamp: time,
                value: SampleValue::Float(*value),
            };
            RuleQueryResult::Complete(Value::Vector(series.iter().map(sample).collect()))
        }
    }
}

/// Evaluates a group once, and returns the new state, the changes and the written samples.
fn evaluate(
    group: &RuleGroup,
    state: &GroupState,
    minute: i64,
    mock: &MockResult,
) -> (GroupState, GroupChanges, Vec<String>) {
    let external_labels = Labels::empty();
    let server = ServerContext { external_labels: &external_labels, external_url: "" };
    let mut evaluation = GroupEvaluation::new(group, state, TimestampMs(minute * 60_000), 0, server);
    let mut written = Vec::new();
    loop {
        match evaluation.next() {
            EvaluationStep::Query { time, .. } => evaluation.complete_query(query_result(mock, time)),
            EvaluationStep::Write(samples) => {
                written.extend(samples.iter().map(|sample| format!("{} {:?}", sample.labels, sample.value)));
                evaluation.complete_write(Ok(()));
            }
            EvaluationStep::Done => break,
        }
    }
    let (state, changes) = evaluation.finish();
    (state, changes, written)
}

fn group() -> RuleGroup {
    parse_rule_file(RULES).expect("valid").groups.remove(0)
}

/// Returns the state without the fields that are not persisted but recomputed by the next evaluation.
fn persisted_state(state: &GroupState) -> GroupState {
    let mut state = state.clone();
    for alert in state.rules.iter_mut().flat_map(|rule| rule.alerts.values_mut()) {
        *alert = RuleAlert {
            value: 0.0,
            annotations: Default::default(),
            sent_at: None,
            evaluated_at: TimestampMs(0),
            ..alert.clone()
        };
    }
    state
}

fn store(entries: &mut BTreeMap<String, String>, changes: Vec<GroupStateEntry>) {
    for (key, text) in changes {
        match text {
            Some(text) => entries.insert(key, text),
            None => entries.remove(&key),
        };
    }
}

fn read_back(group: &RuleGroup, entries: &BTreeMap<String, String>) -> GroupState {
    let entries = entries.iter().map(|(key, text)| (key.as_str(), text.as_bytes()));
    GroupState::from_entries(group, entries).expect("as it was written")
}

proptest! {
    /// A failed or incomplete query changes no alert and writes nothing, not even stale markers.
    #[test]
    fn only_complete_results_change_alerts(mocks in mock_results()) {
        let group = group();
        let mut state = GroupState::new(&group);
        for (minute, mock) in (0..).zip(&mocks) {
            let (next, changes, written) = evaluate(&group, &state, minute, mock);
            for (before, after) in state.rules.iter().zip(&next.rules) {
                match &after.health {
                    RuleHealth::Ok => {}
                    _ => prop_assert_eq!(&before.alerts, &after.alerts),
                }
            }
            if !matches!(mock, MockResult::Series(_)) {
                prop_assert!(written.is_empty() && changes.alerts.is_empty() && changes.series.is_empty());
            }
            state = next;
        }
    }

    /// A state that is restored from its serialized form or from the committed entries evaluates identically.
    #[test]
    fn restored_state_evaluates_identically(mocks in mock_results()) {
        let group = group();
        let mut state = GroupState::new(&group);
        let mut entries = BTreeMap::new();
        for (minute, mock) in (0..).zip(&mocks) {
            let text = serde_json::to_string(&state).expect("plain data");
            let back: GroupState = serde_json::from_str(&text).expect("the same data");
            prop_assert_eq!(&back, &state);
            let replica = read_back(&group, &entries);
            let (next, changes, written) = evaluate(&group, &state, minute, mock);
            let taken_over = evaluate(&group, &replica, minute, mock);
            prop_assert_eq!(&taken_over.2, &written);
            prop_assert_eq!(persisted_state(&taken_over.0), persisted_state(&next));
            store(&mut entries, changes.entries());
            prop_assert_eq!(persisted_state(&read_back(&group, &entries)), persisted_state(&next));
            let mut whole = BTreeMap::new();
            store(&mut whole, next.entries());
            prop_assert_eq!(&read_back(&group, &whole), &next);
            state = next;
        }
    }

    /// An alert fires only after its condition has held at every complete evaluation for the `for` duration.
    #[test]
    fn alerts_fire_only_after_the_for_duration(mocks in mock_results()) {
        let group = group();
        let mut state = GroupState::new(&group);
        for (minute, mock) in (0..).zip(&mocks) {
            let (next, changes, _) = evaluate(&group, &state, minute, mock);
            for change in changes.alerts.iter().filter(|change| change.rule == 1) {
                let Some(alert) = &change.after else { continue };
                if matches!(change.before, None | Some(AlertState::Pending)) {
                    let is_in_time = match alert.state {
                        AlertState::Pending => true,
                        AlertState::Firing { since, .. } => since.0 - alert.active_at.0 >= 180_000,
                        AlertState::Resolved { .. } => false,
                    };
                    prop_assert!(is_in_time, "{alert:?}");
                }
            }
            state = next;
        }
    }
}

/// After a reload, the remaining rules keep their alerts, and the series of removed rules get stale markers.
#[test]
fn reload_migrates_the_state() {
    let old = group();
    let mock = MockResult::Series(vec![('a', 1.0)]);
    let (state, _, _) = evaluate(&old, &GroupState::new(&old), 0, &mock);
    let text = "groups:\n- name: g\n  rules:\n  - {alert: New, expr: b}\n  - {alert: Patient, expr: 'a > 2', for: 1m}\n";
    let new = parse_rule_file(text).expect("valid").groups.remove(0);
    let (state, removed) = state.migrate(&old, &new);
    let (state, changes, written) = evaluate(&new, &state, 1, &mock);
    assert!(matches!(state.rules[1].alerts.values().next().expect("kept").state, AlertState::Firing { .. }));
    assert_eq!(changes.alerts.len(), 2);
    assert!(!written.iter().any(|line| line.contains("Plain")), "another group may continue the rule");
    let markers = removed.expect("two rules").state.stale_markers(TimestampMs(0));
    let ended: Vec<String> = markers.iter().map(|marker| marker.labels.to_string()).collect();
    assert!(
        ended.iter().any(|line| line.starts_with("r{")) && ended.iter().any(|line| line.contains("Plain")),
        "{ended:?}"
    );
    assert!(state.orphaned_series.is_empty());
}
