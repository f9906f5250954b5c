//! Restricts the addresses of notification receivers. Tenants configure these addresses, so they must not
//! reach the operator's private networks (SSRF).

use std::net::{IpAddr, SocketAddr, UdpSocket};

use ipnet::IpNet;
use reqwest::Url;
use reqwest::dns::{Name, Resolve, Resolving};
use saturn_ruler::alertmanager::payloads::SendError;

/// Networks that are not on the public internet: this host, private ones, and those with a special meaning (RFC 6890).
const PRIVATE: [&str; 24] = [
    "0.0.0.0/8",
    "10.0.0.0/8",
    "100.64.0.0/10",
    "127.0.0.0/8",
    "169.254.0.0/16",
    "172.16.0.0/12",
    "192.0.0.0/24",
    "192.0.2.0/24",
    "192.88.99.0/24",
    "192.168.0.0/16",
    "198.18.0.0/15",
    "198.51.100.0/24",
    "203.0.113.0/24",
    "224.0.0.0/3",
    "::/127",
    "64:ff9b::/96",
    "64:ff9b:1::/48",
    "100::/64",
    "2001::/23",
    "2001:db8::/32",
    "2002::/16",
    "fc00::/7",
    "fe80::/10",
    "ff00::/8",
];

/// The ID in the errors about private addresses.
pub(crate) const PRIVATE_ADDRESS_ERROR: &str = "err-saturn-receiver-private-address";

/// The addresses to which notifications may be sent.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct AllowedNetworks {
    /// The private networks that are allowed.
    private: Vec<IpNet>,
    /// The addresses on which this node listens. They are never allowed, because a node trusts its own host.
    own: Vec<SocketAddr>,
    /// The port of the connection for which this value resolves names. An HTTP client does not pass it.
    port: Option<u16>,
}

/// The reason why a notification cannot be sent to an address.
#[derive(Debug, thiserror::Error)]
pub(crate) enum AddressError {
    #[error("invalid receiver address: {0}")]
    InvalidUrl(String),
    #[error("cannot resolve {host}: {reason}")]
    Lookup { host: String, reason: std::io::Error },
    #[error("{0} does not resolve to any address")]
    NoAddress(String),
    #[error(
        "{host} resolves to private address {address}: allow it with --alerting.private-networks \
         (err-saturn-receiver-private-address)"
    )]
    PrivateHost { host: String, address: IpAddr },
    #[error(
        "{0} is a private address: allow it with --alerting.private-networks \
         (err-saturn-receiver-private-address)"
    )]
    Private(IpAddr),
    #[error("{0} is an address of this Saturn node, which cannot receive notifications")]
    Own(SocketAddr),
}

impl AddressError {
    fn is_lookup_failure(&self) -> bool {
        matches!(self, Self::Lookup { .. } | Self::NoAddress(_))
    }
}

impl From<AddressError> for SendError {
    fn from(error: AddressError) -> Self {
        if error.is_lookup_failure() { Self::retryable(error) } else { Self::permanent(error) }
    }
}

impl AllowedNetworks {
    /// Allows public addresses and the `private` networks, except for the node's `own` listeners.
    pub fn new(private: Vec<IpNet>, own: Vec<SocketAddr>) -> Self {
        Self { private, own, port: None }
    }

    /// The resolver for a client that connects to this URL, if this node listens on its port.
    pub(crate) fn for_own_ports(&self, url: &str) -> Option<Self> {
        let port = Url::parse(url).ok()?.port_or_known_default();
        self.own.iter().any(|own| Some(own.port()) == port).then(|| Self { port, ..self.clone() })
    }

    /// Rejects an address on which this node listens.
    fn check_own(&self, address: IpAddr, port: u16) -> Result<(), AddressError> {
        let address = address.to_canonical();
        let is_local = || UdpSocket::bind((address, 0)).is_ok();
        let is_own = |own: &SocketAddr| {
            own.port() == port
                && (address.is_unspecified()
                    || own.ip() == address
                    || own.ip().is_unspecified() && is_local())
        };
        if self.own.iter().any(is_own) { Err(AddressError::Own((address, port).into())) } else { Ok(()) }
    }

    /// Whether a notification may be sent to an address.
    fn allows(&self, address: IpAddr) -> bool {
        let address = address.to_canonical();
        let is_in = |network: &str| network.parse::<IpNet>().expect("valid").contains(&address);
        self.private.iter().any(|network| network.contains(&address))
            || !PRIVATE.iter().any(|network| is_in(network))
    }

    /// Resolves a host and returns its allowed addresses.
    pub(crate) async fn resolve(&self, host: &str, port: u16) -> Result<Vec<SocketAddr>, AddressError> {
        let host = host.trim_matches(['[', ']']);
        let found = tokio::net::lookup_host((host, port)).await;
        let found: Vec<SocketAddr> =
            found.map_err(|reason| AddressError::Lookup { host: host.to_owned(), reason })?.collect();
        for address in &found {
            self.check_own(address.ip(), self.port.unwrap_or(port))?;
        }
        let allowed: Vec<SocketAddr> =
            found.iter().copied().filter(|address| self.allows(address.ip())).collect();
        match found.first() {
            Some(address) if allowed.is_empty() => {
                Err(AddressError::PrivateHost { host: host.to_owned(), address: address.ip() })
            }
            Some(_) => Ok(allowed),
            None => Err(AddressError::NoAddress(host.to_owned())),
        }
    }

    /// Returns the allowed addresses of a URL's host.
    pub(crate) async fn resolve_url(&self, url: &Url) -> Result<Vec<SocketAddr>, AddressError> {
        self.resolve(url.host_str().unwrap_or_default(), url.port_or_known_default().unwrap_or_default())
            .await
    }

    /// Rejects a URL whose host is known to be forbidden. A name that this node cannot resolve passes.
    pub(crate) async fn check_resolved(&self, url: &Url) -> Result<(), AddressError> {
        self.check(url.as_str())?;
        self.resolve_url(url).await.err().filter(|error| !error.is_lookup_failure()).map_or(Ok(()), Err)
    }

    /// Rejects a URL with a private IP address. Host names are checked when they are resolved for a
    /// connection.
    pub(crate) fn check(&self, url: &str) -> Result<(), AddressError> {
        let url = Url::parse(url).map_err(|error| AddressError::InvalidUrl(error.to_string()))?;
        let host = url.host_str().unwrap_or_default().trim_matches(['[', ']']);
        match host.parse::<IpAddr>() {
            Ok(address) if !self.allows(address) => Err(AddressError::Private(address)),
            Ok(address) => self.check_own(address, url.port_or_known_default().unwrap_or_default()),
            Err(_) => Ok(()),
        }
    }
}

impl Resolve for AllowedNetworks {
    fn resolve(&self, name: Name) -> Resolving {
        let networks = self.clone();
        Box::pin(async move {
            let addresses = networks.resolve(name.as_str(), 0).await?;
            let addresses: reqwest::dns::Addrs = Box::new(addresses.into_iter());
            Ok(addresses)
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn private_addresses_are_rejected_unless_allowed() {
        let some = AllowedNetworks::new(vec!["10.1.0.0/16".parse().expect("valid")], Vec::new());
        for (url, is_public, is_allowed) in [
            ("https://8.8.8.8/x", true, true),
            ("http://10.1.2.3/x", false, true),
            ("http://10.2.0.1/x", false, false),
            ("http://127.0.0.1:80", false, false),
            ("http://2130706433/", false, false),
            ("http://169.254.169.254/latest/meta-data", false, false),
            ("http://[::1]/", false, false),
            ("http://[::ffff:192.168.0.1]/", false, false),
            ("http://[fd00::1]/", false, false),
            ("http://[2606:4700::1111]/", true, true),
        ] {
            assert_eq!(AllowedNetworks::default().check(url).is_ok(), is_public, "{url}");
            assert_eq!(some.check(url).is_ok(), is_allowed, "{url}");
        }
    }

    #[tokio::test]
    async fn names_are_checked_by_their_addresses() {
        let error =
            AllowedNetworks::default().resolve("localhost", 80).await.expect_err("private").to_string();
        assert!(error.contains(": allow it with --alerting.private-networks"), "{error}");
        let all = AllowedNetworks::new(
            vec!["127.0.0.0/8".parse().expect("valid"), "::1/128".parse().expect("valid")],
            Vec::new(),
        );
        assert!(!all.resolve("localhost", 80).await.expect("allowed").is_empty());
    }

    #[tokio::test]
    async fn own_ports_are_rejected_even_in_an_allowed_network() {
        let networks = AllowedNetworks::new(
            vec!["0.0.0.0/0".parse().unwrap(), "::/0".parse().unwrap()],
            vec!["0.0.0.0:9090".parse().unwrap()],
        );
        for url in ["http://127.0.0.2:9090/", "http://0.0.0.0:9090/", "http://[::ffff:127.0.0.1]:9090/"] {
            assert!(matches!(networks.check(url), Err(AddressError::Own(_))), "{url}");
        }
        assert!(
            networks.check("http://127.0.0.1:9091/").is_ok()
                && networks.for_own_ports("http://localhost/").is_none()
        );
        let resolver = networks.for_own_ports("http://localhost:9090/").unwrap();
        assert!(matches!(resolver.resolve("localhost", 0).await, Err(AddressError::Own(_))));
    }
}
