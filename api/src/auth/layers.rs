//! The middleware that authenticates a request, resolves its tenants, and records it in the audit log.

use std::sync::Arc;

use axum::body::Body;
use axum::extract::{Request, State};
use axum::http::header::{CONTENT_TYPE, WWW_AUTHENTICATE};
use axum::http::request::Parts;
use axum::http::{HeaderMap, HeaderValue, Method};
use axum::middleware::Next;
use axum::response::{IntoResponse as _, Response};
use saturn_proto::audit::AuditEntry;
use saturn_ring::{AccessScope, Grant};

use crate::auth::authenticator::Authenticator;
use crate::auth::caller::{Authentication, Caller};
use crate::auth::permission::Permission;
use crate::auth::{sign_in, tenant};
use crate::client::client_address;
use crate::error::ApiError;
use crate::params::FORM_BYTES_MAX;

/// The state of these layers for one group of routes.
#[derive(Clone)]
pub(crate) struct Guard {
    pub(crate) authenticator: Arc<Authenticator>,
    pub(crate) permission: Permission,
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
        Err(error) => guard.denial(&parts, error),
    }
}

/// Adds the caller and the tenants to the request, for the extractors of the handlers.
pub(crate) async fn resolve_tenants(
    State(Guard { authenticator, permission }): State<Guard>,
    request: Request,
    next: Next,
) -> Result<Response, ApiError> {
    let (mut parts, body) = request.into_parts();
    let Authorization { caller, grant, user_tenant } =
        parts.extensions.remove().expect("the authentication layer comes first");
    let names = tenant::requested_names(&mut parts, &grant, user_tenant).await;
    let names = names.inspect_err(|error| authenticator.record_denial(&caller, &parts, error))?;
    // Operators can still work with suspended tenants.
    let is_operator =
        caller.authentication == Authentication::Secret || permission.scope() == Some(AccessScope::Admin);
    parts.extensions.insert(tenant::resolve(&names, &authenticator.state, is_operator));
    parts.extensions.insert(caller);
    Ok(next.run(Request::from_parts(parts, body)).await)
}

/// Records requests that change something in the audit log, with their outcome.
pub(crate) async fn audit(State(guard): State<Guard>, request: Request, next: Next) -> Response {
    if request.method().is_safe() {
        return next.run(request).await;
    }
    let (parts, body) = request.into_parts();
    let form = match axum::body::to_bytes(body, FORM_BYTES_MAX).await {
        Ok(form) => form,
        Err(error) => {
            return ApiError::bad_data(format!("cannot read the parameters: {error}")).into_response();
        }
    };
    let query = parts.uri.query().unwrap_or_default().as_bytes();
    // Other bodies can contain secrets. Rule files have a version history that names their authors.
    let content_type = parts.headers.get(CONTENT_TYPE).map(HeaderValue::as_bytes);
    let is_form = content_type.is_some_and(|name| name.starts_with(b"application/x-www-form-urlencoded"));
    let in_body = form_urlencoded::parse(if is_form { &form } else { b"" });
    let parameters = form_urlencoded::parse(query).chain(in_body);
    let with: Vec<String> = parameters.map(|(name, value)| format!("{name}={value}")).collect();
    let tenants = parts.extensions.get().filter(|_| matches!(guard.permission, Permission::Tenant(_)));
    let mut entry = AuditEntry {
        who: parts.extensions.get().map(|caller: &Caller| caller.name.clone()).unwrap_or_default(),
        from: client_address(&parts),
        what: format!("{} {}", parts.method, parts.uri.path()),
        tenant: tenants.map(tenant::ResolvedTenants::names).unwrap_or_default(),
        with: with.join(" "),
        ..AuditEntry::default()
    };
    let response = next.run(Request::from_parts(parts, Body::from(form))).await;
    entry.status = response.status().as_u16();
    guard.authenticator.audit.record(entry).await;
    response
}

impl Guard {
    async fn authorize(&self, parts: &Parts) -> Result<Authorization, ApiError> {
        let (caller, user_tenant) = self.authenticator.authenticate(parts).await?;
        let grant = caller.check(self.permission);
        let grant = grant.inspect_err(|error| self.authenticator.record_denial(&caller, parts, error))?;
        if self.permission.is_administration() {
            reject_cross_site(&parts.method, &parts.headers)?;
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

/// Rejects cross-site requests that change something (CSRF): browsers add credentials to them automatically.
fn reject_cross_site(method: &Method, headers: &HeaderMap) -> Result<(), ApiError> {
    let site = headers.get("sec-fetch-site").map(|site| site.as_bytes());
    if method.is_safe() || matches!(site, None | Some(b"same-origin" | b"none")) {
        return Ok(());
    }
    Err(ApiError::forbidden("cross-site request rejected"))
}
