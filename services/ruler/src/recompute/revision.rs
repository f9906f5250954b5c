//! Compares the new results of a rule with the stored samples of its series, step by step.

use std::collections::BTreeMap;
use std::ops::DerefMut;

use saturn_model::{Cell, Labels, SeriesColumns, SeriesRevision};
use saturn_promql::SampleValue;

use super::ranges::Steps;
use crate::rules::{DUPLICATE_SERIES, RecordedLabels, Rule, RuleGroup};

/// Sums depend on the order of their terms. A smaller relative difference is no correction.
const ROUNDING_ERROR: f64 = 1e-12;

/// The results of one series, by step.
pub type SeriesResults = BTreeMap<i64, SampleValue>;
/// The results of a rule, by the labels of its recorded series.
pub type Results = BTreeMap<Labels, SeriesResults>;

impl RuleGroup {
    /// Adds the result of a range query to those of a rule. Steps that have a result already keep it.
    ///
    /// # Errors
    ///
    /// If the rule would fail at a step.
    pub fn add_results(
        &self,
        rule: &Rule,
        matrix: Vec<SeriesColumns>,
        all: &mut Results,
    ) -> Result<(), String> {
        let mut recorded = RecordedLabels::new(self, rule);
        let mut new = Results::new();
        let mut counts = BTreeMap::<i64, usize>::new();
        for series in matrix {
            let own = new.entry(recorded.of(&series.labels)).or_default();
            for (time_ms, value) in series.into_samples() {
                *counts.entry(time_ms).or_default() += 1;
                if own.insert(time_ms, rule.recorded_value(value)).is_some() {
                    return Err(DUPLICATE_SERIES.to_owned());
                }
            }
        }
        if let Some(count) = counts.into_values().find(|count| (1..*count).contains(&self.limit)) {
            return Err(format!("exceeded limit of {} with {count} series", self.limit));
        }

        for (labels, mut results) in new {
            let known = all.entry(labels).or_default();
            results.append(known);
            *known = results;
        }
        Ok(())
    }
}

/// Whether two values differ only by rounding.
pub(super) fn is_near(a: &SampleValue, b: &SampleValue) -> bool {
    let is_near = |a: f64, b: f64| {
        a == b || a.is_nan() && b.is_nan() || (a - b).abs() <= ROUNDING_ERROR * a.abs().min(b.abs())
    };
    match (a, b) {
        (SampleValue::Float(a), SampleValue::Float(b)) => is_near(*a, *b),
        (SampleValue::Histogram(a), SampleValue::Histogram(b)) => {
            is_near(a.count, b.count) && is_near(a.sum, b.sum)
        }
        _ => false,
    }
}

/// The stored samples of a recorded series, and the changes to them.
#[derive(Debug, derive_more::Deref)]
pub struct Revision(SeriesRevision);

impl DerefMut for Revision {
    fn deref_mut(&mut self) -> &mut SeriesRevision {
        &mut self.0
    }
}

impl Revision {
    /// Begins with a series that has no samples.
    pub fn new(labels: Labels) -> Self {
        Self(SeriesRevision::new(labels))
    }

    /// Marks the series as stale at a step, unless its interval has a sample.
    pub(super) fn end_at(&mut self, step_ms: i64, interval_ms: i64) {
        if self.visible(step_ms - interval_ms, step_ms).next().is_none() {
            self.set(step_ms, Cell::Stale, step_ms - interval_ms);
        }
    }

    /// Makes the steps equal to their results. A step without a result loses its value if it `is_removable`.
    pub fn correct(&mut self, results: &SeriesResults, steps: Steps, is_removable: impl Fn(i64) -> bool) {
        let mut is_live =
            results.contains_key(&steps.previous_ms()) || self.value_at(steps.previous_ms()).is_some();
        for step_ms in steps.iter() {
            let after_ms = step_ms - steps.interval_ms;
            let stored = self.value_at(step_ms);
            match results.get(&step_ms) {
                Some(new) => {
                    let value = stored.filter(|stored| is_near(stored, new)).unwrap_or(new).clone();
                    let slot_ms = self.set(step_ms, Cell::Value(value), after_ms);
                    // Other samples of the interval are from an earlier schedule.
                    self.retract(after_ms, step_ms, &[slot_ms]);
                }
                None if stored.is_some() && !is_removable(step_ms) => {}
                None => {
                    if stored.is_some() {
                        let slot_ms = self.slot(step_ms);
                        self.write(slot_ms, Cell::Retracted);
                    }
                    if is_live {
                        self.end_at(step_ms, steps.interval_ms);
                    }
                }
            }
            is_live = self.value_at(step_ms).is_some();
        }
    }

    /// The values in the interval of a step, with their times. They may be from another schedule.
    pub fn values_in(&self, step_ms: i64, interval_ms: i64) -> impl Iterator<Item = (i64, &SampleValue)> {
        self.visible(step_ms - interval_ms, step_ms)
            .filter_map(|(time_ms, cell)| Some((time_ms, cell.value()?)))
    }

    /// Removes all samples in the intervals of these steps, and ends the series there.
    pub fn remove(&mut self, steps: Steps) {
        let before = self.visible(i64::MIN, steps.previous_ms()).next_back();
        let is_live = before.is_some_and(|(_, cell)| cell.value().is_some());
        let mut kept = Vec::new();
        if is_live {
            kept.push(self.set(steps.first_ms, Cell::Stale, steps.previous_ms()));
        }
        self.retract(steps.previous_ms(), steps.last_ms, &kept);
    }

    /// The samples to write. They are empty if nothing has changed.
    pub fn into_changes(self) -> SeriesColumns {
        self.0.into_changes()
    }
}
