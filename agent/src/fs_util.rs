//! File helpers: small checksummed state files, and directory listings. A reader of a state file gets the old
//! content, the new content or nothing, never a mix.

use std::io;
use std::path::Path;

use xxhash_rust::xxh3::xxh3_64;

/// Atomically replaces a state file. The content is not synced to disk.
pub(crate) fn write_state(path: &Path, content: &[u8]) -> io::Result<()> {
    let new = path.with_extension("new");
    std::fs::write(&new, [&xxh3_64(content).to_le_bytes(), content].concat())?;
    std::fs::rename(new, path)
}

/// Reads a state file. Returns `None` if it is missing or corrupt.
pub(crate) fn read_state(path: &Path) -> Option<Vec<u8>> {
    let bytes = std::fs::read(path).ok()?;
    let (sum, content) = bytes.split_first_chunk()?;
    (xxh3_64(content).to_le_bytes() == *sum).then(|| content.to_vec())
}

/// The sorted names in a directory; empty if it cannot be read.
pub(crate) fn list_dir(directory: impl AsRef<Path>) -> Vec<String> {
    let entries = std::fs::read_dir(directory).into_iter().flatten().flatten();
    let mut names: Vec<_> = entries.filter_map(|entry| entry.file_name().into_string().ok()).collect();
    names.sort_unstable();
    names
}
