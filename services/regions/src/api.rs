//! The endpoints that other regions call. Each passes its request to the responsible shard leader.

use std::sync::Arc;

use axum::Router;
use axum::body::Body;
use axum::extract::{FromRequestParts, State};
use axum::http::request::Parts;
use axum::response::Response;
use axum::routing::{get, post};
use bytes::Bytes;
use prost::Message as _;
use saturn_api::{
    ApiError, Caller, Charge, Filtering, Params, Permission, Resource, RouteGroup, Tenant, UrlParams,
    check_region_request, decode_message, describe_replication, message_response, read_body,
};
use saturn_model::ShardId;
use saturn_proto::region::node_request::Request;
use saturn_proto::region::{self, Documents, Empty, Samples, SamplesResponse, Status, Sums, SumsRequest};
use saturn_ring::{AccessScope, SHARDS_MAX};
use xxhash_rust::xxh3::xxh3_64;

use crate::state::{Replicator, call_leader, call_tenant_leader};

/// Maximum size of a batch of samples, compressed or not.
const BATCH_BYTES_MAX: usize = 32 << 20;
/// Maximum size of the other requests.
const REQUEST_BYTES_MAX: usize = 4 << 10;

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

/// The routes for other regions.
pub(crate) fn routes(replicator: &Arc<Replicator>) -> Vec<RouteGroup> {
    let group = |permission, routes: Router<Arc<Replicator>>| {
        RouteGroup::new(permission, Filtering::Rejected, routes.with_state(Arc::clone(replicator)))
            .root_only()
    };
    let reads =
        Router::new().route("/api/v1/region/state", get(state)).route("/api/v1/region/sums", post(sums));
    let rules = Router::new()
        .route("/api/v1/region/documents", get(documents))
        .route("/api/v1/region/refresh", post(refresh));
    vec![
        group(
            Permission::AnyTenant(AccessScope::Read),
            Router::new().route("/api/v1/region/status", get(status)),
        ),
        group(Permission::Tenant(AccessScope::Read), reads),
        group(Permission::Tenant(AccessScope::Rules), rules),
        group(
            Permission::Tenant(AccessScope::Write),
            Router::new().route("/api/v1/region/samples", post(samples)),
        )
        .unmetered(),
    ]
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
) -> Result<Response, ApiError> {
    let hashes =
        params.get("hashes").unwrap_or_default().split('-').map(|hash| u64::from_str_radix(hash, 16));
    let sums = hashes
        .collect::<Result<_, _>>()
        .map_err(|error| ApiError::parameter("hashes", &error.to_string()))?;
    let documents: Documents =
        call_tenant_leader(&*this.node.state.serving()?, &tenant.id, Request::Documents(Sums { sums }))
            .await?;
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
    let request: SumsRequest = decode_message(&body, REQUEST_BYTES_MAX)?;
    let sums = match tenant.read_shards.ids().into_iter().find(|shard| u32::from(shard.0) == request.shard) {
        Some(shard) => {
            call_leader(&*this.node.state.serving()?, (&tenant.id, shard), Request::Sums(request)).await?
        }
        None => Sums::default(),
    };
    Ok(message_response(&sums))
}

async fn samples(
    State(this): Service,
    Tenant(tenant): Tenant,
    caller: Caller,
    _: RegionParams,
    body: Body,
) -> Result<Response, ApiError> {
    let serving = this.node.state.serving()?;
    // Otherwise a tenant could bypass its rate limit with its own key.
    let is_limited = caller.check(Permission::Cluster(AccessScope::Write)).is_err();
    let charge = is_limited.then(|| Charge::new(&tenant, &caller, Resource::Samples));
    charge.iter().try_for_each(|charge| this.limiter.admit(charge))?;
    let (body, memory) = read_body(body, BATCH_BYTES_MAX, &this.node.memory).await?;
    memory.grow(BATCH_BYTES_MAX.min(20 * body.len()))?;
    let decoding = tokio::task::spawn_blocking(move || decode_message::<Samples>(&body, BATCH_BYTES_MAX));
    let batch = decoding.await.map_err(|error| ApiError::internal(error.to_string()))??;
    let shard = u16::try_from(batch.shard)
        .ok()
        .filter(|shard| *shard < SHARDS_MAX)
        .ok_or_else(|| ApiError::bad_data("invalid shard"))?;
    let shard = ShardId(shard % serving.initial_shard_count(&tenant.id));
    let count = batch.timestamps.len();
    let response: SamplesResponse =
        call_leader(&serving, (&tenant.id, shard), Request::Samples(batch)).await?;
    charge.iter().for_each(|charge| this.limiter.charge_rate(charge, count));
    Ok(message_response(&response))
}
