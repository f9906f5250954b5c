//! The routes of the Prometheus-compatible query API.

use std::sync::Arc;

use axum::Router;
use axum::extract::{DefaultBodyLimit, Request, State};
use axum::middleware::{self, Next};
use axum::response::Response;
use axum::routing::{get, post};
use saturn_api::{ApiError, form_routes, Caller, Tenants, Charge, Limiter, Resource};

use crate::api::lists::{cardinality, metadata, search};
use crate::api::{QueryApi, exemplars, federate, query, remote_read};
use super::routing;



/// The endpoints that apply label filters.
pub(crate) fn routes(api: QueryApi) -> Router {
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
        .route("/federate", get(federate::federate));
    // Remote read reads its body itself, and has its own compression.
    let remote_read = post(remote_read::read).layer(DefaultBodyLimit::disable());
    let counted = middleware::from_fn_with_state(Arc::clone(&api.limits), count);
    let reading = form_routes(reading).route("/api/v1/read", remote_read).layer(counted);
    let texts = Router::new()
        .route("/api/v1/format_query", get(query::format).post(query::format))
        .route("/api/v1/parse_query", get(query::parse).post(query::parse));
    reading.merge(form_routes(texts)).with_state(api)
}

/// Reports on a whole tenant, such as its rejected series, which label filters cannot restrict.
pub(crate) fn reports(api: QueryApi) -> Router {
    let routes = Router::new()
        .route("/api/v1/cardinality/metrics", get(cardinality::metrics))
        .route("/api/v1/cardinality/unused", get(cardinality::unused));
    form_routes(routes).layer(middleware::from_fn_with_state(Arc::clone(&api.limits), count)).with_state(api)
}

/// Lets a request through that reads, unless its tenants or its key have sent too many.
async fn count(
    State(quotas): State<Arc<Limiter>>,
    tenants: Tenants,
    caller: Caller,
    request: Request,
    next: Next,
) -> Result<Response, ApiError> {
    for tenant in tenants.iter() {
        let bill = Charge::new(tenant, &caller, Resource::Queries);
        quotas.admit(&bill)?;
        quotas.charge(&bill, 1);
    }
    Ok(next.run(request).await)
}
