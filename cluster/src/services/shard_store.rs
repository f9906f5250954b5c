//! Key-value store of a shard that this node leads.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use saturn_alerting::Alerting;

use crate::{Cluster, ClusterError, Leadership, StoreEntry};



/// Maximum size of one Raft entry. Larger commits are split.
const BATCH_BYTES_MAX: usize = 1 << 20;

/// Size of all entries above which users cannot store more documents. Messages between nodes are limited to
/// 64 MiB, and the rest is reserved for alerts.
const DOCUMENTS_BYTES_MAX: usize = 24 << 20;

/// The entries of a shard, for one term of this node's leadership of its Raft group.
pub(super) struct ShardStore {
    pub(super) alerting: Arc<Alerting>,
    cluster: Cluster,
    pub(super) lead: Leadership,
    /// Set when a write fails. This node then does not know what is stored, or is no longer the leader.
    is_stale: AtomicBool,
    /// For how long rules were evaluated, in microseconds.
    worked: AtomicU64,
}

impl ShardStore {
    pub(super) fn new(alerting: Arc<Alerting>, cluster: Cluster, lead: Leadership) -> Self {
        Self { alerting, cluster, lead, is_stale: AtomicBool::new(false), worked: AtomicU64::new(0) }
    }

    /// Rules were evaluated for so long.
    pub(super) fn has_worked(&self, time: Duration) {
        self.worked.fetch_add(u64::try_from(time.as_micros()).unwrap_or(u64::MAX), Ordering::Relaxed);
    }

    /// The seconds for which rules were evaluated since the last call.
    pub(super) fn take_worked(&self) -> f64 {
        self.worked.swap(0, Ordering::Relaxed) as f64 / 1e6
    }

    /// Whether the shard must be loaded again.
    pub(super) fn is_stale(&self) -> bool {
        self.is_stale.load(Ordering::Acquire)
    }

    /// The entries whose keys start with a prefix.
    pub(super) fn scan(&self, prefix: &str) -> Result<Vec<(String, Vec<u8>)>, String> {
        let entries =
            self.cluster.read_entries(self.lead.shard, prefix).map_err(|error| error.to_string())?;
        Ok(entries
            .into_iter()
            .map(|(key, value)| (String::from_utf8_lossy(&key).into_owned(), value))
            .collect())
    }

    /// The error message if no more documents can be stored. The limit exists because a new member of the
    /// Raft group receives all entries in one message.
    pub(super) fn is_full(&self) -> Result<Option<String>, String> {
        let bytes: usize = self.scan("")?.iter().map(|(key, value)| key.len() + value.len()).sum();
        Ok((bytes > DOCUMENTS_BYTES_MAX).then(|| {
            format!(
                "the shard of this tenant holds {} MiB of rules, dashboards and alerts, over the limit of {} MiB: delete some",
                bytes >> 20,
                DOCUMENTS_BYTES_MAX >> 20
            )
        }))
    }

    /// Succeeds if this node still leads the shard.
    pub(super) async fn confirm(&self) -> Result<(), ClusterError> {
        self.cluster.confirm_leadership(self.lead).await
    }

    /// Writes entries. After an error it is unknown whether they were written, so the store becomes stale and
    /// is loaded again.
    pub(super) async fn commit(&self, entries: Vec<StoreEntry>) -> Result<(), String> {
        let mut batch = Vec::new();
        let mut bytes = 0;
        for entry in entries {
            bytes += entry.key.len() + entry.value.as_ref().map_or(0, Vec::len);
            batch.push(entry);
            if bytes > BATCH_BYTES_MAX {
                self.write(std::mem::take(&mut batch)).await?;
                bytes = 0;
            }
        }
        if batch.is_empty() { Ok(()) } else { self.write(batch).await }
    }

    async fn write(&self, entries: Vec<StoreEntry>) -> Result<(), String> {
        let written = self.cluster.write_entries(self.lead, entries).await;
        written.map_err(|error| {
            self.is_stale.store(true, Ordering::Release);
            error.to_string()
        })
    }
}
