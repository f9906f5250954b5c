//! Sessions of `saturnctl`.
//!
//! `saturnctl login` sends a browser through the normal sign-in. The node then redirects it to `saturnctl` on the loopback
//! address, with a code. As in OAuth's PKCE, only the process that began the login can exchange the code for a token.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use axum::body::Bytes;
use axum::extract::{DefaultBodyLimit, Query, State};
use axum::http::{HeaderMap, StatusCode};
use axum::response::{Redirect, Response};
use base64::prelude::{BASE64_URL_SAFE_NO_PAD, Engine as _};
use saturn_cluster::clock;
use saturn_proto::report::LoginReport;
use serde::Deserialize;
use sha2::{Digest as _, Sha256};

use super::authenticator::Authenticator;
use super::session::{COMMAND_LINE_PREFIX, SESSION, SessionUser};
use super::signed_token::{sign_token, verify_token};
use crate::endpoint::Endpoint;
use crate::error::ApiError;
use crate::parameters::{count, text};
use crate::response::{Warnings, success_of};
use crate::routes::Routes;

const CODE_PURPOSE: &str = "saturnctl code";
/// Long enough to copy the link from a browser on another host.
const CODE_LIFETIME: Duration = Duration::from_secs(300);
/// A code holds the content of a session cookie.
const FORM_BYTES_MAX: usize = 64 << 10;

pub(crate) fn routes() -> Routes<Arc<Authenticator>> {
    let code =
        Endpoint::get("/-/sign-in/cli", "Redirects a signed-in browser to `saturnctl login`, with a code.")
            .parameters(&[
                count("port", "The loopback port of `saturnctl`.").required(),
                text("challenge", "The SHA-256 of its verifier, in Base64.").required(),
            ])
            .returns_status(StatusCode::SEE_OTHER);
    let token = Endpoint::post("/-/sign-in/token", "Exchanges the code of `saturnctl login` for a token.")
        .parameters(&[
            text("code", "The code from the redirect.").required(),
            text("verifier", "The secret from which the challenge was made.").required(),
        ])
        .returns::<LoginReport>();

    let routes = Routes::new().route(issue_code, code).route(exchange_code, token);
    routes.layered(|router| router.layer(DefaultBodyLimit::max(FORM_BYTES_MAX)))
}

fn no_session() -> ApiError {
    ApiError::forbidden("the sign-in has expired or belongs to another login: run `saturnctl login` again")
}

#[derive(Deserialize)]
struct CodeParams {
    /// The port of `saturnctl`.
    port: u16,
    /// The SHA-256 of its verifier, in Base64.
    challenge: String,
}

/// `GET /-/sign-in/cli`: redirects a browser that has a session to `saturnctl`.
async fn issue_code(
    State(authenticator): State<Arc<Authenticator>>,
    Query(CodeParams { port, challenge }): Query<CodeParams>,
    headers: HeaderMap,
) -> Result<Redirect, ApiError> {
    let keys = authenticator.cookie_keys()?;
    let user = authenticator.valid_session(&authenticator.web.current(), SESSION.read(&headers, &keys));
    let code = sign_token(CODE_PURPOSE, (user.ok_or_else(no_session)?, challenge), CODE_LIFETIME, &keys);
    Ok(Redirect::to(&format!("http://127.0.0.1:{port}/?code={code}")))
}

/// `POST /-/sign-in/token`: exchanges a `code` and its `verifier` for a token, which ends with the browser's session.
async fn exchange_code(
    State(authenticator): State<Arc<Authenticator>>,
    body: Bytes,
) -> Result<Response, ApiError> {
    let form: HashMap<_, _> = form_urlencoded::parse(&body).collect();
    let field = |name: &str| form.get(name).map_or("", |value| &**value);
    let keys = authenticator.cookie_keys()?;
    let web = authenticator.web.current();
    let expected = BASE64_URL_SAFE_NO_PAD.encode(Sha256::digest(field("verifier")));
    let signed: Option<(SessionUser, String)> = verify_token(CODE_PURPOSE, field("code"), &keys);
    let user = signed.filter(|(_, challenge)| *challenge == expected).map(|(user, _)| user);
    let (user, provider) =
        authenticator.valid_session(&web, user).zip(web.provider.as_ref()).ok_or_else(no_session)?;

    let lifetime = user.time_left(provider.session_lifetime());
    let login = LoginReport {
        token: format!("{COMMAND_LINE_PREFIX}{}", sign_token(COMMAND_LINE_PREFIX, &user, lifetime, &keys)),
        name: user.name,
        expires: (clock::unix_ms() / 1000).saturating_add_unsigned(lifetime.as_secs()),
    };
    Ok(success_of(&login, &Warnings::default()))
}
