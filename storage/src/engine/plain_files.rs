//! Finds the files from before encryption was turned on, and replaces them while the engine runs.

use std::fs;
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};
use std::time::Duration;

use crate::engine::Engine;
use crate::engine::store::Store;
use crate::error::StorageError;
use crate::rocks::encrypted::{self, FileKind};
use crate::segments::flush;
use crate::{checkpoint, wal};

/// A table file is copied and synced in pieces of this size, so that the syncs of the WAL do not wait long.
const PIECE_BYTES: usize = 4 << 20;
/// The encrypted copy of a table file, until it is complete. RocksDB ignores this name.
const UNFINISHED: &str = "encrypting";

/// A file of an engine or a [`GroupLog`](crate::GroupLog) that has data without encryption.
#[derive(Clone, Debug)]
pub struct PlainFile {
    /// The path of the file.
    pub path: PathBuf,
    kind: Kind,
}

#[derive(Clone, Copy, Debug)]
enum Kind {
    Database(FileKind),
    Wal,
    Checkpoint,
}

impl Kind {
    fn of(path: &Path) -> Option<Self> {
        if path.ends_with(checkpoint::FILE_NAME) {
            return Some(Self::Checkpoint);
        }
        if path.extension().is_some_and(|extension| extension == "wal") {
            return Some(Self::Wal);
        }
        FileKind::of(path).map(Self::Database)
    }

    fn is_plain(self, path: &Path) -> io::Result<bool> {
        match self {
            Self::Database(_) => encrypted::is_plain(path),
            Self::Wal => wal::is_plain(path),
            Self::Checkpoint => checkpoint::is_plain(path),
        }
    }
}

impl PlainFile {
    /// Lists the plain files at or below `path`. Files may come and go meanwhile. Blocks.
    ///
    /// # Errors
    /// `Unavailable` on IO errors.
    pub fn list(path: &Path) -> Result<Vec<Self>, StorageError> {
        let mut found = Vec::new();
        collect(path, &mut found).map_err(|error| StorageError::io("list", path, error))?;
        Ok(found)
    }
}

fn collect(path: &Path, found: &mut Vec<PlainFile>) -> io::Result<()> {
    let mut visit = || {
        if path.is_dir() {
            return match fs::read_dir(path) {
                // The node has stored nothing in such a directory, as `lost+found` of a volume.
                Err(error) if error.kind() == ErrorKind::PermissionDenied => Ok(()),
                entries => entries?.try_for_each(|entry| collect(&entry?.path(), found)),
            };
        }
        if let Some(kind) = Kind::of(path)
            && kind.is_plain(path)?
        {
            found.push(PlainFile { path: path.to_owned(), kind });
        }
        Ok(())
    };
    ignore_missing(visit())
}

fn ignore_missing(result: io::Result<()>) -> io::Result<()> {
    match result {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(()),
        result => result,
    }
}

impl Engine {
    /// Replaces a plain file of this engine, or of a Raft log with the same key, at the rate of a scrub. Blocks.
    ///
    /// # Errors
    /// `Unavailable` on IO errors or if the disk has no room for a copy; `Closed` if the engine closes meanwhile.
    pub fn encrypt_file(&self, file: &PlainFile) -> Result<(), StorageError> {
        let store = &self.inner.store;
        match file.kind {
            Kind::Database(FileKind::Table) => encrypt_table(store, &file.path),
            // RocksDB removes these soon after it has opened the database.
            Kind::Database(FileKind::Log) => Ok(()),
            // One flush removes all WAL files. It removes the checkpoint too, or makes a new one due.
            Kind::Wal | Kind::Checkpoint if !file.kind.is_plain(&file.path).unwrap_or(false) => Ok(()),
            Kind::Wal | Kind::Checkpoint => flush::flush_locked(store, &mut store.next_segment.lock()),
        }
    }
}

fn encrypt_table(store: &Store, path: &Path) -> Result<(), StorageError> {
    let unfinished = path.with_file_name(UNFINISHED);
    let replaced = ignore_missing(replace_table(store, path, &unfinished));
    // The next attempt overwrites a file that remains.
    let _ = fs::remove_file(&unfinished);

    if store.maintenance_stop.is_stopping() {
        return Err(StorageError::Closed);
    }
    replaced.map_err(|error| StorageError::io("encrypt", path, error))
}

fn replace_table(store: &Store, path: &Path, unfinished: &Path) -> io::Result<()> {
    let reader = encrypted::Reader::open(path, &store.options.encryption)?;
    let size = reader.size()?;
    if store.disk.free(&store.metrics) < store.options.reserve_bytes.saturating_add(2 * size) {
        return Err(io::Error::other("the disk has no room for a copy"));
    }

    let writer = encrypted::Writer::create(unfinished, &store.options.encryption)?;
    let mut piece = vec![0; PIECE_BYTES];
    for offset in (0..size).step_by(PIECE_BYTES) {
        let bytes = reader.read_at(&mut piece, offset)?;
        writer.append(&piece[..bytes])?;
        writer.sync()?;

        let rate = store.options.scrub_bytes_per_second;
        let pause = rate.map_or(0, |rate| bytes as u64 * 1_000_000 / rate);
        if store.maintenance_stop.wait(Duration::from_micros(pause)) {
            return Ok(());
        }
    }

    // If RocksDB removes the file between these two steps, it removes the copy as an obsolete file later.
    fs::metadata(path)?;
    fs::rename(unfinished, path)?;
    path.parent().map_or(Ok(()), wal::sync_dir)
}
