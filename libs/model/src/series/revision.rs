//! Replaces stored samples of a series: finds the samples whose write turns the stored version into a new one. Imports,
//! backfills and recomputation all replace through this file. A *step* is the timestamp that a new sample should have.
//!
//! Conflicts keep the larger value, so that is simply written. Any other value replaces the stored one with a retraction
//! marker, and takes the millisecond before it. The *slot* of a step is therefore the latest time up to it without a marker.
//! The effect of these samples does not depend on the order of writes.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use crate::{
    Labels, RETRACTION_BITS, STALE_NAN_BITS, SampleValue, SeriesColumns, is_retraction, is_stale_nan, resolve,
};

impl SeriesColumns {
    /// All floats, and then all histograms.
    pub fn into_samples(self) -> impl Iterator<Item = (i64, SampleValue)> {
        let floats = self.timestamps.into_iter().zip(self.values.into_iter().map(SampleValue::Float));
        let histograms = self.histograms.values.into_iter().map(SampleValue::Histogram);
        floats.chain(self.histograms.timestamps.into_iter().zip(histograms))
    }
}

/// The sample at one millisecond.
#[derive(Clone, Debug)]
pub enum Cell {
    /// A retraction marker.
    Retracted,
    /// A stale marker.
    Stale,
    /// Any other sample.
    Value(SampleValue),
}

impl Cell {
    /// Classifies a sample.
    pub fn of(value: SampleValue) -> Self {
        match &value {
            SampleValue::Float(float) if is_retraction(*float) => Self::Retracted,
            SampleValue::Float(float) if is_stale_nan(*float) => Self::Stale,
            SampleValue::Histogram(histogram) if histogram.is_stale() => Self::Stale,
            _ => Self::Value(value),
        }
    }

    /// The value, unless this is a marker.
    pub fn value(&self) -> Option<&SampleValue> {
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

/// The stored samples of one series, and the changes to them.
#[derive(Debug)]
pub struct SeriesRevision {
    labels: Labels,
    cells: BTreeMap<i64, Cell>,
    changed: BTreeSet<i64>,
    is_downsampled: bool,
}

impl SeriesRevision {
    /// Begins with a series that has no samples.
    pub fn new(labels: Labels) -> Self {
        Self { labels, cells: BTreeMap::new(), changed: BTreeSet::new(), is_downsampled: false }
    }

    /// Adds stored samples, including their retraction markers.
    pub fn load(&mut self, stored: SeriesColumns) {
        self.is_downsampled |= stored.has_gaps();
        self.cells.extend(stored.into_samples().map(|(time_ms, value)| (time_ms, Cell::of(value))));
    }

    /// Whether the series has neither samples nor markers.
    pub fn is_empty(&self) -> bool {
        self.cells.is_empty()
    }

    /// Whether downsampling has omitted some of the stored samples, which therefore cannot be replaced.
    pub fn is_downsampled(&self) -> bool {
        self.is_downsampled
    }

    /// The samples and markers by time, including the changes.
    pub fn cells(&self) -> &BTreeMap<i64, Cell> {
        &self.cells
    }

    /// The time at which the sample of a step is, or would be.
    pub fn slot(&self, step_ms: i64) -> i64 {
        let is_retracted = |time_ms: &i64| matches!(self.cells.get(time_ms), Some(Cell::Retracted));
        (i64::MIN..=step_ms).rev().find(|time_ms| !is_retracted(time_ms)).unwrap_or(step_ms)
    }

    /// Whether a step has this sample.
    pub fn has(&self, step_ms: i64, cell: &Cell) -> bool {
        self.cells.get(&self.slot(step_ms)).is_some_and(|stored| stored.equals(cell))
    }

    /// The value of a step.
    pub fn value_at(&self, step_ms: i64) -> Option<&SampleValue> {
        self.cells.get(&self.slot(step_ms))?.value()
    }

    /// The samples that queries see after one time and up to another.
    pub fn visible(&self, after_ms: i64, until_ms: i64) -> impl DoubleEndedIterator<Item = (i64, &Cell)> {
        let cells =
            self.cells.range(after_ms.min(until_ms)..=until_ms).map(|(time_ms, cell)| (*time_ms, cell));
        cells.filter(move |(time_ms, cell)| *time_ms > after_ms && !matches!(cell, Cell::Retracted))
    }

    /// Puts a sample at a time, at which it must win against the stored one.
    pub fn write(&mut self, time_ms: i64, cell: Cell) {
        self.cells.insert(time_ms, cell);
        self.changed.insert(time_ms);
    }

    /// Sets the sample of a step, at a time after `after_ms`. Returns that time. If earlier corrections have used up the
    /// room, the sample stays as it is.
    pub fn set(&mut self, step_ms: i64, new: Cell, after_ms: i64) -> i64 {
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
    pub fn retract(&mut self, after_ms: i64, until_ms: i64, kept: &[i64]) {
        let times = self.visible(after_ms, until_ms).map(|(time_ms, _)| time_ms);
        for time_ms in Vec::from_iter(times.filter(|time_ms| !kept.contains(time_ms))) {
            self.write(time_ms, Cell::Retracted);
        }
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
