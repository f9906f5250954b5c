//! Versioned documents that users edit: rule groups, Alertmanager configurations and dashboards.
//!
//! ```text
//! desk/TENANT/PATH           the current version
//! past/TENANT/PATH/VERSION   an earlier version
//! ```

use bytes::Bytes;
use saturn_model::{TenantId, TimestampMs};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use crate::services::calls::{Rejection, Reply, encode_json};
use crate::services::store::{ShardStore, StoreError, put, remove};

/// Number of earlier versions that are kept of a document.
const VERSIONS_KEPT_MAX: usize = 20;
/// Size of all entries of a shard above which users cannot store more documents. A new member of the Raft
/// group receives all entries in one message of at most 64 MiB, and the rest is reserved for alerts.
const SHARD_BYTES_MAX: usize = 24 << 20;

/// One version of a document.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Document {
    /// The version number.
    pub version: u64,
    /// The time of the change.
    pub at: TimestampMs,
    /// The author of the change.
    pub by: String,
    /// `None` if this version is a deletion.
    pub text: Option<String>,
}

/// The reason why a request about documents failed.
#[derive(Debug, thiserror::Error)]
pub enum RequestError {
    /// The request is invalid, or exceeds a limit.
    #[error(transparent)]
    Rejected(#[from] Rejection),
    /// The store failed. The request may have taken effect.
    #[error(transparent)]
    Store(#[from] StoreError),
}

impl RequestError {
    /// Rejects a request with an HTTP status.
    pub fn rejected(status: u16, message: impl Into<String>) -> Self {
        Self::Rejected(Rejection { status, message: message.into() })
    }
}

/// Encodes the outcome of a request as a [`Reply`].
///
/// # Errors
///
/// If the store failed, so that the caller retries.
pub fn encode_reply<T: Serialize>(outcome: Result<T, RequestError>) -> Result<Bytes, StoreError> {
    match outcome {
        Ok(value) => Ok(encode_json(&Reply(Ok(value)))),
        Err(RequestError::Rejected(rejection)) => Ok(encode_json(&Reply::<T>(Err(rejection)))),
        Err(RequestError::Store(error)) => Err(error),
    }
}

/// The documents of one tenant. Callers must not change the same document concurrently.
#[derive(Clone, Copy)]
pub struct Documents<'a> {
    /// The store of the tenant's shard.
    pub store: &'a ShardStore,
    /// The tenant.
    pub tenant: &'a TenantId,
}

impl Documents<'_> {
    /// Returns the current values whose paths start with `prefix`, including deletions.
    ///
    /// # Errors
    ///
    /// If they cannot be read.
    pub fn current<T: DeserializeOwned>(self, prefix: &str) -> Result<Vec<T>, StoreError> {
        self.store.values(&format!("desk/{}/{prefix}", self.tenant))
    }

    /// Returns the earlier versions of a document, newest first.
    ///
    /// # Errors
    ///
    /// If they cannot be read.
    pub fn history(self, path: &str) -> Result<Vec<Document>, StoreError> {
        Ok(self.store.values(&self.history_prefix(path))?.into_iter().rev().collect())
    }

    /// Checks that the shard has room for another document.
    ///
    /// # Errors
    ///
    /// If it is full.
    pub fn check_space(self) -> Result<(), RequestError> {
        let bytes: usize = self.store.scan("")?.iter().map(|(key, value)| key.len() + value.len()).sum();
        if bytes <= SHARD_BYTES_MAX {
            return Ok(());
        }
        Err(RequestError::rejected(
            400,
            format!(
                "the tenant's shard holds {} MiB of rules, dashboards and alerts, over the limit of {} MiB: \
                 delete unused rules or dashboards",
                bytes >> 20,
                SHARD_BYTES_MAX >> 20
            ),
        ))
    }

    /// Stores `value` as the current version, and moves the `replaced` one to the history.
    ///
    /// # Errors
    ///
    /// If the write fails.
    pub async fn replace(
        self,
        path: &str,
        value: &(impl Serialize + Sync),
        replaced: Option<&Document>,
    ) -> Result<(), StoreError> {
        let mut entries = Vec::new();
        if let Some(replaced) = replaced {
            let prefix = self.history_prefix(path);
            let history = self.store.scan(&prefix)?;
            let excess = (history.len() + 1).saturating_sub(VERSIONS_KEPT_MAX);
            entries.extend(history.into_iter().take(excess).map(|(key, _)| remove(key)));
            entries.push(put(format!("{prefix}{:010}", replaced.version), replaced));
        }
        entries.push(put(format!("desk/{}/{path}", self.tenant), value));
        self.store.commit(entries).await
    }

    fn history_prefix(self, path: &str) -> String {
        format!("past/{}/{path}/", self.tenant)
    }
}
