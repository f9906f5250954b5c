//! API errors, with the HTTP status and `errorType` that Prometheus uses.

use std::hash::{BuildHasher as _, RandomState};

use axum::http::header::{RETRY_AFTER, WWW_AUTHENTICATE};
use axum::http::{HeaderValue, StatusCode};
use axum::response::{IntoResponse, Response};
use saturn_cluster::{CallError, ClusterError, NotReady, Rejection};
use saturn_model::work::OverWork;
use saturn_model::{OutOfMemory, OverBudget, shorten_message};
use saturn_replication::ReadError;
use schemars::JsonSchema;
use serde::Serialize;

use super::response::{Warnings, json_response, to_json};

/// Maximum `Retry-After` of an overloaded node, in seconds.
const WAIT_SECONDS_MAX: u64 = 4;
/// The `WWW-Authenticate` header of a 401.
pub(crate) const CHALLENGE: HeaderValue = HeaderValue::from_static(r#"Basic realm="Saturn""#);

/// An error response of the HTTP API.
#[derive(Clone, Debug)]
pub struct ApiError {
    status: StatusCode,
    error_type: &'static str,
    message: String,
    /// The `Retry-After` value, if it is known.
    wait_seconds: Option<u64>,
}

/// An error in the format of Prometheus.
#[derive(Serialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub(crate) struct ErrorResponse<'a> {
    /// The message. An ID such as `err-saturn-permission-denied` in it names an entry of the error reference.
    error: &'a str,
    /// The kind of error, such as `bad_data` or `unavailable`.
    error_type: &'a str,
    #[schemars(extend("const" = "error"))]
    status: &'a str,
}

/// A random `Retry-After` value in seconds, so that clients that were rejected together do not retry
/// together.
pub fn jittered_retry_after() -> u64 {
    // `RandomState` has random keys and needs no system call.
    1 + RandomState::new().hash_one(()) % WAIT_SECONDS_MAX
}

impl ApiError {
    fn new(status: StatusCode, error_type: &'static str, message: impl Into<String>) -> Self {
        Self { status, error_type, message: shorten_message(message.into()), wait_seconds: None }
    }

    /// 400: the request is invalid.
    pub fn bad_data(message: impl Into<String>) -> Self {
        Self::new(StatusCode::BAD_REQUEST, "bad_data", message)
    }

    /// 400: a parameter is invalid.
    pub fn parameter(name: &str, reason: &str) -> Self {
        Self::bad_data(format!("invalid parameter {name:?}: {reason}"))
    }

    /// 413: the request exceeds a size limit.
    pub(crate) fn too_large(message: impl Into<String>) -> Self {
        Self::new(StatusCode::PAYLOAD_TOO_LARGE, "bad_data", message)
    }

    /// 404: the resource does not exist.
    pub fn not_found(message: impl Into<String>) -> Self {
        Self::new(StatusCode::NOT_FOUND, "not_found", message)
    }

    /// 409: the change conflicts with the current state, or is unsafe and was not forced.
    pub fn conflict(message: impl Into<String>) -> Self {
        Self::new(StatusCode::CONFLICT, "conflict", message)
    }

    /// 401: the credentials are missing or invalid.
    pub(crate) fn unauthorized(message: impl Into<String>) -> Self {
        Self::new(StatusCode::UNAUTHORIZED, "unauthorized", message)
    }

    pub(crate) fn is_unauthorized(&self) -> bool {
        self.status == StatusCode::UNAUTHORIZED
    }

    /// 403: the caller lacks the permission.
    pub fn forbidden(message: impl Into<String>) -> Self {
        Self::new(StatusCode::FORBIDDEN, "forbidden", message)
    }

    /// 429: the caller exceeds a rate limit.
    pub fn too_many(message: impl Into<String>) -> Self {
        Self::new(StatusCode::TOO_MANY_REQUESTS, "too_many_requests", message)
    }

    /// 429 with `Retry-After`.
    pub(crate) fn too_many_for(message: impl Into<String>, wait_seconds: u64) -> Self {
        Self { wait_seconds: Some(wait_seconds), ..Self::too_many(message) }
    }

    /// 422: the query cannot be evaluated, or exceeds a limit.
    pub fn execution(message: impl Into<String>) -> Self {
        Self::new(StatusCode::UNPROCESSABLE_ENTITY, "execution", message)
    }

    /// 503: the query timed out.
    pub fn timeout(message: impl Into<String>) -> Self {
        Self::new(StatusCode::SERVICE_UNAVAILABLE, "timeout", message)
    }

    /// 503: a temporary failure.
    pub fn unavailable(message: impl Into<String>) -> Self {
        Self::new(StatusCode::SERVICE_UNAVAILABLE, "unavailable", message)
    }

    /// 500 with Prometheus's message for disabled admin endpoints.
    pub fn admin_disabled() -> Self {
        Self::new(StatusCode::INTERNAL_SERVER_ERROR, "unavailable", "admin APIs disabled")
    }

    /// 500: a bug in Saturn.
    pub fn internal(message: impl Into<String>) -> Self {
        Self::new(StatusCode::INTERNAL_SERVER_ERROR, "internal", message)
    }

    /// Whether another node might be able to serve the request.
    pub fn is_unavailable(&self) -> bool {
        self.error_type == "unavailable"
    }

    /// The status and message, for clients that expect plain text.
    pub fn into_plain(self) -> (StatusCode, String) {
        (self.status, self.message)
    }
}

impl From<ClusterError> for ApiError {
    fn from(error: ClusterError) -> Self {
        match error {
            ClusterError::Invalid(message) => Self::bad_data(message),
            ClusterError::NotFound(message) => Self::not_found(message),
            ClusterError::Unsafe(message) => Self::conflict(message),
            ClusterError::Rejected(rejection) => rejection.into(),
            ClusterError::Unavailable(message) => Self::unavailable(message),
        }
    }
}

impl From<NotReady> for ApiError {
    fn from(error: NotReady) -> Self {
        Self::unavailable(error.to_string())
    }
}

impl From<CallError> for ApiError {
    fn from(error: CallError) -> Self {
        match error {
            CallError::Cluster(error) => error.into(),
            CallError::NotReady(_) | CallError::LeaderUnavailable { .. } => {
                Self::unavailable(error.to_string())
            }
            CallError::OverWork(error) => error.into(),
            CallError::InvalidResponse(_) => Self::internal(error.to_string()),
        }
    }
}

impl From<Rejection> for ApiError {
    fn from(Rejection { status, message }: Rejection) -> Self {
        match StatusCode::from_u16(status) {
            Ok(StatusCode::NOT_FOUND) => Self::not_found(message),
            Ok(StatusCode::CONFLICT) => Self::conflict(message),
            Ok(status @ StatusCode::PRECONDITION_FAILED) => Self::new(status, "conflict", message),
            Ok(StatusCode::UNPROCESSABLE_ENTITY) => Self::execution(message),
            Ok(StatusCode::TOO_MANY_REQUESTS) => Self::too_many(message),
            Ok(StatusCode::SERVICE_UNAVAILABLE) => Self::unavailable(message),
            _ => Self::bad_data(message),
        }
    }
}

impl From<OverWork> for ApiError {
    fn from(error: OverWork) -> Self {
        if error.setting().is_some() {
            Self::execution(error.to_string())
        } else {
            Self::unavailable(error.to_string())
        }
    }
}

impl From<OutOfMemory> for ApiError {
    fn from(error: OutOfMemory) -> Self {
        Self::unavailable(error.to_string())
    }
}

impl From<ReadError> for ApiError {
    fn from(error: ReadError) -> Self {
        let message = error.to_string();
        match error {
            ReadError::TooManySeries { .. }
            | ReadError::OverBudget(OverBudget::Samples { .. } | OverBudget::Bytes { .. }) => {
                Self::execution(message)
            }
            ReadError::OverBudget(OverBudget::Memory(_)) => Self::unavailable(message),
            ReadError::Internal(_) => Self::internal(message),
        }
    }
}

impl IntoResponse for ApiError {
    fn into_response(self) -> Response {
        let body = ErrorResponse { error: &self.message, error_type: self.error_type, status: "error" };
        let mut response = json_response(self.status, &Warnings::default(), to_json(&body).into());
        let is_overload = self.status == StatusCode::SERVICE_UNAVAILABLE;
        let wait_seconds = self.wait_seconds.or_else(|| is_overload.then(jittered_retry_after));
        let headers = response.headers_mut();
        headers.extend(wait_seconds.map(|seconds| (RETRY_AFTER, HeaderValue::from(seconds))));
        if self.status == StatusCode::UNAUTHORIZED {
            headers.insert(WWW_AUTHENTICATE, CHALLENGE);
        }
        response
    }
}
