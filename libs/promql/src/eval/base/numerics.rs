//! Statistics with compensated summation: means, variances, quantiles and regressions.
//!
//! Source: Prometheus's `functions.go` and `quantile.go`.

use crate::go_compat::{count_to_float, to_integer};
pub(crate) use crate::kahan::KahanSum;
use serde::{Deserialize, Serialize};

/// A running mean that switches to incremental computation if the sum would overflow.
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
pub(crate) struct Mean {
    count: f64,
    sum: KahanSum,
    /// Whether `sum` holds the running mean instead of the sum.
    incremental: bool,
}

impl Mean {
    /// Adds `value`.
    #[inline]
    pub(crate) fn add(&mut self, value: f64) {
        self.count += 1.0;
        if self.count == 1.0 {
            self.sum = KahanSum::new(value);
            return;
        }
        if !self.incremental {
            let sum = self.sum.plus(value);
            if !sum.sum.is_infinite() {
                self.sum = sum;
                return;
            }
            self.incremental = true;
            self.sum.sum /= self.count - 1.0;
            self.sum.compensation /= self.count - 1.0;
        }
        let kept = (self.count - 1.0) / self.count;
        let scaled = KahanSum { sum: kept * self.sum.sum, compensation: kept * self.sum.compensation };
        self.sum = scaled.plus(value / self.count);
    }

    /// Combines two running means.
    pub(crate) fn combined(self, other: Self) -> Self {
        if self.count == 0.0 || other.count == 0.0 {
            return if self.count == 0.0 { other } else { self };
        }
        let count = self.count + other.count;
        if !self.incremental && !other.incremental {
            let sum = self.sum.combined(other.sum);
            if !sum.sum.is_infinite() {
                return Self { count, sum, incremental: false };
            }
        }
        let part = |mean: Self| {
            let share = if mean.incremental { mean.count / count } else { 1.0 / count };
            KahanSum { sum: mean.sum.sum * share, compensation: mean.sum.compensation * share }
        };
        Self { count, sum: part(self).combined(part(other)), incremental: true }
    }

    /// The mean; NaN without values.
    pub(crate) fn mean(self) -> f64 {
        if self.incremental {
            self.sum.sum + self.sum.compensation
        } else {
            self.sum.sum / self.count + self.sum.compensation / self.count
        }
    }
}

impl Mean {
    /// The mean, computed so that it does not depend on the order of the values. [`Mean::mean`] rounds twice,
    /// as Prometheus does.
    pub(crate) fn order_independent(self) -> f64 {
        if self.incremental { self.mean() } else { self.sum.corrected() / self.count }
    }
}

/// The arithmetic mean of values.
pub(crate) fn mean(values: &[f64]) -> f64 {
    let mut mean = Mean::default();
    values.iter().for_each(|value| mean.add(*value));
    mean.mean()
}

/// The population variance of values: Welford's method on Kahan sums.
pub(crate) fn variance(values: &[f64]) -> f64 {
    let (mut mean, mut squares) = (KahanSum::default(), KahanSum::default());
    for (i, value) in values.iter().enumerate() {
        let delta = value - (mean.sum + mean.compensation);
        mean.add(delta / count_to_float(i + 1));
        squares.add(delta * (value - (mean.sum + mean.compensation)));
    }
    squares.corrected() / count_to_float(values.len())
}

/// The `phi`-quantile by linear interpolation; reorders `values`. NaN is the smallest value.
pub(crate) fn quantile(phi: f64, values: &mut [f64]) -> f64 {
    if values.is_empty() || phi.is_nan() {
        return f64::NAN;
    }
    if phi < 0.0 {
        return f64::NEG_INFINITY;
    }
    if phi > 1.0 {
        return f64::INFINITY;
    }

    let rank = phi * count_to_float(values.len() - 1);
    let (_, lower, above) = values.select_nth_unstable_by(to_index(rank.floor()), nan_first);
    let upper = above.iter().copied().min_by(nan_first).unwrap_or(*lower);
    interpolate_rank(rank, *lower, upper)
}

/// [`quantile`] of values that each occur as often as their count says. At least one must occur.
pub(crate) fn weighted_quantile(phi: f64, values: &mut [(f64, u32)]) -> f64 {
    if !(0.0..=1.0).contains(&phi) {
        return quantile(phi, &mut [0.0]);
    }

    values.sort_unstable_by(|a, b| nan_first(&a.0, &b.0));
    let value_at = |position: usize| {
        let mut passed = 0;
        values.iter().find_map(|(value, count)| {
            passed += *count as usize;
            (passed > position).then_some(*value)
        })
    };

    let total: usize = values.iter().map(|(_, count)| *count as usize).sum();
    let rank = phi * count_to_float(total - 1);
    let lower = value_at(to_index(rank.floor())).unwrap_or(f64::NAN);
    let upper = value_at(to_index(rank.floor()) + 1).unwrap_or(lower);
    interpolate_rank(rank, lower, upper)
}

fn nan_first(a: &f64, b: &f64) -> std::cmp::Ordering {
    b.is_nan().cmp(&a.is_nan()).then_with(|| a.total_cmp(b))
}

fn interpolate_rank(rank: f64, lower: f64, upper: f64) -> f64 {
    let weight = rank - rank.floor();
    lower * (1.0 - weight) + upper * weight
}

/// Converts a non-negative integral float to an index.
fn to_index(value: f64) -> usize {
    usize::try_from(to_integer(value)).unwrap_or(0)
}

/// Slope and intercept of the least-squares line, with time counted in seconds from `origin`.
pub(crate) fn linear_regression(timestamps: &[i64], values: &[f64], origin: i64) -> (f64, f64) {
    let first = values[0];
    if values.iter().all(|value| *value == first) {
        return if first.is_infinite() { (f64::NAN, f64::NAN) } else { (0.0, first) };
    }
    let n = count_to_float(values.len());
    let (mut x_sum, mut y_sum) = (KahanSum::default(), KahanSum::default());
    let (mut xy_sum, mut xx_sum) = (KahanSum::default(), KahanSum::default());
    for (timestamp, y) in timestamps.iter().zip(values) {
        let x = crate::go_compat::to_float(timestamp - origin) / 1e3;
        x_sum.add(x);
        y_sum.add(*y);
        xy_sum.add(x * y);
        xx_sum.add(x * x);
    }
    let (x, y) = (x_sum.corrected(), y_sum.corrected());
    let covariance = xy_sum.corrected() - x * y / n;
    let x_variance = xx_sum.corrected() - x * x / n;
    let slope = covariance / x_variance;
    (slope, y / n - slope * x / n)
}

/// Whether two floats are equal within a relative `tolerance` (Prometheus's `util/almost`).
pub(crate) fn almost_equal(a: f64, b: f64, tolerance: f64) -> bool {
    if a.is_nan() && b.is_nan() || a == b {
        return true;
    }
    let (sum, difference) = (a.abs() + b.abs(), (a - b).abs());
    if a == 0.0 || b == 0.0 || sum < f64::MIN_POSITIVE {
        return difference < tolerance * f64::MIN_POSITIVE;
    }
    difference / sum.min(f64::MAX) < tolerance
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn small_values_are_not_lost_next_to_large_ones() {
        let mut sum = KahanSum::default();
        [1.0, 1e100, 1.0, -1e100].into_iter().for_each(|value| sum.add(value));
        assert_eq!(sum.total(), 2.0);
    }

    #[test]
    fn the_mean_does_not_overflow() {
        assert!(almost_equal(mean(&[f64::MAX, f64::MAX, f64::MAX]), f64::MAX, 1e-12));
        assert_eq!(mean(&[f64::INFINITY, 1.0]), f64::INFINITY);
        assert_eq!(variance(&[1.0, 2.0, 3.0, 4.0]), 1.25);
    }

    #[test]
    fn quantiles_interpolate_and_put_nan_first() {
        assert_eq!(quantile(0.5, &mut [4.0, 1.0, 3.0, 2.0]), 2.5);
        assert!(quantile(0.0, &mut [1.0, f64::NAN]).is_nan());
        assert_eq!(quantile(1.5, &mut [1.0]), f64::INFINITY);
    }
}
