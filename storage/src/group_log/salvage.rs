//! Copies a damaged Raft log, and reads its key-value stores.

use std::fs;
use std::path::Path;

use rocksdb::{DB, DBRecoveryMode, Direction, IteratorMode, Options};
use saturn_encryption::Encryption;

use super::{GroupLog, KeyValue, STORE_ENTRY, key};
use crate::error::StorageError;
use crate::rocks::{encrypted, info_log, record_types, repair};
use crate::salvage::loss::link_or_copy;
use crate::wal::sync_dir;

/// The highest group that a salvage looks for.
const GROUPS_MAX: u32 = 1 << 16;

impl GroupLog {
    /// Durably copies a closed database into the empty or new directory `to`. The two may share their files, so only one of
    /// them may be opened afterwards.
    ///
    /// # Errors
    /// `Unavailable` if the directory cannot be written.
    pub fn copy_files(from: &Path, to: &Path) -> Result<(), StorageError> {
        fs::create_dir_all(to).map_err(|error| StorageError::io("create", to, error))?;
        for entry in fs::read_dir(from).map_err(|error| StorageError::io("list", from, error))? {
            let entry = entry.map_err(|error| StorageError::io("list", from, error))?;
            if entry.path().is_file() {
                link_or_copy(&entry.path(), &to.join(entry.file_name()))?;
            }
        }
        to.ancestors().take(2).try_for_each(sync_dir).map_err(|error| StorageError::io("sync", to, error))
    }

    /// Returns the readable entries of the key-value stores in a damaged database, by group. Removes none of its files.
    /// `scratch` must not exist, and the caller removes it.
    ///
    /// # Errors
    /// `Unavailable` if the directory cannot be written.
    pub fn salvage_store_entries(
        path: &Path,
        scratch: &Path,
        encryption: &Encryption,
    ) -> Result<Vec<(u32, KeyValue)>, StorageError> {
        let mut options = encrypted::apply(encryption, Options::default());
        options.set_paranoid_checks(false);
        options.set_wal_recovery_mode(DBRecoveryMode::SkipAnyCorruptedRecord);
        options.set_info_logger(info_log::logger());
        repair::prepare(path)?;
        record_types::restore(path)?;

        // A damaged manifest may omit intact tables without an error, and a new one omits tables that are partly damaged.
        let with_manifest = readable_entries(path, &options);
        let files = [repair::files_with(path, "log")?, repair::files_with(path, "sst")?].concat();
        let without_manifest = match repair::rebuild_manifest(path, &files, scratch, &options) {
            Ok(()) => readable_entries(scratch, &options),
            Err(error) if error.is_damage() || files.is_empty() => Vec::new(),
            Err(error) => return Err(error),
        };
        Ok(if without_manifest.len() >= with_manifest.len() { without_manifest } else { with_manifest })
    }
}

fn readable_entries(path: &Path, options: &Options) -> Vec<(u32, KeyValue)> {
    let Ok(db) = DB::open_for_read_only(options, path, false) else { return Vec::new() };
    let mut entries = Vec::new();
    let mut group = 0;
    // An iterator cannot pass a damaged block, so each group has its own.
    while group <= GROUPS_MAX {
        let prefix = key(group, STORE_ENTRY, &[]);
        let mut rows = db.iterator(IteratorMode::From(&prefix, Direction::Forward)).peekable();
        if rows.peek().is_none() {
            break;
        }
        let own = rows
            .map_while(Result::ok)
            .map_while(|(key, value)| Some((key.strip_prefix(&prefix[..])?.to_vec(), value.into_vec())));
        entries.extend(own.map(|entry| (group, entry)));
        group += 1;
    }
    entries
}
