//! Authentication and authorization of HTTP requests.

pub(crate) mod audit;
pub(crate) mod caller;
pub(crate) mod credentials;
pub(crate) mod door;
mod failures;
mod issuers;
pub(crate) mod networks;
mod provider;
mod roles;
pub(crate) mod sealed;
mod session;
pub(crate) mod sign_in;
pub(crate) mod tenant;
mod tls;
mod users;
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
use saturn_ring::Scope;

use crate::api::FORM_BYTES_MAX;
use crate::api::error::ApiError;
use caller::{Caller, Proof};
use credentials::Credentials;
use door::client_of;

/// Whether the admin endpoints are enabled.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum AdminApi {
    Enabled,
    Disabled,
}

/// The permission that a group of endpoints requires.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Right {
    /// No credentials: load balancers have none, and users who are signing in do not have theirs yet.
    Nothing,
    /// A scope for the tenant of the request.
    Tenant(Scope),
    /// A scope for all tenants.
    Cluster(Scope),
    /// Permission to change the cluster.
    Operate,
}

impl Right {
    /// The required scope.
    fn scope(self) -> Option<Scope> {
        match self {
            Self::Nothing => None,
            Self::Tenant(scope) | Self::Cluster(scope) => Some(scope),
            Self::Operate => Some(Scope::Admin),
        }
    }

    /// Whether a revoked credential could do harm with this permission.
    fn is_administration(self) -> bool {
        matches!(self.scope(), Some(Scope::Admin | Scope::Rules))
    }
}

/// Authenticates and authorizes requests. Clones share the same state.
#[derive(Clone)]
pub(crate) struct Access {
    pub(crate) admin: AdminApi,
    pub(crate) credentials: Arc<Credentials>,
}

impl Access {
    /// The same routes, for callers who have the right.
    pub(crate) fn guard(&self, right: Right, routes: Router) -> Router {
        let access = self.clone();
        let check = async move |right, request: Request, next: Next| {
            let invitation = sign_in::invitation(&access.credentials, &request);
            // With this header, a browser would open its own password dialog instead of the web UI's sign-in
            // form.
            let is_script = request.headers().get("sec-fetch-dest").is_some_and(|dest| dest == "empty");
            match access.admitted(right, request).await {
                Ok(request) if right.is_administration() && !request.method().is_safe() => {
                    access.recorded(right, request, next).await
                }
                Ok(request) => next.run(request).await,
                Err(error) => match invitation.filter(|_| error.is_unauthorized()) {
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
            async move { check(right, request, next).await }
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
    async fn admitted(&self, right: Right, request: Request) -> Result<Request, ApiError> {
        if right == Right::Nothing {
            return Ok(request);
        }
        let (mut parts, body) = request.into_parts();
        let (caller, tenant) = self.credentials.identify(&parts).await?;
        let grant =
            caller.check(right).inspect_err(|error| self.credentials.note_refusal(&caller, &parts, error))?;
        let now = &self.credentials.now;
        if right.is_administration() {
            check_site(&parts.method, &parts.headers)?;
            if caller.proof == Proof::Credential && now.cluster()?.is_cut_off() {
                return Err(ApiError::unavailable(
                    "this node has not heard from most of the cluster for over a minute, so it cannot know whether \
                     your credential is still valid: ask another node, or use the cluster secret",
                ));
            }
        }
        let names = tenant::named(&mut parts, &grant, tenant).await;
        let names = names.inspect_err(|error| self.credentials.note_refusal(&caller, &parts, error))?;
        // Operators can still work with suspended tenants.
        let is_operator = caller.proof == Proof::Secret || right.scope() == Some(Scope::Admin);
        parts.extensions.insert(tenant::found(&names, now, is_operator));
        parts.extensions.insert(caller);
        Ok(Request::from_parts(parts, body))
    }

    /// Serves a request that changes something, and records the outcome in the audit log.
    async fn recorded(&self, right: Right, request: Request, next: Next) -> Response {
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
        let tenants = parts.extensions.get().filter(|_| matches!(right, Right::Tenant(_)));
        let mut entry = AuditEntry {
            who: parts.extensions.get().map(|caller: &Caller| caller.name.clone()).unwrap_or_default(),
            from: client_of(&parts),
            what: format!("{} {}", parts.method, parts.uri.path()),
            tenant: tenants.map(tenant::Found::names).unwrap_or_default(),
            with: with.join(" "),
            ..AuditEntry::default()
        };
        let answer = next.run(Request::from_parts(parts, Body::from(form))).await;
        entry.status = answer.status().as_u16();
        self.credentials.audit.record(entry).await;
        answer
    }
}

/// Rejects cross-site requests that change something (CSRF): browsers add credentials to them automatically.
fn check_site(method: &Method, headers: &HeaderMap) -> Result<(), ApiError> {
    let site = headers.get("sec-fetch-site").map(|site| site.as_bytes());
    if method.is_safe() || matches!(site, None | Some(b"same-origin" | b"none")) {
        return Ok(());
    }
    Err(ApiError::forbidden("a page of another site asked for this"))
}
