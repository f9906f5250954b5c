//! The response to an OTLP export that succeeded at least in part, and gRPC message framing.

use bytes::Bytes;
use prost::Message;
use saturn_model::WireError;
use serde_json::{Value, json};

use crate::decoders::encoding::ContentEncoding;

/// The path of OTLP's only gRPC method for metrics.
pub const GRPC_EXPORT_PATH: &str = "/opentelemetry.proto.collector.metrics.v1.MetricsService/Export";

/// `ExportMetricsServiceResponse`
#[derive(Message)]
pub struct ExportResponse {
    #[prost(message, tag = "1")]
    partial_success: Option<PartialSuccess>,
}

#[derive(Message)]
struct PartialSuccess {
    #[prost(uint64, tag = "1")]
    rejected_data_points: u64,
    #[prost(string, tag = "2")]
    error_message: String,
}

impl ExportResponse {
    /// Creates a response that reports `rejected` points, with these reasons.
    pub fn new(rejected: usize, reasons: &[String]) -> Self {
        let partly =
            || PartialSuccess { rejected_data_points: rejected as u64, error_message: reasons.join("; ") };
        Self { partial_success: (rejected > 0 || !reasons.is_empty()).then(partly) }
    }

    /// Encodes the response for a JSON client.
    pub fn to_json(&self) -> Value {
        let Some(PartialSuccess { rejected_data_points: count, error_message: text }) = &self.partial_success
        else {
            return json!({});
        };
        json!({"partialSuccess": {"rejectedDataPoints": count.to_string(), "errorMessage": text}})
    }

    /// Encodes the response as a gRPC frame.
    pub fn framed(&self) -> Bytes {
        let len = u32::try_from(self.encoded_len()).expect("it names a few points at most");
        [&[0][..], &len.to_be_bytes(), &self.encode_to_vec()].concat().into()
    }
}

/// Extracts the message of a gRPC request, and returns it with its compression. `encoding` is the one named
/// in the headers.
///
/// # Errors
///
/// If the body is not exactly one message.
pub fn unframe(body: &Bytes, encoding: ContentEncoding) -> Result<(Bytes, ContentEncoding), WireError> {
    match body.split_first_chunk::<5>() {
        Some(([is_compressed, len @ ..], message)) if u32::from_be_bytes(*len) as usize == message.len() => {
            Ok((
                body.slice_ref(message),
                if *is_compressed == 0 { ContentEncoding::Identity } else { encoding },
            ))
        }
        _ => Err(WireError::Invalid("request body must be exactly one gRPC message".into())),
    }
}
