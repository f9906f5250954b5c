//! Reconciles the values of a source that rounds them, as VictoriaMetrics does to about twelve digits.
//!
//! Where a rounded copy of an idle counter meets the exact value, the counter can decrease, which counts as a reset. So an
//! imported value takes the stored one next to it if rounding explains their difference. Each imported day passes that value on to
//! the next.

use saturn_model::{SeriesColumns, is_stale_nan};

/// The largest relative error of a rounded value.
const TOLERANCE: f64 = 2e-11;
/// Whole numbers up to this size are not rounded.
const EXACT_MAX: f64 = (1_u64 << 53) as f64;
/// How far a live writer may lag behind the source.
const LAG_MAX_MS: i64 = 15 * 60_000;

/// The stored values next to a time range, according to each replica.
#[derive(Default)]
pub(super) struct Neighbors {
    pub(super) before: Vec<f64>,
    pub(super) after: Vec<f64>,
}

fn is_whole(value: f64) -> bool {
    value.fract() == 0.0 && value.abs() <= EXACT_MAX
}

fn may_be_rounded(exact: f64, imported: f64) -> bool {
    exact.is_finite()
        && (exact - imported).abs() <= TOLERANCE * exact.abs()
        && !(is_whole(exact) && is_whole(imported))
}

/// Replaces rounded values with the adjacent stored ones.
pub(super) fn restore_values(new: &mut SeriesColumns, stored: &SeriesColumns, neighbors: &Neighbors) {
    let mut later =
        stored.timestamps.iter().zip(&stored.values).filter(|(_, value)| !is_stale_nan(**value)).peekable();
    let mut before = &neighbors.before[..];
    for (time, value) in new.timestamps.iter().zip(&mut new.values) {
        while let Some((_, earlier)) = later.next_if(|(stored_time, _)| *stored_time < time) {
            before = std::slice::from_ref(earlier);
        }

        let after = later.peek().map_or(&neighbors.after[..], |(_, value)| std::slice::from_ref(*value));
        if let Some(exact) = after.iter().chain(before).find(|exact| may_be_rounded(**exact, *value)) {
            *value = *exact;
        }
    }
}

/// Removes the samples that the live writer of a series is still to deliver, if they may be rounded: the larger value would
/// win. Returns their number.
pub(super) fn remove_awaited(new: &mut SeriesColumns, stored: &SeriesColumns, now_ms: i64) -> usize {
    let Some(last) = stored.timestamps.last().filter(|last| now_ms - **last <= LAG_MAX_MS) else { return 0 };
    let from = new.timestamps.partition_point(|time| time <= last);
    if new.values[from..].iter().all(|value| is_whole(*value) || value.is_nan()) {
        return 0;
    }

    new.timestamps.truncate(from);
    new.values.split_off(from).len()
}

#[cfg(test)]
mod tests {
    use saturn_model::Labels;

    use super::*;

    const EXACT: f64 = 0.1 + 0.7;

    fn series(samples: &[(i64, f64)]) -> SeriesColumns {
        let (times, values) = samples.iter().copied().unzip();
        SeriesColumns::floats(Labels::empty(), times, values)
    }

    #[test]
    fn only_values_that_rounding_explains_are_replaced() {
        let mut new = series(&[(1, 0.7), (2, 0.8), (4, 0.8), (5, 1e13), (7, 0.8)]);
        let stored = series(&[(3, EXACT), (6, 1e13 + 1.0)]);

        restore_values(&mut new, &stored, &Neighbors { before: vec![f64::INFINITY], after: vec![EXACT] });
        assert_eq!(new.values, [0.7, EXACT, EXACT, 1e13, EXACT]);
    }

    #[test]
    fn the_latest_samples_are_left_to_a_live_writer() {
        let mut new = series(&[(1, 0.8), (4, 0.8)]);
        let stored = series(&[(3, EXACT)]);

        assert_eq!(remove_awaited(&mut new, &stored, 2 * LAG_MAX_MS), 0);
        assert_eq!(remove_awaited(&mut new, &stored, 5), 1);
        assert_eq!(new.timestamps, [1]);
    }
}
