//! The encryption of a server's data directory, as its components see it, and the format of its text files.
//!
//! An encrypted line is [`LINE_PREFIX`] and a block in base64. Its context is the file's name up to the first dot, so a
//! line is also valid in the file's second copy.

use std::borrow::Cow;
use std::fs;
use std::io::{self, Write as _};
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use atomic_write_file::AtomicWriteFile;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD_NO_PAD;

use crate::data_key::DataKey;

const LINE_PREFIX: &[u8] = b"encrypted:";

/// The key of a directory, if it has one. Clones share their state. The default is no encryption.
#[derive(Clone, Debug, Default)]
pub struct Encryption(Option<Arc<Enabled>>);

#[derive(Debug)]
struct Enabled {
    key: DataKey,
    has_plain_files: AtomicBool,
}

fn context_of(file: &Path) -> &[u8] {
    file.file_prefix().unwrap_or_default().as_encoded_bytes()
}

impl Encryption {
    /// Encrypts with `key`. Files without encryption are accepted as long as some may remain.
    pub fn new(key: DataKey, has_plain_files: bool) -> Self {
        Self(Some(Arc::new(Enabled { key, has_plain_files: has_plain_files.into() })))
    }

    /// The key for new files.
    pub fn key(&self) -> Option<&DataKey> {
        self.0.as_ref().map(|enabled| &enabled.key)
    }

    /// Whether a file without encryption may be read. Otherwise it is damaged or forged.
    pub fn accepts_plain(&self) -> bool {
        self.0.as_ref().is_none_or(|enabled| enabled.has_plain_files.load(Ordering::Acquire))
    }

    pub(crate) fn reject_plain(&self) {
        if let Some(enabled) = &self.0 {
            enabled.has_plain_files.store(false, Ordering::Release);
        }
    }

    /// Whether a line was encrypted.
    pub fn is_encrypted_line(stored: &[u8]) -> bool {
        stored.starts_with(LINE_PREFIX)
    }

    /// The stored form of a line of `file`. Neither has a line break.
    pub fn encode_line(&self, file: &Path, line: Vec<u8>) -> io::Result<Vec<u8>> {
        let Some(key) = self.key() else { return Ok(line) };
        let block = key.encrypt(context_of(file), &line)?;
        Ok([LINE_PREFIX, STANDARD_NO_PAD.encode(block).as_bytes()].concat())
    }

    /// Returns `None` if the line is damaged.
    pub fn decode_line<'a>(&self, file: &Path, stored: &'a [u8]) -> Option<Cow<'a, [u8]>> {
        let Some(text) = stored.strip_prefix(LINE_PREFIX) else {
            return self.accepts_plain().then_some(stored.into());
        };
        let block = STANDARD_NO_PAD.decode(text).ok()?;
        self.key()?.decrypt(context_of(file), &block).map(Cow::Owned)
    }

    /// Encrypts the plain lines of a file that nothing writes meanwhile, atomically and durably. It may be missing.
    pub fn encrypt_lines(&self, file: &Path) -> io::Result<()> {
        let stored = match fs::read(file) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
            stored => stored?,
        };

        let mut lines = Vec::new();
        for line in stored.split(|byte| *byte == b'\n') {
            let is_done = line.is_empty() || Self::is_encrypted_line(line);
            lines.push(if is_done { line.to_vec() } else { self.encode_line(file, line.to_vec())? });
        }
        let encrypted = lines.join(&b'\n');
        if encrypted == stored {
            return Ok(());
        }

        let mut new = AtomicWriteFile::open(file)?;
        new.write_all(&encrypted)?;
        new.commit()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn plain_lines_are_read_until_all_are_encrypted() {
        let directory = tempfile::tempdir().unwrap();
        let file = directory.path().join("notes.log");
        let encryption = Encryption::new(DataKey::derive("test", b"secret"), true);
        let read = |file: &Path, stored: &[u8]| -> Vec<Option<Vec<u8>>> {
            let lines = stored.split(|byte| *byte == b'\n');
            lines.map(|line| encryption.decode_line(file, line).map(Vec::from)).collect()
        };
        let plain = b"first\nunfinished";
        let expected = [Some(b"first".to_vec()), Some(b"unfinished".to_vec())];
        fs::write(&file, plain).unwrap();
        assert_eq!(read(&file, plain), expected);

        encryption.encrypt_lines(&file).unwrap();
        let stored = fs::read(&file).unwrap();
        encryption.encrypt_lines(&file).unwrap();
        assert_eq!(fs::read(&file).unwrap(), stored);

        encryption.reject_plain();
        assert_eq!(read(&file, &stored), expected);
        assert_eq!(read(&file, plain), [None, None]);
        assert_eq!(read(Path::new("other.log"), &stored), [None, None]);
    }
}
