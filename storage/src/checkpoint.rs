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

pub(crate) use file::is_plain;

pub(crate) const FILE_NAME: &str = "checkpoint";

fn path_in(dir: &Path) -> PathBuf {
    dir.join(FILE_NAME)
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
