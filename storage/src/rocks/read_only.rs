//! A second, read-only handle on a RocksDB database, for verification and inspection.
//!
//! It sees the database as of its opening, through its own small cache, so all data comes from the files. It
//! takes no lock, so files may be removed while it reads them.

use std::ops::RangeInclusive;
use std::path::Path;
use std::sync::atomic::AtomicBool;

use rocksdb::{Cache, DB, DBRecoveryMode, Options};
use saturn_encryption::Encryption;
use saturn_model::ShardId;

use super::{
    DATA, FAMILIES, INDEX, Rocks, Suspects, WriteCounter, data_options, database_options, encrypted,
    families, manifest_length, read_error, record_types,
};
use crate::error::StorageError;
use crate::segments::keys::{SegmentKey, Window};

/// Size of the block cache, which mostly holds indexes of table files.
const CACHE_BYTES: usize = 8 << 20;
const OPEN_FILES_MAX: i32 = 256;

/// A table file with samples.
#[derive(Clone, Debug)]
pub(crate) struct DataFile {
    /// The file's name in the database's directory.
    pub(crate) name: String,
    /// Window and number of its segments.
    pub(crate) segment: (Window, u64),
    shards: RangeInclusive<ShardId>,
    pub(crate) bytes: u64,
}

impl DataFile {
    /// Whether the pages of a segment belong in this file.
    pub(crate) fn holds(&self, key: SegmentKey) -> bool {
        self.segment == (key.window, key.segment) && self.shards.contains(&key.shard)
    }
}

/// Total size of the table files, by content.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct TableBytes {
    pub(crate) data: u64,
    pub(crate) index: u64,
    pub(crate) meta: u64,
}

impl Rocks {
    /// Opens the database in `path` for reading only. It must exist.
    pub(crate) fn open_read_only(path: &Path, encryption: &Encryption) -> Result<Self, StorageError> {
        encrypted::require_key(path, encryption)?;
        record_types::check(path)?;
        manifest_length::check(path)?;
        let options = encrypted::apply(encryption, database_options(OPEN_FILES_MAX));
        let existing = DB::list_cf(&options, path).map_err(|e| read_error(path, "open", e))?;
        if let Some(missing) = FAMILIES.iter().find(|family| !existing.iter().any(|name| name == *family)) {
            return Err(StorageError::Invalid {
                reason: format!(
                    "{} was written by an older version of Saturn and lacks {missing:?}: start and stop a \
                     node on it once to upgrade it, then retry",
                    path.display()
                ),
            });
        }
        Self::open_with(options, path)
    }

    /// Opens a database whose files may be damaged, with the writes before the first damage in its log.
    pub(crate) fn open_damaged(path: &Path, encryption: &Encryption) -> Result<Self, StorageError> {
        encrypted::require_key(path, encryption)?;
        record_types::restore(path)?;
        let mut options = encrypted::apply(encryption, database_options(OPEN_FILES_MAX));
        options.set_paranoid_checks(false);
        options.set_wal_recovery_mode(DBRecoveryMode::PointInTime);
        // Logs stay tracked: RocksDB crashes if that is turned off for a read-only handle.
        Self::open_with(options, path).map_err(|error| match error {
            // For example, a manifest that has lost its end lacks column families.
            StorageError::Unavailable { source, .. } if !source.to_string().starts_with("IO error") => {
                StorageError::Corrupt { path: path.into(), offset: 0, reason: source.to_string() }
            }
            error => error,
        })
    }

    fn open_with(mut options: Options, path: &Path) -> Result<Self, StorageError> {
        options.create_if_missing(false);
        options.create_missing_column_families(false);
        let cache = Cache::new_lru_cache(CACHE_BYTES);
        let db = DB::open_cf_descriptors_read_only(&options, path, families(&cache), false)
            .map_err(|e| read_error(path, "open", e))?;
        let writes = WriteCounter::open_read_only(path);
        let (data_options, has_failed) = (data_options(&cache), AtomicBool::new(false));
        Ok(Self {
            db,
            cache,
            writes,
            data_options,
            path: path.into(),
            has_failed,
            suspects: Suspects::default(),
        })
    }

    /// The table files with samples.
    pub(crate) fn data_files(&self) -> Result<Vec<DataFile>, StorageError> {
        let files = self.db.live_files().map_err(|e| self.error("list table files of", e))?;
        let mut found = Vec::new();
        for file in files.into_iter().filter(|file| file.column_family_name == DATA) {
            let Some(start) = file.start_key else {
                continue;
            };
            // A file has rows of one window and one number only.
            let (first, _, _) =
                SegmentKey::from_data_key(&start).ok_or_else(|| self.corrupt_row(DATA, &start))?;
            let name = file.name.trim_start_matches('/').to_owned();
            let bytes = file.size as u64;
            let last = file.end_key.as_deref().and_then(SegmentKey::from_data_key);
            let shards = first.shard..=last.map_or(ShardId(u16::MAX), |(last, _, _)| last.shard);
            found.push(DataFile { name, segment: (first.window, first.segment), shards, bytes });
        }
        Ok(found)
    }

    /// Bytes of all table files.
    pub(crate) fn table_bytes(&self) -> Result<TableBytes, StorageError> {
        let mut bytes = TableBytes::default();
        for file in self.db.live_files().map_err(|e| self.error("list table files of", e))? {
            let of_kind = match file.column_family_name.as_str() {
                DATA => &mut bytes.data,
                INDEX => &mut bytes.index,
                _ => &mut bytes.meta,
            };
            *of_kind += file.size as u64;
        }
        Ok(bytes)
    }

    /// Calls `each` for every row of `index`. `each` returns `None` for a corrupt row.
    pub(crate) fn each_index_row(
        &self,
        each: impl FnMut(&[u8], &[u8]) -> Option<()>,
    ) -> Result<(), StorageError> {
        self.for_each_row(INDEX, &[], each)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::engine::options::EngineOptions;
    use crate::rocks::{AUXILIARY, META};

    #[test]
    fn a_database_with_a_closed_log_opens_for_a_rebuild() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("rocks");
        let rocks = Rocks::open(&path, &EngineOptions::new(dir.path())).unwrap();
        for family in [AUXILIARY, META] {
            rocks.db.put_cf(rocks.family(family), "key", "value").unwrap();
        }
        // The other family still needs the log that this closes.
        rocks.db.flush_cf(rocks.family(META)).unwrap();
        rocks.db.flush_wal(true).unwrap();
        drop(rocks);

        let rocks = Rocks::open_damaged(&path, &Encryption::default()).unwrap();
        assert!(rocks.db.get_cf(rocks.family(AUXILIARY), "key").unwrap().is_some());
    }
}
