//! The error type of the crate.

use axum::http::StatusCode;
use saturn_api::{ApiError, RegionError};
use saturn_cluster::store::StoreError;
use saturn_cluster::{ClusterError, NotReady, Rejection, ServiceError};
use saturn_model::{OutOfMemory, WireError};
use saturn_storage::StorageError;

/// The reason why a step of the replication failed.
#[derive(Debug, thiserror::Error)]
pub(crate) enum ReplicationError {
    /// The request does not fit the state of this region. Repeating it does not help.
    #[error("{0}")]
    Conflict(String),
    #[error("{0}")]
    Unavailable(String),
    #[error(transparent)]
    Invalid(#[from] WireError),
    #[error(transparent)]
    Region(#[from] RegionError),
    #[error(transparent)]
    NotReady(#[from] NotReady),
    #[error(transparent)]
    Cluster(#[from] ClusterError),
    #[error(transparent)]
    Store(#[from] StoreError),
    #[error(transparent)]
    Service(#[from] ServiceError),
    #[error(transparent)]
    Storage(#[from] StorageError),
    #[error(transparent)]
    OutOfMemory(#[from] OutOfMemory),
}

pub(crate) type Result<T> = std::result::Result<T, ReplicationError>;

impl ReplicationError {
    pub(crate) fn status(&self) -> StatusCode {
        match self {
            Self::Conflict(_) | Self::Cluster(ClusterError::Unsafe(_)) => StatusCode::CONFLICT,
            Self::Region(error) if error.status.is_some_and(|status| status.is_client_error()) => {
                StatusCode::CONFLICT
            }
            Self::Invalid(_) | Self::Cluster(ClusterError::Invalid(_)) => StatusCode::BAD_REQUEST,
            Self::Service(ServiceError::Rejected(rejection)) if rejection.status < 500 => {
                StatusCode::BAD_REQUEST
            }
            _ => StatusCode::SERVICE_UNAVAILABLE,
        }
    }

    /// The error of another node, from its status and message.
    pub(crate) fn of_node(status: u32, message: String) -> Self {
        match u16::try_from(status).map(StatusCode::from_u16) {
            Ok(Ok(StatusCode::CONFLICT)) => Self::Conflict(message),
            Ok(Ok(StatusCode::BAD_REQUEST)) => Self::Invalid(WireError::Invalid(message)),
            _ => Self::Unavailable(message),
        }
    }
}

impl From<ReplicationError> for ApiError {
    fn from(error: ReplicationError) -> Self {
        Rejection { status: error.status().as_u16(), message: error.to_string() }.into()
    }
}

/// Ignores that this region rejects a document of its peer.
pub(crate) fn unless_rejected(outcome: Result<()>) -> Result<()> {
    outcome.or_else(|error| if error.status() == StatusCode::BAD_REQUEST { Ok(()) } else { Err(error) })
}
