//! HTTP handlers of the write protocols. Each handler interprets its protocol's headers and responds as that
//! protocol's clients expect.

mod collectd;
mod datadog;
mod influx;
mod json;
mod json_lines;
mod otlp;
mod remote_write;
mod text;
mod unsupported;

use axum::Router;
use axum::routing::{MethodRouter, get, post};
use saturn_api::{Filtering, Permission, RouteGroup};
use saturn_formats::collection::COMPACT_PATH;
use saturn_formats::decoders::GRPC_EXPORT_PATH;
use saturn_ring::AccessScope;

use crate::state::Ingest;

/// Serves one handler at the paths of several other systems, so that their clients need only a new host name.
fn at<S: Clone + Send + Sync + 'static>(paths: &[&str], handler: &MethodRouter<S>) -> Router<S> {
    paths.iter().fold(Router::new(), |router, path| router.route(path, handler.clone()))
}

impl Ingest {
    /// The routes of all write protocols.
    pub fn routes(&self) -> Vec<RouteGroup> {
        vec![
            self.write_group(write_routes()),
            // VictoriaMetrics accepts remote write at its prefix alone.
            self.write_group(at(&["/insert/{account}/prometheus"], &post(remote_write::write))).root_only(),
            RouteGroup::new(Permission::Public, Filtering::Applied, influx_probe_routes()),
        ]
    }

    /// The routes of the additional OTLP listeners.
    pub fn otlp_routes(&self) -> RouteGroup {
        self.write_group(otlp_routes())
    }

    fn write_group(&self, routes: Router<Self>) -> RouteGroup {
        RouteGroup::new(
            Permission::Tenant(AccessScope::Write),
            Filtering::Applied,
            routes.with_state(self.clone()),
        )
        .unmetered()
    }
}

fn write_routes() -> Router<Ingest> {
    let pushgateway = post(text::push).put(text::push).delete(text::push);
    otlp_routes()
        .merge(at(
            &[
                "/api/v1/write",
                "/api/v1/push",
                "/api/prom/push",
                "/api/v1/receive",
                "/api/v1/prom/remote/write",
                COMPACT_PATH,
            ],
            &post(remote_write::write),
        ))
        .merge(at(&["/write", "/influx/write", "/api/v1/influxdb/write"], &post(influx::write_v1)))
        .merge(at(
            &["/api/v2/write", "/influx/api/v2/write", "/api/v1/push/influx/write"],
            &post(influx::write_v2),
        ))
        .route("/api/v3/write_lp", post(influx::write_v3))
        .route(
            "/api/v1/upload/block/{*other}",
            get(unsupported::block_upload).post(unsupported::block_upload),
        )
        .route("/api/v1/import/native", post(unsupported::native_import).put(unsupported::native_import))
        .route("/api/v1/import", post(json_lines::import).put(json_lines::import))
        .route("/api/v1/import/prometheus", post(text::import).put(text::import))
        .merge(at(&["/metrics/{*group}", "/api/v1/import/prometheus/metrics/{*group}"], &pushgateway))
        .route("/api/v1/metrics", post(json::write))
        .route("/collectd", post(collectd::write))
        .merge(at(&["/datadog/api/v1/series", "/datadog/api/v2/series"], &post(datadog::series)))
        .route("/datadog/{*other}", get(datadog::other).post(datadog::other))
}

fn otlp_routes() -> Router<Ingest> {
    at(
        &["/v1/metrics", "/otlp/v1/metrics", "/api/v1/otlp/v1/metrics", "/opentelemetry/v1/metrics"],
        &post(otlp::http),
    )
    .route(GRPC_EXPORT_PATH, post(otlp::grpc))
}

/// The endpoints that InfluxDB clients call before they write. They need no credentials.
fn influx_probe_routes() -> Router {
    at(&["/ping", "/influx/ping"], &get(influx::ping))
        .merge(at(&["/health", "/influx/health"], &get(influx::health)))
        // `GET /query` is a page of the web UI.
        .route("/query", post(influx::query))
        .route("/influx/query", get(influx::query).post(influx::query))
}
