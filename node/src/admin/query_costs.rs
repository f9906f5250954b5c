//! Status API that ranks the queries of all nodes by their total cost.

use std::collections::BTreeMap;

use axum::extract::State;
use axum::response::Response;
use saturn_api::{ApiError, Params, success_of};
use saturn_cluster::{Json, Service, ServiceCall, ServiceResult, clock, encode_json};
use saturn_model::TenantId;
use saturn_proto::report::{QueryCost, QueryCostReport, QueryCostsReport};
use serde::{Deserialize, Serialize};

use super::AdminState;
use super::members::{self, Collected};

pub(crate) const SERVICE: Service = Service::new("query costs");
/// The default and the longest period.
const DAY_MS: i64 = 24 * 3_600_000;
const LIMIT_DEFAULT: usize = 20;
const LIMIT_MAX: usize = 200;
/// Each node sends more queries than are listed, because their ranks differ between nodes.
const NODE_QUERIES_MAX: usize = 1000;

/// Asks a node for its most expensive queries.
#[derive(Serialize, Deserialize)]
pub(crate) struct CostsRequest {
    sort: QueryCost,
    start_ms: i64,
    tenant: Option<TenantId>,
}

/// `GET /api/v1/status/query_costs`: ranks the queries within `last`, of all tenants or of `tenant`, by `sort`.
pub(super) async fn list(State(admin): State<AdminState>, params: Params) -> Result<Response, ApiError> {
    let request = request(&params)?;
    let limit = members::limit(&params, LIMIT_DEFAULT, LIMIT_MAX)?;

    let cluster = admin.state.cluster()?;
    let Collected { responses, missing_nodes, mut warnings } =
        members::collect::<QueryCostsReport>(&cluster, SERVICE, &request, "queries").await?;
    let report = rank(responses.into_iter().map(|(_, report)| report), request.sort, limit);
    if report.is_approximate {
        warnings
            .infos
            .push("totals may be too low, because nodes keep only their most expensive queries".to_owned());
    }
    Ok(success_of(&QueryCostsReport { missing_nodes, ..report }, &warnings))
}

fn request(params: &Params) -> Result<CostsRequest, ApiError> {
    let name = params.get("sort").unwrap_or(QueryCost::Duration.name());
    let sort = QueryCost::ALL.into_iter().find(|cost| cost.name() == name);
    let sort =
        sort.ok_or_else(|| ApiError::parameter("sort", "expected duration, count, samples or memory"))?;

    let last_ms = params.duration_ms("last")?.unwrap_or(DAY_MS);
    if !(1..=DAY_MS).contains(&last_ms) {
        return Err(ApiError::parameter("last", "expected a positive duration of at most 24h"));
    }

    let tenant = params.get("tenant").map(TenantId::new).transpose();
    let tenant = tenant.map_err(|error| ApiError::parameter("tenant", &error.to_string()))?;
    Ok(CostsRequest { sort, start_ms: clock::unix_ms() - last_ms, tenant })
}

/// Returns the most expensive queries of this node.
pub(crate) async fn handle(admin: AdminState, request: Json<CostsRequest>, _: ServiceCall) -> ServiceResult {
    let CostsRequest { sort, start_ms, tenant } = request.0;
    let own = admin.frontend.query_costs(start_ms, tenant.as_ref());
    Ok(encode_json(&rank([own], sort, NODE_QUERIES_MAX)))
}

/// Adds up the costs of equal queries, and keeps the highest.
fn rank(
    reports: impl IntoIterator<Item = QueryCostsReport>,
    sort: QueryCost,
    limit: usize,
) -> QueryCostsReport {
    let (mut totals, mut is_approximate) = (BTreeMap::<_, QueryCostReport>::new(), false);
    for report in reports {
        is_approximate |= report.is_approximate || report.is_truncated;
        for query in report.queries {
            let key = (query.tenants.clone(), query.query.clone());
            match totals.get_mut(&key) {
                Some(total) => total.add(&query),
                None => _ = totals.insert(key, query),
            }
        }
    }

    let mut queries: Vec<QueryCostReport> = totals.into_values().collect();
    queries.sort_by(|a, b| sort.of(b).total_cmp(&sort.of(a)));
    let is_truncated = queries.len() > limit;
    queries.truncate(limit);
    QueryCostsReport { queries, is_truncated, is_approximate, missing_nodes: Vec::new() }
}
