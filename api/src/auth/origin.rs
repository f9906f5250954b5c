//! Protects a node from the pages of other sites in its users' browsers. A browser on the node's host can
//! reach loopback addresses, and adds cookies, passwords and client certificates by itself.

use std::net::IpAddr;

use axum::http::header::{AUTHORIZATION, CONTENT_TYPE, HOST, ORIGIN};
use axum::http::request::Parts;
use axum::http::uri::{Authority, Uri};
use axum::http::{Method, Version};
use saturn_ring::AccessScope;

use super::permission::Permission;

/// The entry of a list that allows everything.
const ANY: &str = "*";

/// The sites whose pages may use a node.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SitePolicy {
    /// The host names, besides `localhost`, under which clients without credentials may reach the node.
    /// `None` if the node does not listen on a loopback address.
    pub hosts: Option<Vec<String>>,
    /// The origins, besides the node's own, whose pages may change something.
    pub origins: Vec<String>,
}

/// A request that the [`SitePolicy`] rejects.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum ForeignSite {
    #[error(
        "host {0:?} is not allowed without credentials: add it to --http.allowed-hosts \
         (err-saturn-foreign-site)"
    )]
    Host(String),
    #[error(
        "cross-site request rejected: add {0:?} to --http.allowed-origins if you trust it \
         (err-saturn-foreign-site)"
    )]
    Origin(String),
}

impl ForeignSite {
    /// The flag that allows the request, and what was blocked.
    pub(crate) fn setting(&self) -> (&'static str, String) {
        match self {
            Self::Host(host) => ("--http.allowed-hosts", format!("requests for the host {host:?}")),
            Self::Origin(origin) => ("--http.allowed-origins", format!("changes from pages of {origin:?}")),
        }
    }
}

fn header<'a>(parts: &'a Parts, name: &str) -> Option<&'a str> {
    parts.headers.get(name).map(|value| value.to_str().unwrap_or("(invalid)"))
}

/// The host and port that the client asked for.
pub(super) fn authority(parts: &Parts) -> Option<&str> {
    header(parts, HOST.as_str()).or(parts.uri.authority().map(Authority::as_str))
}

/// Whether a request is a gRPC call. A page cannot imitate one, because browsers send `Origin` with every POST.
fn is_grpc(parts: &Parts) -> bool {
    (parts.version, &parts.method) == (Version::HTTP_2, &Method::POST)
        && header(parts, CONTENT_TYPE.as_str()).is_some_and(|text| text.starts_with("application/grpc"))
        && !parts.headers.contains_key(ORIGIN)
}

impl SitePolicy {
    /// Rejects a request without credentials for an unknown host name. Another site can make its own name
    /// resolve to this host (DNS rebinding), and its pages could then read the responses.
    pub(crate) fn check_host(&self, parts: &Parts) -> Result<(), ForeignSite> {
        let (Some(allowed), Some(text)) = (&self.hosts, authority(parts)) else { return Ok(()) };
        let parsed = text.parse::<Authority>().ok();
        let host = parsed.as_ref().map_or(text, Authority::host).trim_end_matches('.');
        let is_allowed = host.trim_matches(['[', ']']).parse::<IpAddr>().is_ok()
            || host.rsplit('.').next().is_some_and(|last| last.eq_ignore_ascii_case("localhost"))
            || allowed.iter().any(|name| name == ANY || name.eq_ignore_ascii_case(host));
        if is_allowed || is_grpc(parts) { Ok(()) } else { Err(ForeignSite::Host(host.to_owned())) }
    }

    /// Rejects a change that a page of another site requests (CSRF).
    pub(crate) fn check_origin(&self, parts: &Parts, permission: Permission) -> Result<(), ForeignSite> {
        if parts.method.is_safe() || permission.scope() == Some(AccessScope::Read) {
            return Ok(());
        }
        let (origin, site) = (header(parts, ORIGIN.as_str()), header(parts, "sec-fetch-site"));
        let is_listed = |entry: &str| self.origins.iter().any(|allowed| allowed.eq_ignore_ascii_case(entry));
        // A browser never adds a bearer token by itself.
        let has_token = header(parts, AUTHORIZATION.as_str()).is_some_and(|text| text.starts_with("Bearer "));
        let is_exempt = is_listed(ANY) || has_token;
        let is_allowed = origin.is_some_and(is_listed)
            || match (site, origin) {
                (Some("same-origin" | "none"), _) | (None, None) => true,
                (Some(_), _) => is_exempt && !permission.is_administration(),
                // Browsers send `Sec-Fetch-Site` only over HTTPS and to loopback addresses.
                (None, Some(origin)) => is_exempt || is_same_site(origin, parts),
            };
        if is_allowed { Ok(()) } else { Err(ForeignSite::Origin(origin.unwrap_or("null").to_owned())) }
    }
}

/// Whether an origin is the address under which the client has reached the node or its proxy.
fn is_same_site(origin: &str, parts: &Parts) -> bool {
    let Some(page) = origin.parse::<Uri>().ok().filter(|uri| uri.scheme().is_some()) else { return false };
    let mut own = authority(parts).into_iter().chain(header(parts, "x-forwarded-host"));
    own.any(|own| page.authority().is_some_and(|page| page == own))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn post(headers: &[(&str, &str)]) -> Parts {
        let request = headers
            .iter()
            .fold(axum::http::Request::post("/"), |request, (name, value)| request.header(*name, *value));
        request.body(()).unwrap().into_parts().0
    }

    #[test]
    fn only_addresses_and_known_names_are_served_without_credentials() {
        let policy = SitePolicy { hosts: Some(vec!["saturn.example.com".into()]), origins: Vec::new() };
        for host in ["127.0.0.1:9090", "[::1]:9090", "localhost", "app.localhost:1", "Saturn.example.com:443"]
        {
            assert_eq!(policy.check_host(&post(&[("host", host)])), Ok(()), "{host}");
        }
        for host in ["other.test:9090", "localhost.other.test", "127.0.0.1.other.test"] {
            assert!(policy.check_host(&post(&[("host", host)])).is_err(), "{host}");
        }
    }

    #[test]
    fn grpc_clients_may_use_any_host_name() {
        let policy = SitePolicy { hosts: Some(Vec::new()), origins: Vec::new() };
        let is_allowed = |version, headers: &[(&str, &str)]| {
            let mut parts = post(&[&[("host", "saturn")], headers].concat());
            parts.version = version;
            policy.check_host(&parts).is_ok()
        };
        let grpc = ("content-type", "application/grpc");
        assert!(is_allowed(Version::HTTP_2, &[grpc]));
        assert!(!is_allowed(Version::HTTP_2, &[grpc, ("origin", "http://saturn")]));
        assert!(!is_allowed(Version::HTTP_2, &[]) && !is_allowed(Version::HTTP_11, &[grpc]));
    }

    #[test]
    fn changes_need_the_same_origin() {
        let check = |origins: &[&str], scope, headers: &[(&str, &str)]| {
            let policy =
                SitePolicy { hosts: None, origins: origins.iter().map(ToString::to_string).collect() };
            policy.check_origin(&post(headers), Permission::Tenant(scope)).is_ok()
        };
        let (foreign, own) =
            ([("host", "a:1"), ("origin", "http://b")], [("host", "a:1"), ("origin", "http://a:1")]);
        let cross_site = [("origin", "http://b"), ("sec-fetch-site", "cross-site")];
        for scope in [AccessScope::Write, AccessScope::Rules] {
            assert!(
                check(&[], scope, &own) && check(&[], scope, &[]) && check(&["http://b"], scope, &cross_site)
            );
            assert!(
                !check(&[], scope, &foreign)
                    && !check(&[], scope, &cross_site)
                    && check(&["*"], scope, &foreign)
            );
        }
        assert!(check(&[], AccessScope::Read, &foreign) && !check(&["*"], AccessScope::Rules, &cross_site));
    }
}
