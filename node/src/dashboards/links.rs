//! HTTP API of a tenant's link templates.

use std::collections::BTreeMap;
use std::sync::Arc;

use axum::extract::State;
use axum::http::header::{CONTENT_TYPE, ETAG};
use axum::response::{IntoResponse as _, Response};
use saturn_api::{
    ApiError, Caller, Empty, Params, Precondition, Tenant, TextBody, Warnings, entity_tag, success_of,
};
use saturn_dashboards::{LINKS_BYTES_MAX, Link, LinkTemplates};
use saturn_model::{TenantId, format_bytes};
use schemars::JsonSchema;
use serde::Serialize;

use super::Dashboards;
use super::store::DashboardRequest;

/// The default length of the time range of links.
const RANGE_MS: i64 = 3_600_000;

#[derive(Serialize, JsonSchema)]
pub(super) struct Links {
    links: Vec<Link>,
}

fn parse(text: &str) -> Result<LinkTemplates, ApiError> {
    saturn_formats::yaml::from_str(text)
        .map_err(|error| ApiError::bad_data(format!("invalid link templates: {error}")))
}

impl Dashboards {
    async fn link_templates(&self, tenant: &TenantId) -> Result<Option<String>, ApiError> {
        Ok(self.read(tenant, DashboardRequest::Links).await?.0.0?)
    }

    async fn set_link_templates(
        &self,
        tenant: &TenantId,
        text: Option<String>,
        by: String,
        condition: Precondition,
    ) -> Result<Response, ApiError> {
        let tag = text.as_deref().map(|text| [(ETAG, entity_tag(text))]);
        self.call::<()>(tenant, DashboardRequest::SetLinks { text, by, condition }).await?;
        Ok((tag, success_of(&Empty {}, &Warnings::default())).into_response())
    }
}

/// `GET /api/v1/link_templates`: the YAML as it was stored.
pub(super) async fn show(
    State(dashboards): State<Arc<Dashboards>>,
    Tenant(tenant): Tenant,
) -> Result<Response, ApiError> {
    let text = dashboards.link_templates(&tenant.id).await?;
    let text =
        text.ok_or_else(|| ApiError::not_found(format!("tenant {} has no link templates", tenant.id)))?;
    Ok(([(CONTENT_TYPE, "application/yaml")], [(ETAG, entity_tag(&text))], text).into_response())
}

/// `POST /api/v1/link_templates`
pub(super) async fn set(
    State(dashboards): State<Arc<Dashboards>>,
    Tenant(tenant): Tenant,
    caller: Caller,
    condition: Precondition,
    TextBody(text): TextBody,
) -> Result<Response, ApiError> {
    if text.len() > LINKS_BYTES_MAX {
        let limit = format_bytes(LINKS_BYTES_MAX as u64);
        return Err(ApiError::bad_data(format!("the link templates exceed the limit of {limit}")));
    }
    parse(&text)?;
    dashboards.set_link_templates(&tenant.id, Some(text), caller.name, condition).await
}

/// `DELETE /api/v1/link_templates`
pub(super) async fn delete(
    State(dashboards): State<Arc<Dashboards>>,
    Tenant(tenant): Tenant,
    caller: Caller,
    condition: Precondition,
) -> Result<Response, ApiError> {
    dashboards.set_link_templates(&tenant.id, None, caller.name, condition).await
}

/// `GET /api/v1/links`: the links for each `label=NAME=VALUE`, and the time from `start` to `end`.
pub(super) async fn resolve(
    State(dashboards): State<Arc<Dashboards>>,
    Tenant(tenant): Tenant,
    params: Params,
) -> Result<Response, ApiError> {
    let pairs = params
        .all("label")
        .map(|pair| pair.split_once('=').map(|(name, value)| (name.to_owned(), value.to_owned())));
    let labels: BTreeMap<_, _> =
        pairs.collect::<Option<_>>().ok_or_else(|| ApiError::parameter("label", "expected NAME=VALUE"))?;
    let end_ms = params.time("end")?.map_or_else(|| dashboards.node.clock.now_ms(), |time| time.0);
    let start_ms = params.time("start")?.map_or(end_ms.saturating_sub(RANGE_MS), |time| time.0);
    let text = dashboards.link_templates(&tenant.id).await?.unwrap_or_default();
    // A template can repeat a value any number of times.
    let longest = labels.values().map(String::len).max().unwrap_or(0);
    saturn_model::work::charge_bytes(longest * text.len())?;
    let links = parse(&text)?.links(&labels, [start_ms, end_ms]);
    Ok(success_of(&Links { links }, &Warnings::default()))
}
