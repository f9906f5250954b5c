//! Empty responses for the Prometheus endpoints about scraping and other features that Saturn does not have,
//! so that clients that call them keep working.

use axum::Router;
use axum::response::Response;
use axum::routing::{MethodRouter, get, put};
use saturn_api::{ApiError, Params, Warnings, success_of};
use serde_json::{Value, json};

fn always(data: fn() -> Value) -> MethodRouter {
    get(async move || success_of(&data(), &Warnings::default()))
}

/// The endpoints that every tenant may call.
pub(crate) fn routes() -> Router {
    let targets = || json!({"activeTargets": [], "droppedTargets": [], "droppedTargetCounts": {}});
    Router::new()
        .route("/api/v1/export/native", get(no_native_export).post(no_native_export))
        .route("/api/v1/targets", always(targets))
        .route("/api/v1/targets/metadata", always(|| json!([])))
        .route("/api/v1/targets/relabel_steps", get(no_pool))
        .route("/api/v1/scrape_pools", always(|| json!({"scrapePools": []})))
        .route("/api/v1/scrape_pools/config", get(no_pool))
        // Saturn sends notifications itself, not through a separate Alertmanager.
        .route(
            "/api/v1/alertmanagers",
            always(|| json!({"activeAlertmanagers": [], "droppedAlertmanagers": []})),
        )
        .route(
            "/api/v1/features",
            always(|| json!(["exemplar-storage", "native-histograms", "remote-write-receiver"])),
        )
}

/// The TSDB status endpoints, for operators.
pub(crate) fn storage_routes() -> Router {
    Router::new()
        .route("/api/v1/status/tsdb/blocks", always(|| json!({"blocks": []})))
        // `/-/ready` reports the progress of a start. A node that responds here has finished its replay.
        .route("/api/v1/status/walreplay", always(|| json!({"min": 0, "max": 0, "current": 0})))
}

/// The snapshot endpoint, for operators who have enabled the admin API.
pub(crate) fn snapshot_routes() -> Router {
    Router::new().route("/api/v1/admin/tsdb/snapshot", put(no_snapshot).post(no_snapshot))
}

async fn no_pool(params: Params) -> Result<Response, ApiError> {
    let pool =
        params.get("scrapePool").ok_or_else(|| ApiError::parameter("scrapePool", "a value is required"))?;
    Err(ApiError::not_found(format!(
        "scrape pool {pool:?} not found: the Saturn server does not scrape targets"
    )))
}

async fn no_native_export() -> ApiError {
    ApiError::bad_data(
        "the native format of VictoriaMetrics is not supported: use /api/v1/export or `saturnctl export`",
    )
}

async fn no_snapshot() -> ApiError {
    ApiError::not_found(
        "TSDB snapshots are not supported: back up with the archive (--archive.url), or copy the data \
         directory of a stopped node",
    )
}
