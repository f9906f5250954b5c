//! Statistics with compensated summation: means, variances, quantiles and regressions.
//!
//! Source: Prometheus's `functions.go` and `quantile.go`.

use crate::go_compat::{count_to_float, to_integer};
pub(crate) use crate::kahan::KahanSum;
use serde::{Deserialize, Serialize};

/// The number of windows that a [`Fold`] processes at once.
pub(crate) const LANES: usize = 4;

/// Reduces the floats of a window to one number, either for [`LANES`] windows at once or for a single window.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Fold {
    pub(crate) several: fn([&[f64]; LANES]) -> [f64; LANES],
    pub(crate) one: fn(&[f64]) -> f64,
}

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

/// Computes [`mean`] for several windows at once.
pub(crate) fn means(windows: [&[f64]; LANES]) -> [f64; LANES] {
    let mut means = [0.0; LANES];
    if windows.iter().all(|values| !values.is_empty()) {
        let sums =
            sums_from(windows.map(|values| KahanSum::new(values[0])), windows.map(|values| &values[1..]));
        for ((mean, sum), values) in means.iter_mut().zip(sums).zip(windows) {
            let count = count_to_float(values.len());
            *mean = sum.sum / count + sum.compensation / count;
        }
    } else {
        means = [f64::NAN; LANES];
    }
    recompute_non_finite(means, windows, mean)
}

/// Computes the sums of several windows at once. `one` is the fallback that sums a single window.
pub(crate) fn sums(windows: [&[f64]; LANES], one: fn(&[f64]) -> f64) -> [f64; LANES] {
    let sums = sums_from([KahanSum::default(); LANES], windows);
    recompute_non_finite(sums.map(KahanSum::corrected), windows, one)
}

/// Adds the values of each window to its sum. The windows are interleaved because each addition depends on
/// the previous one, and independent sums keep the CPU pipeline full. The compensation of a non-finite sum is
/// meaningless.
fn sums_from(mut sums: [KahanSum; LANES], windows: [&[f64]; LANES]) -> [KahanSum; LANES] {
    let common = windows.iter().map(|values| values.len()).min().unwrap_or(0);
    let heads = windows.map(|values| &values[..common]);
    for at in 0..common {
        for (sum, values) in sums.iter_mut().zip(heads) {
            let value = values[at];
            let added = sum.sum + value;
            let (larger, smaller) =
                if sum.sum.abs() >= value.abs() { (sum.sum, value) } else { (value, sum.sum) };
            sum.compensation += (larger - added) + smaller;
            sum.sum = added;
        }
    }
    for (sum, values) in sums.iter_mut().zip(windows) {
        values[common..].iter().for_each(|value| sum.add(*value));
    }
    sums
}

/// Recomputes non-finite results with `one`, which handles overflow differently. Checking the result is
/// enough, because a sum that becomes infinite stays infinite or becomes NaN.
fn recompute_non_finite(
    mut results: [f64; LANES],
    windows: [&[f64]; LANES],
    one: fn(&[f64]) -> f64,
) -> [f64; LANES] {
    for (result, values) in results.iter_mut().zip(windows).filter(|(result, _)| !result.is_finite()) {
        *result = one(values);
    }
    results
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

    proptest::proptest! {
        #[test]
        fn interleaved_results_equal_sequential_ones(
            windows in proptest::collection::vec(
                proptest::collection::vec(
                    proptest::prop_oneof![
                        6 => -1e9..1e9_f64,
                        1 => proptest::num::f64::ANY,
                        1 => proptest::sample::select(vec![f64::MAX, -f64::MAX, 1e-300, -0.0, 0.0]),
                    ],
                    0..12,
                ),
                LANES,
            ),
        ) {
            let windows: [&[f64]; LANES] = std::array::from_fn(|lane| windows[lane].as_slice());
            let bits = |values: [f64; LANES]| values.map(f64::to_bits);
            proptest::prop_assert_eq!(bits(means(windows)), bits(windows.map(mean)));
            let sum = |values: &[f64]| {
                let mut sum = KahanSum::default();
                values.iter().for_each(|value| sum.add(*value));
                sum.total()
            };
            proptest::prop_assert_eq!(bits(sums(windows, sum)), bits(windows.map(sum)));
        }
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
