//! Handler for collectd's `write_http` plugin.

use axum::http::StatusCode;
use axum::response::Response;
use saturn_proto::senders::Format;

use crate::ingest::push::{Push, plain_answer};
use crate::ingest::store::Refused;

pub(super) async fn write(push: Push) -> Response {
    let format = match push.media_type().as_str() {
        "text/plain" => Err(Refused::unsupported(
            "PUTVAL commands are not supported: give write_http the option Format \"JSON\"",
        )),
        _ => Ok(Format::Collectd),
    };
    plain_answer(push.store(format).await, StatusCode::NO_CONTENT)
}
