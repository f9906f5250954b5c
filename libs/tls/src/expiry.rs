//! Finds the earliest expiry in a certificate chain.

use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};

use rustls::pki_types::CertificateDer;
use x509_parser::certificate::X509Certificate;

fn parse_all<'a>(certificates: &'a [CertificateDer<'_>]) -> Vec<X509Certificate<'a>> {
    let parsed = certificates.iter().map(|certificate| x509_parser::parse_x509_certificate(certificate));
    parsed.filter_map(|parsed| Some(parsed.ok()?.1)).collect()
}

/// Returns when the first certificate of a chain or one of its issuers expires, in Unix seconds. Issuers are looked up in the
/// rest of the chain and in `authorities`. If an issuer has several certificates, as during a renewal, the latest counts.
pub fn earliest_expiry(chain: &[CertificateDer<'_>], authorities: &[CertificateDer<'_>]) -> Option<i64> {
    let not_after = |certificate: &X509Certificate<'_>| certificate.validity().not_after.timestamp();
    let mut current = parse_all(chain.get(..1)?).pop()?;
    let mut issuers = [parse_all(&chain[1..]), parse_all(authorities)].concat();

    let mut earliest = not_after(&current);
    while current.issuer() != current.subject() {
        let own = issuers.extract_if(.., |issuer| issuer.subject() == current.issuer());
        let Some(issuer) = own.max_by_key(not_after) else { break };
        earliest = earliest.min(not_after(&issuer));
        current = issuer;
    }
    Some(earliest)
}

/// The earliest expiry in the server certificates that a client has seen. Clones share it.
#[derive(Clone, Debug)]
pub struct SeenExpiry(Arc<AtomicI64>);

impl Default for SeenExpiry {
    fn default() -> Self {
        Self(Arc::new(AtomicI64::new(i64::MAX)))
    }
}

impl SeenExpiry {
    /// Unix seconds, or `None` before the first handshake.
    pub fn get(&self) -> Option<i64> {
        Some(self.0.load(Ordering::Relaxed)).filter(|seconds| *seconds < i64::MAX)
    }

    pub(crate) fn record(&self, seconds: Option<i64>) {
        self.0.fetch_min(seconds.unwrap_or(i64::MAX), Ordering::Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use rcgen::{CertificateParams, CertifiedIssuer, DnType, KeyPair, date_time_ymd};

    use super::*;

    fn params(name: &str, year: i32) -> CertificateParams {
        let mut params = CertificateParams::default();
        params.distinguished_name.push(DnType::CommonName, name);
        params.not_after = date_time_ymd(year, 1, 1);
        params
    }

    #[test]
    fn every_issuer_counts_but_no_other_certificate() {
        let key = || KeyPair::generate().unwrap();
        let root = |name, year| CertifiedIssuer::self_signed(params(name, year), key()).unwrap();
        for (years, expected) in
            [([2040, 2050, 2060], 2040), ([2050, 2041, 2060], 2041), ([2050, 2060, 2042], 2042)]
        {
            let own = root("root", years[2]);
            let intermediate =
                CertifiedIssuer::signed_by(params("intermediate", years[1]), key(), &own).unwrap();
            let leaf = params("leaf", years[0]).signed_by(&key(), &intermediate).unwrap();

            let authorities =
                [&root("other", 2030), &root("root", 2031), &own].map(|root| root.der().clone());
            let expiry = earliest_expiry(&[leaf.der().clone(), intermediate.der().clone()], &authorities);
            assert_eq!(expiry, Some(date_time_ymd(expected, 1, 1).unix_timestamp()));
        }
    }
}
