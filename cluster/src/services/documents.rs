//! Versioned documents that users edit: rule groups, Alertmanager configurations and dashboards.
//!
//! ```text
//! desk/TENANT/PATH           the current version
//! past/TENANT/PATH/VERSION   an earlier version
//! ```

use bytes::Bytes;
use saturn_model::work::OverWork;
use saturn_model::{TenantId, TimestampMs, shorten_message};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use super::quota::OverQuota;
use crate::metadata::raft::Rejection;
use crate::services::calls::{Reply, encode_json};
use crate::services::families::{Backup, EntryKind, KeyFamily, Quota, Standby, family};
use crate::services::requests::ServiceError;
use crate::services::store::{ShardStore, StoreError, put, remove};

/// The start of the keys of all tenants' current documents.
pub const KEY_PREFIX: &str = "desk/";
/// The earlier versions of all documents.
pub const VERSIONS: KeyFamily =
    family("past/TENANT/**", Quota::Of(EntryKind::Versions), Backup::OnChange, Standby::Local);
/// Number of earlier versions that are kept of a document.
const VERSIONS_KEPT_MAX: usize = 20;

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
        Self::Rejected(Rejection { status, message: shorten_message(message.into()) })
    }
}

impl From<OverWork> for RequestError {
    fn from(error: OverWork) -> Self {
        Self::rejected(if error.setting().is_some() { 422 } else { 503 }, error.to_string())
    }
}

impl From<OverQuota> for RequestError {
    fn from(error: OverQuota) -> Self {
        Self::rejected(400, error.to_string())
    }
}

impl From<RequestError> for ServiceError {
    fn from(error: RequestError) -> Self {
        match error {
            RequestError::Rejected(rejection) => rejection.into(),
            RequestError::Store(error) => error.into(),
        }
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

/// The start of the keys of a tenant's current documents.
pub fn key_prefix(tenant: &TenantId) -> String {
    format!("{KEY_PREFIX}{tenant}/")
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
        self.store.values(&(key_prefix(self.tenant) + prefix))
    }

    /// Returns the earlier versions of a document, newest first.
    ///
    /// # Errors
    ///
    /// If they cannot be read.
    pub fn history(self, path: &str) -> Result<Vec<Document>, StoreError> {
        Ok(self.store.values(&self.history_prefix(path))?.into_iter().rev().collect())
    }

    /// Stores `value`, which contains the document `new`, as the current version, and moves the `replaced`
    /// one to the history.
    ///
    /// # Errors
    ///
    /// If the tenant has no room for the document, or the write fails. A deletion needs no room.
    pub async fn replace(
        self,
        path: &str,
        value: &(impl Serialize + Sync),
        new: &Document,
        replaced: Option<&Document>,
    ) -> Result<(), RequestError> {
        let mut entries = Vec::new();
        if let Some(replaced) = replaced {
            let prefix = self.history_prefix(path);
            let history = self.store.scan(&prefix)?;
            let excess = (history.len() + 1).saturating_sub(VERSIONS_KEPT_MAX);
            entries.extend(history.into_iter().take(excess).map(|(key, _)| remove(key)));
            entries.push(put(format!("{prefix}{:010}", replaced.version), replaced));
        }
        entries.push(put(key_prefix(self.tenant) + path, value));
        if new.text.is_some() {
            if self.store.is_deleting(self.tenant) {
                return Err(RequestError::rejected(409, format!("tenant {} is being deleted", self.tenant)));
            }
            self.store.check_quota(self.tenant, &self.store.limits(self.tenant)?, &entries)??;
        }
        Ok(self.store.commit(entries).await?)
    }

    fn history_prefix(self, path: &str) -> String {
        format!("past/{}/{path}/", self.tenant)
    }
}
