//! The endpoints that other regions call. Each passes its request to the responsible shard leader.

use std::sync::Arc;

use axum::extract::{FromRequest, FromRequestParts, State};
use axum::http::request::Parts;
use axum::response::Response;
use bytes::Bytes;
use prost::Message;
use saturn_api::parameters::text;
use saturn_api::{
    ApiError, Caller, Charge, Endpoint, Filtering, Params, Permission, Resource, RouteGroup, Routes, Tenant,
    UrlParams, check_region_request, decode_message, describe_replication, message_response, read_body,
    region_endpoint,
};
use saturn_cluster::Serving;
use saturn_model::{MemoryReservation, ShardId, TenantId};
use saturn_proto::region::node_request::Request;
use saturn_proto::region::{
    self, Auxiliary, DigestsRequest, Documents, Empty, History, Samples, SamplesResponse, Status, Sums,
    SumsRequest,
};
use saturn_ring::{AccessScope, SHARDS_MAX};
use xxhash_rust::xxh3::xxh3_64;

use crate::digests::{digests_of_region, sums_of_region};
use crate::state::{Replicator, call_leader, call_tenant_leader};

/// Maximum size of a batch of samples, compressed or not.
const BATCH_BYTES_MAX: usize = 32 << 20;
/// Maximum size of the other requests.
const REQUEST_BYTES_MAX: usize = 16 << 10;

type Service = State<Arc<Replicator>>;

/// Extractor for the URL parameters of a request. It checks that the request is meant for this region.
struct RegionParams(Params);

impl FromRequestParts<Arc<Replicator>> for RegionParams {
    type Rejection = ApiError;

    async fn from_request_parts(parts: &mut Parts, this: &Arc<Replicator>) -> Result<Self, ApiError> {
        let UrlParams(params) = UrlParams::from_request_parts(parts, this).await?;
        check_region_request(&params, this.regions.name()?)?;
        Ok(Self(params))
    }
}

fn get(path: &str, summary: &'static str) -> Endpoint {
    region_endpoint(Endpoint::get(path, summary))
}

fn post(path: &str, summary: &'static str) -> Endpoint {
    region_endpoint(Endpoint::post(path, summary))
}

/// The routes for other regions.
pub(crate) fn routes(replicator: &Arc<Replicator>) -> Vec<RouteGroup> {
    let group = |permission, routes: Routes<Arc<Replicator>>| {
        let routes = routes.with_state(Arc::clone(replicator));
        RouteGroup::new(permission, Filtering::Rejected, routes).root_only()
    };
    let status_endpoint =
        get("/api/v1/region/status", "Describes this region and its replicated tenants.").parameters(&[
            text("known", "The hash of the tenants that the caller has. They are omitted if it matches."),
        ]);
    let reads = Routes::new()
        .route(state, get("/api/v1/region/state", "Returns the state of a tenant's replication."))
        .route(sums, post("/api/v1/region/sums", "Returns checksums of time ranges."))
        .route(digests, post("/api/v1/region/digests", "Returns digests of series."));
    let writes = Routes::new()
        .route(samples, post("/api/v1/region/samples", "Stores recent samples."))
        .route(history, post("/api/v1/region/history", "Stores older and downsampled samples."))
        .route(auxiliary, post("/api/v1/region/auxiliary", "Stores exemplars and metadata."));

    vec![
        group(Permission::AnyTenant(AccessScope::Read), Routes::new().route(status, status_endpoint)),
        group(Permission::Tenant(AccessScope::Read), reads),
        group(Permission::Tenant(AccessScope::Rules), document_routes()),
        group(Permission::Tenant(AccessScope::Write), writes).unmetered(),
    ]
}

fn document_routes() -> Routes<Arc<Replicator>> {
    let set =
        |request: fn(Sums) -> Request| move |this, tenant, params| documents(this, tenant, params, request);
    // Otherwise a key for rules could read what only agents and administrators may.
    let private_set = |request: fn(Sums) -> Request| {
        async move |this, tenant, caller: Caller, params| {
            caller.check(Permission::Tenant(AccessScope::Write))?;
            documents(this, tenant, params, request).await
        }
    };
    let hashes =
        text("hashes", "The caller's checksums in hexadecimal, separated by `-`.").required().example("0");

    Routes::new()
        .route(
            set(Request::Documents),
            get("/api/v1/region/documents", "Returns changed rules, silences and dashboards."),
        )
        .route(set(Request::Deletions), get("/api/v1/region/deletions", "Returns deletions of series."))
        .route(
            private_set(Request::Settings),
            get("/api/v1/region/settings", "Returns changed settings and keys. Also requires `write`."),
        )
        .route(
            private_set(Request::Agents),
            get("/api/v1/region/agents", "Returns changed agent configurations. Also requires `write`."),
        )
        .each(|endpoint| endpoint.parameters(&[hashes]))
        .route(
            refresh,
            post("/api/v1/region/refresh", "Makes this region fetch the caller's state of a tenant."),
        )
}

async fn status(
    State(this): Service,
    caller: Caller,
    RegionParams(params): RegionParams,
) -> Result<Response, ApiError> {
    let (name, serving) = (this.regions.name()?, this.node.state.serving()?);
    let (grant, configs) =
        (caller.check(Permission::AnyTenant(AccessScope::Read))?, serving.coordinator.tenants());
    let readable = configs.replications().filter(|(tenant, _)| grant.covers(tenant));
    let mut status = Status {
        tenants: readable.map(|(tenant, state)| describe_replication(tenant, state)).collect(),
        ..Status::default()
    };
    status.tenants_hash = xxh3_64(&status.encode_to_vec());
    if params.get("known") == Some(&status.tenants_hash.to_string()) {
        status.tenants.clear();
    }
    let (cluster, version) = (serving.cluster.cluster_id()?.0.into(), env!("CARGO_PKG_VERSION").to_owned());
    Ok(message_response(&Status { region: name.to_owned(), cluster, version, ..status }))
}

async fn state(State(this): Service, Tenant(tenant): Tenant, _: RegionParams) -> Result<Response, ApiError> {
    let state: region::State =
        call_tenant_leader(&*this.node.state.serving()?, &tenant.id, Request::State(Empty {})).await?;
    Ok(message_response(&state))
}

async fn documents(
    State(this): Service,
    Tenant(tenant): Tenant,
    RegionParams(params): RegionParams,
    request: fn(Sums) -> Request,
) -> Result<Response, ApiError> {
    let hashes =
        params.get("hashes").unwrap_or_default().split('-').map(|hash| u64::from_str_radix(hash, 16));
    let sums = hashes
        .collect::<Result<_, _>>()
        .map_err(|error| ApiError::parameter("hashes", &error.to_string()))?;
    let documents: Documents =
        call_tenant_leader(&*this.node.state.serving()?, &tenant.id, request(Sums { sums })).await?;
    Ok(message_response(&documents))
}

async fn refresh(
    State(this): Service,
    Tenant(tenant): Tenant,
    _: RegionParams,
    body: Bytes,
) -> Result<Response, ApiError> {
    let request = Request::Refresh(decode_message(&body, REQUEST_BYTES_MAX)?);
    Ok(message_response(
        &call_tenant_leader::<Empty>(&*this.node.state.serving()?, &tenant.id, request).await?,
    ))
}

async fn sums(
    State(this): Service,
    Tenant(tenant): Tenant,
    _: RegionParams,
    body: Bytes,
) -> Result<Response, ApiError> {
    let serving = this.node.state.serving()?;
    let request: SumsRequest = decode_message(&body, REQUEST_BYTES_MAX)?;
    this.check_fence(&serving, &tenant.id, request.fence)?;
    Ok(message_response(&sums_of_region(&serving, &tenant, request).await?))
}

async fn digests(
    State(this): Service,
    Tenant(tenant): Tenant,
    _: RegionParams,
    body: Bytes,
) -> Result<Response, ApiError> {
    let serving = this.node.state.serving()?;
    let request: DigestsRequest = decode_message(&body, REQUEST_BYTES_MAX)?;
    this.check_fence(&serving, &tenant.id, request.fence)?;
    Ok(message_response(&digests_of_region(&serving, &tenant, request).await?))
}

/// Extractor for the body of a request that stores something.
struct Batch<M> {
    tenant: TenantId,
    message: M,
    /// The rate limits that apply.
    charge: Option<Charge>,
    memory: MemoryReservation,
}

impl<M: Message + Default + 'static> FromRequest<Arc<Replicator>> for Batch<M> {
    type Rejection = ApiError;

    async fn from_request(request: axum::extract::Request, this: &Arc<Replicator>) -> Result<Self, ApiError> {
        let (mut parts, body) = request.into_parts();
        let Tenant(tenant) = Tenant::from_request_parts(&mut parts, this).await?;
        let caller = Caller::from_request_parts(&mut parts, this).await?;
        RegionParams::from_request_parts(&mut parts, this).await?;

        // Otherwise a tenant could bypass its rate limit with its own key.
        let is_limited = caller.check(Permission::Cluster(AccessScope::Write)).is_err();
        let charge = is_limited.then(|| Charge::new(&tenant, &caller, Resource::Samples));
        charge.iter().try_for_each(|charge| this.limiter.admit(charge))?;

        let (body, memory) = read_body(body, BATCH_BYTES_MAX, &this.node.memory).await?;
        memory.grow(BATCH_BYTES_MAX.min(20 * body.len()))?;
        let decoding = tokio::task::spawn_blocking(move || decode_message(&body, BATCH_BYTES_MAX));
        let message = decoding.await.map_err(|error| ApiError::internal(error.to_string()))??;
        Ok(Self { tenant: tenant.id.clone(), message, charge, memory })
    }
}

async fn samples(State(this): Service, batch: Batch<Samples>) -> Result<Response, ApiError> {
    let serving = this.node.state.serving()?;
    let shard = u16::try_from(batch.message.shard)
        .ok()
        .filter(|shard| *shard < SHARDS_MAX)
        .ok_or_else(|| ApiError::bad_data("invalid shard"))?;
    let shard = ShardId(shard % serving.initial_shard_count(&batch.tenant));

    let count = batch.message.timestamps.len();
    let response: SamplesResponse =
        call_leader(&serving, (&batch.tenant, shard), Request::Samples(batch.message)).await?;
    batch.charge.iter().for_each(|charge| this.limiter.charge_rate(charge, count));
    Ok(message_response(&response))
}

async fn history(State(this): Service, batch: Batch<History>) -> Result<Response, ApiError> {
    store(this, batch, async |this, serving, tenant, message| {
        this.receive_history(&serving, &tenant, message).await
    })
    .await
}

async fn auxiliary(State(this): Service, batch: Batch<Auxiliary>) -> Result<Response, ApiError> {
    store(this, batch, async |this, serving, tenant, message| {
        this.receive_auxiliary(&serving, &tenant, message).await
    })
    .await
}

/// Stores a batch on this node. That ends even if the peer is gone, so that a deletion can wait for it.
async fn store<M, F>(
    this: Arc<Replicator>,
    batch: Batch<M>,
    receive: impl FnOnce(Arc<Replicator>, Arc<Serving>, TenantId, M) -> F,
) -> Result<Response, ApiError>
where
    F: Future<Output = crate::error::Result<usize>> + Send + 'static,
{
    let Batch { tenant, message, charge, memory } = batch;
    let receiving = receive(Arc::clone(&this), this.node.state.serving()?, tenant, message);
    let storing = tokio::spawn(async move {
        let _memory = memory;
        let count = receiving.await?;
        charge.iter().for_each(|charge| this.limiter.charge_rate(charge, count));
        Ok(message_response(&Empty {}))
    });
    storing.await.map_err(|error| ApiError::internal(error.to_string()))?
}
