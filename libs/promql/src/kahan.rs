//! Compensated summation, which does not lose small terms to rounding.
//!
//! This is Neumaier's variant of Kahan summation, with the operation order and special cases of Prometheus's
//! `util/kahansum`. These operations must not be contracted into fused instructions.

use serde::{Deserialize, Serialize};

/// A running sum and its accumulated rounding error.
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
pub(crate) struct KahanSum {
    pub(crate) sum: f64,
    pub(crate) compensation: f64,
}

impl KahanSum {
    /// Starts with `sum`.
    pub(crate) fn new(sum: f64) -> Self {
        Self { sum, compensation: 0.0 }
    }

    /// The sum with `value` added.
    pub(crate) fn plus(self, value: f64) -> Self {
        let sum = self.sum + value;
        let compensation = if sum.is_infinite() {
            0.0
        } else if self.sum.abs() >= value.abs() {
            self.compensation + ((self.sum - sum) + value)
        } else {
            self.compensation + ((value - sum) + self.sum)
        };
        Self { sum, compensation }
    }

    /// The same as [`Self::plus`]. It is faster for a row of independent sums, and slower for a single one.
    #[inline]
    pub(crate) fn plus_without_branches(self, value: f64) -> Self {
        let sum = self.sum + value;
        let (large, small) =
            if self.sum.abs() >= value.abs() { (self.sum, value) } else { (value, self.sum) };
        let compensation = self.compensation + ((large - sum) + small);
        Self { sum, compensation: std::hint::select_unpredictable(sum.is_infinite(), 0.0, compensation) }
    }

    /// Adds `value`.
    pub(crate) fn add(&mut self, value: f64) {
        *self = self.plus(value);
    }

    /// Combines two sums.
    pub(crate) fn combined(self, other: Self) -> Self {
        let mut sum = self.plus(other.sum);
        if !sum.sum.is_infinite() {
            sum.compensation += other.compensation;
        }
        sum
    }

    /// The compensated sum. An infinite sum is returned without compensation.
    pub(crate) fn total(self) -> f64 {
        if self.sum.is_infinite() { self.sum } else { self.corrected() }
    }

    /// The sum plus its compensation.
    pub(crate) fn corrected(self) -> f64 {
        self.sum + self.compensation
    }
}
