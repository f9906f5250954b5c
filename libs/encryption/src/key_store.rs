//! Stores the data key of a directory, wrapped with a master key. `docs/internals/data-format.md` describes the file.
//!
//! The file has a checksum that needs no key, so that a wrong master key is never taken for damage. It has two copies,
//! because all data is lost with it.

use std::fs;
use std::io::{self, Write as _};
use std::path::{Path, PathBuf};

use crate::data_key::{DataKey, KEY_BYTES};
use crate::directory::Encryption;
use crate::secret_file::Secrets;
use atomic_write_file::AtomicWriteFile;

const COPIES: [&str; 2] = ["data-key", "data-key.copy"];
/// `EIO`
const BAD_SECTOR: i32 = 5;
const MAGIC: &[u8; 8] = b"SATKEY1\n";

/// Error for a data key that cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum KeyStoreError {
    /// None of the master keys has wrapped the data key.
    #[error("it was encrypted with another key")]
    WrongKey,
    /// The directory has no copy.
    #[error("its data key, the file {}, is missing", COPIES[0])]
    Missing,
    /// No copy is intact.
    #[error("both copies of its data key, {} and {}, are damaged", COPIES[0], COPIES[1])]
    Damaged,
    /// A copy cannot be read or written.
    #[error("cannot access its data key: {0}")]
    Io(#[from] io::Error),
}

/// The data key of a directory.
#[derive(derive_more::Debug)]
#[debug("KeyStore({directory:?})")]
pub struct KeyStore {
    directory: PathBuf,
    /// The master key that has wrapped the data key.
    master: DataKey,
    content: Content,
    encryption: Encryption,
}

#[derive(Clone, Copy, PartialEq)]
struct Content {
    key: [u8; KEY_BYTES],
    /// Whether files from before the key may remain.
    has_plain_files: bool,
}

/// The state of one copy of the file.
enum StoredCopy {
    Missing,
    Damaged,
    OtherKey,
    Intact { content: Content, master: DataKey },
}

fn master_keys(secrets: &Secrets) -> Vec<DataKey> {
    secrets.expose().into_iter().map(|secret| DataKey::derive("saturn data key v1", secret)).collect()
}

impl Content {
    fn wrap(self, master: &DataKey) -> io::Result<Vec<u8>> {
        let plain = [&[u8::from(self.has_plain_files)][..], &self.key].concat();
        let mut bytes = [&MAGIC[..], &master.encrypt(MAGIC, &plain)?].concat();
        bytes.extend(crc32c::crc32c(&bytes).to_le_bytes());
        Ok(bytes)
    }

    fn unwrap_with(wrapped: &[u8], master: &DataKey) -> Option<Self> {
        let plain = master.decrypt(MAGIC, wrapped)?;
        let (has_plain_files, key) = plain.split_first()?;
        Some(Self { key: key.try_into().ok()?, has_plain_files: *has_plain_files != 0 })
    }
}

impl StoredCopy {
    fn read(path: &Path, masters: &[DataKey]) -> io::Result<Self> {
        let bytes = match fs::read(path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Self::Missing),
            Err(error) if cfg!(unix) && error.raw_os_error() == Some(BAD_SECTOR) => return Ok(Self::Damaged),
            bytes => bytes?,
        };
        let checked =
            bytes.split_last_chunk().filter(|(rest, sum)| crc32c::crc32c(rest).to_le_bytes() == **sum);
        let Some(wrapped) = checked.and_then(|(rest, _)| rest.strip_prefix(MAGIC)) else {
            return Ok(Self::Damaged);
        };

        let unwrap = |master: &DataKey| {
            Some(Self::Intact { content: Content::unwrap_with(wrapped, master)?, master: master.clone() })
        };
        Ok(masters.iter().find_map(unwrap).unwrap_or(Self::OtherKey))
    }
}

fn read_copies(directory: &Path, masters: &[DataKey]) -> io::Result<[StoredCopy; 2]> {
    let [first, second] = COPIES.map(|name| StoredCopy::read(&directory.join(name), masters));
    Ok([first?, second?])
}

impl KeyStore {
    fn new(directory: &Path, master: DataKey, content: Content) -> Self {
        let encryption = Encryption::new(DataKey::new(content.key), content.has_plain_files);
        Self { directory: directory.to_owned(), master, content, encryption }
    }

    /// Whether the directory is encrypted.
    pub fn exists(directory: &Path) -> bool {
        COPIES.iter().any(|name| directory.join(name).exists())
    }

    /// Reads the data key, without changing the directory.
    pub fn read(directory: &Path, secrets: &Secrets) -> Result<Self, KeyStoreError> {
        match read_copies(directory, &master_keys(secrets))? {
            // The first copy is written first, so it is the newer one.
            [StoredCopy::Intact { content, master }, _] | [_, StoredCopy::Intact { content, master }] => {
                Ok(Self::new(directory, master, content))
            }
            [StoredCopy::Missing, StoredCopy::Missing] => Err(KeyStoreError::Missing),
            [StoredCopy::OtherKey, _] | [_, StoredCopy::OtherKey] => Err(KeyStoreError::WrongKey),
            _ => Err(KeyStoreError::Damaged),
        }
    }

    /// Reads the data key of `path`, or of the closest directory above it that has one.
    pub fn find(path: &Path, secrets: &Secrets) -> Result<Self, KeyStoreError> {
        let path = path.canonicalize()?;
        let directory = path.ancestors().find(|directory| Self::exists(directory));
        Self::read(directory.ok_or(KeyStoreError::Missing)?, secrets)
    }

    /// Reads or creates the data key. Afterwards, both copies are intact and need only the first secret.
    pub fn open(directory: &Path, secrets: &Secrets) -> Result<Self, KeyStoreError> {
        let mut store = match Self::read(directory, secrets) {
            Err(KeyStoreError::Missing) => {
                let mut key = [0; KEY_BYTES];
                getrandom::fill(&mut key).map_err(io::Error::from)?;
                Self::new(
                    directory,
                    master_keys(secrets).swap_remove(0),
                    Content { key, has_plain_files: true },
                )
            }
            store => store?,
        };
        store.refresh(secrets)?;
        Ok(store)
    }

    /// Wraps the data key with the first secret, and restores a damaged copy.
    ///
    /// # Errors
    /// `WrongKey` if the secrets lack the master key, because they would not open a snapshot or a stopped node either.
    pub fn refresh(&mut self, secrets: &Secrets) -> Result<(), KeyStoreError> {
        let masters = master_keys(secrets);
        if masters.iter().all(|master| master.id() != self.master.id()) {
            return Err(KeyStoreError::WrongKey);
        }

        let is_current = |copy: &StoredCopy| matches!(copy, StoredCopy::Intact { content, .. } if *content == self.content);
        if !read_copies(&self.directory, &masters[..1])?.iter().all(is_current) {
            self.write(&masters[0])?;
        }
        self.master = masters[0].clone();
        Ok(())
    }

    /// The key for the files of the directory.
    pub fn key(&self) -> DataKey {
        DataKey::new(self.content.key)
    }

    /// That key, with the state of the activation.
    pub fn encryption(&self) -> Encryption {
        self.encryption.clone()
    }

    /// Identifies the master key that the directory needs.
    pub fn master_key_id(&self) -> String {
        self.master.id()
    }

    /// Whether files from before the key may remain. Once none do, a plain file is a forgery.
    pub fn has_plain_files(&self) -> bool {
        self.content.has_plain_files
    }

    /// Records that all files are encrypted and synced.
    pub fn finish_activation(&mut self) -> Result<(), KeyStoreError> {
        self.content.has_plain_files = false;
        self.encryption.reject_plain();
        Ok(self.write(&self.master)?)
    }

    /// Replaces one copy after the other, so that a power cut leaves each of them old or new.
    fn write(&self, master: &DataKey) -> io::Result<()> {
        for name in COPIES {
            #[cfg_attr(
                windows,
                expect(unused_mut, reason = "a file inherits the permissions of its directory")
            )]
            let mut options = AtomicWriteFile::options();
            #[cfg(unix)]
            std::os::unix::fs::OpenOptionsExt::mode(&mut options, 0o600);
            let mut file = options.open(self.directory.join(name))?;
            file.write_all(&self.content.wrap(master)?)?;
            file.commit()?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::secret_file::SecretFile;

    const OLD: &str = "the old secret of the test\n";
    const NEW: &str = "the new secret of the test\n";

    fn open(directory: &Path, lines: &[&str]) -> Result<KeyStore, KeyStoreError> {
        let mut file = tempfile::NamedTempFile::new().unwrap();
        file.write_all(lines.concat().as_bytes()).unwrap();
        KeyStore::open(directory, &SecretFile::read(file.path().to_owned()).unwrap().secrets)
    }

    fn files(directory: &Path) -> [Vec<u8>; 2] {
        COPIES.map(|name| fs::read(directory.join(name)).unwrap())
    }

    #[test]
    fn a_rotation_keeps_the_data_key_even_if_it_is_interrupted() {
        let temporary = tempfile::tempdir().unwrap();
        let directory = temporary.path();
        let block = open(directory, &[OLD]).unwrap().key().encrypt(b"", b"data").unwrap();
        let before = files(directory);
        assert!(matches!(open(directory, &[NEW]), Err(KeyStoreError::WrongKey)));
        assert_eq!(files(directory), before);

        open(directory, &[NEW, OLD]).unwrap();
        fs::write(directory.join(COPIES[1]), &before[1]).unwrap();
        assert_eq!(open(directory, &[NEW]).unwrap().key().decrypt(b"", &block).unwrap(), b"data");
        assert!(matches!(open(directory, &[OLD]), Err(KeyStoreError::WrongKey)));
    }

    #[test]
    fn any_changed_byte_of_a_copy_is_healed() {
        let temporary = tempfile::tempdir().unwrap();
        let directory = temporary.path();
        let mut store = open(directory, &[OLD]).unwrap();
        assert!(store.has_plain_files());
        store.finish_activation().unwrap();

        // The copies take turns, so each change finds the other copy healed.
        for at in 0..files(directory)[0].len() {
            let mut bytes = files(directory)[at % 2].clone();
            bytes[at] ^= 1;
            fs::write(directory.join(COPIES[at % 2]), bytes).unwrap();
            assert!(open(directory, &[OLD]).unwrap().content == store.content, "byte {at}");
        }

        fs::remove_file(directory.join(COPIES[0])).unwrap();
        fs::write(directory.join(COPIES[1]), b"").unwrap();
        assert!(matches!(open(directory, &[OLD]), Err(KeyStoreError::Damaged)));
    }
}
