//! Detects that the database lost synced writes, with a counter in a file outside of it.
//!
//! If the end of its WAL or manifest is missing, RocksDB assumes a power cut and continues without it, so
//! segments, tombstones or series would be lost silently. Each synced write therefore has a number, which it
//! stores in a row of `meta`, and which goes into a separate file after the write returned. If the row has a
//! lower number than the file, the database has lost durable data. The file is synced only when the engine is
//! closed: it may lag behind, but is never ahead. The length of the manifest is recorded at the same times.

use std::path::{Path, PathBuf};
use std::{fs, io};

use parking_lot::Mutex;

use super::manifest_length::ManifestLength;
use crate::error::StorageError;
use crate::progress_file::{ProgressFile, ProgressFormat};

/// The number up to which writes are durable.
const COUNTER: ProgressFormat<1> = ProgressFormat(b"SATRNDUR");

/// The counter of one database's synced writes.
#[derive(Debug)]
pub(crate) struct WriteCounter {
    /// The number in the file when the database was opened; 0 if there was none.
    saved: u64,
    state: Mutex<State>,
}

#[derive(Debug)]
struct State {
    /// Number of the last write.
    last: u64,
    /// `None` for a read-only database.
    file: Option<ProgressFile<1>>,
    manifest: Option<ManifestLength>,
    path: PathBuf,
}

/// Returns an error if a new database would be created in place of an old one. RocksDB would do that if
/// `CURRENT` is missing.
pub(super) fn reject_recreation(path: &Path) -> Result<(), StorageError> {
    let current = path.join("CURRENT");
    let has_log = || {
        let entries = fs::read_dir(path.with_file_name("wal")).into_iter().flatten();
        entries.flatten().any(|entry| entry.file_name().to_string_lossy().ends_with(".wal"))
    };
    if current.exists() || !(counter_path(path).exists() || has_log()) {
        return Ok(());
    }
    let reason = "the file is missing, so the database cannot be opened".to_owned();
    Err(StorageError::Corrupt { path: current, offset: 0, reason })
}

fn counter_path(database: &Path) -> PathBuf {
    database.with_file_name("durable")
}

impl WriteCounter {
    /// Opens the counter of the database in `path`. Its file is next to the database's directory.
    pub(super) fn open(path: &Path) -> Result<Self, StorageError> {
        Self::open_file(counter_path(path), path)
    }

    /// Opens the counter in the file `path`, for the database in `database`.
    pub(crate) fn open_file(path: PathBuf, database: &Path) -> Result<Self, StorageError> {
        let mut writes = Self::read(path.clone());
        let state = writes.state.get_mut();
        state.file = Some(COUNTER.open(&path).map_err(|e| StorageError::io("open", &path, e))?);
        state.manifest = ManifestLength::open(database).ok();
        state.record_manifest();
        Ok(writes)
    }

    /// Like [`WriteCounter::open`], for a database that is never written.
    pub(super) fn open_read_only(path: &Path) -> Self {
        Self::read(counter_path(path))
    }

    fn read(path: PathBuf) -> Self {
        let saved =
            fs::read(&path).ok().and_then(|bytes| COUNTER.decode(&bytes)).map_or(0, |[number]| number);
        Self { saved, state: Mutex::new(State { last: 0, file: None, manifest: None, path }) }
    }

    /// Compares the saved number with the database's own, and continues from there. The error describes the
    /// difference.
    pub(crate) fn check(&self, last: u64) -> Result<(), String> {
        if last < self.saved {
            return Err(format!(
                "the database ends at write {last}, but {} writes were synced: the end of its log or \
                 manifest is missing",
                self.saved
            ));
        }
        self.state.lock().last = last;
        Ok(())
    }

    /// Whether there is a saved number, and a database whose last write has number `last` has reached it.
    pub(super) fn confirms(&self, last: u64) -> bool {
        (1..=last).contains(&self.saved)
    }

    /// Passes the next number to `write`, and saves it if the write succeeds.
    pub(super) fn with_next_number(
        &self,
        write: impl FnOnce(u64) -> Result<(), StorageError>,
    ) -> Result<(), StorageError> {
        let mut state = self.state.lock();
        let number = state.last + 1;
        write(number)?;
        state.last = number;
        state.save(number);
        Ok(())
    }

    /// Saves the number of a synced write, for a database that numbers its writes itself.
    pub(crate) fn save(&self, number: u64) {
        self.state.lock().save(number);
    }

    /// Syncs the file.
    pub(crate) fn sync(&self) {
        let mut state = self.state.lock();
        state.record_manifest();
        state.warn_on_error(ProgressFile::sync);
    }
}

impl State {
    fn save(&mut self, number: u64) {
        self.warn_on_error(|file| file.save([number]));
        self.record_manifest();
    }

    fn record_manifest(&mut self) {
        if let Some(manifest) = &mut self.manifest {
            manifest.update();
        }
    }

    /// Runs `act` on the file and only logs its errors, because the file is just a safeguard.
    fn warn_on_error(&self, act: impl FnOnce(&ProgressFile<1>) -> io::Result<()>) {
        if let Some(Err(error)) = self.file.as_ref().map(act) {
            let file = self.path.display();
            tracing::warn!(%file, %error, "cannot save the number of the last synced write of the database");
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn number_below_the_saved_one_is_rejected_and_failed_writes_are_not_saved() {
        let dir = tempfile::tempdir().expect("temporary directory");
        let path = dir.path().join("rocks");
        let writes = WriteCounter::open(&path).expect("opened");
        writes.check(0).expect("new");
        let expect = |expected: u64| {
            move |number: u64| {
                assert_eq!(number, expected);
                Ok(())
            }
        };
        writes.with_next_number(expect(1)).expect("written");
        writes.with_next_number(|_| Err(StorageError::Closed)).expect_err("failed");
        writes.with_next_number(expect(2)).expect("written");
        let again = WriteCounter::open_read_only(&path);
        again.check(2).expect("all there");
        again.check(3).expect("the note lags");
        let text = again.check(1).expect_err("one is lost");
        assert!(text.contains("write 1") && text.contains("2 writes were synced"), "{text}");
        // Check a database that was never opened, and one that was removed.
        reject_recreation(&dir.path().join("elsewhere/rocks")).expect("new");
        assert!(matches!(reject_recreation(&path), Err(StorageError::Corrupt { .. })));
    }
}
