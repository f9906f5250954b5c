//! The admin endpoints: Prometheus's for deleting series and freeing their space, and our own for scrubs. They are off
//! by default.

use axum::extract::State;
use axum::http::StatusCode;
use axum::response::Response;
use saturn_model::{Selection, TimestampMs};
use saturn_storage::Damage;
use serde_json::json;

use super::Operator;
use crate::access::tenant::Tenant;
use crate::api::answer::{Warnings, success_of};
use crate::api::error::ApiError;
use crate::api::params::Params;

/// `POST /api/v1/admin/tsdb/delete_series`: deletes the tenant's matching samples on all replicas of all shards.
pub(crate) async fn delete_series(
    State(operator): State<Operator>,
    Tenant(tenant): Tenant,
    params: Params,
) -> Result<StatusCode, ApiError> {
    let start = params.time("start")?.unwrap_or(TimestampMs(i64::MIN));
    let end = params.time("end")?.unwrap_or(TimestampMs(i64::MAX));
    if end < start {
        return Err(ApiError::parameter("end", "end timestamp must not be before start time"));
    }
    let selectors = params.selectors()?;
    if selectors.is_empty() {
        return Err(ApiError::bad_data("no match[] parameter provided"));
    }
    let selection = |matchers| Selection { tenant: tenant.id.clone(), matchers, start, end, windows: None };
    let selections: Vec<Selection> = selectors.into_iter().map(selection).collect();
    operator.now.cluster()?.delete_series(&selections).await?;
    Ok(StatusCode::NO_CONTENT)
}

/// `POST /api/v1/admin/tsdb/clean_tombstones`: frees the space of deleted samples, for all tenants.
pub(crate) async fn clean_tombstones(State(operator): State<Operator>) -> Result<StatusCode, ApiError> {
    let missing = operator.now.serving()?.coordinator.clean_tombstones().await;
    if missing.is_empty() {
        return Ok(StatusCode::NO_CONTENT);
    }
    let named: Vec<String> = missing.iter().map(|(node, why)| format!("{node} ({why})")).collect();
    Err(ApiError::unavailable(format!(
        "failed on {} nodes, done on all others; repeat the request: {}",
        named.len(),
        named.join(", ")
    )))
}

/// `POST /api/v1/admin/tsdb/scrub`: verifies the checksums of all data on this node's disk, and answers with the
/// damage found.
pub(crate) async fn scrub(State(operator): State<Operator>) -> Result<Response, ApiError> {
    let engine = operator.now.engine()?;
    let scrubbed = tokio::task::spawn_blocking(move || engine.scrub()).await;
    let report = match scrubbed {
        Ok(Ok(report)) => report,
        Ok(Err(error)) => return Err(ApiError::unavailable(format!("the scrub failed: {error}"))),
        Err(error) => return Err(ApiError::internal(format!("the scrub failed: {error}"))),
    };
    let damage = |damage: &Damage| {
        json!({
            "file": damage.file, "shard": damage.shard.map(|shard| shard.0), "segment": damage.segment,
            "firstMs": damage.range_ms.map(|range| range.0), "lastMs": damage.range_ms.map(|range| range.1),
            "series": damage.series, "seriesCount": damage.series_count, "what": damage.what,
        })
    };
    let damage: Vec<serde_json::Value> = report.damage.iter().map(damage).collect();
    let data = json!({
        "segments": report.segments, "samples": report.samples, "rows": report.rows, "bytes": report.bytes,
        "damage": damage, "moreDamage": report.more_damage,
    });
    Ok(success_of(&data, &Warnings::default()))
}
