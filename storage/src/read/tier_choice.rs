//! Chooses the downsampling tiers that a query reads.

use saturn_model::{GapAggregate, QueryWindows, Tier};

use crate::segments::downsampling::RAW_SHARE;

/// The tiers worth reading for a day that still has raw samples, in order of preference. A coarse optional tier would
/// save little over the standard ones, which every replica has.
pub(super) fn instead_of_raw(windows: &QueryWindows) -> Vec<Tier> {
    if windows.aggregate == Some(GapAggregate::Values) {
        return Vec::new();
    }
    if let Some(tier) = Tier::STANDARD.into_iter().rev().find(|tier| tier.suits(windows)) {
        return vec![tier];
    }

    // A query with few windows needs raw samples only at their edges.
    let [finest_standard, ..] = Tier::STANDARD;
    let length = windows.last_ms.saturating_sub(windows.first_ms).saturating_add(windows.range_ms);
    if windows.count().saturating_mul(2 * RAW_SHARE) <= length / finest_standard.period_ms() {
        return vec![finest_standard];
    }

    let is_finer = |tier: &Tier| tier.period_ms() < finest_standard.period_ms();
    Tier::finest_first().into_iter().rev().filter(is_finer).filter(|tier| tier.suits(windows)).collect()
}

/// All tiers in order of preference, for a day without raw samples: those that are exact for the windows, then those
/// that suit them, each coarsest first, and then the others, finest first.
pub(super) fn without_raw(windows: Option<&QueryWindows>) -> [Tier; Tier::COUNT] {
    let mut tiers = Tier::finest_first();
    if let Some(windows) = windows.filter(|windows| windows.aggregate != Some(GapAggregate::Values)) {
        tiers.sort_by_key(|tier| {
            let period_ms = if tier.suits(windows) { -tier.period_ms() } else { tier.period_ms() };
            (!tier.is_aligned(windows), period_ms)
        });
    }
    tiers
}

#[cfg(test)]
mod tests {
    use super::*;

    const MINUTE: i64 = 60_000;
    const HOUR: i64 = 60 * MINUTE;
    const DAY: i64 = 24 * HOUR;

    fn windows(step_ms: i64, range_ms: i64, count: i64) -> QueryWindows {
        let first_ms = 10 * DAY;
        QueryWindows {
            first_ms,
            last_ms: first_ms + (count - 1) * step_ms,
            step_ms,
            range_ms,
            aggregate: None,
        }
    }

    #[test]
    fn coarsest_suitable_tier_replaces_raw_samples() {
        let tiers =
            |step_ms, range_ms, count| format!("{:?}", instead_of_raw(&windows(step_ms, range_ms, count)));
        assert_eq!(tiers(6 * HOUR, HOUR, 100), "[6h]");
        assert_eq!(tiers(6 * HOUR, 6 * HOUR + 15_000, 100), "[6h]");
        assert_eq!(tiers(6 * HOUR, 2 * HOUR, 100), "[30m]");
        assert_eq!(tiers(HOUR, 5 * MINUTE, 100), "[30m]");
        assert_eq!(tiers(10 * MINUTE, 5 * MINUTE, 100), "[5m, 1m]");
        assert_eq!(tiers(2 * MINUTE, 5 * MINUTE, 100), "[1m]");
        assert_eq!(tiers(90_000, 5 * MINUTE, 100), "[]");
        assert_eq!(tiers(0, 30 * DAY + 3 * HOUR, 1), "[30m]", "one window reads all samples at its edges");
    }

    #[test]
    fn exact_tiers_come_first_without_raw_samples() {
        let tiers = |step_ms, range_ms| format!("{:?}", without_raw(Some(&windows(step_ms, range_ms, 100))));
        assert_eq!(tiers(DAY, DAY), "[1d, 6h, 1h, 30m, 5m, 1m]");
        assert_eq!(tiers(HOUR, MINUTE), "[5m, 1m, 1h, 30m, 6h, 1d]");
        assert_eq!(tiers(90_000, MINUTE), "[1m, 5m, 30m, 1h, 6h, 1d]");
    }
}
