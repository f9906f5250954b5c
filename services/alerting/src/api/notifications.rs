//! `GET /api/v1/alerts/notifications`: the integrations that fail, and the alerts that are acknowledged.

use std::sync::Arc;

use axum::extract::State;
use axum::response::Response;
use saturn_api::{ApiError, Tenant, Warnings, success_of};
use saturn_cluster::clock::rfc3339;
use saturn_model::TenantId;
use schemars::JsonSchema;
use serde::Serialize;

use crate::rpc::{AcknowledgedAlert, FailingTarget, NotificationStatus, TenantRequest};
use crate::service::Alerting;
use crate::ui_links::format_fingerprint;

pub(super) async fn read(alerting: &Alerting, tenant: &TenantId) -> Result<NotificationStatus, ApiError> {
    Ok(alerting.client.call_tenant_store(tenant, TenantRequest::NotificationStatus).await??)
}

#[derive(Serialize, JsonSchema)]
pub(super) struct NotificationReport {
    failures: Vec<DeliveryFailure>,
    acknowledgements: Vec<Acknowledgement>,
}

/// An integration whose notifications fail.
#[derive(Serialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub(super) struct DeliveryFailure {
    receiver: String,
    integration: String,
    since: String,
    last_attempt: String,
    error: String,
    /// The fingerprints of the affected alerts.
    alerts: Vec<String>,
}

impl DeliveryFailure {
    pub(super) fn of(failure: &FailingTarget) -> Self {
        Self {
            receiver: failure.target.receiver.clone(),
            integration: failure.target.kind.clone(),
            since: rfc3339(failure.since.0),
            last_attempt: rfc3339(failure.last_attempt.0),
            error: failure.error.clone(),
            alerts: failure.alerts.iter().copied().map(format_fingerprint).collect(),
        }
    }
}

#[derive(Serialize, JsonSchema)]
pub(super) struct Acknowledgement {
    fingerprint: String,
    by: String,
    comment: String,
    time: String,
    until: String,
}

impl Acknowledgement {
    pub(super) fn of(acknowledged: &AcknowledgedAlert) -> Self {
        Self {
            fingerprint: format_fingerprint(acknowledged.alert),
            by: acknowledged.by.clone(),
            comment: acknowledged.comment.clone(),
            time: rfc3339(acknowledged.at.0),
            until: rfc3339(acknowledged.until.0),
        }
    }
}

pub(super) async fn status(
    State(alerting): State<Arc<Alerting>>,
    Tenant(tenant): Tenant,
) -> Result<Response, ApiError> {
    let status = read(&alerting, &tenant.id).await?;
    let data = NotificationReport {
        failures: status.failures.iter().map(DeliveryFailure::of).collect(),
        acknowledgements: status.acknowledgements.iter().map(Acknowledgement::of).collect(),
    };
    Ok(success_of(&data, &Warnings::default()))
}
