//! Rewrites the files of a database that may still contain deleted rows: its log, its table files, and its manifest, which
//! has the first and last key of every table file that it has ever listed.

use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};
use std::{fs, io};

use rocksdb::{BottommostLevelCompaction, CompactOptions, DB, DEFAULT_COLUMN_FAMILY_NAME};

use crate::error::{Cause, StorageError};

/// RocksDB replaces a manifest that has outgrown both this size and a multiple of its first one. It has no call for that.
pub(crate) const MANIFEST_BYTES_MAX: usize = 1 << 20;
/// The length of a key that no row has. Deleting it makes the manifest grow.
const PADDING_BYTES: usize = 64 << 10;
const PADDINGS_MAX: usize = 2000;
/// How long reads may keep replaced files.
const RELEASE_TIME: Duration = Duration::from_secs(30);
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// Purges the default column family and these others. Only they may have rows in the log. Blocks.
pub(crate) fn purge(db: &DB, families: &[&str]) -> Result<(), StorageError> {
    let action = || format!("remove deleted rows from {}", db.path().display());
    rewrite(db, families).map_err(|source| StorageError::Unavailable { action: action(), source })
}

fn rewrite(db: &DB, names: &[&str]) -> Result<(), Cause> {
    let families = Vec::from_iter(names.iter().filter_map(|name| db.cf_handle(name)));
    let flush = || families.iter().try_for_each(|family| db.flush_cf(family)).and_then(|()| db.flush());
    let mut old = logs_and_manifests(db.path())?;
    flush()?;

    let is_purged = |family: &str| family == DEFAULT_COLUMN_FAMILY_NAME || names.contains(&family);
    let tables = db.live_files()?.into_iter().filter(|file| is_purged(&file.column_family_name));
    old.extend(tables.map(|file| db.path().join(file.name.trim_start_matches('/'))));

    let mut options = CompactOptions::default();
    options.set_bottommost_level_compaction(BottommostLevelCompaction::Force);
    families
        .iter()
        .for_each(|family| db.compact_range_cf_opt(family, None::<&[u8]>, None::<&[u8]>, &options));
    db.compact_range_opt(None::<&[u8]>, None::<&[u8]>, &options);

    // This also ends the log, which a flush without rows does not.
    replace_manifest(db, &options)?;
    flush()?;

    // A compaction reports no error, so its success shows only here.
    let began = Instant::now();
    while let Some(file) = old.iter().find(|file| file.exists()) {
        if began.elapsed() > RELEASE_TIME {
            return Err(format!("{} is still in use", file.display()).into());
        }
        std::thread::sleep(POLL_INTERVAL);
    }
    Ok(())
}

fn logs_and_manifests(dir: &Path) -> io::Result<Vec<PathBuf>> {
    let is_wanted = |name: &str| name.starts_with("MANIFEST-") || name.ends_with(".log");
    let files = fs::read_dir(dir)?.collect::<io::Result<Vec<_>>>()?.into_iter();
    Ok(files.filter(|file| is_wanted(&file.file_name().to_string_lossy())).map(|file| file.path()).collect())
}

fn replace_manifest(db: &DB, options: &CompactOptions) -> Result<(), Cause> {
    let current = || fs::read(db.path().join("CURRENT"));
    let before = current()?;
    let padding = vec![u8::MAX; PADDING_BYTES];
    for _ in 0..PADDINGS_MAX {
        // RocksDB removes the former manifest in the next flush.
        let is_replaced = current()? != before;
        db.delete(&padding)?;
        db.flush()?;
        db.compact_range_opt(Some(&padding), Some(&padding), options);
        if is_replaced {
            return Ok(());
        }
    }
    Err("RocksDB does not replace its manifest".into())
}
