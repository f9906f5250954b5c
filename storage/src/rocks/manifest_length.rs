//! Detects a manifest that has lost its end. RocksDB takes that for a power cut, deletes the tables that the end has listed,
//! and continues with a later log. The last write is then there, but earlier ones are not.

use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};

use crate::error::StorageError;
use crate::progress_file::{ProgressFile, ProgressFormat};

/// In the database's directory.
const FILE_NAME: &str = "manifest-length";
/// The number of a manifest, and a length up to which it is durable.
const LENGTH: ProgressFormat<2> = ProgressFormat(b"SATRNMAN");

/// Fails if the manifest of the closed database in `dir` is shorter than it once was.
pub(crate) fn check(dir: &Path) -> Result<(), StorageError> {
    let saved = fs::read(dir.join(FILE_NAME)).ok().and_then(|bytes| LENGTH.decode(&bytes));
    match (saved, current(dir)) {
        (Some([saved_number, durable]), Ok((path, [number, found])))
            if number == saved_number && found < durable =>
        {
            Err(StorageError::Corrupt {
                path,
                offset: found,
                reason: format!("the manifest ends before its {durable} bytes"),
            })
        }
        _ => Ok(()),
    }
}

/// The manifest that is in use, with its number and its length.
fn current(dir: &Path) -> io::Result<(PathBuf, [u64; 2])> {
    let name = fs::read_to_string(dir.join("CURRENT"))?;
    let name = name.trim_end();
    let number = name.strip_prefix("MANIFEST-").and_then(|number| number.parse().ok());
    let path = dir.join(name);
    let found = [number.ok_or(io::ErrorKind::InvalidData)?, path.metadata()?.len()];
    Ok((path, found))
}

/// Records the length for an open database.
#[derive(Debug)]
pub(super) struct ManifestLength {
    dir: PathBuf,
    file: ProgressFile<2>,
    saved: [u64; 2],
}

impl ManifestLength {
    pub(super) fn open(dir: &Path) -> io::Result<Self> {
        Ok(Self { dir: dir.to_owned(), file: LENGTH.open(&dir.join(FILE_NAME))?, saved: [0; 2] })
    }

    /// After a failure, the record only lags. RocksDB may just be replacing its manifest.
    pub(super) fn update(&mut self) {
        let Some((path, found)) = current(&self.dir).ok().filter(|(_, found)| *found != self.saved) else {
            return;
        };
        // RocksDB may not have synced its last record yet.
        if File::open(path)
            .and_then(|manifest| manifest.sync_data())
            .and_then(|()| self.file.save(found))
            .is_ok()
        {
            self.saved = found;
        }
    }
}
