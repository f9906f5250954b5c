//! The [`Cluster`] handle, its shared state and its error type. Startup is in `lifecycle.rs`, and operator
//! commands are in `operator/`.

use std::sync::atomic::AtomicBool;
use std::sync::{Arc, OnceLock};

use saturn_ring::NodeId;
use tokio::sync::{Notify, mpsc, watch};

use crate::joining::recovery::RecoveryParticipant;
use crate::joining::stage::{ClusterOptions, JoinStage, LocalNode, ServingState};
use crate::membership::durability::DurablePositions;
use crate::membership::gossip::{GossipRequest, GossipView};
use crate::membership::peer_health::PeerHealth;
use crate::metadata::leader_client::LeaderClient;
use crate::metadata::raft::starting_log::StartingLog;
use crate::metadata::raft::{ProposeError, Rejection};
use crate::operator::blocked::BlockedLog;
use crate::operator::ring_status::RingStatus;
use crate::peers::clients::Connections;
use crate::peers::rpc_auth::ClusterToken;
use crate::services::quota::StoreUsage;
use crate::services::requests::ServiceError;
use crate::services::tenant_cache::TenantCache;
use crate::shards::healing::state::HealingState;
use crate::shards::markers::RepairMarkers;
use crate::shards::repair::Repairer;
use crate::shards::transfer::Transfers;

/// The handle through which the rest of a node uses its cluster. Clones share their state.
#[derive(Clone)]
pub struct Cluster(pub(crate) Arc<ClusterInner>);

/// The state behind [`Cluster`], which lives as long as the node takes part in the cluster.
pub(crate) struct ClusterInner {
    pub(crate) node: LocalNode,
    pub(crate) options: ClusterOptions,
    pub(crate) token: ClusterToken,
    pub(crate) peer_health: Arc<PeerHealth>,
    pub(crate) healing: Arc<HealingState>,
    pub(crate) ring: RingStatus,
    pub(crate) stage: watch::Sender<JoinStage>,
    /// Why the node does not serve yet.
    pub(crate) waiting_for: watch::Sender<String>,
    pub(crate) positions: Arc<DurablePositions>,
    /// Set before the node has a placement to answer with.
    pub(crate) starting_log: Arc<OnceLock<StartingLog>>,
    pub(crate) connections: Arc<Connections>,
    pub(crate) view: watch::Receiver<GossipView>,
    pub(crate) gossip: mpsc::Sender<GossipRequest>,
    /// Whether this node takes part in the initial formation of the cluster.
    pub(crate) is_initial_member: Arc<AtomicBool>,
    /// Notified when the node must restart to apply a recovery.
    pub(crate) restart: Arc<Notify>,
    pub(crate) markers: Arc<RepairMarkers>,
    pub(crate) blocked: BlockedLog,
    pub(crate) store_usage: StoreUsage,
    pub(crate) tenant_cache: TenantCache,
}

impl ClusterInner {
    /// Returns the executor of this node's recovery steps.
    pub(crate) fn participant(&self) -> RecoveryParticipant {
        RecoveryParticipant {
            me: self.node.me.clone(),
            data: self.node.data.clone(),
            peer_health: Arc::clone(&self.peer_health),
            healing: Arc::clone(&self.healing),
            restart: Arc::clone(&self.restart),
        }
    }

    pub(crate) fn repairer(&self, leader_client: &LeaderClient, transfers: Arc<Transfers>) -> Repairer {
        let (clock, catch_up) = (Arc::clone(&self.node.clock), Arc::clone(self.peer_health.catch_up()));
        Repairer::new(leader_client.clone(), transfers, clock, catch_up, Arc::clone(&self.healing))
    }
}

/// Error for a cluster operation that was not carried out.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ClusterError {
    /// The request is invalid.
    #[error("{0}")]
    Invalid(String),
    /// The requested object does not exist.
    #[error("{0}")]
    NotFound(String),
    /// The operation would lose data or availability, and was not forced.
    #[error("{0}")]
    Unsafe(String),
    /// A service rejected the request.
    #[error(transparent)]
    Rejected(Rejection),
    /// The operation is temporarily impossible.
    #[error("{0}")]
    Unavailable(String),
}

impl From<ProposeError> for ClusterError {
    fn from(error: ProposeError) -> Self {
        match error {
            ProposeError::Rejected(reason) => Self::Invalid(reason),
            ProposeError::Service(rejection) => Self::Rejected(rejection),
            other => Self::Unavailable(other.to_string()),
        }
    }
}

impl From<ClusterError> for ServiceError {
    fn from(error: ClusterError) -> Self {
        let rejected = |status, message| Self::Rejected(Rejection { status, message });
        match error {
            ClusterError::Invalid(message) => rejected(400, message),
            ClusterError::NotFound(message) => rejected(404, message),
            ClusterError::Unsafe(message) => rejected(409, message),
            ClusterError::Rejected(rejection) => Self::Rejected(rejection),
            ClusterError::Unavailable(message) => Self::Unavailable(message),
        }
    }
}

/// Whether the operator forces an unsafe operation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Force {
    /// Unsafe operations are rejected.
    No,
    /// Unsafe operations are carried out.
    Yes,
}

impl Cluster {
    /// Why the node does not serve yet.
    pub fn waiting_for(&self) -> String {
        self.0.waiting_for.borrow().clone()
    }

    /// The id of this node.
    pub fn id(&self) -> &NodeId {
        &self.0.node.me.id
    }

    /// Whether `node` is a member or takes part in gossip.
    pub fn has_node(&self, node: &NodeId) -> Result<bool, ClusterError> {
        if self.0.view.borrow().member(node).is_some() {
            return Ok(true);
        }
        let placement = self.leader_client()?.placement.load();
        Ok(placement.members.iter().any(|member| member.id == *node))
    }

    pub(crate) fn leader_client(&self) -> Result<LeaderClient, ClusterError> {
        let leader_client = self.0.stage.borrow().leader_client().cloned();
        let not_yet = || ClusterError::Unavailable("this node has not joined a cluster yet".into());
        leader_client.ok_or_else(not_yet)
    }

    pub(crate) fn serving(&self) -> Result<Arc<ServingState>, ClusterError> {
        let serving = self.0.stage.borrow().serving().cloned();
        let not_yet = || format!("this node is not ready yet: {}", self.waiting_for());
        serving.ok_or_else(|| ClusterError::Unavailable(not_yet()))
    }
}
