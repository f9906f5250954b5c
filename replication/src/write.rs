//! The write path: sends every batch to all replicas of its shard, and completes when a quorum has stored it.
//!
//! One task per replica sends all its batches in one request, resends those that need labels or that met an
//! older record, and reports their outcomes. The request's own task counts the reports ([`QuorumTracker`]).
//! If a shard's record turns out to be outdated, the shard is restarted under the newer one: acknowledgements
//! under different epochs are never added up.
//!
//! If a replica reports that its own clients wait too long, the write briefly waits for it as well, so that
//! the clients of faster nodes do not write more than it can follow.
//!
//! When the request has completed, or its caller is gone, the remaining tasks have
//! [`crate::CoordinatorSettings::background_timeout`] left, within a budget of bytes per replica.

use std::collections::BTreeMap;
use std::sync::Arc;

use saturn_model::{ShardBatch, ShardId, format_duration};
use saturn_ring::{Epoch, NodeId, ShardRecord};
use tokio::sync::{mpsc, watch};
use tokio::time::Instant;
use tracing::Instrument as _;

use crate::context::CoordinatorContext;
use crate::metrics::{AppendErrorKind, BackgroundDrop, WriteOutcome};
use crate::quorum::{QuorumState, QuorumTracker};
use crate::reads::progress::RESTARTS_MAX;
use crate::{
    AppendRequest, BatchReply, FencedBatch, LabelSource, MissingShard, PeerError, Peers, RejectedNewSeries,
    ShardWrite, WriteError,
};

/// Reports that may wait for the request's own task.
const REPORTS_QUEUED_MAX: usize = 64;

/// The outcomes of several batches on one replica. They are reported together, because a request has a batch
/// for each shard and each report wakes its task.
struct ReplicaReport {
    node: NodeId,
    batches: Vec<BatchResult>,
}

/// The outcome of one shard's batch on one replica.
struct BatchResult {
    /// Index of the shard in the request.
    index: usize,
    epoch: Epoch,
    outcome: BatchOutcome,
}

enum BatchOutcome {
    Stored,
    /// Stored, except for new series that exceed a limit.
    Rejected(RejectedNewSeries),
    Stale(ShardRecord),
    Failed(String),
}

/// One batch on its way to one replica.
struct PendingBatch {
    /// Index of the shard in the request.
    index: usize,
    epoch: Epoch,
    batch: Arc<ShardBatch>,
    /// Whether `batch` is the part of the original that carries labels.
    labelled: bool,
    /// Whether the replica was sent this node's placement.
    pushed: bool,
}

impl PendingBatch {
    fn result(&self, outcome: BatchOutcome) -> BatchResult {
        BatchResult { index: self.index, epoch: self.epoch, outcome }
    }
}

/// State shared by all tasks of one write.
struct WriteContext<P> {
    core: Arc<CoordinatorContext<P>>,
    shards: Arc<[ShardWrite]>,
    labels: Arc<dyn LabelSource>,
    reports: mpsc::Sender<ReplicaReport>,
    /// Closes when the write has completed or was abandoned.
    completed: watch::Receiver<()>,
}

impl<P> Clone for WriteContext<P> {
    fn clone(&self) -> Self {
        Self {
            core: Arc::clone(&self.core),
            shards: Arc::clone(&self.shards),
            labels: Arc::clone(&self.labels),
            reports: self.reports.clone(),
            completed: self.completed.clone(),
        }
    }
}

/// Implements [`crate::Coordinator::write`].
pub(crate) async fn write<P: Peers>(
    core: &Arc<CoordinatorContext<P>>,
    shards: Vec<ShardWrite>,
    labels: Arc<dyn LabelSource>,
) -> Result<Vec<RejectedNewSeries>, WriteError> {
    let started = Instant::now();
    let result = write_shards(core, shards.into(), labels).await;
    core.metrics.write_duration.0.observe(started.elapsed().as_secs_f64());
    let outcome = if result.is_ok() { WriteOutcome::Acked } else { WriteOutcome::NoQuorum };
    core.metrics.write(outcome);
    result
}

async fn write_shards<P: Peers>(
    core: &Arc<CoordinatorContext<P>>,
    shards: Arc<[ShardWrite]>,
    labels: Arc<dyn LabelSource>,
) -> Result<Vec<RejectedNewSeries>, WriteError> {
    let deadline = Instant::now() + core.settings.write_timeout;
    let placement = core.placement.load();
    let mut records = Vec::with_capacity(shards.len());
    for write in &*shards {
        let shard = write.batch.shard;
        let Some(record) = placement.record(shard) else {
            let missing = unstored(shard, "the shard does not exist".into());
            return Err(WriteError::NoQuorum { missing: vec![missing] });
        };
        records.push(record);
    }
    let mut tracker = QuorumTracker::new(records.iter().copied());
    let (reports, mut reported) = mpsc::channel(REPORTS_QUEUED_MAX);
    // The sender is dropped however this future ends, which signals completion to the tasks.
    let (_completion_guard, completed) = watch::channel(());
    let shared = WriteContext { core: Arc::clone(core), shards, labels, reports, completed };
    shared.send(records.into_iter().enumerate());
    let mut restarts = vec![0; shared.shards.len()];
    let mut no_response = "has not responded yet".to_owned();
    let mut backpressure_until = None;
    loop {
        let until = match tracker.state() {
            QuorumState::Pending => deadline,
            QuorumState::Acked if tracker.waits_for(|node| core.peers.is_overloaded(node)) => {
                *backpressure_until.get_or_insert_with(|| {
                    core.metrics.held_writes.inc();
                    Instant::now() + core.settings.backpressure_timeout
                })
            }
            _ => break,
        };
        let report = tokio::select! {
            report = reported.recv() => report,
            () = tokio::time::sleep_until(until) => None,
        };
        let Some(ReplicaReport { node, batches }) = report else {
            no_response = format!("no response within {}", format_duration(core.settings.write_timeout));
            break;
        };
        for BatchResult { index, epoch, outcome } in batches {
            if epoch != tracker.epoch(index) {
                continue; // The report is for an attempt under an older record.
            }
            match outcome {
                BatchOutcome::Stored => tracker.stored(index, &node),
                BatchOutcome::Rejected(series) => tracker.rejected(index, &node, series),
                BatchOutcome::Failed(reason) => tracker.failed(index, &node, reason),
                BatchOutcome::Stale(record)
                    if backpressure_until.is_none()
                        && restarts[index] < RESTARTS_MAX
                        && record.epoch > epoch =>
                {
                    restarts[index] += 1;
                    tracker.restart(index, &record);
                    shared.send([(index, &record)]);
                }
                BatchOutcome::Stale(_) => {
                    tracker.failed(index, &node, "the shard's record keeps changing".into());
                }
            }
        }
    }
    if tracker.state() == QuorumState::Acked {
        return Ok(tracker.rejected_series());
    }
    let missing = tracker.missing(&no_response).into_iter();
    let name = |(index, reason): (usize, String)| unstored(shared.shards[index].batch.shard, reason);
    Err(WriteError::NoQuorum { missing: missing.map(name).collect() })
}

fn unstored(shard: ShardId, reason: String) -> MissingShard {
    MissingShard { shard, reason, is_partly_read: false }
}

impl<P: Peers> WriteContext<P> {
    /// Sends shards' batches to all nodes of their records, in one task per node.
    fn send<'a>(&self, records: impl IntoIterator<Item = (usize, &'a ShardRecord)>) {
        let mut by_node: BTreeMap<&NodeId, Vec<PendingBatch>> = BTreeMap::new();
        for (index, record) in records {
            for node in record.writers() {
                let batch = Arc::clone(&self.shards[index].batch);
                let item = PendingBatch { index, epoch: record.epoch, batch, labelled: false, pushed: false };
                by_node.entry(node).or_default().push(item);
            }
        }
        for (node, items) in by_node {
            let (shared, node) = (self.clone(), node.clone());
            let span = tracing::info_span!("append", %node, shards = items.len());
            let delivering = async move {
                let batches: usize = items.iter().map(|item| batch_bytes(&item.batch)).sum();
                let bytes = batches + shared.labels.held_bytes();
                tokio::select! {
                    () = shared.deliver(&node, items) => {}
                    () = shared.limit_background(&node, bytes) => {}
                }
            };
            tokio::spawn(delivering.instrument(span));
        }
    }

    /// Returns when the replica's background time or byte budget is exhausted, after the write has completed.
    async fn limit_background(&self, node: &NodeId, bytes: usize) {
        // Nothing is ever sent: this waits for the channel to close.
        while self.completed.clone().changed().await.is_ok() {}
        let Some(_permit) = self.core.background_permit(node, bytes) else {
            self.core.count_missed(node);
            return self.core.metrics.background_drop(BackgroundDrop::Budget);
        };
        tokio::time::sleep(self.core.settings.background_timeout).await;
        self.core.count_missed(node);
        self.core.metrics.background_drop(BackgroundDrop::Timeout);
    }

    /// Sends batches to one replica until it has stored or rejected each of them. The loop ends, because a
    /// batch is resent at most once with labels and once after the replica got the placement.
    async fn deliver(&self, node: &NodeId, mut items: Vec<PendingBatch>) {
        while !items.is_empty() {
            let fence =
                |item: &PendingBatch| FencedBatch { epoch: item.epoch, batch: Arc::clone(&item.batch) };
            let request = AppendRequest { batches: items.iter().map(fence).collect() };
            let replies = match self.core.peers.append(node, request).await {
                Ok(replies) if replies.len() == items.len() => replies,
                Ok(_) => {
                    let error = PeerError::Failed("its response does not match the request".into());
                    return self.fail(node, items, &error).await;
                }
                Err(error) => return self.fail(node, items, &error).await,
            };
            let (mut behind, mut resend, mut done) = (Vec::new(), Vec::new(), Vec::new());
            for (item, reply) in items.into_iter().zip(replies) {
                match reply {
                    BatchReply::Stored { unknown } if !unknown.is_empty() && !item.labelled => {
                        match self.with_labels(item, unknown).await {
                            Ok(item) => resend.push(item),
                            Err((item, reason)) => done.push(item.result(BatchOutcome::Failed(reason))),
                        }
                    }
                    BatchReply::Behind if !item.pushed => {
                        self.core.metrics.append_error(AppendErrorKind::Behind);
                        behind.push(PendingBatch { pushed: true, ..item });
                    }
                    reply => {
                        let outcome = self.outcome_of(&item, reply).await;
                        done.push(item.result(outcome));
                    }
                }
            }
            self.report(node, done).await;
            if !behind.is_empty() {
                let placement = self.core.placement.load();
                match self.core.peers.push_placement(node, &placement).await {
                    Ok(()) => resend.append(&mut behind),
                    Err(error) => self.fail(node, behind, &error).await,
                }
            }
            items = resend;
        }
    }

    /// Converts a final reply into an outcome, and adopts a newer record if the reply has one.
    async fn outcome_of(&self, item: &PendingBatch, reply: BatchReply) -> BatchOutcome {
        let (kind, outcome) = match reply {
            BatchReply::Stored { unknown } if unknown.is_empty() => return BatchOutcome::Stored,
            BatchReply::Stored { .. } => {
                let reason = "asks again for labels that it was sent".to_owned();
                (AppendErrorKind::Failed, BatchOutcome::Failed(reason))
            }
            BatchReply::Stale(record) => {
                let adopted = self.core.adopt(item.batch.shard, record.clone()).await;
                let outcome = adopted.map_or_else(BatchOutcome::Failed, |_| BatchOutcome::Stale(record));
                (AppendErrorKind::Stale, outcome)
            }
            BatchReply::Behind => {
                let reason = "still has an older record of the shard, although it was sent the newer one";
                (AppendErrorKind::Behind, BatchOutcome::Failed(reason.to_owned()))
            }
            BatchReply::NotOwner => {
                (AppendErrorKind::NotOwner, BatchOutcome::Failed("does not own the shard".to_owned()))
            }
            BatchReply::TooManySeries { series, limit, reason } => {
                let labels = &item.batch.labels;
                let example = labels.iter().find(|(index, _)| series.contains(index));
                let rejected = RejectedNewSeries {
                    series: series.len(),
                    samples: item.batch.samples_of(&series),
                    example: example.map(|(_, labels)| labels.clone()),
                    limit,
                    reason,
                };
                (AppendErrorKind::TooManySeries, BatchOutcome::Rejected(rejected))
            }
            BatchReply::Failed(reason) => (AppendErrorKind::Failed, BatchOutcome::Failed(reason)),
        };
        self.core.metrics.append_error(kind);
        outcome
    }

    /// The part of the batch that the replica needs again, now with labels. It runs in a blocking thread, because
    /// walking the bytes of a large request takes a while.
    async fn with_labels(
        &self,
        item: PendingBatch,
        unknown: Vec<u32>,
    ) -> Result<PendingBatch, (PendingBatch, String)> {
        let series = item.batch.series_count();
        let ascending = unknown.windows(2).all(|pair| pair[0] < pair[1]);
        if !ascending || unknown.last().is_some_and(|last| *last as usize >= series) {
            return Err((item, "requested labels of series that are not in the batch".to_owned()));
        }
        self.core.metrics.resent_series.inc_by(unknown.len() as u64);
        let (batch, index) = (Arc::clone(&item.batch), item.index);
        let (shards, labels) = (Arc::clone(&self.shards), Arc::clone(&self.labels));
        let subset = tokio::task::spawn_blocking(move || {
            batch.subset_with_labels(&unknown, |i| labels.labels(shards[index].series[i as usize]))
        });
        match subset.await {
            Ok(batch) => Ok(PendingBatch { batch: Arc::new(batch), labelled: true, ..item }),
            Err(error) => Err((item, format!("cannot read the labels that it requested: {error}"))),
        }
    }

    async fn fail(&self, node: &NodeId, items: Vec<PendingBatch>, error: &PeerError) {
        self.core.metrics.append_error(match error {
            PeerError::Unreachable(_) => AppendErrorKind::Unreachable,
            PeerError::Timeout => AppendErrorKind::Timeout,
            PeerError::Overloaded(_) => AppendErrorKind::Overloaded,
            PeerError::Failed(_) | PeerError::OverBudget(_) => AppendErrorKind::Failed,
        });
        tracing::debug!(%node, %error, batches = items.len(), "a replica did not store a batch");
        let failed = items.iter().map(|item| item.result(BatchOutcome::Failed(error.to_string())));
        self.report(node, failed.collect()).await;
    }

    async fn report(&self, node: &NodeId, batches: Vec<BatchResult>) {
        if batches.is_empty() {
            return;
        }
        let failed = batches.iter().filter(|done| matches!(done.outcome, BatchOutcome::Failed(_)));
        failed.for_each(|_| self.core.count_missed(node));
        // The receiver is dropped once the write has completed.
        let _ = self.reports.send(ReplicaReport { node: node.clone(), batches }).await;
    }
}

/// Estimates the memory that a batch takes.
fn batch_bytes(batch: &ShardBatch) -> usize {
    let samples = batch.sample_count() * 16 + batch.histograms.size_bytes();
    samples + batch.auxiliary_bytes() + batch.series_count() * 20
}
