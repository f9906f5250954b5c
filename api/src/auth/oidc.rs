//! OpenID Connect client for signing users in to the web UI.

use std::path::PathBuf;
use std::time::Duration;

use oauth2::basic::{
    BasicErrorResponse, BasicRevocationErrorResponse, BasicTokenIntrospectionResponse, BasicTokenType,
};
use oauth2::url::Url;
use oauth2::{
    AccessToken, AuthUrl, AuthorizationCode, ClientId, ClientSecret, CsrfToken, EndpointNotSet, EndpointSet,
    HttpRequest, HttpResponse, PkceCodeChallenge, PkceCodeVerifier, RedirectUrl, RefreshToken, Scope,
    StandardRevocableToken, TokenResponse, TokenUrl,
};
use saturn_ring::SESSION_LIFETIME_MS_MAX;
use serde::{Deserialize, Deserializer, Serialize};

use super::jwt::{self, Claims, Endpoints, Issuer, IssuerSettings, check_url};
use super::roles::Principal;
use super::session::{SESSION_LIFETIME, SessionUser};
use crate::auth::jwt::ProviderError;
use crate::config_error::SettingError;

/// The section `sign_in` of the web configuration.
#[derive(Clone, Debug, Deserialize, PartialEq)]
#[serde(deny_unknown_fields)]
pub(crate) struct SignInSettings {
    issuer: String,
    client_id: String,
    #[serde(default)]
    pub(crate) client_secret_file: Option<PathBuf>,
    /// The external URL of Saturn.
    url: String,
    /// The scopes to request besides `openid`.
    #[serde(default = "default_scopes")]
    scopes: Vec<String>,
    #[serde(default = "jwt::default_claim")]
    groups_claim: String,
    /// The CAs to trust instead of the system's.
    #[serde(default)]
    pub(crate) ca_file: Option<PathBuf>,
    #[serde(default = "default_lifetime", deserialize_with = "duration")]
    session_lifetime: Duration,
    /// Whether the provider must authenticate a user again who has signed out.
    #[serde(default)]
    login_after_sign_out: bool,
}

fn default_lifetime() -> Duration {
    SESSION_LIFETIME
}

fn duration<'de, D: Deserializer<'de>>(from: D) -> Result<Duration, D::Error> {
    let ms = saturn_promql::parse_duration(&String::deserialize(from)?).map_err(serde::de::Error::custom)?;
    Ok(Duration::from_millis(ms.unsigned_abs()))
}

/// How the provider is to interact with the user.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Prompt {
    /// As it sees fit.
    Default,
    /// Not at all: it returns an error instead. This renews a session.
    None,
    /// It authenticates the user even if it has a session.
    Login,
}

/// With these scopes, users are shown by name or email address instead of by an opaque id.
fn default_scopes() -> Vec<String> {
    ["email", "profile"].map(str::to_owned).into()
}

/// The OpenID Connect provider of the web configuration.
pub(crate) struct OidcProvider {
    settings: SignInSettings,
    secret: Option<String>,
    /// The path of the external URL, which a proxy strips. It has no trailing slash.
    pub(crate) path_prefix: String,
    pub(crate) issuer: Issuer,
}

/// The values of a sign-in that must match when the browser returns from the provider.
#[derive(Serialize, Deserialize)]
pub(crate) struct SignInAttempt {
    pub(crate) state: String,
    nonce: String,
    verifier: String,
    /// Whether it renews a session without the user.
    pub(crate) is_renewal: bool,
}

/// The fields of the token response that Saturn uses. Providers differ in the types of the others.
#[derive(Debug, Serialize, Deserialize)]
struct Tokens {
    access_token: AccessToken,
    id_token: String,
}

impl TokenResponse for Tokens {
    type TokenType = BasicTokenType;

    fn access_token(&self) -> &AccessToken {
        &self.access_token
    }

    fn token_type(&self) -> &BasicTokenType {
        &BasicTokenType::Bearer
    }

    fn expires_in(&self) -> Option<Duration> {
        None
    }

    fn refresh_token(&self) -> Option<&RefreshToken> {
        None
    }

    fn scopes(&self) -> Option<&Vec<Scope>> {
        None
    }
}

type Client = oauth2::Client<
    BasicErrorResponse,
    Tokens,
    BasicTokenIntrospectionResponse,
    StandardRevocableToken,
    BasicRevocationErrorResponse,
    EndpointSet,
    EndpointNotSet,
    EndpointNotSet,
    EndpointNotSet,
    EndpointSet,
>;

impl OidcProvider {
    /// Creates a provider. `secret` and `ca` are the contents of `client_secret_file` and `ca_file`.
    pub(crate) fn new(
        settings: SignInSettings,
        secret: Option<&[u8]>,
        ca: Option<&[u8]>,
    ) -> Result<Self, SettingError> {
        check_url(&settings.url)?;
        let lifetimes = Duration::from_secs(60)..=Duration::from_millis(SESSION_LIFETIME_MS_MAX);
        if !lifetimes.contains(&settings.session_lifetime) {
            return Err(SettingError::InvalidSessionLifetime);
        }

        let secret = secret.map(|secret| String::from_utf8_lossy(secret).trim().to_owned());
        let issuer = IssuerSettings {
            issuer: settings.issuer.clone(),
            audience: settings.client_id.clone(),
            keys_file: None,
            keys_url: None,
            ca_file: settings.ca_file.clone(),
            groups_claim: settings.groups_claim.clone(),
        };
        let path = Url::parse(&settings.url).map(|url| url.path().trim_end_matches('/').to_owned());
        Ok(Self {
            issuer: Issuer::new(issuer, None, ca)?,
            settings,
            secret,
            path_prefix: path.unwrap_or_default(),
        })
    }

    /// Whether browsers connect with TLS.
    pub(crate) fn is_secure(&self) -> bool {
        self.settings.url.starts_with("https:")
    }

    /// The external URL of Saturn, without a trailing slash.
    pub(crate) fn url(&self) -> &str {
        self.settings.url.trim_end_matches('/')
    }

    pub(crate) fn session_lifetime(&self) -> Duration {
        self.settings.session_lifetime
    }

    pub(crate) fn needs_login_after_sign_out(&self) -> bool {
        self.settings.login_after_sign_out
    }

    fn endpoints(&self) -> Result<Endpoints, ProviderError> {
        self.issuer.endpoints().ok_or(ProviderError::NotDiscovered)
    }

    fn client(&self, endpoints: &Endpoints) -> Result<Client, ProviderError> {
        let checked = |url: &Option<String>, name| {
            let url = url.clone().ok_or(ProviderError::NoEndpoint(name))?;
            check_url(&url)?;
            Ok::<_, ProviderError>(url)
        };
        let callback = format!("{}/-/sign-in/callback", self.url());
        let mut client = oauth2::Client::new(ClientId::new(self.settings.client_id.clone()));
        if let Some(secret) = &self.secret {
            client = client.set_client_secret(ClientSecret::new(secret.clone()));
        }
        Ok(client
            .set_auth_uri(AuthUrl::new(checked(
                &endpoints.authorization_endpoint,
                "authorization_endpoint",
            )?)?)
            .set_token_uri(TokenUrl::new(checked(&endpoints.token_endpoint, "token_endpoint")?)?)
            .set_redirect_uri(RedirectUrl::new(callback)?))
    }

    /// Starts a sign-in. Returns the provider's URL for the browser.
    pub(crate) fn begin(&self, prompt: Prompt) -> Result<(Url, SignInAttempt), ProviderError> {
        let client = self.client(&self.endpoints()?)?;
        let (challenge, verifier) = PkceCodeChallenge::new_random_sha256();
        let nonce = CsrfToken::new_random().into_secret();
        let scopes = std::iter::once("openid".to_owned()).chain(self.settings.scopes.iter().cloned());
        let mut request = client
            .authorize_url(CsrfToken::new_random)
            .add_scopes(scopes.map(Scope::new))
            .add_extra_param("nonce", &nonce)
            .set_pkce_challenge(challenge);
        match prompt {
            Prompt::Default => {}
            Prompt::None => request = request.add_extra_param("prompt", "none"),
            Prompt::Login => request = request.add_extra_param("prompt", "login"),
        }

        let is_renewal = prompt == Prompt::None;
        let (url, state) = request.url();
        Ok((
            url,
            SignInAttempt { state: state.into_secret(), nonce, verifier: verifier.into_secret(), is_renewal },
        ))
    }

    /// Completes a sign-in with the authorization code from the callback. `has_role` says whether a principal
    /// has a role.
    pub(crate) async fn finish(
        &self,
        attempt: SignInAttempt,
        code: String,
        has_role: impl Fn(Principal) -> bool,
    ) -> Result<SessionUser, ProviderError> {
        let endpoints = self.endpoints()?;
        let http = self.issuer.client(None)?;
        let send = |request: HttpRequest| send(http.clone(), request);
        let client = self.client(&endpoints)?;
        let request = client.exchange_code(AuthorizationCode::new(code));
        let request = request.set_pkce_verifier(PkceCodeVerifier::new(attempt.verifier));
        let response = request.request_async(&send).await;
        let response = response.map_err(|error| ProviderError::NoToken(error.into()))?;
        let mut claims = self.issuer.verify(&response.id_token).await?;
        if claims.strings("nonce") != [attempt.nonce] {
            return Err(ProviderError::WrongNonce);
        }
        let groups = &self.settings.groups_claim;
        // Some providers leave the groups out of the token.
        if let Some(url) = endpoints.userinfo_endpoint.filter(|_| claims.get(groups).is_none()) {
            let more: Claims =
                jwt::fetch(http.get(url).bearer_auth(response.access_token().secret())).await?;
            if more.sub == claims.sub {
                claims.others.extend(more.others);
            }
        }

        let issuer = self.issuer.name();
        let email = claims.verified_email();
        let own = email.iter().map(|address| Principal::email(issuer, address));
        if claims.is_omitted(groups) && !own.chain([Principal::subject(issuer, &claims.sub)]).any(has_role) {
            return Err(ProviderError::TooManyGroups(groups.clone()));
        }
        let readable =
            ["email", "preferred_username", "name"].iter().find_map(|claim| claims.strings(claim).pop());
        let name = readable.unwrap_or_else(|| claims.sub.clone());
        let groups = claims.strings(groups);
        Ok(SessionUser::new(issuer, claims.sub, name, groups).with_email(email))
    }
}

async fn send(client: reqwest::Client, request: HttpRequest) -> Result<HttpResponse, reqwest::Error> {
    let received = client.execute(request.try_into()?).await?;
    let mut response = HttpResponse::default();
    *response.status_mut() = received.status();
    *response.headers_mut() = received.headers().clone();
    *response.body_mut() = received.bytes().await?.into();
    Ok(response)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The endpoints v1.0 of Entra ID send all numbers as strings.
    #[test]
    fn unused_fields_of_the_token_response_may_have_any_type() {
        let text = r#"{"access_token": "a", "id_token": "b", "expires_in": "3599", "scope": ["openid"]}"#;
        let tokens: Tokens = serde_json::from_str(text).unwrap();
        assert_eq!([tokens.access_token().secret(), &tokens.id_token], ["a", "b"]);
    }
}
