//! The head checkpoint: a copy of the in-memory series and samples, so that a start replays only the end of the WAL.
//!
//! The WAL remains the truth. A checkpoint replaces none of its files, and one that is damaged or from another data
//! directory is ignored. One that is older than the last flush still supplies the series, until the next replaces it.
//!
//! Appends continue while a checkpoint is written. So it has everything before one WAL position, and an unknown part of
//! what follows up to a second one. Replay begins at the first, and skips what the head already has. The
//! checkpoint is valid only if the WAL reaches the second, so it never has a series that the WAL lacks.

mod file;
pub(crate) mod load;
#[cfg(test)]
mod tests;
pub(crate) mod write;

use std::fs;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};

use crate::engine::store::Store;
pub(crate) use file::is_plain;

pub(crate) const FILE_NAME: &str = "checkpoint";
/// Restoring a series without a checkpoint takes about as long as replaying this much WAL. It holds about 15 samples.
const WAL_BYTES_PER_SERIES: u64 = 128;

fn path_in(dir: &Path) -> PathBuf {
    dir.join(FILE_NAME)
}

/// Records that a flush has made the checkpoint's samples obsolete. It may have deleted ones, so it stays only if a new
/// checkpoint is about to replace it. The caller holds the `next_segment` lock.
pub(crate) fn outdate(store: &Store) {
    *store.checkpoint_position.lock() = None;
    if store
        .options
        .checkpoint_wal_bytes
        .is_none_or(|bytes_min| store.series() * WAL_BYTES_PER_SERIES <= bytes_min)
    {
        remove(&store.options.dir);
    }
}

/// Removes the checkpoint of a data directory. One that remains only takes space.
pub(crate) fn remove(dir: &Path) {
    let path = path_in(dir);
    if let Err(error) = fs::remove_file(&path)
        && error.kind() != ErrorKind::NotFound
    {
        tracing::warn!(file = %path.display(), %error, "cannot remove the outdated head checkpoint");
    }
}
