//! The registry of a node's services, which passes each request from another node to its service.

use std::collections::BTreeMap;
use std::error::Error;
use std::sync::{Arc, OnceLock};

use bytes::Bytes;
use futures::future::BoxFuture;
use parking_lot::RwLock;
use saturn_model::{ShardId, TenantId};
use saturn_proto::peer;
use serde::de::DeserializeOwned;
use tokio::runtime::Handle;
use tokio::sync::oneshot;
use tracing::{Instrument as _, Span};

use crate::metadata::leader_client::LeaderClient;
use crate::metadata::raft::{GroupId, ProposeError};
use crate::services::queries::{PeerQueryHandler, PeerResponse};

/// A part of a node that handles requests from other nodes, and may keep entries in the shard stores.
pub trait Service: Send + Sync + 'static {
    /// Handles a request. It runs to completion even if the caller stops waiting, and may arrive twice.
    fn handle(self: Arc<Self>, request: ServiceRequest) -> BoxFuture<'static, Result<Bytes, ServiceError>>;

    /// Whether `key` is one of this service's keys that change often. Such a change does not trigger an
    /// upload to the archive.
    fn changes_often(&self, _key: &str) -> bool {
        false
    }

    /// Whether the entry with `key` makes this service contact other systems. A read-only restore omits it.
    fn causes_notifications(&self, _key: &str) -> bool {
        false
    }

    /// Called on the leader of a shard after a restore has replaced the shard's entries.
    fn entries_restored(&self, _shard: ShardId) {}

    /// Called on the leaders of all shards while a tenant is deleted. The service stops the tenant's work and
    /// drops what it holds in memory. The entries in the shard stores are deleted for it.
    fn tenant_deleted(&self, _tenant: &TenantId) {}
}

/// A request from a node, possibly this one, to a service on this node.
#[derive(Debug)]
pub struct ServiceRequest {
    /// The shard whose leader must handle the request. With `None`, any node can.
    pub shard: Option<ShardId>,
    /// The encoded request.
    pub body: Bytes,
}

impl ServiceRequest {
    /// Decodes a JSON request.
    ///
    /// # Errors
    ///
    /// If this version does not know the request.
    pub fn json<T: DeserializeOwned>(&self) -> Result<T, ServiceError> {
        serde_json::from_slice(&self.body).map_err(ServiceError::UnknownRequest)
    }

    /// The shard of a request that only a shard leader can handle.
    ///
    /// # Errors
    ///
    /// If the request was not sent to a shard leader.
    pub fn leader_shard(&self) -> Result<ShardId, ServiceError> {
        self.shard.ok_or(ServiceError::NoShard)
    }
}

/// The reason why a service could not handle a request. The caller may retry.
#[derive(Debug, thiserror::Error)]
pub enum ServiceError {
    /// The request cannot be decoded.
    #[error("unknown request; a newer version of saturn may have sent it: {0}")]
    UnknownRequest(serde_json::Error),
    /// No service has the name that the router chose.
    #[error("this node does not run the service {0}")]
    UnknownService(&'static str),
    /// A request for a shard leader was sent without a shard.
    #[error("the request must be sent to the shard leader")]
    NoShard,
    /// This node has lost the leadership of the shard.
    #[error("another node leads the shard now")]
    NotLeader,
    /// An error of the service itself.
    #[error("{0}")]
    Failed(Box<dyn Error + Send + Sync>),
}

impl ServiceError {
    /// Wraps an error of a service.
    pub fn failed(error: impl Into<Box<dyn Error + Send + Sync>>) -> Self {
        Self::Failed(error.into())
    }
}

/// The services of a node. Clones share the same registry.
#[derive(Clone)]
pub struct Services(Arc<Registry>);

struct Registry {
    runtime: Handle,
    route: fn(&[u8]) -> &'static str,
    by_name: RwLock<BTreeMap<&'static str, Arc<dyn Service>>>,
    query_handler: OnceLock<Arc<dyn PeerQueryHandler>>,
}

impl Services {
    /// Creates an empty registry. Handlers run on `runtime`, so that they cannot delay gossip and Raft.
    /// `route` returns the name of the service for an encoded request.
    pub fn new(runtime: Handle, route: fn(&[u8]) -> &'static str) -> Self {
        Self(Arc::new(Registry {
            runtime,
            route,
            by_name: RwLock::default(),
            query_handler: OnceLock::new(),
        }))
    }

    /// The runtime of the handlers, which also runs queries.
    pub(crate) fn runtime(&self) -> &Handle {
        &self.0.runtime
    }

    /// Adds a service.
    pub fn register(&self, name: &'static str, service: Arc<dyn Service>) {
        self.0.by_name.write().insert(name, service);
    }

    /// Sets the handler of forwarded queries. Only the first call has an effect.
    pub fn register_query_handler(&self, handler: Arc<dyn PeerQueryHandler>) {
        self.0.query_handler.get_or_init(|| handler);
    }

    /// See [`Service::changes_often`].
    pub fn changes_often(&self, key: &[u8]) -> bool {
        let key = String::from_utf8_lossy(key);
        self.0.by_name.read().values().any(|service| service.changes_often(&key))
    }

    /// See [`Service::causes_notifications`].
    pub fn causes_notifications(&self, key: &[u8]) -> bool {
        let key = String::from_utf8_lossy(key);
        self.0.by_name.read().values().any(|service| service.causes_notifications(&key))
    }

    /// Tells all services that a restore has replaced the entries of a shard.
    pub fn entries_restored(&self, shard: ShardId) {
        self.0.by_name.read().values().for_each(|service| service.entries_restored(shard));
    }

    /// See [`Service::tenant_deleted`].
    pub(crate) fn tenant_deleted(&self, tenant: &TenantId) {
        self.0.by_name.read().values().for_each(|service| service.tenant_deleted(tenant));
    }

    /// Passes a request to its service. Fails if it is for a shard that this node does not lead.
    pub(crate) async fn dispatch(
        &self,
        leader_client: &LeaderClient,
        request: ServiceRequest,
    ) -> Result<Bytes, ProposeError> {
        if let Some(shard) = request.shard {
            let status = leader_client.groups.status(GroupId::from(shard));
            if status.as_ref().is_none_or(|status| !status.is_leader) {
                let leader = status.and_then(|status| status.leader);
                return Err(ProposeError::NotLeader(leader_client.groups.name_of(leader)));
            }
        }
        let registry = Arc::clone(&self.0);
        let handling = self.0.runtime.spawn(async move {
            let name = (registry.route)(&request.body);
            let service = registry.by_name.read().get(name).cloned();
            service.ok_or(ServiceError::UnknownService(name))?.handle(request).await
        });
        let stopping = |_| ProposeError::Unavailable("this node is stopping".to_owned());
        handling.await.map_err(stopping)?.map_err(|error| ProposeError::Unavailable(error.to_string()))
    }

    /// Runs a forwarded query. Dropping the future cancels it.
    pub(crate) async fn dispatch_query(&self, query: peer::QueryRequest) -> Option<PeerResponse> {
        let handler = Arc::clone(self.0.query_handler.get()?);
        let (mut sender, receiver) = oneshot::channel();
        let handling = async move {
            tokio::select! {
                response = handler.handle(query) => drop(sender.send(response)),
                () = sender.closed() => {}
            }
        };
        self.0.runtime.spawn(handling.instrument(Span::current()));
        receiver.await.ok()?
    }
}
