//! The in-memory samples of one series, compressed, with one sample per timestamp.
//!
//! A normal append is newer than all samples and goes to the end of the open chunk, which becomes a block when it is full.
//! A [`Run`] becomes blocks at once, and many out-of-order samples are merged into the blocks in one pass. Others wait in a
//! small sorted list until there are many. Invariants: the
//! blocks and the open chunk ascend and do not overlap; a timestamp is in one of them or in the list, never in both; nothing
//! in the list is newer than the open chunk. [`resolve`] decides conflicts, so the order of arrival does not matter.

use saturn_model::varint::{put_varint, put_zigzag};
use saturn_model::{merge_columns, resolve};

use crate::codec::{EncodedChunk, HeadBlock, HeadChunk, Run};
use crate::conflicts::Conflicts;
use crate::wire::Reader;

/// Out-of-order samples are merged into the blocks once there are this many. This bounds the cost of
/// inserting one.
const LATE_MAX: usize = 240;
/// From this size on, a block is decoded faster than the open chunk.
const BLOCK_SAMPLES: u16 = 65;
/// This many out-of-order samples are merged into the blocks at once, so that each block is decoded only once.
const MERGED_MIN: usize = 32;
/// All series begin a chunk after a flush. Their first blocks have this many sizes, so that no scrape seals them all.
const FIRST_BLOCK_SIZES: u16 = 16;

/// Timestamps and their values.
type Columns = (Vec<i64>, Vec<f64>);

/// The in-memory samples of one series. It takes 72 bytes plus its buffers.
#[derive(Clone, Debug, Default)]
pub(crate) struct SeriesBuffer {
    /// The open chunk. It is empty only if the series has no samples.
    open: HeadChunk,
    /// The blocks and the out-of-order samples, if there are any.
    overflow: Option<Box<Overflow>>,
}

#[derive(Clone, Debug, Default)]
struct Overflow {
    /// The samples before the open chunk, ascending.
    blocks: Vec<HeadBlock>,
    /// Out-of-order samples, ascending by timestamp.
    late: Vec<(i64, f64)>,
}

impl SeriesBuffer {
    /// Bytes on the heap.
    pub(crate) fn heap_bytes(&self) -> usize {
        let more = self.overflow.as_ref().map_or(0, |more| {
            size_of::<Overflow>()
                + more.blocks.capacity() * size_of::<HeadBlock>()
                + more.blocks.iter().map(HeadBlock::bytes).sum::<usize>()
                + more.late.capacity() * size_of::<(i64, f64)>()
        });
        self.open.bytes() + more
    }

    /// The time of the newest sample.
    pub(crate) fn last_timestamp(&self) -> Option<i64> {
        self.open.last().map(|(timestamp, _)| timestamp)
    }

    /// The newest sample.
    pub(crate) fn last(&self) -> Option<(i64, f64)> {
        self.open.last()
    }

    /// See [`HeadChunk::last_bytes`].
    pub(crate) fn last_bytes(&self) -> u8 {
        self.open.last_bytes()
    }

    /// Like [`SeriesBuffer::last_bytes`], for the newest blocks that have samples from `start` on.
    pub(crate) fn block_bytes(&self, start: i64) -> u8 {
        const BLOCKS_MAX: usize = 8;
        if self.open.bounds().is_some_and(|(first, _)| first <= start) {
            return 0;
        }
        let newest = self.blocks().iter().rev().take(BLOCKS_MAX).filter(|block| block.last_ms >= start);
        let buffers = newest.map(|block| block.encoded().buffer);
        buffers.fold(0, |all, bytes| all ^ bytes[0] ^ bytes[bytes.len() - 1])
    }

    /// Times of the oldest and the newest sample.
    pub(crate) fn bounds(&self) -> Option<(i64, i64)> {
        let (first, last) = self.open.bounds()?;
        let oldest = self.blocks().first().map_or(first, |block| block.first_ms);
        let late = self.late().first().map_or(oldest, |(t, _)| *t);
        Some((oldest.min(late), last))
    }

    /// Whether a sample may lie from `start` to `end`, both inclusive: a block or the chunk touches them, or a late sample
    /// lies there.
    pub(crate) fn touches(&self, start: i64, end: i64) -> bool {
        // Most reads need the newest samples, so check those first; the others are elsewhere in memory.
        self.last_timestamp().is_some_and(|last| (start..=end).contains(&last))
            || self.open_touches(start, end)
            || !self.blocks_within(start, end).is_empty()
            || !self.late_within(start, end).is_empty()
    }

    /// Adds the first samples for as long as each is the newest, and returns their number. Adds the growth to `heap_bytes`.
    #[inline]
    pub(crate) fn append_newer(
        &mut self,
        ordinal: u32,
        timestamps: &[i64],
        values: &[f64],
        heap_bytes: &mut usize,
    ) -> usize {
        // The usual append does not wait for the memory of the blocks.
        let before = self.open.bytes();
        let delay = if self.overflow.is_none() { ordinal.to_le_bytes()[0] } else { 0 };
        let block_samples = BLOCK_SAMPLES + u16::from(delay) % FIRST_BLOCK_SIZES;
        let mut appended = (timestamps.iter().zip(values))
            .take_while(|(time, value)| {
                !self.open.fills_block(block_samples) && self.open.append(**time, **value)
            })
            .count();
        *heap_bytes += self.open.bytes() - before;

        let is_newest = |buffer: &Self, at: usize| timestamps.get(at).copied() > buffer.last_timestamp();
        if appended < timestamps.len() && is_newest(self, appended) {
            self.counting_bytes(heap_bytes, |buffer| {
                while is_newest(buffer, appended) {
                    buffer.push(timestamps[appended], values[appended]);
                    appended += 1;
                }
            });
        }
        appended
    }

    /// Adds a run that overlaps no samples.
    pub(crate) fn insert_run(&mut self, Run { blocks: new, last: (timestamp, value) }: Run) {
        let is_newest = self.last_timestamp() < Some(timestamp);
        let blocks = &mut self.overflow.get_or_insert_default().blocks;
        if is_newest {
            blocks.extend((self.open.len() > 0).then(|| HeadBlock::of(&self.open)));
            blocks.extend(new);
            self.replace_open(&[timestamp], &[value]);
        } else {
            let at = blocks.partition_point(|block| block.last_ms < timestamp);
            blocks.splice(at..at, new.into_iter().chain(HeadBlock::all_of(&[timestamp], &[value])));
        }
    }

    /// Adds samples, whose timestamps must not descend, to a series that has some. Returns the number of new timestamps.
    pub(crate) fn insert_sorted(
        &mut self,
        samples: impl ExactSizeIterator<Item = (i64, f64)>,
        conflicts: &mut Conflicts,
    ) -> usize {
        if samples.len() < MERGED_MIN {
            return samples.filter(|(timestamp, value)| self.insert(*timestamp, *value, conflicts)).count();
        }

        let mut samples = Vec::from_iter(samples);
        samples.dedup_by(|(timestamp, value), (earlier, kept)| {
            if timestamp == earlier {
                conflicts.compare(*timestamp, *kept, *value);
                *kept = resolve(*kept, *value);
            }
            timestamp == earlier
        });
        self.merge_late();
        self.merge(&samples, conflicts)
    }

    /// Makes a change, and adds its growth to `heap_bytes`. This takes time for each block.
    pub(crate) fn counting_bytes<T>(
        &mut self,
        heap_bytes: &mut usize,
        change: impl FnOnce(&mut Self) -> T,
    ) -> T {
        let before = self.heap_bytes();
        let result = change(self);
        *heap_bytes = *heap_bytes + self.heap_bytes() - before;
        result
    }

    /// Appends the samples from `start` to `end`, both inclusive, to the columns: times ascending.
    pub(crate) fn read(&self, start: i64, end: i64, timestamps: &mut Vec<i64>, values: &mut Vec<f64>) {
        let from = timestamps.len();
        for chunk in self.chunks_within(start, end) {
            chunk.decode_range(start, end, timestamps, values);
        }
        let late = self.late_within(start, end);
        if !late.is_empty() {
            let late: (Vec<i64>, Vec<f64>) = late.iter().copied().unzip();
            let merged = merge_columns((&timestamps[from..], &values[from..]), (&late.0, &late.1));
            timestamps.truncate(from);
            values.truncate(from);
            timestamps.extend_from_slice(&merged.0);
            values.extend_from_slice(&merged.1);
        }
    }

    /// The blocks and the chunk that overlap a range, ascending.
    pub(crate) fn chunks_within(&self, start: i64, end: i64) -> impl Iterator<Item = EncodedChunk<'_>> {
        let open = self.open_touches(start, end).then(|| self.open.encoded());
        self.blocks_within(start, end).iter().map(HeadBlock::encoded).chain(open)
    }

    /// The number of samples.
    pub(crate) fn len(&self) -> usize {
        self.open.len() + self.blocks().iter().map(HeadBlock::len).sum::<usize>() + self.late().len()
    }

    /// Appends the form in checkpoints: the open chunk, the list of blocks, and the list of late samples.
    pub(crate) fn save(&self, out: &mut Vec<u8>) {
        self.open.save(out);
        put_varint(out, self.blocks().len() as u64);
        self.blocks().iter().for_each(|block| block.save(out));

        put_varint(out, self.late().len() as u64);
        for (timestamp, value) in self.late() {
            put_zigzag(out, *timestamp);
            out.extend_from_slice(&value.to_bits().to_le_bytes());
        }
    }

    /// Reads the output of [`SeriesBuffer::save`].
    pub(crate) fn load(reader: &mut Reader<'_>) -> Option<Self> {
        let open = HeadChunk::load(reader)?;
        let mut overflow = Overflow::default();
        for _ in 0..reader.count()? {
            overflow.blocks.push(HeadBlock::load(reader)?);
        }
        for _ in 0..reader.count()? {
            overflow.late.push((reader.zigzag()?, f64::from_bits(reader.u64()?)));
        }

        let is_used = !overflow.blocks.is_empty() || !overflow.late.is_empty();
        Some(Self { open, overflow: is_used.then(|| Box::new(overflow)) })
    }

    fn open_touches(&self, start: i64, end: i64) -> bool {
        self.open.bounds().is_some_and(|(first, last)| first <= end && start <= last)
    }

    fn blocks(&self) -> &[HeadBlock] {
        self.overflow.as_ref().map_or(&[], |more| &more.blocks)
    }

    /// The blocks that overlap a range. This uses binary search, because a backfill creates thousands
    /// and a flush calls this for each window.
    fn blocks_within(&self, start: i64, end: i64) -> &[HeadBlock] {
        if self.overflow.is_none() || self.open.bounds().is_some_and(|(first, _)| first <= start) {
            return &[];
        }

        let blocks = self.blocks();
        let from = blocks.partition_point(|block| block.last_ms < start);
        let to = blocks.partition_point(|block| block.first_ms <= end);
        &blocks[from..to.max(from)]
    }

    fn late(&self) -> &[(i64, f64)] {
        self.overflow.as_ref().map_or(&[], |more| &more.late)
    }

    /// The out-of-order samples from `start` to `end`, which no chunk has.
    pub(crate) fn late_within(&self, start: i64, end: i64) -> &[(i64, f64)] {
        let late = self.late();
        let from = late.partition_point(|(t, _)| *t < start);
        let to = late.partition_point(|(t, _)| *t <= end).max(from);
        &late[from..to]
    }

    /// Adds a sample that is newer than all others.
    fn push(&mut self, timestamp: i64, value: f64) {
        if self.open.fills_block(BLOCK_SAMPLES) || !self.open.append(timestamp, value) {
            let blocks = &mut self.overflow.get_or_insert_default().blocks;
            if blocks.len() == blocks.capacity() {
                blocks.reserve_exact(1 + blocks.len() / 4);
            }
            blocks.push(HeadBlock::of(&self.open));
            self.open.clear();
            assert!(self.open.append(timestamp, value), "an empty chunk takes every sample");
        }
    }

    /// Adds a sample to a series that has some. Returns whether its timestamp is new.
    fn insert(&mut self, timestamp: i64, value: f64, conflicts: &mut Conflicts) -> bool {
        let (newest, last) = self.open.last().expect("an empty chunk takes every sample");
        if timestamp > newest {
            self.push(timestamp, value);
            return true;
        }
        // A fast path for repeated requests.
        if timestamp == newest && resolve(last, value).to_bits() == last.to_bits() {
            conflicts.compare(timestamp, last, value);
            return false;
        }
        if self.change_in_chunk(timestamp, value, conflicts).is_some() {
            return false;
        }
        let late = &mut self.overflow.get_or_insert_default().late;
        match late.binary_search_by_key(&timestamp, |(t, _)| *t) {
            Ok(at) => {
                conflicts.compare(timestamp, late[at].1, value);
                late[at].1 = resolve(late[at].1, value);
                return false;
            }
            Err(at) => late.insert(at, (timestamp, value)),
        }
        if late.len() >= LATE_MAX {
            self.merge_late();
        }
        true
    }

    /// Resolves the conflict with a sample of a block or the chunk. Returns `None` if none has the timestamp.
    fn change_in_chunk(&mut self, timestamp: i64, value: f64, conflicts: &mut Conflicts) -> Option<()> {
        let (timestamps, mut values) = decode(self.chunks_within(timestamp, timestamp).next()?);
        let found = timestamps.binary_search(&timestamp).ok()?;
        conflicts.compare(timestamp, values[found], value);
        let resolved = resolve(values[found], value);
        if resolved.to_bits() == values[found].to_bits() {
            return Some(());
        }

        values[found] = resolved;
        let at = self.blocks().partition_point(|block| block.last_ms < timestamp);
        match self.overflow.as_mut().filter(|more| at < more.blocks.len()) {
            Some(more) => drop(more.blocks.splice(at..=at, HeadBlock::all_of(&timestamps, &values))),
            None => self.replace_open(&timestamps, &values),
        }
        Some(())
    }

    fn merge_late(&mut self) {
        if let Some(more) = self.overflow.as_mut().filter(|more| !more.late.is_empty()) {
            let late = std::mem::take(&mut more.late);
            self.merge(&late, &mut Conflicts::default());
        }
    }

    /// Merges each of some ascending samples into the block or chunk that covers its timestamp, or the next one. Returns the
    /// number of new timestamps.
    fn merge(&mut self, mut samples: &[(i64, f64)], conflicts: &mut Conflicts) -> usize {
        let before = self.len();
        let mut take_until = |last_ms: i64| -> Columns {
            let joining = samples.split_off(..samples.partition_point(|(time, _)| *time <= last_ms));
            joining.unwrap_or_default().iter().copied().unzip()
        };

        let more = self.overflow.get_or_insert_default();
        for block in std::mem::take(&mut more.blocks) {
            let (timestamps, values) = take_until(block.last_ms);
            // Many old samples become blocks of their own, so that later samples need not be encoded again.
            if timestamps.len() >= LATE_MAX / 2 && timestamps.last() < Some(&block.first_ms) {
                more.blocks.extend(HeadBlock::all_of(&timestamps, &values));
                more.blocks.push(block);
            } else if let Some((timestamps, values)) =
                merged(block.encoded(), &timestamps, &values, conflicts)
            {
                more.blocks.extend(HeadBlock::all_of(&timestamps, &values));
            } else {
                more.blocks.push(block);
            }
        }

        let (timestamps, values) = take_until(i64::MAX);
        if let Some((timestamps, values)) = merged(self.open.encoded(), &timestamps, &values, conflicts) {
            self.replace_open(&timestamps, &values);
        }
        self.len() - before
    }

    /// Replaces the samples of the open chunk with ascending ones that follow the blocks.
    fn replace_open(&mut self, timestamps: &[i64], values: &[f64]) {
        self.open.clear();
        timestamps.iter().zip(values).for_each(|(timestamp, value)| self.push(*timestamp, *value));
    }
}

/// The samples of a chunk together with others, unless these change nothing.
fn merged(
    chunk: EncodedChunk<'_>,
    timestamps: &[i64],
    values: &[f64],
    conflicts: &mut Conflicts,
) -> Option<Columns> {
    if timestamps.is_empty() {
        return None;
    }

    let (own_times, own_values) = decode(chunk);
    let mut is_changed = false;
    for (timestamp, value) in timestamps.iter().zip(values) {
        let own = own_times.binary_search(timestamp).ok().map(|at| own_values[at]);
        own.inspect(|own| conflicts.compare(*timestamp, *own, *value));
        is_changed |= own.is_none_or(|own| resolve(own, *value).to_bits() != own.to_bits());
    }
    is_changed.then(|| merge_columns((&own_times, &own_values), (timestamps, values)))
}

fn decode(chunk: EncodedChunk<'_>) -> Columns {
    let mut columns = (Vec::new(), Vec::new());
    chunk.decode_range(i64::MIN, i64::MAX, &mut columns.0, &mut columns.1);
    columns
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;
    use saturn_model::STALE_NAN_BITS;
    use std::collections::BTreeMap;

    fn value() -> impl Strategy<Value = f64> {
        prop_oneof![
            4 => (0_i32..5).prop_map(f64::from),
            1 => any::<u64>().prop_map(f64::from_bits),
            1 => Just(f64::from_bits(STALE_NAN_BITS)),
        ]
    }

    /// Ascending, descending or mixed, near each other or far apart.
    fn batch() -> impl Strategy<Value = Vec<(i64, f64)>> {
        let step = prop_oneof![1_i64..3, 15_000_i64..15_002, Just(1 << 33)];
        let times = (0_i64..900, step, 0_usize..400, 0..5).prop_map(|(from, step, count, order)| {
            let mut times: Vec<i64> = (from..).step_by(1).take(count).map(|i| i * step).collect();
            match order {
                0 => times.reverse(),
                1 => times.sort_by_key(|t| (t * 7919) % 1009),
                2 => times.extend_from_within(..count / 2),
                _ => {}
            }
            times
        });
        times.prop_flat_map(|times| {
            let count = times.len();
            (Just(times), proptest::collection::vec(value(), count))
                .prop_map(|(times, values)| times.into_iter().zip(values).collect())
        })
    }

    fn bits(samples: impl IntoIterator<Item = (i64, f64)>) -> Vec<(i64, u64)> {
        samples.into_iter().map(|(t, v)| (t, v.to_bits())).collect()
    }

    fn read(buffer: &SeriesBuffer, start: i64, end: i64) -> Vec<(i64, u64)> {
        let (mut timestamps, mut values) = (vec![7], vec![7.0]);
        buffer.read(start, end, &mut timestamps, &mut values);
        assert_eq!((timestamps[0], values[0]), (7, 7.0));
        bits(timestamps.into_iter().zip(values).skip(1))
    }

    fn append(buffer: &mut SeriesBuffer, times: &[i64], values: &[f64]) -> usize {
        let mut heap_bytes = buffer.heap_bytes();
        if let Some(run) = Run::of(times, values).filter(|run| !buffer.touches(times[0], run.last.0)) {
            buffer.insert_run(run);
            return times.len();
        }

        let newer = buffer.append_newer(0, times, values, &mut heap_bytes);
        assert_eq!(heap_bytes, buffer.heap_bytes());
        let mut rest = Vec::from_iter(times.iter().copied().zip(values.iter().copied()).skip(newer));
        rest.sort_by_key(|(time, _)| *time);
        newer + buffer.insert_sorted(rest.into_iter(), &mut Conflicts::default())
    }

    type Model = BTreeMap<i64, f64>;

    fn put(model: &mut Model, batch: &[(i64, f64)]) {
        for (t, value) in batch {
            model.entry(*t).and_modify(|old| *old = resolve(*old, *value)).or_insert(*value);
        }
    }

    fn columns(batch: &[(i64, f64)]) -> (Vec<i64>, Vec<f64>) {
        batch.iter().copied().unzip()
    }

    proptest! {
        #[test]
        fn buffer_behaves_like_a_map(
            batches in proptest::collection::vec(batch(), 0..6),
            ranges in proptest::collection::vec((0_i64..2000, 0_i64..2000), 4),
        ) {
            let mut model = Model::new();
            let mut buffer = SeriesBuffer::default();
            for batch in batches {
                let known = model.len();
                put(&mut model, &batch);
                let (times, values) = columns(&batch);
                let mut saved = Vec::new();
                buffer.save(&mut saved);
                buffer = SeriesBuffer::load(&mut Reader::new(&saved)).expect("valid");
                prop_assert_eq!(buffer.len(), known);
                prop_assert_eq!(append(&mut buffer, &times, &values), model.len() - known);
                prop_assert_eq!(append(&mut buffer, &times, &values), 0, "a repeated batch changes nothing");
            }
            prop_assert_eq!(read(&buffer, i64::MIN, i64::MAX), bits(model.clone()));
            let bounds = model.first_key_value().map(|(t, _)| *t).zip(model.last_key_value().map(|(t, _)| *t));
            prop_assert_eq!(buffer.bounds(), bounds);
            for (start, len) in ranges {
                for scale in [1, 15_000] {
                    let (start, end) = (start * scale, (start + len) * scale);
                    let want = bits(model.range(start..=end).map(|(t, v)| (*t, *v)));
                    prop_assert!(want.is_empty() || buffer.touches(start, end));
                    prop_assert_eq!(read(&buffer, start, end), want);
                }
            }
        }
    }

    #[test]
    fn ranges_include_both_ends() {
        let mut buffer = SeriesBuffer::default();
        append(&mut buffer, &[10, 20, 30], &[1.0, 2.0, 3.0]);
        let times = |start, end| read(&buffer, start, end).iter().map(|(t, _)| *t).collect::<Vec<_>>();
        assert_eq!(times(10, 20), [10, 20]);
        assert_eq!(times(11, 19), [0_i64; 0]);
        assert_eq!(times(30, 10), [0_i64; 0]);
        assert!(!buffer.touches(0, 9) && !buffer.touches(31, 40) && buffer.touches(30, 30));
    }

    #[test]
    fn range_of_a_long_series_reads_only_its_own_chunks() {
        let times: Vec<i64> = (0..100_000).map(|i| i * 15_000).collect();
        let mut buffer = SeriesBuffer::default();
        append(&mut buffer, &times, &vec![1.0; times.len()]);
        assert!(buffer.blocks().len() > 100);
        for pair in buffer.blocks().windows(2) {
            let [(first, last), (next, _)] = [0, 1].map(|at| (pair[at].first_ms, pair[at].last_ms));
            let count = |start, end| buffer.blocks_within(start, end).len();
            assert_eq!([count(first, last), count(last, next), count(last + 1, next - 1)], [1, 2, 0]);
        }
    }

    #[test]
    fn series_that_begin_together_seal_their_blocks_in_different_scrapes() {
        let mut buffers = vec![SeriesBuffer::default(); 160];
        let mut sealed = 0;
        for scrape in 0..200_i32 {
            let time = i64::from(scrape) * 15_000;
            let value = f64::from(scrape * scrape);
            for (ordinal, buffer) in (0..).zip(&mut buffers) {
                buffer.append_newer(ordinal, &[time], &[value], &mut (1 << 20));
            }
            let before = std::mem::replace(&mut sealed, buffers.iter().map(|one| one.blocks().len()).sum());
            assert!(sealed - before <= 10, "scrape {scrape} seals {} blocks", sealed - before);
        }
        assert!(sealed >= 2 * buffers.len());
    }

    #[test]
    fn a_series_in_order_costs_its_record_and_few_bytes() {
        let mut buffer = SeriesBuffer::default();
        for i in 0..120_i32 {
            append(&mut buffer, &[1_700_000_000_000 + i64::from(i) * 15_000], &[f64::from(i * 10)]);
        }
        assert_eq!(size_of::<SeriesBuffer>(), 72);
        assert!(buffer.blocks().len() == 1 && buffer.heap_bytes() <= 224, "{} bytes", buffer.heap_bytes());
    }
}
