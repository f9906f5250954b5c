//! The lifecycle state of this node, which all its services read.

use std::sync::Arc;

use saturn_query_frontend::{Frontend, QuorumSource};
use saturn_storage::Engine;
use tokio::sync::watch;
use saturn_api::ApiError;

use crate::{Cluster, Coordinator};



/// The phase of a node's lifecycle.
#[derive(Clone)]
pub(crate) enum Lifecycle {
    /// The storage is opening, or waits for the disk. The string describes the progress or the problem.
    Opening(String),
    /// The node waits for the cluster to confirm it as a member.
    Joining { engine: Engine, cluster: Cluster },
    /// The node accepts writes and queries.
    Serving(Arc<Serving>),
    /// The node still serves, but will stop soon: clients should use another node.
    Stopping(Arc<Serving>),
}

/// The handles of a node that has joined its cluster.
pub(crate) struct Serving {
    pub(crate) engine: Engine,
    pub(crate) cluster: Cluster,
    pub(crate) coordinator: Coordinator,
    pub(crate) frontend: Frontend<QuorumSource>,
    /// Where it has its series from.
    pub(crate) source: Arc<QuorumSource>,
}

impl Lifecycle {
    /// The reason why the node is not ready.
    pub(crate) fn waiting_for(&self) -> String {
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
pub(crate) struct NotReady(String);

impl From<NotReady> for ApiError {
    fn from(error: NotReady) -> Self {
        Self::unavailable(error.to_string())
    }
}

/// Read access to the current lifecycle phase.
#[derive(Clone)]
pub(crate) struct NodeState(pub(crate) watch::Receiver<Lifecycle>);

impl NodeState {
    /// Returns the handles for serving clients.
    ///
    /// # Errors
    ///
    /// If this node has not joined a cluster yet.
    pub(crate) fn serving(&self) -> Result<Arc<Serving>, NotReady> {
        match &*self.0.borrow() {
            Lifecycle::Serving(serving) | Lifecycle::Stopping(serving) => Ok(Arc::clone(serving)),
            other => Err(NotReady(other.waiting_for())),
        }
    }

    /// Returns the storage engine.
    ///
    /// # Errors
    ///
    /// If it is not open yet.
    pub(crate) fn engine(&self) -> Result<Engine, NotReady> {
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
    pub(crate) fn cluster(&self) -> Result<Cluster, NotReady> {
        match &*self.0.borrow() {
            Lifecycle::Opening(progress) => Err(NotReady(progress.clone())),
            Lifecycle::Joining { cluster, .. } => Ok(cluster.clone()),
            Lifecycle::Serving(serving) | Lifecycle::Stopping(serving) => Ok(serving.cluster.clone()),
        }
    }
}
