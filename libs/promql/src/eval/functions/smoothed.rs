//! Interpolation between samples, for `smoothed` selectors.
//!
//! Source: `interpolate`, `interpolateHistograms` and `smoothSeries` of Prometheus's engine.

use std::sync::Arc;

use saturn_model::{Histogram, SeriesColumns};

use crate::eval::base::annotator::Annotator;
use crate::eval::base::params::SampleValue;
use crate::eval::functions::histogram_change::is_gauge;
use crate::go_compat::to_float;
use crate::histogram::{HistogramSum, detect_reset, multiplied};

/// How to interpolate a decrease. For a counter, it is a reset after which counting restarts from zero.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum MetricKind {
    Counter,
    Gauge,
}

/// The relative position of `time` between two timestamps.
fn fraction(times: (i64, i64), time: i64) -> f64 {
    to_float(time - times.0) / to_float(times.1 - times.0)
}

/// Interpolates linearly between two samples.
pub(crate) fn interpolate(times: (i64, i64), values: (f64, f64), time: i64, kind: MetricKind) -> f64 {
    let (before, after) = values;
    let before = if kind == MetricKind::Counter && after < before { 0.0 } else { before };
    before + (after - before) * fraction(times, time)
}

/// Interpolates linearly between two histograms.
pub(crate) fn interpolate_histograms(
    times: (i64, i64),
    values: (&Histogram, &Histogram),
    time: i64,
    kind: MetricKind,
    annotator: &Annotator<'_>,
) -> Option<Histogram> {
    let (before, after) = values;
    if time == times.0 {
        return Some(before.clone());
    }
    if time == times.1 {
        return Some(after.clone());
    }
    let fraction = fraction(times, time);
    if kind == MetricKind::Counter && detect_reset(after, before) {
        return Some(multiplied(after.clone(), fraction));
    }
    let mut result = HistogramSum::from(after);
    annotator.subtract(&mut result, before)?;
    result.scale(fraction);
    annotator.add(&mut result, before)?;
    Some(result.finish())
}

/// The value of a `smoothed` instant selector: the sample at `time`, or else the interpolation between its
/// neighbours, or else the previous sample. A previous sample is required, and all samples must be within the
/// lookback.
pub(crate) fn smooth(
    series: &SeriesColumns,
    time: i64,
    lookback_ms: i64,
    annotator: &Annotator<'_>,
) -> Option<SampleValue> {
    let (after, until) = (time.saturating_sub(lookback_ms), time.saturating_add(lookback_ms));
    let within = |timestamps: &[i64]| {
        let first = timestamps.partition_point(|t| *t <= after);
        (first, timestamps.partition_point(|t| *t <= until).max(first))
    };
    let floats = within(&series.timestamps);
    let histograms = within(&series.histograms.timestamps);
    match (floats.0 < floats.1, histograms.0 < histograms.1) {
        (true, true) => {
            annotator.mixed_types();
            None
        }
        (true, false) => {
            let (times, values) = (&series.timestamps, &series.values);
            let next = times.partition_point(|t| *t <= time);
            let before = next.checked_sub(1).filter(|index| *index >= floats.0)?;
            if times[before] == time || next >= floats.1 {
                return Some(SampleValue::Float(values[before]));
            }
            let (times, values) = ((times[before], times[next]), (values[before], values[next]));
            Some(SampleValue::Float(interpolate(times, values, time, MetricKind::Gauge)))
        }
        (false, true) => {
            let (times, values) = (&series.histograms.timestamps, &series.histograms.values);
            let next = times.partition_point(|t| *t <= time);
            let before = next.checked_sub(1).filter(|index| *index >= histograms.0)?;
            if times[before] == time || next >= histograms.1 {
                return Some(SampleValue::Histogram(Arc::clone(&values[before])));
            }
            if values[before].uses_custom_buckets() != values[next].uses_custom_buckets() {
                annotator.mixed_schemas();
                return None;
            }
            let kind = if is_gauge(&values[next]) { MetricKind::Gauge } else { MetricKind::Counter };
            let (times, values) = ((times[before], times[next]), (&*values[before], &*values[next]));
            interpolate_histograms(times, values, time, kind, annotator)
                .map(|result| SampleValue::Histogram(Arc::new(result)))
        }
        (false, false) => None,
    }
}
