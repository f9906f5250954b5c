//! Public input, result and error types of replicated writes and reads.

use std::sync::Arc;

use saturn_model::{Labels, OverBudget, SampleBudget, ShardBatch, ShardId, TenantId};

/// The part of a write request that belongs to one shard.
#[derive(Clone, Debug)]
pub struct ShardWrite {
    /// The samples, without labels.
    pub batch: Arc<ShardBatch>,
    /// For each series of the batch its index in the whole request, for [`LabelSource`].
    pub series: Vec<u32>,
}

impl ShardWrite {
    /// Whether a request has many samples of each series, like a copy of history. The backlog of a live client has fewer.
    pub fn are_bulk(writes: &[Self]) -> bool {
        const SAMPLES_MIN: usize = 10_000;
        const SAMPLES_PER_SERIES_MIN: usize = 120;

        let total = |of: fn(&ShardBatch) -> usize| writes.iter().map(|write| of(&write.batch)).sum::<usize>();
        total(ShardBatch::sample_count)
            >= SAMPLES_MIN.max(SAMPLES_PER_SERIES_MIN * total(ShardBatch::series_count))
    }
}

/// Looks up the labels of a series in the original request. It is called only for series that a replica does
/// not know.
pub trait LabelSource: Send + Sync + 'static {
    /// The labels of the series with this index in the request.
    fn labels(&self, series: u32) -> Labels;

    /// Whether Saturn itself made the samples of this series, so that the request succeeds if they lose a conflict.
    fn is_derived(&self, _series: u32) -> bool {
        false
    }

    /// Returns the bytes that the source holds in memory while a replica may still request labels.
    fn held_bytes(&self) -> usize {
        0
    }
}

/// A shard that a result does not cover, or that a write did not reach.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MissingShard {
    /// The shard.
    pub shard: ShardId,
    /// The errors of its replicas.
    pub reason: String,
    /// Whether some of its replicas responded, in which case the result includes their data.
    pub is_partly_read: bool,
}

/// New series that the replicas rejected because of a limit, or samples that they cannot keep. The rest of the write was stored.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RejectedNewSeries {
    /// Their tenant, if they were in a shared batch.
    pub tenant: Option<TenantId>,
    /// Number of rejected series.
    pub series: usize,
    /// Number of their samples in the request.
    pub samples: usize,
    /// The labels of one rejected series.
    pub example: Option<Labels>,
    /// The name of the limit.
    pub limit: String,
    /// The error message.
    pub reason: String,
}

impl RejectedNewSeries {
    /// The value of `limit` if the series are not new, but have samples in a gap of their downsampled data.
    pub const DOWNSAMPLED: &str = "downsampled";
    /// The value of `limit` if a node has no room for the series.
    pub const NODE_FULL: &str = "storage.max-series";
    /// The value of `limit` if the series are not new, but have samples that lost a conflict.
    pub const CONFLICT: &str = "conflict";
}

/// Size limits for a label, series or metadata listing.
#[derive(Clone, Copy, Debug)]
pub struct ListBounds<'a> {
    /// If more items exist, the listing is truncated, to no fewer than this many.
    pub limit: usize,
    /// The budget to which the replicas' responses are charged.
    pub budget: &'a Arc<SampleBudget>,
}

/// Error for a write that was not acknowledged.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum WriteError {
    /// Some shards have no quorum, so it is unknown whether their series are stored. The client should retry.
    #[error(
        "{} shards of the request have no quorum; retry the request (shard {}: {}) (err-saturn-write-quorum)",
        missing.len(),
        missing.first().map_or(ShardId(0), |first| first.shard),
        missing.first().map_or("", |first| first.reason.as_str())
    )]
    NoQuorum {
        /// The shards without a quorum.
        missing: Vec<MissingShard>,
    },
}

/// Error for a read without any result. Failed replicas do not cause it: see [`Completeness`].
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ReadError {
    /// The selection exceeds a series limit.
    #[error("{reason}")]
    TooManySeries {
        /// The limit and what exceeded it.
        reason: String,
    },
    /// The query's sample or memory budget is exhausted.
    #[error(transparent)]
    OverBudget(#[from] OverBudget),
    /// A bug in the coordinator.
    #[error("the read ended unexpectedly: {0}")]
    Internal(String),
}

/// The result of a read, and whether it is complete.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ReadResult<T> {
    /// The merged data.
    pub value: T,
    /// Whether all shards had a quorum.
    pub completeness: Completeness,
}

/// Whether a result covers everything that was acknowledged before the read began.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Completeness {
    /// Every shard had a quorum.
    Complete,
    /// Some shards had no quorum. The result includes the data of their replicas that responded.
    Partial {
        /// The shards without a quorum, sorted by number.
        missing: Vec<MissingShard>,
    },
}
