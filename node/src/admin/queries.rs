//! Status API of the running and recent queries of this node, and of tenant usage.

use axum::extract::{Path, State};
use axum::response::Response;
use saturn_cluster::clock;
use saturn_proto::report::QueryReport;
use saturn_query_frontend::QueryLogEntry;
use saturn_api::{ApiError, Params, Warnings, success_of, Tenants};

use super::AdminState;
use crate::usage::usage;


/// Default time range of a usage report.
const USAGE_MS: i64 = 24 * 3_600_000;
/// Minimum step of a usage report, because usage is recorded once a minute.
const USAGE_STEP_MS_MIN: i64 = 60_000;

/// `GET /api/v1/status/queries`: newest first.
pub(crate) async fn list(State(admin): State<AdminState>) -> Result<Response, ApiError> {
    let serving = admin.state.serving()?;
    let node = serving.cluster.id();
    let report = |entry: QueryLogEntry| {
        let took = entry.end.as_ref().map_or_else(|| entry.began.elapsed(), |end| end.duration);
        let began_ms = clock::unix_ms() - i64::try_from(entry.began.elapsed().as_millis()).unwrap_or(0);
        QueryReport {
            id: format!("{node}.{}", entry.number),
            by: entry.caller,
            tenants: entry.tenants.iter().map(ToString::to_string).collect(),
            query: entry.text,
            range_seconds: entry.range.as_secs_f64(),
            began: clock::rfc3339(began_ms),
            seconds: took.as_secs_f64(),
            is_running: entry.end.is_none(),
            samples: entry.end.as_ref().map_or(0, |end| end.samples),
            error: entry.end.and_then(|end| end.error),
        }
    };
    let reports: Vec<QueryReport> = serving.frontend.recent_queries().into_iter().map(report).collect();
    Ok(success_of(&reports, &Warnings::default()))
}

/// `POST /api/v1/admin/queries/ID/kill`: cancels a query that runs on this node.
pub(crate) async fn kill(
    State(admin): State<AdminState>,
    Path(id): Path<String>,
) -> Result<Response, ApiError> {
    let serving = admin.state.serving()?;
    let number = id.rsplit_once('.').filter(|(node, _)| *node == serving.cluster.id().as_str());
    let number = number.and_then(|(_, number)| number.parse().ok());
    if !number.is_some_and(|number| serving.frontend.kill(number)) {
        return Err(ApiError::not_found(format!("query {id} does not run on this node: it may have ended")));
    }
    Ok(success_of(&id, &Warnings::default()))
}

/// `GET /api/v1/status/usage`: the usage of all tenants, or of those in the parameter `tenant`.
pub(crate) async fn usage_of_all(
    State(admin): State<AdminState>,
    params: Params,
) -> Result<Response, ApiError> {
    let named = params.all("tenant").map(saturn_model::TenantId::new).collect::<Result<Vec<_>, _>>();
    let named = named.map_err(|error| ApiError::parameter("tenant", &error.to_string()))?;
    show_usage(&admin, Some(&named[..]).filter(|named| !named.is_empty()), &params).await
}

/// `GET /api/v1/usage`: the usage of the request's tenants.
pub(crate) async fn usage_of_tenant(
    State(admin): State<AdminState>,
    tenants: Tenants,
    params: Params,
) -> Result<Response, ApiError> {
    let named: Vec<_> = tenants.iter().map(|tenant| tenant.id.clone()).collect();
    show_usage(&admin, Some(&named), &params).await
}

async fn show_usage(
    admin: &AdminState,
    tenants: Option<&[saturn_model::TenantId]>,
    params: &Params,
) -> Result<Response, ApiError> {
    let end = params.time("end")?.map_or_else(|| admin.clock.now_ms(), |time| time.0);
    let start = params.time("start")?.map_or(end - USAGE_MS, |time| time.0);
    let step = params.duration_ms("step")?.unwrap_or(3_600_000);
    if start >= end {
        return Err(ApiError::parameter("end", "end timestamp must be after start time"));
    }
    if step < USAGE_STEP_MS_MIN {
        return Err(ApiError::parameter("step", "usage is written down every minute: expected at least 1m"));
    }
    let found = usage(&*admin.state.serving()?, tenants, (start, end), step).await?;
    Ok(success_of(&found, &Warnings::default()))
}
