//! The RocksDB wrapper, which keeps RocksDB's types out of the rest of the engine.
//!
//! There are five column families (`keys.rs`, `auxiliary.rs`). `data` only receives whole table files, and
//! RocksDB never compacts it; the others are small, and each write to them is synced. Every read verifies
//! block checksums. RocksDB's own WAL holds only rows of the small families; Saturn's WAL (`wal/`) holds the
//! samples.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use rocksdb::{
    Cache, ColumnFamily, ColumnFamilyDescriptor, DB, FlushOptions, IngestExternalFileOptions, IteratorMode,
    Options, PrefixRange, SstFileWriter, WriteBatch, WriteOptions,
};

use roaring::RoaringBitmap;
use saturn_model::ShardId;

use crate::auxiliary::{self, AuxiliaryRow, RowKey};
use crate::bad_sectors;
use crate::engine::options::EngineOptions;
use crate::error::StorageError;
use crate::segments::day_rows;
use crate::segments::keys::{
    FORMAT_VERSION_ROLLBACK, META_DELETED, META_NEXT_SEGMENT, META_ORDINALS, META_REPLAY_FROM, META_RESIDENT,
    META_SEGMENT, META_VERSION, META_WRITES, Segment, SegmentKey, SeriesRow, TierSegment, Tombstone, Window,
};

pub(crate) mod encrypted;
mod index_rows;
pub(crate) mod info_log;
pub(crate) mod manifest_length;
mod meta;
mod meta_copy;
mod migrations;
mod options;
pub(crate) mod purge;
mod read_only;
pub(crate) mod rebuild;
pub(crate) mod record_types;
pub(crate) mod repair;
mod segment_reader;
pub(crate) mod suspects;
mod write_counter;

pub(crate) use index_rows::{IndexWrite, RowSnapshot};
pub(crate) use meta::Meta;
pub(crate) use meta_copy::MetaCopy;
use options::{
    data_options, database_options, read_options, remove_old_options, rows_options, table_options,
};
pub(crate) use read_only::TableBytes;
pub use segment_reader::ChunkInfo;
pub(crate) use segment_reader::{CacheHint, SegmentReader};
use suspects::Suspects;
pub(crate) use write_counter::WriteCounter;

const DATA: &str = "data";
const INDEX: &str = "index";
const META: &str = "meta";
const AUXILIARY: &str = "notes";
const CHECKSUMS: &str = rocksdb::DEFAULT_COLUMN_FAMILY_NAME;

/// The database of one data directory.
#[derive(derive_more::Debug)]
#[debug("Rocks({path:?})")]
pub(crate) struct Rocks {
    db: DB,
    cache: Cache,
    writes: WriteCounter,
    /// Options for new table files; the same as those of the column family.
    data_options: Options,
    path: PathBuf,
    /// Set when a write failed, because RocksDB may then reject all further writes.
    has_failed: AtomicBool,
    pub(crate) suspects: Suspects,
}

/// The series that a shard had in memory when its last flush began.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct ResidentSeries {
    pub(crate) shard: ShardId,
    /// The number of ordinals assigned until then.
    pub(crate) ordinals: u32,
    pub(crate) series: RoaringBitmap,
}

impl ResidentSeries {
    fn to_row(&self) -> (Vec<u8>, Vec<u8>) {
        let mut value = self.ordinals.to_le_bytes().to_vec();
        self.series.serialize_into(&mut value).expect("writing to memory does not fail");
        (shard_key(META_RESIDENT, self.shard), value)
    }

    fn from_row(key: &[u8], value: &[u8]) -> Option<Self> {
        let shard = ShardId(u16::from_be_bytes(key.strip_prefix(&[META_RESIDENT])?.try_into().ok()?));
        let (ordinals, series) = value.split_first_chunk()?;
        let series = RoaringBitmap::deserialize_from(series).ok()?;
        Some(Self { shard, ordinals: u32::from_le_bytes(*ordinals), series })
    }
}

/// The rows to remove when a shard is dropped.
#[derive(Debug)]
pub(crate) struct DroppedRows<'a> {
    /// The rows of its series and days.
    pub(crate) index: Vec<IndexWrite>,
    /// The keys of the rows of its segments.
    pub(crate) segments: Vec<Vec<u8>>,
    pub(crate) tombstones: &'a [Arc<Tombstone>],
    /// The row that remains, which records the assigned ordinals.
    pub(crate) resident: ResidentSeries,
}

fn shard_key(kind: u8, shard: ShardId) -> Vec<u8> {
    [[kind].as_slice(), &shard.0.to_be_bytes()].concat()
}

/// A table file that is being written.
pub(crate) struct TableWriter<'a> {
    writer: SstFileWriter<'a>,
    pub(crate) path: PathBuf,
}

impl Rocks {
    /// Opens or creates the database in `path`.
    pub(crate) fn open(path: &Path, options: &EngineOptions) -> Result<Self, StorageError> {
        write_counter::reject_recreation(path)?;
        // The LRU cache has shards of a few megabytes. A larger Bloom filter would be read again for each lookup.
        let cache = Cache::new_hyper_clock_cache(options.block_cache_bytes, 0);
        encrypted::require_key(path, &options.encryption)?;
        record_types::check(path)?;
        manifest_length::check(path)?;
        let db_options = encrypted::apply(&options.encryption, database_options(options.open_files_max));
        let db = DB::open_cf_descriptors(&db_options, path, families(&cache))
            .map_err(|e| opening_error(path, options, e))?;
        remove_old_options(path);
        let writes = WriteCounter::open(path)?;
        let data_options = encrypted::apply(&options.encryption, data_options(&cache));
        let has_failed = AtomicBool::new(false);
        let suspects = Suspects::open(path.parent().unwrap_or(path));
        Ok(Self { db, cache, writes, data_options, path: path.into(), has_failed, suspects })
    }

    /// The memory used by the block cache, in bytes.
    pub(crate) fn cache_bytes(&self) -> u64 {
        self.cache.get_usage() as u64
    }

    fn family(&self, name: &str) -> &ColumnFamily {
        self.db.cf_handle(name).expect("the family was opened with the database")
    }

    fn error(&self, action: &str, error: rocksdb::Error) -> StorageError {
        let error = read_error(&self.path, action, error);
        if let StorageError::Corrupt { reason, .. } = &error {
            self.suspects.add_database(reason);
        }
        error
    }

    fn write_error(&self, action: &str, error: rocksdb::Error) -> StorageError {
        self.has_failed.store(true, Ordering::Release);
        self.error(action, error)
    }

    /// Whether a write has failed since the database was opened.
    pub(crate) fn has_failed(&self) -> bool {
        self.has_failed.load(Ordering::Acquire)
    }

    /// Creates the error for rows that contradict each other.
    pub(crate) fn inconsistent(&self, reason: String) -> StorageError {
        StorageError::Corrupt { path: self.path.clone(), offset: 0, reason }
    }

    /// Creates the error for a row that does not parse.
    fn corrupt_row(&self, family: &str, key: &[u8]) -> StorageError {
        self.inconsistent(format!("the row {} of {family} is damaged", hex::encode(key)))
    }

    fn put_segment(&self, batch: &mut WriteBatch, segment: &Segment) {
        let (key, value) = segment.to_row();
        if let Some(checksums) = segment.encode_checksums() {
            batch.put_cf(self.family(CHECKSUMS), &key, checksums);
        }
        self.put_meta(batch, key, value);
    }

    /// Removes the rows of a segment or a tier segment.
    fn delete_segment(&self, batch: &mut WriteBatch, key: &[u8]) {
        self.delete_meta(batch, key);
        if key.first() == Some(&META_SEGMENT) {
            batch.delete_cf(self.family(CHECKSUMS), key);
        }
    }

    /// Calls `each` for the rows whose keys begin with `prefix`.
    fn for_each_row(
        &self,
        family: &str,
        prefix: &[u8],
        mut each: impl FnMut(&[u8], &[u8]) -> Option<()>,
    ) -> Result<(), StorageError> {
        let mut options = read_options();
        options.set_iterate_range(PrefixRange(prefix));
        for row in self.db.iterator_cf_opt(self.family(family), options, IteratorMode::Start) {
            let (key, value) = row.map_err(|e| self.error("read", e))?;
            each(&key, &value).ok_or_else(|| self.corrupt_row(family, &key))?;
        }
        Ok(())
    }

    /// Records that the directory is complete, and where replay starts.
    pub(crate) fn initialise(&self, replay_from: u64) -> Result<(), StorageError> {
        let mut batch = WriteBatch::default();
        self.put_meta(&mut batch, META_VERSION, FORMAT_VERSION_ROLLBACK.to_le_bytes());
        self.put_meta(&mut batch, META_REPLAY_FROM, replay_from.to_le_bytes());
        self.write_durably(batch)
    }

    /// The first WAL file to replay.
    pub(crate) fn replay_from(&self) -> Result<u64, StorageError> {
        let row = self.db.get_pinned_cf_opt(self.family(META), META_REPLAY_FROM, &read_options());
        let number = row.map_err(|e| self.error("read", e))?.and_then(|row| row[..].try_into().ok());
        number.map(u64::from_le_bytes).ok_or_else(|| self.corrupt_row(META, META_REPLAY_FROM))
    }

    /// Writes the rows of new series, and permanently reserves their ordinals and a segment number.
    pub(crate) fn write_series(
        &self,
        rows: impl Iterator<Item = SeriesRow>,
        ordinals: impl Iterator<Item = (ShardId, u32)>,
        next_segment: u64,
    ) -> Result<(), StorageError> {
        // Reserve the ordinals first: if one were assigned again, its row would describe another series.
        let mut batch = WriteBatch::default();
        self.put_meta(&mut batch, META_NEXT_SEGMENT, next_segment.to_le_bytes());
        for (shard, ordinals) in ordinals {
            self.put_meta(&mut batch, shard_key(META_ORDINALS, shard), ordinals.to_le_bytes());
        }
        self.write_durably(batch)?;
        let put = |row: SeriesRow| {
            let (key, value) = row.to_row();
            IndexWrite::Put(key, value)
        };
        self.write_index(rows.map(put))
    }

    /// Atomically makes ingested segments live, and advances the start of replay if that is given. The same write
    /// records the resident series, the index removals, and the changed exemplars and metadata.
    pub(crate) fn commit<'a>(
        &self,
        (segments, tier_data): (impl Iterator<Item = &'a Segment>, &[TierSegment]),
        resident: impl Iterator<Item = ResidentSeries>,
        (index, auxiliary): (Vec<IndexWrite>, impl Iterator<Item = &'a AuxiliaryRow>),
        replay_from: Option<u64>,
    ) -> Result<(), StorageError> {
        let mut batch = WriteBatch::default();
        if let Some(replay_from) = replay_from {
            self.put_meta(&mut batch, META_REPLAY_FROM, replay_from.to_le_bytes());
        }
        segments.for_each(|segment| self.put_segment(&mut batch, segment));
        for (key, value) in
            resident.map(|resident| resident.to_row()).chain(tier_data.iter().map(TierSegment::to_row))
        {
            self.put_meta(&mut batch, key, value);
        }
        for row in index {
            self.add_index_write(&mut batch, row);
        }
        auxiliary.for_each(|row| self.add_auxiliary_row(&mut batch, row));
        self.write_durably(batch)
    }

    /// Calls `each` for every row of exemplars and metadata. `each` returns `None` for a corrupt row.
    pub(crate) fn each_auxiliary_row(
        &self,
        mut each: impl FnMut(&RowKey<'_>, &[u8]) -> Option<()>,
    ) -> Result<(), StorageError> {
        self.for_each_row(AUXILIARY, &[], |key, value| each(&RowKey::read(key)?, value))
    }

    /// Permanently reserves the ordinals of shards, and a segment number.
    pub(crate) fn reserve_ordinals(
        &self,
        ordinals: &[(ShardId, u32)],
        next_segment: u64,
    ) -> Result<(), StorageError> {
        let mut batch = WriteBatch::default();
        self.put_meta(&mut batch, META_NEXT_SEGMENT, next_segment.to_le_bytes());
        for (shard, ordinals) in ordinals {
            self.put_meta(&mut batch, shard_key(META_ORDINALS, *shard), ordinals.to_le_bytes());
        }
        self.write_durably(batch)
    }

    /// Atomically makes an imported segment live, with the rows of its series and days.
    pub(crate) fn commit_import(
        &self,
        segment: &Segment,
        index: Vec<IndexWrite>,
    ) -> Result<(), StorageError> {
        let mut batch = WriteBatch::default();
        for row in index {
            self.add_index_write(&mut batch, row);
        }
        self.put_segment(&mut batch, segment);
        self.write_durably(batch)
    }

    /// Atomically removes all rows of a shard.
    pub(crate) fn commit_drop(&self, dropped: DroppedRows<'_>) -> Result<(), StorageError> {
        let mut batch = WriteBatch::default();
        let shard = dropped.resident.shard;
        let (key, value) = dropped.resident.to_row();
        self.put_meta(&mut batch, key, value);
        dropped.segments.iter().for_each(|key| self.delete_segment(&mut batch, key));
        for tombstone in dropped.tombstones {
            self.delete_meta(&mut batch, tombstone.to_row().0);
        }
        for row in dropped.index {
            self.add_index_write(&mut batch, row);
        }
        for prefix in auxiliary::prefixes(shard) {
            batch.delete_range_cf(self.family(AUXILIARY), prefix.clone(), day_rows::prefix_end(&prefix));
        }
        self.write_durably(batch)
    }

    /// Makes rows of exemplars and metadata durable.
    pub(crate) fn commit_auxiliary(&self, auxiliary: &[AuxiliaryRow]) -> Result<(), StorageError> {
        let mut batch = WriteBatch::default();
        auxiliary.iter().for_each(|row| self.add_auxiliary_row(&mut batch, row));
        self.write_durably(batch)
    }

    fn add_auxiliary_row(&self, batch: &mut WriteBatch, AuxiliaryRow { key, value, .. }: &AuxiliaryRow) {
        match value {
            Some(value) => batch.put_cf(self.family(AUXILIARY), key, value),
            None => batch.delete_cf(self.family(AUXILIARY), key),
        }
    }

    /// Permanently reserves the segment numbers below `next_segment`.
    pub(crate) fn reserve_number(&self, next_segment: u64) -> Result<(), StorageError> {
        let mut batch = WriteBatch::default();
        self.put_meta(&mut batch, META_NEXT_SEGMENT, next_segment.to_le_bytes());
        self.write_durably(batch)
    }

    /// Makes tombstones durable, and permanently reserves their numbers. `deleted` lists the agreed deletions
    /// that this completes.
    pub(crate) fn write_tombstones<'a>(
        &self,
        tombstones: impl Iterator<Item = &'a Tombstone>,
        deleted: &[(ShardId, u64)],
        next_segment: u64,
    ) -> Result<(), StorageError> {
        let mut batch = WriteBatch::default();
        self.put_meta(&mut batch, META_NEXT_SEGMENT, next_segment.to_le_bytes());
        for tombstone in tombstones {
            let (key, value) = tombstone.to_row();
            self.put_meta(&mut batch, key, value);
        }
        for (shard, through) in deleted {
            let [high, low] = shard.0.to_be_bytes();
            self.put_meta(&mut batch, [META_DELETED, high, low], through.to_le_bytes());
        }
        self.write_durably(batch)
    }

    /// Atomically replaces rows of live segments, removes obsolete tombstones, and updates the index
    /// accordingly.
    pub(crate) fn replace_segments<'a>(
        &self,
        removed: impl Iterator<Item = Vec<u8>>,
        (added, tiers_added): (impl Iterator<Item = &'a Segment>, impl Iterator<Item = &'a TierSegment>),
        obsolete: impl Iterator<Item = &'a Tombstone>,
        index: Vec<IndexWrite>,
    ) -> Result<(), StorageError> {
        let mut batch = WriteBatch::default();
        for row in index {
            self.add_index_write(&mut batch, row);
        }
        removed.for_each(|key| self.delete_segment(&mut batch, &key));
        added.for_each(|segment| self.put_segment(&mut batch, segment));
        for (key, value) in tiers_added.map(TierSegment::to_row) {
            self.put_meta(&mut batch, key, value);
        }
        for tombstone in obsolete {
            self.delete_meta(&mut batch, tombstone.to_row().0);
        }
        self.write_durably(batch)
    }

    fn write_durably(&self, mut batch: WriteBatch) -> Result<(), StorageError> {
        let mut options = WriteOptions::default();
        options.set_sync(true);
        self.writes.with_next_number(|number| {
            self.put_meta(&mut batch, META_WRITES, number.to_le_bytes());
            self.db.write_opt(batch, &options).map_err(|e| self.write_error("write rows to", e))
        })
    }

    /// Checks that the disk accepts a durable write.
    pub(crate) fn probe_disk(&self) -> Result<(), StorageError> {
        self.write_durably(WriteBatch::default())
    }

    /// Starts to move all rows from RocksDB's log into table files. Damage to the log then cannot undo their writes.
    pub(crate) fn start_flushing_rows(&self) -> Result<(), StorageError> {
        let mut options = FlushOptions::default();
        options.set_wait(false);
        let families = [INDEX, META, AUXILIARY, CHECKSUMS].map(|name| self.family(name));
        self.db.flush_cfs_opt(&families, &options).map_err(|e| self.write_error("flush", e))
    }

    /// Moves all rows from RocksDB's uncompressed log into table files, and frees the space of removed checksums.
    pub(crate) fn compact_rows(&self) -> Result<(), StorageError> {
        let families = [INDEX, META, AUXILIARY, CHECKSUMS].map(|name| self.family(name));
        self.db
            .flush_cfs_opt(&families, &FlushOptions::default())
            .map_err(|e| self.write_error("flush", e))?;
        self.db.compact_range_cf(self.family(CHECKSUMS), None::<&[u8]>, None::<&[u8]>);
        Ok(())
    }

    /// Removes deleted rows from all files.
    pub(crate) fn purge_rows(&self) -> Result<(), StorageError> {
        purge::purge(&self.db, &[INDEX, META, AUXILIARY])
    }

    /// Syncs the file that counts the synced writes.
    pub(crate) fn sync_write_counter(&self) {
        self.writes.sync();
    }

    /// Starts a table file at `path`.
    pub(crate) fn table(&self, path: PathBuf) -> Result<TableWriter<'_>, StorageError> {
        let writer = SstFileWriter::create(&self.data_options);
        writer.open(&path).map_err(|e| unavailable(&path, "create", e))?;
        Ok(TableWriter { writer, path })
    }

    /// Moves finished table files into the database; durable when this returns, but not live.
    pub(crate) fn ingest(&self, paths: Vec<PathBuf>) -> Result<(), StorageError> {
        let mut options = IngestExternalFileOptions::default();
        options.set_move_files(true);
        // Otherwise RocksDB would read neighbouring files, one of which may be corrupt.
        options.set_ingest_behind(true);
        self.db
            .ingest_external_file_cf_opts(self.family(DATA), &options, paths)
            .map_err(|e| self.write_error("ingest table files into", e))
    }

    /// Removes table files without any live segment, and returns their number. They remain if a flush or
    /// compaction crashed before its commit, or the process crashed before removing the inputs of a
    /// compaction.
    pub(crate) fn remove_orphans(
        &self,
        is_live: impl Fn(Window, u64) -> bool,
    ) -> Result<usize, StorageError> {
        let files = self.db.live_files().map_err(|e| self.error("list table files of", e))?;
        let mut removed = 0;
        for file in files.into_iter().filter(|file| file.column_family_name == DATA) {
            let Some(start) = file.start_key else {
                continue;
            };
            // A file has rows of one span and one number only.
            let (first, _, _) =
                SegmentKey::from_data_key(&start).ok_or_else(|| self.corrupt_row(DATA, &start))?;
            if !is_live(first.window, first.segment) {
                self.remove_table(first.window, first.segment)?;
                removed += 1;
            }
        }
        Ok(removed)
    }

    /// Removes the table files with the segments of this window and number, of all shards.
    pub(crate) fn remove_table(&self, window: Window, segment: u64) -> Result<(), StorageError> {
        let first = SegmentKey { window, segment, shard: ShardId(0) };
        let last = SegmentKey { window, segment, shard: ShardId(u16::MAX) };
        self.db
            .delete_file_in_range_cf(
                self.family(DATA),
                first.data_prefix().as_slice(),
                last.data_end().as_slice(),
            )
            .map_err(|e| self.error("remove table files from", e))
    }

    /// Bytes of all table files.
    pub(crate) fn disk_bytes(&self) -> u64 {
        let size = |family| {
            let property = rocksdb::properties::TOTAL_SST_FILES_SIZE;
            self.db.property_int_value_cf(self.family(family), property).ok().flatten().unwrap_or(0)
        };
        [DATA, INDEX, META, AUXILIARY, CHECKSUMS].into_iter().map(size).sum()
    }
}

impl TableWriter<'_> {
    /// Adds a row. Keys must come in ascending order.
    pub(crate) fn put(&mut self, key: &[u8], value: &[u8]) -> Result<(), StorageError> {
        self.writer.put(key, value).map_err(|e| unavailable(&self.path, "write", e))
    }

    /// Completes and syncs the file. Returns its size in bytes.
    pub(crate) fn finish(mut self) -> Result<(PathBuf, u64), StorageError> {
        self.writer.finish().map_err(|e| unavailable(&self.path, "finish", e))?;
        let bytes = self.writer.file_size();
        Ok((self.path, bytes))
    }
}

#[cfg(test)]
impl Rocks {
    /// Converts a closed database to the layout from before exemplars existed.
    pub(crate) fn drop_auxiliary_family(path: &Path) {
        let cache = Cache::new_lru_cache(1 << 20);
        let mut db = DB::open_cf_descriptors(&database_options(16), path, families(&cache)).expect("opened");
        db.drop_cf(AUXILIARY).expect("dropped");
    }

    /// A segment's rows, without the key prefix that differs between replicas.
    pub(crate) fn pages(&self, segment: SegmentKey) -> Vec<(Vec<u8>, Vec<u8>)> {
        let mut options = read_options();
        options.set_iterate_lower_bound(segment.data_prefix());
        options.set_iterate_upper_bound(segment.data_end());
        let rows = self.db.iterator_cf_opt(self.family(DATA), options, IteratorMode::Start);
        let prefix = segment.data_prefix().len();
        rows.map(|row| {
            let (key, value) = row.expect("readable");
            (key[prefix..].to_vec(), value.to_vec())
        })
        .collect()
    }

    /// Number of table files with samples.
    pub(crate) fn tables(&self) -> usize {
        let files = self.db.live_files().expect("listed");
        files.iter().filter(|file| file.column_family_name == DATA).count()
    }
}

/// The column families besides the default one.
const FAMILIES: [&str; 4] = [DATA, INDEX, AUXILIARY, META];

fn families(cache: &Cache) -> Vec<ColumnFamilyDescriptor> {
    vec![
        ColumnFamilyDescriptor::new(CHECKSUMS, rows_options(cache)),
        ColumnFamilyDescriptor::new(DATA, data_options(cache)),
        ColumnFamilyDescriptor::new(INDEX, index_options(cache)),
        ColumnFamilyDescriptor::new(AUXILIARY, rows_options(cache)),
        ColumnFamilyDescriptor::new(META, rows_options(cache)),
    ]
}

fn index_options(cache: &Cache) -> Options {
    let mut table = table_options(cache);
    // Most label pairs that queries look up occur in few shards.
    table.set_bloom_filter(10.0, false);
    let mut index = rows_options(cache);
    index.set_block_based_table_factory(&table);
    index.set_merge_operator_associative("union", index_rows::merge_rows);
    index
}

fn opening_error(path: &Path, options: &EngineOptions, error: rocksdb::Error) -> StorageError {
    let text = error.to_string();
    // RocksDB has no error kind for this: "While lock file: ...: Resource temporarily unavailable".
    if error.kind() == rocksdb::ErrorKind::IOError && text.contains("lock ") {
        return StorageError::InUse { dir: options.dir.clone(), source: error.into() };
    }
    read_error(path, "open", error)
}

/// Whether RocksDB has found a file damaged, unreadable or missing. Other errors may be temporary.
pub(crate) fn is_damage(error: &rocksdb::Error) -> bool {
    let text = error.as_ref();
    let is_read = text.contains("While pread") || text.contains("While reading");
    error.kind() == rocksdb::ErrorKind::Corruption
        || text.contains("No such file")
        || is_read && text.contains(bad_sectors::ERROR_TEXT)
}

fn read_error(path: &Path, action: &str, error: rocksdb::Error) -> StorageError {
    if is_damage(&error) {
        return StorageError::Corrupt { path: path.into(), offset: 0, reason: error.into_string() };
    }
    unavailable(path, action, error)
}

fn unavailable(path: &Path, action: &str, error: rocksdb::Error) -> StorageError {
    StorageError::Unavailable { action: format!("{action} {}", path.display()), source: error.into() }
}
