//! Deduplication by interval, for HA pairs without a replica label.
//!
//! Each sample moves to the end of its interval. The samples of both replicas then have the same timestamp, and the storage
//! keeps the larger value (`saturn_model::resolve`). This needs no state, so the result depends neither on the receiving
//! nodes nor on the order of arrival, and readers see an ordinary series.
//!
//! With the start of the interval, queries would see values that the other replica is still going to replace.

use std::collections::BTreeMap;
use std::sync::Arc;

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

    /// Keeps one imported sample in each interval, moves it like a live one, and returns the number of removed samples.
    ///
    /// In an interval with a stored value, the sample takes that timestamp, and so counts as present. No sample moves past
    /// `last_ms`, because a batch stays within its day.
    pub(crate) fn align_history(
        self,
        new: &mut SeriesColumns,
        stored: &SeriesColumns,
        last_ms: i64,
    ) -> usize {
        if self == Self::OFF {
            return 0;
        }

        let interval_of = |time: i64| self.stored_time(TimestampMs(time), false).0;
        let taken =
            BTreeMap::from_iter(stored.value_times().into_iter().map(|time| (interval_of(time), time)));
        let mut largest: BTreeMap<i64, (i64, f64)> = BTreeMap::new();
        let mut markers = Vec::new();
        for (time, value) in comparable_values(new) {
            if is_stale_nan(value) {
                markers.push(time);
            } else if largest.get(&interval_of(time)).is_none_or(|(_, other)| value.total_cmp(other).is_ge())
            {
                largest.insert(interval_of(time), (time, value));
            }
        }

        let mut sources: BTreeMap<i64, i64> = BTreeMap::new();
        for (&end, &(time, _)) in &largest {
            let free = if end <= last_ms { end } else { time };
            sources.insert(taken.get(&end).copied().unwrap_or(free), time);
        }
        for time in markers {
            // A series has not ended while the other replica still has it.
            let end = self.stored_time(TimestampMs(time), true).0;
            if !largest.contains_key(&end) && !taken.contains_key(&end) {
                sources.entry(end.min(last_ms)).or_insert(time);
            }
        }
        sources.retain(|time, _| *time <= last_ms);

        let removed = new.len() - sources.len();
        *new = with_timestamps(new, &sources);
        removed
    }

    /// The last end of an interval at or before this time.
    pub(crate) fn round_down(self, time_ms: i64) -> i64 {
        time_ms - time_ms.checked_rem(self.ms).unwrap_or(0)
    }
}

/// The timestamp of each sample, with the value that decides a conflict.
fn comparable_values(series: &SeriesColumns) -> impl Iterator<Item = (i64, f64)> {
    let floats = series.timestamps.iter().copied().zip(series.values.iter().copied());
    let histograms = &series.histograms;
    let counts = histograms
        .values
        .iter()
        .map(|histogram| if histogram.is_stale() { histogram.sum } else { histogram.count });
    floats.chain(histograms.timestamps.iter().copied().zip(counts))
}

/// Copies samples to other timestamps. `sources` maps each new timestamp to that of its sample.
fn with_timestamps(series: &SeriesColumns, sources: &BTreeMap<i64, i64>) -> SeriesColumns {
    let mut moved = SeriesColumns { labels: series.labels.clone(), ..SeriesColumns::default() };
    for (time, source) in sources {
        if let Ok(at) = series.timestamps.binary_search(source) {
            moved.timestamps.push(*time);
            moved.values.push(series.values[at]);
        } else if let Ok(at) = series.histograms.timestamps.binary_search(source) {
            moved.histograms.push(*time, Arc::clone(&series.histograms.values[at]));
        }
    }
    moved
}

#[cfg(test)]
mod tests {
    use super::*;

    const TEN: DedupInterval = DedupInterval { ms: 10 };

    fn series(times: &[i64], values: &[f64]) -> SeriesColumns {
        SeriesColumns::floats(Default::default(), times.to_vec(), values.to_vec())
    }

    #[test]
    fn history_keeps_the_largest_value_of_each_interval() {
        let mut new = series(&[2, 7, 12, 17, 22, 27], &[1.0, 2.0, 4.0, 3.0, 5.0, 6.0]);

        assert_eq!(TEN.align_history(&mut new, &series(&[25], &[5.0]), 99), 3);
        assert_eq!(new.timestamps, [10, 20, 25]);
        assert_eq!(new.values, [2.0, 4.0, 6.0]);
    }

    #[test]
    fn history_stays_in_its_day() {
        let stale = f64::from_bits(saturn_model::STALE_NAN_BITS);
        let aligned = |stored: &[i64]| {
            let mut new = series(&[62, 72, 92, 97], &[1.0, stale, 2.0, stale]);
            TEN.align_history(&mut new, &series(stored, &vec![1.0; stored.len()]), 99);
            new.timestamps
        };

        assert_eq!(aligned(&[]), [70, 90, 92, 99]);
        assert_eq!(aligned(&[90, 100, 110]), [70]);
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
