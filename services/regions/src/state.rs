//! The state that the parts of the replication service share, and its requests to other nodes.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

use parking_lot::Mutex;
use prometheus_client::registry::Registry;
use prost::Message;
use saturn_api::{Limiter, Regions};
use saturn_cluster::store::ShardStore;
use saturn_cluster::{ClusterError, NodeContext, Service, ServiceError, Serving};
use saturn_ingest::Ingest;
use saturn_model::{MemoryReservation, ShardId, TenantId, WireError};
use saturn_proto::region::node_request::Request;
use saturn_proto::region::{Fence, Horizon, NodeReport, NodeRequest, NodeResponse, node_report};
use saturn_ring::{ApiKeys, Replication};
use tokio::sync::{RwLock, Semaphore};
use tokio::time::Instant;
use uuid::Uuid;
use xxhash_rust::xxh3::xxh3_64;

use crate::codec::Decoder;
use crate::error::{ReplicationError, Result};
use crate::metrics::Metrics;
use crate::peer::Peer;

pub(crate) const SERVICE: Service = Service::new("regions").with_prefix(b"regions 1\n");
/// The first segment of the keys of the service's entries in the shard stores.
pub(crate) const KEY_ROOT: &str = "standby";
/// Number of shards from which a node sends samples concurrently.
const SENDING_MAX: usize = 8;

/// The replication service of a node.
pub struct Replicator {
    pub(crate) node: NodeContext,
    pub(crate) regions: Arc<Regions>,
    pub(crate) ingest: Ingest,
    pub(crate) limiter: Arc<Limiter>,
    pub(crate) metrics: Metrics,
    pub(crate) started_ms: i64,
    /// The time of the last deletion that this node has received.
    pub(crate) last_deletion_ms: Mutex<i64>,
    pub(crate) key_index: Mutex<KeyIndex>,
    pub(crate) sending: Semaphore,
    /// The progress of the shards that this node sends.
    pub(crate) senders: Mutex<HashMap<(TenantId, ShardId), node_report::Sender>>,
    /// The replicated tenants whose shards this node leads.
    pub(crate) pairs: Mutex<HashMap<TenantId, Arc<Pair>>>,
    /// The sessions that this node receives, by the tenant and the sender's shard.
    pub(crate) sessions: Mutex<HashMap<(TenantId, u32), Session>>,
    /// Held shared from the check of a batch's fence until it is stored.
    pub(crate) receiving: RwLock<()>,
    /// The last reports of all members, and their time.
    pub(crate) reports: tokio::sync::Mutex<Option<(Instant, Arc<[NodeReport]>)>>,
}

/// The ids of each tenant's API keys.
#[derive(Default)]
pub(crate) struct KeyIndex {
    /// The keys in which they were found.
    pub(crate) keys: Arc<ApiKeys>,
    pub(crate) by_tenant: HashMap<TenantId, Vec<String>>,
}

/// The state of a tenant's replication on the leader of its shard.
#[derive(Default)]
pub(crate) struct Pair {
    /// Held while the state of the peer is read and followed.
    pub(crate) following: tokio::sync::Mutex<()>,
    /// Why this region does not advance.
    pub(crate) problem: Mutex<String>,
    /// The same for the peer, as it has last reported it.
    pub(crate) peer_problem: Mutex<String>,
    /// The peer's last epoch, with its retention at that time.
    pub(crate) peer_horizons: Mutex<(u64, Vec<Horizon>)>,
    /// Why a verification in either region does not advance.
    pub(crate) verification_problem: Mutex<String>,
    /// In a standby, how each set of settings differs from that of the primary.
    pub(crate) differences: Mutex<BTreeMap<&'static str, Vec<String>>>,
    /// When the documents of the peer's agents were last fetched.
    pub(crate) agents_fetched: Mutex<Option<Instant>>,
}

impl Pair {
    /// The problem of this region, or else that of its peer.
    pub(crate) fn any_problem(&self) -> String {
        let own = self.problem.lock().clone();
        if own.is_empty() { self.peer_problem.lock().clone() } else { own }
    }
}

/// The receiving end of a stream of batches.
pub(crate) struct Session {
    pub(crate) id: u64,
    pub(crate) next_sequence: u64,
    pub(crate) decoder: Decoder,
    pub(crate) used: Instant,
    pub(crate) memory: MemoryReservation,
}

pub(crate) fn random_id() -> u64 {
    Uuid::new_v4().as_u64_pair().0
}

/// Identifies what a sender knows about its peer. That knowledge is void once either copy is replaced, once the
/// peer may have lost samples, or once this region was promoted and may have samples that the former primary has deleted.
pub(crate) fn progress_id(state: &Replication) -> u64 {
    let promoted_ms = state.promotion.map_or(0, |promotion| promotion.at_ms.cast_unsigned());
    xxh3_64([state.id, state.peer_id, promoted_ms].map(u64::to_le_bytes).as_flattened())
        ^ state.copy.peer_epoch
}

/// What a sender must have known for this region to accept its samples.
pub(crate) fn fence_of(state: &Replication) -> Fence {
    let last_deletion_ms = state.deletion_time(state.deletions).unwrap_or(0);
    Fence { receiver_id: state.id, term: state.term, deletions: state.deletions, last_deletion_ms }
}

/// The state of a tenant that must be replicated.
pub(crate) fn replication_of(serving: &Serving, tenant: &TenantId) -> Result<Replication> {
    let state = serving.coordinator.tenant(tenant).replication.clone();
    state.ok_or_else(|| {
        ReplicationError::Conflict(format!("tenant {tenant} is not replicated in this region"))
    })
}

/// Updates the state of a tenant, unless its replication was stopped or replaced since `before`.
pub(crate) async fn update(
    serving: &Serving,
    tenant: &TenantId,
    before: &Replication,
    change: impl Fn(&Replication) -> Replication,
) -> Result<Replication> {
    let updated = serving.cluster.update_replication(tenant, |state| match state {
        Some(state) if state.id == before.id => Ok(Some(change(state))),
        _ => Err(ClusterError::Unsafe(format!("the replication of tenant {tenant} was stopped"))),
    });
    Ok(updated.await?.expect("the update keeps the state"))
}

/// Opens the store of a shard that this node leads.
pub(crate) async fn open_store(serving: &Serving, shard: ShardId) -> Result<ShardStore> {
    let leadership = serving.cluster.leadership(shard).ok_or(ServiceError::NotLeader)?;
    Ok(ShardStore::open(serving.cluster.clone(), leadership).await?)
}

fn encode(tenant: Option<&TenantId>, request: Request) -> bytes::Bytes {
    let tenant = tenant.map(ToString::to_string).unwrap_or_default();
    NodeRequest { tenant, request: Some(request) }.encode_to_vec().into()
}

fn decode<M: Message + Default>(bytes: &[u8]) -> Result<M> {
    let invalid = |error: prost::DecodeError| WireError::Invalid(error.to_string());
    let NodeResponse { status, error, message } = NodeResponse::decode(bytes).map_err(invalid)?;
    if error.is_empty() {
        Ok(M::decode(&*message).map_err(invalid)?)
    } else {
        Err(ReplicationError::of_node(status, error))
    }
}

/// Sends a request to the leader of a shard. It may arrive twice.
pub(crate) async fn call_leader<M: Message + Default>(
    serving: &Serving,
    (tenant, shard): (&TenantId, ShardId),
    request: Request,
) -> Result<M> {
    decode(&serving.cluster.call_leader(SERVICE, shard, encode(Some(tenant), request)).await?)
}

/// Sends a request to the leader of a tenant's shard.
pub(crate) async fn call_tenant_leader<M: Message + Default>(
    serving: &Serving,
    tenant: &TenantId,
    request: Request,
) -> Result<M> {
    call_leader(serving, (tenant, serving.tenant_shard(tenant)), request).await
}

/// Sends a request to all live members.
pub(crate) async fn call_members<M: Message + Default>(
    serving: &Serving,
    tenant: Option<&TenantId>,
    request: Request,
) -> Result<Vec<Result<M>>> {
    let responses = serving.cluster.call_members(SERVICE, encode(tenant, request)).await?;
    Ok(responses.into_iter().map(|(_, response)| decode(&response?)).collect())
}

impl Replicator {
    /// Creates the service. It does nothing until [`Replicator::run`] is called.
    pub fn new(
        node: NodeContext,
        regions: Arc<Regions>,
        ingest: Ingest,
        limiter: Arc<Limiter>,
        registry: &mut Registry,
    ) -> Self {
        Self {
            started_ms: node.clock.now_ms(),
            node,
            regions,
            ingest,
            limiter,
            metrics: Metrics::new(registry),
            sending: Semaphore::new(SENDING_MAX),
            last_deletion_ms: Mutex::default(),
            key_index: Mutex::default(),
            senders: Mutex::default(),
            pairs: Mutex::default(),
            sessions: Mutex::default(),
            receiving: RwLock::default(),
            reports: tokio::sync::Mutex::default(),
        }
    }

    /// The name of this region.
    pub(crate) fn name(&self) -> Result<&str> {
        self.regions.name().map_err(|error| ReplicationError::Conflict(error.into_plain().1))
    }

    /// The other region of a replicated tenant.
    pub(crate) fn peer(&self, tenant: &TenantId, state: &Replication) -> Result<Peer> {
        let link = self.regions.link(&state.peer)?;
        Ok(Peer { link, own_tenant: tenant.clone(), tenant: state.peer_tenant(tenant).clone() })
    }

    pub(crate) fn pair(&self, tenant: &TenantId) -> Arc<Pair> {
        Arc::clone(self.pairs.lock().entry(tenant.clone()).or_default())
    }
}
