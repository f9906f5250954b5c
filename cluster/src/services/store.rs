//! The key-value store of a shard that this node leads. Values are JSON, and keys are readable paths.

use percent_encoding::{AsciiSet, CONTROLS, percent_decode_str, utf8_percent_encode};
use saturn_model::{Limits, ShardId, TenantId};
use serde::Serialize;
use serde::de::DeserializeOwned;
use tokio::sync::watch;

use super::quota::OverQuota;
use crate::handle::{Cluster, ClusterError};
use crate::metadata::raft::{Leadership, StoreEntry};
use crate::runtime::tasks::until_true;
use crate::services::requests::ServiceError;

/// Maximum size of one Raft entry. Larger commits are split.
const BATCH_BYTES_MAX: usize = 1 << 20;
/// The characters that are escaped in a key segment.
const ESCAPED: &AsciiSet = &CONTROLS.add(b'/').add(b'%');

/// The reason why a shard store cannot be read or written.
#[derive(Debug, thiserror::Error)]
pub enum StoreError {
    /// The shard's Raft group is unavailable, or another node leads it.
    #[error(transparent)]
    Cluster(#[from] ClusterError),
    /// A value cannot be decoded.
    #[error("cannot read the stored entry {key}: {reason}")]
    InvalidEntry {
        /// The key of the entry.
        key: String,
        /// The decoding error.
        reason: serde_json::Error,
    },
}

impl From<StoreError> for ServiceError {
    fn from(error: StoreError) -> Self {
        Self::unavailable(error)
    }
}

/// The entries of a shard, for one term of this node's leadership of its Raft group.
pub struct ShardStore {
    cluster: Cluster,
    leadership: Leadership,
    /// Set when a write fails. This node then does not know what is stored, or is no longer the leader.
    is_stale: watch::Sender<bool>,
}

impl ShardStore {
    /// Opens the store once this node has applied everything that earlier leaders committed.
    ///
    /// # Errors
    ///
    /// If this node is not the leader, or no majority confirms it.
    pub async fn open(cluster: Cluster, leadership: Leadership) -> Result<Self, StoreError> {
        cluster.confirm_leadership(leadership).await?;
        Ok(Self { cluster, leadership, is_stale: watch::Sender::new(false) })
    }

    /// Opens this node's replica for reading, if it has one and the shard has no quorum. Also returns the
    /// warning for the user.
    pub fn without_quorum(cluster: &Cluster, shard: ShardId) -> Option<(Self, String)> {
        let leadership = cluster.read_only_access(shard)?;
        let warning = format!("shard {shard} has no quorum: the response may lack the latest changes");
        Some((Self { cluster: cluster.clone(), leadership, is_stale: watch::Sender::new(false) }, warning))
    }

    /// The shard of this store.
    pub fn shard(&self) -> ShardId {
        self.leadership.shard
    }

    /// Waits until a write has failed. State in memory must then be loaded again.
    pub async fn until_stale(&self) {
        until_true(self.is_stale.subscribe()).await;
    }

    /// Ends the wait of [`Self::until_stale`].
    pub fn mark_stale(&self) {
        self.is_stale.send_replace(true);
    }

    /// Returns the entries whose keys start with `prefix`.
    ///
    /// # Errors
    ///
    /// If they cannot be read.
    pub fn scan(&self, prefix: &str) -> Result<Vec<(String, Vec<u8>)>, StoreError> {
        let entries = self.cluster.read_entries(self.shard(), prefix)?.into_iter();
        Ok(entries.map(|(key, value)| (String::from_utf8_lossy_owned(key), value)).collect())
    }

    /// Returns the decoded values of the entries whose keys start with `prefix`.
    ///
    /// # Errors
    ///
    /// If they cannot be read, or one is not a `T`.
    pub fn values<T: DeserializeOwned>(&self, prefix: &str) -> Result<Vec<T>, StoreError> {
        self.scan(prefix)?.iter().map(|(key, value)| read(key, value)).collect()
    }

    /// Checks that this node still leads the shard.
    ///
    /// # Errors
    ///
    /// If it does not, or no majority confirms it.
    pub async fn confirm(&self) -> Result<(), StoreError> {
        Ok(self.cluster.confirm_leadership(self.leadership).await?)
    }

    /// The limits of a tenant.
    ///
    /// # Errors
    ///
    /// If this node has not joined a cluster yet.
    pub fn limits(&self, tenant: &TenantId) -> Result<Limits, StoreError> {
        Ok(self.cluster.leader_client()?.placement.load().tenants.limits(tenant))
    }

    /// Checks that all members can read entries of a metadata version.
    ///
    /// # Errors
    ///
    /// With a message that begins with `what`, during an upgrade.
    pub fn require_version(&self, version: u32, what: &str) -> Result<(), ClusterError> {
        self.cluster.require_version(version, what)
    }

    /// Whether a tenant's deletion is in progress. Its new entries are dropped.
    pub fn is_deleting(&self, tenant: &TenantId) -> bool {
        self.cluster.is_deleting(tenant)
    }

    /// See [`Cluster::check_quota`].
    ///
    /// # Errors
    ///
    /// The outer error: if the stored entries cannot be read.
    pub fn check_quota(
        &self,
        tenant: &TenantId,
        limits: &Limits,
        entries: &[StoreEntry],
    ) -> Result<Result<(), OverQuota>, StoreError> {
        Ok(self.cluster.check_quota(self.leadership, tenant, limits, entries)?)
    }

    /// Writes entries.
    ///
    /// # Errors
    ///
    /// If a write fails. It may still have taken effect, so the store becomes stale.
    pub async fn commit(&self, entries: Vec<StoreEntry>) -> Result<(), StoreError> {
        let mut batch = Vec::new();
        let mut bytes = 0;
        for entry in entries {
            bytes += entry.bytes();
            batch.push(entry);
            if bytes > BATCH_BYTES_MAX {
                self.write(std::mem::take(&mut batch)).await?;
                bytes = 0;
            }
        }
        if batch.is_empty() { Ok(()) } else { self.write(batch).await }
    }

    async fn write(&self, entries: Vec<StoreEntry>) -> Result<(), StoreError> {
        let written = self.cluster.write_entries(self.leadership, entries).await;
        Ok(written.inspect_err(|_| self.mark_stale())?)
    }
}

/// Joins segments into a key.
pub fn key<const N: usize>(parts: [&str; N]) -> String {
    parts.map(|part| utf8_percent_encode(part, ESCAPED).to_string()).join("/")
}

/// Splits a key into its segments.
pub fn parts(key: &str) -> Vec<String> {
    key.split('/').map(|part| percent_decode_str(part).decode_utf8_lossy().into_owned()).collect()
}

/// An entry that stores a value as JSON.
pub fn put(key: String, value: &impl Serialize) -> StoreEntry {
    let value = serde_json::to_vec(value).expect("stored values have string keys");
    StoreEntry { key: key.into(), value: Some(value) }
}

/// An entry that removes a key.
pub fn remove(key: impl Into<Vec<u8>>) -> StoreEntry {
    StoreEntry { key: key.into(), value: None }
}

/// Decodes the value of an entry.
///
/// # Errors
///
/// If it is not a `T`.
pub fn read<T: DeserializeOwned>(key: &str, value: &[u8]) -> Result<T, StoreError> {
    serde_json::from_slice(value).map_err(|reason| StoreError::InvalidEntry { key: key.to_owned(), reason })
}
