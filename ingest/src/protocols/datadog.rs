//! Handlers for Datadog's series endpoints, and for the other endpoints that its agent calls.

use axum::Json;
use axum::http::{StatusCode, Uri};
use axum::response::{IntoResponse, Response};
use saturn_formats::decoders::IngestFormat;
use serde_json::json;

use crate::push::PushRequest;
use crate::unrecognized::warning_header;

pub(crate) async fn series(push: PushRequest) -> Response {
    let format = if push.media_type() == "application/x-protobuf" {
        IngestFormat::DatadogProtobuf
    } else {
        IngestFormat::Datadog
    };
    let is_1 = push.parts.uri.path().ends_with("/v1/series");
    let written = match push.store(Ok(format)).await {
        Ok(written) => written,
        Err(error) => return error.response(Json(json!({"errors": [error.message]}))),
    };

    let errors = written.rejects.messages;
    // The version 1 client treats even an empty list of errors as a failure.
    let body = if is_1 && errors.is_empty() { json!({"status": "ok"}) } else { json!({"errors": errors}) };
    (StatusCode::ACCEPTED, warning_header(&written.notes.warnings), Json(body)).into_response()
}

pub(crate) async fn other(uri: Uri) -> impl IntoResponse {
    let (status, body) = match uri.path().trim_end_matches('/').rsplit('/').next() {
        Some("validate") => (StatusCode::OK, json!({"valid": true})),
        Some("check_run" | "metadata" | "intake") => (StatusCode::ACCEPTED, json!({"status": "ok"})),
        // A success would lose the data silently.
        _ => (
            StatusCode::NOT_FOUND,
            json!({"errors": ["only series are supported: send distributions to a DogStatsD listener"]}),
        ),
    };
    (status, Json(body))
}
