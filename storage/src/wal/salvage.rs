//! Replays the readable records of a damaged WAL. After a damaged record, it continues at the next mark.

use std::fs;
use std::path::Path;

use saturn_encryption::Encryption;

use super::cipher::WalCipher;
use super::log_position::LogPosition;
use super::record::{Record, decode};
use super::replay::{ReplayResult, ReplaySink, find_mark};
use super::{HEADER_BYTES, Header, list_log_files, log_file_path};
use crate::bad_sectors::read_around;
use crate::error::StorageError;

/// Applies the readable records from file `first` on. `sink` must not fail, and the caller must flush before it
/// acknowledges a write, because the files stay damaged.
///
/// The result ends no earlier than `durable`, so that the positions of the WAL keep growing.
pub(crate) fn replay_readable(
    dir: &Path,
    encryption: &Encryption,
    first: u64,
    durable: LogPosition,
    sink: &mut impl ReplaySink,
) -> Result<ReplayResult, StorageError> {
    let mut replayed = ReplayResult::default();
    let numbers = list_log_files(dir).map_err(|error| StorageError::io("list", dir, error))?;
    for number in numbers {
        let path = log_file_path(dir, number);
        let bytes = read_around(&path).map_err(|error| StorageError::io("read", &path, error))?;
        if number >= first {
            replayed.records += replay_file(&bytes, number, encryption, sink);
        }
        replayed.sizes.insert(number, bytes.len() as u64);
    }

    let LogPosition { log_file: number, offset } = durable.max(LogPosition { log_file: first, offset: 0 });
    let path = log_file_path(dir, number);
    if !path.exists() {
        fs::write(&path, b"").map_err(|error| StorageError::io("create", &path, error))?;
    }
    let size = replayed.sizes.entry(number).or_default();
    *size = offset.max(*size);

    replayed.next_number = replayed.end().log_file + 1;
    Ok(replayed)
}

/// Returns the number of records that were applied.
fn replay_file(bytes: &[u8], number: u64, encryption: &Encryption, sink: &mut impl ReplaySink) -> u64 {
    let mut salt = Header::decode(bytes, number).map(|header| header.salt);
    let mut at = HEADER_BYTES;
    let mut applied = 0;
    while at < bytes.len() {
        // Without the header, the kind of the file is unknown, and the first mark gives the salt.
        let cipher = encryption.key().map(|key| WalCipher { key, number, salt: salt.unwrap_or_default() });
        let plain = || decode(&bytes[at..]).filter(|_| encryption.accepts_plain());
        let Some((record, length)) = cipher.and_then(|cipher| cipher.decode(at, &bytes[at..])).or_else(plain)
        else {
            at = salt.and_then(|salt| find_mark(bytes, at, salt)).unwrap_or(bytes.len());
            continue;
        };
        let records = match record {
            Record::Append(record) => vec![(record, length)],
            Record::Packed(records) => records,
            Record::Mark { salt: of_mark, .. } => {
                salt.get_or_insert(of_mark);
                Vec::new()
            }
        };

        for (record, length) in records {
            applied += u64::from(sink.record(record, length).is_ok());
        }
        sink.advance(length);
        at += length;
    }
    let _ = sink.end_file();
    applied
}
