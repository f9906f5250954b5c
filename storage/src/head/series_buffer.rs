//! The in-memory samples of one series, compressed, with one sample per timestamp.
//!
//! A normal append is newer than all samples and goes to the end of the open chunk. Out-of-order samples wait
//! in a small sorted list and are merged into the chunks once there are many. Invariants: chunks ascend and
//! do not overlap; a timestamp is in one chunk or in the list, never in both; nothing in the list is newer
//! than the open chunk. [`resolve`] decides conflicts, so the order of arrival does not matter.

use saturn_model::varint::{put_varint, put_zigzag};
use saturn_model::{merge_columns, resolve};

use crate::codec::HeadChunk;
use crate::conflicts::Conflicts;
use crate::wire::Reader;

/// Out-of-order samples are merged into the chunks once there are this many. This bounds the cost of
/// inserting one.
const LATE_MAX: usize = 240;

/// The in-memory samples of one series. It takes 72 bytes plus the buffers of its chunks.
#[derive(Clone, Debug, Default)]
pub(crate) struct SeriesBuffer {
    /// The open chunk. It is empty only if the series has no samples.
    open: HeadChunk,
    /// Sealed chunks and out-of-order samples, which few series have.
    overflow: Option<Box<Overflow>>,
}

#[derive(Clone, Debug, Default)]
struct Overflow {
    /// The chunks before the open one, ascending.
    sealed: Vec<HeadChunk>,
    /// Out-of-order samples, ascending by timestamp.
    late: Vec<(i64, f64)>,
}

impl SeriesBuffer {
    /// Bytes on the heap.
    pub(crate) fn heap_bytes(&self) -> usize {
        let more = self.overflow.as_ref().map_or(0, |more| {
            let sealed: usize = more.sealed.iter().map(HeadChunk::bytes).sum();
            size_of::<Overflow>()
                + more.sealed.capacity() * size_of::<HeadChunk>()
                + sealed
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

    /// Times of the oldest and the newest sample.
    pub(crate) fn bounds(&self) -> Option<(i64, i64)> {
        let (_, last) = self.open.bounds()?;
        let oldest = self.sealed().first().unwrap_or(&self.open).bounds()?.0;
        let late = self.late().first().map_or(oldest, |(t, _)| *t);
        Some((oldest.min(late), last))
    }

    /// Whether a sample may lie from `start` to `end`, both inclusive: a chunk touches them, or a late sample
    /// lies there.
    pub(crate) fn touches(&self, start: i64, end: i64) -> bool {
        // Most reads need the newest samples, so check those first; the others are elsewhere in memory.
        self.last_timestamp().is_some_and(|last| (start..=end).contains(&last))
            || touches(&self.open, start, end)
            || !self.sealed_within(start, end).is_empty()
            || !self.late_within(start, end).is_empty()
    }

    /// Adds samples in any order. Returns the number of new timestamps.
    pub(crate) fn append(&mut self, timestamps: &[i64], values: &[f64], conflicts: &mut Conflicts) -> usize {
        timestamps.iter().zip(values).filter(|(t, v)| self.insert(**t, **v, conflicts)).count()
    }

    /// Appends the samples from `start` to `end`, both inclusive, to the columns: times ascending.
    pub(crate) fn read(&self, start: i64, end: i64, timestamps: &mut Vec<i64>, values: &mut Vec<f64>) {
        let from = timestamps.len();
        for chunk in self.chunks_within(start, end) {
            chunk.encoded().decode_range(start, end, timestamps, values);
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

    /// The chunks that overlap a range, ascending.
    pub(crate) fn chunks_within(&self, start: i64, end: i64) -> impl Iterator<Item = &HeadChunk> {
        self.sealed_within(start, end).iter().chain(touches(&self.open, start, end).then_some(&self.open))
    }

    /// The number of samples.
    pub(crate) fn len(&self) -> usize {
        self.open.len() + self.sealed().iter().map(HeadChunk::len).sum::<usize>() + self.late().len()
    }

    /// Appends the form in checkpoints: the open chunk, the list of sealed ones, and the list of late samples.
    pub(crate) fn save(&self, out: &mut Vec<u8>) {
        self.open.save(out);
        put_varint(out, self.sealed().len() as u64);
        self.sealed().iter().for_each(|chunk| chunk.save(out));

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
            overflow.sealed.push(HeadChunk::load(reader)?);
        }
        for _ in 0..reader.count()? {
            overflow.late.push((reader.zigzag()?, f64::from_bits(reader.u64()?)));
        }

        let is_used = !overflow.sealed.is_empty() || !overflow.late.is_empty();
        Some(Self { open, overflow: is_used.then(|| Box::new(overflow)) })
    }

    fn sealed(&self) -> &[HeadChunk] {
        self.overflow.as_ref().map_or(&[], |more| &more.sealed)
    }

    /// The sealed chunks that overlap a range. This uses binary search, because a backfill creates thousands
    /// and a flush calls this for each window.
    fn sealed_within(&self, start: i64, end: i64) -> &[HeadChunk] {
        if self.overflow.is_none() || self.open.bounds().is_some_and(|(first, _)| first <= start) {
            return &[];
        }

        let sealed = self.sealed();
        let from = sealed.partition_point(|chunk| chunk.bounds().is_some_and(|(_, last)| last < start));
        let to = sealed.partition_point(|chunk| chunk.bounds().is_some_and(|(first, _)| first <= end));
        &sealed[from..to.max(from)]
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

    /// Adds a sample. Returns whether its timestamp is new.
    #[inline]
    fn insert(&mut self, timestamp: i64, value: f64, conflicts: &mut Conflicts) -> bool {
        self.open.append(timestamp, value) || self.insert_slowly(timestamp, value, conflicts)
    }

    /// Adds a sample that the open chunk does not accept.
    fn insert_slowly(&mut self, timestamp: i64, value: f64, conflicts: &mut Conflicts) -> bool {
        let (newest, last) = self.open.last().expect("an empty chunk takes every sample");
        if timestamp > newest {
            let full = std::mem::take(&mut self.open);
            self.overflow.get_or_insert_default().sealed.push(full);
            assert!(self.open.append(timestamp, value), "an empty chunk takes every sample");
            return true;
        }
        // A fast path for repeated requests.
        if timestamp == newest && resolve(last, value).to_bits() == last.to_bits() {
            conflicts.compare(timestamp, last, value);
            return false;
        }
        if let Some(found) = self.change_in_chunk(timestamp, value, conflicts) {
            return found;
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

    /// If a chunk already has the timestamp, resolves the conflict there and returns `Some(false)`, because
    /// the timestamp is not new.
    fn change_in_chunk(&mut self, timestamp: i64, value: f64, conflicts: &mut Conflicts) -> Option<bool> {
        let ends_before = |chunk: &HeadChunk| chunk.bounds().is_some_and(|(_, last)| last < timestamp);
        let at = self.sealed().partition_point(ends_before);
        let chunk = self.sealed().get(at).unwrap_or(&self.open);
        if !touches(chunk, timestamp, timestamp) {
            return None;
        }
        let (mut timestamps, mut values) = (Vec::new(), Vec::new());
        chunk.decode_into(&mut timestamps, &mut values);
        let found = timestamps.binary_search(&timestamp).ok()?;
        conflicts.compare(timestamp, values[found], value);
        let resolved = resolve(values[found], value);
        if resolved.to_bits() != values[found].to_bits() {
            values[found] = resolved;
            let mut chunks = self.take_chunks();
            chunks.splice(at..=at, encode(&timestamps, &values));
            self.put_chunks(chunks);
        }
        Some(false)
    }

    /// Merges each out-of-order sample into the chunk that covers its timestamp, or the next chunk.
    fn merge_late(&mut self) {
        let late = self.overflow.as_mut().map(|more| std::mem::take(&mut more.late)).unwrap_or_default();
        let mut late = late.as_slice();
        let mut merged = Vec::new();
        for chunk in self.take_chunks() {
            let last = chunk.bounds().map_or(i64::MIN, |(_, last)| last);
            let (joining, rest) = late.split_at(late.partition_point(|(t, _)| *t <= last));
            late = rest;
            // Many old samples become chunks of their own, so that later samples need not be encoded again.
            let first = chunk.bounds().map_or(i64::MIN, |(first, _)| first);
            let (old, rest) = joining.split_at(joining.partition_point(|(t, _)| *t < first));
            let joining = if old.len() >= LATE_MAX / 2 {
                let old: (Vec<i64>, Vec<f64>) = old.iter().copied().unzip();
                merged.extend(encode(&old.0, &old.1));
                rest
            } else {
                joining
            };
            if joining.is_empty() {
                merged.push(chunk);
                continue;
            }
            let (mut timestamps, mut values) = (Vec::new(), Vec::new());
            chunk.decode_into(&mut timestamps, &mut values);
            let joining: (Vec<i64>, Vec<f64>) = joining.iter().copied().unzip();
            let columns = merge_columns((&timestamps, &values), (&joining.0, &joining.1));
            merged.extend(encode(&columns.0, &columns.1));
        }
        assert!(late.is_empty(), "a late sample is not newer than the growing chunk");
        self.put_chunks(merged);
    }

    fn take_chunks(&mut self) -> Vec<HeadChunk> {
        let mut chunks =
            self.overflow.as_mut().map(|more| std::mem::take(&mut more.sealed)).unwrap_or_default();
        chunks.push(std::mem::take(&mut self.open));
        chunks
    }

    fn put_chunks(&mut self, mut chunks: Vec<HeadChunk>) {
        self.open = chunks.pop().expect("there is always the growing chunk");
        if !chunks.is_empty() || self.overflow.is_some() {
            self.overflow.get_or_insert_default().sealed = chunks;
        }
    }
}

fn touches(chunk: &HeadChunk, start: i64, end: i64) -> bool {
    chunk.bounds().is_some_and(|(first, last)| first <= end && start <= last)
}

/// Encodes ascending samples as chunks.
fn encode(timestamps: &[i64], values: &[f64]) -> Vec<HeadChunk> {
    let mut chunks = Vec::new();
    let mut chunk = HeadChunk::default();
    for (timestamp, value) in timestamps.iter().zip(values) {
        if !chunk.append(*timestamp, *value) {
            chunks.push(std::mem::take(&mut chunk));
            assert!(chunk.append(*timestamp, *value), "an empty chunk takes every sample");
        }
    }
    chunks.push(chunk);
    chunks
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
        let times = (0_i64..900, step, 0_usize..400, 0..4).prop_map(|(from, step, count, order)| {
            let mut times: Vec<i64> = (from..).step_by(1).take(count).map(|i| i * step).collect();
            match order {
                0 => times.reverse(),
                1 => times.sort_by_key(|t| (t * 7919) % 1009),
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
                prop_assert_eq!(buffer.append(&times, &values, &mut Conflicts::default()), model.len() - known);
                prop_assert_eq!(buffer.append(&times, &values, &mut Conflicts::default()), 0, "a repeated batch changes nothing");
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
        buffer.append(&[10, 20, 30], &[1.0, 2.0, 3.0], &mut Conflicts::default());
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
        buffer.append(&times, &vec![1.0; times.len()], &mut Conflicts::default());
        assert!(buffer.sealed().len() > 100);
        for pair in buffer.sealed().windows(2) {
            let [(first, last), (next, _)] = [0, 1].map(|at| pair[at].bounds().expect("it has samples"));
            let count = |start, end| buffer.sealed_within(start, end).len();
            assert_eq!([count(first, last), count(last, next), count(last + 1, next - 1)], [1, 2, 0]);
        }
    }

    #[test]
    fn a_series_in_order_costs_its_record_and_few_bytes() {
        let mut buffer = SeriesBuffer::default();
        for i in 0..120_i32 {
            buffer.append(
                &[1_700_000_000_000 + i64::from(i) * 15_000],
                &[f64::from(i * 10)],
                &mut Conflicts::default(),
            );
        }
        assert_eq!(size_of::<SeriesBuffer>(), 72);
        assert!(buffer.overflow.is_none() && buffer.heap_bytes() <= 192, "{} bytes", buffer.heap_bytes());
    }
}
