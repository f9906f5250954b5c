//! The admin and status routes, grouped by the permission that they require.

use axum::Router;
use axum::middleware::from_fn_with_state;
use axum::routing::{get, post};
use saturn_api::{AdminApi, ApiError, Permission, RouteGroup, form_routes};
use saturn_ring::AccessScope;

use super::{
    AdminState, archive, audit, forwarding, inventories, keys, missing, queries, query_costs, rejections,
    ring, sessions, status, storage, tenants,
};

/// All routes of the admin and status API.
pub(crate) fn routes(admin: &AdminState) -> Vec<RouteGroup> {
    use saturn_api::Filtering::{Applied, Rejected};

    vec![
        RouteGroup::new(Permission::Public, Applied, probes(admin.clone())).root_only(),
        RouteGroup::new(Permission::Cluster(AccessScope::Read), Rejected, metrics(admin.clone())).root_only(),
        RouteGroup::new(Permission::Operate, Rejected, reload(admin.clone())).root_only(),
        RouteGroup::new(Permission::Tenant(AccessScope::Read), Applied, version()),
        // The examples and counts concern all series of a tenant.
        RouteGroup::new(Permission::Tenant(AccessScope::Read), Rejected, tenant_status(admin.clone()))
            .rate_limited(),
        RouteGroup::new(Permission::Tenant(AccessScope::Admin), Applied, deletion(admin.clone())).admin_api(),
        RouteGroup::new(Permission::Cluster(AccessScope::Read), Rejected, status(admin.clone())),
        RouteGroup::new(Permission::Cluster(AccessScope::Admin), Rejected, storage(admin.clone()))
            .admin_api(),
        RouteGroup::new(Permission::Operate, Rejected, changes(admin.clone())),
        RouteGroup::new(Permission::Operate, Rejected, tenant_deletion(admin.clone())).admin_api(),
    ]
}

/// The routes that handle the requests that other nodes forward.
pub(crate) fn forwarded(admin: &AdminState, admin_api: AdminApi) -> Router {
    let routes = node_reload().merge(node_status()).merge(node_operations());
    let routes = match admin_api {
        AdminApi::Enabled => routes.merge(node_storage()),
        AdminApi::Disabled => routes.fallback(async || ApiError::admin_disabled()),
    };
    routes.with_state(admin.clone())
}

/// Lets requests to these routes name another node.
fn on_any_node(admin: &AdminState, routes: Router<AdminState>) -> Router<AdminState> {
    routes.layer(from_fn_with_state(admin.clone(), forwarding::forward))
}

/// Health probes for load balancers.
fn probes(admin: AdminState) -> Router {
    Router::new()
        .route("/-/ready", get(status::ready))
        .route("/ready", get(status::mimir_ready))
        .route("/-/healthy", get(status::healthy))
        .with_state(admin)
}

/// The metrics endpoint.
fn metrics(admin: AdminState) -> Router {
    Router::new().route("/metrics", get(status::metrics)).with_state(admin)
}

/// The reload endpoint. As in Prometheus, it exists only at the root.
fn reload(admin: AdminState) -> Router {
    on_any_node(&admin, node_reload()).with_state(admin)
}

fn node_reload() -> Router<AdminState> {
    Router::new().route("/-/reload", post(status::reload).put(status::reload))
}

/// The build information, which clients use to detect the server type.
fn version() -> Router {
    form_routes(Router::new().route("/api/v1/status/buildinfo", get(status::buildinfo)))
}

/// The status of the request's tenants.
fn tenant_status(admin: AdminState) -> Router {
    form_routes(Router::new().route("/api/v1/rejections", get(rejections::of_tenants))).with_state(admin)
}

/// The status of the node and its cluster.
fn status(admin: AdminState) -> Router {
    let routes = on_any_node(&admin, node_status())
        .route("/api/v1/status/ring/plan", get(ring::plan))
        .route("/api/v1/status/ring/history", get(ring::history))
        .route("/api/v1/status/ring/owners", get(ring::owners))
        .route("/api/v1/status/shards", get(ring::shards))
        .route("/api/v1/status/shards/missing", get(missing::list))
        .route("/api/v1/status/rejections", get(rejections::of_all))
        .route("/api/v1/status/query_costs", get(query_costs::list))
        .route("/api/v1/status/archive", get(archive::status));
    form_routes(routes).with_state(admin)
}

fn node_status() -> Router<AdminState> {
    Router::new()
        .route("/api/v1/status/runtimeinfo", get(status::runtimeinfo))
        .route("/api/v1/status/config", get(status::config))
        .route("/api/v1/status/flags", get(status::flags))
        .route("/api/v1/status/node", get(status::node))
        .route("/api/v1/notifications", get(status::notifications))
        .route("/api/v1/status/self_metrics", get(status::self_metrics))
        .route("/api/v1/status/ring", get(status::ring))
        .route("/api/v1/status/queries", get(queries::list))
}

/// The endpoints that change the cluster.
fn changes(admin: AdminState) -> Router {
    let routes = on_any_node(&admin, node_operations())
        .route("/api/v1/admin/ingest", get(tenants::ingest).post(tenants::set_ingest))
        .route("/api/v1/admin/ingest/{name}", get(tenants::ingest).post(tenants::set_ingest))
        .route("/api/v1/admin/tenants", get(tenants::list).post(tenants::change))
        .route("/api/v1/admin/tenants/{name}", get(tenants::show).post(tenants::change))
        .route(
            "/api/v1/admin/tenants/{name}/rule_sources",
            get(tenants::rule_sources).post(tenants::change_rule_sources),
        )
        .route("/api/v1/admin/blocked_queries/{action}", post(tenants::change_blocked_queries))
        .route("/api/v1/admin/audit", get(audit::search))
        .route("/api/v1/admin/inventories", get(inventories::list))
        .route("/api/v1/admin/inventories/{name}", get(inventories::show).post(inventories::change))
        .route("/api/v1/admin/keys/{id}/{action}", post(keys::change))
        .route("/api/v1/admin/sessions/revocations", get(sessions::list).post(sessions::revoke))
        .route("/api/v1/admin/recover", post(ring::recover))
        .route("/api/v1/admin/ring/{action}", post(ring::change))
        .route("/api/v1/admin/shards/accept_loss", post(missing::accept_loss))
        .route("/api/v1/admin/archive/restore", post(archive::restore))
        .route("/api/v1/admin/archive/restore/plan", post(archive::plan_restore))
        .route("/api/v1/admin/archive/save", post(archive::save));
    form_routes(routes).with_state(admin)
}

fn node_operations() -> Router<AdminState> {
    Router::new()
        .route("/api/v1/admin/keys", get(keys::list).post(keys::create))
        .route("/api/v1/admin/queries/{id}/kill", post(queries::kill))
        .route("/api/v1/admin/repair", post(ring::repair))
        .route("/api/v1/admin/clock/confirm", post(ring::confirm_clock))
}

/// The endpoint that deletes samples of a tenant.
fn deletion(admin: AdminState) -> Router {
    let delete = post(storage::delete_series).put(storage::delete_series);
    form_routes(Router::new().route("/api/v1/admin/tsdb/delete_series", delete)).with_state(admin)
}

/// The endpoint that deletes a whole tenant.
fn tenant_deletion(admin: AdminState) -> Router {
    Router::new().route("/api/v1/admin/tenants/{name}/delete", post(tenants::delete)).with_state(admin)
}

/// The other TSDB admin endpoints of Prometheus, and similarly expensive ones.
fn storage(admin: AdminState) -> Router {
    let routes = on_any_node(&admin, node_storage());
    form_routes(routes.route("/api/v1/admin/tenants/{name}/shards", get(tenants::shards))).with_state(admin)
}

fn node_storage() -> Router<AdminState> {
    let clean = post(storage::clean_tombstones).put(storage::clean_tombstones);
    Router::new()
        .route("/api/v1/admin/tsdb/clean_tombstones", clean)
        .route("/api/v1/admin/tsdb/flush", post(storage::flush).put(storage::flush))
        .route("/api/v1/admin/tsdb/compact", post(storage::compact).put(storage::compact))
        .route("/api/v1/admin/tsdb/scrub", post(storage::scrub).put(storage::scrub))
}
