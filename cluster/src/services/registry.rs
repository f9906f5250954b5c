//! The registry of a node's services: their handlers, their kinds of stored entries, and their state as leaders.

use std::collections::BTreeMap;
use std::sync::{Arc, OnceLock};

use bytes::Bytes;
use futures::future::BoxFuture;
use parking_lot::RwLock;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use saturn_model::{ShardId, TenantId};
use saturn_proto::peer;
use tokio::runtime::Handle;
use tokio::sync::oneshot;
use tracing::{Instrument as _, Span};

use crate::metadata::raft::{Leadership, ProposeError, RaftGroups};
use crate::services::erasure::ErasableEntries;
use crate::services::families::{KeyFamilies, KeyFamily};
use crate::services::leader_map::{LeaderKey, LeaderMap, LeaderState};
use crate::services::queries::{PeerQueryHandler, PeerResponse};
use crate::services::requests::{Decode, Service, ServiceCall, ServiceError, ServiceResult};

/// Larger requests are not decoded on the threads for HTTP.
const INLINE_BYTES_MAX: usize = 64 << 10;

/// The paths and new contents of documents. `None` removes one.
pub type DocumentChanges = Vec<(String, Option<String>)>;

/// A metric that a service computes in the primary region of a tenant.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct DerivedMetric {
    /// Its name.
    pub name: String,
    /// The time between two of its samples.
    pub interval_ms: i64,
    /// The offset of their timestamps from a multiple of the interval.
    pub phase_ms: i64,
}

/// A service that has entries for a standby region.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum StandbyService {
    /// Rules, silences and notifications.
    Alerting,
    /// The configurations and tags of agents.
    Agents,
}

/// Converts the entries with [`Standby::Exported`](crate::families::Standby::Exported), on the leader of a tenant's shard.
pub trait StandbyDocuments: Send + Sync + 'static {
    /// Returns the metrics that the service writes for the tenant.
    fn derived_metrics<'a>(
        &'a self,
        tenant: &'a TenantId,
    ) -> BoxFuture<'a, ServiceResult<Vec<DerivedMetric>>>;

    /// Whether the document with this path follows from the tenant's settings.
    fn is_generated(&self, _path: &str) -> bool {
        false
    }

    /// Returns the tenant's documents by their paths.
    fn export<'a>(&'a self, tenant: &'a TenantId) -> BoxFuture<'a, ServiceResult<BTreeMap<String, String>>>;

    /// Stores what the primary region has exported. Fails if this region is no longer the standby.
    fn import<'a>(
        &'a self,
        tenant: &'a TenantId,
        changes: DocumentChanges,
    ) -> BoxFuture<'a, ServiceResult<()>>;
}

type Handler = Arc<dyn Fn(Bytes, ServiceCall) -> BoxFuture<'static, ServiceResult> + Send + Sync>;
type DeletionHook = Box<dyn Fn(&TenantId) + Send + Sync>;

/// The services of a node. Clones share the same registry.
#[derive(Clone)]
pub struct Services(Arc<Registry>);

struct Registry {
    runtime: Handle,
    workers: Handle,
    handlers: RwLock<BTreeMap<&'static str, (Service, Handler)>>,
    query_handler: OnceLock<Arc<dyn PeerQueryHandler>>,
    families: RwLock<Arc<KeyFamilies>>,
    standby_documents: RwLock<BTreeMap<StandbyService, Arc<dyn StandbyDocuments>>>,
    leader_states: RwLock<Vec<Box<dyn LeaderState>>>,
    deletion_hooks: RwLock<Vec<DeletionHook>>,
    erasable_entries: RwLock<Vec<Arc<dyn ErasableEntries>>>,
    task_failures: Family<[(&'static str, &'static str); 1], Counter>,
}

impl Services {
    /// Creates an empty registry. Handlers run on `runtime` or on `workers`, so that they cannot delay gossip and Raft.
    pub fn new(runtime: Handle, workers: Handle) -> Self {
        Self(Arc::new(Registry {
            runtime,
            workers,
            handlers: RwLock::default(),
            query_handler: OnceLock::new(),
            families: RwLock::default(),
            standby_documents: RwLock::default(),
            leader_states: RwLock::default(),
            deletion_hooks: RwLock::default(),
            erasable_entries: RwLock::default(),
            task_failures: Family::default(),
        }))
    }

    /// Registers the metrics of the leaders' background tasks.
    pub fn register_metrics(&self, registry: &mut prometheus_client::registry::Registry) {
        let help = "Failed runs of the background tasks of shard leaders, by task";
        registry.register("saturn_leader_task_failures", help, self.0.task_failures.clone());
    }

    pub(crate) fn task_failures(&self, task: &'static str) -> Counter {
        self.0.task_failures.get_or_create(&[("task", task)]).clone()
    }

    /// The runtime for HTTP, which also runs queries.
    pub(crate) fn runtime(&self) -> &Handle {
        &self.0.runtime
    }

    /// Sets the handler of a service. It runs to completion even if the caller stops waiting, and may get a request twice.
    pub fn register<S, R, F>(&self, service: Service, state: &S, handle: fn(S, R, ServiceCall) -> F)
    where
        S: Clone + Send + Sync + 'static,
        R: Decode,
        F: Future<Output = ServiceResult> + Send + 'static,
    {
        let state = state.clone();
        let handler: Handler = Arc::new(move |body, call| {
            let state = state.clone();
            Box::pin(async move { handle(state, decode(service, body).await?, call).await })
        });
        self.0.handlers.write().insert(service.name, (service, handler));
    }

    /// Sets the handler of forwarded queries. Only the first call has an effect.
    pub fn register_query_handler(&self, handler: Arc<dyn PeerQueryHandler>) {
        self.0.query_handler.get_or_init(|| handler);
    }

    /// Declares kinds of stored entries. A key belongs to the first family that matches it.
    pub fn declare(&self, families: &[KeyFamily]) {
        Arc::make_mut(&mut self.0.families.write()).0.extend_from_slice(families);
    }

    /// All declared kinds of stored entries.
    pub fn families(&self) -> Arc<KeyFamilies> {
        Arc::clone(&self.0.families.read())
    }

    /// Sets the converter of a service's documents for a standby region.
    pub fn register_standby_documents(&self, service: StandbyService, documents: Arc<dyn StandbyDocuments>) {
        self.0.standby_documents.write().insert(service, documents);
    }

    /// The converter of a service's documents for a standby region.
    ///
    /// # Errors
    ///
    /// Until it is registered.
    pub fn standby_documents(&self, service: StandbyService) -> ServiceResult<Arc<dyn StandbyDocuments>> {
        let documents = self.0.standby_documents.read().get(&service).cloned();
        documents.ok_or_else(|| ServiceError::unavailable("the services are starting"))
    }

    /// Creates a holder of leader state.
    pub fn leader_map<K: LeaderKey, T: Send + 'static>(&self) -> LeaderMap<K, T> {
        let map = LeaderMap::new();
        self.0.leader_states.write().push(Box::new(map.clone()));
        map
    }

    /// Has `hook` called on all shard leaders while a tenant is deleted, to stop its work. Its stored entries and its values
    /// in a [`LeaderMap`] are dropped without that.
    pub fn on_tenant_deletion(&self, hook: impl Fn(&TenantId) + Send + Sync + 'static) {
        self.0.deletion_hooks.write().push(Box::new(hook));
    }

    /// Includes a service's entries in erasures.
    pub fn register_erasable_entries(&self, entries: Arc<dyn ErasableEntries>) {
        self.0.erasable_entries.write().push(entries);
    }

    pub(crate) fn erasable_entries(&self) -> Vec<Arc<dyn ErasableEntries>> {
        self.0.erasable_entries.read().clone()
    }

    pub(crate) fn tenant_deleted(&self, tenant: &TenantId) {
        for state in self.0.leader_states.read().iter() {
            state.drop_tenant(tenant);
        }
        for hook in self.0.deletion_hooks.read().iter() {
            hook(tenant);
        }
    }

    pub(crate) fn drop_ended_leaderships(&self, is_current: &dyn Fn(Leadership) -> bool) {
        for state in self.0.leader_states.read().iter() {
            state.drop_ended(is_current);
        }
    }

    /// Passes a request to its service. Fails if it is for a shard that this node does not lead.
    pub(crate) async fn dispatch(
        &self,
        groups: &RaftGroups,
        name: &str,
        shard: Option<ShardId>,
        body: Bytes,
    ) -> Result<Bytes, ProposeError> {
        let not_leader =
            || ProposeError::NotLeader(groups.name_of(shard.and_then(|shard| groups.leader(shard.into()))));
        let leadership = shard.map(|shard| groups.leadership(shard).ok_or_else(not_leader)).transpose()?;

        self.run(name, body, ServiceCall(leadership)).await.map_err(|error| match error {
            ServiceError::Rejected(rejection) => ProposeError::Service(rejection),
            ServiceError::NotLeader => not_leader(),
            ServiceError::Unavailable(reason) => ProposeError::Unavailable(reason),
        })
    }

    async fn run(&self, name: &str, body: Bytes, call: ServiceCall) -> ServiceResult {
        let stopping = |_| ServiceError::unavailable("this node is stopping");

        let Some((service, handler)) = self.0.handlers.read().get(name).cloned() else {
            return Err(ServiceError::unavailable(format!("this node does not run the service {name}")));
        };
        let runtime = if service.runs_on_workers { &self.0.workers } else { &self.0.runtime };
        runtime.spawn(handler(body, call)).await.map_err(stopping)?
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

async fn decode<R: Decode>(service: Service, body: Bytes) -> ServiceResult<R> {
    let body = body.slice_ref(body.strip_prefix(service.former_prefix).unwrap_or(&body));
    let decoded = if service.runs_on_workers || body.len() <= INLINE_BYTES_MAX {
        R::decode(body)
    } else {
        tokio::task::spawn_blocking(|| R::decode(body)).await.map_err(ServiceError::unavailable)?
    };

    // The next leader may run a newer version.
    decoded.map_err(|reason| {
        ServiceError::Unavailable(format!(
            "unknown request; a newer version of saturn may have sent it: {reason}"
        ))
    })
}
