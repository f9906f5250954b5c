//! A shard's blocks in a checkpoint. Numbers are varints, and the first byte is the kind of the block:
//!
//! | kind | content, repeated to the end of the block |
//! |---|---|
//! | `f` | ordinal; series buffer |
//! | `h` | ordinal; number of histograms; for each, the difference to the previous timestamp, and its bytes |
//! | `s` | once: next ordinal; number of series; evicted series; tenants; index by time; sums by minute |
//! | `r` | a record of the index, as the difference to the previous one in the block |
//!
//! Appends continue between two blocks, so the series are saved after the samples that refer to them.

use std::sync::Arc;

use roaring::RoaringBitmap;
use saturn_model::varint::{put_varint, put_zigzag};
use saturn_model::{Histogram, InsertionOrderMap, TenantId};

use super::{Head, SeriesRef, Shard, to_i64};
use crate::auxiliary::put_string;
use crate::error::StorageError;
use crate::head::index::Index;
use crate::rocks::ResidentSeries;
use crate::wire::{BLOCK_BYTES, PutBlock, Reader, put_bitmap};

const FLOATS: u8 = b'f';
const HISTOGRAMS: u8 = b'h';
const STATE: u8 = b's';
const RECORDS: u8 = b'r';

/// The number of series that are saved per acquisition of a lock.
const SERIES_PER_LOCK: usize = if cfg!(test) { 2 } else { 4096 };

impl Shard {
    /// Passes the blocks of the in-memory series and samples to `put`. No flush or eviction may be running.
    pub(crate) fn save(&self, put: PutBlock<'_>) -> Result<(), StorageError> {
        self.save_floats(put)?;
        self.save_histograms(put)?;
        let series = self.save_state(put)?;

        let mut block = Vec::new();
        let mut left = series.iter().peekable();
        while left.peek().is_some() {
            let some = RoaringBitmap::from_iter(left.by_ref().take(SERIES_PER_LOCK));
            block.clear();
            block.push(RECORDS);
            self.index.read().save_records(&some, &mut block);
            put(&block)?;
        }
        Ok(())
    }

    fn save_floats(&self, put: PutBlock<'_>) -> Result<(), StorageError> {
        let count = self.head.lock().samples.series();
        let mut block = Vec::new();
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

    /// Returns the series that belong to the saved state.
    fn save_state(&self, put: PutBlock<'_>) -> Result<RoaringBitmap, StorageError> {
        let mut block = vec![STATE];
        let head = self.head.lock();
        let index = self.index.read();
        put_varint(&mut block, head.next_ordinal.into());
        put_varint(&mut block, index.len());
        put_bitmap(&mut block, &head.evicted);

        put_varint(&mut block, index.tenant_ids().len() as u64);
        index.tenant_ids().for_each(|tenant| put_string(&mut block, tenant.as_str()));
        head.samples.save_indexes(&mut block);

        let series = index.ordinals().clone();
        drop(index);
        drop(head);
        put(&block).map(|()| series)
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
                STATE => head.load_state(reader, &mut index)?,
                RECORDS => index.load_records(reader, |ordinal, tenant, fingerprint| {
                    head.series_refs.insert(fingerprint.0, SeriesRef { ordinal, tenant });
                })?,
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

    fn load_state(&mut self, reader: &mut Reader<'_>, index: &mut Index) -> Option<()> {
        self.next_ordinal = reader.number()?;
        self.series_refs = InsertionOrderMap::with_capacity(reader.number()?);
        self.evicted = reader.bitmap()?;

        for _ in 0..reader.count()? {
            index.tenant_position(&TenantId::new(reader.string()?).ok()?);
        }
        self.samples.load_indexes(reader)
    }
}
