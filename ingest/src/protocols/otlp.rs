//! Handlers for OTLP over HTTP and gRPC. A partly rejected request gets a partial success, because the client
//! must not repeat it.
//!
//! The single gRPC method is served here instead of by tonic, so that it has the same listener,
//! authentication, rate limits and memory budget as any other request.

use std::convert::Infallible;

use axum::Json;
use axum::body::Body;
use axum::http::header::CONTENT_TYPE;
use axum::http::{HeaderMap, HeaderValue, StatusCode};
use axum::response::{IntoResponse as _, Response};
use base64::prelude::{BASE64_STANDARD_NO_PAD, Engine as _};
use http_body::Frame;
use http_body_util::StreamBody;
use percent_encoding::{CONTROLS, utf8_percent_encode};
use prost::Message;
use saturn_api::ApiError;
use saturn_formats::decoders::{ExportResponse, IngestFormat, unframe};
use serde_json::json;

use crate::batch_builder::WriteSummary;
use crate::error::IngestError;
use crate::push::{Payload, PushRequest};

const PROTOBUF: &str = "application/x-protobuf";
const GRPC: &str = "application/grpc";

/// `google.rpc.Status`
#[derive(Message)]
struct Status {
    #[prost(int32, tag = "1")]
    code: i32,
    #[prost(string, tag = "2")]
    message: String,
    #[prost(message, tag = "3")]
    details: Option<Detail>,
}

/// `google.protobuf.Any` with a `google.rpc.RetryInfo`.
#[derive(Message)]
struct Detail {
    #[prost(string, tag = "1")]
    type_url: String,
    #[prost(message, required, tag = "2")]
    value: RetryInfo,
}

#[derive(Message)]
struct RetryInfo {
    /// A `Duration`, whose seconds are its first field.
    #[prost(message, required, tag = "1")]
    seconds: u64,
}

fn exported(WriteSummary { rejects, notes, .. }: WriteSummary) -> ExportResponse {
    let reasons = [&rejects.messages, notes.warnings.messages()].concat();
    ExportResponse::new(rejects.data_points(notes.converted), &reasons)
}

impl Status {
    fn of(error: &IngestError) -> Self {
        const INVALID_ARGUMENT: i32 = 3;
        const PERMISSION_DENIED: i32 = 7;
        const RESOURCE_EXHAUSTED: i32 = 8;
        const UNAVAILABLE: i32 = 14;
        const UNAUTHENTICATED: i32 = 16;
        let code = match error.status {
            StatusCode::SERVICE_UNAVAILABLE => UNAVAILABLE,
            StatusCode::TOO_MANY_REQUESTS => RESOURCE_EXHAUSTED,
            StatusCode::UNAUTHORIZED => UNAUTHENTICATED,
            StatusCode::FORBIDDEN => PERMISSION_DENIED,
            // This includes requests that are too large: clients would retry gRPC's own codes for that.
            _ => INVALID_ARGUMENT,
        };
        let retry = |seconds| Detail {
            type_url: "type.googleapis.com/google.rpc.RetryInfo".to_owned(),
            value: RetryInfo { seconds },
        };
        Self { code, message: format!("{:.1000}", error.message), details: error.wait_seconds.map(retry) }
    }
}

pub(crate) async fn http(push: PushRequest) -> Response {
    let format = match push.media_type().as_str() {
        PROTOBUF => Ok(IngestFormat::Otlp),
        // The second one is the default of `curl -d`.
        "application/json" | "application/x-www-form-urlencoded" => Ok(IngestFormat::OtlpJson),
        other => Err(IngestError::unsupported(format!(
            "content type {other:?} is not supported: expected {PROTOBUF} or application/json"
        ))),
    };
    let is_protobuf = matches!(format, Ok(IngestFormat::Otlp));
    match push.store(format).await {
        Ok(written) if written.notes.is_plain_json => super::json::accepted(&written),
        Ok(written) if is_protobuf => {
            ([(CONTENT_TYPE, PROTOBUF)], exported(written).encode_to_vec()).into_response()
        }
        Err(error) if is_protobuf => protobuf_failure(&error),
        Ok(written) => Json(exported(written).to_json()).into_response(),
        Err(error) => json_failure(&error),
    }
}

pub(crate) async fn grpc(mut push: PushRequest) -> Response {
    if !push.media_type().starts_with(GRPC) {
        return (
            StatusCode::UNSUPPORTED_MEDIA_TYPE,
            "this path accepts only gRPC: send OTLP/HTTP requests to /v1/metrics\n",
        )
            .into_response();
    }
    push.encoding = push.header("grpc-encoding");
    push.framing = |Payload { body, encoding }| {
        let (body, encoding) = unframe(&body, encoding).map_err(IngestError::invalid)?;
        Ok(Payload { body, encoding })
    };
    let content_type = [(CONTENT_TYPE, GRPC)];
    match push.store(Ok(IngestFormat::Otlp)).await {
        Ok(written) => {
            let mut trailers = HeaderMap::new();
            trailers.insert("grpc-status", HeaderValue::from(0));
            let frames = [Frame::data(exported(written).framed()), Frame::trailers(trailers)];
            (content_type, Body::new(StreamBody::new(futures::stream::iter(frames.map(Ok::<_, Infallible>)))))
                .into_response()
        }
        Err(error) => grpc_failure(&error),
    }
}

/// The response to a request that was denied before its handler. OTLP requires a `Status` in the request's encoding.
pub(crate) fn denial(headers: &HeaderMap, error: ApiError) -> Response {
    let content_type =
        headers.get(CONTENT_TYPE).map_or(Vec::new(), |value| value.as_bytes().to_ascii_lowercase());
    let error = IngestError::from(error);
    if content_type.starts_with(GRPC.as_bytes()) {
        grpc_failure(&error)
    } else if content_type.starts_with(PROTOBUF.as_bytes()) {
        protobuf_failure(&error)
    } else {
        json_failure(&error)
    }
}

fn protobuf_failure(error: &IngestError) -> Response {
    error.response(([(CONTENT_TYPE, PROTOBUF)], Status::of(error).encode_to_vec()))
}

fn json_failure(error: &IngestError) -> Response {
    error.response(Json(json!({"code": Status::of(error).code, "message": error.message})))
}

fn grpc_failure(error: &IngestError) -> Response {
    let status = Status::of(error);
    let headers = [
        ("grpc-status", status.code.to_string()),
        ("grpc-message", utf8_percent_encode(&status.message, const { &CONTROLS.add(b'%') }).to_string()),
        ("grpc-status-details-bin", BASE64_STANDARD_NO_PAD.encode(status.encode_to_vec())),
    ];
    ([(CONTENT_TYPE, GRPC)], headers).into_response()
}
