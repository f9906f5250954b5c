//! HTTP handlers of the write protocols. Each handler interprets its protocol's headers and responds as that
//! protocol's clients expect.

mod collectd;
mod datadog;
mod influx;
mod json;
mod json_lines;
mod otlp;
mod remote_write;
mod schema;
mod text;
mod unsupported;

use axum::http::{Method, StatusCode};
use saturn_api::parameters::{Parameter, choice, flag, text};
use saturn_api::{Endpoint, Filtering, JSON, PROTOBUF, Permission, RouteGroup, Routes, TEXT};
use saturn_formats::collection::{COMPACT_CONTENT_TYPE, COMPACT_PATH};
use saturn_formats::decoders::GRPC_EXPORT_PATH;
use saturn_ring::AccessScope;
use serde_json::{Map, Value};

use self::schema::{ErrorList, InfluxError, JsonMetrics, JsonOutcome, StatusError};
use crate::state::Ingest;

/// JSON that another system specifies.
type Object = Map<String, Value>;

pub(crate) const EXTRA_LABEL: Parameter =
    text("extra_label", "`NAME=VALUE`. Sets a label on all series.").repeated().in_url();
const OTHER_PROTOCOLS: &str = "ingest/other-protocols.md";

impl Ingest {
    /// The routes of all write protocols. A handler has the paths of several other systems, so that their clients need
    /// only a new host name.
    pub fn routes(&self) -> Vec<RouteGroup> {
        let writes = [prometheus_routes(), influx_routes(), other_routes()];
        // VictoriaMetrics accepts remote write at its prefix alone.
        let at_prefix = remote_write_endpoint("/insert/{account}/prometheus").parameters(&[text(
            "account",
            "The tenant, as VictoriaMetrics names it.",
        )
        .in_path()]);
        vec![
            self.otlp_routes(),
            self.write_group(writes.into_iter().fold(unsupported_routes(), Routes::merge)),
            self.write_group(Routes::new().route(remote_write::write, at_prefix)).root_only(),
            RouteGroup::new(Permission::Public, Filtering::Applied, influx_probe_routes()),
        ]
    }

    /// The routes of OTLP, which the additional OTLP listeners serve too.
    pub fn otlp_routes(&self) -> RouteGroup {
        self.write_group(otlp_routes()).denying_as(otlp::denial)
    }

    fn write_group(&self, routes: Routes<Self>) -> RouteGroup {
        RouteGroup::new(
            Permission::Tenant(AccessScope::Write),
            Filtering::Applied,
            routes.with_state(self.clone()),
        )
        .unmetered()
    }
}

fn remote_write_endpoint(path: &str) -> Endpoint {
    Endpoint::post(path, "Prometheus remote write 1.0 and 2.0.")
        .manual("ingest/prometheus.md")
        .parameters(&[EXTRA_LABEL])
        .body(PROTOBUF)
        .returns_status(StatusCode::NO_CONTENT)
}

fn prometheus_routes() -> Routes<Ingest> {
    let write = remote_write_endpoint("/api/v1/write").aliases(&[
        "/api/v1/push",
        "/api/prom/push",
        "/api/v1/receive",
        "/api/v1/prom/remote/write",
    ]);
    let rows = Endpoint::post(
        COMPACT_PATH,
        "Stores samples in the agent's protocol. A 409 lists the dictionaries to resend.",
    )
    .manual("internals/data-format.md")
    .body(COMPACT_CONTENT_TYPE)
    .returns_status(StatusCode::NO_CONTENT);

    let exposition = |endpoint: Endpoint| {
        let formats = [TEXT, "application/openmetrics-text", "application/vnd.google.protobuf"];
        formats.into_iter().fold(endpoint.manual(OTHER_PROTOCOLS).parameters(&[EXTRA_LABEL]), Endpoint::body)
    };
    let import =
        Endpoint::post_or_put("/api/v1/import/prometheus", "Stores samples in an exposition format.")
            .returns_status(StatusCode::NO_CONTENT);
    let methods = const { &[Method::POST, Method::PUT, Method::DELETE] };
    let push = Endpoint::new(
        methods,
        "/metrics/{*group}",
        "Updates, replaces or deletes a group, as in the Pushgateway.",
    )
    .also_below(&["/api/v1/import/prometheus"])
    .parameters(&[text("group", "`job/JOB` and any `/LABEL/VALUE` pairs, with unescaped slashes.").in_path()])
    .returns_status(StatusCode::OK)
    .returns_status(StatusCode::ACCEPTED);

    Routes::new()
        .route(remote_write::write, write)
        .route(remote_write::write, rows)
        .route(text::import, exposition(import))
        .route(text::push, exposition(push))
}

fn otlp_routes() -> Routes<Ingest> {
    let http = Endpoint::post("/v1/metrics", "OTLP over HTTP. Also accepts the JSON of `/api/v1/metrics`.")
        .also_below(&["/otlp", "/api/v1/otlp", "/opentelemetry"])
        .manual("ingest/opentelemetry.md")
        .parameters(&[EXTRA_LABEL])
        .body(PROTOBUF)
        .json_body::<Object>()
        .returns_media(PROTOBUF)
        .returns_json::<Object>(StatusCode::OK)
        .returns_json::<JsonOutcome>(StatusCode::ACCEPTED)
        .fails_with::<StatusError>()
        .fails_with_media(PROTOBUF);
    let grpc = Endpoint::post(GRPC_EXPORT_PATH, "OTLP over gRPC.")
        .manual("ingest/opentelemetry.md")
        .body("application/grpc")
        .returns_media("application/grpc");

    Routes::new().route(otlp::http, http).route(otlp::grpc, grpc)
}

fn influx_routes() -> Routes<Ingest> {
    let v1 = Endpoint::post("/write", "InfluxDB line protocol, version 1.")
        .also_below(&["/influx", "/api/v1/influxdb"]);
    let v2 = Endpoint::post("/api/v2/write", "InfluxDB line protocol, version 2.")
        .aliases(&["/influx/api/v2/write", "/api/v1/push/influx/write"]);
    let v3 = Endpoint::post("/api/v3/write_lp", "InfluxDB line protocol, version 3.").parameters(&[flag(
        "accept_partial",
        "`false` is rejected, because the valid lines are always stored.",
    )]);
    let parameters = [
        choice("precision", &["auto", "ns", "us", "ms", "s", "m", "h"], "The unit of the timestamps."),
        text("db", "The database, which becomes the label `db`."),
        text("rp", "The retention policy, which is appended to that label unless it is `autogen`."),
        text("bucket", "The bucket, which becomes the label `db`."),
        EXTRA_LABEL,
    ];
    let lines = |endpoint: Endpoint| {
        endpoint
            .manual(OTHER_PROTOCOLS)
            .parameters(&parameters)
            .body(TEXT)
            .returns_status(StatusCode::NO_CONTENT)
            .fails_with::<InfluxError>()
    };

    Routes::new()
        .route(influx::write_v1, lines(v1))
        .route(influx::write_v2, lines(v2))
        .route(influx::write_v3, lines(v3))
}

fn other_routes() -> Routes<Ingest> {
    let lines = Endpoint::post_or_put("/api/v1/import", "Stores samples that are JSON lines.")
        .manual("reference/http-api.md#import")
        .body("application/stream+json")
        .returns_status(StatusCode::NO_CONTENT);
    let json = Endpoint::post("/api/v1/metrics", "Stores samples in plain JSON.")
        .manual("ingest/other-protocols.md#json")
        .json_body::<JsonMetrics>()
        .returns_json::<JsonOutcome>(StatusCode::ACCEPTED)
        .fails_with::<ErrorList>();
    let collectd = Endpoint::post("/collectd", "The JSON of collectd's `write_http` plugin.")
        .manual(OTHER_PROTOCOLS)
        .json_body::<Vec<Object>>()
        .returns_status(StatusCode::NO_CONTENT);
    let series = Endpoint::post("/datadog/api/v1/series", "The series of Datadog's agent and clients.")
        .aliases(&["/datadog/api/v2/series"])
        .manual(OTHER_PROTOCOLS)
        .json_body::<Object>()
        .body(PROTOBUF)
        .returns_json::<Object>(StatusCode::ACCEPTED)
        .fails_with::<ErrorList>();
    let other =
        Endpoint::get_or_post("/datadog/{*other}", "Accepts the key checks and metadata of Datadog's agent.")
            .parameters(&[text("other", "The rest of the path.").in_path().example("validate")])
            .returns_media(JSON)
            .returns_json::<Object>(StatusCode::ACCEPTED)
            .fails_with::<ErrorList>();

    Routes::new()
        .route(json_lines::import, lines)
        .route(json::write, json)
        .route(collectd::write, collectd)
        .route(datadog::series, series)
        .each(|endpoint| endpoint.parameters(&[EXTRA_LABEL]))
        .route(datadog::other, other)
}

fn unsupported_routes() -> Routes<Ingest> {
    let blocks = Endpoint::get_or_post(
        "/api/v1/upload/block/{*other}",
        "Mimir's block upload. Fails with 400: use `saturnctl import`.",
    )
    .parameters(&[text("other", "The rest of the path.").in_path()]);
    let native = Endpoint::post_or_put(
        "/api/v1/import/native",
        "VictoriaMetrics's native format. Fails with 400: use `saturnctl import`.",
    )
    .body("application/octet-stream");

    Routes::new()
        .route(unsupported::block_upload, blocks)
        .route(unsupported::native_import, native)
        .each(|endpoint| endpoint.manual("migrate/history.md"))
}

/// The endpoints that InfluxDB clients call before they write. They need no credentials.
fn influx_probe_routes() -> Routes {
    let ping = Endpoint::get("/ping", "The connection test of InfluxDB clients.")
        .also_below(&["/influx"])
        .returns_status(StatusCode::NO_CONTENT);
    let health = Endpoint::get("/health", "The health check of InfluxDB clients.")
        .also_below(&["/influx"])
        .returns_json::<Object>(StatusCode::OK);
    let query = |methods, path| {
        Endpoint::new(methods, path, "Accepts `CREATE DATABASE` and `SHOW DATABASES` from InfluxDB clients.")
            .parameters(&[text("q", "The statement.").required().example("SHOW DATABASES")])
            .returns_json::<Object>(StatusCode::OK)
            .fails_with::<InfluxError>()
    };

    Routes::new()
        .route(influx::ping, ping)
        .route(influx::health, health)
        // `GET /query` is a page of the web UI.
        .route(influx::query, query(&[Method::POST], "/query"))
        .route(influx::query, query(const { &[Method::GET, Method::POST] }, "/influx/query"))
}
