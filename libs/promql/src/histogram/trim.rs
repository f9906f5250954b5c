//! The trim operators `</` and `>/`, which keep the part of a histogram below or above a bound.
//!
//! Buckets on the kept side are unchanged, the bucket that contains the bound is split by interpolation, and
//! the others are removed. If anything was removed, the count and sum are re-estimated from the remaining
//! buckets. Source: `TrimBuckets` in `float_histogram.go`.

use saturn_model::Histogram;

use crate::histogram::HistogramBucket;
use crate::histogram::buckets::{Side, side_buckets, zero_bucket};

/// The side of the bound to keep.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum KeepSide {
    /// Below the bound: `</`.
    Below,
    /// Above the bound: `>/`.
    Above,
}

/// Returns a histogram with only the observations on one side of `bound`.
pub(crate) fn trimmed(histogram: &Histogram, bound: f64, keep: KeepSide) -> Histogram {
    let mut result = histogram.clone();
    let (mut count, mut sum, mut changed) = (0.0, 0.0, false);
    let scale = if histogram.uses_custom_buckets() { Scale::Linear } else { Scale::Exponential };
    for side in [Side::Positive, Side::Negative] {
        let parts: Vec<(f64, f64)> = side_buckets(histogram, side)
            .map(|bucket| kept_part(bucket, bound, keep, Shape { side, scale }))
            .collect();
        let buckets = if side == Side::Positive { &mut result.positive } else { &mut result.negative };
        for (bucket, (left, middle)) in buckets.counts_mut().iter_mut().zip(parts) {
            if *bucket == 0.0 {
                continue;
            }
            if left != 0.0 {
                count += left;
                sum += middle * left;
            }
            changed |= *bucket != left;
            *bucket = left;
        }
    }
    if histogram.zero_count > 0.0 {
        let (left, middle) = kept_part_of_zero_bucket(histogram, bound, keep);
        changed |= histogram.zero_count != left;
        result.zero_count = left;
        count += left;
        sum += middle * left;
    }
    if changed {
        result.count = count;
        result.sum = sum;
        result.compact();
    }
    result
}

/// The assumed distribution of observations within a bucket.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Scale {
    Linear,
    Exponential,
}

#[derive(Clone, Copy, Debug)]
struct Shape {
    side: Side,
    scale: Scale,
}

/// Returns the number of a bucket's observations that are kept, and their assumed value.
fn kept_part(bucket: HistogramBucket, bound: f64, keep: KeepSide, shape: Shape) -> (f64, f64) {
    let HistogramBucket { lower, upper, count, .. } = bucket;
    let (all, some) = match keep {
        KeepSide::Below => (upper <= bound, lower < bound),
        KeepSide::Above => (lower >= bound, upper > bound),
    };
    if all {
        return (count, middle(lower, upper, shape));
    }
    if !some {
        return (0.0, 0.0);
    }
    if lower == f64::NEG_INFINITY || upper == f64::INFINITY {
        return kept_part_of_infinite_bucket(bucket, bound, keep);
    }
    let below = count * fraction_below(lower, upper, bound, shape);
    match keep {
        KeepSide::Below => (below, middle(lower, bound, shape)),
        KeepSide::Above => (count - below, middle(bound, upper, shape)),
    }
}

fn fraction_below(lower: f64, upper: f64, bound: f64, shape: Shape) -> f64 {
    if shape.scale == Scale::Linear {
        return (bound - lower) / (upper - lower);
    }
    let [lower, upper, bound] = [lower, upper, bound].map(|value| value.abs().log2());
    match shape.side {
        Side::Positive => (bound - lower) / (upper - lower),
        Side::Negative => 1.0 - (bound - upper) / (lower - upper),
    }
}

/// The assumed value of the observations between two bounds.
fn middle(lower: f64, upper: f64, shape: Shape) -> f64 {
    match (lower.is_infinite(), upper.is_infinite()) {
        (true, true) => 0.0,
        (true, false) if upper > 0.0 => upper / 2.0,
        (true, false) => upper,
        (false, true) => lower,
        (false, false) if shape.scale == Scale::Linear => (lower + upper) / 2.0,
        (false, false) => {
            let magnitude = (lower * upper).abs().sqrt();
            if shape.side == Side::Positive { magnitude } else { -magnitude }
        }
    }
}

/// Trims a bucket with an infinite bound. Its distribution is unknown, but a first bucket with a positive
/// upper bound is assumed to start at zero, as in classic histograms.
fn kept_part_of_infinite_bucket(bucket: HistogramBucket, bound: f64, keep: KeepSide) -> (f64, f64) {
    let HistogramBucket { lower, upper, count, .. } = bucket;
    if lower == f64::NEG_INFINITY {
        let from_zero = upper > 0.0 && upper.is_finite();
        return match keep {
            KeepSide::Below if bound > 0.0 && from_zero => (count * bound / upper, bound / 2.0),
            KeepSide::Below if upper <= 0.0 => (count, bound),
            KeepSide::Above if bound == f64::NEG_INFINITY => (count, 0.0),
            KeepSide::Above if bound >= 0.0 && from_zero => {
                (count * (1.0 - bound / upper), (bound + upper) / 2.0)
            }
            _ => (0.0, 0.0),
        };
    }
    match keep {
        KeepSide::Above if bound >= lower => (count, bound),
        _ => (0.0, 0.0),
    }
}

fn kept_part_of_zero_bucket(histogram: &Histogram, bound: f64, keep: KeepSide) -> (f64, f64) {
    let has_any = |side| side_buckets(histogram, side).any(|bucket| bucket.count != 0.0);
    let HistogramBucket { mut lower, mut upper, count, .. } = zero_bucket(histogram);
    match (has_any(Side::Negative), has_any(Side::Positive)) {
        (true, false) => upper = 0.0,
        (false, true) => lower = 0.0,
        _ => {}
    }
    let whole = (count, (lower + upper) / 2.0);
    match keep {
        KeepSide::Below if bound <= lower => (0.0, 0.0),
        KeepSide::Below if bound >= upper => whole,
        KeepSide::Below => (count * (bound - lower) / (upper - lower), (lower + bound) / 2.0),
        KeepSide::Above if bound <= lower => whole,
        KeepSide::Above if bound >= upper => (0.0, 0.0),
        KeepSide::Above => (count * (upper - bound) / (upper - lower), (bound + upper) / 2.0),
    }
}
