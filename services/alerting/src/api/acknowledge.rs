//! HTTP API of acknowledgements, and the page that their links open. A `GET` changes nothing, because mail servers also
//! open links.

use std::sync::Arc;

use axum::extract::State;
use axum::http::StatusCode;
use axum::http::header::{CACHE_CONTROL, CONTENT_SECURITY_POLICY, REFERRER_POLICY};
use axum::response::{Html, IntoResponse as _, Response};
use saturn_api::{ApiError, Caller, Params, Tenant, Warnings, success_of};
use saturn_cluster::clock;
use saturn_model::{TenantId, TimestampMs};
use saturn_ruler::template::{NotificationTemplates, TemplateAlert, TemplateData};
use schemars::JsonSchema;
use serde::Serialize;

use super::error_response;
use crate::rpc::{AcknowledgeRequest, AlertSelection, TenantRequest};
use crate::service::Alerting;
use crate::ui_links::parse_fingerprint;

const PAGE: &str = include_str!("acknowledge.html");
/// Content security policy: no scripts, and no embedding in other sites.
const POLICY: &str =
    "default-src 'none'; style-src 'unsafe-inline'; form-action 'self'; frame-ancestors 'none'";
/// Default duration of an acknowledgement.
const DEFAULT_DURATION_MS: i64 = 86_400_000;

#[derive(Serialize, JsonSchema)]
pub(super) struct AcknowledgedCount {
    alerts: usize,
}

/// The end of an acknowledgement, from the parameter `for`.
fn acknowledgement_end(alerting: &Alerting, params: &Params) -> Result<TimestampMs, ApiError> {
    match params.duration_ms("for")?.unwrap_or(DEFAULT_DURATION_MS) {
        ..=0 => Err(ApiError::parameter("for", "expected a positive duration, such as 4h")),
        duration_ms => Ok(TimestampMs(alerting.now().0.saturating_add(duration_ms))),
    }
}

fn selection(params: &Params) -> Result<AlertSelection, ApiError> {
    match (params.get("match"), params.get("fingerprint")) {
        (Some(selector), None) => Ok(AlertSelection::Selected(selector.to_owned())),
        (None, Some(fingerprint)) => parse_fingerprint(fingerprint).map(AlertSelection::Alert),
        _ => Err(ApiError::parameter(
            "match",
            "expected either an alert selector, such as {alertname=\"Down\"}, or a fingerprint",
        )),
    }
}

async fn change(
    alerting: &Alerting,
    tenant: &TenantId,
    request: TenantRequest,
) -> Result<Response, ApiError> {
    match alerting.client.call_tenant_store::<usize>(tenant, request).await? {
        Ok(alerts) => Ok(success_of(&AcknowledgedCount { alerts }, &Warnings::default())),
        Err(rejection) if rejection.status == StatusCode::NOT_FOUND => Err(rejection.into()),
        Err(rejection) => Ok(error_response(rejection)),
    }
}

/// `POST /api/v1/alerts/acknowledge`
pub(crate) async fn begin(
    State(alerting): State<Arc<Alerting>>,
    Tenant(tenant): Tenant,
    caller: Caller,
    params: Params,
) -> Result<Response, ApiError> {
    let acknowledgement = AcknowledgeRequest {
        alerts: selection(&params)?,
        by: params.get("by").unwrap_or(&caller.name).to_owned(),
        comment: params.get("comment").unwrap_or_default().to_owned(),
        until: acknowledgement_end(&alerting, &params)?,
    };
    change(&alerting, &tenant.id, TenantRequest::Acknowledge(acknowledgement)).await
}

/// `POST /api/v1/alerts/unacknowledge`
pub(crate) async fn end(
    State(alerting): State<Arc<Alerting>>,
    Tenant(tenant): Tenant,
    caller: Caller,
    params: Params,
) -> Result<Response, ApiError> {
    let request = TenantRequest::Unacknowledge { alerts: selection(&params)?, by: caller.name };
    change(&alerting, &tenant.id, request).await
}

fn link(params: &Params) -> Result<&str, ApiError> {
    params.get("link").ok_or_else(|| ApiError::parameter("link", "a value is required"))
}

/// `GET /-/acknowledge`: the alerts of the link, and a form.
pub(crate) async fn show(
    State(alerting): State<Arc<Alerting>>,
    params: Params,
) -> Result<Response, ApiError> {
    let link = link(&params)?;
    let target = alerting.notification.links.target(link)?;
    let request = TenantRequest::Group(target.group);
    let alerts: Vec<(_, _)> = alerting.client.call_tenant_store(&target.tenant, request).await??;
    let alert = |(labels, annotations)| TemplateAlert { labels, annotations, ..TemplateAlert::default() };
    let data = TemplateData {
        alerts: alerts.into_iter().map(alert).collect(),
        acknowledge_url: format!("?link={link}"),
        ..TemplateData::default()
    };
    let expanded = NotificationTemplates::new([])
        .and_then(|templates| templates.expand_html(PAGE, &data, alerting.now()));
    let page = Html(expanded.map_err(|error| ApiError::internal(error.to_string()))?);
    let headers =
        [(CACHE_CONTROL, "no-store"), (REFERRER_POLICY, "no-referrer"), (CONTENT_SECURITY_POLICY, POLICY)];
    Ok((headers, page).into_response())
}

/// `POST /-/acknowledge`: acknowledges the alerts.
pub(crate) async fn submit(
    State(alerting): State<Arc<Alerting>>,
    params: Params,
) -> Result<Response, ApiError> {
    let target = alerting.notification.links.target(link(&params)?)?;
    let by = params.get("by").ok_or_else(|| ApiError::parameter("by", "a name is required"))?;
    let until = acknowledgement_end(&alerting, &params)?;
    let acknowledgement = AcknowledgeRequest {
        alerts: AlertSelection::Group(target.group),
        by: format!("{by} (via link)"),
        comment: params.get("comment").unwrap_or_default().to_owned(),
        until,
    };
    let request = TenantRequest::Acknowledge(acknowledgement);
    if let Err(rejection) = alerting.client.call_tenant_store::<usize>(&target.tenant, request).await? {
        return Ok(error_response(rejection));
    }
    let until = clock::rfc3339(until.0);
    let text = format!(
        "Acknowledged by {by}. Repeat notifications for these alerts are paused until {until}. Resolved \
         notifications are still sent.\n"
    );
    Ok(text.into_response())
}
