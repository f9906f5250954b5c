//! Sums of sample hashes by the minute of their timestamps, for the samples in memory.

use std::collections::BTreeMap;
use std::ops::Range;

use crate::segments::keys::{MINUTE_MS, WINDOW_MS};

/// The sums of this many minutes share an entry, because a backfill has all minutes of many days. It divides a window.
const GROUP_MINUTES: usize = 12;
const GROUP_MS: i64 = 12 * MINUTE_MS;
/// Approximate memory per entry besides its sums, in bytes.
const ENTRY_BYTES: usize = 24;

/// A wrapping sum for each minute and window that has samples, by its first millisecond.
#[derive(Clone, Debug, Default)]
pub(crate) struct MinuteSums {
    /// A minute without samples has the sum 0.
    groups: BTreeMap<i64, [u64; GROUP_MINUTES]>,
    /// Every query needs these for each shard, so they are not added up from the minutes.
    windows: BTreeMap<i64, u64>,
}

impl MinuteSums {
    /// Adds hashes or sums, each with a timestamp in its minute.
    pub(crate) fn extend(&mut self, mut hashes: impl Iterator<Item = (i64, u64)>) {
        let mut next = hashes.next();
        while let Some((first, _)) = next {
            let start = first - first.rem_euclid(GROUP_MS);
            let minutes = self.groups.entry(start).or_default();
            let window = self.windows.entry(window_start(start)).or_default();
            while let Some((timestamp, hash)) =
                next.filter(|(time, _)| (start..start + GROUP_MS).contains(time))
            {
                let minute =
                    &mut minutes[usize::try_from((timestamp - start) / MINUTE_MS).expect("it follows")];
                (*minute, *window) = (minute.wrapping_add(hash), window.wrapping_add(hash));
                next = hashes.next();
            }
        }
    }

    /// The minutes or windows that begin in a time range, with their sums.
    pub(crate) fn within(&self, range: Range<i64>, period_ms: i64) -> impl Iterator<Item = (i64, u64)> {
        let windows = (period_ms == WINDOW_MS).then(|| self.windows.range(range.clone()));
        let minutes = windows.is_none().then(|| self.minutes(range));
        windows.into_iter().flatten().map(|(start, sum)| (*start, *sum)).chain(minutes.into_iter().flatten())
    }

    fn minutes(&self, range: Range<i64>) -> impl Iterator<Item = (i64, u64)> {
        let groups = self.groups.range(range.start.saturating_sub(GROUP_MS - 1)..range.end);
        let minutes = groups
            .flat_map(|(start, sums)| (0..).zip(sums).map(move |(at, sum)| (start + at * MINUTE_MS, *sum)));
        minutes.filter(move |(start, sum)| *sum != 0 && range.contains(start))
    }

    /// The sum of the minutes that precede a minute in its window. It is cheapest for the newest minutes.
    pub(crate) fn before(&self, minute_ms: i64) -> u64 {
        let start = window_start(minute_ms);
        let total = self.windows.get(&start).copied().unwrap_or_default();
        self.minutes(minute_ms..start + WINDOW_MS).fold(total, |rest, (_, sum)| rest.wrapping_sub(sum))
    }

    /// All minutes with their sums.
    pub(crate) fn iter(&self) -> impl Iterator<Item = (i64, u64)> {
        self.minutes(i64::MIN..i64::MAX)
    }

    /// All windows with their sums.
    pub(crate) fn windows(&self) -> impl Iterator<Item = (i64, u64)> {
        self.windows.iter().map(|(start, sum)| (*start, *sum))
    }

    pub(crate) fn bytes(&self) -> usize {
        self.groups.len() * (ENTRY_BYTES + 8 * GROUP_MINUTES) + self.windows.len() * (ENTRY_BYTES + 8)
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
