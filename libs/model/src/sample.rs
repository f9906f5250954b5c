//! Samples, timestamps, and the rule that resolves conflicts.

pub(crate) mod retraction;
pub(crate) mod stale;

use std::sync::Arc;

use derive_more::Display;
use serde::{Deserialize, Serialize};

use crate::{Histogram, is_retraction, is_stale_nan};

/// Length of a window in milliseconds. The samples of these 2 h are stored, compared between replicas and
/// sealed together. Windows begin at multiples of this length.
pub const WINDOW_MS: i64 = 2 * 3600 * 1000;

/// Milliseconds since the Unix epoch.
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize, Display,
)]
#[serde(transparent)]
pub struct TimestampMs(pub i64);

/// The value of a sample.
#[derive(Clone, Debug, PartialEq)]
pub enum SampleValue {
    /// A float.
    Float(f64),
    /// A native histogram.
    Histogram(Arc<Histogram>),
}

/// One value at one time. The value's bits are data: NaN payloads and stale markers are kept.
#[derive(Clone, Copy, Debug)]
pub struct Sample {
    /// The time of the sample.
    pub timestamp: TimestampMs,
    /// The value, preserved bit for bit.
    pub value: f64,
}

/// Resolves a conflict: returns the value that wins when one series has different bits for the same
/// timestamp.
///
/// A retraction marker beats everything. A value beats a stale marker; among values the larger by IEEE 754 total order wins. A native histogram
/// beats a float, unless it is a stale marker and the float is not ([`float_beats_histogram`]); among
/// histograms the greater by [`Histogram::total_cmp`] wins ([`resolve_histograms`]).
///
/// So all samples have one total order: stale floats, stale histograms, floats, histograms, retractions. Taking the
/// greatest is commutative, associative and idempotent: any order of arrival, flush, compaction and repair
/// ends in the same state, without clocks.
pub fn resolve(a: f64, b: f64) -> f64 {
    match (is_stale_nan(a), is_stale_nan(b)) {
        (true, _) => b,
        (_, true) => a,
        _ if is_retraction(b) => b,
        _ if is_retraction(a) || a.total_cmp(&b).is_ge() => a,
        _ => b,
    }
}

/// The histogram that wins over the other, by the rule of [`resolve`].
pub fn resolve_histograms<'a>(a: &'a Arc<Histogram>, b: &'a Arc<Histogram>) -> &'a Arc<Histogram> {
    match (a.is_stale(), b.is_stale()) {
        (true, false) => b,
        (false, true) => a,
        _ if a.total_cmp(b).is_ge() => a,
        _ => b,
    }
}

/// Whether a float wins over a histogram at the same time, by the rule of [`resolve`].
pub fn float_beats_histogram(float: f64, histogram: &Histogram) -> bool {
    is_retraction(float) || histogram.is_stale() && !is_stale_nan(float)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{RETRACTION_BITS, STALE_NAN_BITS};
    use proptest::prelude::*;

    fn value() -> impl Strategy<Value = f64> {
        prop_oneof![
            any::<u64>().prop_map(f64::from_bits),
            Just(f64::from_bits(STALE_NAN_BITS)),
            Just(f64::from_bits(RETRACTION_BITS)),
            Just(f64::from_bits(RETRACTION_BITS + 1)),
            Just(0.0),
            Just(-0.0),
            Just(f64::INFINITY),
            Just(f64::NAN),
        ]
    }

    /// A float or histogram sample.
    #[derive(Clone, Debug)]
    enum AnySample {
        Float(f64),
        Histogram(Arc<Histogram>),
    }

    impl AnySample {
        fn resolve(&self, other: &Self) -> Self {
            match (self, other) {
                (Self::Float(a), Self::Float(b)) => Self::Float(resolve(*a, *b)),
                (Self::Histogram(a), Self::Histogram(b)) => {
                    Self::Histogram(Arc::clone(resolve_histograms(a, b)))
                }
                (Self::Float(float), Self::Histogram(histogram))
                | (Self::Histogram(histogram), Self::Float(float)) => {
                    match float_beats_histogram(*float, histogram) {
                        true => Self::Float(*float),
                        false => Self::Histogram(Arc::clone(histogram)),
                    }
                }
            }
        }

        fn bits(&self) -> (Option<u64>, Option<impl PartialEq + std::fmt::Debug + use<>>) {
            match self {
                Self::Float(float) => (Some(float.to_bits()), None),
                Self::Histogram(histogram) => (None, Some(crate::histogram::random::bits(histogram))),
            }
        }
    }

    fn any_sample() -> impl Strategy<Value = AnySample> {
        let histogram = crate::histogram::random::any_histogram();
        prop_oneof![
            value().prop_map(AnySample::Float),
            histogram.prop_map(|histogram| AnySample::Histogram(Arc::new(histogram))),
        ]
    }

    proptest! {
        #[test]
        fn resolving_floats_and_histograms_is_order_independent(a in any_sample(), b in any_sample(), c in any_sample()) {
            prop_assert_eq!(a.resolve(&b).bits(), b.resolve(&a).bits());
            prop_assert_eq!(a.resolve(&b).resolve(&c).bits(), a.resolve(&b.resolve(&c)).bits());
            prop_assert_eq!(a.resolve(&a).bits(), a.bits());
        }

        #[test]
        fn resolve_is_order_independent(a in value(), b in value(), c in value()) {
            let bits = |v: f64| v.to_bits();
            prop_assert_eq!(bits(resolve(a, b)), bits(resolve(b, a)));
            prop_assert_eq!(bits(resolve(resolve(a, b), c)), bits(resolve(a, resolve(b, c))));
            prop_assert_eq!(bits(resolve(a, a)), bits(a));
        }
    }

    #[test]
    fn a_value_beats_a_stale_marker() {
        let stale = f64::from_bits(STALE_NAN_BITS);
        assert_eq!(resolve(stale, f64::NEG_INFINITY), f64::NEG_INFINITY);
        assert_eq!(resolve(3.0, stale), 3.0);
        assert_eq!(resolve(3.0, 4.0), 4.0);
    }
}
