//! Prepares a storage directory whose WAL or database is damaged, so that it opens again.

use std::fs;
use std::path::Path;

use rustix::fs::{FlockOperation, fcntl_lock};

use crate::engine::options::EngineOptions;
use crate::error::StorageError;
use crate::rocks::rebuild;
use crate::salvage::loss::{Loss, Salvage};
use crate::wal;

/// Replaces the database with a copy of its readable rows and table files.
pub(crate) fn rebuild_database(
    options: &EngineOptions,
    salvage: &mut Salvage<'_>,
) -> Result<(), StorageError> {
    let lock = lock_database(&options.dir)?;
    for loss in rebuild::build(options)? {
        salvage.report(loss)?;
    }

    rebuild::commit(&options.dir, &salvage.directory("")?)?;
    drop(lock);
    Ok(())
}

/// Takes the lock that RocksDB holds while the database is open.
fn lock_database(dir: &Path) -> Result<fs::File, StorageError> {
    let path = dir.join("rocks/LOCK");
    let file = fs::OpenOptions::new().write(true).create(true).truncate(false).open(&path);
    let file = file.map_err(|error| StorageError::io("open", &path, error))?;
    match fcntl_lock(&file, FlockOperation::NonBlockingLockExclusive) {
        Ok(()) => Ok(file),
        Err(error) => Err(StorageError::InUse { dir: dir.into(), source: error.into() }),
    }
}

/// Reports the loss in a damaged WAL, and keeps its files. The replay can then skip the damage.
pub(crate) fn keep_wal(
    dir: &Path,
    description: String,
    salvage: &mut Salvage<'_>,
) -> Result<(), StorageError> {
    salvage.report(Loss::of_any_time(None, description))?;
    for file in wal::log_files(dir).map_err(|error| StorageError::io("list", dir, error))? {
        salvage.keep("wal", &file)?;
    }
    Ok(())
}
