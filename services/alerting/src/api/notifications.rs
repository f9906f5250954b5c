//! `GET /api/v1/alerts/notifications`: the integrations that fail, and the alerts that are acknowledged.

use std::sync::Arc;

use axum::extract::State;
use axum::response::Response;
use saturn_api::{ApiError, Tenant, Warnings, success_of};
use saturn_cluster::clock::rfc3339;
use saturn_model::TenantId;
use serde_json::{Value, json};

use crate::rpc::{AcknowledgedAlert, FailingTarget, NotificationStatus, TenantRequest};
use crate::service::Alerting;
use crate::ui_links::format_fingerprint;

pub(super) async fn read(
    alerting: &Alerting,
    tenant: &TenantId,
    warnings: &mut Warnings,
) -> Result<NotificationStatus, ApiError> {
    if !alerting.client.state.cluster()?.has_recomputation() {
        let text = "failing notifications and acknowledgements are shown once all nodes are upgraded";
        warnings.warnings.push(text.to_owned());
        return Ok(NotificationStatus::default());
    }
    Ok(alerting.client.call_tenant_store(tenant, TenantRequest::NotificationStatus).await??)
}

pub(super) fn failure_json(failure: &FailingTarget) -> Value {
    json!({
        "receiver": failure.target.receiver,
        "integration": failure.target.kind,
        "since": rfc3339(failure.since.0),
        "lastAttempt": rfc3339(failure.last_attempt.0),
        "error": failure.error,
        "alerts": Vec::from_iter(failure.alerts.iter().copied().map(format_fingerprint)),
    })
}

pub(super) fn acknowledgement_json(acknowledged: &AcknowledgedAlert) -> Value {
    json!({
        "fingerprint": format_fingerprint(acknowledged.alert),
        "by": acknowledged.by,
        "comment": acknowledged.comment,
        "time": rfc3339(acknowledged.at.0),
        "until": rfc3339(acknowledged.until.0),
    })
}

pub(super) async fn status(
    State(alerting): State<Arc<Alerting>>,
    Tenant(tenant): Tenant,
) -> Result<Response, ApiError> {
    let mut warnings = Warnings::default();
    let status = read(&alerting, &tenant.id, &mut warnings).await?;
    let data = json!({
        "failures": Vec::from_iter(status.failures.iter().map(failure_json)),
        "acknowledgements": Vec::from_iter(status.acknowledgements.iter().map(acknowledgement_json)),
    });
    Ok(success_of(&data, &warnings))
}
