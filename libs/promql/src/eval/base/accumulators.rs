//! Accumulators that hold the running state of an aggregation for one group and step.
//!
//! Source: `aggregation` in Prometheus's `engine.go`.

use crate::eval::base::numerics::{KahanSum, Mean};
use crate::eval::functions::over_time::{larger, smaller};
use serde::{Deserialize, Serialize};

/// Accumulates the values of one group at one step. The default value is empty.
pub(crate) trait Accumulator: Copy + Default {
    /// Adds a value.
    fn add(&mut self, value: f64);

    /// Returns the result. At least one value must have been added.
    fn finish(self) -> f64;

    /// Merges another accumulator into this one. Sums and means are independent of the order, up to rounding.
    fn merge(&mut self, other: Self);
}

impl Accumulator for KahanSum {
    #[inline]
    fn add(&mut self, value: f64) {
        *self = self.plus_without_branches(value);
    }

    fn finish(self) -> f64 {
        self.total()
    }

    fn merge(&mut self, other: Self) {
        *self = self.combined(other);
    }
}

impl Accumulator for Mean {
    #[inline]
    fn add(&mut self, value: f64) {
        Mean::add(self, value);
    }

    fn finish(self) -> f64 {
        self.order_independent()
    }

    fn merge(&mut self, other: Self) {
        *self = self.combined(other);
    }
}

/// Accumulator for `count`.
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
pub(crate) struct Count(f64);

impl Accumulator for Count {
    #[inline]
    fn add(&mut self, _: f64) {
        self.0 += 1.0;
    }

    fn finish(self) -> f64 {
        self.0
    }

    fn merge(&mut self, other: Self) {
        self.0 += other.0;
    }
}

/// Accumulator for `group`, whose result is always 1.
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
pub(crate) struct Presence;

impl Accumulator for Presence {
    #[inline]
    fn add(&mut self, _: f64) {}

    fn finish(self) -> f64 {
        1.0
    }

    fn merge(&mut self, _: Self) {}
}

/// Accumulator for `min`.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(crate) struct Minimum(f64);

impl Default for Minimum {
    fn default() -> Self {
        Self(f64::NAN)
    }
}

impl Accumulator for Minimum {
    #[inline]
    fn add(&mut self, value: f64) {
        self.0 = smaller(self.0, value);
    }

    fn finish(self) -> f64 {
        self.0
    }

    fn merge(&mut self, other: Self) {
        self.add(other.0);
    }
}

/// Accumulator for `max`.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(crate) struct Maximum(f64);

impl Default for Maximum {
    fn default() -> Self {
        Self(f64::NAN)
    }
}

impl Accumulator for Maximum {
    #[inline]
    fn add(&mut self, value: f64) {
        self.0 = larger(self.0, value);
    }

    fn finish(self) -> f64 {
        self.0
    }

    fn merge(&mut self, other: Self) {
        self.add(other.0);
    }
}

/// Accumulator for `stdvar`. Its sums have twice the precision of a float, so that the order of the series does not
/// show in the result.
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
pub(crate) struct Variance {
    count: f64,
    /// The first value. The sums are of the distances from it, which avoids cancellation.
    origin: f64,
    distances: KahanSum,
    squares: KahanSum,
}

impl Accumulator for Variance {
    #[inline]
    fn add(&mut self, value: f64) {
        if self.count == 0.0 {
            self.origin = value;
        }

        let distance = KahanSum::new(value).plus(-self.origin);
        self.count += 1.0;
        self.distances.merge(distance);
        self.squares.merge(product(distance, distance));
    }

    fn finish(self) -> f64 {
        let negated = product(self.distances, KahanSum::new(-1.0));
        let scaled =
            product(self.squares, KahanSum::new(self.count)).combined(product(negated, self.distances));
        let variance = scaled.corrected() / (self.count * self.count);

        let has_overflowed = variance.is_nan() && self.distances.sum.is_finite();
        if has_overflowed { f64::INFINITY } else { variance }
    }

    fn merge(&mut self, other: Self) {
        if self.count == 0.0 {
            *self = other;
        } else if other.count > 0.0 {
            let shift = KahanSum::new(other.origin).plus(-self.origin);
            let distances = other.distances.combined(product(shift, KahanSum::new(other.count)));
            let squares = other.squares.combined(product(shift, distances.combined(other.distances)));

            self.count += other.count;
            self.distances.merge(distances);
            self.squares.merge(squares);
        }
    }
}

/// Multiplies two sums, and keeps the rounding error.
#[inline]
fn product(left: KahanSum, right: KahanSum) -> KahanSum {
    let sum = left.sum * right.sum;
    let error = left.sum.mul_add(right.sum, -sum);
    KahanSum {
        sum,
        compensation: error + left.sum * right.compensation + left.compensation * right.corrected(),
    }
}

/// Accumulator for `stddev`: the square root of [`Variance`].
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
pub(crate) struct Deviation(Variance);

impl Accumulator for Deviation {
    #[inline]
    fn add(&mut self, value: f64) {
        self.0.add(value);
    }

    fn finish(self) -> f64 {
        self.0.finish().sqrt()
    }

    fn merge(&mut self, other: Self) {
        self.0.merge(other.0);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::eval::base::numerics::almost_equal;
    use proptest::prelude::*;

    fn value() -> impl Strategy<Value = f64> {
        prop_oneof![
            8 => -1e9..1e9_f64,
            2 => prop::sample::select(vec![1e-300, 0.1, 1e16, -1e16, f64::MAX / 4.0, -f64::MAX / 4.0]),
            1 => prop::sample::select(vec![f64::NAN, f64::INFINITY, f64::NEG_INFINITY]),
        ]
    }

    fn folded<A: Accumulator>(values: &[f64]) -> A {
        let mut all = A::default();
        values.iter().for_each(|value| all.add(*value));
        all
    }

    /// Returns the result of accumulating all values at once, and the result of merging partial accumulators.
    fn both_ways<A: Accumulator>(values: &[f64], cuts: &[usize]) -> (f64, f64) {
        let mut merged = A::default();
        let mut rest = values;
        for cut in cuts {
            let (part, tail) = rest.split_at(cut % (rest.len() + 1));
            merged.merge(folded(part));
            rest = tail;
        }
        merged.merge(folded(rest));
        (folded::<A>(values).finish(), merged.finish())
    }

    proptest! {
        #[test]
        fn merged_partials_equal_the_whole(
            values in proptest::collection::vec(value(), 1..60),
            cuts in proptest::collection::vec(any::<usize>(), 0..5),
        ) {
            for (whole, parts) in [
                both_ways::<Count>(&values, &cuts),
                both_ways::<Minimum>(&values, &cuts),
                both_ways::<Maximum>(&values, &cuts),
            ] {
                prop_assert!(whole == parts || whole.is_nan() && parts.is_nan(), "{} {}", whole, parts);
            }
            // Huge values of opposite sign cancel out, so the tolerance is relative to the inputs instead of
            // the result.
            let scale = values.iter().filter(|v| v.is_finite()).fold(0.0, |max: f64, v| max.max(v.abs()));
            for (whole, parts) in [both_ways::<KahanSum>(&values, &cuts), both_ways::<Mean>(&values, &cuts)] {
                let near = (whole - parts).abs() <= scale * 1e-14;
                prop_assert!(near || almost_equal(whole, parts, 1e-13), "{} {}", whole, parts);
            }
        }
    }

    proptest! {
        // Replicas that differ briefly change the order in which series are added.
        #[test]
        fn ordinary_sums_and_means_do_not_depend_on_the_order(
            values in prop::collection::vec((0_u32..1_000_000, 1_u32..1000), 1..60),
            cut in any::<prop::sample::Index>(),
        ) {
            let values: Vec<f64> = values.iter().map(|(a, b)| f64::from(*a) / f64::from(*b)).collect();
            let (head, tail) = values.split_at(cut.index(values.len()));
            let mut sums: [KahanSum; 2] = [folded(tail), folded(&values)];
            let mut means: [Mean; 2] = [folded(tail), folded(&values)];
            sums[0].merge(folded(head));
            means[0].merge(folded(head));
            prop_assert_eq!(sums[0].finish(), sums[1].finish());
            prop_assert_eq!(means[0].finish(), means[1].finish());

            let mut variances: [Variance; 2] = [folded(tail), folded(&values)];
            variances[0].merge(folded(head));
            prop_assert_eq!(variances[0].finish(), variances[1].finish());
        }
    }

    #[test]
    fn variances_of_large_and_special_values_are_exact() {
        let variance = |values: &[f64]| folded::<Variance>(values).finish();
        assert_eq!(variance(&[1e15 + 1.0, 1e15 + 4.0]), 2.25);
        assert_eq!(variance(&[0.1; 7]), 0.0);
        assert_eq!(variance(&[1e200, -1e200]), f64::INFINITY);
        assert!(variance(&[f64::INFINITY]).is_nan() && variance(&[1.0, f64::INFINITY]).is_nan());
    }

    #[test]
    fn merged_sums_keep_their_compensation() {
        let (mut small, mut large) = (folded::<KahanSum>(&[1.0, 1e100]), folded::<KahanSum>(&[1.0, -1e100]));
        small.merge(large);
        assert_eq!(small.finish(), 2.0);
        large = folded(&[f64::INFINITY]);
        large.merge(folded(&[1.0]));
        assert_eq!(large.finish(), f64::INFINITY);
        let mut mean: Mean = folded(&[f64::MAX, f64::MAX]);
        mean.merge(folded(&[f64::MAX]));
        assert!(almost_equal(mean.finish(), f64::MAX, 1e-12));
    }
}
