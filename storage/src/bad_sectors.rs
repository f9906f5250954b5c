//! Bad sectors: parts of a file that the disk cannot read. They count as damage, like changed bytes.
//!
//! A disk that is briefly unavailable gives the same error. So a salvage removes nothing unless a read has failed both before
//! and after a durable write.

use std::fs::File;
use std::io::{self, Write as _};
use std::os::unix::fs::FileExt as _;
use std::path::Path;

use rustix::io::Errno;

use crate::error::StorageError;

/// The error in the messages of RocksDB and of the standard library.
pub(crate) const ERROR_TEXT: &str = "Input/output error";
const SECTOR_BYTES: usize = 4096;
/// Stands for unreadable bytes. RocksDB would take zeros for preallocated space.
const FILLER: u8 = 0xa5;

/// Whether a read has failed because of a bad sector.
pub fn is_bad_sector(error: &io::Error) -> bool {
    Errno::from_io_error(error) == Some(Errno::IO)
}

/// The error for a failed read of `path`.
pub(crate) fn read_error(path: &Path, error: io::Error) -> StorageError {
    if is_bad_sector(&error) {
        return StorageError::Corrupt {
            path: path.into(),
            offset: 0,
            reason: format!("it is unreadable: {error}"),
        };
    }
    StorageError::io("read", path, error)
}

/// Reads a file, with other bytes in place of its bad sectors.
pub(crate) fn read_around(path: &Path) -> io::Result<Vec<u8>> {
    let file = File::open(path)?;
    let mut bytes = vec![0; usize::try_from(file.metadata()?.len()).map_err(io::Error::other)?];
    for (offset, sector) in (0..).step_by(SECTOR_BYTES).zip(bytes.chunks_mut(SECTOR_BYTES)) {
        match file.read_exact_at(sector, offset) {
            Err(error) if is_bad_sector(&error) => sector.fill(FILLER),
            read => read?,
        }
    }
    Ok(bytes)
}

/// Durably writes all that [`read_around`] returns.
pub(crate) fn copy_around(path: &Path, mut copy: &File) -> io::Result<()> {
    copy.write_all(&read_around(path)?)?;
    copy.sync_all()
}

/// If a closed file has bad sectors, replaces it with a copy that is merely damaged. The original stays as `NAME.unreadable`.
pub(crate) fn replace_if_unreadable(path: &Path) -> io::Result<()> {
    match io::copy(&mut File::open(path)?, &mut io::sink()) {
        Err(error) if is_bad_sector(&error) => {}
        read => return read.map(drop),
    }

    let readable = path.with_added_extension("readable");
    let copy = File::create(&readable)?;
    copy.sync_all()?;
    copy_around(path, &copy)?;
    // Some file systems have no hard links, and the copy has all that can be read.
    let _ = std::fs::hard_link(path, path.with_added_extension("unreadable"));
    std::fs::rename(readable, path)
}
