//! Functions that reduce one window to a value: float arithmetic, and functions that only use timestamps and
//! sample types.
//!
//! Source: the `..._over_time` family and related functions in Prometheus's `functions.go`.

use crate::ast::Extension;
use crate::eval::base::numerics::{KahanSum, linear_regression, quantile, variance};
use crate::eval::base::params::SampleValue;
use crate::eval::base::row::Cell;
use crate::eval::base::window::{Window, WindowSample};
use crate::eval::functions::start_timestamps::started_between;
use crate::functions::FunctionId;
use crate::go_compat::{count_to_float, to_float};
use crate::histogram::{detect_reset, same_data};

/// A function of the floats in a window. The window has at least one float.
pub(crate) type FloatFunction = fn(Window<'_>) -> Option<f64>;

/// Returns the implementation of `id` if it uses only floats.
pub(crate) fn float_function(id: FunctionId) -> Option<FloatFunction> {
    Some(match id {
        FunctionId::Deriv => deriv,
        FunctionId::MadOverTime => |w| Some(median_absolute_deviation(w.values)),
        FunctionId::StddevOverTime => |w| Some(variance(w.values).sqrt()),
        FunctionId::StdvarOverTime => |w| Some(variance(w.values)),
        FunctionId::TsOfMaxOverTime => |w| time_of(w, |value, best| value >= best),
        FunctionId::TsOfMinOverTime => |w| time_of(w, |value, best| value <= best),
        _ => return None,
    })
}

/// A function of all samples in a window, both floats and histograms.
pub(crate) type SampleFunction = fn(Window<'_>) -> Option<SampleValue>;

/// Returns the implementation of `id` if it accepts both floats and histograms.
pub(crate) fn sample_function(id: FunctionId) -> Option<SampleFunction> {
    Some(match id {
        FunctionId::CountOverTime => |w| {
            let count = w.values.len() + w.histograms.count();
            Some(SampleValue::Float(count_to_float(count)))
        },
        FunctionId::FirstOverTime => |w| w.samples().next().map(|sample| sample.cell.into()),
        FunctionId::LastOverTime => |w| w.last().map(|sample| sample.cell.into()),
        FunctionId::PresentOverTime => |_| Some(SampleValue::Float(1.0)),
        FunctionId::TsOfFirstOverTime => |w| w.samples().next().map(seconds_of),
        FunctionId::TsOfLastOverTime => |w| w.last().map(seconds_of),
        _ => return None,
    })
}

fn seconds_of(sample: WindowSample<'_>) -> SampleValue {
    SampleValue::Float(to_float(sample.timestamp) / 1000.0)
}

/// `sum_over_time` of floats.
pub(crate) fn sum(values: &[f64]) -> f64 {
    let mut sum = KahanSum::default();
    values.iter().for_each(|value| sum.add(*value));
    sum.total()
}

/// `max_over_time` of floats.
pub(crate) fn max(values: &[f64]) -> f64 {
    values.iter().copied().fold(f64::NAN, larger)
}

/// `min_over_time` of floats.
pub(crate) fn min(values: &[f64]) -> f64 {
    values.iter().copied().fold(f64::NAN, smaller)
}

/// The larger of two values, ignoring NaN.
#[inline]
pub(crate) fn larger(best: f64, value: f64) -> f64 {
    if (value > best) | best.is_nan() { value } else { best }
}

/// The smaller of two values, ignoring NaN.
#[inline]
pub(crate) fn smaller(best: f64, value: f64) -> f64 {
    if (value < best) | best.is_nan() { value } else { best }
}

/// Whether two floats differ. Two NaNs are equal.
pub(crate) fn differ(a: f64, b: f64) -> bool {
    a != b && !(a.is_nan() && b.is_nan())
}

/// Whether the value changed between two samples. NaN to NaN is not a change, and a switch between float and
/// histogram is.
pub(crate) fn is_change(before: WindowSample<'_>, current: WindowSample<'_>) -> bool {
    match (before.cell, current.cell) {
        (Cell::Float(a), Cell::Float(b)) => differ(a, b),
        (Cell::Histogram(a), Cell::Histogram(b)) => !same_data(a, b),
        _ => true,
    }
}

/// Whether a counter was reset between two samples. A switch between float and histogram counts as a reset.
pub(crate) fn is_reset(before: WindowSample<'_>, current: WindowSample<'_>) -> bool {
    match (before.cell, current.cell) {
        (Cell::Float(a), Cell::Float(b)) => b < a || started_between(before, current),
        (Cell::Histogram(a), Cell::Histogram(b)) => started_between(before, current) || detect_reset(b, a),
        _ => true,
    }
}

/// Counts the consecutive pairs of samples that satisfy `predicate`. An anchored range includes the last
/// sample before it, but needs at least one sample inside it.
pub(crate) fn count_pairs(
    window: Window<'_>,
    extension: Option<Extension>,
    predicate: fn(WindowSample<'_>, WindowSample<'_>) -> bool,
) -> Option<f64> {
    let mut before: Option<WindowSample<'_>> = None;
    let (mut count, mut any_in_range) = (0, extension.is_none());
    for sample in window.samples() {
        if sample.timestamp <= window.start {
            before = Some(sample);
            continue;
        }
        any_in_range = true;
        count += usize::from(before.is_some_and(|before| predicate(before, sample)));
        before = Some(sample);
    }
    any_in_range.then(|| count_to_float(count))
}

fn median_absolute_deviation(values: &[f64]) -> f64 {
    if values.iter().any(|value| value.is_nan()) {
        return f64::NAN;
    }
    let mut values = values.to_vec();
    let median = quantile(0.5, &mut values);
    values.iter_mut().for_each(|value| *value = (*value - median).abs());
    quantile(0.5, &mut values)
}

/// The time in seconds of the last sample that holds the extreme value according to `as_good`.
fn time_of(window: Window<'_>, as_good: fn(f64, f64) -> bool) -> Option<f64> {
    let mut samples = window.timestamps.iter().zip(window.values);
    let mut best = samples.next()?;
    for sample in samples {
        if as_good(*sample.1, *best.1) || best.1.is_nan() {
            best = sample;
        }
    }
    Some(to_float(*best.0) / 1000.0)
}

fn deriv(window: Window<'_>) -> Option<f64> {
    if window.values.len() < 2 {
        return None;
    }
    // Time is measured from the first sample, because large timestamps would lose precision.
    Some(linear_regression(window.timestamps, window.values, window.timestamps[0]).0)
}

/// Predicts the value `seconds` after the step, by linear regression over the window.
pub(crate) fn predict_linear(window: Window<'_>, seconds: f64) -> Option<f64> {
    if window.values.len() < 2 {
        return None;
    }
    let (slope, intercept) = linear_regression(window.timestamps, window.values, window.time);
    Some(slope * seconds + intercept)
}

/// Holt's linear method. `smoothing` is the factor for the level, and `trend` the factor for the slope.
pub(crate) fn double_exponential_smoothing(window: Window<'_>, smoothing: f64, trend: f64) -> Option<f64> {
    let [first, second, ..] = window.values else {
        return None;
    };
    let (mut before, mut level, mut slope) = (0.0, *first, second - first);
    for (i, value) in window.values[1..].iter().enumerate() {
        if i > 0 {
            slope = trend * (level - before) + (1.0 - trend) * slope;
        }
        let next = smoothing * value + (1.0 - smoothing) * (level + slope);
        (before, level) = (level, next);
    }
    Some(level)
}
