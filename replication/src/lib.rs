//! Replication: quorum writes and merged reads over the replicas of all shards.
//!
//! - [`Peers`]: the transport to the replicas, which the node supplies.
//! - [`PlacementHandle`]: the placement that this node acts on. Epochs only grow, and changes are durable
//!   before they are visible.
//! - [`Coordinator`]: [`Coordinator::write`] and the reads. It builds on [`QuorumTracker`] (counts
//!   acknowledgements), [`ReadProgress`] (chooses the replicas to read), `merge` (merges their responses) and
//!   `budget` (accounts for their memory). `compare` reads samples from one replica and lets the others
//!   confirm them. The first two are public for the simulator in `tests/sim/`, which runs them without a
//!   network or a clock.
//! - `delete`: deletions on all replicas. `cardinality`: counts from one replica of each shard.
//!
//! Invariants: a write is acknowledged if and only if a quorum of each of its shards' replicas has stored
//! every series under one epoch; a read reports the shards that it does not cover.
//!
//! This crate does not use the storage engine, gRPC, HTTP or configuration. There is no hinted handoff: a
//! replica that missed a write catches up when the write is retried, or through repair
//! (`cluster/src/shards/repair.rs`).

mod cardinality;
mod context;
mod coordinator;
mod delete;
mod metrics;
mod peers;
mod placement_handle;
mod quorum;
mod read_roles;
mod reads;
mod requests;
mod tenants;
mod types;
mod write;

pub use context::CoordinatorSettings;
pub use coordinator::Coordinator;
pub use delete::FailedNodes;
pub use peers::Peers;
pub use placement_handle::{AdoptError, Adoption, MemberList, PersistError, PersistGuard, PlacementHandle};
pub use quorum::{QuorumState, QuorumTracker};
pub use read_roles::ReadRoles;
pub use reads::budget::{BudgetTracker, SelectSink};
pub use reads::compare::{Freshness, PeerDigests, ShardAssignment, Subset};
pub use reads::locate::SeriesLocations;
pub use reads::position::ReadPosition;
pub use reads::progress::{RESTARTS_MAX, Reach, ReadProgress, ReplicaCall};
pub use requests::{
    AppendRequest, BatchReply, CardinalityReply, CardinalityRequest, CompareBasis, CompareReply,
    CompareRequest, FencedBatch, LabelItems, LabelsQuery, LabelsRequest, LabelsResponse, OverLimit,
    PeerError, PositionRecorder, ReplicaChanges, ReplicaPosition, Replies, ReplyBatcher, SelectRequest,
    ShardRejection, ShardReply, Unstored,
};
pub use tenants::Tenant;
pub use types::{
    Completeness, LabelSource, ListBounds, MissingShard, ReadError, ReadResult, RejectedNewSeries,
    ShardWrite, WriteError,
};
