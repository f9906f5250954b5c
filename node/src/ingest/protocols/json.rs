//! Handler for Saturn's plain JSON format, for custom clients.

use axum::Json;
use axum::http::StatusCode;
use axum::response::{IntoResponse as _, Response};
use saturn_proto::senders::Format;
use serde_json::json;

use crate::ingest::intake::Written;
use crate::ingest::push::Push;

pub(super) async fn write(push: Push) -> Response {
    match push.store(Ok(Format::Json)).await {
        Ok(Written { samples, dropped, rejects, .. }) => {
            let (received, rejected) = (samples + dropped + rejects.samples, rejects.samples);
            let answer = json!({"received": received, "stored": samples, "rejected": rejected, "errors": rejects.texts});
            (StatusCode::ACCEPTED, Json(answer)).into_response()
        }
        Err(refused) => refused.with(Json(json!({"errors": [refused.text]}))),
    }
}
