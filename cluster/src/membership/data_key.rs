//! Opens the data key of a data directory, and encrypts the directory's state files when it gets one.

use std::fs;
use std::path::Path;

use anyhow::{Context as _, anyhow, ensure};
use saturn_encryption::{Encryption, KeyStore, KeyStoreError, Secrets};
use saturn_storage::OfflineInspector;

use crate::runtime::files::remove;

/// The files whose lines have data of tenants. The storage and the Raft log encrypt their other files while they run.
const STATE_FILES: [&str; 9] = [
    "placement.json",
    "placement.json.copy",
    "placement.log",
    "losses.json",
    "losses.json.copy",
    "recovery.json",
    "quorum-loss.json",
    "storage/backfills",
    "storage/backfills.tmp",
];
/// The prefix of the temporary files that a crash leaves.
const TEMPORARY: &str = ".";

fn key_error(directory: &Path, problem: impl std::fmt::Display) -> anyhow::Error {
    anyhow!("cannot open the data directory {}: {problem} (err-saturn-encryption-key)", directory.display())
}

/// Returns the data key, or creates it. `recorded_id` is that of the key which has encrypted the directory.
pub(super) fn open(
    directory: &Path,
    secrets: Option<&Secrets>,
    recorded_id: Option<&str>,
) -> anyhow::Result<Option<KeyStore>> {
    let Some(secrets) = secrets else {
        // A data key that is not recorded yet has encrypted nothing.
        ensure!(
            recorded_id.is_none(),
            key_error(directory, "it is encrypted, so set --storage.encryption-key-file")
        );
        return Ok(None);
    };

    let store = match (KeyStore::read(directory, secrets), recorded_id) {
        (Ok(store), Some(id)) if store.key().id() != id => {
            return Err(key_error(directory, "its file data-key belongs to another directory"));
        }
        (Err(KeyStoreError::Missing), None) => {
            OfflineInspector::check_unused(&directory.join("storage"))?;
            KeyStore::open(directory, secrets)
        }
        (store, _) => store,
    };
    store.map(Some).map_err(|error| key_error(directory, error))
}

/// Encrypts the state files and the audit log, and removes plain files that are not needed. It can be repeated.
pub(super) fn encrypt_state_files(directory: &Path, encryption: &Encryption) -> anyhow::Result<()> {
    OfflineInspector::check_unused(&directory.join("storage"))?;

    let mut files = Vec::from(STATE_FILES.map(|name| directory.join(name)));
    let audit =
        fs::read_dir(directory.join("audit")).into_iter().flatten().flatten().map(|entry| entry.path());
    files.extend(audit.filter(|file| file.extension().is_some_and(|extension| extension == "jsonl")));
    for file in files {
        encryption.encrypt_lines(&file).with_context(|| format!("cannot encrypt {}", file.display()))?;
    }

    for entry in fs::read_dir(directory)? {
        let entry = entry?;
        if entry.file_name().to_string_lossy().starts_with(TEMPORARY) && entry.file_type()?.is_file() {
            remove(&entry.path())?;
        }
    }
    remove(&directory.join("archive-cache"))
}
