//! Alertmanager's API v2, and the configuration API of Mimir and Cortex.

use std::collections::BTreeMap;
use std::sync::Arc;

use axum::extract::{Path, State};
use axum::http::header::CACHE_CONTROL;
use axum::http::{StatusCode, Uri};
use axum::response::{IntoResponse as _, Response};
use saturn_api::{
    ApiError, AuditNote, Caller, Params, Precondition, Tenant, TextBody, UrlParams, Warnings, parse_json,
    success_of,
};
use saturn_cluster::documents::Document;
use saturn_model::work;
use saturn_ruler::alertmanager::notifier::AlertSource;
use saturn_ruler::alertmanager::tenant::TenantAlertmanagerConfig;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use uuid::Uuid;

use super::{error_response, plain, requested_consistency, tagged_yaml};
use crate::rpc::{AlertmanagerReply, TenantRequest};
use crate::service::Alerting;
use crate::tenant_store::replica::read_tenant_store;

/// Converts a reply of the tenant store to Alertmanager's response.
fn respond(reply: AlertmanagerReply) -> Response {
    let status = StatusCode::from_u16(reply.status).unwrap_or(StatusCode::INTERNAL_SERVER_ERROR);
    let no_store = [(CACHE_CONTROL, "no-store")];
    match reply.body {
        Value::Null => (status, no_store).into_response(),
        body => (status, no_store, axum::Json(body)).into_response(),
    }
}

/// Parses a JSON body. The handler rejects `null` with its own error message.
fn json(body: &str) -> Result<Value, AlertmanagerReply> {
    parse_json(body).map_err(|error| {
        let message = format!("parsing body from \"\" failed, because {error}");
        AlertmanagerReply { status: 400, body: serde_json::json!({"code": 400, "message": message}) }
    })
}

/// `GET` of any path below `/api/v2`.
pub(super) async fn read(
    State(alerting): State<Arc<Alerting>>,
    uri: Uri,
    Tenant(tenant): Tenant,
    params: Params,
) -> Result<Response, ApiError> {
    let path = uri.path().split_once("/api/v2/").map_or("", |(_, page)| page).to_owned();
    let parameters = params.pairs().map(|(name, value)| (name.to_owned(), value.to_owned())).collect();
    Ok(respond(
        alerting
            .client
            .call_alertmanager(&tenant.id, TenantRequest::Alertmanager { path, parameters })
            .await?,
    ))
}

/// `POST /api/v2/alerts`
pub(crate) async fn post_alerts(
    State(alerting): State<Arc<Alerting>>,
    Tenant(tenant): Tenant,
    TextBody(body): TextBody,
) -> Result<Response, ApiError> {
    match json(&body) {
        Ok(alerts) => {
            Ok(respond(alerting.client.post_alerts(&tenant.id, alerts, AlertSource::Client).await?))
        }
        Err(reply) => Ok(respond(reply)),
    }
}

/// `POST /api/v2/silences`
pub(crate) async fn post_silence(
    State(alerting): State<Arc<Alerting>>,
    Tenant(tenant): Tenant,
    audit: AuditNote,
    precondition: Precondition,
    UrlParams(params): UrlParams,
    TextBody(body): TextBody,
) -> Result<Response, ApiError> {
    let new_id = params.get("new_id").map_or_else(|| Ok(Uuid::new_v4()), Uuid::parse_str);
    let new_id = new_id.map_err(|_| ApiError::parameter("new_id", "expected a UUID"))?.to_string();
    match json(&body) {
        Ok(body) => {
            let id = body["id"].as_str().filter(|id| !id.is_empty()).unwrap_or(&new_id);
            audit.set_object(format!("{} ({id})", body["comment"].as_str().unwrap_or_default()));
            let request = TenantRequest::SetSilence { body, new_id, precondition };
            Ok(respond(alerting.client.call_alertmanager(&tenant.id, request).await?))
        }
        Err(reply) => Ok(respond(reply)),
    }
}

/// The silence id in a path, which may also contain the tenant.
#[derive(Deserialize)]
pub(crate) struct SilencePath {
    id: String,
}

/// `DELETE /api/v2/silence/{id}`
pub(crate) async fn delete_silence(
    State(alerting): State<Arc<Alerting>>,
    Tenant(tenant): Tenant,
    Path(SilencePath { id }): Path<SilencePath>,
    caller: Caller,
) -> Result<Response, ApiError> {
    let request = TenantRequest::EndSilence { id, by: caller.name };
    Ok(respond(alerting.client.call_alertmanager(&tenant.id, request).await?))
}

#[derive(Serialize, JsonSchema)]
pub(super) struct AlertmanagerBuild {
    application: &'static str,
    implementation: &'static str,
    version: &'static str,
    features: BTreeMap<&'static str, &'static str>,
}

/// `GET /am/api/v1/status/buildinfo`. Grafana treats the 404 of a tenant without a configuration as an empty
/// configuration only if the application has Mimir's name. Other clients depend on that 404.
pub(super) async fn build_info() -> Response {
    let info = AlertmanagerBuild {
        application: "Grafana Mimir",
        implementation: "Saturn",
        version: env!("CARGO_PKG_VERSION"),
        features: BTreeMap::from([("alertmanager_config_api", "true")]),
    };
    success_of(&info, &Warnings::default())
}

pub(super) async fn show(
    State(alerting): State<Arc<Alerting>>,
    Tenant(tenant): Tenant,
    params: Params,
) -> Result<Response, ApiError> {
    let request = TenantRequest::Configuration;
    let consistency = requested_consistency(&params);
    let document: Option<Document> =
        read_tenant_store(&alerting.notification, &tenant.id, request, consistency).await?;
    let found = document.and_then(|document| Some(tagged_yaml(document.text.clone()?, &document)));
    let missing = || plain(StatusCode::NOT_FOUND, "alertmanager storage object not found");
    Ok(found.unwrap_or_else(missing))
}

/// Stores the configuration. The body of the response has one line for each warning.
pub(super) async fn set(
    State(alerting): State<Arc<Alerting>>,
    Tenant(tenant): Tenant,
    caller: Caller,
    precondition: Precondition,
    TextBody(text): TextBody,
) -> Result<Response, ApiError> {
    let request = TenantRequest::SetConfiguration { text: Some(text.clone()), by: caller.name, precondition };
    if let Err(rejection) = alerting.client.call_tenant_store::<()>(&tenant.id, request).await? {
        return Ok(error_response(rejection));
    }
    // The leader has parsed the text within the tenant's limits.
    let warnings = match work::unmetered(|| TenantAlertmanagerConfig::parse_stored(&text)) {
        Ok(loaded) => alerting.notification.sender.warnings(&loaded).await,
        Err(_) => Vec::new(),
    };
    if warnings.is_empty() {
        return Ok(StatusCode::CREATED.into_response());
    }
    Ok(plain(StatusCode::CREATED, &format!("warning: {}", warnings.join("\nwarning: "))))
}

pub(super) async fn remove(
    State(alerting): State<Arc<Alerting>>,
    Tenant(tenant): Tenant,
    caller: Caller,
    precondition: Precondition,
) -> Result<Response, ApiError> {
    let request = TenantRequest::SetConfiguration { text: None, by: caller.name, precondition };
    alerting.client.call_tenant_store::<()>(&tenant.id, request).await??;
    Ok(StatusCode::OK.into_response())
}
