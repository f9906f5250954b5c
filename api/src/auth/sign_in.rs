//! Sign-in and sign-out endpoints for browsers.

use std::sync::Arc;

use axum::extract::{Query, Request, State};
use axum::http::header::{ACCEPT, SET_COOKIE};
use axum::http::request::Parts;
use axum::http::{HeaderMap, HeaderValue, Method, StatusCode};
use axum::response::{AppendHeaders, IntoResponse as _, Redirect, Response};
use saturn_proto::audit::AuditEntry;
use serde::Deserialize;

use super::authenticator::Authenticator;
use super::oidc::{OidcProvider, Prompt, SignInAttempt};
use super::session::{Cookie, RENEWAL, SESSION, SIGNED_OUT, SessionUser};
use super::signed_token::SigningKeys;
use super::web_config::ActiveWebConfig;
use crate::client::client_address;
use crate::endpoint::{Endpoint, TEXT};
use crate::error::ApiError;
use crate::parameters::{flag, text};
use crate::routes::Routes;

/// A longer link to return to would not fit into a cookie.
const LINK_BYTES_MAX: usize = 2500;

/// The routes of the sign-in flow.
pub(crate) fn routes() -> Routes<Arc<Authenticator>> {
    let begin_endpoint = Endpoint::get("/-/sign-in", "Redirects a browser to the single sign-on provider.")
        .parameters(&[
            text("to", "The local link to return to."),
            flag("renew", "Returns without a prompt if the provider's session has ended."),
        ])
        .returns_status(StatusCode::SEE_OTHER);
    let finish_endpoint =
        Endpoint::get("/-/sign-in/callback", "Completes the sign-in, and sets the session cookie.")
            .parameters(&[
                text("code", "The provider's authorization code."),
                text("state", "Identifies the sign-in."),
                text("error", "The provider's error code."),
                text("error_description", "The provider's error message."),
            ])
            .returns_status(StatusCode::SEE_OTHER);

    Routes::new()
        .route(begin, begin_endpoint)
        .route(finish, finish_endpoint)
        .route(sign_out, Endpoint::get("/-/sign-out", "Removes the session cookie.").returns_media(TEXT))
}

/// The redirect to the sign-in for a browser that requests a page, if sign-in is configured.
pub(crate) fn redirect(authenticator: &Authenticator, request: &Parts) -> Option<Redirect> {
    let accepts = request.headers.get(ACCEPT).and_then(|accept| accept.to_str().ok()).unwrap_or_default();
    let is_page = request.method == Method::GET && accepts.contains("text/html");
    let web = authenticator.web.current();
    let provider = web.provider.as_ref().filter(|_| is_page)?;

    let to = request.uri.path_and_query().map_or("/", |path| path.as_str());
    let to: String = form_urlencoded::byte_serialize(to.as_bytes()).collect();
    Some(Redirect::to(&format!("{}/-/sign-in?to={to}", provider.path_prefix)))
}

/// A redirect that sets cookies.
fn redirect_with(link: &str, cookies: impl IntoIterator<Item = HeaderValue>) -> Response {
    let mut response = Redirect::to(link).into_response();
    for cookie in cookies {
        response.headers_mut().append(SET_COOKIE, cookie);
    }
    response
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
    /// The link to return to, without the path prefix.
    to: Option<String>,
    #[serde(default)]
    renew: bool,
}

/// `GET /-/sign-in`: redirects to the provider.
async fn begin(
    State(authenticator): State<Arc<Authenticator>>,
    Query(params): Query<BeginParams>,
    headers: HeaderMap,
) -> Result<Response, ApiError> {
    let web = authenticator.web.current();
    let provider = configured(&web)?;
    let prefix = &provider.path_prefix;
    let to = params.to.filter(|to| is_local_link(to) && to.len() <= LINK_BYTES_MAX);
    let to = format!("{prefix}{}", to.as_deref().unwrap_or("/"));
    let is_secure = provider.is_secure();

    let keys = authenticator.cookie_keys()?;
    let prompt = match SIGNED_OUT.read::<bool>(&headers, &keys) {
        _ if params.renew => Prompt::None,
        Some(_) if provider.needs_login_after_sign_out() => Prompt::Login,
        _ => Prompt::Default,
    };

    // A renewal is tried only once, so that a failing one cannot loop.
    let mut cookies = vec![RENEWAL.clear(is_secure)];
    let (url, attempt) = match provider.begin(prompt) {
        Ok(begun) => begun,
        Err(_) if params.renew => return Ok(redirect_with(&to, cookies)),
        Err(error) => return Err(ApiError::unavailable(error.to_string())),
    };

    cookies.extend(Cookie::of_excess_attempts(&headers, prefix).iter().map(|cookie| cookie.clear(is_secure)));
    cookies.push(Cookie::of_attempt(&attempt.state, prefix).set((&attempt, &to), &keys, is_secure));
    Ok(redirect_with(url.as_str(), cookies))
}

/// Returns the sign-in that this browser has begun with `state`, and the link to return to.
fn find_attempt(
    state: &str,
    headers: &HeaderMap,
    keys: &SigningKeys,
    path_prefix: &str,
) -> Option<(SignInAttempt, String)> {
    let begun: Option<(SignInAttempt, String)> = Cookie::of_attempt(state, path_prefix).read(headers, keys);
    begun.filter(|(attempt, _)| attempt.state == state)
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
    let prefix = &provider.path_prefix;
    let issuer = provider.issuer.name();
    let is_secure = provider.is_secure();
    let keys = authenticator.cookie_keys()?;
    let denied = |reason: String| ApiError::forbidden(format!("{reason}; start again at {prefix}/-/sign-in"));

    let state = params.state.unwrap_or_default();
    let begun = find_attempt(&state, &parts.headers, &keys, prefix);
    let mut cookies = vec![Cookie::of_attempt(&state, prefix).clear(is_secure)];
    if let Some(error) = params.error {
        // The provider's own session has ended. The page offers to sign in.
        if let Some((_, to)) = begun.filter(|(attempt, _)| attempt.is_renewal) {
            return Ok(redirect_with(&to, cookies));
        }
        let reason = params.error_description.unwrap_or_default();
        return Err(denied(format!("the provider rejected the sign-in: {error} {reason}")));
    }
    let (Some((attempt, to)), Some(code)) = (begun, params.code) else {
        // Another tab may have signed in meanwhile.
        if authenticator.valid_session(&web, SESSION.read(&parts.headers, &keys)).is_some() {
            return Ok(redirect_with(&format!("{prefix}/"), cookies));
        }
        return Err(denied("sign-in was started in another browser or more than 10 minutes ago".to_owned()));
    };

    let has_role = |principal| !web.roles.grants([principal]).is_empty();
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

    if provider.needs_login_after_sign_out() {
        cookies.push(SIGNED_OUT.clear(is_secure));
    }
    cookies.push(SESSION.with_lifetime(provider.session_lifetime()).set(
        user.compact(issuer, &web.roles),
        &keys,
        is_secure,
    ));
    cookies.push(RENEWAL.set(true, &keys, is_secure));
    Ok(redirect_with(&to, cookies))
}

fn no_role(user: &SessionUser) -> ApiError {
    let groups = if user.groups.is_empty() {
        "none reported by the provider".to_owned()
    } else {
        user.groups.join(", ")
    };
    let email = user.email.as_deref().unwrap_or("none verified by the provider");
    ApiError::forbidden(format!(
        "user {} has no role (groups: {groups}; subject: {}; email: {email}): ask an administrator to add one to the roles section of \
         the web configuration (err-saturn-no-role)",
        user.name, user.sub
    ))
}

/// `GET /-/sign-out`: removes the session cookie, and stops its renewal.
async fn sign_out(State(authenticator): State<Arc<Authenticator>>) -> Result<Response, ApiError> {
    let web = authenticator.web.current();
    let provider = configured(&web)?;
    let is_secure = provider.is_secure();
    let mut cookies = Vec::from([SESSION, RENEWAL].map(|cookie| (SET_COOKIE, cookie.clear(is_secure))));
    if provider.needs_login_after_sign_out() {
        cookies.push((SET_COOKIE, SIGNED_OUT.set(true, &authenticator.cookie_keys()?, is_secure)));
    }
    Ok((AppendHeaders(cookies), "You are signed out.\n").into_response())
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
