//! Small files that outlive the process. A reader gets the old content, the new one, or nothing: never a mixture.

use std::io;
use std::path::Path;

use xxhash_rust::xxh3::xxh3_64;

/// Leaves it to the kernel when the content reaches the disk.
pub(crate) fn write(path: &Path, content: &[u8]) -> io::Result<()> {
    let new = path.with_extension("new");
    std::fs::write(&new, [&xxh3_64(content).to_le_bytes(), content].concat())?;
    std::fs::rename(new, path)
}

pub(crate) fn read(path: &Path) -> Option<Vec<u8>> {
    let bytes = std::fs::read(path).ok()?;
    let (sum, content) = bytes.split_first_chunk()?;
    (xxh3_64(content).to_le_bytes() == *sum).then(|| content.to_vec())
}

/// The names in a folder, sorted; none if it cannot be read.
pub(crate) fn names_in(folder: impl AsRef<Path>) -> Vec<String> {
    let entries = std::fs::read_dir(folder).into_iter().flatten().flatten();
    let mut names: Vec<_> = entries.filter_map(|entry| entry.file_name().into_string().ok()).collect();
    names.sort_unstable();
    names
}
