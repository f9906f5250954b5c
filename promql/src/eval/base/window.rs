//! Slides range windows over the samples of range selectors and subqueries. Each series and step gets the
//! samples in `(end - range, end]`.
//!
//! `anchored` and `smoothed` selectors also see up to one lookback before the range, and `smoothed` selectors
//! one lookback after it.

use std::sync::Arc;

use saturn_model::{
    CounterResetHint, Histogram, HistogramColumns, Labels, METRIC_NAME, OmittedSamples, SeriesColumns,
    is_stale_nan,
};

use crate::ast::{Expr, ExprKind, Extension, MatrixSelector, Subquery};
use crate::error::EvalError;
use crate::eval::base::block::{Block, Cell, Column, Row, SampleReservation, SeriesName, histogram_cost};
use crate::eval::base::counts::{SampleCounts, StepCounts};
use crate::eval::base::grid::{
    Grid, RangeMargins, ReferenceTime, positive_duration, request_of, subquery_grid,
};
use crate::eval::base::params::{SampleValue, StartTimestamps};
use crate::eval::engine::{Evaluator, ResetHints};
use crate::eval::functions::downsampled::{self, OmittedWindow, SampleUse};
use crate::eval::functions::prorated::{self, RequestedRange, WindowFit};
use crate::eval::select::{advance, sample_cost, sorted_by_labels};
use crate::functions::FunctionId;
use crate::histogram::detect_reset;

/// The number of steps and samples processed between cancellation checks.
const WORK_BETWEEN_CHECKS: usize = 1 << 18;

/// The samples that a range function sees at one step. Never empty.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Window<'a> {
    /// The timestamps of the floats.
    pub(crate) timestamps: &'a [i64],
    pub(crate) values: &'a [f64],
    /// The start timestamps of the floats; empty if they are unknown or not used.
    pub(crate) starts: &'a [i64],
    pub(crate) histograms: HistogramWindow<'a>,
    /// Information about the samples that were omitted between the floats.
    pub(crate) omitted: OmittedWindow<'a>,
    /// Whether any float of the series, in this window or not, is smaller than its predecessor.
    pub(crate) has_decrease: bool,
    /// The evaluation time of the step.
    pub(crate) time: i64,
    /// The start of the range, exclusive.
    pub(crate) start: i64,
    /// The end of the range, inclusive.
    pub(crate) end: i64,
    /// The range that the query requested, if this window is wider and its result must be prorated.
    pub(crate) requested: Option<RequestedRange>,
}

/// The native histograms of a window.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct HistogramWindow<'a> {
    pub(crate) timestamps: &'a [i64],
    pub(crate) values: &'a [Arc<Histogram>],
    pub(crate) starts: &'a [i64],
    /// The number of samples omitted before each histogram; empty for raw data.
    pub(crate) omitted: &'a [u32],
}

/// One sample of a window.
#[derive(Clone, Copy, Debug)]
pub(crate) struct WindowSample<'a> {
    pub(crate) timestamp: i64,
    /// The start timestamp; 0 if it is unknown.
    pub(crate) start: i64,
    pub(crate) cell: Cell<'a>,
}

/// The input of a range function: all samples that a range selector or subquery may need, by series.
pub(crate) struct RangeInput {
    series: Vec<RangeSeries>,
    reference: ReferenceTime,
    range_ms: i64,
    margins: RangeMargins,
    pub(crate) extension: Option<Extension>,
    starts: StartTimestamps,
    /// The function that consumes this input, if its result depends on omitted samples.
    omitted_aware_function: Option<FunctionId>,
    fitting: WindowFit,
    /// Whether the samples are subquery results instead of stored samples.
    is_subquery: bool,
    /// Keeps the samples reserved in the budget.
    _reservation: SampleReservation,
}

struct RangeSeries {
    name: SeriesName,
    samples: Samples,
}

enum Samples {
    /// A series in the source's result, unmodified.
    Shared(Arc<[SeriesColumns]>, usize),
    /// A computed series, or a copy with stale markers removed or resets detected.
    Owned(Box<SeriesColumns>),
}

impl Samples {
    fn columns(&self) -> &SeriesColumns {
        match self {
            Samples::Shared(selected, index) => &selected[*index],
            Samples::Owned(columns) => columns,
        }
    }
}

impl<'a> Window<'a> {
    /// Whether the window has only floats and no start timestamps.
    pub(crate) fn is_plain(&self) -> bool {
        self.histograms.is_empty() && self.starts.is_empty()
    }

    /// The samples as a series without labels.
    pub(crate) fn to_columns(self) -> SeriesColumns {
        let mut columns =
            SeriesColumns::floats(Labels::empty(), self.timestamps.to_vec(), self.values.to_vec());
        columns.histograms.timestamps = self.histograms.timestamps.to_vec();
        columns.histograms.values = self.histograms.values.to_vec();
        columns
    }

    /// Iterates over all samples in time order.
    pub(crate) fn samples(self) -> impl Iterator<Item = WindowSample<'a>> {
        let (mut float, mut histogram) = (0, 0);
        std::iter::from_fn(move || {
            let histograms = self.histograms;
            let float_is_next = match (self.timestamps.get(float), histograms.timestamps.get(histogram)) {
                (Some(float), Some(histogram)) => float < histogram,
                (float, None) => float.map(|_| true)?,
                (None, Some(_)) => false,
            };
            let at = if float_is_next { &mut float } else { &mut histogram };
            let index = *at;
            *at += 1;
            Some(if float_is_next { self.float(index) } else { histograms.sample(index) })
        })
    }

    /// The float at `index`.
    pub(crate) fn float(&self, index: usize) -> WindowSample<'a> {
        WindowSample {
            timestamp: self.timestamps[index],
            start: self.starts.get(index).copied().unwrap_or(0),
            cell: Cell::Float(self.values[index]),
        }
    }

    /// The newest sample.
    pub(crate) fn last(self) -> Option<WindowSample<'a>> {
        let float = self.values.len().checked_sub(1).map(|index| self.float(index));
        let histogram =
            self.histograms.values.len().checked_sub(1).map(|index| self.histograms.sample(index));
        float.into_iter().chain(histogram).max_by_key(|sample| sample.timestamp)
    }

    /// The newest two samples, the older one first.
    pub(crate) fn last_two(self) -> Option<[WindowSample<'a>; 2]> {
        let (floats, histograms) = (self.values.len(), self.histograms.values.len());
        let last_floats = (floats.saturating_sub(2)..floats).map(|index| self.float(index));
        let last_histograms =
            (histograms.saturating_sub(2)..histograms).map(|index| self.histograms.sample(index));
        let mut newest: Vec<WindowSample<'a>> = last_floats.chain(last_histograms).collect();
        newest.sort_by_key(|sample| sample.timestamp);
        match newest.as_slice() {
            [.., before, last] => Some([*before, *last]),
            _ => None,
        }
    }
}

impl<'a> HistogramWindow<'a> {
    /// The histogram at `index`.
    pub(crate) fn sample(&self, index: usize) -> WindowSample<'a> {
        WindowSample {
            timestamp: self.timestamps[index],
            start: self.starts.get(index).copied().unwrap_or(0),
            cell: Cell::Histogram(&self.values[index]),
        }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.values.is_empty()
    }

    /// The number of histograms, including omitted ones.
    pub(crate) fn count(&self) -> usize {
        downsampled::count(self.values.len(), self.omitted)
    }
}

impl Evaluator<'_> {
    /// Loads the samples of a range selector or subquery, possibly in parentheses, as the input of
    /// `function`.
    pub(crate) fn ranges(
        &self,
        (function, expr): (Option<FunctionId>, &Expr),
        grid: &Grid,
    ) -> Result<RangeInput, EvalError> {
        match &expr.without_parens().kind {
            ExprKind::MatrixSelector(matrix) => self.ranges_of_selector((function, matrix), grid),
            ExprKind::Subquery(subquery) => self.ranges_of_subquery(subquery, grid),
            _ => Err(EvalError::Invalid("expected an expression of type range vector".into())),
        }
    }

    fn ranges_of_selector(
        &self,
        (function, matrix): (Option<FunctionId>, &MatrixSelector),
        grid: &Grid,
    ) -> Result<RangeInput, EvalError> {
        let range_ms = positive_duration(&matrix.range, self.params)?;
        let reference = ReferenceTime::of_selector(&matrix.selector.time, self.params);
        let extension = matrix.selector.extension;
        let mut reservation = self.budget.reservation();
        let mut series = Vec::new();
        if grid.count > 0 {
            let request = request_of(
                &matrix.selector,
                (range_ms, function.map_or(SampleUse::All, SampleUse::of)),
                grid,
                self.params,
            );
            let selected = self.source.select(&request)?;
            reservation.grow(sample_cost(&selected))?;
            for index in sorted_by_labels(&selected) {
                self.check_cancelled()?;
                let columns = &selected[index];
                let detected = match self.resets {
                    ResetHints::Detected => with_detected_resets(columns),
                    ResetHints::FromSource => None,
                };
                let seen = detected.as_ref().unwrap_or(columns);
                let samples = match (has_stale_markers(seen), detected.is_some()) {
                    (true, _) => Samples::Owned(Box::new(without_stale_markers(seen))),
                    (false, true) => Samples::Owned(Box::new(seen.clone())),
                    (false, false) => Samples::Shared(Arc::clone(&selected), index),
                };
                series.push(RangeSeries { name: columns.labels.clone().into(), samples });
            }
        }
        // `anchored` and `smoothed` selectors do not use start timestamps.
        let starts =
            if extension.is_none() { self.params.start_timestamps } else { StartTimestamps::Ignored };
        let margins = RangeMargins::of(extension, self.params);
        let (is_subquery, omitted_aware_function) =
            (false, function.filter(|function| downsampled::depends_on_omitted(*function)));
        Ok(RangeInput {
            series,
            reference,
            range_ms,
            margins,
            extension,
            starts,
            omitted_aware_function,
            fitting: WindowFit::of(function, extension),
            is_subquery,
            _reservation: reservation,
        })
    }

    fn ranges_of_subquery(&self, subquery: &Subquery, grid: &Grid) -> Result<RangeInput, EvalError> {
        let range_ms = positive_duration(&subquery.range, self.params)?;
        let reference = ReferenceTime::new(&subquery.time, self.params);
        let mut reservation = self.budget.reservation();
        let mut series = Vec::new();
        let inner_grid = subquery_grid(subquery, grid, self.params)?;
        if grid.count > 0 && inner_grid.count > 0 {
            let counts = SampleCounts::total();
            let evaluator = self.with_resets(ResetHints::FromSource);
            let block = evaluator.counting_into(&counts).vector(&subquery.expr, &inner_grid)?;
            self.counts.add_read_of(&counts);
            for (name, row) in block.rows() {
                self.check_cancelled()?;
                let mut columns = samples_of_row(row, &inner_grid);
                clear_reset_hints(&mut columns);
                reservation.grow(columns.len())?;
                series.push(RangeSeries { name: name.clone(), samples: Samples::Owned(Box::new(columns)) });
            }
        }
        let (margins, starts) = (RangeMargins::default(), StartTimestamps::Ignored);
        let (extension, is_subquery, omitted_aware_function) = (None, true, None);
        Ok(RangeInput {
            series,
            reference,
            range_ms,
            margins,
            extension,
            starts,
            omitted_aware_function,
            fitting: WindowFit::Exact,
            is_subquery,
            _reservation: reservation,
        })
    }
}

/// Converts a row of a block to samples.
pub(crate) fn samples_of_row(row: Row<'_>, grid: &Grid) -> SeriesColumns {
    let (timestamps, values) = if !row.has_histograms() && row.present.iter().all(|present| *present) {
        ((0..row.values.len()).map(|step| grid.time(step)).collect(), row.values.to_vec())
    } else {
        row.floats().map(|(step, value)| (grid.time(step), value)).unzip()
    };
    let mut columns = SeriesColumns { timestamps, values, ..SeriesColumns::default() };
    for (step, histogram) in row.histograms() {
        columns.histograms.push(grid.time(step), Arc::clone(histogram));
    }
    columns
}

/// Clears the counter reset hints of histograms, because they do not apply to the steps of a subquery.
fn clear_reset_hints(columns: &mut SeriesColumns) {
    for histogram in &mut columns.histograms.values {
        if matches!(histogram.hint, CounterResetHint::Reset | CounterResetHint::NotReset) {
            let hint = CounterResetHint::Unknown;
            *histogram = Arc::new(Histogram { hint, ..Histogram::clone(histogram) });
        }
    }
}

/// Returns a copy of the series with unknown counter reset hints resolved by comparing adjacent histograms.
/// Returns `None` if no hint needs resolving.
pub(crate) fn with_detected_resets(columns: &SeriesColumns) -> Option<SeriesColumns> {
    let is_unknown = |histogram: &Arc<Histogram>| histogram.hint == CounterResetHint::Unknown;
    if !columns.histograms.values.iter().skip(1).any(is_unknown) {
        return None;
    }
    let mut detected = columns.clone();
    let samples = &columns.histograms;
    for index in 1..samples.values.len() {
        let (before, current) = (&samples.values[index - 1], &samples.values[index]);
        let (from, to) = (samples.timestamps[index - 1], samples.timestamps[index]);
        // Histograms with a float between them are not compared.
        let floats_until = |time| columns.timestamps.partition_point(|t| *t < time);
        let hidden = floats_until(from) != floats_until(to);
        if is_unknown(current) && !hidden && !before.is_stale() && !current.is_stale() {
            let hint = match detect_reset(current, before) {
                true => CounterResetHint::Reset,
                false => CounterResetHint::NotReset,
            };
            detected.histograms.values[index] = Arc::new(Histogram { hint, ..Histogram::clone(current) });
        }
    }
    Some(detected)
}

/// Whether any value is a stale marker. It does not stop at the first match, because a vectorised scan of all
/// values is faster.
pub(crate) fn any_stale(values: &[f64]) -> bool {
    values.iter().fold(false, |any, value| any | is_stale_nan(*value))
}

/// Whether any value is smaller than its predecessor. Like [`any_stale`], it scans all values.
pub(crate) fn any_decrease(values: &[f64]) -> bool {
    values.windows(2).fold(false, |has_decrease, pair| has_decrease | (pair[1] < pair[0]))
}

pub(crate) fn has_stale_markers(columns: &SeriesColumns) -> bool {
    any_stale(&columns.values) || columns.histograms.values.iter().any(|histogram| histogram.is_stale())
}

pub(crate) fn without_stale_markers(columns: &SeriesColumns) -> SeriesColumns {
    fn kept<T: Clone>(column: &[T], keep: &[bool]) -> Vec<T> {
        column.iter().zip(keep).filter(|(_, keep)| **keep).map(|(value, _)| value.clone()).collect()
    }
    let keep: Vec<bool> = columns.values.iter().map(|value| !is_stale_nan(*value)).collect();
    let histograms = &columns.histograms;
    let keep_histograms: Vec<bool> =
        histograms.values.iter().map(|histogram| !histogram.is_stale()).collect();
    SeriesColumns {
        labels: columns.labels.clone(),
        timestamps: kept(&columns.timestamps, &keep),
        values: kept(&columns.values, &keep),
        start_timestamps: kept(&columns.start_timestamps, &keep),
        histograms: HistogramColumns {
            timestamps: kept(&histograms.timestamps, &keep_histograms),
            values: kept(&histograms.values, &keep_histograms),
            start_timestamps: kept(&histograms.start_timestamps, &keep_histograms),
            omitted: OmittedSamples {
                counts: kept(&histograms.omitted.counts, &keep_histograms),
                ..OmittedSamples::default()
            },
        },
        omitted: OmittedSamples {
            counts: kept(&columns.omitted.counts, &keep),
            aggregates: kept(&columns.omitted.aggregates, &keep),
            ..OmittedSamples::default()
        },
    }
}

/// An index range into a column of timestamps that only moves forward.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct WindowCursor {
    pub(crate) first: usize,
    pub(crate) end: usize,
}

impl WindowCursor {
    /// Advances to the timestamps in `(after, until]`.
    pub(crate) fn slide(&mut self, timestamps: &[i64], after: i64, until: i64) {
        self.first += advance(&timestamps[self.first..], after);
        self.end = self.end.max(self.first);
        self.end += advance(&timestamps[self.end..], until);
    }

    fn of<T>(self, column: &[T]) -> &[T] {
        // The start timestamp columns are empty if none is known.
        column.get(self.first..self.end).unwrap_or_default()
    }
}

impl RangeInput {
    /// Calls `visit` for every non-empty window, series by series, with ascending steps.
    pub(crate) fn for_each_window(
        &self,
        evaluator: &Evaluator<'_>,
        grid: &Grid,
        mut visit: impl FnMut(&SeriesName, usize, Window<'_>) -> Result<(), EvalError>,
    ) -> Result<(), EvalError> {
        let mut counts = StepCounts::new(grid.count);
        for series in &self.series {
            evaluator.check_cancelled()?;
            self.slide(series, evaluator, (grid, &mut counts), |step, window| {
                visit(&series.name, step, window)
            })?;
        }
        evaluator.counts.add(&counts);
        Ok(())
    }

    /// The start and end of a step's window, and the requested range if the result must be prorated.
    fn window_at(&self, time: i64, fitting: WindowFit) -> ((i64, i64), Option<RequestedRange>) {
        let end = if fitting == WindowFit::Shifted {
            self.reference.at(time)
        } else {
            self.reference.exact_at(time)
        };
        let start = end.saturating_sub(self.range_ms);
        let widened = matches!(fitting, WindowFit::Widened | WindowFit::Prorated)
            .then(|| self.reference.widen(start, end));
        match widened.flatten() {
            Some((widened, period_ms)) => (
                widened,
                (fitting == WindowFit::Prorated).then_some(RequestedRange { start, end, period_ms }),
            ),
            None => ((start, end), None),
        }
    }

    /// Computes the function's value for a window. `compute` is the implementation for raw samples.
    fn value(
        &self,
        window: Window<'_>,
        compute: impl FnOnce() -> Option<SampleValue>,
    ) -> Option<SampleValue> {
        match (self.omitted_aware_function, window.requested) {
            (Some(function), Some(requested)) if window.histograms.is_empty() => {
                prorated::of_floats(function, window, requested).map(SampleValue::Float)
            }
            (Some(function), Some(requested)) => {
                Some(prorated::of_histograms(function, window, requested, compute()?))
            }
            (Some(function), None) if !window.omitted.is_empty() => {
                downsampled::value(function, window).map(SampleValue::Float)
            }
            _ => compute(),
        }
    }

    /// Slides the window along one series, and counts its samples.
    fn slide<'s>(
        &self,
        series: &'s RangeSeries,
        evaluator: &Evaluator<'_>,
        (grid, counts): (&Grid, &mut StepCounts),
        mut visit: impl FnMut(usize, Window<'s>) -> Result<(), EvalError>,
    ) -> Result<(), EvalError> {
        let columns = series.samples.columns();
        let histograms = &columns.histograms;
        let (starts, histogram_starts): (&'s [i64], &'s [i64]) = match self.starts {
            StartTimestamps::Used => (&columns.start_timestamps, &histograms.start_timestamps),
            StartTimestamps::Ignored => (&[], &[]),
        };
        let has_decrease = any_decrease(&columns.values);
        let is_raw = columns.omitted.is_empty() && histograms.omitted.is_empty();
        let fitting = if is_raw { WindowFit::Exact } else { self.fitting };
        let (mut floats, mut hists) = (WindowCursor::default(), WindowCursor::default());
        let costs = running_costs(histograms);
        let newly_read = if self.is_subquery { 0 } else { usize::MAX };
        // Check for cancellation inside the loop, because one series with many steps and long windows can
        // dominate a query.
        let mut work = 0;
        for (step, time) in grid.times().enumerate() {
            work += 1 + (floats.end - floats.first) + (hists.end - hists.first);
            if work > WORK_BETWEEN_CHECKS {
                evaluator.check_cancelled()?;
                work = 0;
            }
            let ((start, end), requested) = self.window_at(time, fitting);
            let margin = requested.map_or(0, |requested| requested.period_ms);
            let after = start.saturating_sub(self.margins.back_ms);
            let until = end.saturating_add(self.margins.ahead_ms);
            let seen = (floats.end, hists.end);
            floats.slide(&columns.timestamps, after.saturating_sub(margin), until.saturating_add(margin));
            hists.slide(&histograms.timestamps, after, until);
            let cost_since = |float: usize, histogram: usize| {
                let float_cost = floats.end - float.max(floats.first);
                float_cost + costs.get(hists.end).map_or(0, |to| to - costs[histogram.max(hists.first)])
            };
            counts.count(step, cost_since(0, 0), cost_since(seen.0, seen.1).min(newly_read));
            if floats.first < floats.end || hists.first < hists.end {
                let window = Window {
                    timestamps: floats.of(&columns.timestamps),
                    values: floats.of(&columns.values),
                    starts: floats.of(starts),
                    histograms: HistogramWindow {
                        timestamps: hists.of(&histograms.timestamps),
                        values: hists.of(&histograms.values),
                        starts: hists.of(histogram_starts),
                        omitted: hists.of(&histograms.omitted.counts),
                    },
                    omitted: OmittedWindow {
                        counts: floats.of(&columns.omitted.counts),
                        aggregates: floats.of(&columns.omitted.aggregates),
                    },
                    has_decrease,
                    time,
                    start,
                    end,
                    requested,
                };
                visit(step, window)?;
            }
        }
        Ok(())
    }

    /// Computes one value per window, in parallel if the input is large enough. Series without any value are
    /// dropped, and labels are unchanged. `compute` must add annotations to the evaluator that it receives.
    pub(crate) fn map_windows(
        &self,
        evaluator: &Evaluator<'_>,
        grid: &Grid,
        compute: impl Fn(&Evaluator<'_>, &SeriesName, usize, Window<'_>) -> Option<SampleValue> + Sync,
    ) -> Result<Block, EvalError> {
        self.map_parts(evaluator, grid, |own, series| {
            map_series(self, series, (own, grid), |name, step, window| compute(own, name, step, window))
        })
    }

    /// Like [`RangeInput::map_windows`], with a cache that `compute` may keep between windows. Results must
    /// not depend on the cache.
    pub(crate) fn map_windows_with<S: Default>(
        &self,
        evaluator: &Evaluator<'_>,
        grid: &Grid,
        compute: impl Fn(&Evaluator<'_>, &mut S, &SeriesName, Window<'_>) -> Option<SampleValue> + Sync,
    ) -> Result<Block, EvalError> {
        self.map_parts(evaluator, grid, |own, series| {
            let mut cache = S::default();
            map_series(self, series, (own, grid), |name, _, window| compute(own, &mut cache, name, window))
        })
    }

    /// Like [`RangeInput::map_windows`], but windows of raw floats are computed by `fold`, several at a time.
    pub(crate) fn fold_windows(
        &self,
        evaluator: &Evaluator<'_>,
        grid: &Grid,
        fold: Fold,
        compute: impl Fn(&Evaluator<'_>, &SeriesName, Window<'_>) -> Option<SampleValue> + Sync,
    ) -> Result<Block, EvalError> {
        self.map_parts(evaluator, grid, |own, series| {
            fold_series(self, series, (own, grid), fold, |name, window| compute(own, name, window))
        })
    }

    /// Splits the series into partitions, calls `map` on each, in parallel if worthwhile, and concatenates
    /// the blocks.
    fn map_parts(
        &self,
        evaluator: &Evaluator<'_>,
        grid: &Grid,
        map: impl Fn(&Evaluator<'_>, &[RangeSeries]) -> Result<Block, EvalError> + Sync,
    ) -> Result<Block, EvalError> {
        let parts = evaluator.parts(self.work(grid)).min(self.series.len());
        if parts <= 1 {
            return map(evaluator, &self.series);
        }
        let length = self.series.len().div_ceil(parts);
        let partitions: Vec<&[RangeSeries]> = self.series.chunks(length).collect();
        let blocks = evaluator.in_parts(partitions.len(), |own, at| map(own, partitions[at]))?;
        let mut all = Block::new(grid.count, &evaluator.budget);
        for (block, annotations) in blocks {
            evaluator.annotations().merge(annotations);
            all.append(block);
        }
        Ok(all)
    }

    /// A sequential [`RangeInput::map_windows`], for a `compute` that mutates state.
    pub(crate) fn map_windows_in_order(
        &self,
        evaluator: &Evaluator<'_>,
        grid: &Grid,
        compute: impl FnMut(&SeriesName, usize, Window<'_>) -> Option<SampleValue>,
    ) -> Result<Block, EvalError> {
        map_series(self, &self.series, (evaluator, grid), compute)
    }

    /// Estimates the work as the total number of samples and steps.
    fn work(&self, grid: &Grid) -> usize {
        let samples: usize = self.series.iter().map(|series| series.samples.columns().weight()).sum();
        samples.saturating_add(self.series.len().saturating_mul(grid.count))
    }
}

/// Computes one value per window for the given series.
fn map_series(
    ranges: &RangeInput,
    series: &[RangeSeries],
    (evaluator, grid): (&Evaluator<'_>, &Grid),
    mut compute: impl FnMut(&SeriesName, usize, Window<'_>) -> Option<SampleValue>,
) -> Result<Block, EvalError> {
    let mut block = Block::new(grid.count, &evaluator.budget);
    let mut column = Column::new(grid.count);
    let mut counts = StepCounts::new(grid.count);
    for series in series {
        evaluator.check_cancelled()?;
        column.clear();
        ranges.slide(series, evaluator, (grid, &mut counts), |step, window| {
            if let Some(value) = ranges.value(window, || compute(&series.name, step, window)) {
                column.set(step, value);
            }
            Ok(())
        })?;
        if !column.as_row().is_empty() {
            block.push_row(series.name.clone(), column.as_row())?;
        }
    }
    evaluator.counts.add(&counts);
    Ok(block)
}

/// The number of windows that a [`Fold`] processes at once.
pub(crate) const LANES: usize = 4;

/// Reduces the floats of a window to one number, either for [`LANES`] windows at once or for a single window.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Fold {
    pub(crate) several: fn([&[f64]; LANES]) -> [f64; LANES],
    pub(crate) one: fn(&[f64]) -> f64,
}

/// Like [`map_series`], but collects float windows into batches for the fold.
fn fold_series(
    ranges: &RangeInput,
    series: &[RangeSeries],
    (evaluator, grid): (&Evaluator<'_>, &Grid),
    fold: Fold,
    compute: impl Fn(&SeriesName, Window<'_>) -> Option<SampleValue>,
) -> Result<Block, EvalError> {
    let mut block = Block::new(grid.count, &evaluator.budget);
    let mut column = Column::new(grid.count);
    let mut counts = StepCounts::new(grid.count);
    for series in series {
        evaluator.check_cancelled()?;
        column.clear();
        let mut steps = [0; LANES];
        let mut batch: [&[f64]; LANES] = [&[]; LANES];
        let mut count = 0;
        ranges.slide(series, evaluator, (grid, &mut counts), |step, window| {
            if !window.omitted.is_empty() || !window.histograms.is_empty() {
                if let Some(value) = ranges.value(window, || compute(&series.name, window)) {
                    column.set(step, value);
                }
                return Ok(());
            }
            (steps[count], batch[count]) = (step, window.values);
            count += 1;
            if count == LANES {
                count = 0;
                for (step, value) in steps.iter().zip((fold.several)(batch)) {
                    column.set(*step, SampleValue::Float(value));
                }
            }
            Ok(())
        })?;
        for (step, values) in steps.iter().zip(batch).take(count) {
            column.set(*step, SampleValue::Float((fold.one)(values)));
        }
        if !column.as_row().is_empty() {
            block.push_row(series.name.clone(), column.as_row())?;
        }
    }
    evaluator.counts.add(&counts);
    Ok(block)
}

/// The prefix sums of the histograms' budget costs; empty if there are no histograms.
fn running_costs(histograms: &HistogramColumns) -> Vec<usize> {
    if histograms.values.is_empty() {
        return Vec::new();
    }
    let mut total = 0;
    let costs = histograms.values.iter().map(|histogram| histogram_cost(histogram));
    std::iter::once(0)
        .chain(costs.map(|cost| {
            total += cost;
            total
        }))
        .collect()
}

/// The metric's name, if the series still has one.
pub(crate) fn metric_name(name: &SeriesName) -> &str {
    name.labels.get(METRIC_NAME).unwrap_or("")
}
