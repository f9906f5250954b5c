//! Sign-in and sign-out endpoints for browsers.

use std::sync::Arc;

use axum::Router;
use axum::extract::{Query, Request, State};
use axum::http::header::{ACCEPT, CACHE_CONTROL, SET_COOKIE};
use axum::http::request::Parts;
use axum::http::{HeaderValue, Method};
use axum::response::{IntoResponse as _, Redirect, Response};
use axum::routing::get;
use saturn_proto::audit::AuditEntry;
use serde::Deserialize;

use super::authenticator::Authenticator;
use super::caller::Caller;
use super::oidc::{OidcProvider, SignInAttempt};
use super::roles::Principal;
use super::session::{ATTEMPT, SESSION, SessionUser};
use super::web_config::ActiveWebConfig;
use crate::auth::permission::Permission;
use crate::client::client_address;
use crate::error::ApiError;
use crate::response::{Warnings, success_of};

/// The routes of the sign-in flow, and `/-/whoami`.
pub(crate) fn routes(authenticator: Arc<Authenticator>) -> Router {
    Router::new()
        .route("/-/sign-in", get(begin))
        .route("/-/sign-in/callback", get(finish))
        .route("/-/sign-out", get(sign_out))
        .route("/-/whoami", get(whoami))
        .with_state(authenticator)
}

/// The redirect to the sign-in for a browser that requests a page, if sign-in is configured.
pub(crate) fn redirect(authenticator: &Authenticator, request: &Parts) -> Option<Redirect> {
    let accepts = request.headers.get(ACCEPT).and_then(|accept| accept.to_str().ok()).unwrap_or_default();
    let is_page = request.method == Method::GET && accepts.contains("text/html");
    let is_possible = is_page && authenticator.web.current().provider.is_some();
    is_possible.then(|| {
        let to = request.uri.path_and_query().map_or("/", |path| path.as_str());
        let to: String = form_urlencoded::byte_serialize(to.as_bytes()).collect();
        Redirect::to(&format!("/-/sign-in?to={to}"))
    })
}

fn configured(web: &ActiveWebConfig) -> Result<&OidcProvider, ApiError> {
    web.provider.as_ref().ok_or_else(|| {
        ApiError::not_found("sign-in is not configured: the web configuration has no sign_in section")
    })
}

/// Whether a link stays on this server. Browsers remove tabs and line breaks from links, and treat `\` as
/// `/`.
fn is_local_link(link: &str) -> bool {
    let rest = link.strip_prefix('/');
    rest.is_some_and(|rest| !rest.starts_with(['/', '\\']) && !rest.contains(char::is_control))
}

#[derive(Deserialize)]
struct BeginParams {
    to: Option<String>,
}

/// `GET /-/sign-in`: redirects to the provider.
async fn begin(
    State(authenticator): State<Arc<Authenticator>>,
    Query(params): Query<BeginParams>,
) -> Result<Response, ApiError> {
    let web = authenticator.web.current();
    let provider = configured(&web)?;
    let (url, attempt) = provider.begin().map_err(|error| ApiError::unavailable(error.to_string()))?;
    let to = params.to.filter(|to| is_local_link(to)).unwrap_or_else(|| "/".to_owned());
    let cookie = ATTEMPT.set((attempt, to), &authenticator.cookie_keys()?, provider.is_secure());
    Ok(([(SET_COOKIE, cookie)], Redirect::to(url.as_str())).into_response())
}

#[derive(Deserialize)]
struct FinishParams {
    code: Option<String>,
    state: Option<String>,
    error: Option<String>,
    error_description: Option<String>,
}

/// `GET /-/sign-in/callback`: completes the sign-in when the browser returns from the provider.
async fn finish(
    State(authenticator): State<Arc<Authenticator>>,
    Query(params): Query<FinishParams>,
    request: Request,
) -> Result<Response, ApiError> {
    let (parts, _) = request.into_parts();
    let web = authenticator.web.current();
    let provider = configured(&web)?;
    let denied = |reason: String| ApiError::forbidden(format!("{reason}; start again at /-/sign-in"));
    if let Some(error) = params.error {
        let reason = params.error_description.unwrap_or_default();
        return Err(denied(format!("the provider rejected the sign-in: {error} {reason}")));
    }
    let keys = authenticator.cookie_keys()?;
    let begun: Option<(SignInAttempt, String)> = ATTEMPT.read(&parts.headers, &keys);
    let begun = begun.filter(|(attempt, _)| params.state.as_ref() == Some(&attempt.state));
    let (Some((attempt, to)), Some(code)) = (begun, params.code) else {
        return Err(denied("sign-in was started in another browser or more than 10 minutes ago".to_owned()));
    };
    let issuer = provider.issuer.name();
    let has_role = |subject: &str| !web.roles.grants([Principal::subject(issuer, subject)]).is_empty();
    let user = provider.finish(attempt, code, has_role).await.map_err(|error| denied(error.to_string()))?;
    let has_role = !web.roles.grants(user.principals(issuer, &web.roles)).is_empty();
    authenticator.audit.record_in_background(AuditEntry {
        who: format!("person {}", user.name),
        from: client_address(&parts),
        what: if has_role { "signed in" } else { "signed in without a role" }.to_owned(),
        with: format!("groups={}", user.groups.join(",")),
        ..AuditEntry::default()
    });
    if !has_role {
        return Err(no_role(&user));
    }
    let mut response = Redirect::to(&to).into_response();
    let is_secure = provider.is_secure();
    response
        .headers_mut()
        .append(SET_COOKIE, SESSION.set(user.compact(issuer, &web.roles), &keys, is_secure));
    response.headers_mut().append(SET_COOKIE, ATTEMPT.clear(is_secure));
    Ok(response)
}

fn no_role(user: &SessionUser) -> ApiError {
    let groups = if user.groups.is_empty() {
        "none reported by the provider".to_owned()
    } else {
        user.groups.join(", ")
    };
    ApiError::forbidden(format!(
        "user {} has no role (groups: {groups}): ask an administrator to add one to the roles section of \
         the web configuration (err-saturn-no-role)",
        user.name
    ))
}

/// `GET /-/whoami`: the caller's permissions, so that the web UI shows only the actions that are allowed.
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
    let identity = serde_json::json!({
        "name": caller.as_ref().map(|caller| &caller.name),
        // The tenants of each scope; null means all tenants.
        "scopes": caller.as_ref().map(Caller::scopes).unwrap_or_default(),
        "operates": caller.as_ref().is_some_and(|caller| caller.check(Permission::Operate).is_ok()),
        "defaultTenant": authenticator.state.serving().ok().and_then(|serving| serving.coordinator.tenants().default_tenant.clone()),
        "hasRegions": caller.is_some() && authenticator.state.serving().is_ok_and(|serving| !serving.coordinator.tenants().regions.is_empty()),
        "canSignIn": authenticator.web.current().provider.is_some(),
        "version": env!("CARGO_PKG_VERSION"),
    });
    let mut response = success_of(&identity, &Warnings::default());
    response.headers_mut().insert(CACHE_CONTROL, HeaderValue::from_static("no-store"));
    Ok(response)
}

/// `GET /-/sign-out`: removes the session cookie.
async fn sign_out(State(authenticator): State<Arc<Authenticator>>) -> Result<Response, ApiError> {
    let web = authenticator.web.current();
    let cookie = SESSION.clear(configured(&web)?.is_secure());
    Ok(([(SET_COOKIE, cookie)], "You are signed out.\n").into_response())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_sign_in_never_redirects_to_another_site() {
        assert!(is_local_link("/") && is_local_link("/api/v1/query?query=up//x"));
        for other in ["", "https://evil.example", "//evil.example", "/\\evil.example", "/\t/evil.example"] {
            assert!(!is_local_link(other), "{other}");
        }
    }
}
