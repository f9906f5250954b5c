//! What a coordinator asks of a replica, and what that answers.

use std::collections::{BTreeMap, HashSet};
use std::fmt;
use std::sync::Arc;

use saturn_model::{
    Cardinality, CountedSeries, Fingerprint, Footprint, Known, Labels, MetricMetadata, OverBudget, Selection,
    SeriesExemplars, ShardBatch, ShardId, TenantId, TimestampMs,
};
use saturn_ring::{Epoch, ShardRecord};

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

/// What became of one batch.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum BatchReply {
    /// Every series of the batch is durable, except those at these indexes (ascending): the replica does not know
    /// their labels, and needs these series again with labels.
    Stored {
        /// Indexes into the batch's series.
        unknown: Vec<u32>,
    },
    /// The replica holds this newer record of the shard; nothing was stored.
    Stale(ShardRecord),
    /// The replica has an older record of the shard, or none; nothing was stored.
    Behind,
    /// The record, which both sides agree on, names other nodes; nothing was stored.
    NotOwner,
    /// Every series of the batch is durable, except those at these indexes: they are new, and a limit refuses them.
    TooManySeries {
        /// Indexes into the batch's series.
        series: Vec<u32>,
        /// The name of the limit.
        limit: String,
        /// What it says.
        reason: String,
    },
    /// Anything else. What was stored is unknown.
    Failed(String),
}

/// A selection over some shards, for one replica.
#[derive(Clone, Debug)]
pub struct SelectRequest {
    /// Which series, and when.
    pub selection: Selection,
    /// Each shard with the epoch of its record, as the sender knows it.
    pub shards: Vec<(ShardId, Epoch)>,
    /// The version of the member list that the sender used to choose the shards. If the replica knows a later
    /// version in which the tenant's series go to more shards, it refuses, because the answer might be
    /// incomplete.
    pub members: u64,
    /// Most series that one shard may answer with.
    pub series_max: usize,
    /// Of those that match, only these series; `None`: all.
    pub only: Option<Arc<HashSet<Fingerprint>>>,
}

/// What is asked about labels.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum LabelsQuestion {
    /// The names of all labels.
    Names,
    /// The values of one label.
    ValuesOf(String),
    /// The label sets.
    Series,
    /// Their exemplars in the selection's range; not limited, as replicas keep few.
    Exemplars,
    /// Metadata of the tenant's metrics, whatever is selected. The limit counts metrics.
    Metadata,
    /// What they said about one metric.
    MetadataOf(String),
    /// Digests of their samples, to be compared with those of the asking node. That knows this of each shard. The limit counts
    /// series.
    Digests(BTreeMap<ShardId, Known>),
    /// From which time on samples of any series may differ from those of the asking node, which knows this of each shard. Nothing is
    /// read: the answer is one of digests without series.
    Same(BTreeMap<ShardId, Known>),
}

/// A question about the labels of the selected series, for one replica.
#[derive(Clone, Debug)]
pub struct LabelsRequest {
    /// Which series.
    pub selection: Selection,
    /// What about them.
    pub question: LabelsQuestion,
    /// Each shard with the epoch of its record, as the sender knows it.
    pub shards: Vec<(ShardId, Epoch)>,
    /// See [`SelectRequest::members`].
    pub members: u64,
    /// Most items that one shard may answer with.
    pub limit: usize,
}

/// The answer to a [`LabelsQuestion`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LabelsAnswer {
    /// At most as many items as allowed, in any order.
    pub items: LabelItems,
    /// Whether there are more.
    pub truncated: bool,
}

/// What was asked for.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum LabelItems {
    /// Names or values.
    Texts(Vec<String>),
    /// Label sets.
    Series(Vec<Labels>),
    /// Series with exemplars.
    Exemplars(Vec<SeriesExemplars>),
    /// Metadata.
    Metadata(Vec<MetricMetadata>),
    /// For each series the digest of its samples from a time on. Earlier ones are the same on both nodes.
    Digests {
        /// This time, in milliseconds.
        from_ms: i64,
        /// The series that have such samples.
        series: Vec<(Fingerprint, u64)>,
    },
}

impl LabelsAnswer {
    /// What it takes of a query's budget.
    pub fn footprint(&self) -> Footprint {
        fn sum<T>(items: &[T], text_bytes: impl Fn(&T) -> usize) -> usize {
            items.iter().map(|item| size_of::<T>() + text_bytes(item)).sum()
        }
        let bytes = match &self.items {
            LabelItems::Texts(texts) => sum(texts, String::len),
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
}

/// A request to count the series of some shards that are in memory.
#[derive(Clone, Debug)]
pub struct CardinalityRequest {
    /// Whose series.
    pub tenant: TenantId,
    /// Each shard with the epoch of its record, as the sender knows it.
    pub shards: Vec<(ShardId, Epoch)>,
    /// Which of them, and what about them.
    pub counted: CountedSeries,
    /// How long the lists of the answer may be.
    pub top: usize,
}

/// What one replica counted.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct CardinalityReply {
    /// Over all shards but those that were refused.
    pub counted: Cardinality,
    /// Shards that are not in it, and why.
    pub refused: Vec<(ShardId, String)>,
}

/// What a replica says about one shard.
#[derive(Clone, Debug)]
pub struct ShardReply<T> {
    /// Which shard.
    pub shard: ShardId,
    /// Its answer, or why there is none.
    pub result: Result<T, ShardRefusal>,
}

/// What a replica says about some of the shards that it was asked for. Small answers come together: to pass on one costs more than most
/// of them.
pub type Replies<T> = Vec<ShardReply<T>>;

/// So many bytes of answers come together at most, or one answer.
const TOGETHER_BYTES_MAX: usize = 256 << 10;

/// Collects answers that are small.
#[derive(Debug)]
pub struct Batch<T> {
    replies: Replies<T>,
    bytes: usize,
}

impl<T> Default for Batch<T> {
    fn default() -> Self {
        Self { replies: Vec::new(), bytes: 0 }
    }
}

impl<T> Batch<T> {
    /// Adds an answer of so many bytes. Returns those before it, if they are to go now.
    pub fn add(&mut self, reply: ShardReply<T>, bytes: usize) -> Option<Replies<T>> {
        let is_full = !self.replies.is_empty() && self.bytes + bytes > TOGETHER_BYTES_MAX;
        let full = is_full.then(|| std::mem::take(self).replies);
        self.replies.push(reply);
        self.bytes += bytes;
        full
    }

    /// Those that are left; nothing if there are none.
    pub fn finish(self) -> Option<Replies<T>> {
        (!self.replies.is_empty()).then_some(self.replies)
    }
}

/// Why a replica does not answer for a shard.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ShardRefusal {
    /// The replica holds this newer record of the shard.
    Stale(ShardRecord),
    /// The replica has an older record of the shard, or none.
    Behind,
    /// The record, which both sides agree on, names other nodes.
    NotOwner,
    /// The selection matches more series than the request allows, or more samples than one shard answers with.
    /// The text names the limit.
    TooManySeries(String),
    /// Anything else.
    Failed(String),
}

/// Why a replica did not answer at all.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum PeerError {
    /// No connection. Others may be reachable.
    #[error("unreachable: {0}")]
    Unreachable(String),
    /// No answer in time.
    #[error("timed out")]
    Timeout,
    /// The replica has too much to do. Try later.
    #[error("overloaded: {0}")]
    Overloaded(String),
    /// The replica refused the call, or its answer is invalid.
    #[error("{0}")]
    Failed(String),
    /// Reading the answer was stopped, because the query would hold too much.
    #[error("stopped reading the answer: {0}")]
    OverBudget(OverBudget),
}

impl From<ShardRefusal> for BatchReply {
    fn from(refusal: ShardRefusal) -> Self {
        match refusal {
            ShardRefusal::Stale(record) => Self::Stale(record),
            ShardRefusal::Behind => Self::Behind,
            ShardRefusal::NotOwner => Self::NotOwner,
            ShardRefusal::TooManySeries(text) | ShardRefusal::Failed(text) => Self::Failed(text),
        }
    }
}

impl fmt::Display for ShardRefusal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Stale(record) => write!(f, "the shard's record has a newer epoch, {}", record.epoch),
            Self::Behind => f.write_str("has an older record of the shard"),
            Self::NotOwner => f.write_str("does not own the shard"),
            Self::TooManySeries(text) | Self::Failed(text) => f.write_str(text),
        }
    }
}

/// A moment of a replica.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Position {
    /// Names the process: another one does not know what changed before it.
    pub process: u64,
    /// Since the process opened its storage.
    pub at_us: u64,
    /// Grows with each deletion, each move of a shard, and each time that a tenant gets more shards.
    pub epochs: u64,
}

/// What has changed on a replica.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Changes {
    /// Whatever comes later is not in this.
    pub now: Position,
    /// No sample before this time has come or gone.
    pub from: TimestampMs,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn small_answers_go_together_and_a_large_one_alone() {
        let (mut batch, mut sent) = (Batch::default(), Vec::new());
        for (shard, bytes) in [(0, 10), (1, 10), (2, TOGETHER_BYTES_MAX + 1), (3, 0)] {
            sent.extend(batch.add(ShardReply { shard: ShardId(shard), result: Ok(()) }, bytes));
        }
        sent.extend(batch.finish());
        let shards = |replies: &Replies<()>| replies.iter().map(|reply| reply.shard.0).collect::<Vec<_>>();
        assert_eq!(sent.iter().map(shards).collect::<Vec<_>>(), [vec![0, 1], vec![2], vec![3]]);
        assert!(Batch::<()>::default().finish().is_none());
    }
}
