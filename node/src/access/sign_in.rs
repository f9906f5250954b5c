//! Sign-in and sign-out endpoints for browsers.

use std::sync::Arc;

use axum::Router;
use axum::extract::{Query, Request, State};
use axum::http::header::{ACCEPT, CACHE_CONTROL, SET_COOKIE};
use axum::http::{HeaderValue, Method};
use axum::response::{IntoResponse as _, Redirect, Response};
use axum::routing::get;
use saturn_proto::audit::AuditEntry;
use serde::Deserialize;

use super::Right;
use super::caller::Caller;
use super::credentials::Credentials;
use super::door::client_of;
use super::provider::{Attempt, Provider};
use super::session::{ATTEMPT, Person, SESSION};
use super::web_config::Web;
use crate::api::answer::{Warnings, success_of};
use crate::api::error::ApiError;

/// The routes of the sign-in flow, and `/-/whoami`.
pub(crate) fn routes(credentials: Arc<Credentials>) -> Router {
    Router::new()
        .route("/-/sign-in", get(begin))
        .route("/-/sign-in/callback", get(finish))
        .route("/-/sign-out", get(sign_out))
        .route("/-/whoami", get(whoami))
        .with_state(credentials)
}

/// The redirect to the sign-in for a browser that requests a page, if sign-in is configured.
pub(super) fn invitation(credentials: &Credentials, request: &Request) -> Option<Redirect> {
    let accepts = request.headers().get(ACCEPT).and_then(|accept| accept.to_str().ok()).unwrap_or_default();
    let is_page = request.method() == Method::GET && accepts.contains("text/html");
    let is_possible = is_page && credentials.web.now().provider.is_some();
    is_possible.then(|| {
        let to = request.uri().path_and_query().map_or("/", |path| path.as_str());
        let to: String = form_urlencoded::byte_serialize(to.as_bytes()).collect();
        Redirect::to(&format!("/-/sign-in?to={to}"))
    })
}

fn configured(web: &Web) -> Result<&Provider, ApiError> {
    web.provider.as_ref().ok_or_else(|| {
        ApiError::not_found("people cannot sign in here: the web configuration has no section sign_in")
    })
}

/// Whether a link stays on this server. Browsers remove tabs and line breaks from links, and treat `\` as
/// `/`.
fn is_own_page(link: &str) -> bool {
    let rest = link.strip_prefix('/');
    rest.is_some_and(|rest| !rest.starts_with(['/', '\\']) && !rest.contains(char::is_control))
}

#[derive(Deserialize)]
struct BeginParams {
    to: Option<String>,
}

/// `GET /-/sign-in`: redirects to the provider.
async fn begin(
    State(credentials): State<Arc<Credentials>>,
    Query(params): Query<BeginParams>,
) -> Result<Response, ApiError> {
    let web = credentials.web.now();
    let provider = configured(&web)?;
    let (url, attempt) = provider.begin().map_err(ApiError::unavailable)?;
    let to = params.to.filter(|to| is_own_page(to)).unwrap_or_else(|| "/".to_owned());
    let cookie = ATTEMPT.keep((attempt, to), &credentials.cookie_keys()?, provider.is_secure());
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
    State(credentials): State<Arc<Credentials>>,
    Query(params): Query<FinishParams>,
    request: Request,
) -> Result<Response, ApiError> {
    let (parts, _) = request.into_parts();
    let web = credentials.web.now();
    let provider = configured(&web)?;
    let refused = |why: String| ApiError::forbidden(format!("{why}; begin again at /-/sign-in"));
    if let Some(error) = params.error {
        let why = params.error_description.unwrap_or_default();
        return Err(refused(format!("the provider refused the sign-in: {error} {why}")));
    }
    let keys = credentials.cookie_keys()?;
    let begun: Option<(Attempt, String)> = ATTEMPT.unseal(&parts.headers, &keys);
    let begun = begun.filter(|(attempt, _)| params.state.as_ref() == Some(&attempt.state));
    let (Some((attempt, to)), Some(code)) = (begun, params.code) else {
        return Err(refused(
            "this browser did not begin this sign-in, or took longer than 10 minutes".to_owned(),
        ));
    };
    let person = provider.finish(attempt, code).await.map_err(refused)?;
    let is_welcome = !web.roles.of(person.names()).is_empty();
    credentials.audit.note(AuditEntry {
        who: format!("person {}", person.name),
        from: client_of(&parts),
        what: if is_welcome { "signed in" } else { "signed in without a role" }.to_owned(),
        with: format!("groups={}", person.groups.join(",")),
        ..AuditEntry::default()
    });
    if !is_welcome {
        return Err(no_role(&person));
    }
    let mut answer = Redirect::to(&to).into_response();
    let is_secure = provider.is_secure();
    answer.headers_mut().append(SET_COOKIE, SESSION.keep(person, &keys, is_secure));
    answer.headers_mut().append(SET_COOKIE, ATTEMPT.forget(is_secure));
    Ok(answer)
}

fn no_role(person: &Person) -> ApiError {
    let groups = if person.groups.is_empty() {
        "the provider names none".to_owned()
    } else {
        person.groups.join(", ")
    };
    ApiError::forbidden(format!(
        "you are {}, but none of your groups has a role here ({groups}): ask whoever operates Saturn to add one to the \
         section roles of the web configuration",
        person.name
    ))
}

/// `GET /-/whoami`: the caller's permissions, so that the web UI shows only the actions that are allowed.
async fn whoami(State(credentials): State<Arc<Credentials>>, request: Request) -> Result<Response, ApiError> {
    let (parts, _) = request.into_parts();
    let caller = match credentials.identify(&parts).await {
        Ok((caller, _)) => Some(caller),
        Err(error) if error.is_unauthorized() => None,
        Err(error) => return Err(error),
    };
    let answer = serde_json::json!({
        "name": caller.as_ref().map(|caller| &caller.name),
        // The tenants of each scope; null means all tenants.
        "scopes": caller.as_ref().map(Caller::scopes).unwrap_or_default(),
        "operates": caller.as_ref().is_some_and(|caller| caller.check(Right::Operate).is_ok()),
        "defaultTenant": credentials.now.serving().ok().and_then(|serving| serving.coordinator.tenants().unnamed.clone()),
        "canSignIn": credentials.web.now().provider.is_some(),
        "version": env!("CARGO_PKG_VERSION"),
    });
    let mut response = success_of(&answer, &Warnings::default());
    response.headers_mut().insert(CACHE_CONTROL, HeaderValue::from_static("no-store"));
    Ok(response)
}

/// `GET /-/sign-out`: removes the session cookie.
async fn sign_out(State(credentials): State<Arc<Credentials>>) -> Result<Response, ApiError> {
    let web = credentials.web.now();
    let cookie = SESSION.forget(configured(&web)?.is_secure());
    Ok(([(SET_COOKIE, cookie)], "You are signed out.\n").into_response())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_sign_in_leads_to_no_other_site() {
        assert!(is_own_page("/") && is_own_page("/api/v1/query?query=up//x"));
        for other in ["", "https://evil.example", "//evil.example", "/\\evil.example", "/\t/evil.example"] {
            assert!(!is_own_page(other), "{other}");
        }
    }
}
