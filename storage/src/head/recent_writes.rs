//! Checksums of recent writes: sums of the hashes of appended samples, per second of their timestamps.
//!
//! If two replicas have the same sum for some seconds, they have the same samples there, and need not read
//! them. Every append counts, even one that repeats a sample, so there is no need to find out whether a
//! sample is new. A sample that reached only one replica twice makes the sums differ, and then the samples
//! are compared. Samples that are imported, backfilled or deleted invalidate the sums up to their seconds.

use std::collections::VecDeque;

use smart_default::SmartDefault;

use crate::segments::keys::MINUTE_MS;

/// Maximum number of seconds with samples that are tracked.
const SECONDS_MAX: usize = 1024;
const SECOND_MS: i64 = 1000;
/// Offsets in seconds at which sums end before the end of a read. The newest samples may still be in flight
/// to one of two replicas.
const ENDS_EARLIER_S: [i64; 3] = [0, 3, IN_FLIGHT_MS / SECOND_MS];
/// The age up to which samples are expected to be in flight.
pub(crate) const IN_FLIGHT_MS: i64 = 15_000;

/// Cumulative hash sums of one shard's recently appended samples.
#[derive(Debug, SmartDefault)]
pub(crate) struct RecentWrites {
    /// The first second for which the sums are valid.
    #[default(i64::MIN)]
    from: i64,
    /// Seconds in ascending order, each with the sum of all hashes up to and including it.
    sums: VecDeque<(i64, u64)>,
    /// The cumulative sum before the first entry of `sums`.
    before: u64,
}

/// Sums of the sample hashes of one batch.
#[derive(Debug, Default)]
pub(crate) struct BatchSums {
    by_second: Vec<(i64, u64)>,
    /// Those of backfills, by the start of their minutes. Tracking their seconds would take longer than storing them.
    by_minute: Vec<(i64, u64)>,
}

impl BatchSums {
    /// Adds samples, each as its timestamp and hash.
    pub(crate) fn extend(&mut self, samples: impl Iterator<Item = (i64, u64)>) {
        for (timestamp, hash) in samples {
            match self.by_second.last_mut() {
                Some((second, sum)) if *second == second_of(timestamp) => *sum = sum.wrapping_add(hash),
                _ => self.by_second.push((second_of(timestamp), hash)),
            }
        }
    }

    /// Like [`BatchSums::extend`], for many old samples.
    pub(crate) fn extend_by_backfill(&mut self, samples: impl Iterator<Item = (i64, u64)>) {
        let (mut minute, mut sum) = (0..0, 0_u64);
        for (timestamp, hash) in samples {
            if !minute.contains(&timestamp) {
                self.by_minute.extend((!minute.is_empty()).then_some((minute.start, sum)));
                let start = timestamp - timestamp.rem_euclid(MINUTE_MS);
                (minute, sum) = (start..start + MINUTE_MS, 0);
            }
            sum = sum.wrapping_add(hash);
        }
        self.by_minute.extend((!minute.is_empty()).then_some((minute.start, sum)));
    }

    /// Leaves one sum for each second if there are many, because each may take a pass over the tracked seconds.
    pub(crate) fn combine(&mut self) {
        if self.by_second.len() > SECONDS_MAX {
            self.by_second.sort_unstable_by_key(|(second, _)| *second);
            self.by_second.dedup_by(|(second, sum), (earlier, total)| {
                *total = total.wrapping_add(if second == earlier { *sum } else { 0 });
                second == earlier
            });
        }
    }

    /// The sums, each with a timestamp in its minute. A minute may occur several times.
    pub(crate) fn iter(&self) -> impl Iterator<Item = (i64, u64)> {
        let by_second = self.by_second.iter().map(|(second, sum)| (second * SECOND_MS, *sum));
        by_second.chain(self.by_minute.iter().copied())
    }
}

fn second_of(time_ms: i64) -> i64 {
    time_ms.div_euclid(SECOND_MS)
}

impl RecentWrites {
    /// Adds the sums of an appended batch.
    pub(crate) fn add(&mut self, sums: &BatchSums) {
        if let Some(last_minute) = sums.by_minute.iter().map(|(start, _)| start).max() {
            self.invalidate(last_minute + MINUTE_MS - 1);
        }
        sums.by_second.iter().for_each(|(second, sum)| self.add_to(*second, *sum));
    }

    fn add_to(&mut self, second: i64, sum: u64) {
        if second < self.from {
            return;
        }
        // Most samples are recent, so a search from the end is short.
        let at = self.sums.iter().rposition(|(tracked, _)| *tracked < second).map_or(0, |before| before + 1);
        if self.sums.get(at).is_none_or(|(tracked, _)| *tracked != second) {
            let before = self.up_to(at);
            self.sums.insert(at, (second, before));
        }
        self.sums.range_mut(at..).for_each(|(_, all)| *all = all.wrapping_add(sum));
        if self.sums.len() > SECONDS_MAX {
            self.drop_first();
        }
    }

    /// Invalidates the sums up to `until_ms`, after samples changed other than by an append.
    pub(crate) fn invalidate(&mut self, until_ms: i64) {
        let second = second_of(until_ms);
        while self.sums.front().is_some_and(|(first, _)| *first <= second) {
            self.drop_first();
        }
        self.from = self.from.max(second.saturating_add(1));
    }

    /// Invalidates the sums after a deletion of existing samples up to `until_ms`. Seconds after the newest
    /// sample stay valid.
    pub(crate) fn invalidate_deleted(&mut self, until_ms: i64) {
        if let Some((newest, _)) = self.sums.back() {
            self.invalidate(until_ms.min(newest * SECOND_MS));
        }
    }

    fn drop_first(&mut self) {
        if let Some((second, sum)) = self.sums.pop_front() {
            (self.from, self.before) = (self.from.max(second + 1), sum);
        }
    }

    /// The sums from the second of `start_ms` up to each of the [`ends`]. Empty if they are not valid that
    /// far back.
    pub(crate) fn between(&self, start_ms: i64, end_ms: i64) -> impl Iterator<Item = u64> {
        let start = second_of(start_ms);
        let sum_before = move |second: i64| self.up_to(self.position(second));
        let before = sum_before(start);
        let valid = ends(start_ms, end_ms).filter(move |_| start >= self.from);
        valid.map(move |end| sum_before(end).wrapping_sub(before))
    }

    /// The number of entries before a second.
    fn position(&self, second: i64) -> usize {
        // Each query needs this for each shard. If all later seconds have samples, it takes no search.
        let later_max = self.sums.back().map_or(0, |(newest, _)| newest - second + 1);
        let at = self.sums.len().saturating_sub(usize::try_from(later_max).unwrap_or(0));
        if self.sums.get(at).is_none_or(|(tracked, _)| *tracked >= second) {
            return at;
        }

        self.sums.partition_point(|(tracked, _)| *tracked < second)
    }

    /// The cumulative sum before the entry at index `at`.
    fn up_to(&self, at: usize) -> u64 {
        at.checked_sub(1).and_then(|last| self.sums.get(last)).map_or(self.before, |(_, sum)| *sum)
    }
}

/// The seconds before which sums end.
fn ends(start_ms: i64, end_ms: i64) -> impl Iterator<Item = i64> {
    let (start, end) = (second_of(start_ms), second_of(end_ms) + 1);
    ENDS_EARLIER_S.into_iter().map(move |earlier| end - earlier).filter(move |end| *end > start)
}

/// Compares the sums of two replicas for a read of this time range. Returns the time before which they have
/// the same samples.
pub(crate) fn same_before((start_ms, end_ms): (i64, i64), one: &[u64], other: &[u64]) -> Option<i64> {
    let mut sums = one.iter().zip(other);
    ends(start_ms, end_ms)
        .find(|_| sums.next().is_some_and(|(one, other)| one == other))
        .map(|end| end.saturating_mul(SECOND_MS))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Builds the sums of samples given as (timestamp in milliseconds, hash).
    fn recent_writes(samples: &[(i64, u64)]) -> RecentWrites {
        let (mut recent, mut sums) = (RecentWrites::default(), BatchSums::default());
        sums.extend(samples.iter().copied());
        recent.add(&sums);
        recent
    }

    const RANGE: (i64, i64) = (1000, 60_500);

    fn same(one: &RecentWrites, other: &RecentWrites) -> Option<i64> {
        same_before(
            RANGE,
            &one.between(RANGE.0, RANGE.1).collect::<Vec<_>>(),
            &other.between(RANGE.0, RANGE.1).collect::<Vec<_>>(),
        )
    }

    #[test]
    fn the_order_of_arrival_does_not_matter() {
        let one = recent_writes(&[(1500, 3), (2500, 4), (2600, 5), (60_700, 6)]);
        let other = recent_writes(&[(60_700, 6), (2600, 5), (1500, 3), (2500, 4)]);
        assert_eq!(same(&one, &other), Some(61_000));
        assert_eq!(one.between(1000, 2999).collect::<Vec<_>>(), [12]);
        assert_eq!(one.between(2000, 2999).collect::<Vec<_>>(), [9]);
        let before = recent_writes(&[(500, 9), (1500, 3), (2500, 4), (2600, 5), (60_700, 6)]);
        assert_eq!(same(&one, &before), Some(61_000), "what is earlier does not matter");
    }

    #[test]
    fn seconds_are_found_with_and_without_gaps() {
        for pattern in 0..1 << 8 {
            let seconds = Vec::from_iter((0..8).filter(|second| pattern >> second & 1 == 1));
            let recent = recent_writes(&Vec::from_iter(seconds.iter().map(|second| (second * 1000, 1))));

            for second in -2..10 {
                let earlier = seconds.iter().filter(|tracked| **tracked < second).count();
                assert_eq!(recent.position(second), earlier, "{second} in {seconds:?}");
            }
        }
    }

    #[test]
    fn sample_on_only_one_replica_is_detected() {
        let samples = [(1500, 3), (20_500, 4), (40_500, 5)];
        let lacks = |time: i64| {
            let one = recent_writes(&[&samples[..], &[(time, 7)]].concat());
            (same(&one, &recent_writes(&samples)), same(&recent_writes(&samples), &one))
        };
        assert_eq!(lacks(60_400), (Some(58_000), Some(58_000)));
        assert_eq!(lacks(57_000), (Some(46_000), Some(46_000)));
        assert_eq!(lacks(45_999), (None, None));
        assert_eq!(lacks(1000), (None, None));
        assert_eq!(lacks(999), (Some(61_000), Some(61_000)));
    }

    #[test]
    fn other_changes_invalidate_the_sums() {
        let mut recent = recent_writes(&[(1500, 3), (2500, 4)]);
        recent.invalidate(1999);
        recent.add_to(1, 5);
        assert!(recent.between(1999, 9000).next().is_none());
        assert_eq!(recent.between(2000, 2000).collect::<Vec<_>>(), [4]);
        recent.invalidate(500);
        assert_eq!(recent.between(2000, 2000).collect::<Vec<_>>(), [4]);
        recent.invalidate_deleted(i64::MAX);
        assert!(recent.between(2000, 2000).next().is_none());
        assert_eq!(recent.between(3000, 3000).collect::<Vec<_>>(), [0]);
        recent.invalidate(i64::MAX);
        assert!(recent.between(i64::MAX - 1, i64::MAX).next().is_none());
    }

    #[test]
    fn only_the_latest_seconds_are_tracked() {
        let samples: Vec<_> = (0..2000).map(|second| (second * 1000, 1)).collect();
        let recent = recent_writes(&samples);
        assert!(recent.between(900_000, 999_000).next().is_none());
        assert_eq!(recent.between(1_000_000, 1_999_000).collect::<Vec<_>>(), [1000, 997, 985]);
    }
}
