//! The file with the secrets that encrypt data directories.

use std::io::Write as _;
use std::path::PathBuf;

use anyhow::Result;
use tempfile::{NamedTempFile, TempDir};

/// A key file that is removed when this is dropped.
#[derive(Debug)]
pub struct KeyFile(TempDir);

impl KeyFile {
    /// Creates a file with one secret.
    pub fn create(name: &str) -> Result<Self> {
        let file = Self(tempfile::tempdir()?);
        file.set(&[name])?;
        Ok(file)
    }

    /// Replaces the file atomically. It gets a secret for each name.
    pub fn set(&self, names: &[&str]) -> Result<()> {
        let mut new = NamedTempFile::new_in(self.0.path())?;
        for name in names {
            writeln!(new, "the {name} secret of a cluster under test")?;
        }
        new.persist(self.path())?;
        Ok(())
    }

    /// The path of the file.
    pub fn path(&self) -> PathBuf {
        self.0.path().join("encryption.key")
    }

    /// The flag of a node that uses the file.
    pub fn flag(&self) -> String {
        format!("--storage.encryption-key-file={}", self.path().display())
    }
}
