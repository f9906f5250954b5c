//! Query routing: identical range queries are forwarded to the same node, whichever node receives them. They
//! share that node's results cache, so the cluster computes each step of a dashboard only once.

use std::sync::Arc;

use axum::body::Body;
use axum::extract::State;
use axum::http::StatusCode;
use axum::http::header::CACHE_CONTROL;
use axum::response::{IntoResponse as _, Response};
use bytes::Bytes;
use futures::future::BoxFuture;
use futures::{StreamExt as _, TryStreamExt as _};
use saturn_api::{ApiError, Params, Tenants, forwarded, is_simple};
use saturn_cluster::{PeerQueryHandler, PeerResponse};
use saturn_formats::decoders::isolation::is_filter;
use saturn_model::TenantId;
use saturn_proto::peer;
use tracing::{Instrument as _, info_span};

use crate::admission::QueryContext;
use crate::api::{QueryApi, query};
use crate::scans::remote;

/// Parameters that ask for the cost of a query. Such queries bypass the cache, and are not forwarded.
const COST_PARAMETERS: [&str; 3] = ["trace", "stats", "nocache"];

/// `/api/v1/query_range`
pub(crate) async fn range(
    State(api): State<QueryApi>,
    tenants: Tenants,
    params: Params,
) -> Result<Response, ApiError> {
    match forward(&api, &tenants, &params).await {
        Some(reply) => Ok(reply),
        None => query::range(&api, &tenants, &params).await,
    }
}

/// Forwards the query to its node. Returns `None` if that is this node, or if it gives no complete response.
/// If its disk stalls, this node runs the query too, and the first response counts.
async fn forward(api: &QueryApi, tenants: &Tenants, params: &Params) -> Option<Response> {
    if COST_PARAMETERS.iter().any(|name| params.get(name).is_some()) {
        return None;
    }
    // A query across regions is not cached as a whole.
    if params.all("regions").next().is_some() {
        return None;
    }
    // A forwarded query does not carry the label restriction of its key, so the other node would return all series.
    if params.is_restricted() || params.pairs().any(|(name, _)| is_filter(name)) {
        return None;
    }
    // The other node would treat the tenants as named ones, which changes their labels and limits.
    if tenants.is_pattern() {
        return None;
    }
    let serving = api.state.serving().ok()?;
    let first = tenants.iter().next()?;
    let target = serving.coordinator.route_query(&first.id, params.get("query")?)?;
    if target == *serving.cluster.id() {
        return None;
    }
    let context = QueryContext::of_request(tenants);
    let parameter = |(name, value): (&str, &str)| peer::Parameter { name: name.into(), value: value.into() };
    let query = peer::QueryRequest {
        cluster: Default::default(),
        tenants: context.tenants.iter().map(ToString::to_string).collect(),
        by: context.caller,
        is_critical: context.is_critical,
        parameters: params.pairs().map(parameter).collect(),
        part: Default::default(),
    };
    let call =
        serving.cluster.forward_query(&target, query).instrument(info_span!("forward query", node = %target));
    let hedge = async {
        serving.cluster.until_disk_stalls(&target).await;
        Box::pin(query::range(api, tenants, params)).await
    };
    let PeerResponse { status, body } = tokio::select! {
        response = call => response?,
        Ok(response) = hedge => return Some(response),
    };
    Some(forwarded(StatusCode::from_u16(status).ok()?, Body::from_stream(body)))
}

impl PeerQueryHandler for QueryApi {
    fn handle(self: Arc<Self>, query: peer::QueryRequest) -> BoxFuture<'static, Option<PeerResponse>> {
        Box::pin(async move { serve_peer(&self, query).await })
    }
}

/// Runs a scan for another node. `None` makes that node read the samples instead.
async fn serve_scan(api: &QueryApi, request: Bytes) -> Option<PeerResponse> {
    let serving = api.state.serving().ok()?;
    let resources = Arc::clone(&api.frontend.source.resources);
    let pool = api.pool.clone();
    // Regular expressions can take long to compile.
    let decoding =
        tokio::task::spawn_blocking(move || remote::decode_request(request, serving, resources, &pool));
    let (scan, shards) = decoding.await.ok()??;
    if scan.job.scan.is_aggregated() {
        api.frontend.metrics.pushdowns.inc();
    }

    let tenant = scan.serving.coordinator.tenant(&scan.job.selection.tenant);
    let context = QueryContext { is_critical: scan.job.is_critical, ..QueryContext::of_tenant(&tenant) };
    let frontend = Arc::clone(&api.frontend);
    Some(remote::serve(scan, shards, async move { frontend.admit_pushdown(&context).await }))
}

/// Serves one query of another node. `None` makes that node run the query itself.
async fn serve_peer(api: &QueryApi, query: peer::QueryRequest) -> Option<PeerResponse> {
    if !query.part.is_empty() {
        return serve_scan(api, query.part).await;
    }
    let names: Result<Vec<TenantId>, _> = query.tenants.iter().map(|name| TenantId::new(name)).collect();
    let serving = api.state.serving().ok()?;
    let all = names.ok()?.iter().map(|name| serving.coordinator.tenant(name)).collect();
    let tenants = Tenants::forwarded(all, query.by, query.is_critical);
    let params = query.parameters.into_iter().map(|parameter| (parameter.name, parameter.value));
    let (params, first): (Params, _) = (params.collect(), tenants.iter().next()?);
    let (tenant, is_inline) = (first.id.clone(), is_simple(params.pairs().map(|(_, value)| value)));
    let (budget, own) = (api.pool.budget(&tenant, first.limits.work()), api.clone());
    let shards = first.read_shards.ids();

    let running = budget.scope(async move { query::range(&own, &tenants, &params).await });
    let running = async { if is_inline { running.await } else { api.pool.run(&tenant, running).await } };
    let reply = tokio::select! {
        biased;
        reply = running => reply,
        () = serving.cluster.until_cut_off(&shards) => return None,
    };
    if reply.as_ref().is_err_and(ApiError::is_unavailable) {
        return None;
    }
    let response = reply.into_response();
    // The other node may reach replicas that this one cannot.
    let is_complete = !response.headers().contains_key(CACHE_CONTROL);
    is_complete.then(|| {
        let status = response.status().as_u16();
        let body = response.into_body().into_data_stream().map_err(|error| error.to_string());
        PeerResponse { status, body: body.boxed() }
    })
}
