//! Sends a test notification to a receiver, and reports the responses of its integrations.

use std::sync::Arc;

use axum::extract::State;
use axum::response::Response;
use saturn_api::{ApiError, Caller, Params, Tenant, Warnings, success_of};
use saturn_cluster::documents::Document;
use saturn_model::{TenantId, TimestampMs, work};
use saturn_ruler::alertmanager::check::single_alert_delivery;
use saturn_ruler::alertmanager::matchers::LabelSet;
use saturn_ruler::alertmanager::payloads::RenderContext;
use saturn_ruler::alertmanager::state::{Delivery, ReportedAlert};
use saturn_ruler::alertmanager::tenant::TenantAlertmanagerConfig;
use schemars::JsonSchema;
use serde::Serialize;
use uuid::Uuid;

use crate::rpc::TenantRequest;
use crate::service::Alerting;
use crate::tenant_store::active_config;
use crate::ui_links;

const ALERT_NAME: &str = "SaturnTestNotification";
const TIMEOUT_MS: i64 = 20_000;
const INTEGRATIONS_MAX: usize = 64;

#[derive(Serialize, JsonSchema)]
pub(super) struct TestResults {
    results: Vec<TestResult>,
}

#[derive(Serialize, JsonSchema)]
pub(super) struct TestResult {
    /// The kind of the integration.
    integration: String,
    /// Its position among those of that kind.
    index: usize,
    delivered: bool,
    /// The response of the service, or the error.
    response: String,
}

/// Marks a tenant's test as running. Tests bypass the rate limit of notifications, so they run one at a time.
struct RunningTest<'a>(&'a Alerting, &'a TenantId);

impl Drop for RunningTest<'_> {
    fn drop(&mut self) {
        self.0.running_tests.lock().remove(self.1);
    }
}

/// `POST /api/v1/alerts/test`
pub(super) async fn send(
    State(alerting): State<Arc<Alerting>>,
    Tenant(tenant): Tenant,
    caller: Caller,
    params: Params,
) -> Result<Response, ApiError> {
    let document: Option<Document> =
        alerting.client.call_tenant_store(&tenant.id, TenantRequest::Configuration).await??;
    let active = work::unmetered(|| active_config(&alerting.notification, &tenant.id, document.as_ref()));
    let results = deliver(&alerting, &tenant.id, &active, &caller, &params).await?;
    Ok(success_of(&TestResults { results }, &Warnings::default()))
}

/// Sends the notification that `params` describe, and returns the result of each integration.
pub(super) async fn deliver(
    alerting: &Alerting,
    tenant: &TenantId,
    active: &TenantAlertmanagerConfig,
    caller: &Caller,
    params: &Params,
) -> Result<Vec<TestResult>, ApiError> {
    let (context, now) = (&alerting.notification, alerting.now());
    let name =
        params.get("receiver").ok_or_else(|| ApiError::parameter("receiver", "a value is required"))?;
    let alert = alert(params, caller, &context.links.external_url, now)?;
    let receiver = active.config.receiver(name).ok_or_else(|| {
        let names: Vec<_> = active.config.receivers.iter().take(20).map(|receiver| &receiver.name).collect();
        ApiError::not_found(format!("receiver {name:?} not found: the configuration has {names:?}"))
    })?;
    if !(1..=INTEGRATIONS_MAX).contains(&receiver.integrations.len()) {
        let count = receiver.integrations.len();
        return Err(ApiError::bad_data(format!(
            "receiver {name:?} has {count} integrations: a test needs 1 to {INTEGRATIONS_MAX}"
        )));
    }
    if !alerting.running_tests.lock().insert(tenant.clone()) {
        return Err(ApiError::too_many(
            "another test notification of this tenant is being sent: retry later",
        ));
    }
    let _running = RunningTest(alerting, tenant);
    let page_url = ui_links::alerts_page(&context.links.external_url, tenant, name);
    let render = RenderContext {
        templates: &active.templates,
        external_url: &context.links.external_url,
        acknowledge_url: "",
        page_url: &page_url,
        now,
    };
    let mut tests = Vec::new();
    for integration in &receiver.integrations {
        let (id, deadline) = (Uuid::new_v4().simple().to_string(), TimestampMs(now.0 + TIMEOUT_MS));
        let delivery =
            Delivery { id, deadline, ..single_alert_delivery(integration.target(name), alert.clone()) };
        tests.push(async move {
            let report = context.sender.send(integration, &delivery, render).await;
            TestResult {
                integration: delivery.target.kind,
                index: integration.index,
                delivered: report.is_delivered(),
                response: report.detail,
            }
        });
    }
    Ok(futures::future::join_all(tests).await)
}

fn alert(
    params: &Params,
    caller: &Caller,
    external_url: &str,
    now: TimestampMs,
) -> Result<ReportedAlert, ApiError> {
    let mut labels = LabelSet::new();
    for pair in params.all("label") {
        let (name, value) =
            pair.split_once('=').ok_or_else(|| ApiError::parameter("label", "expected NAME=VALUE"))?;
        labels.insert(name.to_owned(), value.to_owned());
    }
    // Under a real alert's name, a test could close its incident.
    if labels.insert("alertname".to_owned(), ALERT_NAME.to_owned()).is_some() {
        return Err(ApiError::parameter("label", &format!("alertname is always {ALERT_NAME}")));
    }
    let is_resolved = params.flag("resolved")?;
    let annotations = [
        ("summary", "Test notification from Saturn".to_owned()),
        ("description", format!("Sent by {}. No action is needed.", caller.name)),
    ];
    Ok(ReportedAlert {
        labels,
        annotations: annotations.map(|(name, text)| (name.to_owned(), text)).into(),
        starts_at: now,
        resolved_at: is_resolved.then_some(now),
        generator_url: external_url.to_owned(),
    })
}
