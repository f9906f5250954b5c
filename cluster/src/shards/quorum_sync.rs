//! Checks that a quorum of a shard's replicas has the same samples, before downsampling or an upload.
//!
//! Every acknowledged sample is on a quorum. So a node that has all samples of some quorum has every acknowledged one, also while a minority
//! of the replicas is down. A replica does not count within its missing ranges.

use std::collections::BTreeSet;
use std::ops::Range;
use std::sync::mpsc::{self, RecvTimeoutError};
use std::sync::{Arc, Weak};
use std::time::Duration;

use anyhow::{Context as _, bail, ensure};
use futures::future::BoxFuture;
use saturn_model::{ShardId, TimestampMs, WINDOW_MS};
use saturn_ring::{ALL_TIME, NodeId, ShardRecord, TimeRanges};
use saturn_storage::ReplicaAgreement;
use tokio::runtime::Handle;

use crate::handle::{Cluster, ClusterInner};
use crate::shards::comparison::catch_up;
use crate::shards::transfer::{DigestScope, windows_of_day};

/// How long the comparison of a day may take.
const COMPARE_TIMEOUT: Duration = Duration::from_secs(600);
/// Time between two checks whether the engine is being closed.
const CHECK_EVERY: Duration = Duration::from_millis(100);
const SEE_MISSING: &str = "see `saturnctl shard missing`";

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

    fn awaits_samples(&self, shard: ShardId, range: Range<i64>) -> bool {
        let Some(inner) = self.cluster.upgrade() else { return true };
        let view = inner.view.borrow();
        // A replica that stays down must not fill the disks of the others.
        inner.healing.is_awaited(shard, &range, |node| view.is_alive(node))
    }
}

/// Progress towards a quorum for some times of a shard of which this node has a replica.
struct QuorumProgress {
    record: ShardRecord,
    times: TimeRanges,
    others: Vec<NodeId>,
    counted: Vec<NodeId>,
}

impl QuorumProgress {
    fn count(&mut self, node: &NodeId) {
        self.counted.push(node.clone());
    }

    fn is_reached(&self) -> bool {
        let ShardRecord { slots, missing, .. } = &self.record;
        let slots: Vec<&NodeId> = slots.iter().filter(|slot| self.counted.contains(slot)).collect();
        let is_covered = |times| missing.uncovered(times, &slots, self.record.quorum()).is_empty();
        slots.len() >= self.record.quorum() && self.times.iter().all(is_covered)
    }

    /// Returns the next node to call, unless the quorum is reached.
    fn next(&mut self) -> Option<NodeId> {
        self.others.pop().filter(|_| !self.is_reached())
    }
}

fn times_of(windows: impl IntoIterator<Item = TimestampMs>) -> TimeRanges {
    windows.into_iter().map(|start| start.0..start.0 + WINDOW_MS).collect()
}

impl Cluster {
    /// Whether this node has lost samples of a shard within these times, and has not fetched them yet.
    pub fn lacks_samples(&self, shard: ShardId, times: &Range<i64>) -> bool {
        self.0.healing.is_awaited(shard, times, |_| false)
    }

    fn quorum_progress(&self, shard: ShardId, times: TimeRanges) -> anyhow::Result<QuorumProgress> {
        let placement = self.leader_client()?.placement.load();
        let record = placement.record(shard).context("the shard does not exist")?.clone();
        ensure!(record.slots.contains(self.id()), "this node has no complete replica of the shard");
        ensure!(
            !times.iter().any(|times| self.lacks_samples(shard, times)),
            "this node lacks samples: {SEE_MISSING}"
        );

        let view = self.0.view.borrow();
        let others = record.holders().filter(|node| *node != self.id() && view.is_alive(node));
        let mut others = Vec::from_iter(others.cloned());
        // The last one is called first.
        others.sort_by_key(|node| self.0.peer_health.is_healthy(node));
        Ok(QuorumProgress { record, times, others, counted: vec![self.id().clone()] })
    }

    /// Succeeds if a quorum with this node has the same samples of a day. Otherwise it copies the missing samples for the next attempt.
    async fn check_day_on_quorum(&self, shard: ShardId, day: TimestampMs) -> anyhow::Result<()> {
        let transfers = self.serving()?.mover.transfers();
        let mut quorum = self.quorum_progress(shard, times_of(windows_of_day(day)))?;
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
        if quorum.is_reached() {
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
    /// replicas since their last repair. It leaves out this node's missing ranges.
    ///
    /// # Errors
    ///
    /// If too few replicas respond.
    pub async fn sync_missed_from_quorum(&self, shard: ShardId, until: TimestampMs) -> anyhow::Result<()> {
        let is_wanted = |start: TimestampMs, was_repaired| {
            let window = start.0..start.0 + WINDOW_MS;
            was_repaired && window.end <= until.0 && !self.lacks_samples(shard, &window)
        };
        self.sync_changed(shard, is_wanted).await
    }

    /// Makes sure that this node's replica of a shard has all acknowledged writes, except those of the returned time
    /// before the call, which is at most `age_max`. Unlike a repair, this needs only a quorum of the replicas.
    ///
    /// # Errors
    ///
    /// If this node has no complete replica, or too few others respond.
    pub async fn catch_up_with_quorum(&self, shard: ShardId, age_max: Duration) -> anyhow::Result<Duration> {
        self.quorum_progress(shard, [ALL_TIME].into())?;

        // A node learns of missed writes from the heartbeats of their coordinator, which a cut link stops as well.
        let silence = self.longest_silence().filter(|silence| *silence <= age_max);
        match silence {
            Some(silence) if !self.is_catching_up() => Ok(silence),
            _ => self.sync_changed(shard, |_, _| true).await.map(|()| Duration::ZERO),
        }
    }

    /// The longest time without a heartbeat from any node that may accept writes, including frontends.
    fn longest_silence(&self) -> Option<Duration> {
        let view = self.0.view.borrow().clone();
        let nodes = view.members.iter().map(|state| &state.member.id);
        self.0.peer_health.longest_silence(nodes.filter(|node| view.is_alive(node)))
    }

    /// Copies from the windows that have changed on other replicas since their last repair. `is_wanted` gets the start
    /// of a window, and whether there has been such a repair.
    async fn sync_changed(
        &self,
        shard: ShardId,
        is_wanted: impl Fn(TimestampMs, bool) -> bool,
    ) -> anyhow::Result<()> {
        let transfers = self.serving()?.mover.transfers();
        let mut quorum = self.quorum_progress(shard, TimeRanges::new())?;
        // A replica cannot list the windows that it lacks, so those without missing ranges are asked first.
        let missing = &quorum.record.missing;
        quorum.others.sort_by_key(|node| !missing.lacks(node, &ALL_TIME));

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
        ensure!(quorum.is_reached(), "too few replicas responded");
        if changed.is_empty() {
            Ok(())
        } else {
            self.sync_windows(shard, changed.into_iter().collect()).await
        }
    }

    #[inline(never)]
    fn sync_windows(&self, shard: ShardId, starts: Vec<TimestampMs>) -> BoxFuture<'_, anyhow::Result<()>> {
        Box::pin(async move {
            let transfers = self.serving()?.mover.transfers();
            let mut quorum = self.quorum_progress(shard, times_of(starts.iter().copied()))?;
            let scope = DigestScope { starts, ..DigestScope::all() };
            let mut last_error =
                anyhow::anyhow!("the other replicas are down or lack samples: {SEE_MISSING}");
            while let Some(node) = quorum.next() {
                match catch_up(&transfers, (shard, quorum.record.epoch), &node, &scope).await {
                    Ok(difference) if !difference.is_incomplete => quorum.count(&node),
                    Ok(_) => {
                        last_error = anyhow::anyhow!("the disk of {node} lost data and is being repaired")
                    }
                    Err(error) => last_error = error,
                }
            }
            if quorum.is_reached() {
                Ok(())
            } else {
                Err(last_error.context("cannot compare with a quorum of the replicas"))
            }
        })
    }
}
