//! An index of the head by time: the series that have a sample in each period of about two minutes. It tells
//! which series have samples in a time range without visiting them.

use std::collections::BTreeMap;

use roaring::RoaringBitmap;
use saturn_model::varint::{put_varint, put_zigzag};

use crate::wire::{Reader, put_bitmap};

/// A period has 2^17 ms, so that a range of five minutes contains a whole one.
const PERIOD_BITS: u32 = 17;
/// A head with samples in more periods holds a backfill. It is not indexed, which bounds the memory.
const PERIODS_MAX: usize = 256;

fn period_of(timestamp: i64) -> i64 {
    timestamp >> PERIOD_BITS
}

/// The series of each period. `None` once there have been too many periods.
#[derive(Clone, Debug)]
pub(super) struct Periods(Option<BTreeMap<i64, RoaringBitmap>>);

impl Default for Periods {
    fn default() -> Self {
        Self(Some(BTreeMap::new()))
    }
}

impl Periods {
    /// Records samples of a series. `known` is the timestamp of an earlier one.
    #[inline]
    pub(super) fn add(&mut self, ordinal: u32, known: Option<i64>, timestamps: &[i64]) {
        let mut last = known.map(period_of);
        for period in timestamps.iter().copied().map(period_of) {
            if last.replace(period) != Some(period) {
                self.insert(period, ordinal);
            }
        }
    }

    fn insert(&mut self, period: i64, ordinal: u32) {
        if let Some(periods) = &mut self.0 {
            periods.entry(period).or_default().insert(ordinal);
        }
        self.0.take_if(|periods| periods.len() > PERIODS_MAX);
    }

    /// Appends the form in checkpoints: the number of periods plus one, or 0 without an index, and the periods.
    pub(super) fn save(&self, out: &mut Vec<u8>) {
        put_varint(out, self.0.as_ref().map_or(0, |periods| periods.len() as u64 + 1));
        for (period, series) in self.0.iter().flatten() {
            put_zigzag(out, *period);
            put_bitmap(out, series);
        }
    }

    pub(super) fn load(reader: &mut Reader<'_>) -> Option<Self> {
        let Some(count) = reader.varint()?.checked_sub(1) else { return Some(Self(None)) };
        let periods = (0..count).map(|_| Some((reader.zigzag()?, reader.bitmap()?)));
        Some(Self(Some(periods.collect::<Option<_>>()?)))
    }

    /// Removes the series from `open` for which the index tells whether they have a sample from `start` to `end`,
    /// both inclusive. Returns those of them that have one.
    pub(super) fn decide(&self, open: &mut RoaringBitmap, start: i64, end: i64) -> RoaringBitmap {
        let Some(periods) = self.0.as_ref().filter(|_| start <= end) else { return RoaringBitmap::new() };
        let (wanted, first, last) = (open.clone(), period_of(start), period_of(end));
        for (_, series) in periods.range(first..=last).filter(|(period, _)| ![first, last].contains(period)) {
            *open -= series;
            if open.is_empty() {
                return wanted;
            }
        }
        let present = wanted - &*open;
        for side in [periods.range(..=last), periods.range(first..)] {
            *open = side.fold(RoaringBitmap::new(), |found, (_, series)| found | (&*open & series));
        }
        present
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_series_at_the_ends_of_a_range_stay_open() {
        let mut periods = Periods::default();
        for (ordinal, minutes) in (0..).zip([&[1, 30, 59][..], &[1], &[59], &[20], &[1, 59]]) {
            periods.add(ordinal, None, &minutes.iter().map(|minute| minute * 60_000).collect::<Vec<_>>());
        }
        let mut open = RoaringBitmap::from_iter(0..6);
        let present = periods.decide(&mut open, 20 * 60_000, 40 * 60_000);
        assert_eq!((Vec::from_iter(present), Vec::from_iter(open)), (vec![0], vec![3, 4]));
    }
}
