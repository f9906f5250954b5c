//! Handler for Saturn's plain JSON format, for custom clients.

use axum::Json;
use axum::http::StatusCode;
use axum::response::{IntoResponse as _, Response};
use saturn_formats::decoders::{IngestFormat, JsonResponse};
use serde_json::json;

use crate::batch_builder::WriteSummary;
use crate::push::PushRequest;

pub(crate) async fn write(push: PushRequest) -> Response {
    match push.store(Ok(IngestFormat::Json)).await {
        Ok(written) => accepted(&written),
        Err(error) => error.response(Json(json!({"errors": [error.message]}))),
    }
}

pub(super) fn accepted(written: &WriteSummary) -> Response {
    let response = JsonResponse {
        stored: written.samples,
        dropped: written.dropped,
        rejected: written.rejects.samples,
        errors: &written.rejects.messages,
        warnings: written.notes.warnings.messages(),
    };
    (StatusCode::ACCEPTED, Json(response.to_json())).into_response()
}
