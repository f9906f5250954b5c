//! Empty responses for the Prometheus endpoints about scraping and other features that Saturn does not have,
//! so that clients that call them keep working.

use axum::response::Response;
use saturn_api::parameters::text;
use saturn_api::{ApiError, Endpoint, Params, Routes, Warnings, success_of};
use serde_json::{Value, json};

/// A route whose data never changes.
fn always(path: &str, summary: &'static str, data: fn() -> Value) -> Routes {
    let handler = async move || success_of(&data(), &Warnings::default());
    Routes::new().route(handler, Endpoint::get(path, summary).returns::<Value>())
}

/// The endpoints that every tenant may call.
pub(crate) fn routes() -> Routes {
    let no_scraping = "Returns empty lists, because nodes do not scrape.";
    let targets = || json!({"activeTargets": [], "droppedTargets": [], "droppedTargetCounts": {}});
    let alertmanagers = || json!({"activeAlertmanagers": [], "droppedAlertmanagers": []});
    let features = || json!(["exemplar-storage", "native-histograms", "remote-write-receiver"]);
    let export = Endpoint::get_or_post("/api/v1/export/native", "Fails with 400: use `/api/v1/export`.");
    let pool = Endpoint::get("/api/v1/scrape_pools/config", "Fails with 404, because nodes do not scrape.")
        .aliases(&["/api/v1/targets/relabel_steps"])
        .parameters(&[text("scrapePool", "The name of a scrape pool.").required()]);

    Routes::new()
        .route(no_native_export, export)
        .route(no_pool, pool)
        .merge(always("/api/v1/targets", no_scraping, targets))
        .merge(always("/api/v1/targets/metadata", no_scraping, || json!([])))
        .merge(always("/api/v1/scrape_pools", no_scraping, || json!({"scrapePools": []})))
        .merge(always("/api/v1/alertmanagers", "Returns empty lists.", alertmanagers))
        .merge(always("/api/v1/features", "Lists features under Prometheus's names.", features))
}

/// The TSDB status endpoints, for operators.
pub(crate) fn storage_routes() -> Routes {
    let blocks = always("/api/v1/status/tsdb/blocks", "Returns an empty list.", || json!({"blocks": []}));
    // A node that responds here has finished its replay.
    let replay = || json!({"min": 0, "max": 0, "current": 0});
    blocks.merge(always(
        "/api/v1/status/walreplay",
        "Returns zeros. `/-/ready` reports the progress of a start.",
        replay,
    ))
}

/// The snapshot endpoint, for operators who have enabled the admin API.
pub(crate) fn snapshot_routes() -> Routes {
    let endpoint =
        Endpoint::post_or_put("/api/v1/admin/tsdb/snapshot", "Fails with 404: back up with the archive.");
    Routes::new().route(no_snapshot, endpoint.manual("operate/backup.md"))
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
