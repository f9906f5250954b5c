//! The routes of all services. `saturn_api::Pipeline` wraps each group in its layers.

use saturn_api::{Filtering, Permission, RouteGroup};

use crate::services::NodeServices;
use crate::{admin, dashboards, fleet, recommendations, ui, usage};

/// All routes of the HTTP listener.
pub(crate) fn groups(services: &NodeServices) -> Vec<RouteGroup> {
    let groups = [
        services.pipeline.routes(),
        services.ingest.routes(),
        services.queries.routes(),
        services.alerting.routes(),
        services.ingest.import_routes(),
        admin::routes::routes(&services.admin),
        dashboards::api::routes(&services.dashboards),
        fleet::api::routes(&services.fleet),
        services.admin.replicator.routes(),
        usage::api::routes(&services.usage),
        recommendations::api::routes(&services.recommender().into()),
        vec![RouteGroup::new(Permission::Public, Filtering::Applied, ui::routes()).root_only()],
    ];
    groups.into_iter().flatten().collect()
}

/// The paths with their methods and permissions, as table rows for the reference documentation.
#[cfg(test)]
pub(crate) async fn table(services: &NodeServices) -> String {
    use axum::extract::Request;
    use axum::middleware::{self, Next};
    use tower::ServiceExt as _;

    let mut rows = std::collections::BTreeSet::new();
    for RouteGroup { permission, routes, .. } in groups(services) {
        let needs = match permission {
            Permission::Public => "nothing".to_owned(),
            Permission::Tenant(scope) => format!("`{}`", scope.name()),
            Permission::AnyTenant(scope) => format!("`{}` for any tenant", scope.name()),
            Permission::Cluster(scope) => format!("`{}` for all tenants", scope.name()),
            Permission::Operate => "the cluster secret, or `admin` for all tenants".to_owned(),
        };
        // A router shows its paths only in its debug form.
        let shown = format!("{routes:?}");
        let routes = routes.layer(middleware::from_fn(async |_: Request, _: Next| "no handler runs"));
        for path in shown.split('"').filter(|path| path.starts_with('/')) {
            // A router lists its methods when it rejects another one.
            let request = Request::trace(path.replace(['{', '}', '*'], "")).body(axum::body::Body::empty());
            let Ok(response) = routes.clone().oneshot(request.expect("valid")).await;
            if let Some(methods) = response.headers().get("allow").and_then(|methods| methods.to_str().ok()) {
                rows.insert(format!(
                    "| `{path}` | {} | {needs} |\n",
                    methods.replace(",HEAD", "").replace(',', ", ")
                ));
            }
        }
    }
    rows.into_iter().collect()
}
