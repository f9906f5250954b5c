//! Handler for Saturn's plain JSON format, for custom clients.

use axum::Json;
use axum::http::StatusCode;
use axum::response::{IntoResponse as _, Response};
use saturn_formats::decoders::IngestFormat;
use serde_json::json;

use crate::batch_builder::WriteSummary;
use crate::push::PushRequest;

pub(crate) async fn write(push: PushRequest) -> Response {
    match push.store(Ok(IngestFormat::Json)).await {
        Ok(WriteSummary { samples, dropped, rejects, .. }) => {
            let (received, rejected) = (samples + dropped + rejects.samples, rejects.samples);
            let body = json!({"received": received, "stored": samples, "rejected": rejected, "errors": rejects.messages});
            (StatusCode::ACCEPTED, Json(body)).into_response()
        }
        Err(error) => error.response(Json(json!({"errors": [error.message]}))),
    }
}
