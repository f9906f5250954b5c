//! Status and admin API: the node, the ring, tenants, API keys, the archive and the storage.

pub(crate) mod archive;
pub(crate) mod audit;
mod conditions;
pub(crate) mod forwarding;
pub(crate) mod inventories;
pub(crate) mod keys;
mod members;
pub(crate) mod missing;
pub(crate) mod queries;
pub(crate) mod query_costs;
pub(crate) mod rejections;
pub(crate) mod ring;
pub(crate) mod routes;
mod sessions;
pub(crate) mod status;
pub(crate) mod storage;
pub(crate) mod tenants;

use std::sync::Arc;

use parking_lot::Mutex;
use prometheus_client::registry::Registry;
use saturn_alerting::Alerting;
use saturn_api::{ApiError, AuditLog, Authenticator, Limiter};
use saturn_cluster::{Clock, NodeState};
use saturn_query_frontend::QueryFrontend;
use saturn_regions::Replicator;
use saturn_ring::{NodeId, Zone};

use crate::archiver::Archiver;
use crate::credentials::CredentialMonitor;
use crate::encryption::EncryptionMonitor;
use crate::reload::Reloader;
use crate::usage::UsageRecorder;

/// The state of the admin and status handlers.
#[derive(Clone)]
pub(crate) struct AdminState {
    pub(crate) alerting: Arc<Alerting>,
    pub(crate) replicator: Arc<Replicator>,
    pub(crate) state: NodeState,
    pub(crate) authenticator: Arc<Authenticator>,
    pub(crate) credentials: Arc<CredentialMonitor>,
    pub(crate) audit: AuditLog,
    pub(crate) limiter: Arc<Limiter>,
    pub(crate) usage: Arc<UsageRecorder>,
    /// Held from the check of a change's conditions until it is in effect.
    pub(crate) conditional_changes: Arc<tokio::sync::Mutex<()>>,
    pub(crate) frontend: Arc<QueryFrontend>,
    pub(crate) clock: Arc<Clock>,
    pub(crate) registry: Arc<Mutex<Registry>>,
    pub(crate) info: Arc<NodeInfo>,
    pub(crate) reloader: Arc<Reloader>,
    /// `None` if no archive is configured.
    pub(crate) archiver: Option<Arc<Archiver>>,
    /// `None` if the data directory is not encrypted.
    pub(crate) encryption: Option<Arc<EncryptionMonitor>>,
}

/// The facts about this node that do not change while the process runs.
pub(crate) struct NodeInfo {
    pub(crate) node_id: NodeId,
    pub(crate) zone: Zone,
    pub(crate) host: Option<String>,
    /// When the process started.
    pub(crate) started: jiff::Timestamp,
}

impl AdminState {
    /// All metrics of this process, in the text format of `encode`.
    fn encode_metrics(
        &self,
        encode: fn(&mut String, &Registry) -> std::fmt::Result,
    ) -> Result<String, ApiError> {
        let mut text = String::new();
        let encoded = encode(&mut text, &self.registry.lock());
        encoded.map_err(|error| ApiError::internal(format!("cannot encode the metrics: {error}")))?;
        Ok(text)
    }
}
