//! Links from alerts and notifications to the web UI. Each names its tenant.

use saturn_api::ApiError;
use saturn_model::TenantId;
use saturn_ruler::alertmanager::state::{AlertId, Delivery};
use saturn_ruler::rules::escape_parameter;
use saturn_ruler::template::fingerprint;

/// The fingerprint of an alert, as the Alertmanager API writes it.
pub(crate) fn format_fingerprint(id: AlertId) -> String {
    format!("{id:016x}")
}

pub(crate) fn parse_fingerprint(text: &str) -> Result<AlertId, ApiError> {
    AlertId::from_str_radix(text, 16)
        .map_err(|_| ApiError::parameter("fingerprint", "expected 16 hexadecimal digits"))
}

/// Adds the tenant to the link to a graph.
pub(crate) fn graph_of_tenant(url: &str, tenant: &TenantId) -> String {
    if url.is_empty() {
        return String::new();
    }
    format!("{url}&tenant={}", escape_parameter(tenant.as_str()))
}

/// The list of a receiver's alerts.
pub(crate) fn alerts_page(external_url: &str, tenant: &TenantId, receiver: &str) -> String {
    let [tenant, receiver] = [tenant.as_str(), receiver].map(escape_parameter);
    format!("{external_url}/#/alerts?tenant={tenant}&receiver={receiver}")
}

/// The page of a notification's only alert, or else the list of its receiver's alerts.
pub(crate) fn notification_page(external_url: &str, tenant: &TenantId, delivery: &Delivery) -> String {
    let mut alerts = delivery.notifications.iter().flat_map(|group| &group.alerts);
    let (Some(alert), None) = (alerts.next(), alerts.next()) else {
        return alerts_page(external_url, tenant, &delivery.target.receiver);
    };

    let id = format_fingerprint(fingerprint(&alert.labels));
    let tenant = escape_parameter(tenant.as_str());
    format!("{external_url}/#/alerts/alert/{id}?tenant={tenant}&start={}", alert.starts_at.0 / 1000)
}
