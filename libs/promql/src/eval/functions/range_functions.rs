//! Dispatches range vector functions: selects the samples of each window that a function uses, and adds
//! annotations about the others.
//!
//! Source: Prometheus's `functions.go`.

use std::sync::Arc;

use saturn_model::Histogram;

use crate::ast::{Call, Expr, ExprKind, Extension, ValueType};
use crate::error::EvalError;
use crate::eval::base::block::Block;
use crate::eval::base::grid::Grid;
use crate::eval::base::names::Duplicates;
use crate::eval::base::params::SampleValue;
use crate::eval::base::window::{Window, WindowSample};
use crate::eval::engine::Evaluator;
use crate::eval::functions::change::ChangeFunction;
use crate::eval::functions::downsampled::quantile_over_time;
use crate::eval::functions::extended::extended_change;
use crate::eval::functions::extrapolate::extrapolated_change;
use crate::eval::functions::histogram_change::{InstantChange, instant_change};
use crate::eval::functions::histogram_mean::{HintTracker, HistogramMean};
use crate::eval::functions::over_time::{
    count_pairs, double_exponential_smoothing, float_function, is_change, is_reset, predict_linear,
    sample_function,
};
use crate::eval::ranges::{FloatKernel, Fold, RangeInput};
use crate::functions::FunctionId;
use crate::histogram::{HistogramSum, IncompatibleSchemas};
use crate::span::Span;

/// Metric name suffixes that indicate a counter.
const COUNTER_SUFFIXES: [&str; 4] = ["_total", "_sum", "_count", "_bucket"];

impl Evaluator<'_> {
    /// Evaluates the call if it is a range vector function, and returns `None` otherwise.
    pub(crate) fn range_call(&self, call: &Call, grid: &Grid) -> Result<Option<Block>, EvalError> {
        let (id, args) = (call.function.id, call.args.as_slice());
        let Some(at) = call.function.args.iter().position(|kind| *kind == ValueType::Matrix) else {
            return Ok(None);
        };
        check_extension(call, &args[at])?;
        if id == FunctionId::AbsentOverTime {
            return self.absent_over_time(&args[at], grid).map(Some);
        }

        let scalars = args.iter().enumerate().filter(|(position, _)| *position != at);
        let scalars: Vec<Vec<f64>> =
            scalars.map(|(_, arg)| self.scalar(arg, grid)).collect::<Result<_, _>>()?;
        let ranges = self.ranges(Some(id), &args[at], grid)?;
        self.apply_range_function(call, ranges, &scalars).map(Some)
    }

    #[inline(never)]
    fn apply_range_function(
        &self,
        call: &Call,
        ranges: Box<RangeInput<'_>>,
        scalars: &[Vec<f64>],
    ) -> Result<Block, EvalError> {
        let id = call.function.id;
        let ranges = *ranges;
        // As in Prometheus, annotations point at the first argument, even if that is a quantile.
        let span = call.args[0].span;

        let block = match id {
            FunctionId::Rate => self.changes(ranges, span, ChangeFunction::Rate),
            FunctionId::Increase => self.changes(ranges, span, ChangeFunction::Increase),
            FunctionId::Delta => self.changes(ranges, span, ChangeFunction::Delta),
            FunctionId::Irate => instant_changes(ranges, span, InstantChange::Rate),
            FunctionId::Idelta => instant_changes(ranges, span, InstantChange::Delta),
            FunctionId::Changes => pair_counts(ranges, span, is_change),
            FunctionId::Resets => pair_counts(ranges, span, is_reset),
            FunctionId::SumOverTime => folds(ranges, span, Fold::Sum, sum_histograms),
            FunctionId::AvgOverTime => folds(ranges, span, Fold::Mean, average_histograms),
            FunctionId::MaxOverTime => extremes(ranges, span, Fold::Max),
            FunctionId::MinOverTime => extremes(ranges, span, Fold::Min),
            FunctionId::QuantileOverTime => map_floats(ranges, span, None, &mut |step, window| {
                self.warn_invalid_quantiles(&scalars[0][step..=step], span);
                Some(quantile_over_time(scalars[0][step], window))
            }),
            FunctionId::PredictLinear => {
                map_floats(ranges, span, None, &mut |step, window| predict_linear(window, scalars[0][step]))
            }
            FunctionId::DoubleExponentialSmoothing => smoothed_levels(ranges, span, &scalars[0], &scalars[1]),
            _ => match (float_function(id), sample_function(id)) {
                (Some(function), _) => map_floats(ranges, span, None, &mut |_, window| function(window)),
                (None, Some(function)) => ranges.map(span, None, |_, _, window| function(window)),
                (None, None) => {
                    Err(EvalError::Invalid(format!("unknown function with name {:?}", call.function.name)))
                }
            },
        }?;

        if keeps_name(id) { Ok(block) } else { self.drop_names(block, Duplicates::Reject) }
    }

    fn changes(
        &self,
        ranges: RangeInput<'_>,
        span: Span,
        change: ChangeFunction,
    ) -> Result<Block, EvalError> {
        let extension = ranges.windows.extension;
        let block =
            ranges.map(span, Some(FloatKernel::Change(change)), |annotator, _, window| match extension {
                None => extrapolated_change(window, change, annotator),
                Some(extension) => extended_change(window, extension, change, annotator),
            })?;

        let mut previous = "";
        for series in
            block.series.iter().filter(|series| change.is_counter() && series.row.floats().next().is_some())
        {
            let metric = series.name.labels.metric_name();
            let is_new = !metric.is_empty() && std::mem::replace(&mut previous, metric) != metric;
            if is_new && !COUNTER_SUFFIXES.iter().any(|suffix| metric.ends_with(suffix)) {
                self.annotator(metric, span).possible_non_counter();
            }
        }
        Ok(block)
    }
}

/// Whether a range function keeps the metric name.
pub(crate) fn keeps_name(id: FunctionId) -> bool {
    matches!(id, FunctionId::FirstOverTime | FunctionId::LastOverTime)
}

fn instant_changes(ranges: RangeInput<'_>, span: Span, change: InstantChange) -> Result<Block, EvalError> {
    let kernel = FloatKernel::InstantChange(change);
    ranges.map(span, Some(kernel), |annotator, _, window| instant_change(window, change, annotator))
}

fn pair_counts(
    ranges: RangeInput<'_>,
    span: Span,
    predicate: fn(WindowSample<'_>, WindowSample<'_>) -> bool,
) -> Result<Block, EvalError> {
    let extension = ranges.windows.extension;
    ranges.map(span, None, |_, _, window| count_pairs(window, extension, predicate).map(SampleValue::Float))
}

/// Evaluates a function that reduces either floats or histograms, but not a mix of both.
fn folds(
    ranges: RangeInput<'_>,
    span: Span,
    of_floats: Fold,
    of_histograms: HistogramFold,
) -> Result<Block, EvalError> {
    ranges.map(span, Some(FloatKernel::Fold(of_floats)), |annotator, _, window| {
        let histograms = window.histograms.values;
        if histograms.is_empty() {
            return Some(SampleValue::Float(of_floats.of(window.values)));
        }
        if !window.values.is_empty() {
            annotator.mixed_types();
            return None;
        }

        let mut hints = HintTracker::default();
        histograms.iter().for_each(|histogram| hints.observe(histogram));
        match of_histograms(histograms, &mut hints) {
            Ok(result) => {
                hints.annotate(annotator);
                Some(SampleValue::Histogram(Arc::new(result)))
            }
            Err(IncompatibleSchemas) => {
                annotator.mixed_schemas();
                None
            }
        }
    })
}

fn extremes(ranges: RangeInput<'_>, span: Span, fold: Fold) -> Result<Block, EvalError> {
    map_floats(ranges, span, Some(FloatKernel::Fold(fold)), &mut |_, window| Some(fold.of(window.values)))
}

/// Evaluates a function that uses only floats. If a window also has histograms, an annotation reports that they
/// were ignored.
fn map_floats(
    ranges: RangeInput<'_>,
    span: Span,
    kernel: Option<FloatKernel>,
    function: &mut dyn FnMut(usize, Window<'_>) -> Option<f64>,
) -> Result<Block, EvalError> {
    ranges.map(span, kernel, |annotator, step, window| {
        if window.values.is_empty() {
            return None;
        }
        if !window.histograms.is_empty() {
            annotator.ignored_histograms();
        }
        function(step, window).map(SampleValue::Float)
    })
}

/// Evaluates `double_exponential_smoothing`.
fn smoothed_levels(
    ranges: RangeInput<'_>,
    span: Span,
    smoothing: &[f64],
    trend: &[f64],
) -> Result<Block, EvalError> {
    let valid = |factor: f64| !(factor <= 0.0 || factor >= 1.0);
    let mut invalid = None;
    let block = ranges.map(span, None, |annotator, step, window| {
        let (smoothing, trend) = (smoothing[step], trend[step]);
        if !valid(smoothing) {
            invalid = Some(format!("invalid smoothing factor. Expected: 0 < sf < 1, got: {smoothing:.6}"));
        } else if !valid(trend) {
            invalid = Some(format!("invalid trend factor. Expected: 0 < tf < 1, got: {trend:.6}"));
        }
        if !window.values.is_empty() && !window.histograms.is_empty() {
            annotator.ignored_histograms();
        }
        double_exponential_smoothing(window, smoothing, trend).map(SampleValue::Float)
    })?;
    invalid.map_or(Ok(block), |text| Err(EvalError::Execution(text)))
}

/// Reduces one or more histograms to one.
type HistogramFold = fn(&[Arc<Histogram>], &mut HintTracker) -> Result<Histogram, IncompatibleSchemas>;

fn sum_histograms(
    histograms: &[Arc<Histogram>],
    hints: &mut HintTracker,
) -> Result<Histogram, IncompatibleSchemas> {
    let mut sum = HistogramSum::from(&*histograms[0]);
    for histogram in &histograms[1..] {
        hints.record_addition(sum.add(histogram)?);
    }
    Ok(sum.finish())
}

fn average_histograms(
    histograms: &[Arc<Histogram>],
    hints: &mut HintTracker,
) -> Result<Histogram, IncompatibleSchemas> {
    let mut mean = HistogramMean::new(&histograms[0]);
    for histogram in &histograms[1..] {
        hints.record_addition(mean.add(histogram)?);
    }
    Ok(mean.finish())
}

/// Rejects `anchored` and `smoothed` arguments of functions that cannot interpret the samples outside the
/// range, with Prometheus's message.
fn check_extension(call: &Call, arg: &Expr) -> Result<(), EvalError> {
    let ExprKind::MatrixSelector(matrix) = &arg.without_parens().kind else {
        return Ok(());
    };
    let Some(extension) = matrix.selector.extension else {
        return Ok(());
    };
    use FunctionId::{Changes, Delta, Increase, Rate, Resets};
    let (safe, names): (&[FunctionId], _) = match extension {
        Extension::Anchored => {
            (&[Changes, Delta, Increase, Rate, Resets], "changes, delta, increase, rate, resets")
        }
        Extension::Smoothed => (&[Delta, Increase, Rate], "delta, increase, rate"),
    };
    if safe.contains(&call.function.id) {
        return Ok(());
    }
    Err(EvalError::Execution(format!(
        "{} modifier can only be used with: {names} - not with {}",
        extension.name(),
        call.function.name
    )))
}
