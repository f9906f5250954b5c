//! Tells an append which of its samples may have the timestamp of a sample that has left the head. Only these
//! need a lookup to find conflicts (`conflicts/losses.rs`).
//!
//! A live series is always ahead of its flushed samples, so it needs none. A series that sends a backlog needs one,
//! which also finds the gap that its next samples will fall into.

use std::ops::{Range, RangeInclusive};

use roaring::RoaringBitmap;

/// Upper bounds of the timestamps that a shard has outside its head.
#[derive(Debug, Default)]
pub(crate) struct FlushedTimes {
    /// The newest timestamp of the latest flush.
    latest_flush_ms: Option<i64>,
    /// The series of the latest flush by ordinal, each with the milliseconds by which it ends before the flush.
    latest_flush: Vec<(u32, u32)>,
    /// The newest timestamp of all other segments.
    others_ms: Option<i64>,
    /// By ordinal, times at which a series has no sample outside the head.
    gaps: foldhash::HashMap<u32, Range<i64>>,
    /// Changes whenever the gaps become invalid.
    version: u64,
}

impl FlushedTimes {
    /// Records a flush of these series, each with its newest timestamp.
    pub(crate) fn add_flush(&mut self, series: &[(u32, i64)]) {
        let Some(flush_ms) = series.iter().map(|(_, newest_ms)| *newest_ms).max() else { return };
        self.others_ms = self.others_ms.max(self.latest_flush_ms);
        self.latest_flush_ms = Some(flush_ms);

        let distance = |newest_ms: i64| u32::try_from(flush_ms.abs_diff(newest_ms)).unwrap_or(u32::MAX);
        self.latest_flush =
            series.iter().map(|(ordinal, newest_ms)| (*ordinal, distance(*newest_ms))).collect();
        self.latest_flush.sort_unstable();
        self.latest_flush.dedup_by_key(|(ordinal, _)| *ordinal);
        self.forget_gaps();
    }

    /// Records that samples up to this time are in segments that no flush of this process wrote.
    pub(crate) fn add_segment(&mut self, last_ms: i64) {
        self.others_ms = self.others_ms.max(Some(last_ms));
        self.forget_gaps();
    }

    /// Records that these series have left the index. They return with other ordinals.
    pub(crate) fn evict(&mut self, ordinals: &RoaringBitmap) {
        let newest_ms = ordinals.iter().filter_map(|ordinal| self.latest_flush_of(ordinal)).max();
        self.others_ms = self.others_ms.max(newest_ms);
    }

    /// The newest timestamp of a series in the latest flush.
    fn latest_flush_of(&self, ordinal: u32) -> Option<i64> {
        let at = self.latest_flush.binary_search_by_key(&ordinal, |(ordinal, _)| *ordinal).ok()?;
        Some(self.latest_flush_ms? - i64::from(self.latest_flush[at].1))
    }

    pub(crate) fn forget_gaps(&mut self) {
        self.gaps = foldhash::HashMap::default();
        self.version += 1;
    }

    pub(crate) fn version(&self) -> u64 {
        self.version
    }

    /// Records gaps that were read since `version`, unless samples have left the head meanwhile.
    pub(crate) fn add_gaps(&mut self, version: u64, gaps: Vec<(u32, Range<i64>)>) {
        if version == self.version {
            self.gaps.extend(gaps);
        }
    }

    /// Whether any series may have a sample outside the head at this time or later.
    pub(crate) fn reaches(&self, time_ms: i64) -> bool {
        Some(time_ms) <= self.latest_flush_ms.max(self.others_ms)
    }

    /// Whether a series may have a sample outside the head at one of these times.
    pub(crate) fn may_have(&self, ordinal: u32, times: &RangeInclusive<i64>) -> bool {
        let own_ms = self.latest_flush_of(ordinal);
        let is_within = |gap: &Range<i64>| gap.contains(times.start()) && gap.contains(times.end());
        Some(*times.start()) <= own_ms.max(self.others_ms) && !self.gaps.get(&ordinal).is_some_and(is_within)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_live_series_needs_no_lookup_even_if_another_is_ahead() {
        let mut flushed = FlushedTimes::default();
        assert!(!flushed.reaches(i64::MIN));
        flushed.add_flush(&[(7, 600_000), (3, 900), (3, 1000)]);

        assert!(flushed.reaches(600_000) && !flushed.reaches(600_001));
        assert!(flushed.may_have(3, &(1000..=2000)) && !flushed.may_have(3, &(1001..=2000)));
        assert!(!flushed.may_have(4, &(0..=0)));
    }

    #[test]
    fn a_gap_holds_until_samples_leave_the_head() {
        let mut flushed = FlushedTimes::default();
        flushed.add_segment(9000);
        let version = flushed.version();
        flushed.add_gaps(version, vec![(1, 100..200)]);
        assert!(!flushed.may_have(1, &(100..=199)) && flushed.may_have(1, &(100..=200)));

        flushed.add_flush(&[(1, 150)]);
        flushed.add_gaps(version, vec![(1, 100..200)]);
        assert!(flushed.may_have(1, &(150..=150)));
    }
}
