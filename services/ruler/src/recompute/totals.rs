//! Adds the increases of steps to a running total, and shifts its later samples by the difference. One write has all changes
//! of a series, so a correction never looks like a counter reset.

use std::sync::Arc;

use saturn_model::{Cell, CounterResetHint, Histogram};
use saturn_promql::{SampleValue, histogram_difference, histogram_sum};

use super::ranges::Steps;
use super::revision::{Revision, SeriesResults, is_near};

/// A total without a sample for this long starts at zero again.
pub const CONTINUATION_MS: i64 = 3_600_000;

/// A sample of a total.
#[derive(Clone)]
struct Total {
    time_ms: i64,
    value: SampleValue,
}

/// The value of a total, if a sample at this time continues it.
fn continued(total: Option<&Total>, time_ms: i64) -> Option<&SampleValue> {
    total.filter(|total| time_ms - total.time_ms <= CONTINUATION_MS).map(|total| &total.value)
}

fn counter(histogram: Histogram) -> SampleValue {
    SampleValue::Histogram(Arc::new(Histogram { hint: CounterResetHint::Unknown, ..histogram }))
}

fn sum(a: &SampleValue, b: &SampleValue) -> Option<SampleValue> {
    match (a, b) {
        (SampleValue::Float(a), SampleValue::Float(b)) => Some(SampleValue::Float(a + b)),
        (SampleValue::Histogram(a), SampleValue::Histogram(b)) => histogram_sum(a, b).map(counter),
        _ => None,
    }
}

/// The increase from one sample to the next. `None` after a reset.
fn increase(from: &SampleValue, to: &SampleValue) -> Option<SampleValue> {
    match (from, to) {
        _ if count(to) < count(from) => None,
        (SampleValue::Float(from), SampleValue::Float(to)) => Some(SampleValue::Float(to - from)),
        (SampleValue::Histogram(from), SampleValue::Histogram(to)) => {
            histogram_difference(to, from).map(counter)
        }
        _ => None,
    }
}

fn count(value: &SampleValue) -> f64 {
    match value {
        SampleValue::Float(float) => *float,
        SampleValue::Histogram(histogram) => histogram.count,
    }
}

/// The last sample so far, before and after the correction.
#[derive(Default)]
struct Progress {
    old: Option<Total>,
    new: Option<Total>,
}

impl Revision {
    /// Whether the series has a value before these steps.
    pub fn has_value_before(&self, steps: Steps) -> bool {
        self.visible(i64::MIN, steps.previous_ms()).any(|(_, cell)| cell.value().is_some())
    }

    /// The time of the sample that the first step continues, if that is not the step before. The first increase must then
    /// be measured from there, because the schedule has changed or evaluations were missed.
    pub fn seam_ms(&self, steps: Steps) -> Option<i64> {
        let (time_ms, cell) =
            self.visible(steps.first_ms - CONTINUATION_MS, steps.previous_ms()).next_back()?;
        let markers =
            (time_ms + 1..).take_while(|later| matches!(self.cells().get(later), Some(Cell::Retracted)));
        let step_ms = markers.last().unwrap_or(time_ms);
        (cell.value().is_some() && step_ms < steps.previous_ms()).then_some(step_ms)
    }

    /// Replaces the increases of the steps that have a result, and keeps all others. Returns the time up to which the
    /// following steps must be recomputed too, if the next sample includes some of these increases.
    pub fn accumulate(&mut self, increases: &SeriesResults, steps: Steps) -> Option<i64> {
        let values =
            self.cells().iter().filter_map(|(time_ms, cell)| Some((*time_ms, cell.value()?.clone())));
        let stored = Vec::from_iter(values.map(|(time_ms, value)| Total { time_ms, value }));
        let mut stored = stored.into_iter().peekable();
        let ends_on_step = self.value_at(steps.last_ms).is_some();

        let mut progress = Progress::default();
        for (step_ms, increase) in increases.range(steps.first_ms..=steps.last_ms) {
            let after_ms = step_ms - steps.interval_ms;
            while let Some(earlier) = stored.next_if(|total| total.time_ms <= after_ms) {
                self.shift(earlier, &mut progress);
            }
            while let Some(replaced) = stored.next_if(|total| total.time_ms <= *step_ms) {
                progress.old = Some(replaced);
            }

            progress.new = Some(self.add_step(*step_ms, after_ms, increase, progress.new.as_ref()));
            let next_ms = step_ms + steps.interval_ms;
            if next_ms <= steps.last_ms && !increases.contains_key(&next_ms) {
                self.end_at(next_ms, steps.interval_ms);
            }
        }

        let next_ms = stored.peek().map(|next| next.time_ms);
        stored.for_each(|later| self.shift(later, &mut progress));
        let is_open = !ends_on_step && increases.contains_key(&steps.last_ms);
        next_ms.filter(|next_ms| is_open && next_ms - steps.last_ms <= CONTINUATION_MS)
    }

    fn add_step(
        &mut self,
        step_ms: i64,
        after_ms: i64,
        increase: &SampleValue,
        previous: Option<&Total>,
    ) -> Total {
        let base = continued(previous, after_ms);
        let continuation = base.and_then(|base| sum(base, increase));
        let starts = continuation.is_none();
        let computed = continuation.unwrap_or_else(|| increase.clone());

        // A rounding error must not make the total fall.
        let is_as_good = |stored: &&SampleValue| {
            is_near(stored, &computed) && base.is_none_or(|base| count(stored) >= count(base))
        };
        let value = self.value_at(step_ms).filter(is_as_good).cloned().unwrap_or(computed);
        let mut kept = vec![self.set(step_ms, Cell::Value(value.clone()), after_ms)];
        if starts && count(&value) > 0.0 {
            kept.extend(self.start_at_zero(&value, after_ms, kept[0]));
        }
        self.retract(after_ms, step_ms, &kept);
        Total { time_ms: step_ms, value }
    }

    /// Writes a zero between two times, so that `rate` sees the first increase. Returns its time.
    fn start_at_zero(&mut self, first: &SampleValue, after_ms: i64, before_ms: i64) -> Option<i64> {
        let is_zero = |(_, cell): &(i64, &Cell)| cell.value().is_some_and(|value| count(value) == 0.0);
        if let Some((time_ms, _)) = self.visible(after_ms, before_ms - 1).find(is_zero) {
            return Some(time_ms);
        }

        let free_ms = (after_ms + 1..before_ms).find(|time_ms| !self.cells().contains_key(time_ms))?;
        self.write(free_ms, Cell::Value(increase(first, first)?));
        Some(free_ms)
    }

    /// Passes a stored sample that is not recomputed. It keeps its increase.
    fn shift(&mut self, stored: Total, progress: &mut Progress) {
        let Total { time_ms, value } = &stored;
        let old = continued(progress.old.as_ref(), *time_ms);
        let new = continued(progress.new.as_ref(), *time_ms).filter(|new| old != Some(*new));
        let shifted = new.and_then(|new| {
            let own = old.and_then(|old| increase(old, value));
            sum(new, own.as_ref().unwrap_or(value))
        });

        let mut total = stored.clone();
        if let Some(value) = shifted {
            let after_ms = progress.new.as_ref().map_or(i64::MIN, |new| new.time_ms);
            let slot_ms = self.set(*time_ms, Cell::Value(value.clone()), after_ms);
            // A former first sample directly follows the previous step, so there is no room to lower it.
            if self.value_at(slot_ms).is_some_and(|kept| count(kept) > count(&value)) {
                self.write(slot_ms, Cell::Retracted);
            }
            total.value = value;
        }
        *progress = Progress { old: Some(stored), new: Some(total) };
    }
}
