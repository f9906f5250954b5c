//! Deduplication by interval, for HA pairs without a replica label.
//!
//! Each sample moves to the end of its interval. The samples of both replicas then have the same timestamp, and the storage
//! keeps the larger value (`saturn_model::resolve`). This needs no state, so the result depends neither on the receiving
//! nodes nor on the order of arrival, and readers see an ordinary series.
//!
//! With the start of the interval, queries would see values that the other replica is still going to replace.

use saturn_model::{Limits, TimestampMs};

/// The length of the intervals in which a series keeps one sample.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct DedupInterval {
    ms: i64,
}

impl DedupInterval {
    /// Leaves all timestamps unchanged.
    pub(crate) const OFF: Self = Self { ms: 0 };

    pub(crate) fn of(limits: &Limits) -> Self {
        Self { ms: i64::try_from(limits.dedup_interval.as_millis()).expect("it is a few minutes at most") }
    }

    /// The timestamp with which a sample is stored.
    ///
    /// A stale marker moves one interval further, because it would lose against the last value of its own sender. There it
    /// loses only if the other replica still has the series.
    #[inline]
    pub(crate) fn stored_time(self, time: TimestampMs, is_stale: bool) -> TimestampMs {
        if self == Self::OFF || time.0 <= 0 {
            return time;
        }

        let intervals = if is_stale { 2 } else { 1 };
        TimestampMs(self.round_down(time.0 - 1).saturating_add(intervals * self.ms))
    }

    /// The last end of an interval at or before this time.
    pub(crate) fn round_down(self, time_ms: i64) -> i64 {
        time_ms - time_ms.checked_rem(self.ms).unwrap_or(0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn samples_move_to_the_end_of_their_interval_and_stale_markers_to_the_next() {
        let times = [-1, 1, 10, 11, i64::MAX];
        let stored = |interval: DedupInterval, is_stale| {
            times.map(|ms| interval.stored_time(TimestampMs(ms), is_stale).0)
        };

        assert_eq!(stored(DedupInterval { ms: 10 }, false), [-1, 10, 10, 20, i64::MAX]);
        assert_eq!(stored(DedupInterval { ms: 10 }, true), [-1, 20, 20, 30, i64::MAX]);
        assert_eq!(stored(DedupInterval::OFF, true), times);
    }
}
