//! A shard's blocks in a checkpoint. Numbers are varints, and the first byte is the kind of the block:
//!
//! | kind | content, repeated to the end of the block |
//! |---|---|
//! | `n` | once: the number of series with floats |
//! | `f` | ordinal; series buffer |
//! | `h` | ordinal; number of histograms; for each, the difference to the previous timestamp, and its bytes |
//! | `i` | once: evicted series; WAL records in the sums; index by time; sums by minute |
//! | `s` | once: next ordinal; the index; the fingerprints, ordinals and tenants of the series as flat arrays |
//!
//! Appends continue between two blocks, so the series are saved after the samples that refer to them.

use std::sync::Arc;

use saturn_model::varint::{put_varint, put_zigzag};
use saturn_model::{Histogram, InsertionOrderMap};

use super::{Head, SeriesRef, Shard, to_i64};
use crate::error::StorageError;
use crate::head::index::Index;
use crate::rocks::ResidentSeries;
use crate::wire::{BLOCK_BYTES, PutBlock, Reader, put_bitmap};

const FLOATS: u8 = b'f';
const HISTOGRAMS: u8 = b'h';
const FLOAT_COUNT: u8 = b'n';
const SAMPLE_INDEXES: u8 = b'i';
const SERIES: u8 = b's';

/// The number of series that are saved per acquisition of a lock.
const SERIES_PER_LOCK: usize = if cfg!(test) { 2 } else { 4096 };

impl Shard {
    /// Passes the blocks of the in-memory samples and series to `put`. The last block has the series. `records` counts the
    /// WAL records that a replay would have reached. No flush or eviction may be running.
    pub(crate) fn save(&self, records: impl FnOnce() -> u64, put: PutBlock<'_>) -> Result<(), StorageError> {
        self.save_floats(put)?;
        self.save_histograms(put)?;

        let head = self.head.lock();
        let mut indexes = vec![SAMPLE_INDEXES];
        put_bitmap(&mut indexes, &head.evicted);
        put_varint(&mut indexes, records());
        head.samples.save_indexes(&mut indexes);
        let series = head.save_series(&self.index.read());
        drop(head);

        put(&indexes)?;
        put(&series)
    }

    fn save_floats(&self, put: PutBlock<'_>) -> Result<(), StorageError> {
        let count = self.head.lock().samples.series();
        let mut block = vec![FLOAT_COUNT];
        put_varint(&mut block, count as u64);
        put(&block)?;

        let mut saved = 0;
        while saved < count {
            block.clear();
            block.push(FLOATS);

            let head = self.head.lock();
            for (ordinal, buffer) in head.samples.iter_from(saved).take(SERIES_PER_LOCK) {
                put_varint(&mut block, ordinal.into());
                buffer.save(&mut block);
                saved += 1;
                if block.len() >= BLOCK_BYTES {
                    break;
                }
            }
            drop(head);

            put(&block)?;
        }
        Ok(())
    }

    fn save_histograms(&self, put: PutBlock<'_>) -> Result<(), StorageError> {
        let all = self.head.lock().histograms.copy();
        let mut block = vec![HISTOGRAMS];
        for (ordinal, _) in all.times() {
            let (timestamps, values) = all.range(ordinal, i64::MIN, i64::MAX);
            put_varint(&mut block, ordinal.into());
            put_varint(&mut block, timestamps.len() as u64);

            let mut previous = 0;
            for (timestamp, histogram) in timestamps.iter().zip(values) {
                put_zigzag(&mut block, timestamp.wrapping_sub(previous));
                histogram.append_bytes(&mut block);
                previous = *timestamp;
            }
            if block.len() >= BLOCK_BYTES {
                put(&block)?;
                block.truncate(1);
            }
        }
        if block.len() > 1 { put(&block) } else { Ok(()) }
    }

    /// Loads the next block from [`Shard::save`]. Returns `None` if it is invalid.
    pub(crate) fn load(&self, block: &[u8]) -> Option<()> {
        let mut head = self.head.lock();
        let mut index = self.index.write();
        let (kind, content) = block.split_first()?;
        let reader = &mut Reader::new(content);

        while !reader.is_empty() {
            match *kind {
                FLOATS => head.samples.load_series(reader.number()?, reader)?,
                HISTOGRAMS => head.load_histograms(reader)?,
                FLOAT_COUNT => head.samples.reserve(reader.number()?),
                SAMPLE_INDEXES => {
                    head.evicted = reader.bitmap()?;
                    head.summed_records = reader.varint()?;
                    head.samples.load_indexes(reader)?;
                }
                SERIES => head.load_series(reader, &mut index)?,
                _ => return None,
            }
        }
        Some(())
    }

    /// Removes the loaded series that an incomplete flush has evicted since. Returns `false` if any has samples.
    pub(crate) fn remove_evicted(&self, resident: &ResidentSeries) -> bool {
        let mut head = self.head.lock();
        let mut index = self.index.write();
        let mut gone = index.ordinals().clone();
        gone.remove_run_compression();
        gone -= &resident.series;
        gone.remove_range(resident.ordinals..);

        let is_empty = !gone.iter().any(|ordinal| head.has_samples(ordinal));
        if is_empty {
            head.remove_series(&mut index, gone);
        }
        is_empty
    }

    /// Keeps those series of a checkpoint from before the last flush that the flush has kept. Returns `false` if the
    /// checkpoint lacks any older ones.
    pub(crate) fn keep_resident(&self, resident: &ResidentSeries) -> bool {
        let is_older = self.next_ordinal() <= resident.ordinals && self.remove_evicted(resident);
        let mut head = self.head.lock();
        head.evicted.clear();
        is_older && resident.series.range_cardinality(..head.next_ordinal) == self.index.read().len()
    }

    /// The number of samples in memory, counting histograms by their weight.
    pub(crate) fn head_samples(&self) -> i64 {
        let head = self.head.lock();
        to_i64(head.samples.len() + head.histograms.weight())
    }
}

impl Head {
    fn load_histograms(&mut self, reader: &mut Reader<'_>) -> Option<()> {
        let ordinal = reader.number()?;
        let mut timestamps = Vec::new();
        let mut values = Vec::new();
        for _ in 0..reader.count()? {
            timestamps.push(reader.zigzag()?.wrapping_add(timestamps.last().copied().unwrap_or(0)));

            let mut rest = reader.rest();
            values.push(Arc::new(Histogram::take_bytes(&mut rest)?));
            *reader = Reader::new(rest);
        }

        self.histograms.append(ordinal, &timestamps, &values);
        Some(())
    }

    fn save_series(&self, index: &Index) -> Vec<u8> {
        let mut out = Vec::with_capacity(40 * self.series_refs.len());
        out.push(SERIES);
        put_varint(&mut out, self.next_ordinal.into());
        index.save(&mut out);

        put_varint(&mut out, self.series_refs.len() as u64);
        self.series_refs
            .iter()
            .for_each(|(fingerprint, _)| out.extend_from_slice(&fingerprint.to_le_bytes()));
        put_varint(&mut out, self.series_refs.len() as u64);
        for (_, SeriesRef { ordinal, tenant }) in self.series_refs.iter() {
            out.extend_from_slice([*ordinal, *tenant].map(u32::to_le_bytes).as_flattened());
        }
        out
    }

    fn load_series(&mut self, reader: &mut Reader<'_>, index: &mut Index) -> Option<()> {
        self.next_ordinal = reader.number()?;
        index.load(reader)?;

        let fingerprints = reader.array_of(u128::from_le_bytes)?;
        let references = reader.array_of(|bytes: [u8; 8]| {
            let [ordinal, tenant] = [0, 1].map(|at| u32::from_le_bytes(bytes.as_chunks().0[at]));
            SeriesRef { ordinal, tenant }
        })?;
        self.series_refs = InsertionOrderMap::from_columns(fingerprints, references)?;
        Some(())
    }
}
