//! Describes the JSON of the write protocols, for the OpenAPI document.
#![expect(dead_code, reason = "the types are never built")]

use std::collections::BTreeMap;

use schemars::JsonSchema;

#[derive(JsonSchema)]
pub(super) struct JsonMetrics {
    /// A label for all metrics.
    host_id: Option<String>,
    metrics: Vec<JsonMetric>,
}

#[derive(JsonSchema)]
struct JsonMetric {
    name: String,
    /// For a counter, the running total.
    value: Scalar,
    /// Unix time in any unit from seconds to nanoseconds, or RFC 3339. Default: the time of arrival.
    timestamp: Option<Timestamp>,
    /// Labels.
    tags: Option<BTreeMap<String, String>>,
}

#[derive(JsonSchema)]
#[schemars(untagged)]
enum Scalar {
    Number(f64),
    Flag(bool),
    Text(String),
}

#[derive(JsonSchema)]
#[schemars(untagged)]
enum Timestamp {
    Number(f64),
    Text(String),
}

/// The numbers of samples by outcome.
#[derive(JsonSchema)]
pub(super) struct JsonOutcome {
    received: usize,
    stored: usize,
    rejected: usize,
    /// The reasons for the first rejections.
    errors: Vec<String>,
    /// The parts of the request that were ignored.
    #[schemars(skip_serializing_if = "Vec::is_empty")]
    warnings: Vec<String>,
}

#[derive(JsonSchema)]
pub(super) struct ErrorList {
    errors: Vec<String>,
}

/// An error of OTLP, with a gRPC status code.
#[derive(JsonSchema)]
pub(super) struct StatusError {
    code: i32,
    message: String,
}

#[derive(JsonSchema)]
#[schemars(untagged)]
pub(super) enum InfluxError {
    Plain { error: String },
    WithCode { code: String, message: String },
}
