//! What Prometheus's API says of scraping and of other things that Saturn does not do: there are none, in the right form. So clients
//! that ask for everything work.

use axum::Router;
use axum::response::Response;
use axum::routing::{MethodRouter, get, put};
use serde_json::{Value, json};

use crate::api::answer::{Warnings, success_of};
use crate::api::error::ApiError;
use crate::api::params::Params;

fn always(data: fn() -> Value) -> MethodRouter {
    get(async move || success_of(&data(), &Warnings::default()))
}

/// For every tenant.
pub(crate) fn routes() -> Router {
    let targets = || json!({"activeTargets": [], "droppedTargets": [], "droppedTargetCounts": {}});
    Router::new()
        .route("/api/v1/targets", always(targets))
        .route("/api/v1/targets/metadata", always(|| json!([])))
        .route("/api/v1/targets/relabel_steps", get(no_pool))
        .route("/api/v1/scrape_pools", always(|| json!({"scrapePools": []})))
        .route("/api/v1/scrape_pools/config", get(no_pool))
        // Notifications go out from here, and not to an Alertmanager elsewhere.
        .route(
            "/api/v1/alertmanagers",
            always(|| json!({"activeAlertmanagers": [], "droppedAlertmanagers": []})),
        )
        .route(
            "/api/v1/features",
            always(|| json!(["exemplar-storage", "native-histograms", "remote-write-receiver"])),
        )
}

/// For operators.
pub(crate) fn of_storage() -> Router {
    Router::new()
        .route("/api/v1/status/tsdb/blocks", always(|| json!({"blocks": []})))
        // `/-/ready` has the progress of a start. Who gets an answer here asks a node that has started.
        .route("/api/v1/status/walreplay", always(|| json!({"min": 0, "max": 0, "current": 0})))
}

/// For operators who have turned the admin endpoints on.
pub(crate) fn snapshots() -> Router {
    Router::new().route("/api/v1/admin/tsdb/snapshot", put(no_snapshot).post(no_snapshot))
}

async fn no_pool(params: Params) -> Result<Response, ApiError> {
    let pool = params.get("scrapePool").ok_or_else(|| ApiError::parameter("scrapePool", "it is missing"))?;
    Err(ApiError::not_found(format!(
        "there is no scrape pool {pool:?}: Saturn does not scrape, it takes what others send"
    )))
}

async fn no_snapshot() -> ApiError {
    ApiError::not_found("Saturn makes no snapshots of blocks: copy the data directory of a stopped node")
}
