//! Checks that a quorum of a shard's replicas has the same samples, before downsampling or an upload.
//!
//! Every acknowledged sample is on a quorum. So a node that has all samples of some quorum has every acknowledged one, also while a minority
//! of the replicas is down.

use std::collections::BTreeSet;
use std::sync::mpsc::{self, RecvTimeoutError};
use std::sync::{Arc, Weak};
use std::time::Duration;

use anyhow::{Context as _, bail, ensure};
use futures::future::BoxFuture;
use saturn_model::{ShardId, TimestampMs, WINDOW_MS};
use saturn_ring::{NodeId, ShardRecord};
use saturn_storage::ReplicaAgreement;
use tokio::runtime::Handle;

use crate::handle::{Cluster, ClusterInner};
use crate::shards::comparison::catch_up;
use crate::shards::transfer::{DigestScope, windows_of_day};

/// How long the comparison of a day may take.
const COMPARE_TIMEOUT: Duration = Duration::from_secs(600);
/// Time between two checks whether the engine is being closed.
const CHECK_EVERY: Duration = Duration::from_millis(100);

/// Lets the storage engine compare a day with the other replicas. It holds a weak reference, because the
/// cluster owns the engine.
#[derive(Debug)]
pub(crate) struct QuorumChecker {
    cluster: Weak<ClusterInner>,
    runtime: Handle,
}

impl QuorumChecker {
    pub(crate) fn new(inner: &Arc<ClusterInner>, runtime: &Handle) -> Self {
        Self { cluster: Arc::downgrade(inner), runtime: runtime.clone() }
    }
}

impl ReplicaAgreement for QuorumChecker {
    fn agree(&self, shard: ShardId, day: TimestampMs, is_stopping: &dyn Fn() -> bool) -> bool {
        let (inner, (sender, receiver)) = (Weak::clone(&self.cluster), mpsc::channel());
        let task = self.runtime.spawn(async move {
            let Some(cluster) = inner.upgrade().map(Cluster) else { return };
            let agreed = tokio::time::timeout(COMPARE_TIMEOUT, cluster.check_day_on_quorum(shard, day)).await;
            let agreed = agreed.context("the comparison timed out").flatten();
            if let Err(error) = &agreed {
                tracing::debug!(%shard, day = day.0, error = format!("{error:#}"), "a day is not downsampled yet");
            }
            _ = sender.send(agreed.is_ok());
        });
        loop {
            match receiver.recv_timeout(CHECK_EVERY) {
                Err(RecvTimeoutError::Timeout) if !is_stopping() => {}
                received => {
                    task.abort();
                    return received.unwrap_or(false);
                }
            }
        }
    }
}

/// Progress towards a quorum for a shard of which this node has a complete replica.
struct QuorumProgress {
    record: ShardRecord,
    others: Vec<NodeId>,
    /// The slots that are still needed.
    missing: usize,
}

impl QuorumProgress {
    fn count(&mut self, node: &NodeId) {
        self.missing =
            self.missing.saturating_sub(self.record.slots.iter().filter(|slot| *slot == node).count());
    }

    /// Returns the next node to call, unless the quorum is reached.
    fn next(&mut self) -> Option<NodeId> {
        self.others.pop().filter(|_| self.missing > 0)
    }
}

impl Cluster {
    fn quorum_progress(&self, shard: ShardId) -> anyhow::Result<QuorumProgress> {
        let placement = self.leader_client()?.placement.load();
        let record = placement.record(shard).context("the shard does not exist")?.clone();
        ensure!(record.slots.contains(self.id()), "this node has no complete replica of the shard");
        ensure!(!self.0.lost_shards.contains(shard), "this node's disk lost data and is being repaired");
        let view = self.0.view.borrow();
        let others =
            record.holders().filter(|node| *node != self.id() && view.is_alive(node)).cloned().collect();
        let mut quorum = QuorumProgress { missing: record.quorum(), record, others };
        quorum.count(self.id());
        Ok(quorum)
    }

    /// Succeeds if a quorum with this node has the same samples of a day. Otherwise it copies the missing samples for the next attempt.
    async fn check_day_on_quorum(&self, shard: ShardId, day: TimestampMs) -> anyhow::Result<()> {
        let (transfers, mut quorum) = (self.serving()?.mover.transfers(), self.quorum_progress(shard)?);
        let wanted = DigestScope::only_days(vec![day]);
        let mut has_differed = false;
        while let Some(node) = quorum.next() {
            let own = transfers.local_days(shard, &wanted).await?;
            let Ok(theirs) = transfers.remote_digests((shard, quorum.record.epoch), &node, &wanted).await
            else {
                continue;
            };
            match theirs.days.get(&day).zip(own.get(&day)).filter(|_| !theirs.is_incomplete) {
                Some((theirs, own)) if own.matches(theirs) => quorum.count(&node),
                Some(_) => has_differed = true,
                None => {}
            }
        }
        if quorum.missing == 0 {
            return Ok(());
        }
        ensure!(has_differed, "too few replicas responded");
        self.sync_windows(shard, windows_of_day(day).collect()).await?;
        bail!("the replicas differ")
    }

    /// Copies the samples of some whole 2 h windows that this node lacks from a quorum of the shard's
    /// replicas.
    ///
    /// # Errors
    ///
    /// If too few replicas respond.
    pub async fn sync_from_quorum(
        &self,
        shard: ShardId,
        (start, end): (TimestampMs, TimestampMs),
    ) -> anyhow::Result<()> {
        let windows =
            (0..(end.0 - start.0) / WINDOW_MS).map(|window| TimestampMs(start.0 + window * WINDOW_MS));
        self.sync_windows(shard, windows.collect()).await
    }

    /// Whether this node may have missed writes.
    pub fn is_catching_up(&self) -> bool {
        self.0.peer_health.catch_up().since_ms().is_some()
    }

    /// Like [`Cluster::sync_from_quorum`], for the windows that end before `until` and have changed on other
    /// replicas since their last repair.
    ///
    /// # Errors
    ///
    /// If too few replicas respond.
    pub async fn sync_missed_from_quorum(&self, shard: ShardId, until: TimestampMs) -> anyhow::Result<()> {
        self.sync_changed(shard, |start, was_repaired| was_repaired && start.0 + WINDOW_MS <= until.0).await
    }

    /// Makes sure that this node's replica of a shard has all writes that it is known to have missed. Unlike a
    /// repair, this needs only a quorum of the replicas.
    ///
    /// # Errors
    ///
    /// If this node has no complete replica, or too few others respond.
    pub async fn catch_up_with_quorum(&self, shard: ShardId) -> anyhow::Result<()> {
        self.quorum_progress(shard)?;
        if self.is_catching_up() { self.sync_changed(shard, |_, _| true).await } else { Ok(()) }
    }

    /// Copies from the windows that have changed on other replicas since their last repair. `is_wanted` gets the start
    /// of a window, and whether there has been such a repair.
    async fn sync_changed(
        &self,
        shard: ShardId,
        is_wanted: impl Fn(TimestampMs, bool) -> bool,
    ) -> anyhow::Result<()> {
        let (transfers, mut quorum) = (self.serving()?.mover.transfers(), self.quorum_progress(shard)?);
        let mut changed = BTreeSet::new();
        while let Some(node) = quorum.next() {
            let since = self.0.markers.get(shard, &node);
            if let Ok(theirs) =
                transfers.remote_windows((shard, quorum.record.epoch), &node, since.unwrap_or(0)).await
            {
                changed.extend(theirs.changed.into_iter().filter(|start| is_wanted(*start, since.is_some())));
                quorum.count(&node);
            }
        }
        ensure!(quorum.missing == 0, "too few replicas responded");
        if changed.is_empty() {
            Ok(())
        } else {
            self.sync_windows(shard, changed.into_iter().collect()).await
        }
    }

    #[inline(never)]
    fn sync_windows(&self, shard: ShardId, starts: Vec<TimestampMs>) -> BoxFuture<'_, anyhow::Result<()>> {
        Box::pin(async move {
            let (transfers, mut quorum) = (self.serving()?.mover.transfers(), self.quorum_progress(shard)?);
            if quorum.missing == 0 {
                return Ok(());
            }
            let scope = DigestScope { starts, ..DigestScope::all() };
            let mut last_error = anyhow::anyhow!("the other replicas are down");
            while let Some(node) = quorum.next() {
                match catch_up(&transfers, (shard, quorum.record.epoch), &node, &scope).await {
                    Ok(difference) if !difference.is_incomplete => quorum.count(&node),
                    Ok(_) => {
                        last_error = anyhow::anyhow!("the disk of {node} lost data and is being repaired")
                    }
                    Err(error) => last_error = error,
                }
            }
            if quorum.missing == 0 {
                Ok(())
            } else {
                Err(last_error.context("cannot compare with a quorum of the replicas"))
            }
        })
    }
}
