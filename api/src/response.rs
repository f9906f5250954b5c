//! Prometheus's JSON envelope for successful responses.

use axum::body::Body;
use axum::http::header::{CACHE_CONTROL, CONTENT_TYPE};
use axum::http::{HeaderValue, StatusCode};
use axum::response::{IntoResponse as _, Response};
use saturn_model::work;
use schemars::{JsonSchema, Schema, SchemaGenerator, json_schema};
use serde::Serialize;

/// The start of a successful response.
const BEFORE_DATA: &str = r#"{"status":"success","data":"#;
/// Chunk size of streamed responses.
pub const CHUNK_BYTES: usize = 64 << 10;

/// The warnings, infos and trace of a successful response.
#[derive(Debug, Default)]
pub struct Warnings {
    /// The warnings of the query.
    pub warnings: Vec<String>,
    /// The informational annotations of the query.
    pub infos: Vec<String>,
    /// The data that the response does not cover. These are sent as warnings, and the response must not be
    /// cached.
    pub missing: Vec<String>,
    /// The query trace, if the client asked for one.
    pub trace: Option<TraceSpan>,
}

/// A step of a query, with its parts.
#[derive(Debug, Serialize, JsonSchema)]
pub struct TraceSpan {
    /// Its duration in milliseconds.
    pub duration_msec: f64,
    /// The node and the step.
    pub message: String,
    /// Its parts, in the order of their start.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub children: Vec<TraceSpan>,
}

/// An object without fields.
#[derive(Serialize, JsonSchema)]
pub struct Empty {}

/// The fields of a successful response besides its `data`.
#[derive(JsonSchema)]
#[expect(dead_code, reason = "only describes the JSON, which is written piece by piece")]
struct Success {
    #[schemars(extend("const" = "success"))]
    status: String,
    /// Reasons why the data may be incomplete or approximate.
    #[schemars(skip_serializing_if = "Vec::is_empty")]
    warnings: Vec<String>,
    #[schemars(skip_serializing_if = "Vec::is_empty")]
    infos: Vec<String>,
    #[schemars(skip_serializing_if = "Option::is_none")]
    trace: Option<TraceSpan>,
}

/// The schema of a successful response whose data is a `T`.
pub(crate) fn success_schema<T: JsonSchema>(generator: &mut SchemaGenerator) -> Schema {
    let data = generator.subschema_for::<T>();
    envelope_schema(generator, &data)
}

fn envelope_schema(generator: &mut SchemaGenerator, data: &Schema) -> Schema {
    let with_data = json_schema!({"type": "object", "properties": {"data": data}, "required": ["data"]});
    json_schema!({"allOf": [generator.subschema_for::<Success>(), with_data]})
}

/// The JSON text before and after a list in the data of a response.
#[derive(Default)]
pub struct ListFrame {
    /// The text before the opening bracket.
    pub before: &'static str,
    /// The text after the closing bracket.
    pub after: String,
}

/// A successful response whose `data` is JSON already.
pub fn success(data: &str, extras: &Warnings) -> Response {
    // The response stays in memory until the client has read it. If this fails, the pipeline replaces it.
    let _ = work::reserve_bytes(data.len());
    json_response(StatusCode::OK, extras, format!("{BEFORE_DATA}{data}{}", after_data(extras)).into())
}

/// The part of a successful response that follows the data.
fn after_data(extras: &Warnings) -> String {
    let mut text = String::new();
    let warnings: Vec<&String> = extras.warnings.iter().chain(&extras.missing).collect();
    for (key, texts) in [("warnings", warnings), ("infos", extras.infos.iter().collect())] {
        if !texts.is_empty() {
            text.push_str(&format!(",\"{key}\":{}", to_json(&texts)));
        }
    }
    if let Some(trace) = &extras.trace {
        text.push_str(&format!(",\"trace\":{}", to_json(trace)));
    }
    text.push('}');
    text
}

/// A successful response whose data is any serializable value.
pub fn success_of<T: Serialize>(data: &T, extras: &Warnings) -> Response {
    success(&to_json(data), extras)
}

pub(crate) fn json_response(status: StatusCode, extras: &Warnings, body: Body) -> Response {
    let mut response = (status, [(CONTENT_TYPE, "application/json")], body).into_response();
    if !extras.missing.is_empty() {
        response.headers_mut().insert(CACHE_CONTROL, HeaderValue::from_static("no-store"));
    }
    response
}

/// The response of another node to a forwarded request.
pub fn forwarded(status: StatusCode, body: Body) -> Response {
    json_response(status, &Warnings::default(), body)
}

/// Encodes a value as JSON.
pub fn to_json<T: Serialize + ?Sized>(value: &T) -> String {
    serde_json::to_string(value).expect("strings, numbers and maps of them serialise")
}

/// A successful response whose data is a list within a frame. A long list is
/// streamed in chunks while the client reads it; `memory` accounts for the items until then.
pub fn success_streamed<T: Send + 'static>(
    items: Vec<T>,
    write: impl Fn(&mut String, &T) + Send + 'static,
    ListFrame { before, after }: ListFrame,
    extras: &Warnings,
    memory: impl Send + 'static,
) -> Response {
    let mut chunk = format!("{BEFORE_DATA}{before}[");
    let after = format!("]{after}{}", after_data(extras));
    let mut items = items.into_iter().enumerate();
    let mut next_chunk = move |chunk: &mut String| {
        for (at, item) in items.by_ref() {
            if at > 0 {
                chunk.push(',');
            }
            write(chunk, &item);
            if chunk.len() >= CHUNK_BYTES {
                return true;
            }
        }
        chunk.push_str(&after);
        false
    };
    if !next_chunk(&mut chunk) {
        return json_response(StatusCode::OK, extras, chunk.into());
    }
    let mut is_more = true;
    let others = std::iter::from_fn(move || {
        let _held = &memory;
        is_more.then(|| {
            let mut chunk = String::with_capacity(CHUNK_BYTES + CHUNK_BYTES / 4);
            is_more = next_chunk(&mut chunk);
            chunk
        })
    });
    let chunks = std::iter::once(chunk).chain(others);
    let chunks = futures::stream::iter(chunks.map(Ok::<_, std::convert::Infallible>));
    json_response(StatusCode::OK, extras, Body::from_stream(chunks))
}
