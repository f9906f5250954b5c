//! JSON Web Tokens of external issuers. The public keys come from a file, or from the issuer's key set URL.

use std::collections::HashMap;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant};

use jsonwebtoken::errors::ErrorKind;
use jsonwebtoken::jwk::{AlgorithmParameters, EllipticCurve, Jwk, JwkSet, KeyAlgorithm, PublicKeyUse};
use jsonwebtoken::{Algorithm, DecodingKey, Validation};
use parking_lot::Mutex;
use reqwest::{Client, Url, redirect};
use rustls::pki_types::CertificateDer;
use saturn_model::format_bytes;
use saturn_proto::report::{CredentialKind, CredentialReport};
use saturn_tls::{ClientOptions, SeenExpiry, Trust};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

use super::roles::Principal;
use crate::config_error::SettingError;

/// How often published keys are fetched.
const FETCH_INTERVAL: Duration = Duration::from_secs(60);
/// A token with an unknown key id causes a fetch, at most this often.
const REFETCH_INTERVAL: Duration = Duration::from_secs(2);
const FETCH_TIMEOUT: Duration = Duration::from_secs(10);
const RESPONSE_BYTES_MAX: usize = 1 << 20;
/// Size of the cache of verified tokens.
const TOKENS_MAX: usize = 10_000;
/// Length of a public key on the curve P-256.
const P256_POINT_BYTES: usize = 65;
/// Allowed clock skew.
const LEEWAY_SECONDS: u64 = 30;

/// An entry of the section `token_issuers`.
#[derive(Clone, Debug, Deserialize, PartialEq)]
#[serde(deny_unknown_fields)]
pub(crate) struct IssuerSettings {
    pub(crate) issuer: String,
    pub(crate) audience: String,
    /// A public key in PEM, or a JSON Web Key Set. If it is not set, the keys are fetched from the issuer.
    #[serde(default)]
    pub(crate) keys_file: Option<PathBuf>,
    #[serde(default)]
    pub(crate) keys_url: Option<String>,
    /// The CAs to trust instead of the system's.
    #[serde(default)]
    pub(crate) ca_file: Option<PathBuf>,
    #[serde(default = "default_claim")]
    pub(crate) groups_claim: String,
}

pub(crate) fn default_claim() -> String {
    "groups".to_owned()
}

/// The issuer's OpenID configuration.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct Endpoints {
    issuer: String,
    jwks_uri: String,
    /// Issuers that sign nobody in, such as GitHub Actions and Kubernetes, lack these endpoints.
    pub(crate) authorization_endpoint: Option<String>,
    pub(crate) token_endpoint: Option<String>,
    pub(crate) userinfo_endpoint: Option<String>,
}

/// The documents that an issuer publishes.
#[derive(Clone, PartialEq, Serialize, Deserialize)]
pub(crate) struct Published {
    keys: JwkSet,
    endpoints: Option<Endpoints>,
}

/// A public key and the only algorithm that it may be used with.
struct TokenKey {
    id: Option<String>,
    algorithm: Algorithm,
    key: DecodingKey,
}

/// The fetched keys and endpoints of an issuer, and the tokens verified with them.
#[derive(Default)]
struct IssuerState {
    keys: Option<Arc<[TokenKey]>>,
    published: Option<Published>,
    fetched: Option<Instant>,
    /// Why the last fetch has failed.
    problem: Option<String>,
    /// The earliest expiry in the certificates of the last fetch, in Unix seconds.
    expires: Option<i64>,
    /// The key id that the last fetch was made for.
    fetched_for: Option<String>,
    /// The subjects of verified tokens, by token.
    subjects: HashMap<String, Arc<TokenSubject>>,
}

/// The subject of a token.
pub(crate) struct TokenSubject {
    /// The name in the audit log.
    pub(crate) name: String,
    pub(crate) names: Vec<Principal>,
    /// The address in the token, even if it is not verified.
    pub(crate) email: Option<String>,
    /// When the token was issued, in Unix milliseconds; 0 if it does not say.
    pub(crate) issued_ms: i64,
    /// Expiry of the token, in Unix seconds.
    expires: u64,
}

/// An issuer whose tokens are accepted.
pub(crate) struct Issuer {
    settings: IssuerSettings,
    authorities: Option<Vec<CertificateDer<'static>>>,
    state: Mutex<IssuerState>,
    /// The time of the last fetch for an unknown key id. It is locked during that fetch.
    refetched: tokio::sync::Mutex<Option<Instant>>,
}

/// The claims of a valid token.
#[derive(Debug, Deserialize)]
pub(crate) struct Claims {
    pub(crate) sub: String,
    #[serde(flatten)]
    pub(crate) others: Map<String, Value>,
}

impl Claims {
    /// A claim by its name, or by a path such as `realm_access.roles`. Names may contain dots themselves.
    pub(crate) fn get(&self, path: &str) -> Option<&Value> {
        fn find<'a>(claims: &'a Map<String, Value>, path: &str) -> Option<&'a Value> {
            let nested =
                |(dot, _): (usize, &str)| find(claims.get(&path[..dot])?.as_object()?, &path[dot + 1..]);
            claims.get(path).or_else(|| path.match_indices('.').find_map(nested))
        }
        find(&self.others, path)
    }

    /// Whether the provider has replaced a claim with a link, as Entra ID does for more than 200 groups.
    pub(crate) fn is_omitted(&self, claim: &str) -> bool {
        self.get(claim).is_none()
            && self.others.get("_claim_names").is_some_and(|names| names.get(claim).is_some())
    }

    /// The user's email address, if the issuer has verified it.
    pub(crate) fn verified_email(&self) -> Option<String> {
        // Amazon Cognito sends the flag as a string.
        let is_verified = self.get("email_verified").is_some_and(|flag| flag == true || flag == "true");
        self.strings("email").pop().filter(|_| is_verified)
    }

    /// The values of a claim that is a string or a list of strings.
    pub(crate) fn strings(&self, claim: &str) -> Vec<String> {
        match self.get(claim) {
            Some(Value::String(one)) => vec![one.clone()],
            Some(Value::Array(all)) => all.iter().filter_map(Value::as_str).map(str::to_owned).collect(),
            _ => Vec::new(),
        }
    }
}

/// The reason why a token is not accepted.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum TokenError {
    /// The token has another issuer or audience, has expired, or has an invalid signature.
    #[error("invalid token")]
    Invalid,
    /// The issuer's keys have not been fetched yet.
    #[error("signing keys of token issuer {0} have not been fetched yet")]
    KeysUnknown(String),
    /// The issuer's keys lack that of the token. It may be published late.
    #[error("token issuer {0} has not published the signing key of this token")]
    KeyNotPublished(String),
    #[error("the token is not valid yet: check the clocks of its issuer and of this node")]
    NotValidYet,
}

/// A failed exchange with a token issuer or sign-in provider.
#[derive(Debug, thiserror::Error)]
pub(crate) enum ProviderError {
    #[error("{0:#}")]
    Request(anyhow::Error),
    #[error("response from {0} is larger than {limit}", limit = format_bytes(RESPONSE_BYTES_MAX as u64))]
    TooLarge(Url),
    #[error("invalid response from {url}: {reason}")]
    InvalidResponse { url: Url, reason: serde_json::Error },
    #[error("issuer mismatch: the provider reports {0}; set issuer to exactly this value")]
    WrongIssuer(String),
    #[error("issuer publishes no RS256, ES256 or EdDSA key")]
    NoKeys,
    #[error(transparent)]
    InsecureUrl(#[from] SettingError),
    #[error(transparent)]
    InvalidUrl(#[from] oauth2::url::ParseError),
    #[error("sign-in provider is not available yet: see this node's log for the cause")]
    NotDiscovered,
    #[error("cannot get a token from the sign-in provider: {0:#}")]
    NoToken(anyhow::Error),
    #[error(transparent)]
    InvalidToken(#[from] TokenError),
    #[error("token from the provider belongs to a different sign-in attempt")]
    WrongNonce,
    #[error("the provider's discovery document has no {0}, which signing in needs")]
    NoEndpoint(&'static str),
    #[error(
        "the provider omitted the claim {0:?}, because the user is in too many groups: configure it to send only \
         the groups that are assigned to this application"
    )]
    TooManyGroups(String),
}

impl From<reqwest::Error> for ProviderError {
    fn from(error: reqwest::Error) -> Self {
        Self::Request(error.into())
    }
}

impl Issuer {
    /// Creates an issuer. `keys` and `ca` are the contents of its `keys_file` and `ca_file`.
    pub(crate) fn new(
        settings: IssuerSettings,
        keys: Option<&[u8]>,
        ca: Option<&[u8]>,
    ) -> Result<Self, SettingError> {
        let url = settings.keys_url.as_ref().unwrap_or(&settings.issuer);
        if settings.keys_file.is_none() {
            check_url(url)?;
        } else if settings.keys_url.is_some() {
            return Err(SettingError::TwoKeySources(settings.issuer));
        }
        let keys = keys.map(|keys| parse_keys(keys).map(Arc::from)).transpose()?;
        let authorities = ca.map(|pem| saturn_tls::certificates(&String::from_utf8_lossy(pem))).transpose();
        Ok(Self {
            settings,
            authorities: authorities.map_err(|_| SettingError::NoCertificate("ca_file"))?,
            refetched: tokio::sync::Mutex::default(),
            state: Mutex::new(IssuerState { keys, ..IssuerState::default() }),
        })
    }

    /// The value of the claim `iss` in this issuer's tokens.
    pub(crate) fn name(&self) -> &str {
        &self.settings.issuer
    }

    pub(crate) fn endpoints(&self) -> Option<Endpoints> {
        self.state.lock().published.as_ref()?.endpoints.clone()
    }

    /// Identifies where the keys are fetched. `None` if they come from a file.
    pub(crate) fn key_source(&self) -> Option<String> {
        let IssuerSettings { issuer, keys_file, keys_url, .. } = &self.settings;
        keys_file.is_none().then(|| format!("{issuer} {}", keys_url.as_deref().unwrap_or_default()))
    }

    pub(crate) fn published(&self) -> Option<Published> {
        self.state.lock().published.clone()
    }

    /// Uses the keys of an earlier fetch until one succeeds.
    pub(crate) fn adopt(&self, published: &Published) {
        let mut state = self.state.lock();
        if state.keys.is_none() {
            state.keys = Some(supported_keys(&published.keys).into());
            state.published = Some(published.clone());
        }
    }

    /// The result of the last fetch, which has used a new connection.
    pub(crate) fn report(&self) -> CredentialReport {
        let state = self.state.lock();
        CredentialReport {
            kind: CredentialKind::Issuer,
            name: self.name().to_owned(),
            problem: state
                .problem
                .as_ref()
                .map(|problem| format!("cannot fetch the signing keys: {problem}")),
            expires: state.expires,
        }
    }

    /// A new HTTP client for this issuer. It does not follow redirects.
    pub(crate) fn client(&self, seen_expiry: Option<SeenExpiry>) -> Result<Client, ProviderError> {
        let trust = Trust::Only(self.authorities.clone().unwrap_or_else(saturn_tls::system_certificates));
        let tls = ClientOptions { trust, seen_expiry, ..ClientOptions::default() };
        let builder = Client::builder().redirect(redirect::Policy::none()).timeout(FETCH_TIMEOUT);
        Ok(builder.tls_backend_preconfigured(tls.build().expect("the options are valid")).build()?)
    }

    fn has_key(&self, id: &str) -> bool {
        let is_meant = |key: &TokenKey| key.id.as_deref().is_none_or(|own| own == id);
        self.state.lock().keys.iter().any(|keys| keys.iter().any(is_meant))
    }

    /// Fetches the keys if they lack this id, because some issuers sign with a new key as soon as they publish it, or
    /// even before.
    async fn look_for_key(&self, id: &str) -> Result<(), TokenError> {
        if self.has_key(id) {
            return Ok(());
        }
        if self.settings.keys_file.is_some() {
            return Err(TokenError::KeyNotPublished(self.name().to_owned()));
        }

        let mut refetched = self.refetched.lock().await;
        if !self.has_key(id) && refetched.is_none_or(|last| last.elapsed() >= REFETCH_INTERVAL) {
            let is_fetched = self.fetch_keys().await;
            *refetched = Some(Instant::now());
            self.state.lock().fetched_for = is_fetched.then(|| id.to_owned());
        }

        if self.has_key(id) {
            Ok(())
        } else if self.state.lock().fetched_for.as_deref() == Some(id) {
            Err(TokenError::KeyNotPublished(self.name().to_owned()))
        } else {
            Err(TokenError::KeysUnknown(self.name().to_owned()))
        }
    }

    /// Returns why the claims of a token rule it out, whatever its key. `Some(None)` if they do not, and `None` if it is
    /// not a token of this issuer.
    pub(crate) fn claim_problem(&self, token: &str) -> Option<Option<String>> {
        let claims = jsonwebtoken::dangerous::insecure_decode::<Claims>(token).ok()?.claims;
        claims.get("iss").filter(|issuer| *issuer == self.name())?;

        let audiences = claims.strings("aud");
        let expires = claims.get("exp").and_then(Value::as_f64).unwrap_or_default();
        Some(if !audiences.contains(&self.settings.audience) {
            Some(format!("its audience is {audiences:?} instead of {:?}", self.settings.audience))
        } else if expires + (LEEWAY_SECONDS as f64) < jsonwebtoken::get_current_timestamp() as f64 {
            Some("it has expired".to_owned())
        } else {
            None
        })
    }

    /// Returns the claims of a token if this issuer signed it for the configured audience.
    pub(crate) async fn verify(&self, token: &str) -> Result<Claims, TokenError> {
        let id = jsonwebtoken::decode_header(token).map_err(|_| TokenError::Invalid)?.kid;
        if self.claim_problem(token) != Some(None) {
            return Err(TokenError::Invalid);
        }
        if let Some(id) = &id {
            self.look_for_key(id).await?;
        }
        let keys = self.state.lock().keys.clone();
        let keys = keys.ok_or_else(|| TokenError::KeysUnknown(self.settings.issuer.clone()))?;
        // A token without a key id is accepted only if there is a single key.
        let is_meant =
            |key: &&TokenKey| if id.is_some() { key.id.is_none() || key.id == id } else { keys.len() == 1 };
        let key = keys.iter().find(is_meant).ok_or(TokenError::Invalid)?;
        let mut rules = Validation::new(key.algorithm);
        rules.set_issuer(&[&self.settings.issuer]);
        rules.set_audience(&[&self.settings.audience]);
        rules.set_required_spec_claims(&["exp", "iss", "aud", "sub"]);
        rules.validate_nbf = true;
        rules.leeway = LEEWAY_SECONDS;
        let data = jsonwebtoken::decode(token, &key.key, &rules).map_err(|error| match error.kind() {
            ErrorKind::ImmatureSignature => TokenError::NotValidYet,
            _ => TokenError::Invalid,
        })?;
        Ok(data.claims)
    }

    /// Returns the subject of a valid token. The result is cached, because checking a signature takes more
    /// CPU time than a small write.
    pub(crate) async fn subject(&self, token: &str) -> Result<Arc<TokenSubject>, TokenError> {
        let now = jsonwebtoken::get_current_timestamp();
        let cached = self.state.lock().subjects.get(token).cloned();
        if let Some(subject) = cached.filter(|subject| now < subject.expires) {
            return Ok(subject);
        }
        let claims = self.verify(token).await?;
        let groups = claims.strings(&self.settings.groups_claim);
        let groups = groups.iter().map(|group| Principal::group(self.name(), group));
        let address = claims.verified_email().map(|address| Principal::email(self.name(), &address));
        let names = groups.chain([Principal::subject(self.name(), &claims.sub)]).chain(address).collect();
        let email = claims.strings("email").pop();
        let issued_ms = claims.get("iat").and_then(Value::as_i64).unwrap_or_default().saturating_mul(1000);
        let expires = claims.others.get("exp").and_then(Value::as_u64).unwrap_or_default();
        let subject = Arc::new(TokenSubject { name: claims.sub, names, email, issued_ms, expires });
        let subjects = &mut self.state.lock().subjects;
        if subjects.len() >= TOKENS_MAX {
            subjects.clear();
        }
        subjects.insert(token.to_owned(), Arc::clone(&subject));
        Ok(subject)
    }

    /// Fetches the keys if they are due.
    pub(crate) async fn refresh(&self) {
        let is_due = {
            let state = self.state.lock();
            state.fetched.is_none_or(|fetched| fetched.elapsed() >= FETCH_INTERVAL)
        };
        if self.settings.keys_file.is_none() && is_due {
            self.fetch_keys().await;
        }
    }

    /// Fetches the keys, and returns whether that succeeded.
    async fn fetch_keys(&self) -> bool {
        let seen = SeenExpiry::default();
        let fetched = self.fetch(seen.clone()).await;
        let mut state = self.state.lock();
        match fetched {
            Ok(published) => {
                *state = IssuerState {
                    keys: Some(supported_keys(&published.keys).into()),
                    published: Some(published),
                    fetched: Some(Instant::now()),
                    expires: seen.get(),
                    ..IssuerState::default()
                };
                true
            }
            Err(error) => {
                let error = Some(error.to_string());
                if error != state.problem {
                    let issuer = &self.settings.issuer;
                    tracing::error!(
                        issuer,
                        error,
                        "cannot fetch the signing keys of a token issuer; retrying"
                    );
                }
                state.problem = error;
                false
            }
        }
    }

    async fn fetch(&self, seen: SeenExpiry) -> Result<Published, ProviderError> {
        let client = self.client(Some(seen))?;
        let (url, endpoints) = match &self.settings.keys_url {
            Some(url) => (url.clone(), None),
            None => {
                let issuer = &self.settings.issuer;
                let url = format!("{}/.well-known/openid-configuration", issuer.trim_end_matches('/'));
                let endpoints: Endpoints = fetch(client.get(url)).await?;
                if endpoints.issuer != *issuer {
                    return Err(ProviderError::WrongIssuer(endpoints.issuer));
                }
                check_url(&endpoints.jwks_uri)?;
                (endpoints.jwks_uri.clone(), Some(endpoints))
            }
        };
        let keys = fetch(client.get(url)).await?;
        if supported_keys(&keys).is_empty() {
            Err(ProviderError::NoKeys)
        } else {
            Ok(Published { keys, endpoints })
        }
    }
}

pub(crate) async fn fetch<T: DeserializeOwned>(request: reqwest::RequestBuilder) -> Result<T, ProviderError> {
    let mut response = request.send().await.and_then(reqwest::Response::error_for_status)?;
    let mut body = Vec::new();
    while let Some(chunk) = response.chunk().await? {
        if body.len() + chunk.len() > RESPONSE_BYTES_MAX {
            return Err(ProviderError::TooLarge(response.url().clone()));
        }
        body.extend_from_slice(&chunk);
    }
    serde_json::from_slice(&body)
        .map_err(|reason| ProviderError::InvalidResponse { url: response.url().clone(), reason })
}

/// Requires HTTPS, except on loopback, so that responses cannot be forged in transit.
pub(crate) fn check_url(text: &str) -> Result<(), SettingError> {
    let invalid = |reason: String| SettingError::InvalidUrl { url: text.to_owned(), reason };
    let url = Url::parse(text).map_err(|error| invalid(error.to_string()))?;
    let is_local = matches!(url.host_str(), Some("localhost" | "127.0.0.1" | "[::1]"));
    match url.scheme() {
        "https" => Ok(()),
        "http" if is_local => Ok(()),
        _ => Err(invalid("expected https://".to_owned())),
    }
}

/// Parses a key file: a JSON Web Key Set, or one key in PEM.
fn parse_keys(file: &[u8]) -> Result<Vec<TokenKey>, SettingError> {
    if file.trim_ascii_start().starts_with(b"{") {
        let set: JwkSet = saturn_formats::json::from_str(&String::from_utf8_lossy(file))
            .map_err(SettingError::InvalidKeySet)?;
        let keys = supported_keys(&set);
        return if keys.is_empty() { Err(SettingError::NoSupportedKey) } else { Ok(keys) };
    }
    // The PEM parser accepts every curve.
    let is_p256 =
        |key: &DecodingKey| key.try_get_as_bytes().is_ok_and(|point| point.len() == P256_POINT_BYTES);
    let kinds = [
        (Algorithm::RS256, DecodingKey::from_rsa_pem(file).ok()),
        (Algorithm::ES256, DecodingKey::from_ec_pem(file).ok().filter(is_p256)),
        (Algorithm::EdDSA, DecodingKey::from_ed_pem(file).ok()),
    ];
    let key = kinds.into_iter().find_map(|(algorithm, key)| Some((algorithm, key?)));
    let (algorithm, key) = key.ok_or(SettingError::NoPublicKey)?;
    Ok(vec![TokenKey { id: None, algorithm, key }])
}

/// The signing keys of a set that use a supported algorithm.
fn supported_keys(set: &JwkSet) -> Vec<TokenKey> {
    let usable = |jwk: &Jwk| {
        let (algorithm, declared) = match &jwk.algorithm {
            AlgorithmParameters::RSA(_) => (Algorithm::RS256, KeyAlgorithm::RS256),
            AlgorithmParameters::EllipticCurve(curve) if curve.curve == EllipticCurve::P256 => {
                (Algorithm::ES256, KeyAlgorithm::ES256)
            }
            AlgorithmParameters::OctetKeyPair(pair) if pair.curve == EllipticCurve::Ed25519 => {
                (Algorithm::EdDSA, KeyAlgorithm::EdDSA)
            }
            _ => return None,
        };
        let is_meant = jwk.common.key_algorithm.is_none_or(|own| own == declared)
            && !matches!(jwk.common.public_key_use, Some(PublicKeyUse::Encryption));
        let key = is_meant.then(|| DecodingKey::from_jwk(jwk).ok()).flatten()?;
        Some(TokenKey { id: jwk.common.key_id.clone(), algorithm, key })
    };
    set.keys.iter().filter_map(usable).collect()
}

#[cfg(test)]
mod tests;
