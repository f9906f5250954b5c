//! A write request while its batches are on their way, and the batches that combine several requests.

use std::sync::{Arc, Weak};

use saturn_model::{Labels, LostSamples, ShardBatch};
use saturn_ring::{Epoch, NodeId, ShardRecord};
use tokio::sync::{mpsc, watch};

use crate::{LabelSource, RejectedNewSeries, ShardWrite};

/// The state of a write request that its delivery tasks share.
pub(crate) struct WriteRequest {
    pub(crate) shards: Vec<ShardWrite>,
    pub(crate) labels: Arc<dyn LabelSource>,
    /// A replica sends only a few reports for each batch.
    pub(crate) reports: mpsc::UnboundedSender<ReplicaReport>,
    /// Closes when the write has completed or was abandoned.
    pub(crate) completion: watch::Receiver<()>,
    pub(crate) span: tracing::Span,
    /// The attempts that were repeated under a newer record: the index of the shard, and the old epoch.
    pub(super) restarted: parking_lot::Mutex<Vec<(usize, Epoch)>>,
}

impl WriteRequest {
    /// Returns when the write has completed or was abandoned.
    pub(crate) async fn completed(&self) {
        // Nothing is ever sent: this waits for the channel to close.
        while self.completion.clone().changed().await.is_ok() {}
    }
}

/// The outcomes of several batches on one replica. They are reported together, because a request has a batch
/// for each shard and each report wakes its task.
pub(crate) struct ReplicaReport {
    pub(crate) node: NodeId,
    pub(crate) batches: Vec<BatchResult>,
}

/// The outcome of one shard's batch on one replica.
pub(crate) struct BatchResult {
    /// Index of the shard in the request.
    pub(crate) index: usize,
    pub(crate) epoch: Epoch,
    pub(crate) outcome: BatchOutcome,
}

#[derive(Clone)]
pub(crate) enum BatchOutcome {
    /// Stored, except for new series that exceed a limit, and for samples that have lost a conflict.
    Stored {
        rejected: Vec<RejectedNewSeries>,
        lost: Vec<LostSamples>,
    },
    Stale(ShardRecord),
    Failed(String),
}

/// One request's share of a [`CombinedBatch`].
#[derive(Clone, Copy)]
pub(crate) struct BatchPart {
    /// Index of the request in its group.
    pub(crate) request: usize,
    /// Index of the shard in the request.
    pub(crate) index: usize,
    /// Index of its first series in the combined batch.
    pub(crate) first: u32,
}

/// The batches that a group of requests has for one shard, as one.
pub(crate) struct CombinedBatch {
    pub(crate) batch: Arc<ShardBatch>,
    pub(crate) parts: Vec<BatchPart>,
    /// The last result of [`Self::with_labels`] and its argument. Replicas mostly ask for the same series.
    labelled: parking_lot::Mutex<(Vec<u32>, Weak<ShardBatch>)>,
}

impl CombinedBatch {
    /// Combines batches, which are given by the indexes of their request and of their shard in it.
    pub(crate) fn new(requests: &[Arc<WriteRequest>], batches: impl Iterator<Item = (usize, usize)>) -> Self {
        let batch_of = |part: &BatchPart| &requests[part.request].shards[part.index].batch;
        let mut series = 0;
        let place = |(request, index)| {
            let first = u32::try_from(series).expect("a group has fewer than 2^32 series");
            let part = BatchPart { request, index, first };
            series += batch_of(&part).series_count();
            part
        };
        let parts: Vec<BatchPart> = batches.map(place).collect();
        let mut batch = Arc::clone(batch_of(&parts[0]));
        if parts.len() > 1 {
            let mut all = ShardBatch::new(batch.tenant.clone(), batch.shard);
            all.reserve(series);
            parts.iter().for_each(|part| all.append(batch_of(part)));
            batch = Arc::new(all);
        }
        Self { batch, parts, labelled: parking_lot::Mutex::default() }
    }

    /// The index of the part that a series belongs to.
    pub(crate) fn part_of(&self, series: u32) -> usize {
        self.parts.partition_point(|part| part.first <= series) - 1
    }

    /// Returns these series of the batch, with their labels. Blocks.
    pub(crate) fn with_labels(&self, requests: &[Arc<WriteRequest>], series: &[u32]) -> Arc<ShardBatch> {
        let mut last = self.labelled.lock();
        if let Some(batch) = last.1.upgrade().filter(|_| last.0 == series) {
            return batch;
        }
        let batch = Arc::new(self.batch.subset_with_labels(series, |series| self.labels(requests, series)));
        *last = (series.to_vec(), Arc::downgrade(&batch));
        batch
    }

    /// Looks up the labels of a series in its request.
    fn labels(&self, requests: &[Arc<WriteRequest>], series: u32) -> Labels {
        let BatchPart { request, index, first } = self.parts[self.part_of(series)];
        let request = &requests[request];
        request.labels.labels(request.shards[index].series[(series - first) as usize])
    }
}

/// Estimates the memory that a batch takes.
pub(crate) fn batch_bytes(batch: &ShardBatch) -> usize {
    let samples = batch.sample_count() * 16 + batch.histograms.size_bytes();
    samples + batch.auxiliary_bytes() + batch.series_count() * 20
}
