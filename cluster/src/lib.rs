//! The control plane: membership, ownership of shards, and the transfer of samples between nodes.
//!
//! The rest of a node uses it through [`Cluster`] and [`NodeState`], and receives calls from it through
//! [`Services`].
//!
//! - `membership/`: this node's identity, gossip, and peer health.
//! - `peers/`: calls between nodes, and the local replica.
//! - `metadata/`: the Raft groups that hold the cluster's metadata, their reconciler, and the leader client.
//! - `shards/`: moves, repair, healing and deletions.
//! - `joining/`: cluster formation, member registration, salvage, and recovery after the loss of a majority.
//! - `operator/`: operator commands and reports.
//! - `services/`: requests between the services of nodes, and the key-value store of each shard.
//! - `runtime/`: the clock, background tasks, timer intervals and failpoints.
//! - `peer_service.rs`: the gRPC service, which dispatches the calls of other nodes to the modules above.
//! - `lifecycle.rs`: startup and shutdown. `handover.rs`: the transfer of leaderships before a stop.
//! - `handle.rs`: the shared state. `node_state.rs`: the node's phase.

mod handle;
mod handover;
mod joining;
mod lifecycle;
mod membership;
mod metadata;
mod node_state;
mod operator;
mod peer_service;
mod peers;
mod runtime;
mod services;
mod shards;

pub use handle::{Cluster, ClusterError, Force};
pub use joining::RestartRequired;
pub use joining::salvage::{NeedsSalvage, SalvageReport, salvage};
pub use joining::stage::{ClusterOptions, ClusterSockets, LocalNode, ServingHandles};
pub use lifecycle::ClusterTasks;
pub use membership::backpressure::ClientWriteGuard;
pub use membership::data_dir::{DataDir, NodeRole};
pub use metadata::raft::region_codec::{replication_from_message, replication_message};
pub use metadata::raft::{Leadership, Rejection, StoreEntry};
pub use metadata::tenant_sync::{SettingParsers, TenantFlag, per_shard_limit};
pub use node_state::{Lifecycle, NodeContext, NodeState, NotReady, Serving};
pub use operator::api_keys::{DeclaredKey, IssuedKey, is_api_key};
pub use operator::backup::ClusterSettings;
pub use operator::credentials::PeerHandshakes;
pub use operator::erasure::ShardPosition;
pub use operator::expiring::Expiry;
pub use operator::health::ClusterHealth;
pub use operator::missing::AcceptedLoss;
pub use operator::usage::{GroupShare, TenantUsage, UsageMeter};
pub use peers::arrivals::{Arrivals, Arrived};
pub use peers::clients::NodePeers;
pub use peers::coordinator::Coordinator;
pub use peers::listener::accept;
pub use peers::replica::{Replica, SeriesVisitor, ShardScan, rejection_of};
pub use peers::spans;
pub use peers::tls::{NodeTls, NodeTlsError};
pub use runtime::clock::Clock;
pub use runtime::files::replace_file;
pub use runtime::intervals::Intervals;
pub use runtime::metrics::encode_metric;
pub use runtime::{clock, failpoints, shared_reads, tasks};
pub use saturn_encryption::{Encryption, KeyStore, KeyStoreError, SecretFile, SecretFileError, Secrets};
pub use saturn_storage::{Engine, FoundSeries, NeededSamples, RetentionHorizon, SeriesReader, inline};
pub use services::calls::{CallError, Reply, encode_json};
pub use services::erasure::{EntryErasure, ErasableEntries};
pub use services::leader_map::{LeaderKey, LeaderMap, Locked};
pub use services::leader_tasks::LeaderTask;
pub use services::queries::{PeerQueryHandler, PeerResponse};
pub use services::quota::OverQuota;
pub use services::registry::{DerivedMetric, DocumentChanges, Services, StandbyDocuments, StandbyService};
pub use services::requests::{Decode, Json, Protobuf, Service, ServiceCall, ServiceError, ServiceResult};
pub use services::{documents, families, imports, store, tenant_directory};
pub use shards::healing::archive::{ArchiveSource, RestoreStep};
pub use shards::history::{HistoryClient, HistoryError, ShardCopy};
pub use shards::transfer::rate_limit::MovesRate;
