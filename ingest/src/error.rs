//! The errors that clients of the write path receive.
//!
//! Clients decide by the status whether to retry. All of them retry a 503, so every temporary error has that
//! status.

use std::fmt::Display;

use axum::http::StatusCode;
use axum::http::request::Parts;
use saturn_api::{
    ApiError, Caller, QueueFull, RejectedWrite, RejectionLog, RejectionReason, Tenant, WriteSender,
    jittered_retry_after,
};
use saturn_cluster::{ClusterError, HistoryError, Rejection, ServiceError};
use saturn_formats::decoders::DecodeError;
use saturn_model::WireError;

use super::metrics::WriteOutcome;

use crate::rejections::owner_of_input;

/// The reason why a whole write request failed.
#[derive(Debug)]
pub(crate) struct IngestError {
    pub(crate) status: StatusCode,
    pub(crate) message: String,
    /// The `Retry-After` value. `None` if the request must not be retried.
    pub(crate) wait_seconds: Option<u64>,
    pub(crate) outcome: WriteOutcome,
}

impl IngestError {
    pub(crate) fn new(status: StatusCode, text: impl Display) -> Self {
        if status.is_server_error() {
            return Self::unavailable(text);
        }
        Self { status, message: text.to_string(), wait_seconds: None, outcome: WriteOutcome::Invalid }
    }

    pub(crate) fn invalid(text: impl Display) -> Self {
        Self::new(StatusCode::BAD_REQUEST, text)
    }

    pub(crate) fn unsupported(text: impl Display) -> Self {
        Self::new(StatusCode::UNSUPPORTED_MEDIA_TYPE, text)
    }

    pub(crate) fn unavailable(text: impl Display) -> Self {
        let (status, outcome) = (StatusCode::SERVICE_UNAVAILABLE, WriteOutcome::Unavailable);
        Self { status, message: text.to_string(), wait_seconds: Some(jittered_retry_after()), outcome }
    }

    /// Records the rejection of a request.
    pub(crate) fn record(&self, log: &RejectionLog, request: &Parts) {
        // The pipeline has recorded the requests without a usable tenant.
        let Ok(Tenant(tenant)) = Tenant::of(request) else { return };
        if self.outcome == WriteOutcome::UnknownDictionary {
            return;
        }

        let reason = RejectionReason::of_request(&self.message, self.wait_seconds.is_some());
        let is_invalid = self.status == StatusCode::BAD_REQUEST;
        let owner = if is_invalid { owner_of_input(request, &tenant.id) } else { Some(&tenant.id) };
        let rejected = RejectedWrite::whole(owner.cloned(), reason, self.message.clone());
        log.record(&WriteSender::of_request(Some(Caller::of(request)), request), rejected);
    }
}

impl From<ApiError> for IngestError {
    fn from(error: ApiError) -> Self {
        let (status, text) = error.into_plain();
        Self::new(status, text)
    }
}

impl From<ClusterError> for IngestError {
    fn from(error: ClusterError) -> Self {
        let ClusterError::Rejected(Rejection { status, message }) = error else {
            return Self::unavailable(error);
        };
        Self::new(StatusCode::from_u16(status).unwrap_or(StatusCode::SERVICE_UNAVAILABLE), message)
    }
}

impl From<HistoryError> for IngestError {
    fn from(error: HistoryError) -> Self {
        match error {
            HistoryError::TooLarge => Self::new(StatusCode::PAYLOAD_TOO_LARGE, error),
            HistoryError::NoQuorum { .. } => Self::unavailable(error),
        }
    }
}

impl From<IngestError> for ServiceError {
    fn from(IngestError { status, message, wait_seconds, .. }: IngestError) -> Self {
        match wait_seconds {
            Some(_) => Self::Unavailable(message),
            None => Rejection { status: status.as_u16(), message }.into(),
        }
    }
}

impl From<QueueFull> for IngestError {
    fn from(full: QueueFull) -> Self {
        Self::unavailable(format!("write queue is full: {full}; retry later (err-saturn-write-queue-full)"))
    }
}

impl From<DecodeError> for IngestError {
    fn from(error: DecodeError) -> Self {
        match error {
            DecodeError::Wire(WireError::TooLarge { .. }) => Self::new(
                StatusCode::PAYLOAD_TOO_LARGE,
                format!(
                    "{error} (tenant setting write_decoded_bytes_max): send smaller batches \
                     (err-saturn-write-too-large)"
                ),
            ),
            DecodeError::Wire(_) => Self::invalid(error),
            DecodeError::OutOfMemory(_) => Self::unavailable(error),
        }
    }
}
