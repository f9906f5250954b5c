//! Query routing: identical range queries are forwarded to the same node, whichever node receives them. They
//! share that node's results cache, so the cluster computes each step of a dashboard only once.

use axum::body::Body;
use axum::extract::State;
use axum::http::StatusCode;
use axum::http::header::CACHE_CONTROL;
use axum::response::{IntoResponse as _, Response};
use futures::{StreamExt as _, TryStreamExt as _};
use saturn_cluster::{PeerAnswer, PeerQuery};
use saturn_model::TenantId;
use saturn_proto::peer;
use saturn_proto::senders::isolation::is_filter;
use saturn_query_frontend::Within;
use saturn_replication::Moment;
use tokio::sync::mpsc;
use tracing::{Instrument as _, info_span};

use super::{Queries, query};
use crate::access::tenant::Tenants;
use crate::api::answer::passed_on;
use crate::api::error::ApiError;
use crate::api::params::Params;
use crate::read_path::parts::{self, Part};

/// Parameters that ask for the cost of a query. Such queries bypass the cache, and are not forwarded.
const ABOUT_COSTS: [&str; 3] = ["trace", "stats", "nocache"];

/// `/api/v1/query_range`
pub(super) async fn range(
    State(queries): State<Queries>,
    tenants: Tenants,
    params: Params,
) -> Result<Response, ApiError> {
    match answer(&queries, &tenants, &params).await {
        Some(answer) => Ok(answer),
        None => query::range(&queries, &tenants, &params).await,
    }
}

/// Forwards the query to its node. Returns `None` if that is this node, or if it gives no complete response.
async fn answer(queries: &Queries, tenants: &Tenants, params: &Params) -> Option<Response> {
    if ABOUT_COSTS.iter().any(|name| params.get(name).is_some()) {
        return None;
    }
    // The other node may run version 0.2.0, which ignores label filters.
    if params.pairs().any(|(name, _)| is_filter(name)) {
        return None;
    }
    let serving = queries.now.serving().ok()?;
    let first = tenants.iter().next()?;
    let home = serving.coordinator.home(&first.id, params.get("query")?)?;
    if home == *serving.cluster.id() {
        return None;
    }
    let asker = tenants.asker();
    let parameter = |(name, value): (&str, &str)| peer::Parameter { name: name.into(), value: value.into() };
    let query = peer::QueryRequest {
        cluster: Default::default(),
        tenants: asker.tenants.iter().map(ToString::to_string).collect(),
        by: asker.by,
        is_critical: asker.is_critical,
        parameters: params.pairs().map(parameter).collect(),
        part: Default::default(),
    };
    let asking =
        serving.cluster.query(&home, query).instrument(info_span!("ask where it belongs", node = %home));
    let PeerAnswer { status, body } = asking.await?;
    Some(passed_on(StatusCode::from_u16(status).ok()?, Body::from_stream(body)))
}

/// Serves the queries of other nodes. Never returns.
pub(crate) async fn answer_all(queries: Queries, mut asked: mpsc::Receiver<PeerQuery>) {
    while let Some(PeerQuery { query, span, mut answer }) = asked.recv().await {
        let queries = queries.clone();
        let answering = async move {
            tokio::select! {
                found = answer_here(&queries, query) => {
                    if let Some(found) = found {
                        // The caller may be gone.
                        let _ = answer.send(found);
                    }
                }
                () = answer.closed() => {}
            }
        };
        tokio::spawn(answering.instrument(span));
    }
}

/// Computes a partial aggregate for another node. `None` makes that node read the series instead.
async fn answer_part(queries: &Queries, part: &[u8]) -> Option<PeerAnswer> {
    let mut part: Part = serde_json::from_slice(part).ok()?;
    part.selection.windows = part.windows;
    let serving = queries.now.serving().ok()?;
    let limits = &serving.coordinator.tenant(&part.selection.tenant).limits;
    let (budget, moment) = (serving.frontend.budget(limits), Moment::default());
    let within = Within { budget: &budget, moment: Some(&moment), age_max: part.age_max };
    let groups = serving.source.aggregate_here(&part, within).await.ok()??;
    parts::answer(&part, &moment, &groups)
}

/// Serves one query of another node. `None` makes that node run the query itself.
async fn answer_here(queries: &Queries, query: peer::QueryRequest) -> Option<PeerAnswer> {
    if !query.part.is_empty() {
        return answer_part(queries, &query.part).await;
    }
    let names: Result<Vec<TenantId>, _> = query.tenants.iter().map(|name| TenantId::new(name)).collect();
    let coordinator = &queries.now.serving().ok()?.coordinator;
    let all = names.ok()?.iter().map(|name| coordinator.tenant(name)).collect();
    let tenants = Tenants::of(all, query.by, query.is_critical);
    let params = query.parameters.into_iter().map(|parameter| (parameter.name, parameter.value));
    let answer = query::range(queries, &tenants, &params.collect()).await;
    if answer.as_ref().is_err_and(ApiError::is_unavailable) {
        return None;
    }
    let response = answer.into_response();
    // The other node may reach replicas that this one cannot.
    let is_complete = !response.headers().contains_key(CACHE_CONTROL);
    is_complete.then(|| {
        let status = response.status().as_u16();
        let body = response.into_body().into_data_stream().map_err(|error| error.to_string());
        PeerAnswer { status, body: body.boxed() }
    })
}
