//! Reads a database whose manifest is damaged, from its table files and its log.

use std::fs;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};

use rocksdb::{Cache, DB};
use saturn_encryption::Encryption;

use super::{Rocks, encrypted, index_options, info_log, read_error};
use crate::engine::options::EngineOptions;
use crate::error::StorageError;
use crate::salvage::loss::link_or_copy;

/// The properties of a table file are within this many bytes of its end.
const TAIL_BYTES: usize = 64 << 10;
/// A property of ingested table files. Those are the ones with samples.
const INGESTED: &[u8] = b"external_sst_file";

/// The files in `dir` with an extension.
pub(super) fn files_with(dir: &Path, extension: &str) -> Result<Vec<PathBuf>, StorageError> {
    let entries = fs::read_dir(dir).map_err(|error| StorageError::io("list", dir, error))?;
    let paths = entries.flatten().map(|entry| entry.path());
    Ok(paths.filter(|path| path.extension().is_some_and(|found| found == extension)).collect())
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
    fs::create_dir_all(&copy).map_err(|error| StorageError::io("create", &copy, error))?;

    let mut with_samples = Vec::new();
    let mut with_rows = files_with(damaged, "log")?;
    for table in files_with(damaged, "sst")? {
        if has_samples(&table, &options.encryption)? {
            with_samples.push(table)
        } else {
            with_rows.push(table)
        }
    }
    for file in with_rows {
        link_or_copy(&file, &copy.join(file.file_name().unwrap_or_default()))?;
    }

    // Only the index needs options of its own, and they suit all rows.
    let mut repair_options = encrypted::apply(&options.encryption, index_options(&Cache::new_lru_cache(0)));
    repair_options.set_info_logger(info_log::logger());
    DB::repair(&repair_options, &copy).map_err(|error| read_error(damaged, "repair", error))?;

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
