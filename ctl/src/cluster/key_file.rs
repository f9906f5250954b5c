//! The option for commands that read an encrypted data directory.

use std::path::{Path, PathBuf};

use anyhow::anyhow;
use clap::Args;
use saturn_encryption::{Encryption, KeyStore, SecretFile};

#[derive(Args)]
pub(crate) struct KeyFileArg {
    /// The node's --storage.encryption-key-file, if the directory is encrypted.
    #[arg(long, value_name = "FILE")]
    key_file: Option<PathBuf>,
}

impl KeyFileArg {
    /// The encryption of a data directory, or of a directory in it.
    pub(crate) fn encryption_of(&self, dir: &Path) -> anyhow::Result<Encryption> {
        let Some(path) = &self.key_file else { return Ok(Encryption::default()) };
        let file = SecretFile::read(path.clone())
            .map_err(|problem| anyhow!("--key-file {} {problem}", path.display()))?;
        let store = KeyStore::find(dir, &file.secrets)
            .map_err(|error| anyhow!("cannot open {}: {error} (err-saturn-encryption-key)", dir.display()))?;
        Ok(store.encryption())
    }
}
