//! Atomic, durable replacement and removal of small files in the data directory.

use std::fs;
use std::io::Write as _;
use std::path::Path;

use anyhow::Context as _;

/// Replaces `file` so that after a power cut it holds either all the old or all the new bytes.
///
/// # Errors
///
/// If a file system operation fails.
pub fn replace_file(file: &Path, bytes: &[u8]) -> anyhow::Result<()> {
    let dir = file.parent().context("a file of the data directory has a parent")?;
    let write = || -> std::io::Result<()> {
        let mut temporary = tempfile::NamedTempFile::new_in(dir)?;
        temporary.write_all(bytes)?;
        temporary.as_file().sync_all()?;
        temporary.persist(file).map_err(|e| e.error)?;
        fs::File::open(dir)?.sync_all()
    };
    write().with_context(|| format!("cannot write {}", file.display()))
}

/// Removes a file or directory durably, if it exists.
pub(crate) fn remove(path: &Path) -> anyhow::Result<()> {
    if !path.exists() {
        return Ok(());
    }
    let removed = if path.is_dir() { fs::remove_dir_all(path) } else { fs::remove_file(path) };
    let synced =
        removed.and_then(|()| path.parent().map_or(Ok(()), |parent| fs::File::open(parent)?.sync_all()));
    synced.with_context(|| format!("cannot remove {}", path.display()))
}
