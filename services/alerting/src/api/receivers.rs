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
use serde_json::{Value, json};

use super::test_notification;
use crate::rpc::TenantRequest;
use crate::service::Alerting;

/// The receivers with the kinds of their integrations, which hold no secrets.
fn describe(config: &AlertmanagerConfig) -> Vec<Value> {
    let tree = RouteTree::new(config);
    let routed: BTreeSet<&str> = tree.routes().iter().map(|route| route.receiver.as_str()).collect();
    let receivers = config.receivers.iter().map(|receiver| {
        let kinds =
            Vec::from_iter(receiver.integrations.iter().map(|integration| integration.channel.kind()));
        json!({"name": receiver.name, "integrations": kinds, "isRouted": routed.contains(&receiver.name[..])})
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
    let data = json!({
        "receivers": describe(&own.as_ref().unwrap_or(&alerting.notification.fallback).config),
        "isDefault": own.is_none(),
        "hasExternalAlertmanagers": !alerting.evaluation.notifier.is_built_in(),
    });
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
    let data = json!({"receivers": describe(&parsed.config), "warnings": warnings, "results": results});
    Ok(success_of(&data, &Warnings::default()))
}
