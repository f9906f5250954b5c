//! The admin and status routes, grouped by the permission that they require.

mod access;
mod cluster;
mod node;
mod tenant;

use axum::Router;
use axum::middleware::from_fn_with_state;
use saturn_api::Filtering::{Applied, Rejected};
use saturn_api::parameters::text;
use saturn_api::{AdminApi, ApiError, Permission, RouteGroup, Routes, form_routes};
use saturn_proto::operator::NODE_PARAMETER;
use saturn_ring::AccessScope;

use super::{AdminState, forwarding};

type AdminRoutes = Routes<AdminState>;

/// The routes that report on nodes and the cluster.
pub(crate) fn status_routes(admin: &AdminState) -> Vec<RouteGroup> {
    let group = |permission, filtering, routes: AdminRoutes| {
        RouteGroup::new(permission, filtering, routes.with_state(admin.clone()))
    };
    let status = on_any_node(admin, node::status()).merge(cluster::ring_status()).merge(cluster::activity());

    vec![
        group(Permission::Public, Applied, node::probes()).root_only(),
        group(Permission::Cluster(AccessScope::Metrics), Rejected, node::metrics()).root_only(),
        group(Permission::Tenant(AccessScope::Read), Applied, form_routes(node::version())),
        // The examples and counts concern all series of a tenant.
        group(Permission::Tenant(AccessScope::Read), Rejected, form_routes(cluster::own_rejections()))
            .rate_limited(),
        group(Permission::Cluster(AccessScope::Read), Rejected, form_routes(status)),
    ]
}

/// The routes that change them.
pub(crate) fn change_routes(admin: &AdminState) -> Vec<RouteGroup> {
    let group = |permission, filtering, routes: AdminRoutes| {
        RouteGroup::new(permission, filtering, routes.with_state(admin.clone()))
    };
    let changes = [
        cluster::ring_changes(),
        cluster::archive_changes(),
        tenant::settings(),
        tenant::rules(),
        access::key_changes(),
        access::records(),
    ];
    let changes = changes.into_iter().fold(on_any_node(admin, node_operations()), Routes::merge);
    let storage = on_any_node(admin, node::storage()).merge(tenant::shards());

    vec![
        // As in Prometheus, this exists only at the root.
        group(Permission::Operate, Rejected, on_any_node(admin, node::reload())).root_only(),
        group(Permission::Tenant(AccessScope::Admin), Applied, form_routes(tenant::series_deletion()))
            .admin_api(),
        group(Permission::Cluster(AccessScope::Admin), Rejected, form_routes(storage)).admin_api(),
        group(Permission::Operate, Rejected, form_routes(changes)),
        group(Permission::Operate, Rejected, tenant::deletion()).admin_api(),
    ]
}

/// The routes that handle the requests that other nodes forward.
pub(crate) fn forwarded(admin: &AdminState, admin_api: AdminApi) -> Router {
    let routes = node::reload().merge(node::status()).merge(node_operations());
    let router = match admin_api {
        AdminApi::Enabled => routes.merge(node::storage()).into_router(),
        AdminApi::Disabled => routes.into_router().fallback(async || ApiError::admin_disabled()),
    };
    router.with_state(admin.clone())
}

fn node_operations() -> AdminRoutes {
    node::operations().merge(access::keys())
}

/// Lets requests to these routes name another node.
fn on_any_node(admin: &AdminState, routes: AdminRoutes) -> AdminRoutes {
    let node =
        text(NODE_PARAMETER, "Forwards the request to this node, which the header `X-Saturn-Node` confirms.");
    routes
        .each(|endpoint| endpoint.parameters(&[node.in_url()]))
        .layered(|router| router.layer(from_fn_with_state(admin.clone(), forwarding::forward)))
}
