//! Tests of corrections against a model of the storage, and of the order of a backlog.

use proptest::prelude::*;
use saturn_model::{Labels, SeriesColumns, is_stale_nan};
use saturn_promql::SampleValue;

use super::*;
use crate::rules::{Schedule, parse_group};

const INTERVAL: i64 = 10_000;

fn steps(first: i64, last: i64) -> Steps {
    Steps { first_ms: first * INTERVAL, last_ms: last * INTERVAL, interval_ms: INTERVAL }
}

fn results(first: i64, values: &[Option<u8>]) -> SeriesResults {
    let all = (first..).zip(values);
    all.filter_map(|(step, value)| Some((step * INTERVAL, SampleValue::Float((*value)?.into())))).collect()
}

/// A series as replicas merge it.
#[derive(Default)]
struct Stored {
    merged: SeriesColumns,
    writes: Vec<SeriesColumns>,
}

impl Stored {
    /// Returns the number of written samples.
    fn revise(&mut self, change: impl FnOnce(&mut Revision)) -> usize {
        let mut revision = Revision::new(Labels::empty());
        revision.load(self.merged.clone());
        change(&mut revision);

        let changes = revision.into_changes();
        self.merged.merge(&changes.timestamps, &changes.values);
        self.writes.push(changes.clone());
        changes.len()
    }

    fn visible(&self) -> Vec<(i64, f64)> {
        let mut series = self.merged.clone();
        series.remove_retractions();
        series.timestamps.into_iter().zip(series.values).collect()
    }

    fn values(&self) -> Vec<(i64, f64)> {
        self.visible().into_iter().filter(|(_, value)| !is_stale_nan(*value)).collect()
    }

    /// The increase of a counter between two times.
    fn increase(&self, after_ms: i64, until_ms: i64) -> f64 {
        let values = self.values();
        let pairs = values.windows(2).filter(|pair| (after_ms + 1..=until_ms).contains(&pair[1].0));
        pairs.map(|pair| pair[1].1 - pair[0].1).sum()
    }
}

/// Corrections, each as its first step and the results from there on.
fn corrections() -> impl Strategy<Value = Vec<(i64, Vec<Option<u8>>)>> {
    let values = prop::collection::vec(prop::option::weighted(0.8, 0..5_u8), 1..12);
    prop::collection::vec((1..20_i64, values), 1..12)
}

proptest! {
    #[test]
    fn each_step_shows_its_last_result_in_any_order_of_writes(all in corrections()) {
        let mut stored = Stored::default();
        let mut expected = std::collections::BTreeMap::new();
        for (first, values) in all {
            let steps = steps(first, first + values.len() as i64 - 1);
            let correct = |revision: &mut Revision| revision.correct(&results(first, &values), steps, |_| true);
            stored.revise(correct);
            prop_assert_eq!(stored.revise(correct), 0, "a repetition writes nothing");
            expected.extend((first..).zip(values));
        }

        let found = Vec::from_iter(stored.values().into_iter().map(|(time, value)| ((time + 999) / INTERVAL, value)));
        let expected = expected.into_iter().filter_map(|(step, value)| Some((step, f64::from(value?))));
        prop_assert_eq!(found, Vec::from_iter(expected));

        let mut reversed = SeriesColumns::default();
        stored.writes.iter().rev().for_each(|write| reversed.merge(&write.timestamps, &write.values));
        prop_assert_eq!(reversed.digest(0), stored.merged.digest(0));
    }

    #[test]
    fn a_total_never_falls_and_has_the_last_increase_of_each_step(all in corrections()) {
        let mut stored = Stored::default();
        let mut expected = std::collections::BTreeMap::new();
        for (first, values) in all {
            let steps = steps(first, first + values.len() as i64 - 1);
            let accumulate = |revision: &mut Revision| _ = revision.accumulate(&results(first, &values), steps);
            stored.revise(accumulate);
            prop_assert_eq!(stored.revise(accumulate), 0, "a repetition writes nothing");
            prop_assert!(stored.values().is_sorted_by(|a, b| a.1 <= b.1), "{:?}", stored.values());
            expected.extend((first..).zip(values).filter_map(|(step, value)| Some((step, value?))));
        }

        for (step, increase) in expected {
            let found = stored.increase((step - 1) * INTERVAL, step * INTERVAL);
            prop_assert_eq!(found, f64::from(increase), "step {} of {:?}", step, stored.values());
        }
    }
}

#[test]
fn a_series_that_ends_earlier_gets_a_stale_marker_there() {
    let mut stored = Stored::default();
    stored.revise(|revision| revision.correct(&results(1, &[Some(1); 4]), steps(1, 4), |_| true));
    stored.revise(|revision| revision.correct(&results(1, &[Some(1), Some(1)]), steps(2, 4), |_| true));

    let shape = Vec::from_iter(stored.visible().into_iter().map(|(time, value)| (time, is_stale_nan(value))));
    assert_eq!(shape, [(10_000, false), (20_000, false), (29_999, true)]);
}

#[test]
fn a_total_notices_samples_of_another_schedule() {
    let mut revision = Revision::new(Labels::empty());
    revision.load(SeriesColumns::floats(Labels::empty(), vec![7000, 17_000, 27_000], vec![10.0, 20.0, 30.0]));

    assert_eq!(revision.seam_ms(steps(2, 2)), Some(7000));
    assert_eq!(revision.accumulate(&results(2, &[Some(13)]), steps(2, 2)), Some(27_000));
    assert_eq!(revision.seam_ms(steps(3, 3)), None);
    assert_eq!(revision.accumulate(&results(3, &[Some(10)]), steps(3, 3)), None);
    let values = [7000, 17_000, 20_000, 27_000, 30_000].map(|time| revision.value_at(time).cloned());
    assert_eq!(
        values,
        [Some(10.0), None, Some(23.0), None, Some(33.0)].map(|value| value.map(SampleValue::Float))
    );
}

#[test]
fn changes_reach_dependent_rules_after_the_rules_that_they_read() {
    let text = "{name: g, recompute: true, rules: [{record: a, expr: 'sum(rate(x[30s]))'}, \
                {record: b, expr: 'max_over_time(a[20s])'}, {record: c, expr: y}]}";
    let group = parse_group(text).expect("valid");
    let plan =
        Plan::of("n", text, &group, Schedule { interval_ms: INTERVAL, phase_ms: 0 }).expect("it opts in");
    assert_eq!(Vec::from_iter(plan.inputs()), ["x", "y"]);
    let mut backlog = Backlog::default();
    backlog.follow(&plan, &group, 1, 0);
    plan.rules.iter().for_each(|rule| backlog.set_since(rule, 0));

    let change = |metric, first_ms, last_ms| Change { metric, first_ms, last_ms };
    backlog.add_change(&plan, change("a", 100_000, 100_000), Some(&plan.rules[0]), i64::MAX);
    backlog.add_change(&plan, change("x", 15_000, 25_000), None, i64::MAX);
    backlog.add_change(&plan, change("x", 195_000, 195_000), None, 210_000);
    let mut held = TimeRanges::default();
    plan.hold(change("x", 205_000, 205_000), &mut held);

    let batches = std::iter::from_fn(|| {
        let batch = backlog.next_batch(&plan, |_| true, &held, 500_000, 3);
        backlog.take(&plan, &batch);
        batch.first().map(|first| (first.rule, first.steps))
    });
    assert_eq!(
        Vec::from_iter(batches),
        [(0, steps(20, 20)), (0, steps(3, 5)), (0, steps(2, 2)), (1, steps(10, 12))]
    );
    assert_eq!(Vec::from_iter(backlog.pending().iter()), [(200_001, 210_000)]);
}

#[test]
fn a_rule_that_reads_its_own_result_cannot_opt_in() {
    let errors =
        parse_group("{name: g, recompute: true, rules: [{record: a, expr: a + 1}]}").expect_err("invalid");
    assert!(errors[0].text.contains("cannot read its own result"), "{errors:?}");
}
