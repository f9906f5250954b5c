//! Delivers the batches of a group of requests to the replicas.
//!
//! One task per replica sends all its batches in one call, resends those that need labels or that met an older
//! record, and reports the outcomes to each request.
//!
//! When the requests have completed, or their callers are gone, the remaining tasks have
//! [`crate::CoordinatorSettings::background_timeout`] left, within a budget of bytes per replica.

use std::collections::BTreeMap;
use std::sync::Arc;

use saturn_model::{LostSamples, ShardBatch};
use saturn_ring::{Epoch, NodeId, ShardRecord};
use tracing::Instrument as _;

use super::request::{BatchOutcome, BatchResult, CombinedBatch, ReplicaReport, WriteRequest, batch_bytes};
use crate::context::CoordinatorContext;
use crate::metrics::{AppendErrorKind, BackgroundDrop};
use crate::{
    AppendRequest, BatchReply, FencedBatch, OverLimit, PeerError, Peers, RejectedNewSeries, Unstored,
};

/// One batch on its way to one replica.
#[derive(Clone)]
struct PendingBatch {
    combined: Arc<CombinedBatch>,
    epoch: Epoch,
    /// The combined batch, or the part of it that carries labels.
    batch: Arc<ShardBatch>,
    /// If `batch` is such a part, the index of each of its series in the combined batch.
    labelled: Option<Vec<u32>>,
    /// Whether the replica was sent this node's placement.
    pushed: bool,
    /// The samples that the replica has reported as lost, by their series in the combined batch.
    lost: Vec<LostSamples>,
}

/// A batch's result for each request that has a part in it, by the index of the request.
type Results = Vec<(usize, BatchResult)>;

impl PendingBatch {
    /// Adds the outcome of each part, which `outcome_of` gives by the index of the part.
    fn add_results(&self, results: &mut Results, outcome_of: impl Fn(usize) -> BatchOutcome) {
        results.extend(self.combined.parts.iter().enumerate().map(|(at, part)| {
            (part.request, BatchResult { index: part.index, epoch: self.epoch, outcome: outcome_of(at) })
        }));
    }

    /// The outcome of one part, if limits have rejected these series of the batch.
    fn outcome(&self, part: usize, over_limits: &[OverLimit]) -> BatchOutcome {
        let rejected = over_limits.iter().filter_map(|over| self.rejection(part, over)).collect();
        let first = self.combined.parts[part].first;
        let own = self.lost.iter().filter(|lost| self.combined.part_of(lost.series) == part);
        let lost = own.map(|lost| LostSamples { series: lost.series - first, ..*lost }).collect();
        BatchOutcome::Stored { rejected, lost }
    }

    /// The index in the combined batch of a series of the batch that was sent.
    fn combined_index(&self, series: u32) -> u32 {
        self.labelled.as_ref().and_then(|all| all.get(series as usize).copied()).unwrap_or(series)
    }

    fn add_lost(&mut self, lost: &[LostSamples]) {
        for lost in lost {
            self.lost.push(LostSamples { series: self.combined_index(lost.series), ..*lost });
        }
    }

    fn rejection(&self, part: usize, over: &OverLimit) -> Option<RejectedNewSeries> {
        let is_own = |series: &u32| self.combined.part_of(self.combined_index(*series)) == part;
        let series: Vec<u32> = over.series.iter().copied().filter(is_own).collect();
        let first = *series.first()?;

        let example = self.batch.labels.iter().find(|(index, _)| *index == first);
        Some(RejectedNewSeries {
            tenant: self.batch.series_tenants.get(first as usize).cloned(),
            series: series.len(),
            samples: self.batch.samples_of(&series),
            example: example.map(|(_, labels)| labels.clone()),
            limit: over.limit.clone(),
            reason: over.reason.clone(),
        })
    }
}

/// State shared by all tasks of one group.
pub(super) struct Delivery<P> {
    pub(super) core: Arc<CoordinatorContext<P>>,
    pub(super) requests: Vec<Arc<WriteRequest>>,
}

impl<P: Peers> Delivery<P> {
    /// Sends batches to all nodes of their records, in one task per node.
    pub(super) fn send<'a>(
        self: &Arc<Self>,
        batches: impl IntoIterator<Item = (CombinedBatch, &'a ShardRecord)>,
    ) {
        let mut by_node: BTreeMap<&NodeId, Vec<PendingBatch>> = BTreeMap::new();
        for (combined, record) in batches {
            let combined = Arc::new(combined);
            for node in record.writers() {
                let item = PendingBatch {
                    combined: Arc::clone(&combined),
                    epoch: record.epoch,
                    batch: Arc::clone(&combined.batch),
                    labelled: None,
                    pushed: false,
                    lost: Vec::new(),
                };
                by_node.entry(node).or_default().push(item);
            }
        }
        let held_bytes: usize = self.requests.iter().map(|request| request.labels.held_bytes()).sum();
        for (node, items) in by_node {
            let (shared, node) = (Arc::clone(self), node.clone());
            let span =
                tracing::info_span!(parent: &self.requests[0].span, "append", %node, shards = items.len());
            let delivering = async move {
                let batches: usize = items.iter().map(|item| batch_bytes(&item.batch)).sum();
                tokio::select! {
                    () = shared.deliver(&node, items) => {}
                    () = shared.limit_background(&node, batches + held_bytes) => {}
                }
            };
            tokio::spawn(delivering.instrument(span));
        }
    }

    /// Returns when all requests have completed or were abandoned.
    pub(super) async fn completed(&self) {
        for request in &self.requests {
            request.completed().await;
        }
    }

    /// Returns when the replica's background time or byte budget is exhausted, after the requests have completed.
    async fn limit_background(&self, node: &NodeId, bytes: usize) {
        self.completed().await;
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
            self.core.metrics.append_calls.inc();
            self.core.metrics.append_batches.inc_by(items.len() as u64);
            self.core
                .metrics
                .append_bytes
                .inc_by(items.iter().map(|item| batch_bytes(&item.batch) as u64).sum());
            let replies = match self.core.peers.append(node, request).await {
                Ok(replies) if replies.len() == items.len() => replies,
                Ok(_) => {
                    let error = PeerError::Failed("its response does not match the request".into());
                    return self.fail(node, &items, &error);
                }
                Err(error) => return self.fail(node, &items, &error),
            };
            let (mut behind, mut unlabelled, mut done) = (Vec::new(), Vec::new(), Vec::new());
            for (mut item, reply) in items.into_iter().zip(replies) {
                if let BatchReply::Stored(unstored) = &reply {
                    item.add_lost(&unstored.lost);
                }
                match reply {
                    BatchReply::Stored(Unstored { unknown, .. })
                        if !unknown.is_empty() && item.labelled.is_none() =>
                    {
                        let series = item.batch.series_count();
                        if unknown.is_sorted_by(|a, b| a < b)
                            && unknown.iter().all(|at| (*at as usize) < series)
                        {
                            self.core.metrics.resent_series.inc_by(unknown.len() as u64);
                            unlabelled.push(PendingBatch { labelled: Some(unknown), ..item });
                        } else {
                            let reason = "requested labels of series that are not in the batch";
                            item.add_results(&mut done, |_| BatchOutcome::Failed(reason.to_owned()));
                        }
                    }
                    BatchReply::Behind if !item.pushed => {
                        self.core.metrics.append_error(AppendErrorKind::Behind);
                        behind.push(PendingBatch { pushed: true, ..item });
                    }
                    reply => self.add_results(&item, reply, &mut done).await,
                }
            }
            self.report(node, done);
            let mut resend = self.with_labels(node, unlabelled).await;
            if !behind.is_empty() {
                let placement = self.core.placement.load();
                match self.core.peers.push_placement(node, &placement).await {
                    Ok(()) => resend.append(&mut behind),
                    Err(error) => self.fail(node, &behind, &error),
                }
            }
            items = resend;
        }
    }

    /// Adds the results of a final reply, and adopts a newer record if the reply has one.
    async fn add_results(&self, item: &PendingBatch, reply: BatchReply, results: &mut Results) {
        let (kind, outcome) = match reply {
            BatchReply::Stored(Unstored { unknown, over_limits, .. }) if unknown.is_empty() => {
                if !over_limits.is_empty() {
                    self.core.metrics.append_error(AppendErrorKind::TooManySeries);
                }
                return item.add_results(results, |part| item.outcome(part, &over_limits));
            }
            BatchReply::Stored(_) => {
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
            BatchReply::Failed(reason) => (AppendErrorKind::Failed, BatchOutcome::Failed(reason)),
        };
        self.core.metrics.append_error(kind);
        item.add_results(results, |_| outcome.clone());
    }

    /// Replaces each batch by the part that the replica needs again, now with labels. It runs in a blocking thread,
    /// because walking the bytes of a large request takes a while.
    async fn with_labels(&self, node: &NodeId, items: Vec<PendingBatch>) -> Vec<PendingBatch> {
        if items.is_empty() {
            return items;
        }
        let (requests, mut labelled) = (self.requests.clone(), items.clone());
        let reading = tokio::task::spawn_blocking(move || {
            for item in &mut labelled {
                item.batch =
                    item.combined.with_labels(&requests, item.labelled.as_deref().unwrap_or_default());
            }
            labelled
        });
        reading.await.unwrap_or_else(|error| {
            let error = PeerError::Failed(format!("cannot read the labels that it requested: {error}"));
            self.fail(node, &items, &error);
            Vec::new()
        })
    }

    fn fail(&self, node: &NodeId, items: &[PendingBatch], error: &PeerError) {
        self.core.metrics.append_error(match error {
            PeerError::Unreachable(_) => AppendErrorKind::Unreachable,
            PeerError::Timeout => AppendErrorKind::Timeout,
            PeerError::Overloaded(_) => AppendErrorKind::Overloaded,
            PeerError::Failed(_) | PeerError::OverBudget(_) => AppendErrorKind::Failed,
        });
        tracing::debug!(%node, %error, batches = items.len(), "a replica did not store a batch");
        let mut results = Results::new();
        items
            .iter()
            .for_each(|item| item.add_results(&mut results, |_| BatchOutcome::Failed(error.to_string())));
        self.report(node, results);
    }

    fn report(&self, node: &NodeId, results: Results) {
        let mut by_request: Vec<Vec<BatchResult>> = self.requests.iter().map(|_| Vec::new()).collect();
        for (request, result) in results {
            let is_missed = match &result.outcome {
                // The other replicas may have had room.
                BatchOutcome::Stored { rejected, .. } => {
                    rejected.iter().any(|rejected| rejected.limit == RejectedNewSeries::NODE_FULL)
                }
                outcome => matches!(outcome, BatchOutcome::Failed(_)),
            };
            if is_missed {
                self.core.count_missed(node);
            }
            by_request[request].push(result);
        }
        for (request, batches) in
            self.requests.iter().zip(by_request).filter(|(_, batches)| !batches.is_empty())
        {
            // The receiver is dropped once the write has completed.
            if let Err(late) = request.reports.send(ReplicaReport { node: node.clone(), batches }) {
                count_unhandled(&self.core, request, &late.0);
            }
        }
    }
}

/// Processes a report that came too late for its write. A replica that rejected an older record lacks the batch,
/// unless that was sent again, so it must catch up.
pub(super) fn count_unhandled<P: Peers>(
    core: &CoordinatorContext<P>,
    request: &WriteRequest,
    report: &ReplicaReport,
) {
    for BatchResult { index, epoch, outcome } in &report.batches {
        if matches!(outcome, BatchOutcome::Stale(_)) && !request.restarted.lock().contains(&(*index, *epoch))
        {
            core.count_missed(&report.node);
        }
    }
}
