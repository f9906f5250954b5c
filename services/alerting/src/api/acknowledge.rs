//! The page that acknowledgement links open. A `GET` changes nothing, because mail servers also open links.

use std::sync::Arc;

use axum::extract::State;
use axum::http::header::{CACHE_CONTROL, CONTENT_SECURITY_POLICY, REFERRER_POLICY};
use axum::response::{Html, IntoResponse as _, Response};
use saturn_api::{ApiError, Params};
use saturn_cluster::clock;
use saturn_ruler::template::{NotificationTemplates, TemplateAlert, TemplateData};

use super::error_response;
use super::history::acknowledgement_end;
use crate::rpc::{AcknowledgeRequest, AlertSelection, TenantRequest};
use crate::service::Alerting;

const PAGE: &str = include_str!("acknowledge.html");
/// Content security policy: no scripts, and no embedding in other sites.
const POLICY: &str =
    "default-src 'none'; style-src 'unsafe-inline'; form-action 'self'; frame-ancestors 'none'";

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
