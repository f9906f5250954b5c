//! The durable position: the synced length of the WAL, stored outside of the WAL.
//!
//! Without it, a WAL that lost its end looks like one that never had it. The file is written about once a
//! second, after fdatasync returned, and synced only when the WAL is closed: it may lag behind the WAL, but
//! is never ahead. So a WAL that ends before the position has lost acknowledged data.
//!
//! | field | bytes | content |
//! |---|---|---|
//! | magic | 8 | `SATRNPOS` |
//! | log file | 8 | number of a log file |
//! | offset | 8 | every byte of that log file before it is durable |
//! | checksum | 4 | CRC-32C of the 24 bytes before |
//!
//! An empty file, or one with a wrong checksum, is ignored: the log may have been closed before its first write,
//! or a power cut may have torn the file, and it is only a safeguard.

use std::fs::{self, File, OpenOptions};
use std::io;
use std::os::unix::fs::FileExt;
use std::path::Path;

use super::{ReplayResult, log_file_path};
use crate::error::StorageError;
use crate::wire::Reader;

const MAGIC: &[u8; 8] = b"SATRNPOS";
const BYTES: usize = 28;

/// The position file, open for writing.
#[derive(Debug)]
pub(super) struct PositionFile(File);

impl PositionFile {
    pub(super) fn open(path: &Path) -> io::Result<Self> {
        OpenOptions::new().write(true).create(true).truncate(false).open(path).map(Self)
    }

    /// Records that every byte of `log_file` before `offset` is durable.
    pub(super) fn save(&self, log_file: u64, offset: u64) -> io::Result<()> {
        self.0.write_all_at(&encode(log_file, offset), 0)
    }

    pub(super) fn sync(&self) -> io::Result<()> {
        self.0.sync_all()
    }
}

fn encode(log_file: u64, offset: u64) -> Vec<u8> {
    let mut bytes = MAGIC.to_vec();
    bytes.extend_from_slice(&log_file.to_le_bytes());
    bytes.extend_from_slice(&offset.to_le_bytes());
    let checksum = crc32c::crc32c(&bytes);
    bytes.extend_from_slice(&checksum.to_le_bytes());
    bytes
}

pub(super) fn decode(bytes: &[u8]) -> Option<(u64, u64)> {
    let checked = bytes.get(..BYTES - 4)?;
    let mut reader = Reader::new(bytes);
    let (magic, log_file, offset) = (reader.array()?, reader.u64()?, reader.u64()?);
    let valid = magic == *MAGIC && reader.u32()? == crc32c::crc32c(checked) && reader.is_empty();
    valid.then_some((log_file, offset))
}

/// Returns an error if the WAL in `dir` ends before the position stored in `path`. WAL files below
/// `replay_from` are no longer needed.
pub(crate) fn check_position(
    path: &Path,
    dir: &Path,
    replay_from: u64,
    replayed: &ReplayResult,
) -> Result<(), StorageError> {
    let bytes = match fs::read(path) {
        Ok(bytes) => bytes,
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
        Err(error) => return Err(StorageError::io("read", path, error)),
    };
    if bytes.is_empty() {
        // The log was closed before anything was written to it.
        return Ok(());
    }
    let Some((log_file, offset)) = decode(&bytes) else {
        tracing::warn!(
            file = %path.display(),
            "the saved durable position of the WAL is damaged; ignoring it"
        );
        return Ok(());
    };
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
    fn positions_round_trip_and_corruption_is_ignored() {
        let bytes = encode(7, 1 << 40);
        assert_eq!((bytes.len(), decode(&bytes)), (BYTES, Some((7, 1 << 40))));
        for at in 0..BYTES {
            let mut damaged = bytes.clone();
            damaged[at] ^= 1;
            assert_eq!(decode(&damaged), None);
            assert_eq!(decode(&bytes[..at]), None);
        }
    }

    #[test]
    fn a_log_that_ends_too_early_is_corrupt() {
        let dir = tempfile::tempdir().expect("temporary directory");
        let path = dir.path().join("position");
        let check = |from, size: u64| {
            let replayed = ReplayResult { sizes: [(7, size)].into(), ..ReplayResult::default() };
            check_position(&path, dir.path(), from, &replayed)
        };
        check(1, 10).expect("nothing was noted");
        let file = PositionFile::open(&path).expect("opened");
        check(1, 10).expect("nothing was noted yet");
        file.save(7, 100).expect("noted");
        check(1, 100).expect("it is all there");
        assert!(matches!(check(1, 99), Err(StorageError::Corrupt { offset: 99, .. })));
        check(8, 99).expect("it was flushed");
        let missing = check_position(&path, dir.path(), 1, &ReplayResult::default());
        assert!(matches!(missing, Err(StorageError::Corrupt { .. })));
    }
}
