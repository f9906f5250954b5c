//! Listen addresses. `:PORT` stands for all interfaces, with IPv4 and IPv6.

use std::borrow::Cow;
use std::net::{AddrParseError, IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, UdpSocket};
use std::sync::LazyLock;

use serde::Deserialize;

/// The address that covers both IP families, or IPv4 on a host where one socket cannot serve both.
static ALL_INTERFACES: LazyLock<IpAddr> = LazyLock::new(|| {
    // This sends no packet, and fails unless the IPv6 socket serves IPv4 too.
    let ipv4_peer = (Ipv4Addr::LOCALHOST.to_ipv6_mapped(), 9);
    let probe = UdpSocket::bind((Ipv6Addr::UNSPECIFIED, 0)).and_then(|socket| socket.connect(ipv4_peer));
    if probe.is_ok() { Ipv6Addr::UNSPECIFIED.into() } else { Ipv4Addr::UNSPECIFIED.into() }
});

/// Completes `:PORT` to `HOST:PORT`, and returns any other text as it is.
pub fn with_host(address: &str) -> Cow<'_, str> {
    match address.strip_prefix(':').and_then(|port| port.parse().ok()) {
        Some(port) => SocketAddr::new(*ALL_INTERFACES, port).to_string().into(),
        None => address.into(),
    }
}

/// `IP:PORT` or `:PORT` in a configuration file.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
#[serde(try_from = "String")]
pub struct ListenAddress(pub SocketAddr);

impl TryFrom<String> for ListenAddress {
    type Error = AddrParseError;

    fn try_from(text: String) -> Result<Self, AddrParseError> {
        with_host(&text).parse().map(Self)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_port_without_a_host_is_completed() {
        let parse = |text: &str| ListenAddress::try_from(text.to_owned()).map(|address| address.0);
        assert!(parse(":9090").is_ok_and(|address| address.ip().is_unspecified() && address.port() == 9090));

        for unchanged in ["0.0.0.0:1", "[::1]:1", "localhost:1", "::1:1", ":", ":http", "/run/socket"] {
            assert_eq!(with_host(unchanged), unchanged);
        }
    }
}
