//! The durable position: the synced length of the WAL, stored outside of the WAL.
//!
//! Without it, a WAL that lost its end looks like one that never had it. The file is written about once a
//! second, after fdatasync returned, and synced only when the WAL is closed: it may lag behind the WAL, but
//! is never ahead. So a WAL that ends before the position has lost acknowledged data.

use std::fs;
use std::path::Path;

use super::log_position::LogPosition;
use super::{ReplayResult, log_file_path};
use crate::error::StorageError;
use crate::progress_file::ProgressFormat;

/// The number of a log file, and the offset before which all of its bytes are durable.
pub(super) const POSITION: ProgressFormat<2> = ProgressFormat(b"SATRNPOS");

/// The position that is stored in `path`. The file is only a safeguard, so a missing or damaged one gives the lowest.
pub(crate) fn saved_position(path: &Path) -> LogPosition {
    let saved = fs::read(path).ok().and_then(|bytes| POSITION.decode(&bytes));
    saved.map(|[log_file, offset]| LogPosition { log_file, offset }).unwrap_or_default()
}

/// Returns an error if the WAL in `dir` ends before a durable position. WAL files below `replay_from` are no longer needed.
pub(crate) fn check_position(
    LogPosition { log_file, offset }: LogPosition,
    dir: &Path,
    replay_from: u64,
    replayed: &ReplayResult,
) -> Result<(), StorageError> {
    let found = replayed.sizes.get(&log_file).copied();
    if log_file < replay_from || found.is_some_and(|found| found >= offset) {
        return Ok(());
    }
    let reason = match found {
        Some(found) => format!(
            "the WAL ends here, but was durable up to byte {offset}: {} bytes of acknowledged samples are \
             lost",
            offset - found
        ),
        None => format!("the WAL file is missing, but was durable up to byte {offset}"),
    };
    Err(StorageError::Corrupt { path: log_file_path(dir, log_file), offset: found.unwrap_or(0), reason })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_log_that_ends_too_early_is_corrupt() {
        let dir = tempfile::tempdir().expect("temporary directory");
        let path = dir.path().join("position");
        let check = |from, size: u64| {
            let replayed = ReplayResult { sizes: [(7, size)].into(), ..ReplayResult::default() };
            check_position(saved_position(&path), dir.path(), from, &replayed)
        };
        check(1, 10).expect("nothing was noted");
        let file = POSITION.open(&path).expect("opened");
        check(1, 10).expect("nothing was noted yet");
        file.save([7, 100]).expect("noted");
        check(1, 100).expect("it is all there");
        assert!(matches!(check(1, 99), Err(StorageError::Corrupt { offset: 99, .. })));
        check(8, 99).expect("it was flushed");
        let missing = check_position(saved_position(&path), dir.path(), 1, &ReplayResult::default());
        assert!(matches!(missing, Err(StorageError::Corrupt { .. })));
    }
}
