//! The stages of joining a cluster, and the options and resources with which a node starts.

use std::net;
use std::sync::Arc;
use std::time::Instant;

use parking_lot::Mutex;
use prometheus_client::registry::Registry;
use saturn_encryption::SecretFile;
use saturn_model::MemoryPool;
use saturn_replication::PlacementHandle;
use saturn_ring::{Member, TenantConfigs};
use saturn_storage::Engine;

use crate::membership::data_dir::{DataDir, NodeRole};
use crate::metadata::leader_client::LeaderClient;
use crate::metadata::tenant_sync::{SettingParsers, TenantFlag};
use crate::peers::coordinator::Coordinator;
use crate::peers::replica::Replica;
use crate::peers::tls::NodeTls;
use crate::runtime::clock::Clock;
use crate::services::registry::Services;
use crate::shards::history::HistoryClient;
use crate::shards::moves::Mover;
use crate::shards::transfer::rate_limit::MovesRate;

/// The operator's settings for a node's part in its cluster.
#[derive(Clone, Debug)]
pub struct ClusterOptions {
    /// Whether the node is a member or a frontend.
    pub role: NodeRole,
    /// Gossip addresses `HOST:PORT` of the members. Empty: this node is alone.
    pub join: Vec<String>,
    /// Minimum number of nodes that form a new cluster. With 0, it follows from the join list.
    pub expected: usize,
    /// Number of replicas of each shard.
    pub replication_factor: u8,
    /// Whether the operator has set the replication factor, so that a difference from the cluster's matters.
    pub has_replication_factor: bool,
    /// Whether a node that was removed from the cluster joins it again as a new node.
    pub rejoins: bool,
    /// Number of shards.
    pub shards: u16,
    /// Share of data that this node should hold, relative to the others of its zone.
    pub weight: u32,
    /// The cluster's secret. Without one, only this host can reach the node.
    pub secret: Option<SecretFile>,
    /// Certificates for connections with other nodes. Without them, these have no TLS.
    pub tls: Option<NodeTls>,
    /// Rate limit for incoming shard transfers.
    pub moves_rate: MovesRate,
    /// Maximum number of series for which the references of other replicas are cached.
    pub references_max: usize,
    /// Whether reads prefer the replicas in this node's zone.
    pub prefers_own_zone: bool,
    /// The tenant settings to use until the cluster has initialised its own. A new cluster takes over those
    /// of its first node.
    pub tenants: Arc<TenantConfigs>,
    /// The tenant settings that were set by flags. See `changed_flags.rs` for those that differ from the cluster.
    pub tenant_flags: Vec<TenantFlag>,
    /// The parsers of tenant settings.
    pub parsers: SettingParsers,
}

/// The resources of this node, with its storage already open.
pub struct LocalNode {
    /// The identity and addresses that it announces.
    pub me: Member,
    /// Its data directory.
    pub data: DataDir,
    /// Its clock.
    pub clock: Arc<Clock>,
    /// Its storage.
    pub engine: Engine,
    /// The memory budget of all requests.
    pub memory: MemoryPool,
    /// Its metrics registry.
    pub registry: Arc<Mutex<Registry>>,
    /// When its process started.
    pub started: Instant,
    /// The services that handle requests and queries from other nodes.
    pub services: Services,
}

/// The sockets on which other nodes reach this one.
pub struct ClusterSockets {
    /// The gRPC listener.
    pub grpc: net::TcpListener,
    /// The gossip socket.
    pub gossip: net::UdpSocket,
}

/// The handles for reads and writes, available once the cluster has confirmed the node.
#[derive(Clone)]
pub struct ServingHandles {
    /// The coordinator over all replicas.
    pub coordinator: Coordinator,
    /// The local replica.
    pub replica: Replica,
}

/// How far a node has joined its cluster. Each stage includes the resources of the earlier ones.
#[derive(Clone, Default)]
pub(crate) enum JoinStage {
    /// The node waits for a placement.
    #[default]
    Joining,
    /// The node has a placement, and requests its last durable WAL position from its peers.
    Placed(Arc<PlacementHandle>),
    /// The node takes part in Raft groups, and waits to be confirmed as a member.
    Registering(LeaderClient),
    /// The node serves reads and writes.
    Serving(Arc<ServingState>),
}

/// The resources of a node that is serving.
pub(crate) struct ServingState {
    pub(crate) leader_client: LeaderClient,
    pub(crate) handles: ServingHandles,
    pub(crate) mover: Mover,
    pub(crate) history: HistoryClient,
}

impl JoinStage {
    pub(crate) fn placement(&self) -> Option<&Arc<PlacementHandle>> {
        match self {
            Self::Joining => None,
            Self::Placed(placement) => Some(placement),
            Self::Registering(_) | Self::Serving(_) => {
                self.leader_client().map(|leader_client| &leader_client.placement)
            }
        }
    }

    pub(crate) fn leader_client(&self) -> Option<&LeaderClient> {
        match self {
            Self::Joining | Self::Placed(_) => None,
            Self::Registering(leader_client) => Some(leader_client),
            Self::Serving(serving) => Some(&serving.leader_client),
        }
    }

    pub(crate) fn serving(&self) -> Option<&Arc<ServingState>> {
        match self {
            Self::Serving(serving) => Some(serving),
            _ => None,
        }
    }
}
