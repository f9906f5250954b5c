//! A shard's checksums: sums of sample hashes by minute or by window, which are known without reading samples.
//!
//! A checksum adds up those of the segments and of the head. It may count a sample several times, but it counts
//! every visible sample, and no deleted one. So replicas with equal checksums have equal samples, whereas replicas
//! with different checksums must read the samples to find out.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::Arc;

use super::{Head, Shard};
use crate::head::minute_sums::MinuteSums;
use crate::segments::keys::{MINUTE_MS, Segment, Span, Tombstone, WINDOW_MS, Window, overlapping_from};

/// Consecutive periods of equal length, with their uncorrected sums.
#[derive(Debug, Default)]
pub(crate) struct Periods {
    range: Range<i64>,
    period_ms: i64,
    sums: Vec<u64>,
    /// Whether the sum of each period is a checksum.
    is_known: Vec<bool>,
}

impl Periods {
    fn reset(&mut self, range: Range<i64>, period_ms: i64) {
        let count = usize::try_from((range.end - range.start) / period_ms).expect("the range ascends");
        (self.range, self.period_ms) = (range, period_ms);
        self.sums.clear();
        self.sums.resize(count, 0);
        self.is_known.clear();
        self.is_known.resize(count, true);
    }

    /// The sums that are checksums.
    pub(crate) fn checksums(&self) -> impl Iterator<Item = Option<u64>> {
        self.sums.iter().zip(&self.is_known).map(|(sum, is_known)| is_known.then_some(*sum))
    }

    fn position(&self, timestamp: i64) -> usize {
        usize::try_from((timestamp - self.range.start) / self.period_ms).expect("it lies in the range")
    }

    fn add(&mut self, sums: impl Iterator<Item = (i64, u64)>) {
        let range = self.range.clone();
        for (timestamp, sum) in sums.filter(|(timestamp, _)| range.contains(timestamp)) {
            let at = self.position(timestamp);
            self.sums[at] = self.sums[at].wrapping_add(sum);
        }
    }

    /// Marks the periods that a time range touches as unknown. Both ends are inclusive.
    fn set_unknown(&mut self, first_ms: i64, last_ms: i64) {
        let (first_ms, last_ms) = (first_ms.max(self.range.start), last_ms.min(self.range.end - 1));
        if first_ms <= last_ms {
            let periods = self.position(first_ms)..=self.position(last_ms);
            self.is_known[periods].fill(false);
        }
    }
}

/// The state of a window before its samples are read; see [`Shard::correct_checksums`].
#[derive(Debug)]
pub(crate) struct UncorrectedSums {
    segments: Arc<Vec<Arc<Segment>>>,
    tombstones: Arc<Vec<Arc<Tombstone>>>,
    minutes: Periods,
    window: Periods,
}

impl Head {
    /// Adds up the sums of the segments and the head. `range` must consist of whole periods.
    fn periods(&self, range: Range<i64>, period_ms: i64) -> Periods {
        let mut periods = Periods::default();
        self.sum_periods(range, period_ms, &mut periods);
        periods
    }

    fn sum_periods(&self, range: Range<i64>, period_ms: i64, periods: &mut Periods) {
        self.sum_on_disk(range.clone(), period_ms, periods);
        for sums in self.sums_in_memory() {
            periods.add(sums.within(range.clone(), period_ms));
        }
    }

    fn sums_in_memory(&self) -> impl Iterator<Item = &MinuteSums> {
        self.flushing.as_deref().into_iter().chain([&self.samples]).map(|samples| &samples.sums)
    }

    fn sum_on_disk(&self, range: Range<i64>, period_ms: i64, periods: &mut Periods) {
        periods.reset(range.clone(), period_ms);
        let later = overlapping_from(&self.segments, range.start).map(|(_, segment)| segment);
        let near = later.take_while(|segment| segment.key.window.start() < range.end);
        for segment in near.filter(|segment| range.start < segment.end()) {
            if segment.is_downsampled {
                periods.set_unknown(segment.key.window.start(), segment.end() - 1);
            } else if segment.checksums.is_none() || segment.span.checksum_ms() > period_ms {
                periods.set_unknown(segment.first_ms, segment.last_ms);
            } else {
                periods.add(segment.timed_checksums());
            }
            for tombstone in self.tombstones.iter().filter(|tombstone| tombstone.affects(segment)) {
                periods.set_unknown(
                    tombstone.first_ms.max(segment.first_ms),
                    tombstone.last_ms.min(segment.last_ms),
                );
            }
        }
    }

    /// The checksum of the minutes that precede a minute in its window. `on_disk` is overwritten.
    pub(crate) fn checksum_before(&self, minute_ms: i64, on_disk: &mut Periods) -> Option<u64> {
        let length_ms = minute_ms.rem_euclid(WINDOW_MS);
        if length_ms == 0 {
            return Some(0);
        }

        let range = minute_ms - length_ms..minute_ms;
        self.sum_on_disk(range.clone(), length_ms, on_disk);
        let in_memory = self.sums_in_memory().map(|sums| sums.before(minute_ms));
        let corrections = self.corrections.minutes.range(range).map(|(_, sum)| *sum);
        on_disk.is_known[0].then(|| in_memory.chain(corrections).fold(on_disk.sums[0], u64::wrapping_add))
    }

    /// The checksum of each minute or window of a time range, which must consist of whole ones.
    pub(crate) fn checksums(&self, range: Range<i64>, period_ms: i64) -> Vec<Option<u64>> {
        let mut periods = Periods::default();
        self.sum_corrected(range, period_ms, &mut periods);
        periods.checksums().collect()
    }

    /// Like [`Head::checksums`], into a buffer.
    pub(crate) fn sum_corrected(&self, range: Range<i64>, period_ms: i64, periods: &mut Periods) {
        self.sum_periods(range.clone(), period_ms, periods);
        let mut minutes = self.corrections.minutes.range(range.clone()).map(|(start, sum)| (*start, *sum));
        if period_ms == WINDOW_MS {
            let windows = &self.corrections.windows;
            let is_replaced = |start: i64| windows.contains_key(&(start - start.rem_euclid(WINDOW_MS)));
            periods.add(minutes.by_ref().filter(|(start, _)| !is_replaced(*start)));
            for (start, sum) in windows.range(range) {
                let at = periods.position(*start);
                (periods.sums[at], periods.is_known[at]) = (periods.sums[at].wrapping_add(*sum), true);
            }
        }
        periods.add(minutes);
    }

    /// The sums of recent writes; see [`RecentWrites::between`](crate::head::recent_writes::RecentWrites::between).
    pub(crate) fn recent_sums(&self, start_ms: i64, end_ms: i64) -> impl Iterator<Item = u64> {
        self.recent_writes.between(start_ms, end_ms)
    }

    /// The windows and compacted days that have samples, each with a sum that changes when samples are added.
    pub(crate) fn change_sums(&self) -> Vec<(Range<i64>, u64)> {
        let mut periods: BTreeMap<i64, (i64, u64)> = BTreeMap::new();
        let of_segments = self.segments.iter().map(|segment| {
            let sums = segment.timed_checksums().map(|(_, sum)| sum);
            let sum =
                if segment.checksums.is_some() { sums.fold(0, u64::wrapping_add) } else { segment.samples };
            (segment.key.window.start()..segment.end(), sum)
        });
        let of_heads = self.sums_in_memory().flat_map(MinuteSums::windows);
        let of_heads =
            of_heads.filter_map(|(start, sum)| Window::of(start).map(|at| (at.start()..at.end(), sum)));
        for (range, sum) in of_segments.chain(of_heads) {
            let (end, all) = periods.entry(range.start).or_insert((range.end, 0));
            (*end, *all) = (range.end.max(*end), all.wrapping_add(sum));
        }
        let mut merged: Vec<(Range<i64>, u64)> = Vec::new();
        for (start, (end, sum)) in periods {
            match merged.last_mut() {
                Some((day, all)) if start < day.end => *all = all.wrapping_add(sum),
                _ => merged.push((start..end, sum)),
            }
        }
        merged
    }

    /// See `Engine::change_sums_by_minute`.
    pub(crate) fn change_sums_by_minute(&self, window: Window) -> Option<Vec<u64>> {
        let mut segments =
            self.segments.iter().filter(|segment| segment.touches(window.start(), window.end() - 1));
        let has_minutes = segments.all(|segment| {
            segment.checksums.is_some() && !segment.is_downsampled && segment.span.checksum_ms() == MINUTE_MS
        });
        has_minutes.then(|| self.periods(window.start()..window.end(), MINUTE_MS).sums)
    }

    /// The windows that have samples in memory.
    pub(crate) fn windows(&self) -> BTreeSet<Window> {
        self.sums_in_memory()
            .flat_map(MinuteSums::windows)
            .filter_map(|(start, _)| Window::of(start))
            .collect()
    }
}

impl Shard {
    /// Takes the sums of a window. Call this before reading its samples.
    pub(crate) fn uncorrected_sums(&self, window: Window) -> UncorrectedSums {
        let (head, range) = (self.head.lock(), window.start()..window.end());
        UncorrectedSums {
            segments: Arc::clone(&head.segments),
            tombstones: Arc::clone(&head.tombstones),
            minutes: head.periods(range.clone(), MINUTE_MS),
            window: head.periods(range, WINDOW_MS),
        }
    }

    /// Records the result of reading the time range `read` of a window: `exact` has a sum for each minute of the
    /// window. Samples that were appended during the read may then count twice.
    pub(crate) fn correct_checksums(&self, before: &UncorrectedSums, read: Range<i64>, exact: &[u64]) {
        let UncorrectedSums { segments, tombstones, minutes, window } = before;
        let mut head = self.head.lock();
        let day = Window::of(window.range.start).map(|window| Span::Day.first_window(window));
        if !Arc::ptr_eq(segments, &head.segments)
            || !Arc::ptr_eq(tombstones, &head.tombstones)
            || segments.iter().any(|segment| segment.is_downsampled && Some(segment.key.window) == day)
        {
            return;
        }
        let starts = (0..).map(|minute| window.range.start + minute * MINUTE_MS);
        for ((at, exact), start) in exact.iter().enumerate().zip(starts) {
            if minutes.is_known[at] && read.start <= start && start + MINUTE_MS <= read.end {
                match exact.wrapping_sub(minutes.sums[at]) {
                    0 => head.corrections.minutes.remove(&start),
                    correction => head.corrections.minutes.insert(start, correction),
                };
            }
        }
        if read == window.range && minutes.is_known.contains(&false) {
            let exact = exact.iter().fold(0_u64, |all, sum| all.wrapping_add(*sum));
            head.corrections.windows.insert(read.start, exact.wrapping_sub(window.sums[0]));
        }
    }
}
