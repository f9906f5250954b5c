//! Reduces the floats of each window to one number. Each step of a reduction depends on the previous one, so vector
//! instructions work on several windows at once.

use std::array::from_fn;
use std::hint::select_unpredictable;
use std::ops::Range;

use crate::eval::base::layout::StepWindow;
use crate::eval::base::numerics::{KahanSum, mean};
use crate::eval::base::row::ABSENT;
use crate::eval::base::vectors::{LANES, vectorized};
use crate::eval::functions::over_time::{larger, max, min, smaller, sum};
use crate::go_compat::count_to_float;

type Lanes = [f64; LANES];

/// A reduction of floats.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Fold {
    Max,
    Min,
    Sum,
    Mean,
}

impl Fold {
    /// Reduces one window.
    pub(crate) fn of(self, values: &[f64]) -> f64 {
        match self {
            Self::Max => max(values),
            Self::Min => min(values),
            Self::Sum => sum(values),
            Self::Mean => mean(values),
        }
    }

    /// Writes the result of each window. It is absent for an empty one.
    pub(super) fn of_each(self, windows: &[StepWindow], values: &[f64], results: &mut [f64]) {
        let (groups, rest) = windows.as_chunks::<LANES>();
        let (group_results, rest_results) = results.as_chunks_mut::<LANES>();
        vectorized!(for (group, results) in groups.iter().zip(group_results) {
            *results = self.of_several(from_fn(|lane| &values[group[lane].samples()]));
        });
        for (window, result) in rest.iter().zip(rest_results) {
            *result = self.of_any(&values[window.samples()]);
        }
    }

    fn of_any(self, values: &[f64]) -> f64 {
        if values.is_empty() { ABSENT } else { self.of(values) }
    }

    #[inline(always)]
    fn of_several(self, windows: [&[f64]; LANES]) -> Lanes {
        let common = windows.iter().fold(usize::MAX, |common, values| common.min(values.len()));
        if common > 0 {
            let results = match self {
                Self::Max => return extremes(windows, common, larger),
                Self::Min => return extremes(windows, common, smaller),
                Self::Sum => {
                    let sums = sums(windows, common, 0, [0.0; LANES]);
                    from_fn(|lane| sums[lane].corrected())
                }
                Self::Mean => {
                    let sums = sums(windows, common, 1, from_fn(|lane| windows[lane][0]));
                    let counts: Lanes = from_fn(|lane| count_to_float(windows[lane].len()));
                    from_fn(|lane| sums[lane].sum / counts[lane] + sums[lane].compensation / counts[lane])
                }
            };
            // A sum that has overflowed stays infinite or becomes NaN.
            if results.iter().fold(true, |all, result: &f64| all & result.is_finite()) {
                return results;
            }
        }

        std::hint::cold_path();
        from_fn(|lane| self.of_any(windows[lane]))
    }
}

/// For each of these indexes, the value of each window.
#[inline(always)]
fn columns(windows: [&[f64]; LANES], indexes: Range<usize>) -> impl Iterator<Item = Lanes> {
    let heads: [&[f64]; LANES] = from_fn(|lane| &windows[lane][..indexes.end]);
    indexes.map(move |at| from_fn(|lane| heads[lane][at]))
}

/// Each window has at least `common` values.
#[inline(always)]
fn extremes(windows: [&[f64]; LANES], common: usize, better: impl Fn(f64, f64) -> f64) -> Lanes {
    let mut best = [f64::NAN; LANES];
    for values in columns(windows, 0..common) {
        best = from_fn(|lane| better(best[lane], values[lane]));
    }

    if windows.iter().any(|values| values.len() > common) {
        best = from_fn(|lane| windows[lane][common..].iter().copied().fold(best[lane], &better));
    }
    best
}

/// Adds the values from index `first` on to `sums`. The compensation of a sum that is not finite is meaningless.
#[inline(always)]
fn sums(windows: [&[f64]; LANES], common: usize, first: usize, mut sums: Lanes) -> [KahanSum; LANES] {
    let mut compensations = [0.0; LANES];
    for values in columns(windows, first..common) {
        let added: Lanes = from_fn(|lane| sums[lane] + values[lane]);
        compensations = from_fn(|lane| {
            let is_larger = sums[lane].abs() >= values[lane].abs();
            let large = select_unpredictable(is_larger, sums[lane], values[lane]);
            let small = select_unpredictable(is_larger, values[lane], sums[lane]);
            compensations[lane] + ((large - added[lane]) + small)
        });
        sums = added;
    }

    let mut sums = from_fn(|lane| KahanSum { sum: sums[lane], compensation: compensations[lane] });
    if windows.iter().any(|values| values.len() > common) {
        sums = from_fn(|lane| windows[lane][common..].iter().copied().fold(sums[lane], KahanSum::plus));
    }
    sums
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn value() -> impl Strategy<Value = f64> {
        prop_oneof![
            12 => -1e9..1e9_f64,
            1 => prop::num::f64::ANY,
            1 => prop::sample::select(vec![f64::MAX, -f64::MAX, f64::NAN, 1e-300, -0.0, 0.0]),
        ]
    }

    proptest! {
        #[test]
        fn several_windows_give_the_bits_of_single_ones(
            windows in prop::array::uniform4(prop::collection::vec(value(), 0..12)),
        ) {
            let windows = windows.each_ref().map(Vec::as_slice);
            for fold in [Fold::Max, Fold::Min, Fold::Sum, Fold::Mean] {
                let several = vectorized!(fold.of_several(windows));
                let single = windows.map(|values| fold.of_any(values));
                prop_assert_eq!(several.map(f64::to_bits), single.map(f64::to_bits), "{:?}", fold);
            }
        }
    }
}
