//! The control plane: membership, ownership of shards, and the transfer of samples between nodes.
//!
//! The rest of a node uses it only through [`Cluster`]. From the ground up; no folder imports one that comes after it:
//!
//! * `membership/`: what this node knows of itself and of the other members.
//! * `peers/`: calls between nodes, and the local replica.
//! * `metadata/`: the Raft groups that hold the cluster's metadata, their leaders, and how other nodes reach
//!   these.
//! * `shards/`: moves, repair and deletions.
//! * `joining/`: how a node comes to belong to a cluster.
//! * `service.rs`: takes the calls of other nodes, and hands each to one of the above.
//! * `life.rs`: the order in which all of that starts; `core.rs`: what a node has from then on; `stage.rs`: how far it is.
//! * `operator/`: what operators see and change; `report.rs`: placement and gossip as one table.
//! * `rows.rs`: what shards' Raft groups hold for the rest of a node.
//! * `backup.rs`: what an archive needs to know, and what a restored cluster takes back.
//! * `recovery.rs`: how the surviving nodes form a new cluster after the loss of a majority.
//! * `canary.rs`: whether a sample that was written through one node is found through another.
//! * [`Clock`]: the time to use when clocks disagree; [`tasks`]: background tasks whose panic ends the node;
//!   [`steps`]: points at which tests kill a node in the middle of a move; [`Intervals`]: periods that tests shorten.

mod backup;
mod canary;
pub mod clock;
mod core;
mod files;
mod intervals;
mod joining;
mod life;
mod membership;
mod metadata;
mod operator;
mod peers;
mod queries;
mod recovery;
mod report;
mod rows;
mod service;
mod shards;
mod stage;
pub mod steps;
pub mod tasks;

pub use backup::ClusterSettings;
pub use clock::Clock;
pub use core::{Cluster, Force, Refusal};
pub use files::replace_file;
pub use intervals::Intervals;
pub use joining::StartAgain;
pub use life::Running;
pub use membership::identity::{DataDir, Role};
pub use membership::neighbours::SettingText;
pub use membership::pressure::ClientWrite;
pub use membership::secret_file::{SecretFile, SecretProblem, Secrets};
pub use metadata::questions::Question;
pub use metadata::raft::Row;
pub use metadata::tenants::TenantFlag;
pub use operator::health::Health;
pub use operator::keys::{NewKey, is_key};
pub use operator::tenants::Held;
pub use peers::clients::{Coordinator, NodePeers};
pub use peers::incoming::accept;
pub use peers::queries::{PeerAnswer, PeerQuery};
pub use peers::replica::Replica;
pub use peers::spans;
pub use peers::tls::{NodeTls, TlsProblem};
pub use rows::Lead;
pub use shards::transfer::pace::MovesRate;
pub use stage::{Doors, LocalNode, Options, Sockets};
