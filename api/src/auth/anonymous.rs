//! Decides which clients need no credentials. A node on a loopback address trusts the users of its host, but the
//! visitors of a reverse proxy on that host connect from loopback too.

use std::net::IpAddr;

use axum::http::Version;
use axum::http::request::Parts;
use axum::http::uri::Authority;

use super::origin::authority;

/// Headers that proxies add.
const PROXY_HEADERS: [&str; 7] = [
    "forwarded",
    "via",
    "x-forwarded-for",
    "x-forwarded-host",
    "x-forwarded-port",
    "x-forwarded-proto",
    "x-real-ip",
];

/// The clients that need no credentials if the web configuration has no users.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AnonymousAccess {
    /// None.
    Denied,
    /// Those on the node's host, and the visitors of a proxy there until the cluster has an API key.
    Local,
    /// All.
    Allowed,
}

/// Whether a request shows that it has passed a proxy, or was meant for another host than this one.
pub(super) fn is_proxied(parts: &Parts) -> bool {
    // By default, nginx adds no header and replaces `Host`, but uses HTTP/1.0.
    parts.version == Version::HTTP_10
        || parts.headers.keys().any(|name| PROXY_HEADERS.contains(&name.as_str()))
        || authority(parts).is_some_and(|authority| !is_this_host(authority))
}

fn is_this_host(authority: &str) -> bool {
    let Ok(authority) = authority.parse::<Authority>() else { return false };
    let host = authority.host().trim_end_matches('.');
    match host.trim_matches(['[', ']']).parse::<IpAddr>() {
        Ok(address) => address.is_loopback() || address.is_unspecified(),
        Err(_) => host.rsplit('.').next().is_some_and(|last| last.eq_ignore_ascii_case("localhost")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn request(name: &str, value: &str) -> Parts {
        axum::http::Request::get("/").header(name, value).body(()).unwrap().into_parts().0
    }

    #[test]
    fn a_proxy_shows_in_its_headers_the_host_or_the_protocol() {
        for host in ["127.0.0.1:9090", "[::1]:9090", "localhost", "app.localhost:1", "0.0.0.0:9090"] {
            assert!(!is_proxied(&request("host", host)), "{host}");
        }
        for host in ["saturn.example.com", "10.0.0.1:9090", "localhost.example.com", "a b"] {
            assert!(is_proxied(&request("host", host)), "{host}");
        }
        for header in PROXY_HEADERS {
            assert!(is_proxied(&request(header, "a")), "{header}");
        }

        let mut from_nginx = request("host", "127.0.0.1:9090");
        from_nginx.version = Version::HTTP_10;
        assert!(is_proxied(&from_nginx));
    }
}
