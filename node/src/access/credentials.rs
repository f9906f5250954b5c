//! Authentication: identifies the caller from the headers, cookies and client certificate of a request.

use std::collections::BTreeMap;
use std::net::IpAddr;

use axum::http::header::{AUTHORIZATION, HeaderName, ORIGIN, REFERER};
use axum::http::request::Parts;
use axum::http::{HeaderMap, Uri};
use parking_lot::Mutex;
use saturn_cluster::clock;
use saturn_proto::audit::AuditEntry;

use super::audit::Audit;
use super::caller::{Caller, Proof, unless_admin};
use super::door::{certified, client_of};
use super::failures::Failures;
use super::issuers::Unverified;
use super::roles::Name;
use super::sealed;
use super::session::Person;
use super::users::name_and_password;
use super::web_config::{Web, WebConfig};
use crate::api::error::ApiError;
use crate::life::Now;

/// Headers that proxies add.
const PASSED_ON: [&str; 3] = ["forwarded", "via", "x-forwarded-for"];

/// Checks the credentials of requests.
pub(crate) struct Credentials {
    pub(crate) now: Now,
    /// Whether the cluster has a secret. Without one, only this host can reach the node.
    pub(crate) has_secret: bool,
    /// Whether requests without credentials are allowed if the web configuration has no users.
    pub(crate) allows_anonymous: bool,
    pub(crate) web: WebConfig,
    pub(crate) audit: Audit,
    /// When each API key was last used here (Unix milliseconds).
    key_uses: Mutex<BTreeMap<String, i64>>,
    failures: Failures,
    /// Denied requests of authenticated callers.
    trespasses: Failures,
    /// Signs cookies if the cluster has no secret.
    own_cookie_key: [u8; 32],
}

/// A caller, and the tenant that the user name of basic authentication names.
pub(super) type Identified = (Caller, Option<String>);

/// The credential in an `Authorization` header.
enum Shown {
    Token(String),
    Password(String, String),
}

impl Shown {
    /// The name under which the audit log and the failure counts list the credential. It contains no secret.
    fn name(&self) -> String {
        match self {
            Self::Token(token) | Self::Password(_, token) if saturn_cluster::is_key(token) => {
                format!("key {:.8}", token.split('_').nth(1).unwrap_or_default())
            }
            Self::Token(_) => "a token".to_owned(),
            Self::Password(name, _) => format!("user {name}"),
        }
    }
}

impl Credentials {
    pub(crate) fn new(
        now: Now,
        has_secret: bool,
        allows_anonymous: bool,
        web: WebConfig,
        audit: Audit,
    ) -> Self {
        let (key_uses, failures) = (Mutex::default(), Failures::default());
        let mut own_cookie_key = [0; 32];
        getrandom::fill(&mut own_cookie_key).expect("the system has random bytes");
        Self {
            now,
            has_secret,
            allows_anonymous,
            web,
            audit,
            key_uses,
            failures,
            trespasses: Failures::default(),
            own_cookie_key,
        }
    }

    /// Keys that sign cookies.
    pub(super) fn cookie_keys(&self) -> Result<sealed::Keys, ApiError> {
        // The default secret is public, and so are the keys derived from it.
        Ok(if self.has_secret { self.now.cluster()?.cookie_keys() } else { vec![self.own_cookie_key] })
    }

    /// When each API key was last used here (Unix milliseconds).
    pub(crate) fn key_uses(&self) -> BTreeMap<String, i64> {
        self.key_uses.lock().clone()
    }

    /// Identifies the caller of a request.
    pub(super) async fn identify(&self, parts: &Parts) -> Result<Identified, ApiError> {
        let web = self.web.now();
        let is_open = web.is_open(self.allows_anonymous);
        let foreign = foreign_key(parts).map(|key| format!("Bearer {key}"));
        let header = parts.headers.get(AUTHORIZATION).map(|header| header.as_bytes());
        let header = header.filter(|header| !is_open || !is_placeholder(header));
        let Some(header) = foreign.as_ref().map(String::as_bytes).or(header) else {
            return Ok((self.without_header(&web, parts)?, None));
        };
        // The default secret is public, so it counts only where anonymous access is allowed.
        if (self.has_secret || is_open) && self.now.cluster().is_ok_and(|cluster| cluster.is_operator(header))
        {
            return Ok((Caller::operator(), None));
        }
        let shown = shown(header)?;
        if let Some(identified) = self.check_key(&shown)? {
            return Ok(identified);
        }
        if let Some(caller) = check_token(&web, &shown)? {
            return Ok((caller, None));
        }
        let (from, name) = (client_of(parts), shown.name());
        let whose = [from.as_str(), &name];
        if let Some(identified) = self.check_password(&web, header, &shown, whose).await {
            return Ok(identified);
        }
        if self.failures.are_too_many(whose) {
            return Err(ApiError::too_many("too many wrong credentials: try again in a minute"));
        }
        if self.failures.count(whose, header) {
            let (who, what) = (name, "sign-in refused".to_owned());
            self.audit.note(AuditEntry { who, from, what, status: 401, ..AuditEntry::default() });
        }
        Err(wrong())
    }

    /// Records a denied request of an authenticated caller in the audit log. The entries are rate-limited, so
    /// that they cannot fill the disk.
    pub(super) fn note_refusal(&self, caller: &Caller, parts: &Parts, error: &ApiError) {
        let ((status, with), who, from) = (error.clone().into_plain(), caller.name.clone(), client_of(parts));
        let what = format!("{} {}", parts.method, parts.uri.path());
        if caller.proof != Proof::None
            && self.trespasses.count([&who, &from], format!("{what} {with}").as_bytes())
        {
            self.audit.note(AuditEntry {
                who,
                from,
                what,
                with,
                status: status.as_u16(),
                ..AuditEntry::default()
            });
        }
    }

    /// Identifies the caller by its session cookie or client certificate, or as anonymous.
    fn without_header(&self, web: &Web, parts: &Parts) -> Result<Caller, ApiError> {
        if web.provider.is_some()
            && let Some(person) = Person::signed_in(&parts.headers, &self.cookie_keys()?)
        {
            return Ok(Caller::known(format!("person {}", person.name), web.roles.of(person.names())));
        }
        let names = certified(parts);
        if let Some(name) = names.first().filter(|_| !web.roles.is_empty()) {
            let grants = web.roles.of(names.iter().cloned().map(Name::Certificate));
            return Ok(Caller::known(format!("certificate {name}"), grants));
        }
        if !web.is_open(self.allows_anonymous) {
            return Err(wrong());
        }
        // A node without a secret is reachable only from this host, so a user of the web UI there may also
        // change the cluster.
        if !self.has_secret && is_page_on_this_host(&client_of(parts), &parts.headers) {
            return Ok(Caller::operator());
        }
        Ok(Caller::anonymous(unless_admin(self.has_secret)))
    }

    /// Authenticates an API key.
    fn check_key(&self, shown: &Shown) -> Result<Option<Identified>, ApiError> {
        let (token, tenant) = match shown {
            Shown::Token(token) => (token, None),
            Shown::Password(name, password) => (password, Some(name.clone()).filter(|name| !name.is_empty())),
        };
        if !saturn_cluster::is_key(token) {
            return Ok(None);
        }
        let Some((id, key)) = self.now.cluster()?.holder(token)? else { return Ok(None) };
        self.key_uses.lock().insert(id.clone(), clock::unix_ms());
        Ok(Some((Caller::holder(id, key), tenant)))
    }

    /// Authenticates a user of the web configuration. On an open node without users, the user name is the
    /// tenant.
    async fn check_password(
        &self,
        web: &Web,
        header: &[u8],
        shown: &Shown,
        whose: [&str; 2],
    ) -> Option<Identified> {
        let Shown::Password(name, password) = shown else { return None };
        let Some(users) = &web.users else {
            let is_open = web.is_open(self.allows_anonymous) && !saturn_cluster::is_key(password);
            return is_open.then(|| (Caller::anonymous(unless_admin(self.has_secret)), Some(name.clone())));
        };
        let is_right = match users.remembers(header) {
            Some(is_right) => is_right,
            None => !self.failures.are_too_many(whose) && users.has(header).await,
        };
        is_right.then(|| {
            let everything = || vec![unless_admin(self.has_secret)];
            let roles = Some(&web.roles).filter(|roles| !roles.is_empty());
            let grants = roles.map_or_else(everything, |roles| roles.of([Name::User(name.clone())]));
            (Caller::known(format!("user {name}"), grants), None)
        })
    }
}

/// Whether the request comes from Saturn's own web UI in a browser on this host.
///
/// Any client can send the browser's headers, so the connection must also come from this host, and not
/// through a proxy. A host name other than `localhost` could resolve to anything.
fn is_page_on_this_host(from: &str, headers: &HeaderMap) -> bool {
    let is_loopback = |address: &str| address.parse().is_ok_and(|address: IpAddr| address.is_loopback());
    if !is_loopback(from) || PASSED_ON.iter().any(|header| headers.contains_key(*header)) {
        return false;
    }
    let text = |name: HeaderName| headers.get(name).and_then(|value| value.to_str().ok());
    let page = text(ORIGIN).or(text(REFERER)).and_then(|page| page.parse::<Uri>().ok());
    let host = page.as_ref().and_then(Uri::host).unwrap_or_default().trim_matches(['[', ']']);
    let is_here = host == "localhost" || is_loopback(host);
    is_here && headers.get("sec-fetch-site").is_some_and(|site| site == "same-origin")
}

/// Authenticates a token of an external issuer.
fn check_token(web: &Web, shown: &Shown) -> Result<Option<Caller>, ApiError> {
    let Shown::Token(token) = shown else { return Ok(None) };
    let mut unknown = None;
    for issuer in &web.issuers {
        match issuer.owner(token) {
            Ok(owner) => {
                let grants = web.roles.of(owner.names.iter().cloned());
                return Ok(Some(Caller::known(format!("subject {}", owner.name), grants)));
            }
            Err(Unverified::Invalid) => {}
            Err(unverified) => unknown = Some(ApiError::unavailable(unverified.to_string())),
        }
    }
    unknown.map_or(Ok(None), Err)
}

/// Finds an API key where the clients of InfluxDB, Grafana Cloud or Datadog put theirs.
fn foreign_key(parts: &Parts) -> Option<String> {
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
        .find(|key| saturn_cluster::is_key(key))
        .map(str::to_owned)
}

/// Whether the header is what InfluxDB clients send without configured credentials: any token, or
/// `root:root`.
fn is_placeholder(header: &[u8]) -> bool {
    header.starts_with(b"Token") || header == b"Basic cm9vdDpyb290"
}

fn shown(header: &[u8]) -> Result<Shown, ApiError> {
    let token = || {
        let (scheme, token) = std::str::from_utf8(header).ok()?.split_once(' ')?;
        scheme.eq_ignore_ascii_case("bearer").then(|| token.trim().to_owned())
    };
    if let Some(token) = token() {
        return Ok(Shown::Token(token));
    }
    let basic = name_and_password(header).map_err(|malformed| ApiError::bad_data(malformed.to_string()))?;
    basic.map(|(name, password)| Shown::Password(name, password)).ok_or_else(wrong)
}

/// The error for all failed authentications. It does not reveal which part was wrong.
fn wrong() -> ApiError {
    ApiError::unauthorized(
        "missing or wrong credentials: send an API key (`Authorization: Bearer saturn_...`, or as the password of \
         basic authentication), or a user and password",
    )
}

#[cfg(test)]
mod tests {
    use axum::http::HeaderValue;

    use super::*;

    #[test]
    fn only_pages_on_this_host_may_change_a_cluster_without_a_secret() {
        let headers = |site: &str, name: HeaderName, page: &str| {
            let site = (HeaderName::from_static("sec-fetch-site"), site.parse().expect("text"));
            HeaderMap::from_iter([site, (name, page.parse().expect("text"))])
        };
        let asks = |site: &str, name: HeaderName, page: &str| {
            is_page_on_this_host("127.0.0.1", &headers(site, name, page))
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
        assert!(!is_page_on_this_host("127.0.0.1", &HeaderMap::new()));
        // Any client can send these headers.
        let mut said = headers("same-origin", ORIGIN, "http://localhost:9090");
        assert!(is_page_on_this_host("::1", &said) && !is_page_on_this_host("10.0.0.7", &said));
        said.insert("x-forwarded-for", HeaderValue::from_static("10.0.0.7"));
        assert!(!is_page_on_this_host("::1", &said));
    }
}
