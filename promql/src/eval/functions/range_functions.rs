//! Dispatches range vector functions: selects the samples of each window that a function uses, and adds
//! annotations about the others.
//!
//! Source: Prometheus's `functions.go`.

use std::sync::Arc;

use saturn_model::Histogram;

use crate::ast::{Call, Expr, ExprKind, Extension};
use crate::error::EvalError;
use crate::eval::base::annotator::Annotator;
use crate::eval::base::block::{Block, SeriesName};
use crate::eval::base::grid::Grid;
use crate::eval::base::names::Duplicates;
use crate::eval::base::numerics::{mean, means, quantile, sums};
use crate::eval::base::params::SampleValue;
use crate::eval::base::window::{Fold, RangeInput, Window, WindowSample, metric_name};
use crate::eval::engine::Evaluator;
use crate::eval::functions::extended::extended_change;
use crate::eval::functions::extrapolate::{ChangeFunction, extrapolated_change, plain_change};
use crate::eval::functions::histogram_change::{InstantChange, instant_change};
use crate::eval::functions::histogram_mean::{HintTracker, HistogramMean};
use crate::eval::functions::over_time::{
    count_pairs, double_exponential_smoothing, float_function, is_change, is_reset, predict_linear,
    sample_function, sum,
};
use crate::functions::FunctionId;
use crate::histogram::{HistogramSum, IncompatibleSchemas};
use crate::span::Span;

/// Metric name suffixes that indicate a counter.
const COUNTER_SUFFIXES: [&str; 4] = ["_total", "_sum", "_count", "_bucket"];

impl Evaluator<'_> {
    /// Evaluates the call if it is a range vector function, and returns `None` otherwise.
    pub(crate) fn range_call(&self, call: &Call, grid: &Grid) -> Result<Option<Block>, EvalError> {
        let (id, args) = (call.function.id, call.args.as_slice());
        args.iter().try_for_each(|arg| check_extension(call, arg))?;
        let block = match id {
            FunctionId::Rate => self.change_call(ChangeFunction::Rate, (id, &args[0]), grid)?,
            FunctionId::Increase => self.change_call(ChangeFunction::Increase, (id, &args[0]), grid)?,
            FunctionId::Delta => self.change_call(ChangeFunction::Delta, (id, &args[0]), grid)?,
            FunctionId::Irate => self.instant_change_call(InstantChange::Rate, (id, &args[0]), grid)?,
            FunctionId::Idelta => self.instant_change_call(InstantChange::Delta, (id, &args[0]), grid)?,
            FunctionId::Changes => self.count_call((id, &args[0]), grid, is_change)?,
            FunctionId::Resets => self.count_call((id, &args[0]), grid, is_reset)?,
            FunctionId::SumOverTime => self.fold_call((id, &args[0]), grid, SUM, sum_histograms)?,
            FunctionId::AvgOverTime => self.fold_call((id, &args[0]), grid, MEAN, average_histograms)?,
            FunctionId::QuantileOverTime => self.quantile_over_time(args, grid)?,
            FunctionId::PredictLinear => self.predict_linear(args, grid)?,
            FunctionId::DoubleExponentialSmoothing => self.double_exponential_smoothing(args, grid)?,
            FunctionId::AbsentOverTime => return self.absent_over_time(&args[0], grid).map(Some),
            _ => match (float_function(id), sample_function(id)) {
                (Some(function), _) => {
                    let ranges = self.ranges((Some(id), &args[0]), grid)?;
                    self.map_floats(&ranges, args[0].span, grid, |_, _, window| function(window))?
                }
                (None, Some(function)) => {
                    let ranges = self.ranges((Some(id), &args[0]), grid)?;
                    ranges.map_windows(self, grid, |_, _, _, window| function(window))?
                }
                (None, None) => return Ok(None),
            },
        };
        match id {
            FunctionId::FirstOverTime | FunctionId::LastOverTime => Ok(Some(block)),
            _ => self.drop_names(block, Duplicates::Reject).map(Some),
        }
    }

    fn annotator_for<'a>(&'a self, name: &'a SeriesName, span: Span) -> Annotator<'a> {
        Annotator { evaluator: self, metric: metric_name(name), span }
    }

    fn change_call(
        &self,
        change: ChangeFunction,
        (id, arg): (FunctionId, &Expr),
        grid: &Grid,
    ) -> Result<Block, EvalError> {
        let ranges = self.ranges((Some(id), arg), grid)?;
        let block = ranges.map_windows_with(self, grid, |own, cache, name, window| {
            if window.is_plain() && ranges.extension.is_none() {
                return plain_change(window, change, cache).map(SampleValue::Float);
            }
            let annotator = own.annotator_for(name, arg.span);
            match ranges.extension {
                None => extrapolated_change(window, change, &annotator),
                Some(extension) => extended_change(window, extension, change, &annotator),
            }
        })?;
        if change.is_counter() {
            for (name, _) in block.rows().filter(|(_, row)| row.floats().next().is_some()) {
                self.check_counter_name(metric_name(name), arg.span);
            }
        }
        Ok(block)
    }

    /// Adds an info annotation if the metric name does not look like a counter's.
    pub(crate) fn check_counter_name(&self, metric: &str, span: Span) {
        let counter = COUNTER_SUFFIXES.iter().any(|suffix| metric.ends_with(suffix));
        if !metric.is_empty() && !counter {
            Annotator { evaluator: self, metric, span }.possible_non_counter();
        }
    }

    fn instant_change_call(
        &self,
        change: InstantChange,
        (id, arg): (FunctionId, &Expr),
        grid: &Grid,
    ) -> Result<Block, EvalError> {
        let ranges = self.ranges((Some(id), arg), grid)?;
        ranges.map_windows(self, grid, |own, name, _, window| {
            instant_change(window, change, &own.annotator_for(name, arg.span))
        })
    }

    fn count_call(
        &self,
        (id, arg): (FunctionId, &Expr),
        grid: &Grid,
        predicate: fn(WindowSample<'_>, WindowSample<'_>) -> bool,
    ) -> Result<Block, EvalError> {
        let ranges = self.ranges((Some(id), arg), grid)?;
        ranges.map_windows(self, grid, |_, _, _, window| {
            count_pairs(window, ranges.extension, predicate).map(SampleValue::Float)
        })
    }

    /// Evaluates a function that reduces either floats or histograms, but not a mix of both.
    fn fold_call(
        &self,
        (id, arg): (FunctionId, &Expr),
        grid: &Grid,
        of_floats: Fold,
        of_histograms: HistogramFold,
    ) -> Result<Block, EvalError> {
        let ranges = self.ranges((Some(id), arg), grid)?;
        ranges.fold_windows(self, grid, of_floats, |own, name, window| {
            let histograms = window.histograms.values;
            let annotator = own.annotator_for(name, arg.span);
            if !window.values.is_empty() {
                annotator.mixed_types();
                return None;
            }
            let mut hints = HintTracker::default();
            histograms.iter().for_each(|histogram| hints.observe(histogram));
            match of_histograms(histograms, &mut hints) {
                Ok(result) => {
                    hints.annotate(&annotator);
                    Some(SampleValue::Histogram(Arc::new(result)))
                }
                Err(IncompatibleSchemas) => {
                    annotator.mixed_schemas();
                    None
                }
            }
        })
    }

    /// Evaluates a function that uses only floats. If a window also has histograms, an annotation reports
    /// that they were ignored.
    fn map_floats(
        &self,
        ranges: &RangeInput,
        span: Span,
        grid: &Grid,
        function: impl Fn(&Evaluator<'_>, usize, Window<'_>) -> Option<f64> + Sync,
    ) -> Result<Block, EvalError> {
        ranges.map_windows(self, grid, |own, name, step, window| {
            if window.values.is_empty() {
                return None;
            }
            if !window.histograms.is_empty() {
                own.annotator_for(name, span).ignored_histograms();
            }
            function(own, step, window).map(SampleValue::Float)
        })
    }

    fn quantile_over_time(&self, args: &[Expr], grid: &Grid) -> Result<Block, EvalError> {
        let phis = self.scalar(&args[0], grid)?;
        let ranges = self.ranges((Some(FunctionId::QuantileOverTime), &args[1]), grid)?;
        // As in Prometheus, all annotations point at the quantile argument.
        self.map_floats(&ranges, args[0].span, grid, |own, step, window| {
            own.warn_invalid_quantiles(&phis[step..=step], args[0].span);
            Some(quantile(phis[step], &mut window.values.to_vec()))
        })
    }

    fn predict_linear(&self, args: &[Expr], grid: &Grid) -> Result<Block, EvalError> {
        let seconds = self.scalar(&args[1], grid)?;
        let ranges = self.ranges((Some(FunctionId::PredictLinear), &args[0]), grid)?;
        self.map_floats(&ranges, args[0].span, grid, |_, step, window| predict_linear(window, seconds[step]))
    }

    fn double_exponential_smoothing(&self, args: &[Expr], grid: &Grid) -> Result<Block, EvalError> {
        let smoothing = self.scalar(&args[1], grid)?;
        let trend = self.scalar(&args[2], grid)?;
        let ranges = self.ranges((Some(FunctionId::DoubleExponentialSmoothing), &args[0]), grid)?;
        let valid = |factor: f64| !(factor <= 0.0 || factor >= 1.0);
        let mut invalid = None;
        let block = ranges.map_windows_in_order(self, grid, |name, step, window| {
            let (smoothing, trend) = (smoothing[step], trend[step]);
            if !valid(smoothing) {
                invalid =
                    Some(format!("invalid smoothing factor. Expected: 0 < sf < 1, got: {smoothing:.6}"));
            } else if !valid(trend) {
                invalid = Some(format!("invalid trend factor. Expected: 0 < tf < 1, got: {trend:.6}"));
            }
            if !window.values.is_empty() && !window.histograms.is_empty() {
                self.annotator_for(name, args[0].span).ignored_histograms();
            }
            double_exponential_smoothing(window, smoothing, trend).map(SampleValue::Float)
        })?;
        invalid.map_or(Ok(block), |text| Err(EvalError::Execution(text)))
    }
}

pub(crate) const SUM: Fold = Fold { several: |windows| sums(windows, sum), one: sum };
pub(crate) const MEAN: Fold = Fold { several: means, one: mean };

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
