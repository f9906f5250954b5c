//! Sums of sample hashes by the minute of their timestamps, for the samples in memory.

use std::collections::BTreeMap;
use std::ops::Range;

use crate::segments::keys::MINUTE_MS;

/// Approximate memory per minute, in bytes.
const ENTRY_BYTES: usize = 32;

/// A wrapping sum for each minute that has samples, by the minute's first millisecond.
#[derive(Clone, Debug, Default)]
pub(crate) struct MinuteSums(BTreeMap<i64, u64>);

impl MinuteSums {
    /// Adds hashes or sums, each with a timestamp in its minute.
    pub(crate) fn extend(&mut self, hashes: impl Iterator<Item = (i64, u64)>) {
        let mut hashes = hashes.peekable();
        while let Some((timestamp, first)) = hashes.next() {
            let start = timestamp - timestamp.rem_euclid(MINUTE_MS);
            let sum = self.0.entry(start).or_default();
            *sum = sum.wrapping_add(first);
            while let Some((_, hash)) = hashes.next_if(|(time, _)| (start..start + MINUTE_MS).contains(time))
            {
                *sum = sum.wrapping_add(hash);
            }
        }
    }

    /// The minutes that begin in a time range, with their sums.
    pub(crate) fn within(&self, range: Range<i64>) -> impl Iterator<Item = (i64, u64)> {
        self.0.range(range).map(|(start, sum)| (*start, *sum))
    }

    /// All minutes with their sums.
    pub(crate) fn iter(&self) -> impl Iterator<Item = (i64, u64)> {
        self.within(i64::MIN..i64::MAX)
    }

    pub(crate) fn bytes(&self) -> usize {
        self.0.len() * ENTRY_BYTES
    }
}
