//! Replays the WAL at startup: applies every record, cuts off a torn tail, and fails on corruption.
//!
//! `wal/mod.rs` defines what counts as corruption and what as a torn tail. Cutting is idempotent: a second
//! power cut during it changes nothing. Everything that was read is durable when the replay ends.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::fs::{self, File, OpenOptions};
use std::io::{self, Read as _};
use std::path::Path;

use saturn_encryption::Encryption;

use super::cipher::WalCipher;
use super::record::{
    AppendRecord, FRAME_BYTES, MARK_BYTES, Record, decode, encode_mark, frame_length, unpacked_length,
};
use super::{FIRST_LOG_FILE, HEADER_BYTES, Header, list_log_files, log_file_path, sync_dir};
use crate::bad_sectors::read_error;
use crate::engine::parallel;
use crate::error::StorageError;
use crate::wal::log_position::LogPosition;

/// Records are decoded in batches of this uncompressed size.
const BATCH_BYTES: usize = 4 << 20;

/// The result of a WAL replay.
#[derive(Debug, Default)]
pub(crate) struct ReplayResult {
    /// Number for the next log file.
    pub(crate) next_number: u64,
    /// Size in bytes of the log files that remain, by number.
    pub(crate) sizes: BTreeMap<u64, u64>,
    /// Append records applied.
    pub(crate) records: u64,
    /// Bytes of torn tail that were cut off.
    pub(crate) torn_bytes: u64,
}

impl ReplayResult {
    /// The end of the WAL, or the default position if there are no files.
    pub(crate) fn end(&self) -> LogPosition {
        end_of(&self.sizes)
    }
}

/// The end of the last of the WAL files with these sizes.
pub(super) fn end_of(sizes: &BTreeMap<u64, u64>) -> LogPosition {
    let last = sizes.last_key_value();
    last.map_or(LogPosition::default(), |(log_file, offset)| LogPosition {
        log_file: *log_file,
        offset: *offset,
    })
}

/// Receives the records of a WAL replay.
pub(crate) trait ReplaySink {
    /// The records before this position are skipped. They must have been verified.
    fn start(&self) -> LogPosition {
        LogPosition::default()
    }

    /// The number of threads that decode records.
    fn threads(&self) -> usize {
        1
    }

    /// Applies a record of `bytes` uncompressed bytes. The error describes an inconsistency in this record,
    /// or in one since the last [`ReplaySink::end_file`].
    fn record(&mut self, record: AppendRecord, bytes: usize) -> Result<(), String>;

    /// Reports that another `bytes` bytes of the WAL files have been read.
    fn advance(&mut self, _bytes: usize) {}

    /// Called at the end of each WAL file. Returns when all records so far are applied.
    fn end_file(&mut self) -> Result<(), String> {
        Ok(())
    }

    /// Lets the sink flush the applied records to the database and record that replay starts at the existing
    /// WAL file `next`. Returns whether it did.
    fn flush_if_full(&mut self, _next: u64) -> Result<bool, StorageError> {
        Ok(false)
    }
}

impl<F: FnMut(AppendRecord) -> Result<(), String>> ReplaySink for F {
    fn record(&mut self, record: AppendRecord, _bytes: usize) -> Result<(), String> {
        self(record)
    }
}

/// Bytes of the log files from `first` on.
pub(crate) fn bytes_from(dir: &Path, first: u64) -> io::Result<u64> {
    let log_files = list_log_files(dir)?.into_iter().filter(|number| *number >= first);
    log_files.map(|number| Ok(fs::metadata(log_file_path(dir, number))?.len())).sum()
}

/// Applies the WAL in `dir` from file `replay_from` on. Older files are removed, because their samples are
/// flushed. `None` means that the database knows of no flush, so the WAL must be complete from its first
/// file; this detects a lost database.
pub(crate) fn replay(
    dir: &Path,
    encryption: &Encryption,
    replay_from: Option<u64>,
    sink: &mut impl ReplaySink,
) -> Result<ReplayResult, StorageError> {
    walk(dir, encryption, replay_from, ReplayMode::Repair, sink)
}

/// Like [`replay`], with the same result, but no file is changed or removed.
pub(crate) fn inspect(
    dir: &Path,
    encryption: &Encryption,
    replay_from: Option<u64>,
    sink: &mut impl ReplaySink,
) -> Result<ReplayResult, StorageError> {
    walk(dir, encryption, replay_from, ReplayMode::ReadOnly, sink)
}

/// Whether a replay may modify the WAL files.
#[derive(Clone, Copy, PartialEq)]
enum ReplayMode {
    /// Obsolete files are removed, and torn tails are cut off.
    Repair,
    /// All files stay unchanged.
    ReadOnly,
}

fn walk(
    dir: &Path,
    encryption: &Encryption,
    replay_from: Option<u64>,
    mode: ReplayMode,
    sink: &mut impl ReplaySink,
) -> Result<ReplayResult, StorageError> {
    let listing = |e| StorageError::io("list", dir, e);
    let mut numbers = list_log_files(dir).map_err(listing)?;
    if mode == ReplayMode::ReadOnly {
        numbers.retain(|number| *number >= replay_from.unwrap_or(0));
    } else if let Some(from) = replay_from {
        for number in numbers.extract_if(.., |n| *n < from) {
            let path = log_file_path(dir, number);
            fs::remove_file(&path).map_err(|e| StorageError::io("remove", &path, e))?;
        }
        sync_dir(dir).map_err(listing)?;
    }
    let first = replay_from.unwrap_or(FIRST_LOG_FILE);
    let mut replayed = ReplayResult { next_number: first, ..ReplayResult::default() };
    for (number, expected) in numbers.iter().zip(first..) {
        if *number != expected {
            return Err(corrupt(&log_file_path(dir, expected), 0, "the WAL file is missing"));
        }
        let position = match numbers.last() {
            Some(last) if last > number => FilePosition::Inner { end: read_previous_end(dir, number + 1)? },
            _ => FilePosition::Last,
        };
        if let FilePosition::Inner { end: Some(end) } = position
            && *number < sink.start().log_file
        {
            replayed.sizes.insert(*number, end as u64);
            continue;
        }

        let required = replay_from == Some(*number);
        let replay_file = ReplayFile { dir, encryption, number: *number, position, required, mode };
        replay_log_file(&replay_file, &mut replayed, sink)?;
        // A valid header proves that the next file exists durably.
        if matches!(position, FilePosition::Inner { end: Some(_) }) && sink.flush_if_full(number + 1)? {
            for number in replayed.sizes.extract_if(..=number, |_, _| true).map(|(number, _)| number) {
                let path = log_file_path(dir, number);
                fs::remove_file(&path).map_err(|e| StorageError::io("remove", &path, e))?;
            }
            sync_dir(dir).map_err(listing)?;
        }
    }
    if replay_from.is_some_and(|from| !numbers.contains(&from)) {
        return Err(corrupt(&log_file_path(dir, first), 0, "the WAL file is missing"));
    }
    Ok(replayed)
}

#[derive(Clone, Copy, PartialEq)]
enum FilePosition {
    /// A file other than the last. `end` is its end, if the next file's header was written before a power
    /// cut.
    Inner {
        end: Option<usize>,
    },
    Last,
}

/// The end of the previous file, as the header of WAL file `number` states it.
fn read_previous_end(dir: &Path, number: u64) -> Result<Option<usize>, StorageError> {
    let path = log_file_path(dir, number);
    let mut bytes = Vec::with_capacity(HEADER_BYTES);
    let read = File::open(&path).and_then(|file| file.take(HEADER_BYTES as u64).read_to_end(&mut bytes));
    match read {
        // The missing file is reported when its turn comes.
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
        read => read.map_err(|e| read_error(&path, e))?,
    };
    let header = Header::decode(&bytes, number);
    Ok(header.map(|header| usize::try_from(header.previous_end).unwrap_or(usize::MAX)))
}

fn corrupt(path: &Path, offset: usize, reason: impl Into<String>) -> StorageError {
    StorageError::Corrupt { path: path.into(), offset: offset as u64, reason: reason.into() }
}

/// One WAL file to replay.
struct ReplayFile<'a> {
    dir: &'a Path,
    encryption: &'a Encryption,
    number: u64,
    position: FilePosition,
    /// Whether the file must be valid, because its header was durable before the database recorded that
    /// replay needs it.
    required: bool,
    mode: ReplayMode,
}

fn replay_log_file(
    log_file: &ReplayFile<'_>,
    replayed: &mut ReplayResult,
    sink: &mut impl ReplaySink,
) -> Result<(), StorageError> {
    let ReplayFile { dir, encryption, number, position, required, mode } = *log_file;
    let path = log_file_path(dir, number);
    let mut bytes = fs::read(&path).map_err(|e| read_error(&path, e))?;
    let Some(header @ Header { salt, .. }) = Header::decode(&bytes, number) else {
        if position != FilePosition::Last || required || bytes.len() > HEADER_BYTES {
            return Err(corrupt(&path, 0, "the header of the WAL file is damaged"));
        }
        // The power failed while the file was being created, so nothing was ever written to it.
        if mode == ReplayMode::Repair {
            fs::remove_file(&path).map_err(|e| StorageError::io("remove", &path, e))?;
            sync_dir(dir).map_err(|e| StorageError::io("sync", dir, e))?;
        }
        replayed.torn_bytes += bytes.len() as u64;
        return Ok(());
    };
    let cipher = cipher_of(&path, header, encryption)?;
    if let FilePosition::Inner { end: Some(end) } = position {
        if bytes.len() < end {
            let reason = format!("the WAL file is truncated: the next file records {end} durable bytes");
            return Err(corrupt(&path, bytes.len(), reason));
        }
        // The rest belongs to a failed write. If it was acknowledged, it is in the next WAL file.
        bytes.truncate(end);
    }
    let skipped = Some(sink.start()).filter(|start| start.log_file == number);
    let mut at = skipped.and_then(|start| usize::try_from(start.offset).ok()).unwrap_or(HEADER_BYTES);
    let mut batch = Vec::new().into_iter();
    sink.advance(at);
    while at < bytes.len() {
        if batch.len() == 0 {
            batch = decode_batch(&bytes, at, cipher, sink.threads()).into_iter();
        }

        let start = at;
        match batch.next().flatten() {
            Some((Record::Append(record), len)) => {
                sink.record(record, len).map_err(|reason| corrupt(&path, at, reason))?;
                replayed.records += 1;
                at += len;
            }
            Some((Record::Packed(records), len)) => {
                for (record, len) in records {
                    sink.record(record, len).map_err(|reason| corrupt(&path, at, reason))?;
                    replayed.records += 1;
                }
                at += len;
            }
            Some((Record::Mark { salt: s, offset }, len)) if s == salt && offset == at as u64 => at += len,
            _ => {
                check_torn_tail(&path, &bytes, at, salt, position)?;
                if mode == ReplayMode::Repair {
                    cut(dir, &path, at)?;
                    tracing::info!(
                        file = %path.display(), offset = at, bytes = bytes.len() - at,
                        "removed an incomplete, unacknowledged write from the end of the WAL"
                    );
                }
                replayed.torn_bytes += (bytes.len() - at) as u64;
                break;
            }
        }
        sink.advance(at - start);
    }
    sink.end_file().map_err(|reason| corrupt(&path, at, reason))?;
    if mode == ReplayMode::Repair && !matches!(position, FilePosition::Inner { end: Some(_) }) {
        // A killed process may have written data that it did not sync. That data was just read, and the WAL
        // relies on it from here on.
        File::open(&path).and_then(|file| file.sync_all()).map_err(|e| StorageError::io("sync", &path, e))?;
    }
    replayed.sizes.insert(number, at as u64);
    replayed.next_number = number + 1;
    Ok(())
}

/// Returns `None` for a plain file.
fn cipher_of<'a>(
    path: &Path,
    header: Header,
    encryption: &'a Encryption,
) -> Result<Option<WalCipher<'a>>, StorageError> {
    if header.is_encrypted {
        let key = encryption.key().ok_or_else(|| StorageError::key_required(path))?;
        return Ok(Some(WalCipher { key, number: header.number, salt: header.salt }));
    }
    if encryption.accepts_plain() { Ok(None) } else { Err(corrupt(path, 0, "the WAL file is not encrypted")) }
}

/// Decodes the first frames from `at` on. An invalid one gives `None`, and those after it have no meaning.
fn decode_batch(
    bytes: &[u8],
    mut at: usize,
    cipher: Option<WalCipher<'_>>,
    threads: usize,
) -> Vec<Option<(Record, usize)>> {
    let mut frames = Vec::new();
    let mut unpacked = 0;
    while unpacked < BATCH_BYTES
        && let Some(frame) = frame_length(&bytes[at..]).and_then(|length| bytes.get(at..at + length))
    {
        frames.push((at, frame));
        unpacked += unpacked_length(frame);
        at += frame.len();
    }

    let Ok(records) = parallel::try_map(&frames, threads, |(at, frame)| {
        Ok::<_, Infallible>(cipher.map_or_else(|| decode(frame), |cipher| cipher.decode(*at, frame)))
    });
    records
}

/// Returns an error if the invalid record at `at` is known to have been durable.
fn check_torn_tail(
    path: &Path,
    bytes: &[u8],
    at: usize,
    salt: u64,
    position: FilePosition,
) -> Result<(), StorageError> {
    if position != FilePosition::Last {
        return Err(corrupt(path, at, "a WAL record is damaged in a file that is not the last one"));
    }
    match find_mark(bytes, at, salt) {
        Some(mark) => {
            let reason = format!(
                "a WAL record is damaged, although the sync marker at byte {mark} shows that it was durable"
            );
            Err(corrupt(path, at, reason))
        }
        None => Ok(()),
    }
}

/// The offset of the first valid mark after `at`.
pub(super) fn find_mark(bytes: &[u8], at: usize, salt: u64) -> Option<usize> {
    let salted = salt.to_le_bytes();
    (at + 1..(bytes.len() + 1).saturating_sub(MARK_BYTES)).find(|p| {
        let candidate = &bytes[*p..*p + MARK_BYTES];
        // Nearly every offset fails this comparison, which is much cheaper than a checksum.
        candidate[FRAME_BYTES + 1..FRAME_BYTES + 9] == salted
            && candidate == encode_mark(salt, *p as u64).as_slice()
    })
}

fn cut(dir: &Path, path: &Path, len: usize) -> Result<(), StorageError> {
    let io = |e| StorageError::io("truncate the incomplete last record of", path, e);
    let file = OpenOptions::new().write(true).open(path).map_err(io)?;
    file.set_len(len as u64).map_err(io)?;
    file.sync_all().map_err(io)?;
    sync_dir(dir).map_err(io)
}
