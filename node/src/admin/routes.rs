//! The admin and status routes, grouped by the permission that they require.

use axum::Router;
use axum::routing::{get, post};
use saturn_api::form_routes;

use super::{AdminState, archive, keys, queries, ring, status, storage, tenants};


/// Health probes for load balancers. They exist only at the root.
pub(crate) fn probes(admin: AdminState) -> Router {
    Router::new()
        .route("/-/ready", get(status::ready))
        .route("/-/healthy", get(status::healthy))
        .with_state(admin)
}

/// The metrics endpoint. It exists only at the root.
pub(crate) fn metrics(admin: AdminState) -> Router {
    Router::new().route("/metrics", get(status::metrics)).with_state(admin)
}

/// The reload endpoint. As in Prometheus, it exists only at the root.
pub(crate) fn reload(admin: AdminState) -> Router {
    Router::new().route("/-/reload", post(status::reload).put(status::reload)).with_state(admin)
}

/// The build information, which clients use to detect the server type.
pub(crate) fn version() -> Router {
    form_routes(Router::new().route("/api/v1/status/buildinfo", get(status::buildinfo)))
}

/// The status endpoints that a tenant may read about itself.
pub(crate) fn of_tenant(admin: AdminState) -> Router {
    form_routes(Router::new().route("/api/v1/usage", get(queries::usage_of_tenant))).with_state(admin)
}

/// The status of the node and its cluster.
pub(crate) fn status(admin: AdminState) -> Router {
    let routes = Router::new()
        .route("/api/v1/status/runtimeinfo", get(status::runtimeinfo))
        .route("/api/v1/status/config", get(status::config))
        .route("/api/v1/status/flags", get(status::flags))
        .route("/api/v1/status/node", get(status::node))
        .route("/api/v1/notifications", get(status::notifications))
        .route("/api/v1/status/self_metrics", get(status::self_metrics))
        .route("/api/v1/status/ring", get(status::ring))
        .route("/api/v1/status/ring/plan", get(ring::plan))
        .route("/api/v1/status/ring/history", get(ring::history))
        .route("/api/v1/status/ring/owners", get(ring::owners))
        .route("/api/v1/status/shards", get(ring::shards))
        .route("/api/v1/status/archive", get(archive::status))
        .route("/api/v1/status/queries", get(queries::list))
        .route("/api/v1/status/usage", get(queries::usage_of_all));
    form_routes(routes).with_state(admin)
}

/// The endpoints that change the cluster.
pub(crate) fn changes(admin: AdminState) -> Router {
    let routes = Router::new()
        .route("/api/v1/admin/ingest", get(tenants::ingest).post(tenants::set_ingest))
        .route("/api/v1/admin/ingest/{name}", get(tenants::ingest).post(tenants::set_ingest))
        .route("/api/v1/admin/tenants", get(tenants::list).post(tenants::change))
        .route("/api/v1/admin/tenants/{name}", get(tenants::show).post(tenants::change))
        .route("/api/v1/admin/keys", get(keys::list).post(keys::create))
        .route("/api/v1/admin/keys/{id}/{action}", post(keys::change))
        .route("/api/v1/admin/queries/{id}/kill", post(queries::kill))
        .route("/api/v1/admin/recover", post(ring::recover))
        .route("/api/v1/admin/ring/{action}", post(ring::change))
        .route("/api/v1/admin/repair", post(ring::repair))
        .route("/api/v1/admin/archive/restore", post(archive::restore))
        .route("/api/v1/admin/archive/save", post(archive::save))
        .route("/api/v1/admin/clock/confirm", post(ring::confirm_clock));
    form_routes(routes).with_state(admin)
}

/// The endpoint that deletes samples of a tenant.
pub(crate) fn deletion(admin: AdminState) -> Router {
    let delete = post(storage::delete_series).put(storage::delete_series);
    form_routes(Router::new().route("/api/v1/admin/tsdb/delete_series", delete)).with_state(admin)
}

/// The other TSDB admin endpoints of Prometheus, and similarly expensive ones.
pub(crate) fn storage(admin: AdminState) -> Router {
    let clean = post(storage::clean_tombstones).put(storage::clean_tombstones);
    let routes = Router::new()
        .route("/api/v1/admin/tsdb/clean_tombstones", clean)
        .route("/api/v1/admin/tsdb/flush", post(storage::flush).put(storage::flush))
        .route("/api/v1/admin/tsdb/compact", post(storage::compact).put(storage::compact))
        .route("/api/v1/admin/tsdb/scrub", post(storage::scrub).put(storage::scrub))
        .route("/api/v1/admin/tenants/{name}/shards", get(tenants::shards));
    form_routes(routes).with_state(admin)
}
