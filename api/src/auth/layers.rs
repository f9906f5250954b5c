//! The middleware that authenticates a request, resolves its tenants, and records it in the audit log.

use std::sync::Arc;

use axum::body::Body;
use axum::extract::{Request, State};
use axum::http::header::WWW_AUTHENTICATE;
use axum::http::request::Parts;
use axum::middleware::Next;
use axum::response::{IntoResponse as _, Response};
use saturn_model::{TenantSelector, shorten_message};
use saturn_proto::audit::AuditEntry;
use saturn_ring::{AccessScope, Grant};

use crate::auth::authenticator::Authenticator;
use crate::auth::caller::{Authentication, Caller};
use crate::auth::permission::Permission;
use crate::auth::{sign_in, tenant};
use crate::client::client_address;
use crate::error::ApiError;
use crate::form::FormUsed;

/// The state of these layers for one group of routes.
#[derive(Clone)]
pub(crate) struct Guard {
    pub(crate) authenticator: Arc<Authenticator>,
    pub(crate) permission: Permission,
    pub(crate) admits_suspended: bool,
}

/// The outcome of [`authenticate`], which [`resolve_tenants`] takes from the request's extensions.
#[derive(Clone)]
struct Authorization {
    caller: Caller,
    grant: Grant,
    /// The tenant in the user name of basic authentication.
    user_tenant: Option<String>,
}

/// Identifies the caller, and rejects the request if the caller lacks the permission.
pub(crate) async fn authenticate(State(guard): State<Guard>, request: Request, next: Next) -> Response {
    let (mut parts, body) = request.into_parts();
    match guard.authorize(&parts).await {
        Ok(authorization) => {
            parts.extensions.insert(authorization);
            next.run(Request::from_parts(parts, body)).await
        }
        Err(error) => {
            guard.authenticator.count_unverified(guard.permission, &error);
            guard.denial(&parts, error)
        }
    }
}

/// Adds the caller and the tenants to the request, for the extractors of the handlers.
pub(crate) async fn resolve_tenants(
    State(Guard { authenticator, permission, admits_suspended }): State<Guard>,
    request: Request,
    next: Next,
) -> Result<Response, ApiError> {
    let (mut parts, body) = request.into_parts();
    let Authorization { caller, grant, user_tenant } =
        parts.extensions.remove().expect("the authentication layer comes first");
    if matches!(permission, Permission::AnyTenant(_)) {
        parts.extensions.insert(caller);
        return Ok(next.run(Request::from_parts(parts, body)).await);
    }

    let count = |error: &ApiError| authenticator.count_unverified(permission, error);
    let copy_of = |name: &_| tenant::granted_copy(&authenticator.state, &grant, name);
    let names = tenant::requested_names(&mut parts, &grant, user_tenant, copy_of).await;
    if names.is_err() && permission.is_write() {
        authenticator.freshness.confirm_grant(&caller).await.inspect_err(count)?;
    }
    let names = names.inspect_err(|error| authenticator.record_denial(&caller, &parts, error))?;

    if permission != Permission::Tenant(AccessScope::Read) && names.iter().any(TenantSelector::is_pattern) {
        return Err(tenant::only_one_tenant());
    }

    // Operators can still work with suspended tenants, and a tenant label may choose others.
    let may_be_suspended = admits_suspended
        || caller.authentication == Authentication::Secret
        || permission.scope() == Some(AccessScope::Admin)
        || (permission.is_write() && grant.tenant_label.is_some());
    let mut tenants = tenant::resolve(&names, &grant, &authenticator.state, may_be_suspended).await;
    if permission.is_write() && tenants.get().is_err_and(|error| !error.is_unavailable()) {
        // The tenant may have been resumed.
        authenticator.freshness.refresh().await.inspect_err(count)?;
        tenants = tenant::resolve(&names, &grant, &authenticator.state, may_be_suspended).await;
    }
    parts.extensions.insert(tenants);
    parts.extensions.insert(caller);
    Ok(next.run(Request::from_parts(parts, body)).await)
}

/// Records requests that change something in the audit log, with their outcome.
pub(crate) async fn audit(State(guard): State<Guard>, request: Request, next: Next) -> Response {
    if request.method().is_safe() {
        return next.run(request).await;
    }
    let (mut parts, body) = request.into_parts();
    // The metering layer has read the body already, within its limit.
    let form = match axum::body::to_bytes(body, usize::MAX).await {
        Ok(form) => form,
        Err(error) => {
            return ApiError::bad_data(format!("cannot read the parameters: {error}")).into_response();
        }
    };
    let (uri, form_used) = (parts.uri.clone(), FormUsed::default());
    parts.extensions.insert(form_used.clone());
    let tenants = parts.extensions.get().filter(|_| matches!(guard.permission, Permission::Tenant(_)));
    let mut entry = AuditEntry {
        who: parts.extensions.get().map(|caller: &Caller| caller.name.clone()).unwrap_or_default(),
        from: client_address(&parts),
        what: format!("{} {}", parts.method, parts.uri.path()),
        tenant: tenants.map(tenant::ResolvedTenants::names).unwrap_or_default(),
        ..AuditEntry::default()
    };
    let response = next.run(Request::from_parts(parts, Body::from(form.clone()))).await;
    // Documents have a version history that names their authors.
    let in_body = form_urlencoded::parse(if form_used.get() { &form } else { b"" });
    let parameters = form_urlencoded::parse(uri.query().unwrap_or_default().as_bytes()).chain(in_body);
    entry.with = shorten_message(
        parameters.map(|(name, value)| format!("{name}={value}")).collect::<Vec<_>>().join(" "),
    );
    entry.status = response.status().as_u16();
    guard.authenticator.audit.record(entry).await;
    response
}

impl Guard {
    async fn authorize(&self, parts: &Parts) -> Result<Authorization, ApiError> {
        let (caller, user_tenant) = self.authenticator.authenticate(parts, self.permission).await?;
        let grant = caller.check(self.permission);
        if grant.is_err() && self.permission.is_write() {
            self.authenticator.freshness.confirm_grant(&caller).await?;
        }
        let grant = grant.inspect_err(|error| self.authenticator.record_denial(&caller, parts, error))?;
        let checked = self.authenticator.sites.check_origin(parts, self.permission);
        checked.map_err(|error| self.authenticator.reject_site(&error))?;
        if self.permission.is_administration() {
            let is_revocable = caller.authentication == Authentication::Credential;
            if is_revocable && self.authenticator.state.cluster()?.is_cut_off() {
                return Err(ApiError::unavailable(
                    "cannot verify credentials: this node has not reached a majority of the cluster for \
                     over a minute; use another node or the cluster secret (err-saturn-auth-unavailable)",
                ));
            }
        }
        Ok(Authorization { caller, grant, user_tenant })
    }

    /// The response to a denied request. A browser without credentials is redirected to the sign-in.
    fn denial(&self, parts: &Parts, error: ApiError) -> Response {
        if let Some(redirect) =
            sign_in::redirect(&self.authenticator, parts).filter(|_| error.is_unauthorized())
        {
            return redirect.into_response();
        }
        let mut response = error.into_response();
        // With this header, a browser would open its own password dialog instead of the web UI's sign-in form.
        if parts.headers.get("sec-fetch-dest").is_some_and(|dest| dest == "empty") {
            response.headers_mut().remove(WWW_AUTHENTICATE);
        }
        response
    }
}
