//! Keeps the issuers' public keys in the data directory, so that a node that starts while an issuer is down accepts its
//! tokens.

use std::collections::BTreeMap;
use std::path::PathBuf;

use saturn_cluster::{DataDir, replace_file};
use saturn_encryption::Encryption;

use super::jwt::Published;

/// The published documents by [their source](super::jwt::Issuer::key_source).
pub(super) type PublishedKeys = BTreeMap<String, Published>;

/// The file with the keys. It is a cache: a missing or damaged one is ignored.
pub(super) struct StoredKeys {
    path: PathBuf,
    encryption: Encryption,
    /// The content that this process has written.
    written: PublishedKeys,
}

impl StoredKeys {
    pub(super) fn new(data: &DataDir) -> Self {
        Self {
            path: data.issuer_keys_path(),
            encryption: data.encryption.clone(),
            written: PublishedKeys::new(),
        }
    }

    pub(super) fn read(&self) -> Option<PublishedKeys> {
        let stored = std::fs::read(&self.path).ok()?;
        serde_json::from_slice(&self.encryption.decode_line(&self.path, &stored)?).ok()
    }

    /// Writes the keys if they have changed. After a failure, the next call tries again.
    pub(super) async fn write(&mut self, keys: PublishedKeys) {
        if keys == self.written {
            return;
        }

        let path = self.path.clone();
        let line = self.encryption.encode_line(&path, serde_json::to_vec(&keys).expect("keys are JSON"));
        match tokio::task::spawn_blocking(move || replace_file(&path, &line?)).await {
            Ok(Ok(())) => self.written = keys,
            failed => tracing::debug!(?failed, "cannot store the keys of token issuers"),
        }
    }
}
