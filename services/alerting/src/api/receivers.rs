//! Lists a tenant's receivers, and checks a configuration without storing it.

use std::collections::BTreeSet;
use std::sync::Arc;

use axum::extract::State;
use axum::response::Response;
use saturn_api::{ApiError, Caller, Tenant, TextBody, UrlParams, Warnings, success_of};
use saturn_cluster::documents::Document;
use saturn_ruler::alertmanager::check;
use saturn_ruler::alertmanager::config::AlertmanagerConfig;
use saturn_ruler::alertmanager::routing::RouteTree;
use saturn_ruler::alertmanager::tenant::TenantAlertmanagerConfig;
use schemars::JsonSchema;
use serde::Serialize;

use super::test_notification::{self, TestResult};
use crate::rpc::TenantRequest;
use crate::service::Alerting;

#[derive(Serialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub(super) struct Receivers {
    receivers: Vec<ReceiverSummary>,
    /// Whether the tenant has no configuration of its own.
    is_default: bool,
    has_external_alertmanagers: bool,
}

#[derive(Serialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
struct ReceiverSummary {
    name: String,
    /// The kind of each integration.
    integrations: Vec<&'static str>,
    is_routed: bool,
}

#[derive(Serialize, JsonSchema)]
pub(super) struct ConfigCheck {
    receivers: Vec<ReceiverSummary>,
    warnings: Vec<String>,
    /// The results of the test notification.
    results: Vec<TestResult>,
}

/// The receivers with the kinds of their integrations, which hold no secrets.
fn describe(config: &AlertmanagerConfig) -> Vec<ReceiverSummary> {
    let tree = RouteTree::new(config);
    let routed: BTreeSet<&str> = tree.routes().iter().map(|route| route.receiver.as_str()).collect();
    let receivers = config.receivers.iter().map(|receiver| ReceiverSummary {
        name: receiver.name.clone(),
        integrations: receiver.integrations.iter().map(|integration| integration.channel.kind()).collect(),
        is_routed: routed.contains(&receiver.name[..]),
    });
    receivers.collect()
}

/// `GET /api/v1/alerts/receivers`
pub(super) async fn list(
    State(alerting): State<Arc<Alerting>>,
    Tenant(tenant): Tenant,
) -> Result<Response, ApiError> {
    let document: Option<Document> =
        alerting.client.call_tenant_store(&tenant.id, TenantRequest::Configuration).await??;
    let own =
        document.and_then(|document| document.text).map(|text| TenantAlertmanagerConfig::parse_stored(&text));
    let own = own.transpose().map_err(|error| ApiError::bad_data(error.to_string()))?;
    let data = Receivers {
        receivers: describe(&own.as_ref().unwrap_or(&alerting.notification.fallback).config),
        is_default: own.is_none(),
        has_external_alertmanagers: !alerting.evaluation.notifier.is_built_in(),
    };
    Ok(success_of(&data, &Warnings::default()))
}

/// `POST /api/v1/alerts/check`: validates the configuration in the body. With the parameter `receiver`, it also
/// sends a test notification.
pub(super) async fn check(
    State(alerting): State<Arc<Alerting>>,
    Tenant(tenant): Tenant,
    caller: Caller,
    UrlParams(params): UrlParams,
    TextBody(text): TextBody,
) -> Result<Response, ApiError> {
    let parsed = TenantAlertmanagerConfig::parse(&text, alerting.now());
    let parsed = parsed.map_err(|error| ApiError::bad_data(error.to_string()))?;
    let mut warnings = check::warnings(&parsed.config);
    for warning in alerting.notification.sender.warnings(&parsed).await {
        warnings.extend((!warnings.contains(&warning)).then_some(warning));
    }
    let results = match params.get("receiver") {
        Some(_) => test_notification::deliver(&alerting, &tenant.id, &parsed, &caller, &params).await?,
        None => Vec::new(),
    };
    let data = ConfigCheck { receivers: describe(&parsed.config), warnings, results };
    Ok(success_of(&data, &Warnings::default()))
}
