//! Tests how rules keep their state when they are edited, renamed and moved.

use saturn_model::TimestampMs;
use saturn_promql::promqltest::TestStore;
use saturn_ruler::rules::{GroupState, RuleGroup, RuleSnapshot, parse_group};

use crate::driver::evaluate_group;

fn group(rules: &str) -> RuleGroup {
    parse_group(&format!("{{name: g, rules: [{rules}]}}")).expect("valid")
}

/// Evaluates a group once per second. Returns its state and the number of written samples.
fn run(
    group: &RuleGroup,
    mut state: GroupState,
    seconds: std::ops::RangeInclusive<i64>,
) -> (GroupState, usize) {
    let mut samples = 0;
    for second in seconds {
        let (next, _, written) =
            evaluate_group(group, &state, TimestampMs(second * 1000), &mut TestStore::default());
        (state, samples) = (next, samples + written.len());
    }
    (state, samples)
}

/// The snapshots of a rule that was evaluated from second 1 to 5.
fn predecessor(rule: &str) -> Vec<RuleSnapshot> {
    let old = group(rule);
    let (state, _) = run(&old, GroupState::new(&old), 1..=5);
    old.related_keys(&old.rules[0])
        .into_iter()
        .map(|key| RuleSnapshot::new(key, &state.rules[0], TimestampMs(5000), 1000))
        .collect()
}

#[test]
fn for_continues_after_a_move_an_edit_or_a_rename() {
    let found = predecessor("{alert: A, expr: vector(1), for: 5s}");
    for (rule, expected) in [
        ("alert: A, expr: vector(1)", "firing"),
        ("alert: A, expr: vector(2)", "firing"),
        ("alert: B, expr: vector(1)", "firing"),
        ("alert: B, expr: vector(2)", "pending"),
        ("alert: A, expr: vector(1), labels: {other: alert}", "pending"),
    ] {
        let new = group(&format!("{{{rule}, for: 5s}}"));
        let mut state = GroupState::new(&new);
        state.inherit(&new, TimestampMs(5000), 1000, &found);
        let states: Vec<_> =
            run(&new, state, 6..=6).0.rules[0].all_alerts().map(|alert| alert.state.as_str()).collect();
        assert_eq!(states, [expected], "{rule}");
    }
}

#[test]
fn a_moved_rule_neither_skips_nor_repeats_an_evaluation() {
    let new = group("{record: stays, expr: vector(1)}, {record: moves, expr: vector(1)}");
    for cursor in [2, 5, 8] {
        let mut state = GroupState::new(&new);
        assert!(state.inherit(
            &new,
            TimestampMs(cursor * 1000),
            1000,
            &predecessor("{record: moves, expr: vector(1)}")
        ));
        let entries = state.entries();
        let stored = entries.iter().filter_map(|(key, text)| Some((key.as_str(), text.as_ref()?.as_bytes())));
        let state = GroupState::from_entries(&new, stored).expect("valid");
        let next = state.last_evaluation.expect("set").0 / 1000 + 1;
        assert_eq!(run(&new, state, next..=10).1 as i64, (10 - cursor) + 5, "the new group was at {cursor}");
    }
}

#[test]
fn the_rule_that_stays_keeps_its_own_state_among_duplicates() {
    let (old, new) = (
        group("{alert: A, expr: missing}, {alert: A, expr: vector(1)}"),
        group("{alert: A, expr: vector(1)}"),
    );
    let (state, removed) = run(&old, GroupState::new(&old), 1..=1).0.migrate(&old, &new);
    assert_eq!(
        (state.rules[0].alerts.len(), removed.expect("one rule").group.rules[0].query.as_str()),
        (1, "missing")
    );
}

#[test]
fn a_change_of_labels_ends_the_old_series_at_once() {
    let (old, new) =
        (group("{record: r, expr: vector(1)}"), group("{record: r, expr: vector(1), labels: {a: b}}"));
    let (state, removed) = run(&old, GroupState::new(&old), 1..=1).0.migrate(&old, &new);
    assert!(removed.is_none());
    assert_eq!(run(&new, state, 2..=2).1, 2, "a sample and a stale marker");
}

#[test]
fn a_rule_that_moves_before_its_first_evaluation_keeps_its_due_ones() {
    let group = group("{record: r, expr: vector(1)}");
    let mut state = GroupState::new(&group);
    let found = [9000, 2000, 4000].map(|cursor| {
        RuleSnapshot::new(group.identity_of(&group.rules[0]), &state.rules[0], TimestampMs(cursor), 1000)
    });
    assert!(
        !state.inherit(&group, TimestampMs(9000), 1000, &found[..1]),
        "a search also finds the rule itself"
    );
    assert!(state.inherit(&group, TimestampMs(9000), 1000, &found));
    assert_eq!(state.last_evaluation, Some(TimestampMs(2000)));
}

#[test]
fn provisional_alerts_survive_several_moves_until_the_catch_up_has_passed_them() {
    let group = group("{alert: A, expr: vector(time()) == 8}");
    let snapshot = |state: &GroupState| {
        let cursor = state.last_evaluation.expect("evaluated");
        RuleSnapshot::new(group.identity_of(&group.rules[0]), &state.rules[0], cursor, 1000)
    };
    let (first, _) = run(&group, GroupState::new(&group), 1..=5);
    let mut second = first.clone();
    second.rules[0].provisional = run(&group, first.clone(), 8..=8).0.rules.remove(0).alerts;
    let (caught_up, _) = run(&group, second.clone(), 6..=9);
    for (found, expected) in [([&first, &second], 1), ([&second, &first], 1), ([&second, &caught_up], 0)] {
        let mut state = GroupState::new(&group);
        state.inherit(&group, TimestampMs(9000), 1000, &found.map(snapshot));
        assert_eq!(state.rules[0].all_alerts().count(), expected);
    }
}
