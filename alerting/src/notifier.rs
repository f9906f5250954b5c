//! Sends the alerts of rules to the built-in Alertmanager, or to external ones.

use std::sync::Arc;

use saturn_model::TenantId;
use saturn_ruler::rules::OutgoingAlert;

use crate::error::AlertingError;
use crate::rpc::{AlertingClient, TenantRequest};
use crate::sender::NotificationSender;

/// The destination of the alerts that rules produce.
pub(crate) struct AlertNotifier {
    /// The URLs of external Alertmanagers. If there are none, alerts go to the tenant's store.
    pub(crate) alertmanagers: Vec<String>,
    pub(crate) sender: Arc<NotificationSender>,
    pub(crate) client: AlertingClient,
}

impl AlertNotifier {
    pub(crate) fn is_built_in(&self) -> bool {
        self.alertmanagers.is_empty()
    }

    pub(crate) async fn send(
        &self,
        tenant: &TenantId,
        alerts: &[OutgoingAlert],
    ) -> Result<(), AlertingError> {
        if !self.is_built_in() {
            return self.sender.forward(&self.alertmanagers, tenant, alerts).await;
        }
        let alerts = serde_json::to_value(alerts).expect("alerts have string keys");
        let reply = self.client.call_alertmanager(tenant, TenantRequest::Alerts(alerts)).await?;
        if reply.status == 200 { Ok(()) } else { Err(AlertingError::AlertsRejected(reply.body)) }
    }
}
