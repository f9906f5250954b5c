//! The routes that list and count series, labels and metadata.

use std::collections::BTreeMap;

use axum::http::StatusCode;
use saturn_api::parameters::{PARTIAL_RESPONSE, Parameter, choice, count, flag, text, time};
use saturn_api::{Endpoint, Routes};
use saturn_proto::report::CardinalityReport;

use super::{INSPECT, REGIONS, SELECTORS};
use crate::api::lists::active_series;
use crate::api::lists::cardinality::{self, LabelNamesCardinality, LabelValuesCardinality, TsdbStatus};
use crate::api::lists::metadata::{self, MetadataEntry};
use crate::api::lists::search::{self, SearchLine};
use crate::api::schema::{ActiveSeries, Labels};
use crate::api::user_limits::{self, UserLimits};
use crate::api::{QueryApi, query};

const RANGE: [Parameter; 4] = [
    time("start", "The start of the time range. Default: the first sample."),
    time("end", "Its end. A range that reaches the present can include series that ended a few hours ago."),
    count("limit", "The maximum number of results. 0 means no limit."),
    REGIONS,
];
const SEARCH: [Parameter; 12] = [
    text("search[]", "A search term. A result matches at least one.").repeated(),
    SELECTORS,
    time("start", "The start of the time range. Default: an hour before its end."),
    time("end", "Its end."),
    choice("fuzz_alg", &["subsequence", "jarowinkler"], "How results without the exact term are scored."),
    count("fuzz_threshold", "Their minimum score, from 0 to 100."),
    flag("case_sensitive", "Default: `true`."),
    choice("sort_by", &["alpha", "score"], "The order. Default: `alpha`."),
    choice("sort_dir", &["asc", "dsc"], "The direction of the alphabetical order."),
    flag("include_score", "Adds the score to each result."),
    count("limit", "The maximum number of results. Default: 100."),
    count("batch_size", "The number of results per line. Default: 100."),
];
const COUNTED: [Parameter; 2] = [
    text("selector", "Counts only the series that match."),
    count("limit", "The length of the lists. Default: 20. Maximum: 500."),
];

/// The listings that apply label filters.
pub(super) fn routes() -> Routes<QueryApi> {
    let labels = labels().each(|endpoint| endpoint.parameters(&[INSPECT]));
    labels.merge(searches()).each(|endpoint| endpoint.parameters(&PARTIAL_RESPONSE)).merge(counts())
}

fn labels() -> Routes<QueryApi> {
    let series = Endpoint::get_or_post("/api/v1/series", "Lists series.")
        .parameters(&[SELECTORS.required()])
        .parameters(&RANGE)
        .returns::<Vec<Labels>>();
    let names = Endpoint::get_or_post("/api/v1/labels", "Lists label names.")
        .parameters(&[SELECTORS])
        .parameters(&RANGE)
        .returns::<Vec<String>>();
    let values = Endpoint::get("/api/v1/label/{name}/values", "Lists the values of a label.")
        .parameters(&[text("name", "The label name.").in_path().example("job"), SELECTORS])
        .parameters(&RANGE)
        .returns::<Vec<String>>();
    let metadata = Endpoint::get("/api/v1/metadata", "Returns the type, help text and unit of metrics.")
        .parameters(&[
            text("metric", "Returns only this metric."),
            count("limit", "The maximum number of metrics."),
            count("limit_per_metric", "The maximum number of entries for each."),
            REGIONS,
        ])
        .returns::<BTreeMap<String, Vec<MetadataEntry>>>();

    Routes::new()
        .route(query::series, series)
        .route(query::labels, names)
        .route(query::label_values, values)
        .route(metadata::metadata, metadata)
}

fn searches() -> Routes<QueryApi> {
    let metrics =
        Endpoint::get_or_post("/api/v1/search/metric_names", "Searches metric names, for autocompletion.")
            .parameters(&[flag("include_metadata", "Adds the type, help text and unit.")]);
    let names = Endpoint::get_or_post("/api/v1/search/label_names", "Searches label names.");
    let values = Endpoint::get_or_post("/api/v1/search/label_values", "Searches the values of a label.")
        .parameters(&[text("label", "The label name.").required().example("job")]);

    Routes::new()
        .route(search::metric_names, metrics)
        .route(search::label_names, names)
        .route(search::label_values, values)
        .each(|endpoint| endpoint.parameters(&SEARCH).returns_lines::<SearchLine>())
}

fn counts() -> Routes<QueryApi> {
    let tsdb = Endpoint::get(
        "/api/v1/status/tsdb",
        "Counts the active series by metric and label, as in Prometheus.",
    )
    .parameters(&[count("limit", "The length of the lists. Default: 10. Maximum: 10,000.")])
    .parameters(&PARTIAL_RESPONSE)
    .returns::<TsdbStatus>();
    let names = Endpoint::get_or_post(
        "/api/v1/cardinality/label_names",
        "Lists the labels with the most values, as in Mimir.",
    )
    .parameters(&COUNTED)
    .returns_json::<LabelNamesCardinality>(StatusCode::OK);
    let values = Endpoint::get_or_post(
        "/api/v1/cardinality/label_values",
        "Lists the label values with the most series, as in Mimir.",
    )
    .parameters(&[text("label_names[]", "A label name.").required().repeated().example("job")])
    .parameters(&COUNTED)
    .returns_json::<LabelValuesCardinality>(StatusCode::OK);
    let active = Endpoint::get_or_post(
        "/api/v1/cardinality/active_series",
        "Lists the series with a sample in the last 20 minutes, as in Mimir.",
    )
    .parameters(&[text("selector", "A series selector.").required().example("up")])
    .returns_json::<ActiveSeries>(StatusCode::OK);
    let limits = Endpoint::get(
        "/api/v1/user_limits",
        "Returns the tenant's limits under Mimir's names. 0 means unlimited.",
    )
    .returns_json::<UserLimits>(StatusCode::OK);

    Routes::new()
        .route(cardinality::tsdb, tsdb)
        .route(cardinality::label_names, names)
        .route(cardinality::label_values, values)
        .route(active_series::active_series, active)
        .route(user_limits::user_limits, limits)
}

/// The report on a whole tenant.
pub(super) fn report() -> Routes<QueryApi> {
    let endpoint = Endpoint::get(
        "/api/v1/cardinality/metrics",
        "Lists the metrics with the most series, and the rejected series.",
    )
    .parameters(&COUNTED)
    .parameters(&[time("since", "Counts only the series that were created after this time.")])
    .returns::<CardinalityReport>();
    Routes::new().route(cardinality::metrics, endpoint)
}
