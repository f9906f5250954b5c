//! Aggregation pushdown: computes an aggregation of one selector, such as `sum by (job) (rate(x[5m]))`, where
//! the samples are stored. Series are added one at a time and in any order to partial aggregates, which are
//! merged later. Only one series needs to be in memory at a time.
//!
//! The per-series values are bit-identical to the evaluator's, because both use the same functions. Sums and
//! means of a group add the same numbers in a different order, with compensation, so they are equal up to
//! rounding. Some cases need all series at once: duplicates after name removal, native histograms, and
//! annotations about them. Such series are rejected here, and the evaluator then reads the selector normally.

use saturn_model::{METRIC_NAME, MatchOp, OmittedSamples, SeriesColumns, is_stale_nan};
use serde::{Deserialize, Serialize};

use crate::ast::{Aggregate, AggregateOp, ExprKind, Grouping, VectorSelector};
use crate::error::EvalError;
use crate::eval::base::block::Block;
use crate::eval::base::grid::{Grid, ReferenceTime, positive_duration, request_of};
use crate::eval::base::params::{EvalParams, NameRemoval, SampleValue, SelectorRequest, StartTimestamps};
use crate::eval::base::window::{Fold, HistogramWindow, LANES, Window, any_decrease, any_stale};
use crate::eval::engine::Evaluator;
use crate::eval::functions::downsampled::{self, OmittedWindow, SampleUse};
use crate::eval::functions::extrapolate::ChangeFunction;
use crate::eval::functions::over_time::{float_function, sample_function};
use crate::eval::functions::range_functions::{MEAN, SUM};
use crate::functions::FunctionId;
use crate::span::Span;

mod layout;
mod partial;

use layout::{Layout, LayoutCache};
pub use partial::PartialAggregate;

/// The plan of a pushed-down aggregation: one selector, an optional range function and an aggregation, on the
/// steps of a query.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct SelectorAggregate {
    request: SelectorRequest,
    op: AggregateOp,
    grouping: Grouping,
    /// The range function; `None` for an instant selector.
    function: Option<FunctionId>,
    range_ms: i64,
    lookback_ms: i64,
    starts: StartTimestamps,
    reference: ReferenceTime,
    grid: Grid,
    /// The position of the selector in the query.
    span: Span,
}

/// Pushdown is not possible, because a series cannot be aggregated on its own or there are too many groups.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the selector must be read as a whole")]
pub struct PushdownUnsupported;

/// Computes a partial aggregate by adding one series at a time.
#[derive(Debug)]
pub struct SeriesAggregator {
    plan: SelectorAggregate,
    computation: Computation,
    layouts: LayoutCache,
    groups: PartialAggregate,
    /// The steps at which the current series has a value. `values` holds those values.
    steps: Vec<u32>,
    values: Vec<f64>,
    /// Scratch buffer for the current series without its stale markers.
    clean: SeriesColumns,
}

/// How the value at a step is computed from a series.
#[derive(Clone, Copy, Debug)]
enum Computation {
    Newest,
    CounterChange(ChangeFunction),
    Fold(Fold),
    Float(fn(Window<'_>) -> Option<f64>),
    Sample(fn(Window<'_>) -> Option<SampleValue>),
}

impl Computation {
    fn of(function: Option<FunctionId>) -> Option<Self> {
        let Some(id) = function else { return Some(Self::Newest) };
        Some(match id {
            FunctionId::Rate => Self::CounterChange(ChangeFunction::Rate),
            FunctionId::Increase => Self::CounterChange(ChangeFunction::Increase),
            FunctionId::Delta => Self::CounterChange(ChangeFunction::Delta),
            FunctionId::SumOverTime => Self::Fold(SUM),
            FunctionId::AvgOverTime => Self::Fold(MEAN),
            _ => match (float_function(id), sample_function(id)) {
                (Some(function), _) => Self::Float(function),
                (None, Some(function)) => Self::Sample(function),
                (None, None) => return None,
            },
        })
    }

    fn is_counter(self) -> bool {
        matches!(self, Self::CounterChange(change) if change.is_counter())
    }
}

impl SelectorAggregate {
    /// Returns the pushdown plan for an aggregation, if it is a mergeable aggregation of one selector.
    pub(super) fn of(aggregate: &Aggregate, grid: &Grid, params: &EvalParams) -> Option<Self> {
        use AggregateOp::{Avg, Count, Max, Min, Sum};
        let Aggregate { op, expr, param: None, grouping } = aggregate else { return None };
        let delayed = params.name_removal == NameRemoval::Delayed;
        if !matches!(op, Sum | Avg | Count | Min | Max) || grid.count == 0 || delayed {
            return None;
        }
        let inner = expr.without_parens();
        let (selector, function, range_ms, span) = match &inner.kind {
            ExprKind::VectorSelector(selector) => (selector, None, 0, inner.span),
            ExprKind::Call(call) => {
                let [argument] = call.args.as_slice() else { return None };
                let ExprKind::MatrixSelector(matrix) = &argument.without_parens().kind else { return None };
                let range_ms = positive_duration(&matrix.range, params).ok()?;
                (&matrix.selector, Some(call.function.id), range_ms, argument.span)
            }
            _ => return None,
        };
        Computation::of(function)?;
        // Only the evaluator fits windows to downsampled data.
        if function.is_some() && !params.resolutions.is_empty() {
            return None;
        }
        // If metric names are dropped, series of different metrics could end up with the same labels.
        if selector.extension.is_some() || drops_names(function) && metric_of(selector).is_none() {
            return None;
        }
        Some(Self {
            request: request_of(
                selector,
                (range_ms, function.map_or(SampleUse::NEWEST, SampleUse::of)),
                grid,
                params,
            ),
            op: *op,
            grouping: grouping.clone(),
            function,
            range_ms,
            lookback_ms: params.lookback_ms,
            starts: params.start_timestamps,
            reference: ReferenceTime::of_selector(&selector.time, params),
            grid: *grid,
            span,
        })
    }

    /// The read request for the selector.
    pub fn request(&self) -> &SelectorRequest {
        &self.request
    }

    /// The window of a step: its exclusive start and inclusive end.
    fn window_bounds(&self, step: usize) -> (i64, i64) {
        let end = self.reference.at(self.grid.time(step));
        let back_ms = if self.function.is_some() { self.range_ms } else { self.lookback_ms };
        (end.saturating_sub(back_ms), end)
    }
}

/// Whether the function drops the metric name.
fn drops_names(function: Option<FunctionId>) -> bool {
    !matches!(function, None | Some(FunctionId::FirstOverTime | FunctionId::LastOverTime))
}

/// The name of the selected metric, if the selector matches exactly one.
fn metric_of(selector: &VectorSelector) -> Option<&str> {
    let is_name = |matcher: &&saturn_model::Matcher| {
        matcher.name() == METRIC_NAME && matcher.op() == MatchOp::Equal && !matcher.value().is_empty()
    };
    selector.matchers.iter().find(is_name).map(saturn_model::Matcher::value)
}

impl SeriesAggregator {
    /// Creates an aggregator without any series.
    pub fn new(plan: SelectorAggregate) -> Self {
        let computation =
            Computation::of(plan.function).expect("a plan is only made of what can be computed");
        Self {
            computation,
            layouts: LayoutCache::default(),
            groups: PartialAggregate::new(plan.op, plan.grid.count),
            steps: Vec::new(),
            values: Vec::new(),
            clean: SeriesColumns::default(),
            plan,
        }
    }

    /// Adds a series, which must contain at least its samples in the range of [`SelectorAggregate::request`].
    /// Each series may be added only once.
    ///
    /// # Errors
    /// [`PushdownUnsupported`] if the whole aggregation must be computed by the evaluator instead.
    pub fn add(&mut self, series: &SeriesColumns) -> Result<(), PushdownUnsupported> {
        let has_start_timestamps = || series.start_timestamps.iter().any(|start| *start != 0);
        if !series.histograms.values.is_empty()
            || self.plan.starts == StartTimestamps::Used && has_start_timestamps()
            || !self.plan.reference.covers(&series.omitted.resolutions)
        {
            return Err(PushdownUnsupported);
        }
        let is_stale = any_stale(&series.values);
        if is_stale && self.plan.function.is_some() {
            let mut clean = std::mem::take(&mut self.clean);
            clean.clear_samples();
            for (at, value) in series.values.iter().enumerate().filter(|(_, value)| !is_stale_nan(**value)) {
                clean.timestamps.push(series.timestamps[at]);
                clean.values.push(*value);
                clean.omitted.counts.extend(series.omitted.counts.get(at));
                clean.omitted.aggregates.extend(series.omitted.aggregates.get(at));
            }
            self.compute(&clean.timestamps, &clean.values, &clean.omitted);
            self.clean = clean;
        } else {
            self.compute(&series.timestamps, &series.values, &series.omitted);
        }
        if self.steps.is_empty() {
            return Ok(());
        }
        let group =
            self.groups.group_of(&series.labels, &self.plan.grouping, drops_names(self.plan.function))?;
        self.groups.add_row(group, &self.steps, &self.values);
        Ok(())
    }

    /// Returns the partial aggregate of all added series.
    pub fn finish(mut self) -> PartialAggregate {
        self.layouts.finish(&mut self.groups.counts);
        self.groups
    }

    /// Computes the values of one series.
    fn compute(&mut self, timestamps: &[i64], values: &[f64], omitted: &OmittedSamples) {
        self.steps.clear();
        self.values.clear();
        let change = match self.computation {
            Computation::CounterChange(change) => Some(change),
            _ => None,
        };
        let layout =
            self.layouts.of((timestamps, &omitted.counts), (&self.plan, change), &mut self.groups.counts);
        // A counter without resets takes the normal path, because the layout already includes the omitted
        // samples in its counts.
        let has_decrease = change.is_some() && any_decrease(values);
        let is_monotonic_counter = change.is_some()
            && !has_decrease
            && omitted.aggregates.iter().all(|correction| *correction == 0.0);
        let uses_omitted = !omitted.is_empty() && !is_monotonic_counter;
        let thinned =
            self.plan.function.filter(|function| uses_omitted && downsampled::depends_on_omitted(*function));
        match self.computation {
            _ if let Some(function) = thinned => {
                for (step, window) in layout.views(&self.plan, values, omitted) {
                    if let Some(value) = downsampled::value(function, window) {
                        self.steps.push(step);
                        self.values.push(value);
                    }
                }
            }
            Computation::Newest => {
                for window in &layout.windows {
                    let value = values[window.first as usize];
                    if !is_stale_nan(value) {
                        self.groups.counts.count(window.step as usize, 1, window.new as usize);
                        self.steps.push(window.step);
                        self.values.push(value);
                    }
                }
                return;
            }
            Computation::CounterChange(_) => {
                changes(layout, (values, has_decrease), &mut self.steps, &mut self.values)
            }
            Computation::Fold(fold) => folds(layout, values, fold, &mut self.steps, &mut self.values),
            Computation::Float(function) => {
                for window in layout.views(&self.plan, values, omitted) {
                    if let (step, Some(value)) = (window.0, function(window.1)) {
                        self.steps.push(step);
                        self.values.push(value);
                    }
                }
            }
            Computation::Sample(function) => {
                for window in layout.views(&self.plan, values, omitted) {
                    if let (step, Some(SampleValue::Float(value))) = (window.0, function(window.1)) {
                        self.steps.push(step);
                        self.values.push(value);
                    }
                }
            }
        }
        layout.series += 1;
    }
}

/// Computes `rate`, `increase` or `delta` for each window.
fn changes(
    layout: &Layout,
    (values, has_decrease): (&[f64], bool),
    steps: &mut Vec<u32>,
    results: &mut Vec<f64>,
) {
    steps.extend_from_slice(&layout.timed_steps);
    results.extend(layout.timings.iter().map(|(range, timing)| {
        timing.change(&values[range.clone()], has_decrease).expect("a window with a timing has samples")
    }));
}

/// Computes the sum or mean of each window, several windows at a time.
fn folds(layout: &Layout, values: &[f64], fold: Fold, steps: &mut Vec<u32>, results: &mut Vec<f64>) {
    steps.extend(layout.windows.iter().map(|window| window.step));
    let (several, rest) = layout.windows.as_chunks::<LANES>();
    for windows in several {
        let windows = std::array::from_fn(|lane| &values[windows[lane].range()]);
        results.extend((fold.several)(windows));
    }
    results.extend(rest.iter().map(|window| (fold.one)(&values[window.range()])));
}

impl Layout {
    /// Iterates over the windows with their samples.
    fn views<'a>(
        &'a self,
        plan: &'a SelectorAggregate,
        values: &'a [f64],
        omitted: &'a OmittedSamples,
    ) -> impl Iterator<Item = (u32, Window<'a>)> {
        self.windows.iter().map(move |window| {
            let (start, end) = plan.window_bounds(window.step as usize);
            let view = Window {
                timestamps: &self.timestamps[window.range()],
                values: &values[window.range()],
                starts: &[],
                histograms: HistogramWindow::default(),
                omitted: OmittedWindow {
                    counts: omitted.counts.get(window.range()).unwrap_or_default(),
                    aggregates: omitted.aggregates.get(window.range()).unwrap_or_default(),
                },
                has_decrease: true,
                time: plan.grid.time(window.step as usize),
                start,
                end,
                requested: None,
            };
            (window.step, view)
        })
    }
}

impl Evaluator<'_> {
    /// Returns the result of the aggregation if the source has computed it by pushdown.
    pub(super) fn aggregate_at_source(
        &self,
        aggregate: &Aggregate,
        grid: &Grid,
    ) -> Result<Option<Block>, EvalError> {
        let Some(plan) = SelectorAggregate::of(aggregate, grid, self.params) else { return Ok(None) };
        let Some(groups) = self.source.aggregate(&plan)? else { return Ok(None) };
        let mut block = Block::new(grid.count, &self.budget);
        for (labels, group) in groups.in_order() {
            self.check_cancelled()?;
            groups.write(group, &mut block.push(labels.clone().into())?);
        }
        self.counts.add(&groups.counts);
        let is_counter_function = Computation::of(plan.function).is_some_and(Computation::is_counter);
        if is_counter_function && block.len() > 0 {
            let metric =
                plan.request.matchers.iter().find(|m| m.name() == METRIC_NAME && m.op() == MatchOp::Equal);
            self.check_counter_name(metric.map_or("", |matcher| matcher.value()), plan.span);
        }
        Ok(Some(block))
    }
}
