//! Deduplication by interval, for HA pairs without a replica label.
//!
//! Each sample moves to the end of its interval. The samples of both replicas then have the same timestamp, and the storage
//! keeps the larger value (`saturn_model::resolve`). This needs no state, so the result depends neither on the receiving
//! nodes nor on the order of arrival, and readers see an ordinary series.
//!
//! With the start of the interval, queries would see values that the other replica is still going to replace.

use std::collections::BTreeMap;

use saturn_model::{Limits, SeriesColumns, TimestampMs, is_stale_nan};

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

    /// Keeps one imported sample in each interval that has no other stored one, and returns the number of removed samples.
    /// Their timestamps stay, so that they remain in their day.
    pub(crate) fn thin_history(self, new: &mut SeriesColumns, stored: &SeriesColumns) -> usize {
        if self == Self::OFF {
            return 0;
        }

        let interval_of = |time: i64| self.stored_time(TimestampMs(time), false).0;
        let floats = new.timestamps.iter().copied().zip(new.values.iter().copied());
        let counts = new
            .histograms
            .values
            .iter()
            .map(|histogram| if histogram.is_stale() { histogram.sum } else { histogram.count });
        let mut kept: BTreeMap<i64, (i64, f64)> = BTreeMap::new();
        let mut markers = Vec::new();
        for (time, value) in floats.chain(new.histograms.timestamps.iter().copied().zip(counts)) {
            if is_stale_nan(value) {
                markers.push(time);
            } else if kept.get(&interval_of(time)).is_none_or(|(_, largest)| value.total_cmp(largest).is_ge())
            {
                kept.insert(interval_of(time), (time, value));
            }
        }
        kept.extend(stored.value_times().into_iter().map(|time| (interval_of(time), (time, 0.0))));

        // A series has not ended while the other replica still has it.
        markers.retain(|time| !kept.contains_key(&(interval_of(*time) + self.ms)));
        markers.sort_unstable();

        let all = new.len();
        new.retain(|time| {
            kept.get(&interval_of(time)).is_some_and(|(kept, _)| *kept == time)
                || markers.binary_search(&time).is_ok()
        });
        all - new.len()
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
    fn history_keeps_the_largest_value_of_each_free_interval() {
        let series = |times: &[i64], values: &[f64]| {
            SeriesColumns::floats(Default::default(), times.to_vec(), values.to_vec())
        };
        let mut new = series(&[2, 7, 12, 17, 22, 27], &[1.0, 2.0, 4.0, 3.0, 5.0, 6.0]);

        assert_eq!(DedupInterval { ms: 10 }.thin_history(&mut new, &series(&[30], &[5.0])), 4);
        assert_eq!(new.timestamps, [7, 12]);
    }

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
