//! Links in notifications: whoever has one can say that they take care of the alerts, without any other credential.

use std::time::Duration;

use saturn_model::TenantId;
use saturn_ruler::alertmanager::state::{Delivery, Report};
use serde::{Deserialize, Serialize};

use super::Alerting;
use crate::access::sealed::{seal, unseal};
use crate::api::error::ApiError;

/// Where links lead to.
pub(super) const PAGE: &str = "/-/acknowledge";
/// How long a link is good. An alert that is repeated comes with a new one.
const LIVES: Duration = Duration::from_secs(7 * 86_400);
const PURPOSE: &str = "acknowledge";

/// What a link is about.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct Invitation {
    pub(super) tenant: TenantId,
    /// The id of a group of alerts.
    pub(super) group: String,
}

impl Alerting {
    /// The link for a notification; empty if there is nothing to take care of, or if several groups share the message.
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

    /// What a link is about, if it is good.
    pub(super) fn invitation(&self, link: &str) -> Result<Invitation, ApiError> {
        let invitation = unseal(PURPOSE, link, &self.now.cluster()?.cookie_keys());
        invitation.ok_or_else(|| {
            ApiError::forbidden(
                "this link is not complete, or older than 7 days: use the newest message about the alert",
            )
        })
    }
}
