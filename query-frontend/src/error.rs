//! Query errors.

use saturn_api::ApiError;
use saturn_cluster::NotReady;
use saturn_model::OutOfMemory;
use saturn_model::work::OverWork;
use saturn_promql::{EvalError, Span};
use tokio::task::JoinError;

/// An error quotes at most this many characters of a query.
const QUOTED_CHARS_MAX: usize = 300;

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
    #[error("{0}")]
    OutOfMemory(String),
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

impl QueryError {
    /// Converts an error from evaluating `query`.
    pub(crate) fn of_evaluation(error: EvalError, query: &str) -> Self {
        let text_of =
            |part: Option<Span>| part.and_then(|part| query.get(part.start..part.end)).unwrap_or(query);
        let with_part = |error: &EvalError, part| {
            format!("{error}; the expensive part is `{:.QUOTED_CHARS_MAX$}`", text_of(part))
        };

        match error {
            EvalError::Invalid(reason) => Self::Invalid { parameter: "query", reason },
            EvalError::OutOfMemory { part, .. } => Self::OutOfMemory(with_part(&error, part)),
            EvalError::Cancelled => Self::Timeout { stage: "expression evaluation" },
            EvalError::TooManySamples { limit, part } => {
                let part = text_of(part);
                Self::Execution(format!(
                    "{error}: the limit is {limit} (tenant setting query_samples_max), and `{part:.QUOTED_CHARS_MAX$}` \
                     exceeds it; aggregate that part, select fewer series, or use a longer step or a shorter time \
                     range (err-saturn-query-samples-limit)"
                ))
            }
            EvalError::TooManyBytes { part, .. } => Self::Execution(with_part(&error, part)),
            EvalError::Execution(_) | EvalError::Source(_) => Self::Execution(error.to_string()),
        }
    }
}

impl From<OutOfMemory> for QueryError {
    fn from(error: OutOfMemory) -> Self {
        Self::OutOfMemory(error.to_string())
    }
}

impl From<JoinError> for QueryError {
    fn from(error: JoinError) -> Self {
        Self::Internal(format!("evaluation failed: {error}"))
    }
}

impl From<NotReady> for QueryError {
    fn from(error: NotReady) -> Self {
        Self::Unavailable(error.to_string())
    }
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
