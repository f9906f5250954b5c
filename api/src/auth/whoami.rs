//! `/-/whoami`: the caller's permissions, so that the web UI shows only the actions that are allowed.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use axum::extract::{Request, State};
use axum::http::header::CACHE_CONTROL;
use axum::response::{IntoResponse as _, Response};
use saturn_model::TenantId;
use schemars::JsonSchema;
use serde::Serialize;

use super::authenticator::Authenticator;
use super::caller::Caller;
use super::permission::Permission;
use super::session::RENEWAL;
use crate::endpoint::Endpoint;
use crate::error::ApiError;
use crate::response::{Warnings, success_of};
use crate::routes::Routes;

/// The caller of a request, and the ways to sign in.
#[derive(Serialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
struct CallerReport {
    /// `None` without valid credentials.
    name: Option<String>,
    /// The tenants of each of the caller's scopes. `None` means all tenants.
    #[schemars(with = "BTreeMap<String, Option<Vec<String>>>")]
    scopes: BTreeMap<&'static str, Option<BTreeSet<TenantId>>>,
    /// Whether the caller may change the cluster.
    operates: bool,
    /// The tenant of requests that name none.
    default_tenant: Option<String>,
    /// Whether other regions are registered.
    has_regions: bool,
    /// Whether single sign-on is configured.
    can_sign_in: bool,
    sign_in_url: Option<String>,
    /// Whether the browser may renew its session without a prompt.
    can_renew: bool,
    needs_credentials: bool,
    /// The node's release of Saturn.
    version: &'static str,
}

pub(crate) fn routes() -> Routes<Arc<Authenticator>> {
    let endpoint = Endpoint::get("/-/whoami", "Returns the caller's permissions.").returns::<CallerReport>();
    Routes::new().route(whoami, endpoint)
}

async fn whoami(
    State(authenticator): State<Arc<Authenticator>>,
    request: Request,
) -> Result<Response, ApiError> {
    let (parts, _) = request.into_parts();
    let caller = match authenticator.authenticate(&parts, Permission::Public).await {
        Ok((caller, _)) => Some(caller),
        Err(error) if error.is_unauthorized() => None,
        Err(error) => return Err(error),
    };

    let web = authenticator.web.current();
    let tenants = authenticator.state.serving().ok().map(|serving| serving.coordinator.tenants());
    let has_renewal_cookie =
        authenticator.cookie_keys().is_ok_and(|keys| RENEWAL.read::<bool>(&parts.headers, &keys).is_some());
    let report = CallerReport {
        scopes: caller.as_ref().map(Caller::scopes).unwrap_or_default(),
        operates: caller.as_ref().is_some_and(|caller| caller.check(Permission::Operate).is_ok()),
        default_tenant: tenants
            .as_ref()
            .and_then(|tenants| Some(tenants.default_tenant.as_ref()?.to_string())),
        has_regions: caller.is_some() && tenants.is_some_and(|tenants| !tenants.regions.is_empty()),
        can_sign_in: web.provider.is_some(),
        sign_in_url: web.provider.as_ref().map(|provider| format!("{}/-/sign-in", provider.url())),
        can_renew: web.provider.is_some() && has_renewal_cookie,
        needs_credentials: !authenticator.is_open(&web, &parts)?,
        version: env!("CARGO_PKG_VERSION"),
        name: caller.map(|caller| caller.name),
    };
    Ok(([(CACHE_CONTROL, "no-store")], success_of(&report, &Warnings::default())).into_response())
}
