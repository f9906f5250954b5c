//! Tests the early evaluations that run ahead of the wait for late samples.

use proptest::prelude::*;
use saturn_model::{Labels, TimestampMs};
use saturn_promql::promqltest::TestStore;
use saturn_ruler::rules::{AlertState, EarlyAlerts, GroupChanges, GroupState, RuleGroup, parse_group};

use crate::driver::evaluate_group;

fn group(expr: &str, keys: &str) -> RuleGroup {
    let alert = format!("{{alert: A, expr: {expr:?}, {keys}}}");
    parse_group(&format!("{{name: g, rules: [{alert}, {{record: own, expr: '1'}}]}}")).expect("valid")
}

/// A store in which `x` has these values at the seconds 0, 1, 2 and so on.
fn store(values: &[f64]) -> TestStore {
    let mut store = TestStore::default();
    let labels = Labels::from_pairs([("__name__", "x")]).expect("valid");
    store.insert(labels, (0..).step_by(1000).zip(values.iter().copied()).collect());
    store
}

/// A group whose regular evaluations are some seconds behind its early ones.
struct Server {
    group: RuleGroup,
    early: EarlyAlerts,
    regular: GroupState,
}

impl Server {
    fn new(keys: &str) -> Self {
        let group = group("x > 0", keys);
        Self { early: EarlyAlerts::new(&group), regular: GroupState::new(&group), group }
    }

    fn evaluate(&mut self, second: i64, values: &[f64]) -> GroupChanges {
        let (state, changes, _) =
            evaluate_group(&self.group, &self.regular, TimestampMs(second * 1000), &mut store(values));
        self.regular = state;
        changes
    }

    /// Returns whether the alert begins to fire.
    fn evaluate_early(&mut self, second: i64, values: &[f64]) -> bool {
        let at = TimestampMs(second * 1000);
        let result =
            evaluate_group(&self.group, &self.early.input(&self.regular, at), at, &mut store(values)).0;
        let fired = self.regular.new_early_alerts(result);
        !self.regular.add_early_alerts(fired).is_empty()
    }

    fn alert(&self) -> Option<(AlertState, TimestampMs)> {
        self.regular.rules[0].alerts.values().next().map(|alert| (alert.state, alert.active_at))
    }
}

#[test]
fn only_conditions_that_late_samples_cannot_cause_run_early() {
    let early = |expr| EarlyAlerts::new(&group(expr, "for: 0s")).query(0).map(str::to_owned);
    for expr in ["up == 0", "free / size < 0.1", "sum(rate(x[5m])) > 1", "1 - free / size > 0.9"] {
        assert_eq!(early(expr).as_deref(), Some(expr));
    }
    for expr in ["up == 0 or absent(up)", "absent(up) or up == 0", "up == 0 or on (job) errors > 1"] {
        assert_eq!(early(expr).as_deref(), Some("up == 0"), "{expr}");
    }
    assert!(EarlyAlerts::new(&group("up == 0", "for: 1s")).is_empty());

    for expr in [
        "absent(up)",
        "sum(up) < 3",
        "rate(x[5m]) == 0",
        "time() - seen > 120",
        "produced - consumed > 100",
        "x == x offset 1m",
        "job:errors:rate5m > 1",
        "own > 1",
        "own > 1 or on (job) errors > 1",
        "(used > 90) * on (host) group_left (team) (own or ignoring (team) default_owner)",
        "ALERTS",
        "{job='a'} > 1",
    ] {
        assert_eq!(early(expr), None, "{expr}");
    }
}

#[test]
fn only_conditions_on_the_newest_samples_are_triggered_by_them() {
    let is_triggered = |expr| EarlyAlerts::new(&group(expr, "for: 0s")).is_triggered(0);
    assert!(is_triggered("up == 0") && is_triggered("sum by (job) (abs(x) / y) > 1 or z > 1"));
    for expr in [
        "rate(x[5m]) > 1",
        "x offset 1m > 1",
        "x > 1 and on () hour() > 8",
        "up == 0 or absent(up)",
        "own > 1",
    ] {
        assert!(!is_triggered(expr), "{expr}");
    }
}

#[test]
fn an_alert_that_has_fired_early_is_not_new_when_it_is_confirmed() {
    let mut server = Server::new("for: 0s");
    server.evaluate(0, &[0.0]);
    assert!(server.evaluate_early(1, &[0.0, 1.0]) && !server.evaluate_early(2, &[0.0, 1.0]));

    let changes = server.evaluate(1, &[0.0, 1.0]);
    assert!(changes.alerts[0].before.is_some_and(AlertState::is_firing), "{changes:?}");
}

#[test]
fn an_early_alert_that_late_samples_refute_resolves_at_its_own_time() {
    let mut server = Server::new("keep_firing_for: 10m");
    server.evaluate(0, &[0.0]);
    assert!(server.evaluate_early(3, &[0.0, 1.0]));
    assert!(
        server.regular.clone().with_early_alerts().rules[0]
            .alerts
            .values()
            .all(|alert| alert.state.is_firing())
    );

    server.evaluate(3, &[0.0, 1.0, 0.0]);
    let at = TimestampMs(3000);
    assert_eq!(server.alert(), Some((AlertState::Resolved { fired_at: at, at }, at)));
    assert!(server.regular.rules[0].provisional.is_empty());
}

proptest! {
    #[test]
    fn early_alerts_fire_when_the_regular_ones_will_and_change_none(
        runs in prop::collection::vec(1_usize..9, 2..10),
        kept_seconds in 0_i64..4,
        wait in 1_i64..6,
    ) {
        let values = Vec::from_iter(runs.iter().enumerate().flat_map(|(run, length)| vec![(run % 2) as f64; *length]));
        let keys = format!("keep_firing_for: {kept_seconds}s");
        let mut plain = Server::new(&keys);
        let expected = Vec::from_iter((0..80).map(|second| {
            plain.evaluate(second, &values);
            plain.alert()
        }));
        let is_firing = |second: i64| expected[second as usize].is_some_and(|(state, _)| state.is_firing());

        let mut server = Server::new(&keys);
        for second in 0..70 {
            server.evaluate(second, &values);
            prop_assert_eq!(server.alert(), expected[second as usize], "second {}", second);

            let now = second + wait;
            let fires = server.evaluate_early(now, &values);
            prop_assert!(!fires || is_firing(now), "second {}", now);
            let is_known = server.regular.rules[0].all_alerts().any(|alert| alert.state.is_firing());
            prop_assert!(is_known || values[values.len().min(now as usize + 1) - 1] == 0.0, "second {}", now);
        }
    }
}
