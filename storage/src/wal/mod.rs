//! The write-ahead log (WAL): every write is stored here before it is acknowledged.
//!
//! A node has one WAL for all shards, one thread that writes it ([`Wal`]), and files `wal/00000001.wal` and
//! up. Appenders submit framed records; the thread takes all waiting records, writes them with one write,
//! calls fdatasync once, and completes all waiting appends. The next group forms meanwhile. If no append
//! waits for fdatasync, a group may be written piece by piece before it is synced (`durability.rs`).
//!
//! A WAL file has a header of 40 bytes, followed by records.
//!
//! | header field | bytes | content |
//! |---|---|---|
//! | magic | 8 | `SATRNWAL` |
//! | version | 4 | 3; 4 if the records are encrypted; 2 had no packed records |
//! | number | 8 | as in the file's name |
//! | salt | 8 | random; the marks of this file repeat it |
//! | previous end | 8 | the end of the previous WAL file: every byte before it is durable, and anything after it is ignored |
//! | checksum | 4 | CRC-32C of the 36 bytes before |
//!
//! | record field | bytes | content |
//! |---|---|---|
//! | length | 4 | of the payload, at least 1 |
//! | checksum | 4 | CRC-32C of the payload |
//! | payload | length | first byte: 1 = mark, 2 = append, 3 = packed appends (`record.rs`), 4 = encrypted records (`cipher.rs`) |
//!
//! **Detecting corruption.** A group of records starts with a *mark*, which holds the salt and its own offset
//! in the file. The thread writes a group only after the fdatasync of the previous group returned, so a mark
//! at offset `p` proves that every byte below `p` was durable. A record that fails validation is therefore:
//! - Corruption, if it is in a WAL file other than the last, before the end that the next file states.
//! - Corruption, if it is in the last file and a valid mark follows it.
//! - The torn tail of a power cut, if it is in the last file and no valid mark follows it. Nothing in the
//!   last group was acknowledged unless its fdatasync returned, so the tail is cut off.
//!
//! Only one kind of corruption looks like a torn tail: corruption of the very last group after it was
//! acknowledged, unless the durable position (`position.rs`) proves it. To keep this gap short, the WAL gets
//! an additional closing mark after a second without writes, and when it is closed.
//!
//! Startup always begins a new WAL file, so two processes never append to the same file.
//!
//! **After an error** of write or fdatasync, the file is never written or synced again: the kernel may have
//! dropped the data that it could not write, and a second fdatasync would not report that. The group goes to
//! a new WAL file, whose header says where the old one ends, and is acknowledged from there. If that fails
//! too, nothing is acknowledged any more.

mod cipher;
pub(crate) mod log_position;
mod pack;
mod position;
mod record;
mod replay;
mod salvage;
#[cfg(test)]
mod tests;
mod verify;
mod writer;

use std::fs::{self, File, OpenOptions};
use std::io::{self, Write};
use std::path::{Path, PathBuf};

pub(crate) use position::{check_position, saved_position};
pub(crate) use record::{AppendPlan, AppendRecord};
pub(crate) use replay::{ReplayResult, ReplaySink, bytes_from, inspect, replay};
pub(crate) use salvage::replay_readable;
pub(crate) use verify::{is_intact, is_plain, salt_of};
pub(crate) use writer::{AckLevel, Wal, WalOptions};

use crate::error::StorageError;
use crate::wire::Reader;

const MAGIC: &[u8; 8] = b"SATRNWAL";
const VERSION: u32 = 3;
const VERSION_ENCRYPTED: u32 = 4;
/// The oldest readable version.
const VERSION_MIN: u32 = 2;
/// Number of the first log file of a data directory.
pub(crate) const FIRST_LOG_FILE: u64 = 1;
pub(crate) const HEADER_BYTES: usize = 40;

fn log_file_path(dir: &Path, number: u64) -> PathBuf {
    dir.join(format!("{number:08}.wal"))
}

/// The numbers of the WAL files in `dir`, ascending. Other files are ignored.
pub(crate) fn list_log_files(dir: &Path) -> io::Result<Vec<u64>> {
    let mut numbers = Vec::new();
    for entry in fs::read_dir(dir)? {
        let name = entry?.file_name();
        let number: Option<u64> = name.to_str().and_then(|n| n.strip_suffix(".wal")?.parse().ok());
        numbers.extend(number.filter(|number| log_file_path(dir, *number).ends_with(&name)));
    }
    numbers.sort_unstable();
    Ok(numbers)
}

/// The paths of the WAL files in `dir`.
pub(crate) fn log_files(dir: &Path) -> io::Result<Vec<PathBuf>> {
    Ok(list_log_files(dir)?.into_iter().map(|number| log_file_path(dir, number)).collect())
}

/// The number of the oldest WAL file in `dir`, or of the first one that would be created.
pub(crate) fn first_log_file(dir: &Path) -> Result<u64, StorageError> {
    let numbers = list_log_files(dir).map_err(|error| StorageError::io("list", dir, error))?;
    Ok(numbers.first().copied().unwrap_or(FIRST_LOG_FILE))
}

/// Makes the names in a directory durable.
pub(crate) fn sync_dir(dir: &Path) -> io::Result<()> {
    File::open(dir)?.sync_all()
}

/// The header of a WAL file.
#[derive(Clone, Copy, Debug)]
struct Header {
    number: u64,
    salt: u64,
    previous_end: u64,
    is_encrypted: bool,
}

impl Header {
    fn encode(self) -> Vec<u8> {
        let mut header = MAGIC.to_vec();
        let version = if self.is_encrypted { VERSION_ENCRYPTED } else { VERSION };
        header.extend_from_slice(&version.to_le_bytes());
        header.extend_from_slice(&self.number.to_le_bytes());
        header.extend_from_slice(&self.salt.to_le_bytes());
        header.extend_from_slice(&self.previous_end.to_le_bytes());
        let checksum = crc32c::crc32c(&header);
        header.extend_from_slice(&checksum.to_le_bytes());
        header
    }

    /// Decodes the header of WAL file `number`. Returns `None` if it is invalid.
    fn decode(bytes: &[u8], number: u64) -> Option<Self> {
        let mut reader = Reader::new(bytes.get(..HEADER_BYTES)?);
        let checked = &bytes[..HEADER_BYTES - 4];
        let has_magic = reader.array()? == *MAGIC;
        let version = reader.u32()?;
        let valid =
            has_magic && (VERSION_MIN..=VERSION_ENCRYPTED).contains(&version) && reader.u64()? == number;
        let (salt, previous_end) = (reader.u64()?, reader.u64()?);
        let valid = valid && reader.u32()? == crc32c::crc32c(checked);
        valid.then_some(Self { number, salt, previous_end, is_encrypted: version == VERSION_ENCRYPTED })
    }
}

/// Creates a WAL file. The file and its name are durable when this returns.
fn create_log_file(dir: &Path, header: Header) -> io::Result<File> {
    let mut file = OpenOptions::new().write(true).create_new(true).open(log_file_path(dir, header.number))?;
    file.write_all(&header.encode())?;
    file.sync_all()?;
    sync_dir(dir)?;
    Ok(file)
}
