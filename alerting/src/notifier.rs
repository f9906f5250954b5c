//! Sends the alerts of rules to the built-in Alertmanager, or to external ones.

use std::sync::Arc;

use saturn_model::TenantId;
use saturn_ruler::rules::OutgoingAlert;

use crate::error::AlertingError;
use crate::rpc::AlertingClient;
use crate::sender::NotificationSender;

/// Maximum number of alerts per request to the built-in Alertmanager, which has a work budget for each
/// request.
const BATCH_ALERTS_MAX: usize = 1000;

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
        // A rejected batch must not keep the others from being renewed.
        let mut outcome = Ok(());
        for batch in alerts.chunks(BATCH_ALERTS_MAX) {
            let batch = serde_json::to_value(batch).expect("alerts have string keys");
            let reply = self.client.post_rule_alerts(tenant, batch).await?;
            if reply.status != 200 {
                outcome = Err(AlertingError::AlertsRejected(reply.body));
            }
        }
        outcome
    }
}
