//! Request and response types between a coordinator and a replica.

use std::collections::{BTreeMap, HashSet};
use std::sync::Arc;

use parking_lot::Mutex;
use saturn_model::{
    Cardinality, CardinalityFilter, Fingerprint, Footprint, Labels, LostSamples, MetricMetadata, OverBudget,
    Selection, SeriesExemplars, ShardBatch, ShardHashes, ShardId, TenantId, TimestampMs,
};
use saturn_ring::{Epoch, NodeId, ShardRecord};
use smart_default::SmartDefault;

/// A batch and the epoch of its shard's record, as the sender knows it.
#[derive(Clone, Debug)]
pub struct FencedBatch {
    /// The epoch.
    pub epoch: Epoch,
    /// The samples.
    pub batch: Arc<ShardBatch>,
}

/// Batches of different shards for one replica.
#[derive(Clone, Debug)]
pub struct AppendRequest {
    /// At most one per shard.
    pub batches: Vec<FencedBatch>,
}

/// A replica's reply for one batch.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum BatchReply {
    /// Every sample of the batch is durable, with these exceptions.
    Stored(Unstored),
    /// The replica holds this newer record of the shard; nothing was stored.
    Stale(ShardRecord),
    /// The replica has an older record of the shard, or none; nothing was stored.
    Behind,
    /// The record, which both sides agree on, names other nodes; nothing was stored.
    NotOwner,
    /// Any other error. It is unknown what was stored.
    Failed(String),
}

/// The parts of a batch that a replica has not stored.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Unstored {
    /// Ascending indexes of series whose labels the replica does not know. It needs them again with labels.
    pub unknown: Vec<u32>,
    /// New series that exceed a limit, with one entry for each of their tenants. Empty if any series is unknown.
    pub over_limits: Vec<OverLimit>,
    /// Samples that have lost a conflict.
    pub lost: Vec<LostSamples>,
}

/// The new series of one tenant that a replica has rejected.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct OverLimit {
    /// Indexes into the batch's series.
    pub series: Vec<u32>,
    /// The name of the limit.
    pub limit: String,
    /// The error message.
    pub reason: String,
}

/// A selection over some shards, for one replica.
#[derive(Clone, Debug)]
pub struct SelectRequest {
    /// The matchers and the time range.
    pub selection: Selection,
    /// Each shard with the epoch of its record, as the sender knows it.
    pub shards: Vec<(ShardId, Epoch)>,
    /// The version of the member list that the coordinator used to choose the shards. If the replica knows a
    /// later version in which the tenant's series go to more shards, it rejects the request, because the
    /// result might be incomplete.
    pub members_version: u64,
    /// Maximum number of series in the response for one shard.
    pub series_max: usize,
    /// Restricts the response to these series. With `None`, all matching series are returned.
    pub only: Option<Arc<HashSet<Fingerprint>>>,
}

/// The kind of data that a [`LabelsRequest`] reads.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum LabelsQuery {
    /// The names of all labels.
    Names,
    /// The values of one label.
    ValuesOf(String),
    /// The label sets.
    Series,
    /// The exemplars in the selection's time range. They are not limited, because replicas keep few.
    Exemplars,
    /// Metadata of the tenant's metrics, whatever is selected. The limit counts metrics.
    Metadata,
    /// Metadata of one metric.
    MetadataOf(String),
    /// Digests of the series' samples, to compare with those of the coordinator. The map holds the
    /// coordinator's hashes for each shard. The limit counts series.
    Digests(BTreeMap<ShardId, ShardHashes>),
    /// The timestamp from which samples of any series may differ from the coordinator's, whose hashes for
    /// each shard are in the map. No samples are read: the response is [`LabelItems::Digests`] without
    /// series. Only nodes of 0.4.0 ask for this.
    CompareHashes(BTreeMap<ShardId, ShardHashes>),
}

/// A request for label data of the selected series, for one replica.
#[derive(Clone, Debug)]
pub struct LabelsRequest {
    /// The matchers and the time range.
    pub selection: Selection,
    /// The data to return.
    pub query: LabelsQuery,
    /// Each shard with the epoch of its record, as the sender knows it.
    pub shards: Vec<(ShardId, Epoch)>,
    /// See [`SelectRequest::members_version`].
    pub members_version: u64,
    /// Maximum number of items in the response for one shard.
    pub limit: usize,
}

/// A request to compare the selected samples of many shards, for one replica.
#[derive(Clone, Debug)]
pub struct CompareRequest {
    /// Digests or a listing. The replica reads only the time range in which its samples may differ.
    pub read: LabelsRequest,
    /// How the replica finds that range.
    pub basis: CompareBasis,
}

/// The summary of the sender's samples in a [`CompareRequest`].
#[derive(Clone, Debug)]
pub enum CompareBasis {
    /// Its hashes, summed over the shards.
    Sums(ShardHashes),
    /// The result of an earlier comparison of sums, without what the sender has changed since.
    Agreement {
        /// The samples before this timestamp were the same.
        before_ms: i64,
        /// The position of the called replica at that time.
        position: ReplicaPosition,
    },
}

/// The response to a [`CompareRequest`]. A shard in neither list has no selected samples from `from_ms` on.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CompareReply {
    /// The replica's position before the comparison.
    pub position: ReplicaPosition,
    /// The samples before this timestamp are the same as the sender's.
    pub from_ms: i64,
    /// The results of reading the later samples.
    pub found: Vec<(ShardId, LabelsResponse)>,
    /// The shards about which the reply says nothing.
    pub undecided: Vec<ShardId>,
}

/// The response to a [`LabelsQuery`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LabelsResponse {
    /// At most as many items as allowed, in any order.
    pub items: LabelItems,
    /// Whether more items exist.
    pub truncated: bool,
}

/// The items of a [`LabelsResponse`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum LabelItems {
    /// Names or values.
    Strings(Vec<String>),
    /// Label sets.
    Series(Vec<Labels>),
    /// Series with exemplars.
    Exemplars(Vec<SeriesExemplars>),
    /// Metadata.
    Metadata(Vec<MetricMetadata>),
    /// For each series, the digest of its samples from a timestamp on. Earlier samples are the same on both
    /// nodes.
    Digests {
        /// The timestamp, in milliseconds.
        from_ms: i64,
        /// The series that have such samples.
        series: Vec<(Fingerprint, u64)>,
    },
}

impl LabelsResponse {
    /// Returns the response's size, as charged to a query's budget.
    pub fn footprint(&self) -> Footprint {
        fn sum<T>(items: &[T], text_bytes: impl Fn(&T) -> usize) -> usize {
            items.iter().map(|item| size_of::<T>() + text_bytes(item)).sum()
        }
        let bytes = match &self.items {
            LabelItems::Strings(strings) => sum(strings, String::len),
            LabelItems::Series(series) => sum(series, |labels| labels.as_encoded().len()),
            LabelItems::Exemplars(series) => sum(series, |series| {
                let exemplars = sum(&series.exemplars, |exemplar| exemplar.labels.as_encoded().len());
                series.labels.as_encoded().len() + exemplars
            }),
            LabelItems::Metadata(metadata) => {
                sum(metadata, |metadata| metadata.metric.len() + metadata.help.len() + metadata.unit.len())
            }
            LabelItems::Digests { series, .. } => sum(series, |_| 0),
        };
        Footprint { samples: 0, bytes }
    }

    /// Whether it adds nothing to a listing.
    pub fn is_empty(&self) -> bool {
        self.footprint().bytes == 0 && !self.truncated
    }
}

/// A request to count the series of some shards that are in memory.
#[derive(Clone, Debug)]
pub struct CardinalityRequest {
    /// The tenant.
    pub tenant: TenantId,
    /// Each shard with the epoch of its record, as the sender knows it.
    pub shards: Vec<(ShardId, Epoch)>,
    /// The series to count.
    pub counted: CardinalityFilter,
    /// Maximum length of each list in the response.
    pub top: usize,
}

/// One replica's response to a [`CardinalityRequest`].
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct CardinalityReply {
    /// The counts over all shards that were not rejected.
    pub counted: Cardinality,
    /// The shards that were not counted, each with the reason.
    pub rejected: Vec<(ShardId, String)>,
}

/// A replica's reply for one shard.
#[derive(Clone, Debug)]
pub struct ShardReply<T> {
    /// The shard.
    pub shard: ShardId,
    /// The response, or the reason for the rejection.
    pub result: Result<T, ShardRejection>,
}

/// A replica's replies for some of the requested shards. Small replies are batched, because forwarding one
/// costs more than producing it.
pub type Replies<T> = Vec<ShardReply<T>>;

/// Maximum size of a batch of replies, unless it holds a single reply.
const REPLY_BATCH_BYTES_MAX: usize = 256 << 10;

/// Groups small replies into batches.
#[derive(Debug, SmartDefault)]
pub struct ReplyBatcher<T> {
    replies: Replies<T>,
    bytes: usize,
}

impl<T> ReplyBatcher<T> {
    /// Adds a reply of size `bytes`. Returns the previous batch if the reply does not fit into it.
    pub fn add(&mut self, reply: ShardReply<T>, bytes: usize) -> Option<Replies<T>> {
        let is_full = !self.replies.is_empty() && self.bytes + bytes > REPLY_BATCH_BYTES_MAX;
        let full = is_full.then(|| std::mem::take(self).replies);
        self.replies.push(reply);
        self.bytes += bytes;
        full
    }

    /// Returns the last batch, unless it is empty.
    pub fn finish(self) -> Option<Replies<T>> {
        (!self.replies.is_empty()).then_some(self.replies)
    }
}

/// The reason why a replica rejects a read of a shard.
#[derive(Clone, Debug, PartialEq, Eq, derive_more::Display)]
pub enum ShardRejection {
    /// The replica holds this newer record of the shard.
    #[display("the shard's record has a newer epoch, {}", _0.epoch)]
    Stale(ShardRecord),
    /// The replica has an older record of the shard, or none.
    #[display("has an older record of the shard")]
    Behind,
    /// The record, which both sides agree on, names other nodes.
    #[display("does not own the shard")]
    NotOwner,
    /// The selection matches more series than the request allows, or more samples than one shard may return.
    /// The message names the limit.
    TooManySeries(String),
    /// Any other error.
    Failed(String),
}

/// Error for a call to a replica that failed as a whole.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum PeerError {
    /// The replica cannot be connected to.
    #[error("unreachable: {0}")]
    Unreachable(String),
    /// The replica did not respond in time.
    #[error("timed out")]
    Timeout,
    /// The replica is overloaded. The call can be retried later.
    #[error("overloaded: {0}")]
    Overloaded(String),
    /// The replica rejected the call, or its response is invalid.
    #[error("{0}")]
    Failed(String),
    /// Reading the response was stopped, because the query would exceed its budget.
    #[error("stopped reading the response: {0}")]
    OverBudget(OverBudget),
}

impl From<ShardRejection> for BatchReply {
    fn from(rejection: ShardRejection) -> Self {
        match rejection {
            ShardRejection::Stale(record) => Self::Stale(record),
            ShardRejection::Behind => Self::Behind,
            ShardRejection::NotOwner => Self::NotOwner,
            ShardRejection::TooManySeries(text) | ShardRejection::Failed(text) => Self::Failed(text),
        }
    }
}

/// A point in a replica's history of changes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ReplicaPosition {
    /// Identifies the process. A process does not know the changes from before its start.
    pub process: u64,
    /// Microseconds since the process opened its storage.
    pub at_us: u64,
    /// Grows with each deletion, each move of a shard, and each time that a tenant gets more shards.
    pub epochs: u64,
}

/// Collects the position that each replica had before a read. Clones share their state.
#[derive(Clone, Debug, Default)]
pub struct PositionRecorder(Arc<Mutex<BTreeMap<NodeId, Option<ReplicaPosition>>>>);

impl PositionRecorder {
    /// Records a position that a replica took before it read anything for a call. The earliest one counts. If
    /// the replica restarted or its shards changed between two calls, it has no position.
    pub fn record(&self, node: &NodeId, new: ReplicaPosition) {
        let mut positions = self.0.lock();
        let known = positions.entry(node.clone()).or_insert(Some(new));
        *known = known
            .filter(|known| (known.process, known.epochs) == (new.process, new.epochs))
            .map(|known| ReplicaPosition { at_us: known.at_us.min(new.at_us), ..known });
    }

    /// Returns a replica's position before all calls of the read.
    pub fn get(&self, node: &NodeId) -> Option<ReplicaPosition> {
        *self.0.lock().get(node)?
    }
}

/// The changes on a replica since an earlier position.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ReplicaChanges {
    /// The replica's current position. Later changes are not included.
    pub now: ReplicaPosition,
    /// No sample before this timestamp was added or removed.
    pub from: TimestampMs,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn earliest_position_counts_unless_the_replica_restarted() {
        let (positions, node) = (PositionRecorder::default(), NodeId::new("a").expect("valid"));
        let at = |process, at_us| ReplicaPosition { process, at_us, epochs: 0 };
        [5, 3, 9].into_iter().for_each(|at_us| positions.record(&node, at(1, at_us)));
        assert_eq!(positions.get(&node), Some(at(1, 3)));
        [2, 1].into_iter().for_each(|process| positions.record(&node, at(process, 1)));
        assert_eq!(positions.get(&node), None);
    }

    #[test]
    fn small_replies_are_batched_and_large_ones_sent_alone() {
        let (mut batch, mut sent) = (ReplyBatcher::default(), Vec::new());
        for (shard, bytes) in [(0, 10), (1, 10), (2, REPLY_BATCH_BYTES_MAX + 1), (3, 0)] {
            sent.extend(batch.add(ShardReply { shard: ShardId(shard), result: Ok(()) }, bytes));
        }
        sent.extend(batch.finish());
        let shards = |replies: &Replies<()>| replies.iter().map(|reply| reply.shard.0).collect::<Vec<_>>();
        assert_eq!(sent.iter().map(shards).collect::<Vec<_>>(), [vec![0, 1], vec![2], vec![3]]);
        assert!(ReplyBatcher::<()>::default().finish().is_none());
    }
}
