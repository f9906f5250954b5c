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

mod handle;
mod joining;
mod lifecycle;
mod membership;
mod metadata;
mod operator;
mod peer_service;
mod peers;
mod runtime;
mod services;
mod shards;

pub use handle::{Cluster, ClusterError, Force};
pub use joining::RestartRequired;
pub use joining::stage::{ClusterOptions, ClusterSockets, LocalNode, ServingHandles};
pub use lifecycle::ClusterTasks;
pub use membership::backpressure::ClientWriteGuard;
pub use membership::data_dir::{DataDir, NodeRole};
pub use membership::peer_health::SettingText;
pub use membership::secret_file::{SecretFile, SecretFileError, Secrets};
pub use metadata::raft::StoreEntry;
pub use metadata::tenant_sync::TenantFlag;
pub use operator::api_keys::{IssuedKey, is_api_key};
pub use operator::backup::ClusterSettings;
pub use operator::health::ClusterHealth;
pub use operator::tenants::TenantUsage;
pub use peers::clients::{Coordinator, NodePeers};
pub use peers::listener::accept;
pub use peers::replica::Replica;
pub use peers::spans;
pub use peers::tls::{NodeTls, NodeTlsError};
pub use runtime::clock::Clock;
pub use runtime::files::replace_file;
pub use runtime::intervals::Intervals;
pub use runtime::{clock, failpoints, tasks};
pub use services::entries::Leadership;
pub use services::queries::{PeerQuery, PeerResponse};
pub use services::registry::ServiceRequest;
pub use shards::transfer::rate_limit::MovesRate;
