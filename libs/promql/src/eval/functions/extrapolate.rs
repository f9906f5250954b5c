//! `rate`, `increase` and `delta`: the change over a window, extrapolated to its edges.
//!
//! Source: `extrapolatedRate` of Prometheus's `functions.go`.

use std::sync::Arc;

use fearless_simd::f64x4;
use fearless_simd::prelude::*;

use crate::eval::base::annotator::Annotator;
use crate::eval::base::params::SampleValue;
use crate::eval::base::window::Window;
use crate::eval::functions::change::ChangeFunction;
use crate::eval::functions::histogram_change::histogram_change;
use crate::eval::functions::start_timestamps::{started_between, starts_overlap};
use crate::go_compat::{count_to_float, to_float};
use crate::histogram::{HistogramSum, multiplied};

/// Caches the timing of the previous window. With regular scrapes and steps, the next window often has the
/// same timing.
#[derive(Clone, Debug, Default)]
pub(crate) struct TimingCache(Option<CachedTiming>);

#[derive(Clone, Debug)]
struct CachedTiming {
    samples: usize,
    /// Milliseconds from the window's start to the first sample, from the first to the last sample, and from
    /// the last sample to the end.
    gaps: [i64; 3],
    timing: PlainTiming,
}

/// The precomputed extrapolation for a window whose samples have no start timestamps.
#[derive(Clone, Debug)]
pub(crate) struct PlainTiming {
    timing: Timing,
    pub(crate) usual: Extrapolation,
}

/// The extrapolation of a window, unless its counter is close to zero.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Extrapolation {
    factor: f64,
    is_counter: bool,
    /// Whether the extrapolation to the left is no longer than the sampled interval.
    short_start: bool,
}

impl Extrapolation {
    /// Like [`Self::apply`] for several windows, without a branch for each. It also returns `None` in some other rare cases.
    #[inline(always)]
    pub(crate) fn apply_to_each<S: Simd>(self, firsts: f64x4<S>, results: f64x4<S>) -> Option<f64x4<S>> {
        let is_far_from_zero = self.short_start && firsts.simd_ge(results).all_true();
        if is_far_from_zero || !self.is_counter { Some(results * self.factor) } else { None }
    }

    /// Extrapolates the change `result` of a window whose first value is `first`. Returns `None` if the
    /// extrapolated interval may contain the counter's zero point.
    #[inline]
    pub(crate) fn apply(self, first: f64, result: f64) -> Option<f64> {
        if self.short_start && first >= result {
            return Some(result * self.factor);
        }

        std::hint::cold_path();
        let may_reach_zero = self.is_counter && result > 0.0 && first >= 0.0;
        (!may_reach_zero).then_some(result * self.factor)
    }
}

impl PlainTiming {
    /// Computes the timing of `samples` samples, some of which may be omitted from `timestamps`, in the
    /// window `(start, end]`. Returns `None` for fewer than two samples.
    pub(crate) fn of(
        (timestamps, samples): (&[i64], usize),
        (start, end): (i64, i64),
        change: ChangeFunction,
    ) -> Option<Self> {
        let timing = Timing::of((timestamps, samples), &[], (start, end), change)?;
        let short_start = timing.to_start <= timing.sampled;
        let usual = Extrapolation { factor: timing.factor(), is_counter: change.is_counter(), short_start };
        Some(Self { timing, usual })
    }

    /// Extrapolates the change `result` of a window whose first value is `first`.
    pub(crate) fn extrapolate(&self, first: f64, result: f64) -> f64 {
        self.usual.apply(first, result).unwrap_or_else(|| {
            let mut timing = self.timing.clone();
            timing.limit_to_zero(first / result);
            result * timing.factor()
        })
    }
}

impl TimingCache {
    /// Returns the timing of a window without start timestamps, from the cache if possible. `samples`
    /// includes omitted samples.
    #[inline]
    pub(crate) fn of(
        &mut self,
        (timestamps, samples): (&[i64], usize),
        (start, end): (i64, i64),
        change: ChangeFunction,
    ) -> Option<&PlainTiming> {
        let (first, last) = (*timestamps.first()?, *timestamps.last()?);
        let gaps = [first - start, last - first, end - last];
        let known = |cache: &CachedTiming| {
            cache.samples == samples && cache.gaps == gaps && cache.timing.timing.change == change
        };
        if !self.0.as_ref().is_some_and(known) {
            let timing = PlainTiming::of((timestamps, samples), (start, end), change)?;
            self.0 = Some(CachedTiming { samples, gaps, timing });
        }
        self.0.as_ref().map(|cache| &cache.timing)
    }
}

/// Computes the extrapolated change over a window. It needs two samples, or one whose start timestamp is
/// inside the window.
pub(crate) fn extrapolated_change(
    window: Window<'_>,
    change: ChangeFunction,
    annotator: &Annotator<'_>,
) -> Option<SampleValue> {
    if window.histograms.is_empty() {
        let (result, factor) = float_change(window, change, || annotator.start_overlap())?;
        return Some(SampleValue::Float(result * factor));
    }
    if !window.values.is_empty() {
        annotator.mixed_types();
        return None;
    }
    let histograms = window.histograms;
    let first = histograms.values.first()?;
    let mut result = match histograms.values.len() {
        1 => None,
        _ => Some(histogram_change(histograms, change, annotator)?),
    };
    let mut timing = Timing::of(
        (histograms.timestamps, histograms.count()),
        histograms.starts,
        (window.start, window.end),
        change,
    )?;
    if timing.from_start {
        let mut sum = result.as_ref().map(HistogramSum::from);
        match &mut sum {
            Some(sum) => annotator.add(sum, first)?,
            None => sum = Some(HistogramSum::from(&**first)),
        }
        result = sum.map(HistogramSum::finish);
    }
    let result = result?;
    if result.count > 0.0 && first.count >= 0.0 {
        timing.limit_to_zero(first.count / result.count);
    }
    Some(SampleValue::Histogram(Arc::new(multiplied(result, timing.factor()))))
}

/// Returns the change over a window of floats, and its extrapolation factor.
fn float_change(window: Window<'_>, change: ChangeFunction, overlap: impl FnOnce()) -> Option<(f64, f64)> {
    let mut timing = Timing::of(
        (window.timestamps, window.timestamps.len()),
        window.starts,
        (window.start, window.end),
        change,
    )?;
    let ([first, ..], [.., last]) = (window.values, window.values) else {
        return None;
    };
    let mut result = last - first;
    if change.is_counter() {
        if window.starts.is_empty() {
            let resets = window.values.windows(2).filter(|pair| pair[1] < pair[0]);
            resets.for_each(|pair| result += pair[0]);
        } else {
            result += resets_with_starts(window, overlap);
        }
    }
    if timing.from_start {
        result += first;
    } else if result > 0.0 && *first >= 0.0 {
        timing.limit_to_zero(first / result);
    }
    Some((result, timing.factor()))
}

/// The total correction for the resets of a counter whose samples may have start timestamps.
fn resets_with_starts(window: Window<'_>, overlap: impl FnOnce()) -> f64 {
    let mut correction = 0.0;
    let mut overlap = Some(overlap);
    for (index, pair) in window.values.windows(2).enumerate() {
        let (before, current) = (window.float(index), window.float(index + 1));
        if starts_overlap(before, current)
            && let Some(overlap) = overlap.take()
        {
            overlap();
        }
        if pair[1] < pair[0] || started_between(before, current) {
            correction += pair[0];
        }
    }
    correction
}

/// The position of the samples within their window. All durations are in seconds.
#[derive(Clone, Debug)]
struct Timing {
    sampled: f64,
    to_start: f64,
    to_end: f64,
    /// Whether the counter is known to have started from zero inside the window.
    from_start: bool,
    change: ChangeFunction,
    range: f64,
}

impl Timing {
    /// Returns `None` if there is only one sample and its counter did not start inside the window.
    fn of(
        (timestamps, samples): (&[i64], usize),
        starts: &[i64],
        (window_start, window_end): (i64, i64),
        change: ChangeFunction,
    ) -> Option<Self> {
        let (first, last) = (*timestamps.first()?, *timestamps.last()?);
        let seconds = |ms: i64| to_float(ms) / 1000.0;
        let start = starts.first().copied().unwrap_or(0);
        let from_start = change.is_counter() && start != 0 && start > window_start && start < first;
        if samples == 1 && !from_start {
            return None;
        }
        let gaps = count_to_float(samples - 1);
        let average_gap = if gaps > 0.0 { seconds(last - first) / gaps } else { 0.0 };
        // A larger gap means that the series starts or ends inside the window.
        let reach = |gap: f64| if gap >= average_gap * 1.1 { average_gap / 2.0 } else { gap };
        Some(Self {
            sampled: seconds(last - if from_start { start } else { first }),
            to_start: if from_start { 0.0 } else { reach(seconds(first - window_start)) },
            to_end: reach(seconds(window_end - last)),
            from_start,
            change,
            range: seconds(window_end - window_start),
        })
    }

    /// Limits the extrapolation so that a counter does not go below zero. Its zero point is `share` times the
    /// sampled interval before the first sample.
    fn limit_to_zero(&mut self, share: f64) {
        if self.change.is_counter() && !self.from_start {
            let to_zero = self.sampled * share;
            if to_zero < self.to_start {
                self.to_start = to_zero;
            }
        }
    }

    fn factor(&self) -> f64 {
        let factor = match self.sampled {
            0.0 => 1.0,
            sampled => (sampled + self.to_start + self.to_end) / sampled,
        };
        if self.change == ChangeFunction::Rate { factor / self.range } else { factor }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::eval::base::window::{HistogramWindow, OmittedWindow};

    fn window<'a>(timestamps: &'a [i64], values: &'a [f64], start: i64, end: i64) -> Window<'a> {
        let histograms = HistogramWindow::default();
        let omitted = OmittedWindow::default();
        Window {
            timestamps,
            values,
            starts: &[],
            histograms,
            omitted,
            time: end,
            start,
            end,
            requested: None,
        }
    }

    fn change_of(window: Window<'_>, change: ChangeFunction) -> Option<f64> {
        float_change(window, change, || {}).map(|(result, factor)| result * factor)
    }

    #[test]
    fn extrapolates_to_the_edges_but_not_below_zero() {
        let (times, values) = ([10_000, 20_000, 30_000], [0.0, 10.0, 20.0]);
        let increase = |start, end| change_of(window(&times, &values, start, end), ChangeFunction::Increase);
        assert_eq!(increase(10_000, 30_000), Some(20.0));
        // The counter was zero at its first sample, so there is no extrapolation to the left.
        assert_eq!(increase(5_000, 35_000), Some(25.0));
        assert_eq!(change_of(window(&[1], &[1.0], 0, 2), ChangeFunction::Rate), None);
    }

    #[test]
    fn timing_cache_does_not_change_results() {
        let times: Vec<i64> = (0..60).map(|i| i * 10_000 + if i % 7 == 3 { 137 } else { 0 }).collect();
        let values: Vec<f64> = (0..60_u32).map(|i| f64::from(i * i % 97) * 1.1 + f64::from(i / 20)).collect();
        let mut cache = TimingCache::default();
        let mut remembered = 0;
        for (change, first) in [
            (ChangeFunction::Rate, 0),
            (ChangeFunction::Increase, 1),
            (ChangeFunction::Delta, 2),
            (ChangeFunction::Rate, 3),
        ] {
            for at in first..50 {
                for len in [1, 2, 3, 8] {
                    let (times, values) = (&times[at..at + len], &values[at..at + len]);
                    for before in [3000, 3000, 30_000] {
                        let window = window(times, values, times[0] - before, times[len - 1] + 5000);
                        let known = cache.0.as_ref().map(|cache| cache.gaps);
                        let timing = cache.of((times, len), (window.start, window.end), change);
                        let difference =
                            float_change(window, change, || {}).map_or(0.0, |(result, _)| result);
                        let fast = timing.map(|timing| timing.extrapolate(values[0], difference));
                        let wanted = change_of(window, change);
                        assert_eq!(fast.map(f64::to_bits), wanted.map(f64::to_bits), "{window:?}");
                        remembered +=
                            usize::from(fast.is_some() && cache.0.as_ref().map(|r| r.gaps) == known);
                    }
                }
            }
        }
        assert!(remembered > 100, "{remembered} times");
    }

    #[test]
    fn start_timestamp_acts_as_a_zero_sample() {
        let starts = [5_000, 5_000, 25_000];
        let window =
            Window { starts: &starts, ..window(&[10_000, 20_000, 30_000], &[1.0, 2.0, 5.0], 0, 30_000) };
        assert_eq!(change_of(window, ChangeFunction::Increase), Some(7.0));
        let starts = [8_000];
        let one = Window { starts: &starts, ..self::window(&[10_000], &[3.0], 0, 10_000) };
        assert_eq!(change_of(one, ChangeFunction::Increase), Some(3.0));
    }
}
