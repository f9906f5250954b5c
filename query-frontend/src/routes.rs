//! The routes of the Prometheus-compatible query API.

mod listings;

use axum::http::StatusCode;
use saturn_api::parameters::{LABEL_FILTERS, PARTIAL_RESPONSE, Parameter, count, duration, flag, text, time};
use saturn_api::{
    Endpoint, Filtering, PROTOBUF, Permission, RouteGroup, Routes, TEXT, form_routes, region_endpoint,
};
use saturn_proto::report::QueryPlanReport;
use saturn_ring::AccessScope;

use super::routing;
use crate::api::schema::{QueryData, SeriesExemplars, SyntaxNode};
use crate::api::{QueryApi, changes, exemplars, export, federate, query, regions, remote_read, unsupported};
use crate::changes::ChangeReport;

const QUERY: Parameter = text("query", "The PromQL expression.").required().example("up");
const TIME: Parameter = time("time", "The evaluation time. Default: now.");
const SELECTORS: Parameter = text("match[]", "A series selector.").repeated().example("up");
const REGIONS: Parameter = text("regions", "The regions to read, separated by commas, or `*` for all.");
const INSPECT: Parameter =
    flag("inspect", "The request does not count as a reader for cost recommendations.");
const EVALUATION: [Parameter; 9] = [
    duration("timeout", "Shortens the tenant's query timeout."),
    duration("lookback_delta", "How far back a selector looks for a sample."),
    count("limit", "The maximum number of series. 0 means no limit."),
    text("stats", "Adds statistics to the response. With `all`, also for each step."),
    flag("nocache", "Bypasses the results cache."),
    text("max_source_resolution", "`0s` reads raw samples instead of downsampled data. Default: `auto`."),
    flag("trace", "Adds a `trace` with the time spent on each node."),
    REGIONS,
    INSPECT,
];

impl QueryApi {
    /// The routes of the query API.
    pub fn routes(&self) -> Vec<RouteGroup> {
        let read = Permission::Tenant(AccessScope::Read);
        let filtered = |routes: Routes<Self>| {
            let routes = routes.each(|endpoint| endpoint.parameters(&LABEL_FILTERS));
            RouteGroup::new(read, Filtering::Applied, routes.with_state(self.clone())).rate_limited()
        };
        // Remote read has its own compression.
        let reads =
            form_routes(queries().merge(raw_samples()).merge(listings::routes())).merge(remote_read());

        vec![
            filtered(form_routes(analysis())),
            filtered(reads).light(),
            RouteGroup::new(read, Filtering::Applied, of_regions().with_state(self.clone()))
                .root_only()
                .with_suspended_tenants()
                .rate_limited(),
            RouteGroup::new(read, Filtering::Applied, form_routes(syntax())),
            filtered(form_routes(listings::report())),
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

fn queries() -> Routes<QueryApi> {
    let instant = Endpoint::get_or_post("/api/v1/query", "Evaluates a query at one time.")
        .manual("query/promql.md")
        .parameters(&[QUERY, TIME])
        .parameters(&EVALUATION)
        .parameters(&PARTIAL_RESPONSE)
        .returns::<QueryData>();
    let range =
        Endpoint::get_or_post("/api/v1/query_range", "Evaluates a query at each step of a time range.")
            .manual("query/promql.md")
            .parameters(&[
                QUERY,
                time("start", "The first step.").required(),
                time("end", "The end of the range.").required(),
                duration("step", "The time between steps.").required(),
            ])
            .parameters(&EVALUATION)
            .parameters(&PARTIAL_RESPONSE)
            .returns::<QueryData>();
    let explain = Endpoint::get_or_post(
        "/api/v1/explain_query",
        "Returns the plan of a query, and estimates what it will read.",
    )
    .parameters(&[
        QUERY,
        TIME,
        time("start", "The first step of a range query."),
        time("end", "The end of its range."),
        duration("step", "The time between steps. Makes it a range query."),
    ])
    .returns::<QueryPlanReport>();
    let exemplars =
        Endpoint::get_or_post("/api/v1/query_exemplars", "Returns the exemplars of a query's series.")
            .manual("query/traces-and-logs.md")
            .parameters(&[
                QUERY,
                time("start", "The earliest exemplar."),
                time("end", "The latest exemplar."),
                REGIONS,
                INSPECT,
            ])
            .parameters(&PARTIAL_RESPONSE)
            .returns::<Vec<SeriesExemplars>>()
            .returns_status(StatusCode::NO_CONTENT);

    Routes::new()
        .route(query::instant, instant)
        .route(routing::range, range)
        .route(query::explain, explain)
        .route(exemplars::query, exemplars)
}

fn raw_samples() -> Routes<QueryApi> {
    let export = Endpoint::get_or_post("/api/v1/export", "Streams raw samples as JSON lines.")
        .manual("reference/http-api.md#export")
        .parameters(&[
            SELECTORS.required(),
            text("start", "The first sample: a time, Unix milliseconds, or a relative time such as `-1h`."),
            text("end", "The last sample, in the same formats."),
            count("max_rows_per_line", "The number of samples per line, at most 50,000."),
        ])
        .returns_media("application/stream+json");
    let federate = Endpoint::get("/federate", "Returns the newest sample of each series.")
        .manual("reference/http-api.md#federation")
        .parameters(&[SELECTORS])
        .returns_media(TEXT)
        .returns_media("application/vnd.google.protobuf");

    Routes::new().route(export::export, export).route(federate::federate, federate)
}

fn remote_read() -> Routes<QueryApi> {
    let endpoint = Endpoint::post("/api/v1/read", "Prometheus remote read, sampled or streamed.")
        .aliases(&["/api/v1/prom/remote/read"])
        .manual("reference/http-api.md#remote-read")
        .parameters(&[flag("partial_response", "Returns incomplete data instead of an error.")])
        .body(PROTOBUF)
        .returns_media(PROTOBUF)
        .returns_media("application/x-streamed-protobuf");
    Routes::new().route(remote_read::read, endpoint)
}

fn analysis() -> Routes<QueryApi> {
    let endpoint = Endpoint::get_or_post(
        "/api/v1/changes",
        "Finds the label values and metrics that explain a change in a query.",
    )
    .manual("alerting/incidents.md#what-changed")
    .parameters(&[
        QUERY,
        time("start", "The start of the range with the change.").required(),
        time("end", "Its end.").required(),
        REGIONS,
    ])
    .parameters(&PARTIAL_RESPONSE)
    .returns::<ChangeReport>();
    Routes::new().route(changes::changes, endpoint)
}

fn syntax() -> Routes {
    let format = Endpoint::get_or_post("/api/v1/format_query", "Formats a query.").returns::<String>();
    let parse = Endpoint::get_or_post("/api/v1/parse_query", "Returns the syntax tree of a query.")
        .returns::<SyntaxNode>();
    Routes::new()
        .route(query::format, format)
        .route(query::parse, parse)
        .each(|endpoint| endpoint.parameters(&[QUERY]))
}

fn of_regions() -> Routes<QueryApi> {
    let query = Endpoint::post("/api/v1/region/query", "Runs a part of another region's query.");
    let list = Endpoint::post("/api/v1/region/list", "Lists series or labels for another region.");
    Routes::new()
        .route(regions::serve_query, region_endpoint(query))
        .route(regions::serve_list, region_endpoint(list))
}
