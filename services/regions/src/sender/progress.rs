//! What a sender knows about its peer's copy. The leader of the shard stores it.

use std::collections::BTreeMap;
use std::ops::Range;

use saturn_storage::StoredPeriod;
use serde::{Deserialize, Serialize};

#[derive(Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Progress {
    /// See [`crate::state::progress_id`].
    pub(super) id: u64,
    /// The number of deletions that `periods` accounts for.
    pub(super) deletions: u64,
    /// By their starts: the change sums of periods at a time when the peer got all their samples.
    pub(super) periods: BTreeMap<i64, u64>,
    /// The verification in progress.
    pub(super) running: Option<Pass>,
    /// The last one that has ended.
    pub(super) ended: Pass,
}

/// A comparison of all samples before its start, from the newest to the oldest.
#[derive(Clone, Copy, Default, PartialEq, Serialize, Deserialize)]
pub(super) struct Pass {
    pub(super) began_ms: i64,
    /// The samples before this time are left.
    pub(super) before_ms: i64,
    pub(super) repaired_series: u64,
}

impl Progress {
    /// Whether the peer has a period whose change sum is `sum`. A compacted day has the sum of its windows.
    pub(super) fn covers(&self, period: &Range<i64>, sum: u64) -> bool {
        self.periods.range(period.clone()).map(|(_, sum)| *sum).reduce(u64::wrapping_add) == Some(sum)
    }

    pub(super) fn set(&mut self, period: &Range<i64>, sum: Option<u64>) {
        self.periods.extract_if(period.clone(), |_, _| true).for_each(drop);
        self.periods.extend(sum.map(|sum| (period.start, sum)));
    }

    /// Forgets the periods that the shard no longer has. They may return with the same sum.
    pub(super) fn retain(&mut self, stored: &[StoredPeriod]) {
        self.periods.retain(|start, _| contains(stored, *start));
    }
}

/// Whether one of these ascending periods contains a time.
pub(super) fn contains(periods: &[StoredPeriod], time_ms: i64) -> bool {
    let at = periods.partition_point(|period| period.times.end <= time_ms);
    periods.get(at).is_some_and(|period| period.times.contains(&time_ms))
}

#[cfg(test)]
mod tests {
    use saturn_model::WINDOW_MS;

    use super::*;

    #[test]
    fn compacting_a_day_does_not_make_it_new() {
        let mut progress = Progress::default();
        progress.set(&(0..WINDOW_MS), Some(u64::MAX));
        progress.set(&(WINDOW_MS..2 * WINDOW_MS), Some(6));
        let day = 0..12 * WINDOW_MS;
        assert!(progress.covers(&day, 5) && !progress.covers(&day, 6));
        assert!(!progress.covers(&(day.end..2 * day.end), 0), "an unknown period is new, whatever its sum");
        progress.set(&day, Some(7));
        assert_eq!(progress.periods, [(0, 7)].into());
    }

    #[test]
    fn a_period_that_was_emptied_is_new_when_it_returns() {
        let period = |start| StoredPeriod {
            times: start..start + WINDOW_MS,
            sum: 5,
            version: 0,
            is_downsampled: false,
        };
        let all = [period(0), period(WINDOW_MS), period(2 * WINDOW_MS)];
        let mut progress = Progress::default();
        all.iter().for_each(|period| progress.set(&period.times, Some(5)));

        progress.retain(&[period(0), period(2 * WINDOW_MS)]);
        assert_eq!(all.map(|period| progress.covers(&period.times, 5)), [true, false, true]);
    }
}
