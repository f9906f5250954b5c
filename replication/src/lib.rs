//! Three replicas as one: quorum append and read merge.
//!
//! * [`Peers`]: how the replicas are reached; the node supplies it. Requests and replies are beside it.
//! * [`PlacementHandle`]: the placement that this node acts on. Epochs only grow, and changes are durable before
//!   they are visible.
//! * [`Coordinator`]: [`Coordinator::write`] and the reads. It builds on pure parts: [`QuorumTracker`] (which
//!   replicas have stored what), [`ReadProgress`] (which replicas to ask next), `merge` (many answers into one),
//!   and `taking` (the memory held meanwhile). `compare` reads samples once and lets the other replicas confirm them. The first two are public for the simulator in `tests/sim/`, which
//!   runs them without a network or a clock.
//! * `delete`: deletions on all replicas; `cardinality`: counts from one replica of each shard.
//!
//! Invariants: a write is acknowledged if and only if a quorum of each of its shards' replicas has stored every
//! series under one epoch; a read names the shards that it does not cover.
//!
//! This crate does not use the storage engine, gRPC, HTTP or configuration. There is no hinted handoff yet: a
//! replica that missed a write catches up when the write is sent again, or when the node compares its replicas
//! (`cluster/src/shards/repair.rs`).

mod answers;
mod cardinality;
mod coordinator;
mod core;
mod delete;
mod handle;
mod metrics;
mod peers;
mod quorum;
mod reads;
mod requests;
mod tenants;
mod write;

pub use answers::{
    Completeness, LabelSource, ListBounds, MissingShard, ReadAnswer, ReadError, RefusedNewSeries, ShardWrite,
    WriteError,
};
pub use coordinator::Coordinator;
pub use core::Settings;
pub use delete::Missing;
pub use handle::{AdoptError, Adoption, Held, MemberList, PersistError, PlacementHandle};
pub use peers::Peers;
pub use quorum::{QuorumState, QuorumTracker};
pub use reads::changes::Moment;
pub use reads::compare::{Differing, Freshness, Others, Readers};
pub use reads::progress::{Ask, RESTARTS_MAX, ReadProgress};
pub use reads::taking::{SelectSink, Taking};
pub use requests::{
    AppendRequest, Batch, BatchReply, CardinalityReply, CardinalityRequest, Changes, FencedBatch, LabelItems,
    LabelsAnswer, LabelsQuestion, LabelsRequest, PeerError, Position, Replies, SelectRequest, ShardRefusal,
    ShardReply,
};
pub use tenants::Tenant;
