//! Authentication: identifies the caller from the headers, cookies and client certificate of a request.

use std::collections::BTreeMap;
use std::net::IpAddr;

use axum::http::header::{AUTHORIZATION, HeaderName, ORIGIN, REFERER};
use axum::http::request::Parts;
use axum::http::{HeaderMap, Uri};
use prometheus_client::metrics::counter::Counter;
use prometheus_client::registry::Registry;
use saturn_cluster::{NodeState, clock};
use saturn_model::shorten_message;
use saturn_proto::audit::AuditEntry;
use saturn_proto::report::{CredentialReport, KeyExpiryReport};

use super::anonymous::{AnonymousAccess, is_proxied};
use super::audit::AuditLog;
use super::basic_auth::name_and_password;
use super::caller::{Authentication, Caller, default_grant};
use super::failure_limiter::FailureLimiter;
use super::freshness::{Freshness, PendingRestore, unverified};
use super::jwt::{TokenError, TokenSubject};
use super::key_uses::{KeyExpiries, KeyUses, LapsedKey};
use super::origin::{ForeignSite, SitePolicy};
use super::permission::Permission;
use super::roles::Principal;
use super::session::{COMMAND_LINE_PREFIX, SESSION, SessionUser};
use super::signed_token::{self, verify_token};
use super::web_config::{ActiveWebConfig, WebConfig};
use crate::client::{certificate_names, client_address};
use crate::error::ApiError;

/// Checks the credentials of requests.
pub struct Authenticator {
    pub(crate) state: NodeState,
    /// Whether the cluster has a secret. Without one, only this host can reach the node.
    pub(crate) has_secret: bool,
    anonymous: AnonymousAccess,
    pub(crate) web: WebConfig,
    pub(crate) sites: SitePolicy,
    pub(crate) audit: AuditLog,
    pub(crate) freshness: Freshness,
    unverified_writes: Counter,
    key_uses: KeyUses,
    failures: FailureLimiter,
    /// Denied requests of authenticated callers.
    denials: FailureLimiter,
    /// Signs cookies if the cluster has no secret.
    local_cookie_key: [u8; 32],
}

/// A caller, and the tenant that the user name of basic authentication names.
pub(crate) type Identity = (Caller, Option<String>);

/// The credential in an `Authorization` header.
enum Credential {
    Token(String),
    Password(String, String),
}

impl Credential {
    fn is_api_key(&self) -> bool {
        let (Self::Token(secret) | Self::Password(_, secret)) = self;
        saturn_cluster::is_api_key(secret)
    }

    /// The API key, if this is one, and the tenant in the user name.
    fn key_and_tenant(&self) -> Option<(&str, Option<String>)> {
        let (token, tenant) = match self {
            Self::Token(token) => (token, None),
            Self::Password(name, password) => (password, Some(name.clone()).filter(|name| !name.is_empty())),
        };
        self.is_api_key().then_some((token.as_str(), tenant))
    }

    /// The name under which the audit log and the failure counts list the credential. It contains no secret.
    fn name(&self) -> String {
        match self {
            Self::Token(token) | Self::Password(_, token) if saturn_cluster::is_api_key(token) => {
                format!("key {:.8}", token.split('_').nth(1).unwrap_or_default())
            }
            Self::Token(_) => "a token".to_owned(),
            Self::Password(name, _) => format!("user {name}"),
        }
    }
}

impl Authenticator {
    /// When the TLS certificate of the HTTP listener expires, in Unix seconds.
    pub fn certificate_expires(&self) -> Option<i64> {
        self.web.expires()
    }

    /// The state of the listener's certificates and of the token issuers.
    pub fn credentials(&self) -> Vec<CredentialReport> {
        self.web.current().credentials()
    }

    /// Creates an authenticator.
    pub fn new(
        state: NodeState,
        has_secret: bool,
        anonymous: AnonymousAccess,
        (web, sites): (WebConfig, SitePolicy),
        audit: AuditLog,
    ) -> Self {
        let (key_uses, failures) = (KeyUses::default(), FailureLimiter::default());
        let mut local_cookie_key = [0; 32];
        getrandom::fill(&mut local_cookie_key).expect("the system has random bytes");
        Self {
            freshness: Freshness::new(state.clone()),
            unverified_writes: Counter::default(),
            state,
            has_secret,
            anonymous,
            web,
            sites,
            audit,
            key_uses,
            failures,
            denials: FailureLimiter::default(),
            local_cookie_key,
        }
    }

    /// Registers the metrics of authentication.
    pub fn register(&self, registry: &mut Registry) {
        let help = "Write requests that got a 503 because their credentials could not be verified";
        registry.register("saturn_auth_unverified_writes", help, self.unverified_writes.clone());
        registry.register_collector(Box::new(self.key_expiries()));
    }

    /// Counts a write that its sender has to retry. It never reaches the metrics of the write path.
    pub(crate) fn count_unverified(&self, permission: Permission, error: &ApiError) {
        if permission.is_write() && error.is_unavailable() {
            self.unverified_writes.inc();
        }
    }

    /// The switch that makes writes with unknown API keys fail temporarily.
    pub fn pending_restore(&self) -> PendingRestore {
        self.freshness.pending_restore.clone()
    }

    /// Keys that sign cookies.
    pub(crate) fn cookie_keys(&self) -> Result<signed_token::SigningKeys, ApiError> {
        // The default secret is public, and so are the keys derived from it.
        Ok(if self.has_secret { self.state.cluster()?.cookie_keys() } else { vec![self.local_cookie_key] })
    }

    /// When each API key was last used here (Unix milliseconds).
    pub fn key_uses(&self) -> BTreeMap<String, i64> {
        self.key_uses.last_accepted()
    }

    /// The name of an API key that was used here, even if it is revoked now.
    pub fn key_name(&self, id: &str) -> Option<String> {
        self.key_uses.name(id)
    }

    /// The API keys in use here that have an expiry time, the earliest first.
    pub fn expiring_keys(&self) -> Vec<KeyExpiryReport> {
        self.key_expiries().current()
    }

    fn key_expiries(&self) -> KeyExpiries {
        KeyExpiries { uses: self.key_uses.clone(), state: self.state.clone() }
    }

    /// Whether the last reload of the web configuration succeeded.
    pub fn is_web_config_valid(&self) -> bool {
        self.web.is_valid()
    }

    /// Finds the expired, revoked or rotated API key of a denied request, and the tenant in its user name.
    pub(crate) fn lapsed_key(&self, parts: &Parts) -> Option<(LapsedKey, Option<String>)> {
        let in_header = || parse_credential(parts.headers.get(AUTHORIZATION)?.as_bytes()).ok();
        let credential = key_of_other_clients(parts).map(Credential::Token).or_else(in_header)?;
        let (token, tenant) = credential.key_and_tenant()?;

        let keys = self.state.cluster().ok()?.keys().ok()?;
        Some((self.key_uses.find_lapsed(token, &keys, clock::unix_ms())?, tenant))
    }

    /// Identifies the caller of a request that needs `permission`. A write whose credentials may still turn out to be
    /// valid fails with 503, so that its sender retries.
    pub(crate) async fn authenticate(
        &self,
        parts: &Parts,
        permission: Permission,
    ) -> Result<Identity, ApiError> {
        let identity = self.identify(parts, permission).await?;
        // Without a cluster secret, anybody can act as the operator.
        let is_anonymous = match identity.0.authentication {
            Authentication::None => true,
            Authentication::Secret => !self.has_secret,
            Authentication::Credential => false,
        };
        if is_anonymous {
            self.sites.check_host(parts).map_err(|error| self.reject_site(&error))?;
        }
        Ok(identity)
    }

    /// Records a request from another site for `saturnctl doctor`, and returns its error.
    pub(crate) fn reject_site(&self, error: &ForeignSite) -> ApiError {
        let (setting, subject) = error.setting();
        self.state.record_blocked(setting, &subject);
        ApiError::forbidden(error.to_string())
    }

    /// Whether a request needs no credentials. Fails if that depends on the API keys, and the node has not loaded them yet.
    pub(crate) fn is_open(&self, web: &ActiveWebConfig, parts: &Parts) -> Result<bool, ApiError> {
        let is_open = web.is_open(self.anonymous != AnonymousAccess::Denied);
        if !is_open || !self.is_visitor(web, parts) {
            return Ok(is_open);
        }

        // Revoking the last key must not open the cluster.
        let serving = self.state.serving()?;
        Ok(serving.cluster.keys()?.is_empty() && !serving.coordinator.tenants().has_retired_secrets())
    }

    /// Whether a request comes through a proxy that the operator has not declared to be trustworthy.
    fn is_visitor(&self, web: &ActiveWebConfig, parts: &Parts) -> bool {
        self.anonymous == AnonymousAccess::Local && !web.is_open(false) && is_proxied(parts)
    }

    async fn identify(&self, parts: &Parts, permission: Permission) -> Result<Identity, ApiError> {
        let web = self.web.current();
        let is_open = self.is_open(&web, parts)?;
        let foreign = key_of_other_clients(parts).map(|key| format!("Bearer {key}"));
        let header = parts.headers.get(AUTHORIZATION).map(|header| header.as_bytes());
        let header = header.filter(|header| !is_open || !is_placeholder(header));
        let Some(header) = foreign.as_ref().map(String::as_bytes).or(header) else {
            return Ok((self.without_header(&web, parts, is_open)?, None));
        };
        if permission.is_write() {
            // A node that is starting knows neither the cluster secret nor the API keys.
            self.state.cluster()?;
        }

        // The default secret is public, so it counts only for anonymous clients that the operator trusts.
        if (self.has_secret || (is_open && !self.is_visitor(&web, parts)))
            && self.state.cluster().is_ok_and(|cluster| cluster.is_operator(header))
        {
            return Ok((Caller::operator(), None));
        }
        let credential = parse_credential(header)?;
        if let Some(identity) = self.check_key(&credential)? {
            return Ok(identity);
        }
        if let Some(caller) = self.check_token(&web, &credential, permission).await? {
            return Ok((caller, None));
        }

        // On an open node, which has no users, the user name is the tenant.
        if let Credential::Password(name, _) = &credential
            && is_open
            && !credential.is_api_key()
        {
            return Ok((Caller::anonymous(default_grant(self.has_secret)), Some(name.clone())));
        }

        let from = client_address(parts);
        let name = credential.name();
        let subjects = [from.as_str(), &name];
        let is_throttled = self.failures.is_exceeded(subjects);
        if let Some(identity) = self.check_password(&web, header, &credential, is_throttled).await {
            return Ok(identity);
        }
        if permission.is_write() && credential.is_api_key() {
            self.freshness.refresh_all_keys().await?;
            if let Some(identity) = self.check_key(&credential)? {
                return Ok(identity);
            }
        }

        if is_throttled {
            let text =
                "too many failed authentication attempts: retry in a minute (err-saturn-auth-throttled)";
            // The failures may be those of another client, and this password may be right.
            let is_unchecked = web.users.is_some() && matches!(credential, Credential::Password(..));
            let must_retry = is_unchecked && permission.is_write();
            return Err(if must_retry { ApiError::unavailable(text) } else { ApiError::too_many(text) });
        }
        if self.failures.count(subjects, header) {
            let reason = token_problem(&web, &credential).await;
            if let Some(reason) = &reason {
                tracing::info!(from, reason, "rejected a token");
            }
            self.audit.record_in_background(AuditEntry {
                who: name,
                from,
                what: "sign-in refused".to_owned(),
                with: reason.unwrap_or_default(),
                status: 401,
                ..AuditEntry::default()
            });
        }
        Err(invalid_credentials())
    }

    /// Records a denied request of an authenticated caller in the audit log. The entries are rate-limited, so
    /// that they cannot fill the disk.
    pub(crate) fn record_denial(&self, caller: &Caller, parts: &Parts, error: &ApiError) {
        let (status, with) = error.clone().into_plain();
        let entry = AuditEntry { with, status: status.as_u16(), ..caller.audit_entry(parts) };
        let AuditEntry { who, from, what, with, .. } = &entry;
        if caller.authentication != Authentication::None
            && self.denials.count([who, from], format!("{what} {with}").as_bytes())
        {
            self.audit.record_in_background(entry);
        }
    }

    /// Identifies the caller by its session cookie or client certificate, or as anonymous.
    fn without_header(
        &self,
        web: &ActiveWebConfig,
        parts: &Parts,
        is_open: bool,
    ) -> Result<Caller, ApiError> {
        if web.provider.is_some()
            && let Some(caller) =
                self.caller_of_session(web, SESSION.read(&parts.headers, &self.cookie_keys()?))
        {
            return Ok(caller);
        }
        let names = certificate_names(parts);
        if let Some(name) = names.first().filter(|_| !web.roles.is_empty()) {
            let grants = web.roles.grants(names.iter().cloned().map(Principal::Certificate));
            return Ok(Caller::authenticated(format!("certificate {name}"), grants));
        }
        if !is_open {
            return Err(invalid_credentials());
        }
        // A node without a secret is reachable only from this host, so a user of the web UI there may also
        // change the cluster.
        if !self.has_secret && !is_proxied(parts) && is_local_web_ui(&client_address(parts), &parts.headers) {
            return Ok(Caller::operator());
        }
        Ok(Caller::anonymous(default_grant(self.has_secret)))
    }

    /// Returns a signed session unless it is of another provider, too old, or revoked.
    pub(crate) fn valid_session(
        &self,
        web: &ActiveWebConfig,
        user: Option<SessionUser>,
    ) -> Option<SessionUser> {
        let provider = web.provider.as_ref()?;
        user.filter(|user| {
            user.is_of(provider.issuer.name())
                && !user.time_left(provider.session_lifetime()).is_zero()
                && !self.state.cluster().is_ok_and(|cluster| user.is_revoked(&cluster))
        })
    }

    fn caller_of_session(&self, web: &ActiveWebConfig, user: Option<SessionUser>) -> Option<Caller> {
        let user = self.valid_session(web, user)?;
        let grants = web.roles.grants(user.principals(web.provider.as_ref()?.issuer.name(), &web.roles));
        Some(Caller::authenticated(format!("person {}", user.name), grants))
    }

    fn is_revoked(&self, subject: &TokenSubject) -> bool {
        let mut names = subject.email.iter().chain([&subject.name]);
        self.state
            .cluster()
            .is_ok_and(|cluster| names.any(|name| cluster.is_session_revoked(name, subject.issued_ms)))
    }

    /// Authenticates a session of `saturnctl`, or a token of an external issuer.
    async fn check_token(
        &self,
        web: &ActiveWebConfig,
        credential: &Credential,
        permission: Permission,
    ) -> Result<Option<Caller>, ApiError> {
        let Credential::Token(token) = credential else { return Ok(None) };
        if let Some(signed) = token.strip_prefix(COMMAND_LINE_PREFIX) {
            let user = verify_token(COMMAND_LINE_PREFIX, signed, &self.cookie_keys()?);
            let ended = || {
                ApiError::unauthorized("the session has expired or was revoked (err-saturn-unauthenticated)")
            };
            return self.caller_of_session(web, user).map(Some).ok_or_else(ended);
        }

        let mut unknown = None;
        for issuer in &web.issuers {
            match issuer.subject(token).await {
                Ok(subject) if self.is_revoked(&subject) => {}
                Ok(subject) => {
                    let grants = web.roles.grants(subject.names.iter().cloned());
                    return Ok(Some(Caller::authenticated(format!("subject {}", subject.name), grants)));
                }
                Err(TokenError::Invalid) => {}
                Err(TokenError::KeyNotPublished(_) | TokenError::NotValidYet) if !permission.is_write() => {}
                Err(temporary) => unknown = Some(unverified(temporary)),
            }
        }
        unknown.map_or(Ok(None), Err)
    }

    /// Authenticates an API key.
    fn check_key(&self, credential: &Credential) -> Result<Option<Identity>, ApiError> {
        let Some((token, tenant)) = credential.key_and_tenant() else { return Ok(None) };
        let Some((id, key)) = self.state.cluster()?.authenticate_key(token)? else { return Ok(None) };
        self.key_uses.accept(&id, &key, token, clock::unix_ms());
        Ok(Some((Caller::with_api_key(id, key), tenant)))
    }

    /// Authenticates a user of the web configuration.
    async fn check_password(
        &self,
        web: &ActiveWebConfig,
        header: &[u8],
        credential: &Credential,
        is_throttled: bool,
    ) -> Option<Identity> {
        let Credential::Password(name, _) = credential else { return None };
        let users = web.users.as_ref()?;
        let is_valid = match users.cached(header) {
            Some(is_valid) => is_valid,
            None => !is_throttled && users.verify(header).await,
        };
        is_valid.then(|| {
            let everything = || vec![default_grant(self.has_secret)];
            let roles = Some(&web.roles).filter(|roles| !roles.is_empty());
            let grants = roles.map_or_else(everything, |roles| roles.grants([Principal::User(name.clone())]));
            (Caller::authenticated(format!("user {name}"), grants), None)
        })
    }
}

/// Whether the request comes from Saturn's own web UI in a browser on this host.
///
/// Any client can send the browser's headers, so the connection must also come from this host.
/// A host name other than `localhost` could resolve to anything.
fn is_local_web_ui(from: &str, headers: &HeaderMap) -> bool {
    let is_loopback = |address: &str| address.parse().is_ok_and(|address: IpAddr| address.is_loopback());
    if !is_loopback(from) {
        return false;
    }
    let text = |name: HeaderName| headers.get(name).and_then(|value| value.to_str().ok());
    let page = text(ORIGIN).or(text(REFERER)).and_then(|page| page.parse::<Uri>().ok());
    let host = page.as_ref().and_then(Uri::host).unwrap_or_default().trim_matches(['[', ']']);
    let is_here = host == "localhost" || is_loopback(host);
    is_here && headers.get("sec-fetch-site").is_some_and(|site| site == "same-origin")
}

/// Explains why a token is rejected, if it is a JWT and the node has issuers.
async fn token_problem(web: &ActiveWebConfig, credential: &Credential) -> Option<String> {
    let Credential::Token(token) = credential else { return None };
    let claims = jsonwebtoken::dangerous::insecure_decode::<serde_json::Value>(token).ok()?.claims;

    // Of the entries with the token's issuer, that with its audience comes first.
    let own = web.issuers.iter().filter_map(|issuer| Some((issuer, issuer.claim_problem(token)?)));
    let reason = match own.min_by_key(|(_, problem)| problem.is_some()) {
        None => "its issuer is not in token_issuers, or it has no subject".to_owned(),
        Some((_, Some(problem))) => problem,
        Some((issuer, None)) => match issuer.subject(token).await {
            Ok(_) => "it was revoked".to_owned(),
            Err(TokenError::Invalid) => "its signature is invalid".to_owned(),
            Err(error) => error.to_string(),
        },
    };
    Some(shorten_message(format!("token of {} for {}: {reason}", claims["iss"], claims["sub"])))
}

/// Finds an API key where the clients of InfluxDB, Grafana Cloud or Datadog put theirs.
fn key_of_other_clients(parts: &Parts) -> Option<String> {
    let header = |name: &str| parts.headers.get(name)?.to_str().ok();
    let in_header = header("authorization").and_then(|text| match text.split_once(' ')? {
        ("Token", token) => token.rsplit(':').next(),
        ("Bearer", token) => Some(token.split_once(':')?.1),
        _ => None,
    });
    let query = parts.uri.query().filter(|_| parts.uri.path().ends_with("/write"));
    let in_query = query.and_then(|query| query.split('&').find_map(|pair| pair.strip_prefix("p=")));
    [in_header, header("dd-api-key"), in_query]
        .into_iter()
        .flatten()
        .find(|key| saturn_cluster::is_api_key(key))
        .map(str::to_owned)
}

/// Whether the header is what InfluxDB clients send without configured credentials: any token, or
/// `root:root`.
fn is_placeholder(header: &[u8]) -> bool {
    header.starts_with(b"Token") || header == b"Basic cm9vdDpyb290"
}

fn parse_credential(header: &[u8]) -> Result<Credential, ApiError> {
    let token = || {
        let (scheme, token) = std::str::from_utf8(header).ok()?.split_once(' ')?;
        scheme.eq_ignore_ascii_case("bearer").then(|| token.trim().to_owned())
    };
    if let Some(token) = token() {
        return Ok(Credential::Token(token));
    }
    let basic = name_and_password(header).map_err(|malformed| ApiError::bad_data(malformed.to_string()))?;
    basic.map(|(name, password)| Credential::Password(name, password)).ok_or_else(invalid_credentials)
}

/// The error for all failed authentications. It does not reveal which part was wrong.
fn invalid_credentials() -> ApiError {
    ApiError::unauthorized(
        "missing or invalid credentials: send an API key (`Authorization: Bearer saturn_...`, or as the \
         basic authentication password), or a username and password (err-saturn-unauthenticated)",
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_local_web_ui_may_change_a_cluster_without_a_secret() {
        let headers = |site: &str, name: HeaderName, page: &str| {
            let site = (HeaderName::from_static("sec-fetch-site"), site.parse().expect("text"));
            HeaderMap::from_iter([site, (name, page.parse().expect("text"))])
        };
        let asks = |site: &str, name: HeaderName, page: &str| {
            is_local_web_ui("127.0.0.1", &headers(site, name, page))
        };
        for page in ["http://127.0.0.1:9090", "http://localhost:9090/#/cluster", "http://[::1]:9090/"] {
            assert!(asks("same-origin", REFERER, page) && asks("same-origin", ORIGIN, page), "{page}");
            assert!(!asks("cross-site", ORIGIN, page) && !asks("same-site", REFERER, page), "{page}");
        }
        for page in
            ["https://saturn.example.com/", "http://10.0.0.1:9090/", "null", "http://localhost.example/"]
        {
            assert!(!asks("same-origin", ORIGIN, page), "{page}");
        }
        assert!(!is_local_web_ui("127.0.0.1", &HeaderMap::new()));
        // Any client can send these headers.
        let said = headers("same-origin", ORIGIN, "http://localhost:9090");
        assert!(is_local_web_ui("::1", &said) && !is_local_web_ui("10.0.0.7", &said));
    }
}
