//! Handler for collectd's `write_http` plugin.

use axum::http::StatusCode;
use axum::response::Response;
use saturn_formats::decoders::IngestFormat;

use crate::error::IngestError;
use crate::push::{PushRequest, plain_response};

pub(crate) async fn write(push: PushRequest) -> Response {
    let format = match push.media_type().as_str() {
        "text/plain" => Err(IngestError::unsupported(
            "PUTVAL commands are not supported: set Format \"JSON\" in collectd's write_http plugin",
        )),
        _ => Ok(IngestFormat::Collectd),
    };
    plain_response(push.store(format).await, StatusCode::NO_CONTENT)
}
