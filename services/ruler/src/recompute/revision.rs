//! Compares the new results of a series with its stored samples, and finds the samples that turn one into the other.
//!
//! Conflicts keep the larger value, so that is simply written. Any other value replaces the stored one with a retraction
//! marker, and takes the millisecond before it. The *slot* of a step is therefore the latest time up to it without a marker.
//! Both samples are in one write, and their effect does not depend on the order of writes.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use saturn_model::{
    Labels, RETRACTION_BITS, STALE_NAN_BITS, SeriesColumns, is_retraction, is_stale_nan, resolve,
};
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
            for (time_ms, value) in samples_of(series) {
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

fn samples_of(series: SeriesColumns) -> impl Iterator<Item = (i64, SampleValue)> {
    let floats = series.timestamps.into_iter().zip(series.values.into_iter().map(SampleValue::Float));
    let histograms = series.histograms.values.into_iter().map(SampleValue::Histogram);
    floats.chain(series.histograms.timestamps.into_iter().zip(histograms))
}

/// The sample at one millisecond.
#[derive(Clone, Debug)]
pub(super) enum Cell {
    Retracted,
    Stale,
    Value(SampleValue),
}

impl Cell {
    fn of(value: SampleValue) -> Self {
        match &value {
            SampleValue::Float(float) if is_retraction(*float) => Self::Retracted,
            SampleValue::Float(float) if is_stale_nan(*float) => Self::Stale,
            SampleValue::Histogram(histogram) if histogram.is_stale() => Self::Stale,
            _ => Self::Value(value),
        }
    }

    pub(super) fn value(&self) -> Option<&SampleValue> {
        if let Self::Value(value) = self { Some(value) } else { None }
    }

    fn equals(&self, other: &Self) -> bool {
        match (self, other) {
            (Self::Value(SampleValue::Float(a)), Self::Value(SampleValue::Float(b))) => {
                a.to_bits() == b.to_bits()
            }
            (Self::Value(SampleValue::Histogram(a)), Self::Value(SampleValue::Histogram(b))) => {
                a.total_cmp(b).is_eq()
            }
            _ => matches!((self, other), (Self::Stale, Self::Stale)),
        }
    }

    /// Whether this sample remains if it is written over another.
    fn beats(&self, stored: &Self) -> bool {
        match (self.value(), stored.value()) {
            (None, _) | (Some(SampleValue::Float(_)), Some(SampleValue::Histogram(_))) => false,
            (Some(SampleValue::Float(new)), Some(SampleValue::Float(old))) => {
                resolve(*new, *old).to_bits() == new.to_bits()
            }
            (Some(SampleValue::Histogram(new)), Some(SampleValue::Histogram(old))) => {
                new.total_cmp(old).is_gt()
            }
            (Some(_), _) => true,
        }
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

/// The stored samples of one series, and the changes to them.
#[derive(Debug)]
pub struct Revision {
    labels: Labels,
    pub(super) cells: BTreeMap<i64, Cell>,
    changed: BTreeSet<i64>,
    is_downsampled: bool,
}

impl Revision {
    /// Begins with a series that has no samples.
    pub fn new(labels: Labels) -> Self {
        Self { labels, cells: BTreeMap::new(), changed: BTreeSet::new(), is_downsampled: false }
    }

    /// Adds stored samples, including their retraction markers.
    pub fn load(&mut self, stored: SeriesColumns) {
        self.is_downsampled |= stored.has_gaps();
        self.cells.extend(samples_of(stored).map(|(time_ms, value)| (time_ms, Cell::of(value))));
    }

    /// Whether the series has neither samples nor markers.
    pub fn is_empty(&self) -> bool {
        self.cells.is_empty()
    }

    /// Whether downsampling has omitted some of the stored samples, which therefore cannot be replaced.
    pub fn is_downsampled(&self) -> bool {
        self.is_downsampled
    }

    /// The time at which the sample of a step is, or would be.
    pub(super) fn slot(&self, step_ms: i64) -> i64 {
        let is_retracted = |time_ms: &i64| matches!(self.cells.get(time_ms), Some(Cell::Retracted));
        (i64::MIN..=step_ms).rev().find(|time_ms| !is_retracted(time_ms)).unwrap_or(step_ms)
    }

    /// The value of a step.
    pub fn value_at(&self, step_ms: i64) -> Option<&SampleValue> {
        self.cells.get(&self.slot(step_ms))?.value()
    }

    /// The samples that queries see after one time and up to another.
    pub(super) fn visible(
        &self,
        after_ms: i64,
        until_ms: i64,
    ) -> impl DoubleEndedIterator<Item = (i64, &Cell)> {
        let cells =
            self.cells.range(after_ms.min(until_ms)..=until_ms).map(|(time_ms, cell)| (*time_ms, cell));
        cells.filter(move |(time_ms, cell)| *time_ms > after_ms && !matches!(cell, Cell::Retracted))
    }

    pub(super) fn write(&mut self, time_ms: i64, cell: Cell) {
        self.cells.insert(time_ms, cell);
        self.changed.insert(time_ms);
    }

    /// Sets the sample of a step, at a time after `after_ms`. Returns that time. If earlier corrections have used up the
    /// room, the sample stays as it is.
    pub(super) fn set(&mut self, step_ms: i64, new: Cell, after_ms: i64) -> i64 {
        let mut slot_ms = self.slot(step_ms);
        while slot_ms > after_ms {
            match self.cells.get(&slot_ms) {
                Some(old) if new.equals(old) => break,
                Some(old) if !new.beats(old) => {
                    if self.slot(slot_ms - 1) <= after_ms {
                        break;
                    }
                    self.write(slot_ms, Cell::Retracted);
                    slot_ms = self.slot(slot_ms);
                }
                _ => {
                    self.write(slot_ms, new);
                    break;
                }
            }
        }
        slot_ms
    }

    /// Retracts the samples after one time and up to another, except those at the times `kept`.
    pub(super) fn retract(&mut self, after_ms: i64, until_ms: i64, kept: &[i64]) {
        let times = self.visible(after_ms, until_ms).map(|(time_ms, _)| time_ms);
        for time_ms in Vec::from_iter(times.filter(|time_ms| !kept.contains(time_ms))) {
            self.write(time_ms, Cell::Retracted);
        }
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
                        self.write(self.slot(step_ms), Cell::Retracted);
                    }
                    if is_live {
                        self.end_at(step_ms, steps.interval_ms);
                    }
                }
            }
            is_live = self.value_at(step_ms).is_some();
        }
    }

    /// Retracts all samples in the intervals of these steps, so that queries see the value from before them.
    pub fn clear(&mut self, steps: Steps) {
        self.retract(steps.previous_ms(), steps.last_ms, &[]);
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
        let mut series = SeriesColumns::floats(self.labels, Vec::new(), Vec::new());
        for time_ms in self.changed {
            let float = match &self.cells[&time_ms] {
                Cell::Retracted => f64::from_bits(RETRACTION_BITS),
                Cell::Stale => f64::from_bits(STALE_NAN_BITS),
                Cell::Value(SampleValue::Float(float)) => *float,
                Cell::Value(SampleValue::Histogram(histogram)) => {
                    series.histograms.push(time_ms, Arc::clone(histogram));
                    continue;
                }
            };
            series.timestamps.push(time_ms);
            series.values.push(float);
        }
        series
    }
}
