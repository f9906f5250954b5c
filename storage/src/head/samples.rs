//! The in-memory float samples of one shard, with one entry for each series that has any.
//!
//! Entries are separate from ordinals: a series whose samples were flushed and that gets no new ones takes no
//! space here. A flush takes the whole head and a new one begins, so entries are never freed individually.

use roaring::RoaringBitmap;
use saturn_model::varint::{put_varint, put_zigzag};

use crate::codec::Run;
use crate::conflicts::Conflicts;
use crate::head::minute_sums::MinuteSums;
use crate::head::periods::Periods;
use crate::head::series_buffer::SeriesBuffer;
use crate::wire::Reader;

/// The number of ordinals per directory block. Ordinals are in order of arrival, so series that are active at
/// the same time are close together; small blocks waste little where they are not.
const BLOCK: usize = 64;
const NO_ENTRY: u32 = u32::MAX;
/// Up to this many series are checked individually, instead of through the index by time.
const CHECKED_MAX: u64 = 16;

/// Samples in memory, by ordinal.
#[derive(Clone, Debug, Default)]
pub(crate) struct HeadSamples {
    /// The entries, in the order of their first append.
    entries: Vec<SeriesEntry>,
    /// Maps each ordinal to the index of its entry, or [`NO_ENTRY`].
    directory: Vec<Option<Box<[u32; BLOCK]>>>,
    /// The number of allocated directory blocks.
    blocks: usize,
    samples: usize,
    /// Heap bytes of all series buffers.
    heap_bytes: usize,
    periods: Periods,
    /// The sums of all samples that were appended since the last flush, including histograms and duplicates.
    pub(crate) sums: MinuteSums,
}

#[derive(Clone, Debug)]
struct SeriesEntry {
    ordinal: u32,
    buffer: SeriesBuffer,
}

/// The samples of a batch that are out of order. They are sorted and inserted together, because one request can have any
/// number of entries for a series.
#[derive(Debug, Default)]
pub(crate) struct UnorderedSamples(Vec<UnorderedSample>);

#[derive(Debug)]
struct UnorderedSample {
    ordinal: u32,
    timestamp: i64,
    value: f64,
}

impl HeadSamples {
    /// Creates an empty head with capacity for about as many series as `other` has.
    pub(crate) fn with_capacity_of(other: &Self) -> Self {
        let mut new = Self::default();
        new.entries.reserve_exact(other.entries.len() + other.entries.len() / 16);
        new.directory.reserve_exact(other.directory.len());
        new
    }

    /// Adds samples in any order. Returns the number of new timestamps.
    pub(crate) fn append(&mut self, ordinal: u32, timestamps: &[i64], values: &[f64]) -> usize {
        let mut unordered = UnorderedSamples::default();
        let new = self.append_ordered(ordinal, (timestamps, values), None, &mut unordered);
        new + self.insert_unordered(unordered, |_, _, _| {})
    }

    /// Adds the samples that are cheap to add, and returns their number. The others go to `unordered`. `run` has the same
    /// samples, if they are encoded already.
    #[inline]
    pub(crate) fn append_ordered(
        &mut self,
        ordinal: u32,
        (timestamps, values): (&[i64], &[f64]),
        run: Option<Run>,
        unordered: &mut UnorderedSamples,
    ) -> usize {
        let Some((first, last)) = timestamps.first().zip(timestamps.last()) else { return 0 };
        let entry = self.entry_index_or_insert(ordinal);
        let buffer = &mut self.entries[entry].buffer;
        self.periods.add(ordinal, buffer.last_timestamp(), timestamps);

        let new = match run.or_else(|| Run::of(timestamps, values)).filter(|_| !buffer.touches(*first, *last))
        {
            Some(run) => {
                buffer.counting_bytes(&mut self.heap_bytes, |buffer| buffer.insert_run(run));
                timestamps.len()
            }
            None => buffer.append_newer(ordinal, timestamps, values, &mut self.heap_bytes),
        };
        if new < timestamps.len() {
            let rest = timestamps[new..].iter().zip(&values[new..]);
            unordered.0.extend(rest.map(|(timestamp, value)| UnorderedSample {
                ordinal,
                timestamp: *timestamp,
                value: *value,
            }));
        }
        self.samples += new;
        new
    }

    /// Adds the samples that [`HeadSamples::append_ordered`] has left, and returns the number of new timestamps. Calls `changed`
    /// with the number of new timestamps of each series that has any, or conflicts.
    pub(crate) fn insert_unordered(
        &mut self,
        UnorderedSamples(mut all): UnorderedSamples,
        mut changed: impl FnMut(u32, usize, Conflicts),
    ) -> usize {
        let before = self.samples;
        all.sort_by_key(|sample| (sample.ordinal, sample.timestamp));
        for of_series in all.chunk_by(|a, b| a.ordinal == b.ordinal) {
            let ordinal = of_series[0].ordinal;
            let entry = self.entry_index_or_insert(ordinal);
            let samples = of_series.iter().map(|sample| (sample.timestamp, sample.value));
            let mut conflicts = Conflicts::default();
            let insert = |buffer: &mut SeriesBuffer| buffer.insert_sorted(samples, &mut conflicts);
            let new = self.entries[entry].buffer.counting_bytes(&mut self.heap_bytes, insert);

            self.samples += new;
            if new > 0 || conflicts.count > 0 {
                changed(ordinal, new, conflicts);
            }
        }
        self.samples - before
    }

    /// Loads the buffers of these series into the CPU's cache. In this loop the cache misses overlap, whereas each
    /// append would wait for its own.
    pub(crate) fn prefetch(&self, ordinals: impl Iterator<Item = u32>) {
        let bytes = ordinals.filter_map(|ordinal| self.buffer(ordinal)).map(SeriesBuffer::last_bytes);
        std::hint::black_box(bytes.fold(0, |all, byte| all ^ byte));
    }

    /// Like [`HeadSamples::prefetch`], for the newest sample only.
    pub(crate) fn prefetch_newest(&self, ordinals: impl Iterator<Item = u32>) {
        let times = ordinals.filter_map(|ordinal| self.buffer(ordinal)?.last_timestamp());
        std::hint::black_box(times.fold(0, |all, time| all ^ time));
    }

    /// Like [`HeadSamples::prefetch`], for the blocks that a read from `start` on needs.
    pub(crate) fn prefetch_blocks(&self, ordinals: impl Iterator<Item = u32>, start: i64) {
        let bytes =
            ordinals.filter_map(|ordinal| self.buffer(ordinal)).map(|buffer| buffer.block_bytes(start));
        std::hint::black_box(bytes.fold(0, |all, byte| all ^ byte));
    }

    /// Removes the series that [may have a sample](SeriesBuffer::touches) from `start` to `end`.
    pub(crate) fn remove_present(&self, series: &mut RoaringBitmap, start: i64, end: i64) {
        let touches = |ordinal: u32| self.buffer(ordinal).is_some_and(|buffer| buffer.touches(start, end));
        if series.len() <= CHECKED_MAX {
            return series.retain(|ordinal| !touches(ordinal));
        }

        let mut open = series.clone();
        *series -= self.periods.decide(&mut open, start, end);
        open.retain(touches);
        *series -= open;
    }

    /// The samples of a series, if it has any.
    pub(crate) fn buffer(&self, ordinal: u32) -> Option<&SeriesBuffer> {
        Some(&self.entries[self.entry_index(ordinal)?].buffer)
    }

    /// Ordinals and samples of all series that have any, in the order of their first append.
    pub(crate) fn iter(&self) -> impl Iterator<Item = (u32, &SeriesBuffer)> {
        self.iter_from(0)
    }

    /// Like [`HeadSamples::iter`], without the first `skipped` series.
    pub(crate) fn iter_from(&self, skipped: usize) -> impl Iterator<Item = (u32, &SeriesBuffer)> {
        self.entries[skipped..].iter().map(|entry| (entry.ordinal, &entry.buffer))
    }

    pub(crate) fn reserve(&mut self, series: usize) {
        self.entries.reserve_exact(series);
    }

    /// Adds a series from a checkpoint.
    pub(crate) fn load_series(&mut self, ordinal: u32, reader: &mut Reader<'_>) -> Option<()> {
        let buffer = SeriesBuffer::load(reader)?;
        self.samples += buffer.len();
        self.heap_bytes += buffer.heap_bytes();

        let entry = self.entry_index_or_insert(ordinal);
        self.entries[entry].buffer = buffer;
        Some(())
    }

    /// Appends the index by time and the sums, for a checkpoint.
    pub(crate) fn save_indexes(&self, out: &mut Vec<u8>) {
        self.periods.save(out);
        put_varint(out, self.sums.iter().count() as u64);
        for (minute, sum) in self.sums.iter() {
            put_zigzag(out, minute);
            put_varint(out, sum);
        }
    }

    /// Reads the output of [`HeadSamples::save_indexes`].
    pub(crate) fn load_indexes(&mut self, reader: &mut Reader<'_>) -> Option<()> {
        self.periods = Periods::load(reader)?;
        for _ in 0..reader.count()? {
            self.sums.extend(std::iter::once((reader.zigzag()?, reader.varint()?)));
        }
        Some(())
    }

    /// The number of series with samples.
    pub(crate) fn series(&self) -> usize {
        self.entries.len()
    }

    /// Number of samples.
    pub(crate) fn len(&self) -> usize {
        self.samples
    }

    /// Whether there is no sample.
    pub(crate) fn is_empty(&self) -> bool {
        self.entries.is_empty()
    }

    /// Bytes of memory that the samples use, without reserved space and the allocator's overhead.
    pub(crate) fn bytes(&self) -> usize {
        self.heap_bytes
            + self.entries.len() * size_of::<SeriesEntry>()
            + self.blocks * size_of::<[u32; BLOCK]>()
            + self.sums.bytes()
    }

    /// Adds all samples of `other`.
    pub(crate) fn merge(&mut self, other: &Self) {
        let (mut timestamps, mut values) = (Vec::new(), Vec::new());
        for (ordinal, buffer) in other.iter() {
            timestamps.clear();
            values.clear();
            buffer.read(i64::MIN, i64::MAX, &mut timestamps, &mut values);
            self.append(ordinal, &timestamps, &values);
        }
        self.sums.extend(other.sums.iter());
    }

    fn entry_index(&self, ordinal: u32) -> Option<usize> {
        let (block, at) = directory_position(ordinal);
        let entry = self.directory.get(block)?.as_ref()?[at];
        (entry != NO_ENTRY).then_some(entry as usize)
    }

    fn entry_index_or_insert(&mut self, ordinal: u32) -> usize {
        let (block, at) = directory_position(ordinal);
        if self.directory.len() <= block {
            self.directory.resize_with(block + 1, || None);
        }
        let block = self.directory[block].get_or_insert_with(|| {
            self.blocks += 1;
            Box::new([NO_ENTRY; BLOCK])
        });
        if block[at] == NO_ENTRY {
            block[at] = u32::try_from(self.entries.len()).expect("there are fewer slots than ordinals");
            self.entries.push(SeriesEntry { ordinal, buffer: SeriesBuffer::default() });
        }
        block[at] as usize
    }
}

fn directory_position(ordinal: u32) -> (usize, usize) {
    (ordinal as usize / BLOCK, ordinal as usize % BLOCK)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn the_index_by_time_agrees_with_the_buffers(
            appends in proptest::collection::vec((0_u32..40, proptest::collection::vec(-50_i64..50, 1..5)), 0..200),
            unit_ms in prop_oneof![Just(1 << 15), Just(20_000), Just(1 << 30)],
            (start, length) in (-60_i64..60, -2_i64..60),
        ) {
            let mut head = HeadSamples::default();
            for (ordinal, times) in appends {
                let times: Vec<i64> = times.iter().map(|time| time * unit_ms).collect();
                head.append(ordinal, &times, &vec![1.0; times.len()]);
            }
            let (start, end) = (start * unit_ms, (start + length) * unit_ms);
            let touches = |ordinal: &u32| head.buffer(*ordinal).is_some_and(|buffer| buffer.touches(start, end));
            let mut absent = RoaringBitmap::from_iter(3..50);
            head.remove_present(&mut absent, start, end);
            prop_assert_eq!(absent, (3..50).filter(|ordinal| !touches(ordinal)).collect());
        }
    }

    #[test]
    fn only_series_with_samples_have_an_entry() {
        let mut head = HeadSamples::default();
        assert_eq!(head.append(1_000_000, &[], &[]), 0);
        assert!(head.is_empty() && head.buffer(1_000_000).is_none());
        assert_eq!(head.append(1_000_000, &[1, 2], &[1.0, 2.0]), 2);
        assert_eq!(head.append(3, &[5], &[1.0]), 1);
        assert_eq!(head.append(1_000_000, &[2, 3], &[2.0, 3.0]), 1);
        let found: Vec<_> = head.iter().map(|(ordinal, buffer)| (ordinal, buffer.bounds())).collect();
        assert_eq!(found, [(1_000_000, Some((1, 3))), (3, Some((5, 5)))]);
        assert_eq!((head.series(), head.len()), (2, 4));
        assert!(head.buffer(999_999).is_none() && head.buffer(u32::MAX).is_none());

        let mut merged = HeadSamples::with_capacity_of(&head);
        merged.append(3, &[4, 5], &[9.0, 0.0]);
        merged.merge(&head);
        assert_eq!((merged.series(), merged.len()), (2, 5));
        let (mut timestamps, mut values) = (Vec::new(), Vec::new());
        merged.buffer(3).expect("there").read(0, 9, &mut timestamps, &mut values);
        assert_eq!((timestamps, values), (vec![4, 5], vec![9.0, 1.0]));
        assert!(merged.bytes() > 2 * size_of::<SeriesEntry>());
    }
}
