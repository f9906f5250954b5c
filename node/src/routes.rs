//! The routes of all services. `saturn_api::Pipeline` wraps each group in its layers.

#[cfg(test)]
pub(crate) mod reference;

use saturn_api::{ApiDescription, Filtering, Permission, RouteGroup};

use crate::services::NodeServices;
use crate::{admin, dashboards, erasure, fleet, recommendations, ui, usage};

const STATUS: &str = "Status";

/// All routes of the HTTP listener, including that of their OpenAPI document.
pub(crate) fn groups(services: &NodeServices) -> Vec<RouteGroup> {
    let pages = RouteGroup::new(Permission::Public, Filtering::Applied, ui::routes()).root_only();
    let by_topic = [
        ("Writes", services.ingest.routes()),
        ("Queries", services.queries.routes()),
        ("Bulk imports", services.ingest.import_routes()),
        ("Rules and alerts", services.alerting.routes()),
        ("Dashboards", dashboards::api::routes(&services.dashboards)),
        ("Agents", fleet::api::routes(&services.fleet)),
        ("Usage and cost", usage::api::routes(&services.usage)),
        ("Usage and cost", recommendations::api::routes(&services.recommender().into())),
        (STATUS, admin::routes::status_routes(&services.admin)),
        ("Administration", admin::routes::change_routes(&services.admin)),
        ("Administration", erasure::api::routes(&services.eraser)),
        ("Regions", services.admin.replicator.routes()),
        ("Regions", erasure::api::region_routes(&services.eraser)),
        ("Sign-in and web UI", services.pipeline.routes()),
        ("Sign-in and web UI", vec![pages]),
    ];

    let mut description = ApiDescription::default();
    let mut all = Vec::new();
    for (topic, groups) in by_topic {
        for group in groups {
            description.add(topic, &group);
            all.push(group);
        }
    }

    all.push(description.into_route(STATUS));
    all
}
