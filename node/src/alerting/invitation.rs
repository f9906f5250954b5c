//! Acknowledgement links in notifications. A signed link lets its holder acknowledge the alerts without other
//! credentials.

use std::time::Duration;

use saturn_model::TenantId;
use saturn_ruler::alertmanager::state::{Delivery, Report};
use serde::{Deserialize, Serialize};

use super::Alerting;
use crate::access::sealed::{seal, unseal};
use crate::api::error::ApiError;

/// The path of the acknowledgement page.
pub(super) const PAGE: &str = "/-/acknowledge";
/// How long a link is valid. A repeated notification carries a new link.
const LIVES: Duration = Duration::from_secs(7 * 86_400);
const PURPOSE: &str = "acknowledge";

/// The alert group that a link acknowledges.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct Invitation {
    pub(super) tenant: TenantId,
    /// The id of the alert group.
    pub(super) group: String,
}

impl Alerting {
    /// The link for a notification. Empty if all its alerts are resolved, or if several groups share the
    /// message.
    pub(super) fn link(&self, tenant: &TenantId, delivery: &Delivery) -> String {
        let [Report { group, alerts, .. }] = &delivery.reports[..] else { return String::new() };
        let Ok(cluster) = self.now.cluster() else { return String::new() };
        if alerts.iter().all(|alert| alert.resolved_at.is_some()) {
            return String::new();
        }
        let invitation = Invitation { tenant: tenant.clone(), group: group.clone() };
        let sealed = seal(PURPOSE, invitation, LIVES, &cluster.cookie_keys());
        format!("{}{PAGE}?link={sealed}", self.settings.external_url)
    }

    /// Verifies a link and returns its target.
    pub(super) fn invitation(&self, link: &str) -> Result<Invitation, ApiError> {
        let invitation = unseal(PURPOSE, link, &self.now.cluster()?.cookie_keys());
        invitation.ok_or_else(|| {
            ApiError::forbidden(
                "this link is not complete, or older than 7 days: use the newest message about the alert",
            )
        })
    }
}
