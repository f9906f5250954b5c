//! The settings of the alerting service.

use std::path::PathBuf;
use std::time::Duration;

use saturn_model::{Labels, TenantId};

use crate::networks::AllowedNetworks;

/// Pause before a task retries, or checks again for work.
pub(crate) const RETRY_INTERVAL: Duration = Duration::from_secs(1);

/// The settings of rule evaluation and notifications.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AlertingConfig {
    /// The Alertmanager configuration of tenants that have none, in the format of the configuration API.
    pub fallback: String,
    /// External Alertmanagers that receive all alerts instead of the built-in one.
    pub alertmanagers: Vec<String>,
    /// Labels that are added to all alerts.
    pub external_labels: Labels,
    /// The external URL of the cluster, without a trailing slash.
    pub external_url: String,
    /// Whether this node evaluates rules.
    pub evaluates_rules: bool,
    /// The file that records which groups were being evaluated when the process died.
    pub crash_log: PathBuf,
    /// The file that records when this node last saw the cluster available.
    pub availability_file: PathBuf,
    /// Maximum time that rules and alerts wait for the clients' backlog after an outage.
    pub backlog_wait: Duration,
    /// Maximum number of rule groups that are evaluated concurrently. As many tenants without a running
    /// evaluation may each start one more.
    pub concurrency: usize,
    /// Private networks to which notifications may be sent.
    pub networks: AllowedNetworks,
    /// The receiver that this node notifies when it has no quorum.
    pub quorum_loss: Option<QuorumLossConfig>,
}

/// The settings of the notification about a lost quorum.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct QuorumLossConfig {
    /// The name of the receiver.
    pub receiver: String,
    /// The tenant whose Alertmanager configuration has the receiver. `None` for the fallback configuration.
    pub tenant: Option<TenantId>,
    /// The file with this node's copy of that configuration, and with the state of the alert.
    pub file: PathBuf,
}
