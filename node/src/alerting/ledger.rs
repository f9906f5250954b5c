//! Key-value store of a shard that this node leads.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use saturn_cluster::{Cluster, Lead, Refusal, Row};

use super::Alerting;

/// Maximum size of one Raft entry. Larger commits are split.
const WRITTEN_BYTES_MAX: usize = 1 << 20;

/// Size of all entries above which users cannot store more documents. Messages between nodes are limited to
/// 64 MiB, and the rest is reserved for alerts.
const TEXTS_BYTES_MAX: usize = 24 << 20;

/// The entries of a shard, for one term of this node's leadership of its Raft group.
pub(super) struct Ledger {
    pub(super) alerting: Arc<Alerting>,
    cluster: Cluster,
    pub(super) lead: Lead,
    /// Set when a write fails. This node then does not know what is stored, or is no longer the leader.
    is_over: AtomicBool,
    /// For how long rules were evaluated, in microseconds.
    worked: AtomicU64,
}

impl Ledger {
    pub(super) fn new(alerting: Arc<Alerting>, cluster: Cluster, lead: Lead) -> Self {
        Self { alerting, cluster, lead, is_over: AtomicBool::new(false), worked: AtomicU64::new(0) }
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
    pub(super) fn is_over(&self) -> bool {
        self.is_over.load(Ordering::Acquire)
    }

    /// The entries whose keys start with a prefix.
    pub(super) fn rows(&self, prefix: &str) -> Result<Vec<(String, Vec<u8>)>, String> {
        let rows = self.cluster.rows(self.lead.shard, prefix).map_err(|refusal| refusal.to_string())?;
        Ok(rows.into_iter().map(|(key, value)| (String::from_utf8_lossy(&key).into_owned(), value)).collect())
    }

    /// The error message if no more documents can be stored. The limit exists because a new member of the
    /// Raft group receives all entries in one message.
    pub(super) fn is_full(&self) -> Result<Option<String>, String> {
        let bytes: usize = self.rows("")?.iter().map(|(key, value)| key.len() + value.len()).sum();
        Ok((bytes > TEXTS_BYTES_MAX).then(|| {
            format!(
                "the shard of this tenant holds {} MiB of rules, dashboards and alerts, over the limit of {} MiB: delete some",
                bytes >> 20,
                TEXTS_BYTES_MAX >> 20
            )
        }))
    }

    /// Succeeds if this node still leads the shard.
    pub(super) async fn confirm(&self) -> Result<(), Refusal> {
        self.cluster.confirm(self.lead).await
    }

    /// Writes entries. After an error it is unknown whether they were written, so the store becomes stale and
    /// is loaded again.
    pub(super) async fn commit(&self, rows: Vec<Row>) -> Result<(), String> {
        let mut part = Vec::new();
        let mut bytes = 0;
        for row in rows {
            bytes += row.key.len() + row.value.as_ref().map_or(0, Vec::len);
            part.push(row);
            if bytes > WRITTEN_BYTES_MAX {
                self.write(std::mem::take(&mut part)).await?;
                bytes = 0;
            }
        }
        if part.is_empty() { Ok(()) } else { self.write(part).await }
    }

    async fn write(&self, rows: Vec<Row>) -> Result<(), String> {
        let written = self.cluster.write_rows(self.lead, rows).await;
        written.map_err(|refusal| {
            self.is_over.store(true, Ordering::Release);
            refusal.to_string()
        })
    }
}
