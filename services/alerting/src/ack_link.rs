//! Acknowledgement links in notifications. A signed link lets its holder acknowledge the alerts without other
//! credentials.

use std::time::Duration;

use saturn_api::{ApiError, sign_token, verify_token};
use saturn_cluster::NodeState;
use saturn_model::TenantId;
use saturn_ruler::alertmanager::state::{Delivery, GroupNotification};
use serde::{Deserialize, Serialize};

/// The path of the acknowledgement page.
pub(crate) const PATH: &str = "/-/acknowledge";
/// How long a link is valid. A repeated notification carries a new link.
const LIFETIME: Duration = Duration::from_secs(7 * 86_400);
const PURPOSE: &str = "acknowledge";

/// The alert group that a link acknowledges.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct LinkTarget {
    pub(crate) tenant: TenantId,
    /// The id of the alert group.
    pub(crate) group: String,
}

/// Signs and verifies acknowledgement links.
pub(crate) struct AckLinks {
    pub(crate) state: NodeState,
    /// The external URL of the cluster.
    pub(crate) external_url: String,
}

impl AckLinks {
    /// The link for a notification. Empty if all its alerts are resolved, or if several groups share the
    /// message.
    pub(crate) fn create(&self, tenant: &TenantId, delivery: &Delivery) -> String {
        let [GroupNotification { group, alerts, .. }] = &delivery.notifications[..] else {
            return String::new();
        };
        let Ok(cluster) = self.state.cluster() else { return String::new() };
        if alerts.iter().all(|alert| alert.resolved_at.is_some()) {
            return String::new();
        }
        let target = LinkTarget { tenant: tenant.clone(), group: group.clone() };
        let token = sign_token(PURPOSE, target, LIFETIME, &cluster.cookie_keys());
        format!("{}{PATH}?link={token}", self.external_url)
    }

    /// Verifies a link and returns its target.
    pub(crate) fn target(&self, link: &str) -> Result<LinkTarget, ApiError> {
        let target = verify_token(PURPOSE, link, &self.state.cluster()?.cookie_keys());
        target.ok_or_else(|| {
            ApiError::forbidden(
                "link is incomplete or more than 7 days old: use the link in the latest notification",
            )
        })
    }
}
