//! Authentication and authorization of HTTP requests.

pub(crate) mod audit;
pub(crate) mod authenticator;
mod basic_auth;
pub(crate) mod caller;
mod failure_limiter;
mod jwt;
pub(crate) mod listener;
pub(crate) mod networks;
mod oidc;
mod roles;
mod session;
pub(crate) mod sign_in;
pub(crate) mod signed_token;
pub(crate) mod tenant;
mod tls;
pub(crate) mod web_config;

use std::sync::Arc;

use axum::Router;
use axum::body::Body;
use axum::extract::Request;
use axum::http::header::{CONTENT_TYPE, WWW_AUTHENTICATE};
use axum::http::{HeaderMap, HeaderValue, Method};
use axum::middleware::{self, Next};
use axum::response::{IntoResponse as _, Response};
use saturn_proto::audit::AuditEntry;
use saturn_ring::AccessScope;

use crate::FORM_BYTES_MAX;
use crate::error::ApiError;
use authenticator::Authenticator;
use caller::{Authentication, Caller};
use crate::listener::client_address;



/// Whether the admin endpoints are enabled.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum AdminApi {
    Enabled,
    Disabled,
}

/// The permission that a group of endpoints requires.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Permission {
    /// No credentials: load balancers have none, and users who are signing in do not have theirs yet.
    Public,
    /// A scope for the tenant of the request.
    Tenant(AccessScope),
    /// A scope for all tenants.
    Cluster(AccessScope),
    /// Permission to change the cluster.
    Operate,
}

impl Permission {
    /// The required scope.
    fn scope(self) -> Option<AccessScope> {
        match self {
            Self::Public => None,
            Self::Tenant(scope) | Self::Cluster(scope) => Some(scope),
            Self::Operate => Some(AccessScope::Admin),
        }
    }

    /// Whether a revoked credential could do harm with this permission.
    fn is_administration(self) -> bool {
        matches!(self.scope(), Some(AccessScope::Admin | AccessScope::Rules))
    }
}

/// Authenticates and authorizes requests. Clones share the same state.
#[derive(Clone)]
pub(crate) struct AccessControl {
    pub(crate) admin: AdminApi,
    pub(crate) authenticator: Arc<Authenticator>,
}

impl AccessControl {
    /// The same routes, for callers who have the right.
    pub(crate) fn guard(&self, permission: Permission, routes: Router) -> Router {
        let access = self.clone();
        let check = async move |permission, request: Request, next: Next| {
            let redirect = sign_in::redirect(&access.authenticator, &request);
            // With this header, a browser would open its own password dialog instead of the web UI's sign-in
            // form.
            let is_script = request.headers().get("sec-fetch-dest").is_some_and(|dest| dest == "empty");
            match access.admitted(permission, request).await {
                Ok(request) if permission.is_administration() && !request.method().is_safe() => {
                    access.recorded(permission, request, next).await
                }
                Ok(request) => next.run(request).await,
                Err(error) => match redirect.filter(|_| error.is_unauthorized()) {
                    Some(page) => page.into_response(),
                    None => {
                        let mut response = error.into_response();
                        if is_script {
                            response.headers_mut().remove(WWW_AUTHENTICATE);
                        }
                        response
                    }
                },
            }
        };
        let check = Arc::new(check);
        routes.layer(middleware::from_fn(move |request: Request, next: Next| {
            let check = Arc::clone(&check);
            async move { check(permission, request, next).await }
        }))
    }

    /// The same routes, if the admin endpoints are on.
    pub(crate) fn if_enabled(&self, routes: Router) -> Router {
        match self.admin {
            AdminApi::Enabled => routes,
            AdminApi::Disabled => {
                routes.layer(middleware::from_fn(async |_: Request, _: Next| -> Response {
                    ApiError::admin_disabled().into_response()
                }))
            }
        }
    }

    /// The request with its caller and its tenants, if the caller may send it.
    async fn admitted(&self, permission: Permission, request: Request) -> Result<Request, ApiError> {
        if permission == Permission::Public {
            return Ok(request);
        }
        let (mut parts, body) = request.into_parts();
        let (caller, tenant) = self.authenticator.authenticate(&parts).await?;
        let grant = caller
            .check(permission)
            .inspect_err(|error| self.authenticator.record_denial(&caller, &parts, error))?;
        let state = &self.authenticator.state;
        if permission.is_administration() {
            reject_cross_site(&parts.method, &parts.headers)?;
            if caller.authentication == Authentication::Credential && state.cluster()?.is_cut_off() {
                return Err(ApiError::unavailable(
                    "this node has not heard from most of the cluster for over a minute, so it cannot know whether \
                     your credential is still valid: ask another node, or use the cluster secret",
                ));
            }
        }
        let names = tenant::requested_names(&mut parts, &grant, tenant).await;
        let names = names.inspect_err(|error| self.authenticator.record_denial(&caller, &parts, error))?;
        // Operators can still work with suspended tenants.
        let is_operator =
            caller.authentication == Authentication::Secret || permission.scope() == Some(AccessScope::Admin);
        parts.extensions.insert(tenant::resolve(&names, state, is_operator));
        parts.extensions.insert(caller);
        Ok(Request::from_parts(parts, body))
    }

    /// Serves a request that changes something, and records the outcome in the audit log.
    async fn recorded(&self, permission: Permission, request: Request, next: Next) -> Response {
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
        let tenants = parts.extensions.get().filter(|_| matches!(permission, Permission::Tenant(_)));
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
        self.authenticator.audit.record(entry).await;
        response
    }
}

/// Rejects cross-site requests that change something (CSRF): browsers add credentials to them automatically.
fn reject_cross_site(method: &Method, headers: &HeaderMap) -> Result<(), ApiError> {
    let site = headers.get("sec-fetch-site").map(|site| site.as_bytes());
    if method.is_safe() || matches!(site, None | Some(b"same-origin" | b"none")) {
        return Ok(());
    }
    Err(ApiError::forbidden("a page of another site asked for this"))
}
