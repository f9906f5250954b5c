//! Quantile sketches: the distribution of the samples in a gap of downsampled data.
//!
//! A sketch counts values after rounding them to five binary digits behind the leading one. So a value changes by at
//! most 1/64 of itself, whatever its size, and whole numbers up to 64 do not change. All sketches have the same buckets,
//! so merging them adds no error. Rounding uses only integer operations, and is the same on every machine.

use std::sync::Arc;

const DROPPED_BITS: u32 = f64::MANTISSA_DIGITS - 1 - 5;
const INFINITE_BUCKET: i32 = 0x7ff << 5;
/// As in PromQL's quantiles, NaN comes before all numbers.
const NAN_BUCKET: i32 = -INFINITE_BUCKET - 1;

/// Values in ascending order, each with the number of samples that it stands for. The default has none.
#[derive(Clone, Debug, Default)]
pub struct Sketch(Option<Arc<[(f64, u32)]>>);

impl Sketch {
    /// The sketch of these samples.
    pub fn of(values: &[f64]) -> Self {
        let mut buckets = Vec::from_iter(values.iter().copied().map(Self::bucket_of));
        buckets.sort_unstable();

        let counted = |same: &[i32]| (Self::value_of(same[0]), u32::try_from(same.len()).unwrap_or(u32::MAX));
        buckets.chunk_by(|a, b| a == b).map(counted).collect()
    }

    /// The number of the bucket that holds a value. Buckets ascend with their values.
    pub fn bucket_of(value: f64) -> i32 {
        if value.is_nan() {
            return NAN_BUCKET;
        }

        let rounded = (value.abs().to_bits() + (1 << (DROPPED_BITS - 1))) >> DROPPED_BITS;
        let largest = if value.is_finite() { INFINITE_BUCKET - 1 } else { INFINITE_BUCKET };
        let magnitude = i32::try_from(rounded).unwrap_or(largest).min(largest);
        if value < 0.0 { -magnitude } else { magnitude }
    }

    /// The value that stands for the samples of a bucket.
    pub fn value_of(bucket: i32) -> f64 {
        if !(-INFINITE_BUCKET..=INFINITE_BUCKET).contains(&bucket) {
            return f64::NAN;
        }

        let magnitude = f64::from_bits(u64::from(bucket.unsigned_abs()) << DROPPED_BITS);
        if bucket < 0 { -magnitude } else { magnitude }
    }

    /// The values with their counts.
    pub fn entries(&self) -> &[(f64, u32)] {
        self.0.as_deref().unwrap_or_default()
    }

    /// Whether there are no values.
    pub fn is_empty(&self) -> bool {
        self.0.is_none()
    }

    /// The number of samples.
    pub fn count(&self) -> u64 {
        self.entries().iter().map(|(_, count)| u64::from(*count)).sum()
    }
}

impl FromIterator<(f64, u32)> for Sketch {
    fn from_iter<I: IntoIterator<Item = (f64, u32)>>(entries: I) -> Self {
        let entries: Arc<[(f64, u32)]> = entries.into_iter().collect();
        Self((!entries.is_empty()).then_some(entries))
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn rounding_keeps_the_order_and_changes_a_value_by_at_most_a_64th(
            one in prop::num::f64::NORMAL | prop::num::f64::POSITIVE | prop::num::f64::NEGATIVE, other in -1e6..1e6,
        ) {
            for value in [one, other] {
                let bucket = Sketch::bucket_of(value);
                prop_assert!((Sketch::value_of(bucket) - value).abs() <= value.abs() / 63.0);
                prop_assert_eq!(Sketch::bucket_of(Sketch::value_of(bucket)), bucket);
            }
            prop_assert!(Sketch::bucket_of(one.min(other)) <= Sketch::bucket_of(one.max(other)));
        }
    }

    #[test]
    fn special_values_and_small_whole_numbers_do_not_change() {
        let sketch = Sketch::of(&[63.0, f64::INFINITY, -0.0, f64::NAN, 0.0, f64::NEG_INFINITY, -5.0, 63.0]);
        let expected = "[(NaN, 1), (-inf, 1), (-5.0, 1), (0.0, 2), (63.0, 2), (inf, 1)]";
        assert_eq!(format!("{:?}", sketch.entries()), expected);
        assert!(Sketch::of(&[f64::MAX]).entries()[0].0.is_finite());
    }
}
