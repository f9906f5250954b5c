//! Reads a database whose manifest is damaged, from its table files and its log.

use std::ffi::OsStr;
use std::fs;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};

use rocksdb::{Cache, DB, Options};
use saturn_encryption::Encryption;

use super::encrypted::FileKind;
use super::{Rocks, encrypted, index_options, info_log, read_error};
use crate::bad_sectors;
use crate::engine::options::EngineOptions;
use crate::error::StorageError;
use crate::salvage::loss::link_or_copy;

/// The properties of a table file are within this many bytes of its end.
const TAIL_BYTES: usize = 64 << 10;
/// A property of ingested table files. Those are the ones with samples.
const INGESTED: &[u8] = b"external_sst_file";

/// The files in `dir` with an extension.
pub(crate) fn files_with(dir: &Path, extension: &str) -> Result<Vec<PathBuf>, StorageError> {
    let entries = fs::read_dir(dir).map_err(|error| StorageError::io("list", dir, error))?;
    let paths = entries.flatten().map(|entry| entry.path());
    Ok(paths.filter(|path| path.extension().is_some_and(|found| found == extension)).collect())
}

/// Lets RocksDB read as much as possible of the closed database in `dir`.
pub(crate) fn prepare(dir: &Path) -> Result<(), StorageError> {
    let entries = fs::read_dir(dir).map_err(|error| StorageError::io("list", dir, error))?;
    let files = Vec::from_iter(entries.flatten().map(|entry| entry.path()));
    let mut manifests = Vec::new();
    for log in files.iter().filter(|file| FileKind::of(file) == Some(FileKind::Log)) {
        bad_sectors::replace_if_unreadable(log).map_err(|error| StorageError::io("copy", log, error))?;
        manifests
            .extend(log.file_name().and_then(OsStr::to_str).filter(|name| name.starts_with("MANIFEST-")));
    }

    // `CURRENT` names the manifest.
    let [manifest] = manifests[..] else { return Ok(()) };
    let (current, new) = (dir.join("CURRENT"), dir.join("CURRENT.new"));
    let written = fs::write(&new, format!("{manifest}\n")).and_then(|()| fs::rename(&new, &current));
    written.map_err(|error| StorageError::io("write", &current, error))
}

/// Builds a manifest in `scratch` for these files of the database in `damaged`. Tables that are damaged go to `lost/`.
pub(crate) fn rebuild_manifest(
    damaged: &Path,
    files: &[PathBuf],
    scratch: &Path,
    options: &Options,
) -> Result<(), StorageError> {
    fs::create_dir_all(scratch).map_err(|error| StorageError::io("create", scratch, error))?;
    for file in files {
        link_or_copy(file, &scratch.join(file.file_name().unwrap_or_default()))?;
    }
    DB::repair(options, scratch).map_err(|error| read_error(damaged, "repair", error))
}

fn has_samples(table: &Path, encryption: &Encryption) -> Result<bool, StorageError> {
    let mut tail = vec![0; TAIL_BYTES];
    let read = encrypted::Reader::open(table, encryption)
        .and_then(|file| file.read_at(&mut tail, file.size()?.saturating_sub(TAIL_BYTES as u64)));
    match read {
        Ok(bytes) => Ok(tail[..bytes].windows(INGESTED.len()).any(|found| found == INGESTED)),
        // The repair reports the damage.
        Err(error) if error.kind() == ErrorKind::InvalidData => Ok(false),
        Err(error) => Err(StorageError::io("read", table, error)),
    }
}

/// Creates a database in `scratch` with the rows of the one in `damaged`. Also returns the table files with samples,
/// which it lacks.
///
/// # Errors
/// `Corrupt` if a table file with rows is damaged too.
pub(super) fn open_without_manifest(
    damaged: &Path,
    scratch: &Path,
    options: &EngineOptions,
) -> Result<(Rocks, Vec<PathBuf>), StorageError> {
    let copy = scratch.join("rocks");
    let mut with_samples = Vec::new();
    let mut with_rows = files_with(damaged, "log")?;
    for table in files_with(damaged, "sst")? {
        if has_samples(&table, &options.encryption)? {
            with_samples.push(table)
        } else {
            with_rows.push(table)
        }
    }

    // Only the index needs options of its own, and they suit all rows.
    let mut repair_options = encrypted::apply(&options.encryption, index_options(&Cache::new_lru_cache(0)));
    repair_options.set_info_logger(info_log::logger());
    rebuild_manifest(damaged, &with_rows, &copy, &repair_options)?;

    let set_aside = copy.join("lost");
    if let Some(table) = files_with(&set_aside, "sst").unwrap_or_default().pop() {
        return Err(StorageError::Corrupt {
            path: table,
            offset: 0,
            reason: "the table file is damaged".to_owned(),
        });
    }
    Ok((Rocks::open(&copy, options)?, with_samples))
}
