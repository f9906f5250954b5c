//! Acknowledgement links in notifications. A signed link lets its holder acknowledge the alerts without other
//! credentials.

use std::time::Duration;

use saturn_model::TenantId;
use saturn_ruler::alertmanager::state::{Delivery, GroupNotification};
use serde::{Deserialize, Serialize};
use saturn_api::{ApiError, sign, verify};

use super::Alerting;



/// The path of the acknowledgement page.
pub(super) const PATH: &str = "/-/acknowledge";
/// How long a link is valid. A repeated notification carries a new link.
const LIFETIME: Duration = Duration::from_secs(7 * 86_400);
const PURPOSE: &str = "acknowledge";

/// The alert group that a link acknowledges.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct LinkTarget {
    pub(super) tenant: TenantId,
    /// The id of the alert group.
    pub(super) group: String,
}

impl Alerting {
    /// The link for a notification. Empty if all its alerts are resolved, or if several groups share the
    /// message.
    pub(super) fn ack_link(&self, tenant: &TenantId, delivery: &Delivery) -> String {
        let [GroupNotification { group, alerts, .. }] = &delivery.notifications[..] else {
            return String::new();
        };
        let Ok(cluster) = self.state.cluster() else { return String::new() };
        if alerts.iter().all(|alert| alert.resolved_at.is_some()) {
            return String::new();
        }
        let target = LinkTarget { tenant: tenant.clone(), group: group.clone() };
        let token = sign(PURPOSE, target, LIFETIME, &cluster.cookie_keys());
        format!("{}{PATH}?link={token}", self.config.external_url)
    }

    /// Verifies a link and returns its target.
    pub(super) fn verify_ack_link(&self, link: &str) -> Result<LinkTarget, ApiError> {
        let target = verify(PURPOSE, link, &self.state.cluster()?.cookie_keys());
        target.ok_or_else(|| {
            ApiError::forbidden(
                "this link is not complete, or older than 7 days: use the newest message about the alert",
            )
        })
    }
}
