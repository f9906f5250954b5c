//! Slides range windows over the samples of range selectors and subqueries. Each series and step gets the
//! samples in `(end - range, end]`.
//!
//! `anchored` and `smoothed` selectors also see up to one lookback before the range, and `smoothed` selectors
//! one lookback after it.

mod floats;
mod folds;

use std::borrow::Cow;
use std::cell::RefCell;

use saturn_model::{HistogramColumns, SeriesColumns};

use crate::ast::{Expr, ExprKind, Extension, MatrixSelector, Subquery};
use crate::error::EvalError;
use crate::eval::base::annotator::Annotator;
use crate::eval::base::block::{Block, SeriesName};
use crate::eval::base::counts::{SampleCounts, StepCount};
use crate::eval::base::grid::{Grid, RangeMargins, ReferenceTime, positive_duration, subquery_grid};
use crate::eval::base::layout::WindowShape;
use crate::eval::base::params::{SampleValue, StartTimestamps};
use crate::eval::base::row::{Row, histogram_cost};
use crate::eval::base::samples::{clear_reset_hints, without_stale_markers};
use crate::eval::base::window::{HistogramWindow, OmittedWindow, RequestedRange, Window, WindowCursor};
use crate::eval::engine::{Evaluator, ResetHints};
use crate::eval::functions::downsampled;
use crate::eval::functions::prorated::{self, WindowFit};
use crate::functions::FunctionId;
use crate::span::Span;
pub(crate) use floats::FloatKernel;
pub(crate) use folds::Fold;

/// The number of steps and samples processed between cancellation checks.
const WORK_BETWEEN_CHECKS: usize = 1 << 18;

/// The input of a range function: the series of a range selector or subquery, and its windows.
pub(crate) struct RangeInput<'a> {
    series: RangeSeries<'a>,
    pub(crate) windows: Windows<'a>,
}

enum RangeSeries<'a> {
    Stored(&'a [SeriesColumns]),
    Subquery(Block, Grid),
}

/// The windows of a range selector or subquery.
#[derive(Clone, Copy)]
pub(crate) struct Windows<'a> {
    evaluator: Evaluator<'a>,
    shape: WindowShape,
    margins: RangeMargins,
    pub(crate) extension: Option<Extension>,
    starts: StartTimestamps,
    /// The function that consumes the windows, if its result depends on omitted samples.
    omitted_aware_function: Option<FunctionId>,
    fitting: WindowFit,
    /// Whether the samples are subquery results instead of stored samples.
    is_subquery: bool,
}

impl<'a> Evaluator<'a> {
    /// Prepares a range selector or subquery, possibly in parentheses, as the input of `function`.
    pub(crate) fn ranges(
        &self,
        function: Option<FunctionId>,
        expr: &Expr,
        grid: &Grid,
    ) -> Result<Box<RangeInput<'a>>, EvalError> {
        match &expr.without_parens().kind {
            ExprKind::MatrixSelector(matrix) => self.ranges_of_selector(function, matrix, grid),
            ExprKind::Subquery(subquery) => self.ranges_of_subquery(subquery, grid),
            _ => Err(EvalError::Invalid("expected an expression of type range vector".into())),
        }
    }

    fn ranges_of_selector(
        &self,
        function: Option<FunctionId>,
        matrix: &MatrixSelector,
        grid: &Grid,
    ) -> Result<Box<RangeInput<'a>>, EvalError> {
        let range_ms = positive_duration(&matrix.range, self.params)?;
        let reference = ReferenceTime::of_selector(&matrix.selector.time, self.params);
        let extension = matrix.selector.extension;
        let windows = Windows {
            evaluator: *self,
            shape: WindowShape { grid: *grid, reference, range_ms, change: None },
            margins: RangeMargins::of(extension, self.params),
            extension,
            // `anchored` and `smoothed` selectors do not use start timestamps.
            starts: if extension.is_none() { self.params.start_timestamps } else { StartTimestamps::Ignored },
            omitted_aware_function: function.filter(|function| downsampled::depends_on_omitted(*function)),
            fitting: WindowFit::of(function, extension),
            is_subquery: false,
        };
        Ok(Box::new(RangeInput { series: RangeSeries::Stored(self.selected(grid)?), windows }))
    }

    fn ranges_of_subquery(&self, subquery: &Subquery, grid: &Grid) -> Result<Box<RangeInput<'a>>, EvalError> {
        let range_ms = positive_duration(&subquery.range, self.params)?;
        let inner_grid = subquery_grid(subquery, grid, self.params)?;

        let mut block = Block::new(self.budget);
        if grid.count > 0 && inner_grid.count > 0 {
            let counts = RefCell::new(SampleCounts::total());
            let inner = Evaluator { counts: &counts, resets: ResetHints::FromSource, ..*self };
            block = inner.vector(&subquery.expr, &inner_grid)?;
            self.counts.borrow_mut().add_read_of(&counts.borrow());
        }

        let reference = ReferenceTime::new(&subquery.time, self.params);
        let windows = Windows {
            evaluator: *self,
            shape: WindowShape { grid: *grid, reference, range_ms, change: None },
            margins: RangeMargins::default(),
            extension: None,
            starts: StartTimestamps::Ignored,
            omitted_aware_function: None,
            fitting: WindowFit::Exact,
            is_subquery: true,
        };
        Ok(Box::new(RangeInput { series: RangeSeries::Subquery(block, inner_grid), windows }))
    }
}

impl RangeInput<'_> {
    /// Passes each series to `visit`, without its stale markers.
    pub(crate) fn for_each_series(
        self,
        visit: &mut dyn FnMut(SeriesName, &SeriesColumns) -> Result<(), EvalError>,
    ) -> Result<(), EvalError> {
        let evaluator = self.windows.evaluator;
        match self.series {
            RangeSeries::Stored(selected) => selected.iter().try_for_each(|series| {
                evaluator.check_cancelled()?;
                let series = evaluator.with_reset_hints(series);
                let cleaned = without_stale_markers(&series).map_or(series, Cow::Owned);
                visit(cleaned.labels.clone().into(), &cleaned)
            }),
            RangeSeries::Subquery(block, grid) => block.into_series().into_iter().try_for_each(|series| {
                evaluator.check_cancelled()?;
                let mut columns = series.row.into_samples(&grid);
                clear_reset_hints(&mut columns);
                visit(series.name, &columns)
            }),
        }
    }

    /// Computes one value per window. Labels are unchanged, and annotations refer to `span`. A `kernel` gives the
    /// same results as `compute`, and replaces it for series of floats.
    pub(crate) fn map(
        self,
        span: Span,
        kernel: Option<FloatKernel>,
        mut compute: impl FnMut(&Annotator<'_>, usize, Window<'_>) -> Option<SampleValue>,
    ) -> Result<Block, EvalError> {
        let windows = self.windows;
        let mut block = Block::new(windows.evaluator.budget);
        self.for_each_series(&mut |name, series| {
            let annotator = windows.evaluator.annotator(name.labels.metric_name(), span);
            let mut value =
                |step, window: Window<'_>| windows.value(window, || compute(&annotator, step, window));

            let mut row = Row::default();
            if windows.are_plain(series) {
                row = windows.map_floats(series, kernel, value)?;
            } else {
                windows.slide(series, &mut |step, window| {
                    if let Some(value) = value(step, window) {
                        row.set(step, value);
                    }
                })?;
            }
            block.push(name, row)
        })?;
        Ok(block)
    }
}

impl Windows<'_> {
    /// Whether the series has only floats, and its windows are exactly those of the query.
    fn are_plain(&self, series: &SeriesColumns) -> bool {
        series.histograms.values.is_empty()
            && self.extension.is_none()
            && (self.starts == StartTimestamps::Ignored
                || series.start_timestamps.iter().all(|start| *start == 0))
            && !self.is_estimated(series)
    }

    /// Whether the windows of a series are fitted to downsampled data. A series that begins later is exact, even if a
    /// tier or a cache has omitted samples that its windows do not need.
    fn is_estimated(&self, series: &SeriesColumns) -> bool {
        let SeriesColumns { timestamps, omitted, histograms, .. } = series;
        let is_raw = omitted.is_condensed || omitted.is_empty() && histograms.omitted.is_empty();
        let mut firsts = timestamps.first().into_iter().chain(histograms.timestamps.first());
        !is_raw && firsts.any(|time| self.shape.reference.is_downsampled(*time))
    }

    /// The start and end of a step's window, and the requested range if the result must be prorated.
    fn window_at(&self, time: i64, fitting: WindowFit) -> ((i64, i64), Option<RequestedRange>) {
        let reference = self.shape.reference;
        let end = if fitting == WindowFit::Shifted { reference.at(time) } else { reference.exact_at(time) };
        let start = end.saturating_sub(self.shape.range_ms);
        let widened =
            matches!(fitting, WindowFit::Widened | WindowFit::Prorated).then(|| reference.widen(start, end));
        match widened.flatten() {
            Some((widened, period_ms)) => (
                widened,
                (fitting == WindowFit::Prorated).then_some(RequestedRange { start, end, period_ms }),
            ),
            None => ((start, end), None),
        }
    }

    /// Computes the function's value for a window. `compute` is the implementation for raw samples.
    #[inline]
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

    /// Passes each window of a series that has samples to `visit`, and counts the samples.
    pub(crate) fn slide(
        &self,
        columns: &SeriesColumns,
        visit: &mut dyn FnMut(usize, Window<'_>),
    ) -> Result<(), EvalError> {
        let histograms = &columns.histograms;
        let (starts, histogram_starts): (&[i64], &[i64]) = match self.starts {
            StartTimestamps::Used => (&columns.start_timestamps, &histograms.start_timestamps),
            StartTimestamps::Ignored => (&[], &[]),
        };
        let fitting = if self.is_estimated(columns) { self.fitting } else { WindowFit::Exact };
        let costs = running_costs(histograms);
        let reach_ms = self.margins.back_ms.saturating_add(2 * self.shape.reference.longest_period_ms());

        let mut floats = WindowCursor::default();
        let mut hists = WindowCursor::default();
        let mut work = 0;
        for step in self.shape.steps_near(columns, reach_ms.max(0)) {
            let time = self.shape.grid.time(step);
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
            let cost = cost_since(0, 0);
            let read = if self.is_subquery { 0 } else { cost_since(seen.0, seen.1) };
            self.evaluator.counts.borrow_mut().add_from(step, [StepCount::of(cost, read)]);
            self.evaluator.budget.check(cost)?;
            self.add_work(&mut work, 1 + cost)?;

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
                        sketches: floats.of(&columns.omitted.sketches),
                    },
                    time,
                    start,
                    end,
                    requested,
                };
                visit(step, window);
            }
        }
        Ok(())
    }

    /// Checks for cancellation now and then. One series with many steps and long windows can dominate a query.
    #[inline]
    fn add_work(&self, work: &mut usize, more: usize) -> Result<(), EvalError> {
        *work += more;
        if *work > WORK_BETWEEN_CHECKS {
            *work = 0;
            self.evaluator.check_cancelled()?;
        }
        Ok(())
    }
}

/// The prefix sums of the histograms' budget costs; empty if there are no histograms.
fn running_costs(histograms: &HistogramColumns) -> Vec<usize> {
    if histograms.values.is_empty() {
        return Vec::new();
    }

    let mut totals = vec![0];
    for histogram in &histograms.values {
        totals.push(totals[totals.len() - 1] + histogram_cost(histogram));
    }
    totals
}
