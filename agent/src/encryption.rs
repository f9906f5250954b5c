//! Opens the key of the spool directory. At the first start with a key, it encrypts the files that are already there.

use std::fs;
use std::io;
use std::path::Path;

use anyhow::{Context as _, anyhow, ensure};
use saturn_encryption::{KeyStore, KeyStoreError, SecretFile, Secrets};

use crate::cipher::Cipher;
use crate::config::agent::SpoolConfig;
use crate::output::host_tags;
use crate::platform::files;
use crate::{fs_util, spool};

fn secrets(settings: &SpoolConfig) -> anyhow::Result<Option<Secrets>> {
    let Some(path) = &settings.encryption_key_file else {
        ensure!(
            !KeyStore::exists(&settings.path),
            "spool directory {} is encrypted: set agent.spool.encryption_key_file (err-saturn-agent-spool-key)",
            settings.path.display()
        );
        return Ok(None);
    };

    let file = SecretFile::read(path.clone()).map_err(|error| {
        anyhow!("agent.spool.encryption_key_file {} {error} (err-saturn-agent-spool-key)", path.display())
    })?;
    ensure!(
        files::is_hidden(path)?,
        "agent.spool.encryption_key_file {} is accessible to other users: {} (err-saturn-agent-spool-key)",
        path.display(),
        files::HOW_TO_HIDE
    );
    Ok(Some(file.secrets))
}

fn key_error(settings: &SpoolConfig, error: &KeyStoreError) -> anyhow::Error {
    anyhow!(
        "cannot open the spool directory {}: {error} (err-saturn-agent-spool-key)",
        settings.path.display()
    )
}

/// Fails if the agent could not start with this key, or without one. It changes no file.
pub(crate) fn check(settings: &SpoolConfig) -> anyhow::Result<()> {
    let Some(secrets) = secrets(settings)? else { return Ok(()) };
    match KeyStore::read(&settings.path, &secrets) {
        Ok(_) | Err(KeyStoreError::Missing) => Ok(()),
        Err(error) => Err(key_error(settings, &error)),
    }
}

/// Returns the cipher of the directory, which must be locked. Afterwards, a key leaves no plain file in it.
pub(crate) fn open(settings: &SpoolConfig) -> anyhow::Result<Cipher> {
    let Some(secrets) = secrets(settings)? else { return Ok(Cipher::default()) };
    let mut store = KeyStore::open(&settings.path, &secrets).map_err(|error| key_error(settings, &error))?;
    let cipher = Cipher::new(store.key());

    if store.has_plain_files() {
        let directory = settings.path.display();
        encrypt_directory(&settings.path, &cipher).with_context(|| {
            format!("cannot encrypt the spool directory {directory} (err-saturn-agent-spool-key)")
        })?;
        store.finish_activation().map_err(|error| key_error(settings, &error))?;
        tracing::info!(%directory, "all files of the spool are encrypted");
    }
    Ok(cipher)
}

/// Covers the receivers and rules of earlier configurations too. Files that the agent has not written stay as they are.
fn encrypt_directory(directory: &Path, cipher: &Cipher) -> io::Result<()> {
    for entry in fs::read_dir(directory)? {
        let path = entry?.path();
        let name = path.file_stem().unwrap_or_default().to_string_lossy();
        if path.is_dir() && (name == "saturn" || name.starts_with("remote-write-")) {
            spool::encrypt_files(&path, cipher)?;
        } else if ["totals", "remote-configuration", host_tags::FILE].contains(&&*name)
            || name.starts_with("aggregate-")
        {
            fs_util::encrypt_state(&path, cipher)?;
        }
    }
    files::sync(directory)
}
