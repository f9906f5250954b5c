//! File helpers: small checksummed state files, and directory listings. A reader of a state file gets the old
//! content, the new content or nothing, never a mix.

use std::fs::{self, File};
use std::io::{self, Write as _};
use std::path::{Path, PathBuf};

use xxhash_rust::xxh3::xxh3_64;

use crate::cipher::Cipher;

/// The extension of a file that is being written.
const UNFINISHED: &str = "new";

/// An encrypted file is bound to its name.
fn context(path: &Path) -> &[u8] {
    path.file_name().unwrap_or_default().as_encoded_bytes()
}

fn write_unfinished(path: &Path, content: &[u8], cipher: &Cipher) -> io::Result<(File, PathBuf)> {
    let stored = cipher.encrypt(context(path), content)?;
    let new = path.with_extension(UNFINISHED);
    let mut file = File::create(&new)?;
    file.write_all(&[&xxh3_64(&stored).to_le_bytes()[..], &stored].concat())?;
    Ok((file, new))
}

fn decode_state(path: &Path, bytes: &[u8], cipher: &Cipher) -> Option<Vec<u8>> {
    let (_, stored) = bytes.split_first_chunk().filter(|(sum, rest)| xxh3_64(rest).to_le_bytes() == **sum)?;
    Some(cipher.decrypt(context(path), stored)?.into_owned())
}

/// Atomically replaces a state file. The content is not synced to disk.
pub(crate) fn write_state(path: &Path, content: &[u8], cipher: &Cipher) -> io::Result<()> {
    let (_, new) = write_unfinished(path, content, cipher)?;
    fs::rename(new, path)
}

/// Reads a state file. Returns `None` if it is missing or corrupt.
pub(crate) fn read_state(path: &Path, cipher: &Cipher) -> Option<Vec<u8>> {
    decode_state(path, &fs::read(path).ok()?, cipher)
}

/// Encrypts a state file that is still plain. Removes a corrupt or unfinished one.
pub(crate) fn encrypt_state(path: &Path, cipher: &Cipher) -> io::Result<()> {
    if path.extension().is_some_and(|extension| extension == UNFINISHED) {
        return remove_if_present(path);
    }

    let bytes = fs::read(path)?;
    if decode_state(path, &bytes, cipher).is_some() {
        return Ok(());
    }
    let Some(content) = decode_state(path, &bytes, &Cipher::default()) else { return fs::remove_file(path) };

    let (file, new) = write_unfinished(path, &content, cipher)?;
    file.sync_all()?;
    fs::rename(new, path)
}

pub(crate) fn remove_if_present(path: &Path) -> io::Result<()> {
    fs::remove_file(path)
        .or_else(|error| if error.kind() == io::ErrorKind::NotFound { Ok(()) } else { Err(error) })
}

/// The sorted names in a directory; empty if it cannot be read.
pub(crate) fn list_dir(directory: impl AsRef<Path>) -> Vec<String> {
    let entries = fs::read_dir(directory).into_iter().flatten().flatten();
    let mut names: Vec<_> = entries.filter_map(|entry| entry.file_name().into_string().ok()).collect();
    names.sort_unstable();
    names
}
