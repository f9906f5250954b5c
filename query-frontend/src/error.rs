//! Query errors.

use saturn_api::ApiError;
use saturn_model::OutOfMemory;
use saturn_model::work::OverWork;

/// The reason why a query failed.
#[derive(Debug, thiserror::Error)]
pub enum QueryError {
    /// The query or another parameter is invalid.
    #[error("invalid parameter {parameter:?}: {reason}")]
    Invalid {
        /// Name of the HTTP parameter.
        parameter: &'static str,
        /// Description of the problem.
        reason: String,
    },
    /// The combination of start, end and step is invalid.
    #[error("{0}")]
    InvalidRange(String),
    /// An operator has blocked the query for this reason.
    #[error("query is blocked by an operator: {0} (err-saturn-query-blocked)")]
    Blocked(String),
    /// The evaluation failed, or a limit stopped it.
    #[error("{0}")]
    Execution(String),
    /// The query exceeded its timeout.
    #[error(
        "query timed out in {stage}: raise the timeout parameter or the tenant setting query_timeout \
         (err-saturn-query-timeout)"
    )]
    Timeout {
        /// The stage in which the timeout expired.
        stage: &'static str,
    },
    /// The node has too little memory for the query, even when no other heavy query runs.
    #[error(transparent)]
    OutOfMemory(#[from] OutOfMemory),
    /// The query queue is full.
    #[error(
        "too many queries: {running_max} are running and {queue_max} are waiting; retry later \
         (err-saturn-query-queue-full)"
    )]
    Overloaded {
        /// Maximum number of running queries.
        running_max: usize,
        /// Maximum number of queued queries.
        queue_max: usize,
    },
    /// The data is temporarily unavailable.
    #[error("{0}")]
    Unavailable(String),
    /// A bug in Saturn.
    #[error("{0}")]
    Internal(String),
}

impl From<OverWork> for QueryError {
    fn from(error: OverWork) -> Self {
        if error.setting().is_some() {
            Self::Execution(error.to_string())
        } else {
            Self::Unavailable(error.to_string())
        }
    }
}

impl From<QueryError> for ApiError {
    fn from(error: QueryError) -> Self {
        let message = error.to_string();
        match error {
            QueryError::Invalid { .. } | QueryError::InvalidRange(_) | QueryError::Blocked(_) => {
                Self::bad_data(message)
            }
            QueryError::Execution(_) => Self::execution(message),
            QueryError::Timeout { .. } => Self::timeout(message),
            QueryError::Overloaded { .. } | QueryError::OutOfMemory(_) | QueryError::Unavailable(_) => {
                Self::unavailable(message)
            }
            QueryError::Internal(_) => Self::internal(message),
        }
    }
}
