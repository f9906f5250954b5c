//! Describes the JSON that `results.rs` and `ast.rs` write without serde, for the OpenAPI document.
#![expect(dead_code, reason = "the types are never built")]

use std::collections::BTreeMap;

use schemars::JsonSchema;

use super::stats::QueryStats;

/// Label values by name.
#[derive(JsonSchema)]
pub(crate) struct Labels(BTreeMap<String, String>);

/// The result of a query.
#[derive(JsonSchema)]
pub(crate) struct QueryData {
    #[schemars(flatten)]
    result: QueryResult,
    #[schemars(skip_serializing_if = "Option::is_none")]
    stats: Option<QueryStats>,
}

#[derive(JsonSchema)]
#[schemars(tag = "resultType", content = "result", rename_all = "lowercase")]
enum QueryResult {
    Vector(Vec<InstantSeries>),
    Matrix(Vec<RangeSeries>),
    Scalar(Sample),
    String(Sample),
}

/// A series with either a float or a native histogram.
#[derive(JsonSchema)]
struct InstantSeries {
    metric: Labels,
    #[schemars(skip_serializing_if = "Option::is_none")]
    value: Option<Sample>,
    #[schemars(skip_serializing_if = "Option::is_none")]
    histogram: Option<HistogramSample>,
}

/// A series with floats, native histograms, or both.
#[derive(JsonSchema)]
struct RangeSeries {
    metric: Labels,
    #[schemars(skip_serializing_if = "Vec::is_empty")]
    values: Vec<Sample>,
    #[schemars(skip_serializing_if = "Vec::is_empty")]
    histograms: Vec<HistogramSample>,
}

/// Unix seconds, and a value as text.
#[derive(JsonSchema)]
struct Sample(f64, String);

/// Unix seconds, and a native histogram.
#[derive(JsonSchema)]
struct HistogramSample(f64, Histogram);

#[derive(JsonSchema)]
struct Histogram {
    count: String,
    sum: String,
    #[schemars(skip_serializing_if = "Vec::is_empty")]
    buckets: Vec<Bucket>,
}

/// Which bounds are inclusive (0: upper, 1: lower, 2: none, 3: both), the lower and upper bound, and the count.
#[derive(JsonSchema)]
struct Bucket(u8, String, String, String);

#[derive(JsonSchema)]
#[schemars(rename_all = "camelCase")]
pub(crate) struct SeriesExemplars {
    series_labels: Labels,
    exemplars: Vec<Exemplar>,
}

#[derive(JsonSchema)]
struct Exemplar {
    labels: Labels,
    value: String,
    /// Unix seconds.
    timestamp: f64,
}

#[derive(JsonSchema)]
pub(crate) struct ActiveSeries {
    data: Vec<Labels>,
}

/// A node of a syntax tree. Its other fields depend on its type, and are those of Prometheus.
#[derive(JsonSchema)]
pub(crate) struct SyntaxNode {
    r#type: String,
}
