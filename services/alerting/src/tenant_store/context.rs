//! The dependencies that all tenant stores of a node share.

use std::sync::Arc;

use saturn_api::WorkPool;
use saturn_cluster::Clock;
use saturn_model::TimestampMs;
use saturn_ruler::alertmanager::tenant::TenantAlertmanagerConfig;

use crate::ack_link::AckLinks;
use crate::metrics::AlertingMetrics;
use crate::outages::Outages;
use crate::rpc::AlertingClient;
use crate::sender::NotificationSender;

/// Everything that a tenant store needs besides its shard store.
pub(crate) struct NotificationContext {
    pub(crate) client: AlertingClient,
    pub(crate) pool: WorkPool,
    pub(crate) sender: NotificationSender,
    pub(crate) outages: Arc<Outages>,
    pub(crate) links: AckLinks,
    pub(crate) clock: Arc<Clock>,
    pub(crate) metrics: Arc<AlertingMetrics>,
    /// The Alertmanager configuration of tenants that have none.
    pub(crate) fallback: Arc<TenantAlertmanagerConfig>,
}

impl NotificationContext {
    pub(crate) fn now(&self) -> TimestampMs {
        TimestampMs(self.clock.now_ms())
    }
}
