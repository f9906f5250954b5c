//! Status and admin API: the node, the ring, tenants, API keys, the archive and the storage.

pub(crate) mod archive;
pub(crate) mod keys;
pub(crate) mod queries;
pub(crate) mod ring;
pub(crate) mod routes;
pub(crate) mod status;
pub(crate) mod storage;
pub(crate) mod tenants;

use std::sync::Arc;

use parking_lot::Mutex;
use prometheus_client::registry::Registry;
use saturn_cluster::Clock;
use saturn_ring::{NodeId, Zone};

use crate::access::Access;
use crate::api::error::ApiError;
use crate::archiving::Archiving;
use crate::life::Now;
use crate::reload::Reloader;

/// The state of the admin and status handlers.
#[derive(Clone)]
pub(crate) struct Operator {
    pub(crate) now: Now,
    pub(crate) access: Access,
    pub(crate) clock: Arc<Clock>,
    pub(crate) registry: Arc<Mutex<Registry>>,
    pub(crate) disk: status::DiskProbe,
    pub(crate) about: Arc<About>,
    pub(crate) reloader: Arc<Reloader>,
    /// `None` if no archive is configured.
    pub(crate) archiving: Option<Arc<Archiving>>,
}

/// The facts about this node that do not change while the process runs.
pub(crate) struct About {
    pub(crate) node_id: NodeId,
    pub(crate) zone: Zone,
    /// When the process started.
    pub(crate) started: jiff::Timestamp,
}

impl Operator {
    /// All metrics of this process, in the text format of `encode`.
    fn counted(&self, encode: fn(&mut String, &Registry) -> std::fmt::Result) -> Result<String, ApiError> {
        let mut text = String::new();
        let encoded = encode(&mut text, &self.registry.lock());
        encoded.map_err(|error| ApiError::internal(format!("cannot encode the metrics: {error}")))?;
        Ok(text)
    }
}
