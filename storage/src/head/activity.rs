//! Tracks when each series got its latest flushed sample, so that idle series can be evicted from memory.
//!
//! Time is divided into buckets of at most a minute, and a series belongs to the bucket of its latest sample.
//! It also stays in older buckets, which are dropped once they are old.

use std::collections::BTreeMap;
use std::time::Duration;

use roaring::RoaringBitmap;

/// A series with a sample of at most this age is live.
pub(crate) const LIVE_FOR_MS: i64 = 5 * 60_000;
/// Maximum length of a time bucket.
const BUCKET_MS_MAX: i64 = 60_000;
/// The idle time is divided into at least this many buckets.
const BUCKETS_MIN: i64 = 8;

/// The threshold that defines which series are idle.
#[derive(Clone, Copy, Debug)]
pub(crate) struct IdleThreshold {
    /// The current time, in milliseconds since the Unix epoch.
    pub(crate) now_ms: i64,
    /// A series is idle after this long without a sample.
    pub(crate) after: Duration,
}

/// The series that a flush evicts from memory.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Eviction {
    /// No series, because WAL records that are still to be replayed refer to series by ordinal.
    Disabled,
    /// The idle series.
    Idle(IdleThreshold),
}

/// The series of one shard, bucketed by the time of their latest sample.
#[derive(Debug, Default)]
pub(crate) struct Activity {
    /// The buckets, keyed by their last millisecond since the Unix epoch.
    buckets: BTreeMap<i64, RoaringBitmap>,
    /// The time of the last call to `record`.
    recorded_ms: Option<i64>,
}

impl IdleThreshold {
    fn after_ms(self) -> i64 {
        i64::try_from(self.after.as_millis()).unwrap_or(i64::MAX)
    }
}

impl Activity {
    /// Records series with the timestamps of their latest samples. All samples arrived since the last call,
    /// so old samples that a client delivers late count as of that call.
    pub(crate) fn record(&mut self, series: impl Iterator<Item = (u32, i64)>, idle: IdleThreshold) {
        let now_ms = idle.now_ms;
        let earliest = self.recorded_ms.map_or(now_ms, |recorded| recorded.min(now_ms));
        for (ordinal, latest_ms) in series {
            self.insert(ordinal, latest_ms.clamp(earliest, now_ms), idle);
        }
        self.buckets.values_mut().for_each(|series| _ = series.optimize());
        self.recorded_ms = Some(now_ms);
    }

    /// Records that a series was active at a time.
    pub(crate) fn insert(&mut self, ordinal: u32, at_ms: i64, idle: IdleThreshold) {
        self.bucket(at_ms, idle).insert(ordinal);
    }

    /// Records that these series are active now.
    pub(crate) fn record_all(&mut self, series: &RoaringBitmap, idle: IdleThreshold) {
        *self.bucket(idle.now_ms, idle) |= series;
        self.record(std::iter::empty(), idle);
    }

    fn bucket(&mut self, at_ms: i64, idle: IdleThreshold) -> &mut RoaringBitmap {
        let bucket_ms = (idle.after_ms() / BUCKETS_MIN).clamp(1, BUCKET_MS_MAX);
        let bucket = at_ms.div_euclid(bucket_ms);
        self.buckets.entry((bucket + 1) * bucket_ms - 1).or_default()
    }

    /// The end of the latest bucket of a series.
    pub(crate) fn latest_ms(&self, ordinal: u32) -> Option<i64> {
        self.buckets.iter().rev().find(|(_, active)| active.contains(ordinal)).map(|(end_ms, _)| *end_ms)
    }

    /// Groups `series` by the end of their latest bucket. Those without one are left out.
    pub(crate) fn group(&self, mut series: RoaringBitmap) -> Vec<(i64, RoaringBitmap)> {
        let mut groups = Vec::new();
        for (end_ms, active) in self.buckets.iter().rev() {
            groups.push((*end_ms, &series & active));
            series -= active;
        }
        groups
    }

    /// Removes the series that are not idle from `series`.
    pub(crate) fn retain_idle(&self, series: &mut RoaringBitmap, idle: IdleThreshold) {
        let old = idle.now_ms.saturating_sub(idle.after_ms());
        self.buckets.range(old.saturating_add(1)..).for_each(|(_, active)| *series -= active);
    }

    /// Drops the buckets that are too old to keep a series active or live.
    pub(crate) fn drop_old_buckets(&mut self, idle: IdleThreshold) {
        let old = idle.now_ms.saturating_sub(idle.after_ms().max(LIVE_FOR_MS));
        self.buckets = self.buckets.split_off(&old.saturating_add(1));
    }

    /// Series with a recent sample, as far as it was flushed.
    pub(crate) fn live(&self, now_ms: i64) -> RoaringBitmap {
        let mut live = RoaringBitmap::new();
        self.buckets.range(now_ms.saturating_sub(LIVE_FOR_MS)..).for_each(|(_, series)| live |= series);
        live
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MINUTE: i64 = 60_000;

    fn hour(now_ms: i64) -> IdleThreshold {
        IdleThreshold { now_ms, after: Duration::from_secs(3600) }
    }

    fn idle_of_four(activity: &mut Activity, idle: IdleThreshold) -> Vec<u32> {
        let mut series = RoaringBitmap::from_iter(0..4);
        activity.drop_old_buckets(idle);
        activity.retain_idle(&mut series, idle);
        series.iter().collect()
    }

    #[test]
    fn a_series_is_idle_an_hour_after_its_latest_sample() {
        let (mut activity, start) = (Activity::default(), 1000 * MINUTE);
        activity.record([].into_iter(), hour(start - 30 * MINUTE));
        let series = [(0, start), (1, start - 29 * MINUTE), (2, start + MINUTE)];
        activity.record(series.into_iter(), hour(start));
        assert_eq!(idle_of_four(&mut activity, hour(start)), [3]);
        assert_eq!(activity.live(start).iter().collect::<Vec<_>>(), [0, 2]);
        assert_eq!(idle_of_four(&mut activity, hour(start + 32 * MINUTE)), [1, 3]);
        // An old sample that arrived only now.
        activity.record([(1, 0)].into_iter(), hour(start + 35 * MINUTE));
        assert_eq!(idle_of_four(&mut activity, hour(start + 59 * MINUTE)), [3]);
        assert_eq!(idle_of_four(&mut activity, hour(start + 62 * MINUTE)), [0, 1, 2, 3]);
        assert!(activity.buckets.is_empty());
    }

    #[test]
    fn with_zero_idle_time_all_series_are_idle() {
        let (mut activity, idle) = (Activity::default(), IdleThreshold { now_ms: 7, after: Duration::ZERO });
        activity.record([(1, 5), (2, 7)].into_iter(), idle);
        assert_eq!(idle_of_four(&mut activity, idle), [0, 1, 2, 3]);
    }
}
