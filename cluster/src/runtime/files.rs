//! Atomic, durable replacement of small files in the data directory.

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
