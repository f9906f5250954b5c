//! Computes range functions over a series of floats, for all its steps at once.

use std::array::from_fn;

use fearless_simd::{SimdFrom as _, f64x4};
use saturn_model::SeriesColumns;

use super::{Fold, WORK_BETWEEN_CHECKS, Windows};
use crate::error::EvalError;
use crate::eval::base::counts::StepCount;
use crate::eval::base::layout::{Layout, StepWindow, WindowShape};
use crate::eval::base::params::SampleValue;
use crate::eval::base::row::{ABSENT, Row};
use crate::eval::base::vectors::{LANES, vectorized};
use crate::eval::base::window::{HistogramWindow, OmittedWindow, Window, sample_count};
use crate::eval::functions::change::ChangeFunction;
use crate::eval::functions::extrapolate::{Extrapolation, PlainTiming};
use crate::eval::functions::histogram_change::InstantChange;

/// The number of samples that are searched for a counter reset at once.
const RESET_GROUP: usize = 256;

/// The functions that have a faster implementation for floats.
#[derive(Clone, Copy, Debug)]
pub(crate) enum FloatKernel {
    Change(ChangeFunction),
    InstantChange(InstantChange),
    Fold(Fold),
}

impl Windows<'_> {
    /// Computes the row of a series for which [`Windows::are_plain`] holds.
    pub(super) fn map_floats(
        &self,
        series: &SeriesColumns,
        kernel: Option<FloatKernel>,
        compute: impl FnMut(usize, Window<'_>) -> Option<SampleValue>,
    ) -> Result<Row, EvalError> {
        let change = match kernel {
            Some(FloatKernel::Change(change)) => Some(change),
            _ => None,
        };
        let mut layouts = self.evaluator.layouts.borrow_mut();
        let layout = layouts.of(&WindowShape { change, ..self.shape }, series);
        self.count(layout)?;

        let values = match kernel {
            Some(FloatKernel::Change(change)) => match resets(series, change) {
                Some(resets) => self.changes(layout, series, change, &resets)?,
                None => self.each_window(layout, series, compute)?,
            },
            Some(FloatKernel::InstantChange(change)) => instant_changes(layout, series, change),
            Some(FloatKernel::Fold(fold)) if series.omitted.is_empty() => {
                self.folds(layout, &series.values, fold)?
            }
            _ => self.each_window(layout, series, compute)?,
        };
        Ok(Row::of_floats(layout.steps.start, values))
    }

    fn count(&self, layout: &Layout) -> Result<(), EvalError> {
        // The results of a subquery are not read from storage.
        let read_mask = if self.is_subquery { 0 } else { u32::MAX };
        let windows = layout.windows.iter();
        let counts =
            windows.map(move |window| StepCount::of(window.len as usize, (window.new & read_mask) as usize));
        self.evaluator.counts.borrow_mut().add_from(layout.steps.start, counts);
        self.evaluator.budget.check(layout.widest)
    }

    /// Computes `rate`, `increase` or `delta`.
    fn changes(
        &self,
        layout: &Layout,
        series: &SeriesColumns,
        change: ChangeFunction,
        mut resets: &[usize],
    ) -> Result<Vec<f64>, EvalError> {
        let values = &series.values[..];
        let mut results = vec![ABSENT; layout.windows.len()];
        let mut work = 0;

        let mut next = 0;
        loop {
            let reset = resets.first().copied().unwrap_or(values.len());
            let at = next + usual_changes(layout, next, &values[..reset], &mut results[next..]);
            let Some(Some(usual)) = layout.extrapolations.get(at) else { break };
            next = at + 1;

            let step = layout.steps.start + at;
            let samples = layout.windows[at].samples();
            let first = values[samples.start];
            let mut difference = values[samples.end - 1] - first;

            if resets.first().is_some_and(|at| *at < samples.end) {
                resets = &resets[resets.iter().take_while(|at| **at <= samples.start).count()..];
                for at in resets.iter().take_while(|at| **at < samples.end) {
                    difference += values[at - 1];
                }
                self.add_work(&mut work, samples.len())?;
            }

            results[at] = usual.apply(first, difference).unwrap_or_else(|| {
                let omitted = series.omitted.counts.get(samples.clone()).unwrap_or_default();
                let count = sample_count(samples.len(), omitted);
                let timing =
                    PlainTiming::of((&series.timestamps[samples], count), self.shape.bounds(step), change);
                timing.expect("the window has an extrapolation").extrapolate(first, difference)
            });
        }
        Ok(results)
    }

    /// Reduces each window to one value, several windows at a time.
    fn folds(&self, layout: &Layout, values: &[f64], fold: Fold) -> Result<Vec<f64>, EvalError> {
        let mut results = vec![ABSENT; layout.windows.len()];
        let mut work = 0;

        let per_check = LANES * (1 + WORK_BETWEEN_CHECKS / LANES / layout.widest.max(1));
        for (windows, results) in layout.windows.chunks(per_check).zip(results.chunks_mut(per_check)) {
            fold.of_each(windows, values, results);
            self.add_work(&mut work, windows.len() * layout.widest)?;
        }
        Ok(results)
    }

    fn each_window(
        &self,
        layout: &Layout,
        series: &SeriesColumns,
        mut compute: impl FnMut(usize, Window<'_>) -> Option<SampleValue>,
    ) -> Result<Vec<f64>, EvalError> {
        let mut results = vec![ABSENT; layout.windows.len()];
        let mut work = 0;

        for ((step, result), window) in layout.steps.clone().zip(&mut results).zip(&layout.windows) {
            let samples = window.samples();
            if samples.is_empty() {
                continue;
            }
            self.add_work(&mut work, samples.len())?;

            let (start, end) = self.shape.bounds(step);
            let window = Window {
                timestamps: &series.timestamps[samples.clone()],
                values: &series.values[samples.clone()],
                starts: &[],
                histograms: HistogramWindow::default(),
                omitted: OmittedWindow {
                    counts: series.omitted.counts.get(samples.clone()).unwrap_or_default(),
                    aggregates: series.omitted.aggregates.get(samples.clone()).unwrap_or_default(),
                    sketches: series.omitted.sketches.get(samples).unwrap_or_default(),
                },
                time: self.shape.grid.time(step),
                start,
                end,
                requested: None,
            };
            if let Some(SampleValue::Float(value)) = compute(step, window) {
                *result = value;
            }
        }
        Ok(results)
    }
}

/// Computes the changes of the windows from index `from` on, until one reaches beyond `values` or is close to zero.
/// Returns their number. As a function of its own, the loop keeps its state in registers.
#[inline(never)]
fn usual_changes(layout: &Layout, from: usize, values: &[f64], results: &mut [f64]) -> usize {
    let windows = &layout.windows[from..][..results.len()];
    let extrapolations = &layout.extrapolations[from..][..results.len()];
    let mut at = 0;
    while at < results.len() {
        if let Some(usual) = extrapolations[at] {
            if windows[at].repeats as usize >= 2 * LANES {
                at += repeated_changes(usual, &windows[at..], values, &mut results[at..]);
            }
            let Some([first, .., last]) = values.get(windows[at].samples()) else { return at };
            let Some(change) = usual.apply(*first, last - first) else { return at };
            results[at] = change;
        }
        at += 1;
    }
    results.len()
}

/// Like [`usual_changes`] for the first window and its repetitions, but for the last of them. It may end sooner.
#[inline(never)]
fn repeated_changes(
    usual: Extrapolation,
    windows: &[StepWindow],
    values: &[f64],
    results: &mut [f64],
) -> usize {
    let samples = windows[0].samples();
    let stride = windows[1].samples().start - samples.start;
    let firsts = values.get(samples.start..).unwrap_or_default().chunks_exact(LANES * stride);
    let lasts = values.get(samples.end - 1..).unwrap_or_default().chunks_exact(LANES * stride);
    let groups = results[..windows[0].repeats as usize].as_chunks_mut::<LANES>().0;

    let offsets: [usize; LANES] = from_fn(|lane| lane * stride);
    let mut done = 0;
    vectorized!(simd => for (results, (firsts, lasts)) in groups.iter_mut().zip(firsts.zip(lasts)) {
        let firsts = f64x4::simd_from(simd, from_fn::<_, LANES, _>(|lane| firsts[offsets[lane]]));
        let lasts = f64x4::simd_from(simd, from_fn::<_, LANES, _>(|lane| lasts[offsets[lane]]));
        let Some(changes) = usual.apply_to_each(firsts, lasts - firsts) else { break };
        *results = changes.into();
        done += LANES;
    });
    done
}

/// The indexes of the samples that follow a counter reset. `None` if omitted samples may hide one.
fn resets(series: &SeriesColumns, change: ChangeFunction) -> Option<Vec<usize>> {
    if !change.is_counter() {
        return Some(Vec::new());
    }

    let omitted = &series.omitted;
    if omitted.aggregates.len() < omitted.counts.len() || omitted.aggregates.iter().any(|lost| *lost != 0.0) {
        return None;
    }

    let is_adjacent = |at: usize| omitted.counts.get(at).is_none_or(|count| *count == 0);
    let values = &series.values;
    let mut resets = Vec::new();
    for start in (1..values.len()).step_by(RESET_GROUP) {
        // Most groups have no reset, and a scan without branches uses vector instructions.
        let end = values.len().min(start + RESET_GROUP);
        let pairs = values[start - 1..].iter().zip(&values[start..end]);
        if vectorized!(pairs.fold(false, |any, (before, value)| any | (value < before))) {
            resets.extend((start..end).filter(|at| values[*at] < values[at - 1] && is_adjacent(*at)));
        }
    }
    Some(resets)
}

/// Computes `irate` or `idelta`.
fn instant_changes(layout: &Layout, series: &SeriesColumns, change: InstantChange) -> Vec<f64> {
    let results = layout.windows.iter().map(|window| {
        match (&series.timestamps[window.samples()], &series.values[window.samples()]) {
            ([.., before, last], [.., old, new]) => change.of_floats(*old, *new, new < old, last - before),
            _ => ABSENT,
        }
    });
    results.collect()
}
