//! The control plane: membership, ownership of shards, and the transfer of samples between nodes.
//!
//! The rest of a node uses it only through [`Cluster`]. The modules are listed from the bottom up, and no
//! directory imports a later one:
//! - `membership/`: this node's identity, gossip, and peer health.
//! - `peers/`: calls between nodes, and the local replica.
//! - `metadata/`: the Raft groups that hold the cluster's metadata, their reconciler, and the leader client.
//! - `shards/`: moves, repair and deletions.
//! - `joining/`: cluster formation and member registration.
//! - `peer_service.rs`: the gRPC service, which dispatches the calls of other nodes to the modules above.
//! - `lifecycle.rs`: startup and shutdown. `handle.rs`: the shared state. `join_stage.rs`: the progress of
//!   joining.
//! - `operator/`: operator commands and reports. `ring_status.rs`: the ring report and its metrics.
//! - `shard_store.rs`: the key-value store in each shard's Raft group, for the rest of a node.
//! - `backup.rs`: export and import of the cluster's settings.
//! - `recovery.rs`: forms a new cluster from the surviving nodes after the loss of a majority.
//! - `canary.rs`: checks that a sample written through one node can be read through another.
//! - [`Clock`]: the time to use when clocks disagree. [`tasks`]: background tasks whose panic ends the node.
//!   [`failpoints`]: points at which tests kill a node. [`Intervals`]: periods that tests shorten.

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
pub use core::{Cluster, ClusterError, Force};
pub use files::replace_file;
pub use intervals::Intervals;
pub use joining::RestartRequired;
pub use life::ClusterTasks;
pub use membership::identity::{DataDir, NodeRole};
pub use membership::neighbours::SettingText;
pub use membership::pressure::ClientWriteGuard;
pub use membership::secret_file::{SecretFile, SecretFileError, Secrets};
pub use metadata::questions::ServiceRequest;
pub use metadata::raft::StoreEntry;
pub use metadata::tenants::TenantFlag;
pub use operator::health::ClusterHealth;
pub use operator::keys::{IssuedKey, is_api_key};
pub use operator::tenants::TenantUsage;
pub use peers::clients::{Coordinator, NodePeers};
pub use peers::incoming::accept;
pub use peers::queries::{PeerQuery, PeerResponse};
pub use peers::replica::Replica;
pub use peers::spans;
pub use peers::tls::{NodeTls, NodeTlsError};
pub use rows::Leadership;
pub use shards::transfer::pace::MovesRate;
pub use stage::{ClusterOptions, ClusterSockets, LocalNode, ServingHandles};
