//! Status API of the running, recent and slow queries of this node.

use axum::extract::{Path, State};
use axum::response::Response;
use saturn_api::{ApiError, Warnings, success_of};
use saturn_cluster::clock;
use saturn_proto::report::QueryReport;
use saturn_query_frontend::QueryLogEntry;

use super::AdminState;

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
    let reports: Vec<QueryReport> = admin.frontend.recent_queries().into_iter().map(report).collect();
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
    if !number.is_some_and(|number| admin.frontend.kill(number)) {
        return Err(ApiError::not_found(format!(
            "query {id} is not running on this node; it may have finished"
        )));
    }
    Ok(success_of(&id, &Warnings::default()))
}
