//! Sums of sample hashes by the minute of their timestamps, for the samples in memory.

use std::collections::BTreeMap;
use std::ops::Range;

use crate::segments::keys::{MINUTE_MS, WINDOW_MS};

/// Approximate memory per sum, in bytes.
const ENTRY_BYTES: usize = 32;

/// A wrapping sum for each minute and window that has samples, by its first millisecond.
#[derive(Clone, Debug, Default)]
pub(crate) struct MinuteSums {
    minutes: BTreeMap<i64, u64>,
    /// Every query needs these for each shard, so they are not added up from the minutes.
    windows: BTreeMap<i64, u64>,
}

impl MinuteSums {
    /// Adds hashes or sums, each with a timestamp in its minute.
    pub(crate) fn extend(&mut self, hashes: impl Iterator<Item = (i64, u64)>) {
        let mut hashes = hashes.peekable();
        while let Some((timestamp, mut sum)) = hashes.next() {
            let start = timestamp - timestamp.rem_euclid(MINUTE_MS);
            while let Some((_, hash)) = hashes.next_if(|(time, _)| (start..start + MINUTE_MS).contains(time))
            {
                sum = sum.wrapping_add(hash);
            }

            for entry in [self.minutes.entry(start), self.windows.entry(window_start(start))] {
                let total = entry.or_default();
                *total = total.wrapping_add(sum);
            }
        }
    }

    /// The minutes or windows that begin in a time range, with their sums.
    pub(crate) fn within(&self, range: Range<i64>, period_ms: i64) -> impl Iterator<Item = (i64, u64)> {
        let sums = if period_ms == WINDOW_MS { &self.windows } else { &self.minutes };
        sums.range(range).map(|(start, sum)| (*start, *sum))
    }

    /// The sum of the minutes that precede a minute in its window. It is cheapest for the newest minutes.
    pub(crate) fn before(&self, minute_ms: i64) -> u64 {
        let start = window_start(minute_ms);
        let total = self.windows.get(&start).copied().unwrap_or_default();
        self.minutes.range(minute_ms..start + WINDOW_MS).fold(total, |rest, (_, sum)| rest.wrapping_sub(*sum))
    }

    /// All minutes with their sums.
    pub(crate) fn iter(&self) -> impl Iterator<Item = (i64, u64)> {
        self.within(i64::MIN..i64::MAX, MINUTE_MS)
    }

    pub(crate) fn bytes(&self) -> usize {
        (self.minutes.len() + self.windows.len()) * ENTRY_BYTES
    }
}

fn window_start(timestamp: i64) -> i64 {
    timestamp - timestamp.rem_euclid(WINDOW_MS)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sums_of_windows_equal_those_of_their_minutes() {
        let samples = [(WINDOW_MS + 1, 8), (5, u64::MAX), (6, 2), (WINDOW_MS - 1, 4), (MINUTE_MS, 2)];
        let mut sums = MinuteSums::default();
        sums.extend(samples.into_iter());

        assert_eq!(Vec::from_iter(sums.within(0..i64::MAX, WINDOW_MS)), [(0, 7), (WINDOW_MS, 8)]);
        let minutes = [0, MINUTE_MS, WINDOW_MS - MINUTE_MS, WINDOW_MS, WINDOW_MS + MINUTE_MS];
        assert_eq!(minutes.map(|minute| sums.before(minute)), [0, 1, 3, 0, 8]);
    }
}
