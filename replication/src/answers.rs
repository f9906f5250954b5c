//! What is written, and what writes and reads answer.

use std::sync::Arc;

use saturn_model::{Labels, OverBudget, SampleBudget, ShardBatch, ShardId};

/// The part of a write request that belongs to one shard.
#[derive(Clone, Debug)]
pub struct ShardWrite {
    /// The samples, without labels.
    pub batch: Arc<ShardBatch>,
    /// For each series of the batch its index in the whole request, for [`LabelSource`].
    pub series: Vec<u32>,
}

/// Finds the labels of a request's series in the request again. Called only for series that a replica does not
/// know.
pub trait LabelSource: Send + Sync + 'static {
    /// The labels of the series with this index in the request.
    fn labels(&self, series: u32) -> Labels;

    /// Bytes that this holds in memory for as long as a replica may ask for labels.
    fn held_bytes(&self) -> usize {
        0
    }
}

/// A shard that an answer does not cover, or that a write did not reach.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MissingShard {
    /// Which shard.
    pub shard: ShardId,
    /// What its replicas said.
    pub reason: String,
    /// Whether some of its replicas answered: their data is in the answer.
    pub is_partly_read: bool,
}

/// New series that the replicas refused because of a limit, while everything else of the write was stored.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RefusedNewSeries {
    /// How many.
    pub series: usize,
    /// How many samples they have in the request.
    pub samples: usize,
    /// One of them.
    pub example: Option<Labels>,
    /// The name of the limit.
    pub limit: String,
    /// What it says.
    pub reason: String,
}

impl RefusedNewSeries {
    /// Stands for the name of a limit if the series are not new, but have samples in a gap of their downsampled data.
    pub const DOWNSAMPLED: &str = "downsampled";
}

/// How much a list may hold.
#[derive(Clone, Copy, Debug)]
pub struct ListBounds<'a> {
    /// If there are more items, it has some of them, and at least so many.
    pub limit: usize,
    /// What replicas' answers are charged to.
    pub budget: &'a Arc<SampleBudget>,
}

/// Why a write was not acknowledged.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum WriteError {
    /// Some shards have no quorum: whether their series are stored is unknown. Send the request again.
    #[error(
        "{} shards of the request have no quorum; send the request again (shard {}: {})",
        missing.len(),
        missing.first().map_or(ShardId(0), |first| first.shard),
        missing.first().map_or("", |first| first.reason.as_str())
    )]
    NoQuorum {
        /// Those shards.
        missing: Vec<MissingShard>,
    },
}

/// Why a read has no answer at all. Failed replicas are not a reason: see [`Completeness`].
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ReadError {
    /// Select less.
    #[error("{reason}")]
    TooManySeries {
        /// The limit and what exceeded it.
        reason: String,
    },
    /// The budget is used up: select less, or try again later.
    #[error(transparent)]
    OverBudget(#[from] OverBudget),
    /// This is a defect of the coordinator.
    #[error("the read ended unexpectedly: {0}")]
    Internal(String),
}

/// An answer and what it covers.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ReadAnswer<T> {
    /// The answer.
    pub value: T,
    /// What it covers.
    pub completeness: Completeness,
}

/// Whether an answer covers everything that was acknowledged before the read began.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Completeness {
    /// It does.
    Complete,
    /// These shards had no quorum. Answers of single replicas are included.
    Partial {
        /// By shard number.
        missing: Vec<MissingShard>,
    },
}
