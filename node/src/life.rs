//! The state of this node: one value that all its parts read.

use std::sync::Arc;

use saturn_cluster::{Cluster, Coordinator};
use saturn_query_frontend::Frontend;
use saturn_storage::Engine;
use tokio::sync::watch;

use crate::api::error::ApiError;
use crate::read_path::QuorumSource;

/// A node's life.
#[derive(Clone)]
pub(crate) enum Life {
    /// The storage is opening, or waits for the disk. The text says how far it is, or what is wrong.
    Opening(String),
    /// The node waits for the cluster to confirm it as a member.
    Joining { engine: Engine, cluster: Cluster },
    /// The node takes writes and answers queries.
    Serving(Arc<Serving>),
    /// The same, but the node will stop soon: clients should go elsewhere.
    Stopping(Arc<Serving>),
}

/// What a node can do once it belongs to a cluster.
pub(crate) struct Serving {
    pub(crate) engine: Engine,
    pub(crate) cluster: Cluster,
    pub(crate) coordinator: Coordinator,
    pub(crate) frontend: Frontend<QuorumSource>,
    /// Where it has its series from.
    pub(crate) source: Arc<QuorumSource>,
}

impl Life {
    /// What the node waits for while it is not ready.
    pub(crate) fn waits_for(&self) -> String {
        match self {
            Self::Opening(progress) => progress.clone(),
            Self::Joining { cluster, .. } => cluster.waiting_for(),
            Self::Serving(_) => "nothing".to_owned(),
            Self::Stopping(_) => "this node is stopping".to_owned(),
        }
    }
}

/// What a request needs is not there yet.
#[derive(Debug, thiserror::Error)]
#[error("this node is not ready yet: {0}")]
pub(crate) struct NotReady(String);

impl From<NotReady> for ApiError {
    fn from(error: NotReady) -> Self {
        Self::unavailable(error.to_string())
    }
}

/// The state of the node, as requests see it.
#[derive(Clone)]
pub(crate) struct Now(pub(crate) watch::Receiver<Life>);

impl Now {
    /// What serves clients.
    ///
    /// # Errors
    /// If this node does not belong to a cluster yet.
    pub(crate) fn serving(&self) -> Result<Arc<Serving>, NotReady> {
        match &*self.0.borrow() {
            Life::Serving(serving) | Life::Stopping(serving) => Ok(Arc::clone(serving)),
            other => Err(NotReady(other.waits_for())),
        }
    }

    /// The storage.
    ///
    /// # Errors
    /// If it is not open yet.
    pub(crate) fn engine(&self) -> Result<Engine, NotReady> {
        match &*self.0.borrow() {
            Life::Opening(progress) => Err(NotReady(progress.clone())),
            Life::Joining { engine, .. } => Ok(engine.clone()),
            Life::Serving(serving) | Life::Stopping(serving) => Ok(serving.engine.clone()),
        }
    }

    /// The node's part in its cluster.
    ///
    /// # Errors
    /// If its storage is not open yet.
    pub(crate) fn cluster(&self) -> Result<Cluster, NotReady> {
        match &*self.0.borrow() {
            Life::Opening(progress) => Err(NotReady(progress.clone())),
            Life::Joining { cluster, .. } => Ok(cluster.clone()),
            Life::Serving(serving) | Life::Stopping(serving) => Ok(serving.cluster.clone()),
        }
    }
}
