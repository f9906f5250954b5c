//! Joining a cluster: `seeds.rs` resolves the join list, `formation.rs` obtains a placement, `disk_check.rs`
//! and `divergence.rs` detect rolled-back disks, and `registration.rs` waits until the cluster accepts the node.
//!
//! If the data directory does not fit the cluster, the node stops with an error that says why.

pub(crate) mod changed_flags;
pub(crate) mod disk_check;
mod divergence;
pub(crate) mod formation;
pub(crate) mod recovery;
pub(crate) mod registration;
pub(crate) mod salvage;
pub(crate) mod seeds;
pub(crate) mod stage;

use std::sync::atomic::AtomicBool;
use std::sync::{Arc, OnceLock};
use std::time::Instant;

use saturn_ring::Member;
use tokio::sync::{mpsc, watch};

use crate::joining::seeds::Seeds;
use crate::membership::data_dir::{DataDir, NodeRole};
use crate::membership::durability::DurablePositions;
use crate::membership::gossip::{GossipRequest, GossipView};
use crate::metadata::raft::starting_log::StartingLog;
use crate::peers::clients::Connections;

/// The settings and handles that the steps of joining share.
pub(crate) struct JoinContext {
    pub(crate) role: NodeRole,
    pub(crate) me: Member,
    pub(crate) data: DataDir,
    /// The resolved addresses of the join list.
    pub(crate) seeds: watch::Receiver<Seeds>,
    /// Minimum number of members of a new cluster, or 0 if it is not set.
    pub(crate) expected: usize,
    /// Whether this node takes part in the initial formation of the cluster.
    pub(crate) is_initial_member: Arc<AtomicBool>,
    pub(crate) replication_factor: u8,
    pub(crate) shards: u16,
    /// Share of data that this node should hold, relative to the others of its zone.
    pub(crate) weight: u32,
    pub(crate) started: Instant,
    pub(crate) view: watch::Receiver<GossipView>,
    pub(crate) gossip: mpsc::Sender<GossipRequest>,
    pub(crate) connections: Arc<Connections>,
    /// Publishes the reason why the node is not ready yet.
    pub(crate) waiting_for: watch::Sender<String>,
    pub(crate) positions: Arc<DurablePositions>,
    /// Set before the node has a placement to answer with.
    pub(crate) starting_log: Arc<OnceLock<StartingLog>>,
}

/// The node must restart: its data directory has a new generation, or its storage had stopped and can be
/// reopened.
#[derive(Debug, thiserror::Error)]
#[error("this node must restart")]
pub struct RestartRequired;
