//! Errors of rule evaluation and alert delivery.

use reqwest::StatusCode;
use saturn_cluster::store::StoreError;
use saturn_cluster::{CallError, ServiceError};
use saturn_ingest::AppendError;
use saturn_model::ShardId;
use saturn_ruler::rules::RuleFileError;

/// The reason why a step of the alerting service failed. Most steps are retried.
#[derive(Debug, thiserror::Error)]
pub(crate) enum AlertingError {
    #[error(transparent)]
    Store(#[from] StoreError),
    #[error(transparent)]
    Call(#[from] CallError),
    #[error(transparent)]
    Append(#[from] AppendError),
    #[error("this node is taking over shard {0}")]
    Loading(ShardId),
    #[error("invalid tenant name in a stored key: {0:?}")]
    InvalidTenant(String),
    #[error("invalid stored rule group, possibly written by a newer version of Saturn: {0:?}")]
    InvalidGroup(Vec<RuleFileError>),
    #[error("query results are incomplete")]
    IncompleteResults,
    #[error("the cluster is recovering from an outage")]
    Recovering,
    #[error("{0}")]
    Query(String),
    /// The built-in Alertmanager responded with this body.
    #[error("{0}")]
    AlertsRejected(serde_json::Value),
    #[error("no Alertmanager is configured")]
    NoAlertmanager,
    #[error("{url} returned status {status}")]
    AlertmanagerStatus { url: String, status: StatusCode },
    #[error("{url}: {reason}")]
    AlertmanagerUnreachable { url: String, reason: String },
}

impl From<AlertingError> for ServiceError {
    fn from(error: AlertingError) -> Self {
        Self::unavailable(error)
    }
}

/// Formats an error with its causes.
pub(crate) fn with_causes(error: &dyn std::error::Error) -> String {
    let mut text = error.to_string();
    for cause in std::iter::successors(error.source(), |cause| cause.source()).map(ToString::to_string) {
        if !text.ends_with(&cause) {
            text += &format!(": {cause}");
        }
    }
    text
}
