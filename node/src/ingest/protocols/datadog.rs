//! Handlers for Datadog's series endpoints, and for the other endpoints that its agent calls.

use axum::Json;
use axum::http::{StatusCode, Uri};
use axum::response::{IntoResponse, Response};
use saturn_proto::senders::Format;
use serde_json::json;

use crate::ingest::push::Push;

pub(super) async fn series(push: Push) -> Response {
    let format =
        if push.media_type() == "application/x-protobuf" { Format::DatadogProtobuf } else { Format::Datadog };
    let is_1 = push.parts.uri.path().ends_with("/v1/series");
    match push.store(Ok(format)).await.map(|written| written.rejects.texts) {
        // The version 1 client treats even an empty list of errors as a failure.
        Ok(errors) if is_1 && errors.is_empty() => {
            (StatusCode::ACCEPTED, Json(json!({"status": "ok"}))).into_response()
        }
        Ok(errors) => (StatusCode::ACCEPTED, Json(json!({"errors": errors}))).into_response(),
        Err(refused) => refused.with(Json(json!({"errors": [refused.text]}))),
    }
}

pub(super) async fn other(uri: Uri) -> impl IntoResponse {
    let (status, answer) = match uri.path().trim_end_matches('/').rsplit('/').next() {
        Some("validate") => (StatusCode::OK, json!({"valid": true})),
        Some("check_run" | "metadata" | "intake") => (StatusCode::ACCEPTED, json!({"status": "ok"})),
        // A success would lose the data silently.
        _ => (
            StatusCode::NOT_FOUND,
            json!({"errors": ["Saturn takes only series here: send distributions to a DogStatsD listener"]}),
        ),
    };
    (status, Json(answer))
}
