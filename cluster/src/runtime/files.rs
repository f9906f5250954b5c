//! Atomic, durable replacement and removal of small files in the data directory.

use std::fs;
use std::io::{ErrorKind, Write as _};
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::Path;

use anyhow::Context as _;
use atomic_write_file::AtomicWriteFile;

/// Replaces `file` so that after a power cut it holds either all the old or all the new bytes.
///
/// # Errors
///
/// If a file system operation fails.
pub fn replace_file(file: &Path, bytes: &[u8]) -> anyhow::Result<()> {
    let write = || {
        let mut new = AtomicWriteFile::options().mode(0o600).open(file)?;
        new.write_all(bytes)?;
        new.commit()
    };
    write().with_context(|| format!("cannot write {}", file.display()))
}

/// Renames a file or directory durably, within its directory.
pub(crate) fn rename(from: &Path, to: &Path) -> anyhow::Result<()> {
    let renamed = fs::rename(from, to).and_then(|()| to.parent().map_or(Ok(()), sync));
    renamed.with_context(|| format!("cannot rename {}", from.display()))
}

fn sync(dir: &Path) -> std::io::Result<()> {
    fs::File::open(dir)?.sync_all()
}

pub(crate) fn is_empty_dir(path: &Path) -> bool {
    fs::read_dir(path).is_ok_and(|mut entries| entries.next().is_none())
}

/// Removes a file or directory durably, if it exists. A mount point is only emptied.
pub(crate) fn remove(path: &Path) -> anyhow::Result<()> {
    if !path.exists() {
        return Ok(());
    }
    let removed = if path.is_dir() { fs::remove_dir_all(path) } else { fs::remove_file(path) };
    let synced = match removed {
        Err(error) if error.kind() == ErrorKind::ResourceBusy && is_empty_dir(path) => sync(path),
        removed => removed.and_then(|()| path.parent().map_or(Ok(()), sync)),
    };
    synced.with_context(|| format!("cannot remove {}", path.display()))
}
