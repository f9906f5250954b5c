//! The routes of the Prometheus-compatible query API.

use axum::Router;
use axum::routing::{get, post};
use saturn_api::{Filtering, Permission, RouteGroup, form_routes};
use saturn_ring::AccessScope;

use super::routing;
use crate::api::lists::{active_series, cardinality, metadata, search};
use crate::api::{
    QueryApi, changes, exemplars, export, federate, query, regions, remote_read, unsupported, user_limits,
};

impl QueryApi {
    /// The routes of the query API.
    pub fn routes(&self) -> Vec<RouteGroup> {
        let read = Permission::Tenant(AccessScope::Read);
        let syntax = Router::new()
            .route("/api/v1/format_query", get(query::format).post(query::format))
            .route("/api/v1/parse_query", get(query::parse).post(query::parse));
        // This report covers a whole tenant, such as its rejected series, which label filters cannot restrict.
        let report = Router::new().route("/api/v1/cardinality/metrics", get(cardinality::metrics));
        let of_regions = Router::new()
            .route("/api/v1/region/query", post(regions::serve_query))
            .route("/api/v1/region/list", post(regions::serve_list));
        let analysis = Router::new().route("/api/v1/changes", get(changes::changes).post(changes::changes));
        vec![
            RouteGroup::new(read, Filtering::Applied, form_routes(analysis).with_state(self.clone()))
                .rate_limited(),
            RouteGroup::new(read, Filtering::Applied, read_routes().with_state(self.clone()))
                .rate_limited()
                .light(),
            RouteGroup::new(read, Filtering::Applied, of_regions.with_state(self.clone()))
                .root_only()
                .with_suspended_tenants()
                .rate_limited(),
            RouteGroup::new(read, Filtering::Applied, form_routes(syntax)),
            RouteGroup::new(read, Filtering::Rejected, form_routes(report).with_state(self.clone()))
                .rate_limited(),
            RouteGroup::new(read, Filtering::Applied, unsupported::routes()),
            RouteGroup::new(
                Permission::Cluster(AccessScope::Read),
                Filtering::Rejected,
                unsupported::storage_routes(),
            ),
            RouteGroup::new(
                Permission::Cluster(AccessScope::Admin),
                Filtering::Rejected,
                unsupported::snapshot_routes(),
            )
            .admin_api(),
        ]
    }
}

/// The endpoints that read series and apply label filters.
fn read_routes() -> Router<QueryApi> {
    let reading = Router::new()
        .route("/api/v1/query", get(query::instant).post(query::instant))
        .route("/api/v1/query_range", get(routing::range).post(routing::range))
        .route("/api/v1/explain_query", get(query::explain).post(query::explain))
        .route("/api/v1/query_exemplars", get(exemplars::query).post(exemplars::query))
        .route("/api/v1/metadata", get(metadata::metadata))
        .route("/api/v1/series", get(query::series).post(query::series))
        .route("/api/v1/labels", get(query::labels).post(query::labels))
        .route("/api/v1/label/{name}/values", get(query::label_values))
        .route("/api/v1/search/metric_names", get(search::metric_names).post(search::metric_names))
        .route("/api/v1/search/label_names", get(search::label_names).post(search::label_names))
        .route("/api/v1/search/label_values", get(search::label_values).post(search::label_values))
        .route("/api/v1/status/tsdb", get(cardinality::tsdb))
        .route(
            "/api/v1/cardinality/label_names",
            get(cardinality::label_names).post(cardinality::label_names),
        )
        .route(
            "/api/v1/cardinality/label_values",
            get(cardinality::label_values).post(cardinality::label_values),
        )
        .route(
            "/api/v1/cardinality/active_series",
            get(active_series::active_series).post(active_series::active_series),
        )
        .route("/api/v1/export", get(export::export).post(export::export))
        .route("/api/v1/user_limits", get(user_limits::user_limits))
        .route("/federate", get(federate::federate));
    // Remote read has its own compression.
    form_routes(reading)
        .route("/api/v1/read", post(remote_read::read))
        .route("/api/v1/prom/remote/read", post(remote_read::read))
}
