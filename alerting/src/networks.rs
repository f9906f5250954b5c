//! Restricts the addresses of notification receivers. Tenants configure these addresses, so they must not
//! reach the operator's private networks (SSRF).

use std::net::{IpAddr, SocketAddr};

use ipnet::IpNet;
use reqwest::Url;
use reqwest::dns::{Name, Resolve, Resolving};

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

/// The private networks to which notifications may be sent.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct AllowedNetworks(pub Vec<IpNet>);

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
}

impl AllowedNetworks {
    /// Whether a notification may be sent to an address.
    fn allows(&self, address: IpAddr) -> bool {
        let address = address.to_canonical();
        let is_in = |network: &str| network.parse::<IpNet>().expect("valid").contains(&address);
        self.0.iter().any(|network| network.contains(&address))
            || !PRIVATE.iter().any(|network| is_in(network))
    }

    /// Resolves a host and returns its allowed addresses.
    pub(crate) async fn resolve(&self, host: &str, port: u16) -> Result<Vec<SocketAddr>, AddressError> {
        let host = host.trim_matches(['[', ']']);
        let found = tokio::net::lookup_host((host, port)).await;
        let found: Vec<SocketAddr> =
            found.map_err(|reason| AddressError::Lookup { host: host.to_owned(), reason })?.collect();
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

    /// Rejects a URL with a private IP address. Host names are checked when they are resolved for a
    /// connection.
    pub(crate) fn check(&self, url: &str) -> Result<(), AddressError> {
        let url = Url::parse(url).map_err(|error| AddressError::InvalidUrl(error.to_string()))?;
        let host = url.host_str().unwrap_or_default().trim_matches(['[', ']']);
        match host.parse::<IpAddr>() {
            Ok(address) if !self.allows(address) => Err(AddressError::Private(address)),
            _ => Ok(()),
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
        let some = AllowedNetworks(vec!["10.1.0.0/16".parse().expect("valid")]);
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
        let all =
            AllowedNetworks(vec!["127.0.0.0/8".parse().expect("valid"), "::1/128".parse().expect("valid")]);
        assert!(!all.resolve("localhost", 80).await.expect("allowed").is_empty());
    }
}
