//! Checks the record types in RocksDB's logs and manifests. RocksDB reads a record forever if damage has given it a type
//! of recycled logs, which Saturn never writes. Encrypted files are authenticated before RocksDB reads them.

use std::fs::{self, File};
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};

use super::encrypted::{self, FileKind};
use crate::error::StorageError;

/// No record crosses a multiple of this offset.
const BLOCK_BYTES: usize = 32 << 10;
/// The checksum, the length and the type.
const HEADER_BYTES: usize = 7;
/// A whole record, and the first, a middle and the last part of one.
const USUAL_TYPES: [u8; 4] = [1, 2, 3, 4];
const RECYCLED_TYPES: [u8; 6] = [5, 6, 7, 8, 11, 131];

/// A type that RocksDB must not read.
struct DamagedType {
    path: PathBuf,
    offset: u64,
    /// The type for which the record's checksum holds, or else any usual one.
    replacement: u8,
}

/// Fails if opening the database in `dir` could hang.
pub(crate) fn check(dir: &Path) -> Result<(), StorageError> {
    let Some(DamagedType { path, offset, .. }) = first_damaged(dir) else { return Ok(()) };
    Err(StorageError::Corrupt { path, offset, reason: "the type of a record is damaged".to_owned() })
}

/// Replaces the damaged types, so that RocksDB reads their records or notices the damage.
pub(crate) fn restore(dir: &Path) -> Result<(), StorageError> {
    while let Some(DamagedType { path, offset, replacement }) = first_damaged(dir) {
        let file = File::options().write(true).open(&path);
        file.and_then(|file| file.write_all_at(&[replacement], offset))
            .map_err(|error| StorageError::io("write", &path, error))?;
    }
    Ok(())
}

/// RocksDB reports the files that cannot be read.
fn first_damaged(dir: &Path) -> Option<DamagedType> {
    let paths = fs::read_dir(dir).ok()?.flatten().map(|entry| entry.path());
    let mut logs =
        paths.filter(|path| FileKind::of(path) == Some(FileKind::Log) && !encrypted::is_encrypted(path));
    logs.find_map(|path| {
        let content = fs::read(&path).ok()?;
        let mut blocks = content.chunks(BLOCK_BYTES).enumerate();
        blocks.find_map(|(number, block)| {
            let (at, replacement) = first_in_block(block)?;
            Some(DamagedType { path: path.clone(), offset: (number * BLOCK_BYTES + at) as u64, replacement })
        })
    })
}

/// The position of a damaged type, and its replacement. Like RocksDB, this skips the rest of a block after other damage.
fn first_in_block(block: &[u8]) -> Option<(usize, u8)> {
    let mut at = 0;
    loop {
        let ([checksum @ .., low, high, kind], rest) = block[at..].split_first_chunk::<HEADER_BYTES>()?;
        let payload = rest.get(..usize::from(u16::from_le_bytes([*low, *high])));
        let is_intact = |kind: &u8| payload.is_some_and(|payload| checksum_of(*kind, payload) == *checksum);
        if RECYCLED_TYPES.contains(kind) {
            return Some((at + HEADER_BYTES - 1, USUAL_TYPES.into_iter().find(is_intact).unwrap_or(1)));
        }
        at += HEADER_BYTES + payload.filter(|_| is_intact(kind))?.len();
    }
}

/// RocksDB's masked CRC-32C.
fn checksum_of(kind: u8, payload: &[u8]) -> [u8; 4] {
    let checksum = crc32c::crc32c_append(crc32c::crc32c(&[kind]), payload);
    checksum.rotate_right(15).wrapping_add(0xa282_ead8).to_le_bytes()
}

#[cfg(test)]
mod tests {
    use saturn_encryption::Encryption;

    use super::*;
    use crate::engine::options::EngineOptions;
    use crate::rocks::{META, Rocks};

    #[test]
    fn a_recycled_type_is_reported_and_loses_nothing() {
        for name in ["MANIFEST-", ".log"] {
            let dir = tempfile::tempdir().unwrap();
            let path = dir.path().join("rocks");
            let options = EngineOptions::new(dir.path());
            let rocks = Rocks::open(&path, &options).unwrap();
            for key in ["first", "second", "third"] {
                rocks.db.put_cf(rocks.family(META), key, "value").unwrap();
            }
            rocks.db.flush_wal(true).unwrap();
            drop(rocks);

            let files = fs::read_dir(&path).unwrap().map(|entry| entry.unwrap().path());
            let file = files.filter(|file| file.to_string_lossy().contains(name)).max().unwrap();
            let intact = fs::read(&file).unwrap();
            let second_type = 2 * HEADER_BYTES - 1 + usize::from(u16::from_le_bytes([intact[4], intact[5]]));
            let mut damaged = intact.clone();
            damaged[second_type] ^= 4;
            fs::write(&file, damaged).unwrap();

            for opened in [Rocks::open(&path, &options), Rocks::open_read_only(&path, &Encryption::default())]
            {
                let Err(StorageError::Corrupt { path, offset, .. }) = opened else { panic!("{opened:?}") };
                assert_eq!((path, offset), (file.clone(), second_type as u64));
            }
            let rocks = Rocks::open_damaged(&path, &Encryption::default()).unwrap();
            assert!(rocks.db.get_cf(rocks.family(META), "third").unwrap().is_some());
            assert_eq!(fs::read(&file).unwrap(), intact);
        }
    }
}
