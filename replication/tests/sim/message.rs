//! Requests and responses between simulated nodes.

use std::rc::Rc;

use saturn_model::ShardId;
use saturn_ring::{Epoch, Placement, ShardCommand, ShardRecord};

use crate::bitset::BitSet;

/// A sample of a shard, by its number there.
pub(crate) type Sample = usize;

/// A request to another node.
#[derive(Clone, Debug)]
pub(crate) enum Request {
    /// Store samples.
    Append(Vec<(ShardId, Epoch, Sample)>),
    /// Read whole shards, with this version of the member list.
    Select(Vec<(ShardId, Epoch)>, u64),
    PushPlacement(Rc<Placement>),
    PushRecord(ShardId, ShardRecord),
    PullPlacement,
    /// The next part of a shard. Without a stream one is opened.
    Frame {
        shard: ShardId,
        epoch: Epoch,
        stream: Option<u64>,
        cursor: usize,
    },
    /// Return all of the node's samples of a shard, for comparison.
    Digest(ShardId, Epoch),
    /// Propose a command to the presumed leader of the shard's group.
    Propose(ShardId, ShardCommand),
}

impl Request {
    /// A number for the trace.
    pub(crate) fn code(&self) -> u64 {
        match self {
            Self::Append(batches) => 100 + batches.len() as u64,
            Self::Select(shards, _) => 200 + shards.len() as u64,
            Self::PushPlacement(_) => 300,
            Self::PushRecord(shard, record) => 400 + u64::from(shard.0) + (record.epoch.0 << 16),
            Self::PullPlacement => 500,
            Self::Frame { shard, cursor, .. } => 600 + u64::from(shard.0) + ((*cursor as u64) << 16),
            Self::Digest(shard, _) => 700 + u64::from(shard.0),
            Self::Propose(shard, _) => 800 + u64::from(shard.0),
        }
    }
}

/// The reason why a replica rejected a request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Rejection {
    Stale(ShardRecord),
    Behind,
    NotOwner,
    OldMemberList,
}

/// A response from another node.
#[derive(Clone, Debug)]
pub(crate) enum Response {
    /// One result per batch.
    Appended(Vec<Result<(), Rejection>>),
    /// One result per shard.
    Selected(Vec<(ShardId, Result<BitSet, Rejection>)>),
    /// The pushed record or placement is on disk.
    Adopted,
    Placement(Rc<Placement>),
    Frame {
        stream: u64,
        words: Vec<u64>,
        is_last: bool,
    },
    Digest(BitSet),
    Proposed(ProposalOutcome),
    Rejected,
}

/// The outcome of a proposal.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ProposalOutcome {
    Committed,
    Rejected,
    NotLeader,
}
