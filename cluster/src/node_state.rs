//! The lifecycle state of this node, which all its services read.

use std::sync::Arc;

use saturn_encryption::Encryption;
use saturn_model::{Fingerprint, MemoryPool, ShardId, TenantId};
use saturn_storage::Engine;
use tokio::sync::watch;

use crate::handle::Cluster;
use crate::peers::coordinator::Coordinator;
use crate::peers::replica::Replica;
use crate::runtime::clock::Clock;
use crate::services::registry::Services;
use crate::services::requests::ServiceError;

/// The phase of a node's lifecycle.
#[derive(Clone)]
pub enum Lifecycle {
    /// The storage is opening, or waits for the disk. The string describes the progress or the problem.
    Opening(String),
    /// The node waits for the cluster to confirm it as a member.
    Joining {
        /// The storage engine.
        engine: Engine,
        /// The cluster handle.
        cluster: Cluster,
    },
    /// The node accepts writes and queries.
    Serving(Arc<Serving>),
    /// The node still serves, but will stop soon: clients should use another node.
    Stopping(Arc<Serving>),
}

/// The handles of a node that has joined its cluster.
pub struct Serving {
    /// The storage engine.
    pub engine: Engine,
    /// The cluster handle.
    pub cluster: Cluster,
    /// Quorum reads and writes over all replicas.
    pub coordinator: Coordinator,
    /// The local replica.
    pub replica: Replica,
}

impl Serving {
    /// The number of shards with which the cluster was formed. Only these hold state other than samples, so that
    /// it never has to move.
    pub fn initial_shard_count(&self, tenant: &TenantId) -> u16 {
        self.coordinator.tenant(tenant).write_shards.initial_cluster_shards()
    }

    /// The shard whose leader holds a tenant's documents and notification state.
    pub fn tenant_shard(&self, tenant: &TenantId) -> ShardId {
        Fingerprint::of(tenant, "").shard(self.initial_shard_count(tenant))
    }
}

/// The resources that all services of a node share.
#[derive(Clone)]
pub struct NodeContext {
    /// The lifecycle state.
    pub state: NodeState,
    /// The clock.
    pub clock: Arc<Clock>,
    /// The memory budget of all requests.
    pub memory: MemoryPool,
    /// The registry of all services.
    pub services: Services,
    /// The encryption of the data directory.
    pub encryption: Encryption,
}

impl Lifecycle {
    /// The reason why the node is not ready.
    pub fn waiting_for(&self) -> String {
        match self {
            Self::Opening(progress) => progress.clone(),
            Self::Joining { cluster, .. } => cluster.waiting_for(),
            Self::Serving(_) => "nothing".to_owned(),
            Self::Stopping(_) => "this node is stopping".to_owned(),
        }
    }
}

/// The node has not yet reached the phase that a request needs.
#[derive(Debug, thiserror::Error)]
#[error("this node is not ready yet: {0}")]
pub struct NotReady(String);

impl From<NotReady> for ServiceError {
    fn from(error: NotReady) -> Self {
        Self::unavailable(error)
    }
}

/// Read access to the current lifecycle phase.
#[derive(Clone)]
pub struct NodeState(pub watch::Receiver<Lifecycle>);

impl NodeState {
    /// Returns the handles for serving clients.
    ///
    /// # Errors
    ///
    /// If this node has not joined a cluster yet.
    pub fn serving(&self) -> Result<Arc<Serving>, NotReady> {
        match &*self.0.borrow() {
            Lifecycle::Serving(serving) | Lifecycle::Stopping(serving) => Ok(Arc::clone(serving)),
            other => Err(NotReady(other.waiting_for())),
        }
    }

    /// Waits until this node has joined its cluster.
    pub async fn until_serving(&self) -> Arc<Serving> {
        let mut lifecycle = self.0.clone();
        loop {
            if let Ok(serving) = self.serving() {
                return serving;
            }
            if lifecycle.changed().await.is_err() {
                // The node is ending.
                return std::future::pending().await;
            }
        }
    }

    /// See [`Cluster::record_blocked`].
    pub fn record_blocked(&self, setting: &'static str, subject: &str) {
        if let Ok(cluster) = self.cluster() {
            cluster.record_blocked(setting, subject);
        }
    }

    /// Returns the storage engine.
    ///
    /// # Errors
    ///
    /// If it is not open yet.
    pub fn engine(&self) -> Result<Engine, NotReady> {
        match &*self.0.borrow() {
            Lifecycle::Opening(progress) => Err(NotReady(progress.clone())),
            Lifecycle::Joining { engine, .. } => Ok(engine.clone()),
            Lifecycle::Serving(serving) | Lifecycle::Stopping(serving) => Ok(serving.engine.clone()),
        }
    }

    /// Returns the cluster handle.
    ///
    /// # Errors
    ///
    /// If the storage is not open yet.
    pub fn cluster(&self) -> Result<Cluster, NotReady> {
        match &*self.0.borrow() {
            Lifecycle::Opening(progress) => Err(NotReady(progress.clone())),
            Lifecycle::Joining { cluster, .. } => Ok(cluster.clone()),
            Lifecycle::Serving(serving) | Lifecycle::Stopping(serving) => Ok(serving.cluster.clone()),
        }
    }
}
