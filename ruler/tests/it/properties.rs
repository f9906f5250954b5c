//! Property tests of the alert lifecycle with arbitrary query results.

use std::collections::BTreeMap;

use proptest::prelude::*;
use saturn_model::{Labels, TimestampMs};
use saturn_promql::{SampleValue, Value, VectorSample};
use saturn_ruler::rules::{
    Alert, AlertState, Answer, Changes, Evaluation, Group, GroupState, Health, StateRow, Step, Surroundings,
    parse_rule_file,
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
enum Slot {
    Series(Vec<(char, f64)>),
    Failed,
    Incomplete,
}

fn slots() -> impl Strategy<Value = Vec<Slot>> {
    let series = proptest::sample::subsequence(vec!['a', 'b', 'c', 'd'], 0..=4);
    let series = (series, -1.0..1.0)
        .prop_map(|(names, value)| Slot::Series(names.into_iter().map(|name| (name, value)).collect()));
    proptest::collection::vec(
        prop_oneof![6 => series, 1 => Just(Slot::Failed), 1 => Just(Slot::Incomplete)],
        1..40,
    )
}

fn answer(slot: &Slot, time: TimestampMs) -> Answer {
    match slot {
        Slot::Failed => Answer::Failed("no".into()),
        Slot::Incomplete => Answer::Incomplete("shard 7".into()),
        Slot::Series(series) => {
            let sample = |(name, value): &(char, f64)| VectorSample {
                labels: Labels::from_pairs([("s", name.to_string().as_str())]).expect("valid"),
                timestamp: time,
                value: SampleValue::Float(*value),
            };
            Answer::Complete(Value::Vector(series.iter().map(sample).collect()))
        }
    }
}

/// Evaluates a group once, and returns the new state, the changes and the written samples.
fn evaluate(
    group: &Group,
    state: &GroupState,
    minute: i64,
    slot: &Slot,
) -> (GroupState, Changes, Vec<String>) {
    let external_labels = Labels::empty();
    let surroundings = Surroundings { external_labels: &external_labels, external_url: "" };
    let mut evaluation = Evaluation::new(group, state, TimestampMs(minute * 60_000), 0, surroundings);
    let mut written = Vec::new();
    loop {
        match evaluation.next() {
            Step::Query { time, .. } => evaluation.answer(answer(slot, time)),
            Step::Write(samples) => {
                written.extend(samples.iter().map(|sample| format!("{} {:?}", sample.labels, sample.value)));
                evaluation.written(Ok(()));
            }
            Step::Done => break,
        }
    }
    let (state, changes) = evaluation.finish();
    (state, changes, written)
}

fn group() -> Group {
    parse_rule_file(RULES).expect("valid").groups.remove(0)
}

/// Returns the state without the fields that are not persisted but recomputed by the next evaluation.
fn lasting(state: &GroupState) -> GroupState {
    let mut state = state.clone();
    for alert in state.rules.iter_mut().flat_map(|rule| rule.alerts.values_mut()) {
        *alert = Alert { value: 0.0, annotations: Default::default(), sent_at: None, ..alert.clone() };
    }
    state
}

fn store(rows: &mut BTreeMap<String, String>, changes: Vec<StateRow>) {
    for (key, text) in changes {
        match text {
            Some(text) => rows.insert(key, text),
            None => rows.remove(&key),
        };
    }
}

fn read_back(group: &Group, rows: &BTreeMap<String, String>) -> GroupState {
    let rows = rows.iter().map(|(key, text)| (key.as_str(), text.as_bytes()));
    GroupState::from_rows(group, rows).expect("as it was written")
}

proptest! {
    /// A failed or incomplete query changes no alert and writes nothing, not even stale markers.
    #[test]
    fn only_complete_answers_change_alerts(slots in slots()) {
        let group = group();
        let mut state = GroupState::new(&group);
        for (minute, slot) in (0..).zip(&slots) {
            let (next, changes, written) = evaluate(&group, &state, minute, slot);
            for (before, after) in state.rules.iter().zip(&next.rules) {
                match &after.health {
                    Health::Ok => {}
                    _ => prop_assert_eq!(&before.alerts, &after.alerts),
                }
            }
            if !matches!(slot, Slot::Series(_)) {
                prop_assert!(written.is_empty() && changes.alerts.is_empty() && changes.series.is_empty());
            }
            state = next;
        }
    }

    /// A state that is restored from its serialized form or from the committed entries evaluates identically.
    #[test]
    fn a_new_owner_goes_on_in_the_same_way(slots in slots()) {
        let group = group();
        let mut state = GroupState::new(&group);
        let mut rows = BTreeMap::new();
        for (minute, slot) in (0..).zip(&slots) {
            let text = serde_json::to_string(&state).expect("plain data");
            let back: GroupState = serde_json::from_str(&text).expect("the same data");
            prop_assert_eq!(&back, &state);
            let replica = read_back(&group, &rows);
            let (next, changes, written) = evaluate(&group, &state, minute, slot);
            let taken_over = evaluate(&group, &replica, minute, slot);
            prop_assert_eq!(&taken_over.2, &written);
            prop_assert_eq!(lasting(&taken_over.0), lasting(&next));
            store(&mut rows, changes.rows());
            prop_assert_eq!(lasting(&read_back(&group, &rows)), lasting(&next));
            let mut whole = BTreeMap::new();
            store(&mut whole, next.rows());
            prop_assert_eq!(&read_back(&group, &whole), &next);
            state = next;
        }
    }

    /// An alert fires only after its condition has held at every complete evaluation for the `for` duration.
    #[test]
    fn alerts_fire_in_time(slots in slots()) {
        let group = group();
        let mut state = GroupState::new(&group);
        for (minute, slot) in (0..).zip(&slots) {
            let (next, changes, _) = evaluate(&group, &state, minute, slot);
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
fn a_reload_hands_the_state_over() {
    let old = group();
    let slot = Slot::Series(vec![('a', 1.0)]);
    let (state, _, _) = evaluate(&old, &GroupState::new(&old), 0, &slot);
    let text = "groups:\n- name: g\n  rules:\n  - {alert: New, expr: b}\n  - {alert: Patient, expr: 'a > 2', for: 1m}\n";
    let new = parse_rule_file(text).expect("valid").groups.remove(0);
    let state = state.hand_over(&old, &new);
    let (state, changes, written) = evaluate(&new, &state, 1, &slot);
    assert!(matches!(state.rules[1].alerts.values().next().expect("kept").state, AlertState::Firing { .. }));
    assert_eq!(changes.alerts.len(), 2);
    let ended: Vec<&String> = written.iter().filter(|line| line.contains("NaN")).collect();
    assert!(
        ended.iter().any(|line| line.starts_with("r{")) && ended.iter().any(|line| line.contains("Plain")),
        "{ended:?}"
    );
    assert!(state.abandoned.is_empty());
}
