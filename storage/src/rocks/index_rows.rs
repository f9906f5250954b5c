//! Reads and writes the rows of the `index` column family.

use roaring::RoaringBitmap;
use rocksdb::{DB, MergeOperands, ReadOptions, SnapshotWithThreadMode, WriteBatch, WriteOptions};
use saturn_model::ShardId;

use super::{CacheHint, INDEX, Rocks, read_options};
use crate::error::{StorageError, check_may_block};
use crate::segments::day_rows;
use crate::segments::keys::SeriesRow;

/// Rows are written in batches of about this size, because a busy window has many series.
const BATCH_BYTES: usize = 4 << 20;
/// Maximum number of rows to step over before seeking. A step costs a fraction of a seek.
const STEPS_MAX: u32 = 8;
/// The number of scattered series rows that are looked up together.
const LOOKUP_ROWS: usize = 64;

/// One write to the `index` column family.
#[derive(Debug)]
pub(crate) enum IndexWrite {
    /// Adds ordinals to a day's row.
    Add(Vec<u8>, RoaringBitmap),
    /// Replaces a row.
    Put(Vec<u8>, Vec<u8>),
    Delete(Vec<u8>),
    /// Removes the rows from the first key to before the second.
    DeleteRange(Vec<u8>, Vec<u8>),
}

/// A RocksDB snapshot of the rows.
pub(crate) struct RowSnapshot<'a>(SnapshotWithThreadMode<'a, DB>);

/// The merge operator of the family.
pub(super) fn merge_rows(_key: &[u8], existing: Option<&[u8]>, operands: &MergeOperands) -> Option<Vec<u8>> {
    day_rows::union(existing.into_iter().chain(operands))
}

fn options_at(snapshot: Option<&RowSnapshot<'_>>) -> ReadOptions {
    let mut options = read_options();
    snapshot.inspect(|snapshot| options.set_snapshot(&snapshot.0));
    options
}

impl Rocks {
    /// Writes rows that nothing refers to yet. They are durable with the next synced write.
    pub(crate) fn write_index(&self, rows: impl Iterator<Item = IndexWrite>) -> Result<(), StorageError> {
        let mut batch = WriteBatch::default();
        let write = |batch: &mut WriteBatch| {
            let batch = std::mem::take(batch);
            self.db
                .write_opt(batch, &WriteOptions::default())
                .map_err(|e| self.write_error("write rows to", e))
        };
        for row in rows {
            self.add_index_write(&mut batch, row);
            if batch.size_in_bytes() >= BATCH_BYTES {
                write(&mut batch)?;
            }
        }
        if batch.is_empty() { Ok(()) } else { write(&mut batch) }
    }

    pub(super) fn add_index_write(&self, batch: &mut WriteBatch, row: IndexWrite) {
        let index = self.family(INDEX);
        match row {
            IndexWrite::Add(key, ordinals) => batch.merge_cf(index, key, day_rows::encode(&ordinals)),
            IndexWrite::Put(key, value) => batch.put_cf(index, key, value),
            IndexWrite::Delete(key) => batch.delete_cf(index, key),
            IndexWrite::DeleteRange(from, to) => batch.delete_range_cf(index, from, to),
        }
    }

    /// Writes rows atomically, and makes them and all earlier ones durable.
    pub(crate) fn commit_index(&self, rows: impl Iterator<Item = IndexWrite>) -> Result<(), StorageError> {
        let mut batch = WriteBatch::default();
        rows.for_each(|row| self.add_index_write(&mut batch, row));
        self.write_durably(batch)
    }

    /// The ordinals in one row of a day. Empty if the row does not exist.
    pub(crate) fn day_row(&self, key: &[u8]) -> Result<RoaringBitmap, StorageError> {
        self.day_row_at(None, key)
    }

    /// Like [`Rocks::day_row`], but reads from a snapshot if one is given.
    pub(crate) fn day_row_at(
        &self,
        snapshot: Option<&RowSnapshot<'_>>,
        key: &[u8],
    ) -> Result<RoaringBitmap, StorageError> {
        check_may_block()?;
        let row = self.db.get_pinned_cf_opt(self.family(INDEX), key, &options_at(snapshot));
        match row.map_err(|e| self.error("read", e))? {
            Some(value) => day_rows::decode(&value).ok_or_else(|| self.corrupt_row(INDEX, key)),
            None => Ok(RoaringBitmap::new()),
        }
    }

    /// Calls `each` for the rows with keys from `from` (inclusive) to `end` (exclusive), with a function that
    /// decodes their ordinals. `each` returns `Some(false)` to stop, and `None` for a corrupt row.
    pub(crate) fn each_day_row(
        &self,
        snapshot: Option<&RowSnapshot<'_>>,
        (from, end): (&[u8], &[u8]),
        mut each: impl FnMut(&[u8], &dyn Fn() -> Option<RoaringBitmap>) -> Option<bool>,
    ) -> Result<(), StorageError> {
        check_may_block()?;
        let mut options = options_at(snapshot);
        options.set_iterate_lower_bound(from);
        options.set_iterate_upper_bound(end);
        let mut rows = self.db.raw_iterator_cf_opt(self.family(INDEX), options);
        rows.seek_to_first();
        while let Some((key, value)) = rows.item() {
            if !each(key, &|| day_rows::decode(value)).ok_or_else(|| self.corrupt_row(INDEX, key))? {
                break;
            }
            rows.next();
        }
        rows.status().map_err(|e| self.error("read", e))
    }

    /// Calls `each` with the rows of these series, ascending. Series without a row are skipped.
    pub(crate) fn series_rows(
        &self,
        shard: ShardId,
        ordinals: &RoaringBitmap,
        blocks: CacheHint,
        each: impl FnMut(SeriesRow),
    ) -> Result<(), StorageError> {
        let mut options = read_options();
        options.fill_cache(blocks == CacheHint::ReadAgain);
        self.read_series_rows(options, shard, ordinals, each)
    }

    /// Takes a snapshot of the rows, which later writes do not affect.
    pub(crate) fn row_snapshot(&self) -> RowSnapshot<'_> {
        RowSnapshot(self.db.snapshot())
    }

    /// Like [`Rocks::series_rows`], but reads from a snapshot.
    pub(crate) fn series_rows_at(
        &self,
        snapshot: &RowSnapshot<'_>,
        shard: ShardId,
        ordinals: &RoaringBitmap,
        each: impl FnMut(SeriesRow),
    ) -> Result<(), StorageError> {
        let mut options = options_at(Some(snapshot));
        options.fill_cache(false);
        self.read_series_rows(options, shard, ordinals, each)
    }

    /// Reads rows that are far apart. Unlike a seek, a lookup skips the files that lack its row.
    fn look_up_series_rows(
        &self,
        options: &ReadOptions,
        shard: ShardId,
        ordinals: &RoaringBitmap,
        each: &mut dyn FnMut(SeriesRow),
    ) -> Result<(), StorageError> {
        for some in Vec::from_iter(ordinals).chunks(LOOKUP_ROWS) {
            let keys = Vec::from_iter(some.iter().map(|ordinal| SeriesRow::key(shard, *ordinal)));
            let rows = self.db.batched_multi_get_cf_opt(self.family(INDEX), &keys, true, options);
            for (key, row) in keys.iter().zip(rows) {
                if let Some(value) = row.map_err(|e| self.error("read", e))? {
                    each(SeriesRow::from_row(key, &value).ok_or_else(|| self.corrupt_row(INDEX, key))?);
                }
            }
        }
        Ok(())
    }

    fn read_series_rows(
        &self,
        mut options: ReadOptions,
        shard: ShardId,
        ordinals: &RoaringBitmap,
        mut each: impl FnMut(SeriesRow),
    ) -> Result<(), StorageError> {
        let (Some(first), Some(last)) = (ordinals.min(), ordinals.max()) else {
            return Ok(());
        };
        check_may_block()?;
        if u64::from((last - first) / STEPS_MAX) + 1 >= ordinals.len() {
            return self.look_up_series_rows(&options, shard, ordinals, &mut each);
        }

        options.set_iterate_lower_bound(SeriesRow::key(shard, first));
        options.set_iterate_upper_bound(day_rows::prefix_end(&SeriesRow::key(shard, last)));
        let mut rows = self.db.raw_iterator_cf_opt(self.family(INDEX), options);
        rows.seek_to_first();

        let mut previous = first;
        for ordinal in ordinals {
            let wanted = SeriesRow::key(shard, ordinal);
            while rows.key().is_some_and(|key| key < wanted.as_slice()) {
                if ordinal - previous > STEPS_MAX {
                    rows.seek(&wanted);
                } else {
                    rows.next();
                }
            }
            previous = ordinal;
            let Some((key, value)) = rows.item() else {
                break;
            };
            if key == wanted.as_slice() {
                each(SeriesRow::from_row(key, value).ok_or_else(|| self.corrupt_row(INDEX, key))?);
            }
        }
        rows.status().map_err(|e| self.error("read", e))
    }
}

#[cfg(test)]
impl Rocks {
    /// The days for which the shard has rows.
    pub(crate) fn days(&self, shard: ShardId) -> std::collections::BTreeSet<day_rows::Day> {
        let mut days = std::collections::BTreeSet::new();
        let rows = self.db.iterator_cf_opt(self.family(INDEX), read_options(), rocksdb::IteratorMode::Start);
        for (key, _) in rows.map(|row| row.expect("readable")) {
            days.extend(day_rows::Day::of_key(&key).filter(|(_, of)| *of == shard).map(|(day, _)| day));
        }
        days
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::engine::options::EngineOptions;

    #[test]
    fn cache_keeps_a_large_bloom_filter() {
        let dir = tempfile::tempdir().expect("temporary directory");
        let options = EngineOptions { block_cache_bytes: 4 << 20, ..EngineOptions::new(dir.path()) };
        let rocks = Rocks::open(&dir.path().join("db"), &options).expect("opened");

        // The files overlap, so that the compaction merges them.
        let row = |key: u32| IndexWrite::Put(key.to_le_bytes().to_vec(), Vec::new());
        rocks.write_index((0..500_000).map(row)).expect("written");
        rocks.db.compact_range_cf(rocks.family(INDEX), None::<&[u8]>, None::<&[u8]>);

        assert!(rocks.day_row(b"absent").expect("read").is_empty());
        assert!(rocks.cache_bytes() > 500_000 * 10 / 8, "{} bytes are cached", rocks.cache_bytes());
    }

    #[test]
    fn cache_keeps_no_blocks_of_removed_files() {
        let dir = tempfile::tempdir().expect("temporary directory");
        let rocks = Rocks::open(&dir.path().join("db"), &EngineOptions::new(dir.path())).expect("opened");
        let mut cached = Vec::new();
        for round in 0..10_u32 {
            let row = |key: u32| IndexWrite::Put(key.to_be_bytes().to_vec(), round.to_be_bytes().to_vec());
            rocks.write_index((0..100_000).map(row)).expect("written");
            rocks.db.flush_cf(rocks.family(INDEX)).expect("flushed");
            // Compact all files into one.
            rocks.db.compact_range_cf(rocks.family(INDEX), None::<&[u8]>, None::<&[u8]>);
            rocks.day_row(&7_u32.to_be_bytes()).expect_err("it is no day row, but it was read");
            cached.push(rocks.cache_bytes());
        }
        assert!(cached[9] < 2 * cached[0], "the same rows take more and more: {cached:?}");
    }
}
