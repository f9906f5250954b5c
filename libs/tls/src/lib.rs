//! TLS certificate handling for the node, the agent and `saturnctl`.
//!
//! By default, rustls follows the rules of the public web, and rejects certificates that `openssl` commonly
//! creates and that Prometheus accepts. This crate accepts them too:
//!
//! - [`ClientOptions`] builds a client configuration. `verifier.rs` lists the certificates that it trusts.
//! - [`identity`] pairs a certificate of any X.509 version with its private key.
//! - [`host_names`] lists the names that a certificate is valid for.

mod expiry;
mod verifier;

#[cfg(test)]
mod tests;

use std::net::IpAddr;
use std::sync::Arc;

use rustls::ClientConfig;
use rustls::crypto::aws_lc_rs;
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName};
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use rustls::version::{TLS12, TLS13};
use x509_parser::extensions::GeneralName;

pub use expiry::{SeenExpiry, earliest_expiry};
use verifier::Verifier;
pub use verifier::check_server_certificate;

/// An invalid certificate, key or TLS setting. Callers add the name of the file or setting.
#[derive(Debug, thiserror::Error)]
pub enum TlsError {
    /// The text has no certificate.
    #[error("no certificate found: expected PEM format")]
    NoCertificate,
    /// The certificate cannot be parsed.
    #[error("the certificate is not a valid X.509 certificate")]
    InvalidCertificate,
    /// The text has no private key.
    #[error("no private key found: expected an unencrypted key in PEM format")]
    NoKey,
    /// The key has an unsupported type or size.
    #[error("unsupported private key: expected RSA with at least 2048 bits, ECDSA or Ed25519")]
    UnsupportedKey,
    /// The key and the certificate have different public keys.
    #[error("the private key does not belong to the certificate")]
    KeyMismatch,
    /// The server name is neither a DNS name nor an IP address.
    #[error("invalid server_name {0:?}: expected a DNS name or an IP address")]
    InvalidServerName(String),
    /// Both supported protocol versions are disabled.
    #[error("min_version and max_version allow neither TLS12 nor TLS13")]
    NoVersion,
}

/// Parses the certificates of a PEM file.
///
/// # Errors
///
/// If there is none.
pub fn certificates(pem: &str) -> Result<Vec<CertificateDer<'static>>, TlsError> {
    let found: Vec<_> = CertificateDer::pem_slice_iter(pem.as_bytes()).flatten().collect();
    if found.is_empty() { Err(TlsError::NoCertificate) } else { Ok(found) }
}

/// Pairs a certificate chain with its private key in PEM format. Unlike rustls's own check, this works for
/// X.509 version 1.
///
/// # Errors
///
/// If either is invalid, or if they do not belong together.
pub fn identity(chain: Vec<CertificateDer<'static>>, key: &str) -> Result<Arc<SingleCertAndKey>, TlsError> {
    let key = PrivateKeyDer::from_pem_slice(key.as_bytes()).map_err(|_| TlsError::NoKey)?;
    let key = aws_lc_rs::sign::any_supported_type(&key).map_err(|_| TlsError::UnsupportedKey)?;
    let (_, leaf) = x509_parser::parse_x509_certificate(chain.first().ok_or(TlsError::NoCertificate)?)
        .map_err(|_| TlsError::InvalidCertificate)?;
    if key.public_key().is_some_and(|public| public.as_ref() != leaf.public_key().raw) {
        return Err(TlsError::KeyMismatch);
    }
    Ok(Arc::new(CertifiedKey::new(chain, key).into()))
}

/// Returns the DNS names and IP addresses of the first certificate in a PEM file.
///
/// # Errors
///
/// If there is no valid certificate.
pub fn host_names(pem: &str) -> Result<Vec<String>, TlsError> {
    let chain = certificates(pem)?;
    let (_, leaf) =
        x509_parser::parse_x509_certificate(&chain[0]).map_err(|_| TlsError::InvalidCertificate)?;
    let extension = leaf.subject_alternative_name().map_err(|_| TlsError::InvalidCertificate)?;
    let Some(extension) = extension else { return Ok(Vec::new()) };

    Ok(extension.value.general_names.iter().filter_map(host_name).collect())
}

fn host_name(name: &GeneralName<'_>) -> Option<String> {
    match name {
        GeneralName::DNSName(name) => Some((*name).to_owned()),
        GeneralName::IPAddress(bytes) => {
            let v4 = <[u8; 4]>::try_from(*bytes).map(IpAddr::from);
            let address = v4.or_else(|_| <[u8; 16]>::try_from(*bytes).map(IpAddr::from));
            Some(address.ok()?.to_string())
        }
        _ => None,
    }
}

/// Reads the system's CA certificates again. [`Trust::System`] reads them only once.
pub fn system_certificates() -> Vec<CertificateDer<'static>> {
    rustls_native_certs::load_native_certs().certs
}

/// The certificates that a client trusts.
#[derive(Clone, Debug, Default)]
pub enum Trust {
    /// The system's CA certificates.
    #[default]
    System,
    /// The system's CA certificates and these.
    SystemAnd(Vec<CertificateDer<'static>>),
    /// Only these certificates.
    Only(Vec<CertificateDer<'static>>),
    /// Any certificate, as with `insecure_skip_verify`.
    Any,
}

/// The TLS settings of a client.
#[derive(Default)]
pub struct ClientOptions {
    /// The server certificates to accept.
    pub trust: Trust,
    /// The name to verify instead of the host that the client connects to.
    pub server_name: Option<String>,
    /// The client certificate.
    pub identity: Option<Arc<SingleCertAndKey>>,
    /// Whether to refuse TLS 1.2.
    pub disable_tls12: bool,
    /// Whether to refuse TLS 1.3.
    pub disable_tls13: bool,
    /// Whether to offer HTTP/2.
    pub http2: bool,
    /// Receives the expiry of the servers' certificates.
    pub seen_expiry: Option<SeenExpiry>,
}

impl ClientOptions {
    /// Builds the rustls configuration.
    ///
    /// # Errors
    ///
    /// If the server name is invalid, or no protocol version is left.
    pub fn build(self) -> Result<ClientConfig, TlsError> {
        let provider = aws_lc_rs::default_provider();
        let name = self
            .server_name
            .map(|name| ServerName::try_from(name.clone()).map_err(|_| TlsError::InvalidServerName(name)));
        let verifier =
            Verifier::new(self.trust, name.transpose()?, provider.signature_verification_algorithms)
                .recording(self.seen_expiry);
        let versions: Vec<_> = [(&TLS13, self.disable_tls13), (&TLS12, self.disable_tls12)]
            .into_iter()
            .filter_map(|(version, is_disabled)| (!is_disabled).then_some(version))
            .collect();
        let builder = ClientConfig::builder_with_provider(provider.into())
            .with_protocol_versions(&versions)
            .map_err(|_| TlsError::NoVersion)?
            .dangerous()
            .with_custom_certificate_verifier(Arc::new(verifier));
        let mut config = match self.identity {
            Some(identity) => builder.with_client_cert_resolver(identity),
            None => builder.with_no_client_auth(),
        };
        if self.http2 {
            config.alpn_protocols = vec![b"h2".to_vec(), b"http/1.1".to_vec()];
        }
        Ok(config)
    }
}
