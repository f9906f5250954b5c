//! Admin API of the storage: deleting series and cleaning tombstones as in Prometheus, and flushes,
//! compactions and scrubs. These endpoints are disabled by default.

use axum::extract::State;
use axum::http::StatusCode;
use axum::http::header::WARNING;
use axum::response::{IntoResponse as _, Response};
use saturn_api::{ApiError, Params, Tenant, Warnings, success_of};
use saturn_model::{Selection, TenantId, TimestampMs};
use saturn_storage::{Corruption, Engine, StorageError};
use schemars::JsonSchema;
use serde::Serialize;

use super::AdminState;

/// `POST /api/v1/admin/tsdb/delete_series`: deletes the tenant's matching samples on all replicas of all shards.
pub(crate) async fn delete_series(
    State(admin): State<AdminState>,
    Tenant(tenant): Tenant,
    params: Params,
) -> Result<Response, ApiError> {
    let selections = selections(&tenant.id, &params)?;
    admin.replicator.delete_series(&tenant.id, &selections).await?;

    let is_widened = !admin.state.cluster()?.cut_periods(&selections[0]).is_empty();
    let warning = is_widened.then(|| [(WARNING, format!("299 saturn {WIDENED:?}"))]);
    Ok((StatusCode::NO_CONTENT, warning, ()).into_response())
}

pub(crate) const WIDENED: &str =
    "the range ends in a downsampled day; downsampled series lose whole periods of their finest resolution";

/// The samples that the parameters of a deletion select. There is at least one selection.
pub(crate) fn selections(tenant: &TenantId, params: &Params) -> Result<Vec<Selection>, ApiError> {
    let start = params.time("start")?.unwrap_or(TimestampMs(i64::MIN));
    let end = params.time("end")?.unwrap_or(TimestampMs(i64::MAX));
    if end < start {
        return Err(ApiError::parameter("end", "end timestamp must not be before start time"));
    }
    let selectors = params.selectors()?;
    if selectors.is_empty() {
        return Err(ApiError::bad_data("no match[] parameter provided"));
    }
    let selection = |matchers| Selection { tenant: tenant.clone(), matchers, start, end, windows: None };
    Ok(selectors.into_iter().map(selection).collect())
}

/// `POST /api/v1/admin/tsdb/clean_tombstones`: frees the space of deleted samples, for all tenants.
pub(crate) async fn clean_tombstones(State(admin): State<AdminState>) -> Result<StatusCode, ApiError> {
    let missing = admin.state.serving()?.coordinator.clean_tombstones().await;
    if missing.is_empty() {
        return Ok(StatusCode::NO_CONTENT);
    }
    let named: Vec<String> = missing.iter().map(|(node, why)| format!("{node} ({why})")).collect();
    Err(ApiError::unavailable(format!(
        "failed on {} nodes and succeeded on all others; repeat the request: {}",
        named.len(),
        named.join(", ")
    )))
}

/// `POST /api/v1/admin/tsdb/flush`: writes the samples in this node's memory to disk, and responds when that is done.
pub(crate) async fn flush(State(admin): State<AdminState>) -> Result<StatusCode, ApiError> {
    run_blocking(&admin, "flush", Engine::flush).await.map(|()| StatusCode::NO_CONTENT)
}

/// `POST /api/v1/admin/tsdb/compact`: runs one round of retention and compaction on this node, and responds when it ends.
pub(crate) async fn compact(State(admin): State<AdminState>) -> Result<StatusCode, ApiError> {
    // Only a serving node has the cluster's retention settings.
    admin.state.serving()?;
    run_blocking(&admin, "compaction", Engine::compact).await.map(|()| StatusCode::NO_CONTENT)
}

/// Runs an operation of the storage engine off the async threads. It continues if the client disconnects.
async fn run_blocking<T: Send + 'static>(
    admin: &AdminState,
    name: &str,
    operation: fn(&Engine) -> Result<T, StorageError>,
) -> Result<T, ApiError> {
    let engine = admin.state.engine()?;
    match tokio::task::spawn_blocking(move || operation(&engine)).await {
        Ok(Ok(outcome)) => Ok(outcome),
        Ok(Err(error)) => Err(ApiError::unavailable(format!("the {name} failed: {error}"))),
        Err(error) => Err(ApiError::internal(format!("the {name} failed: {error}"))),
    }
}

/// The amount of data that a scrub has verified, and the damage.
#[derive(Serialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub(super) struct ScrubReport {
    segments: u64,
    samples: u64,
    rows: u64,
    bytes: u64,
    damage: Vec<Damage>,
    /// The number of further damaged places.
    more_damage: u64,
}

#[derive(Serialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
struct Damage {
    file: String,
    shard: Option<u16>,
    segment: Option<u64>,
    first_ms: Option<i64>,
    last_ms: Option<i64>,
    /// The first unreadable series, if it is known.
    series: Option<String>,
    series_count: u64,
    /// A description of the problem.
    what: String,
}

/// `POST /api/v1/admin/tsdb/scrub`: verifies the checksums of all data on this node's disk, and reports any
/// damage.
pub(crate) async fn scrub(State(admin): State<AdminState>) -> Result<Response, ApiError> {
    let report = run_blocking(&admin, "scrub", Engine::scrub).await?;
    let damage = |damage: Corruption| Damage {
        file: damage.file,
        shard: damage.shard.map(|shard| shard.0),
        segment: damage.segment,
        first_ms: damage.range_ms.map(|range| range.0),
        last_ms: damage.range_ms.map(|range| range.1),
        series: damage.series,
        series_count: damage.series_count,
        what: damage.description,
    };
    let data = ScrubReport {
        segments: report.segments,
        samples: report.samples,
        rows: report.rows,
        bytes: report.bytes,
        damage: report.corruptions.into_iter().map(damage).collect(),
        more_damage: report.unlisted_corruptions,
    };
    Ok(success_of(&data, &Warnings::default()))
}
