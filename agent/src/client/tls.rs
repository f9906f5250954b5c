//! Builds a rustls client configuration from Prometheus's `tls_config`.

use std::sync::{Arc, LazyLock};

use anyhow::{Context as _, bail, ensure};
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::{Resumption, verify_server_cert_signed_by_trust_anchor, verify_server_name};
use rustls::crypto::{WebPkiSupportedAlgorithms, aws_lc_rs, verify_tls12_signature, verify_tls13_signature};
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName, UnixTime};
use rustls::server::ParsedCertificate;
use rustls::{ClientConfig, DigitallySignedStruct, Error, RootCertStore, SignatureScheme};

use super::inline_or_file;
use crate::config::http::TlsConfig;

/// The system's CA certificates. They are loaded on first use, because most targets do not use TLS.
static SYSTEM_ROOTS: LazyLock<RootCertStore> =
    LazyLock::new(|| store(rustls_native_certs::load_native_certs().certs));

fn store(certificates: Vec<CertificateDer<'static>>) -> RootCertStore {
    let mut store = RootCertStore::empty();
    store.add_parsable_certificates(certificates);
    store
}

fn certificates(pem: &str) -> anyhow::Result<Vec<CertificateDer<'static>>> {
    let found: Vec<_> = CertificateDer::pem_slice_iter(pem.as_bytes()).flatten().collect();
    ensure!(!found.is_empty(), "invalid certificate in tls_config: expected PEM format");
    Ok(found)
}

#[derive(Debug)]
struct Verifier {
    /// CA certificates that replace the system's.
    roots: Option<RootCertStore>,
    /// The server name to verify instead of the host in the URL.
    name: Option<ServerName<'static>>,
    insecure_skip_verify: bool,
    algorithms: WebPkiSupportedAlgorithms,
}

impl ServerCertVerifier for Verifier {
    fn verify_server_cert(
        &self,
        certificate: &CertificateDer<'_>,
        chain: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        _: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        if !self.insecure_skip_verify {
            let certificate = ParsedCertificate::try_from(certificate)?;
            let roots = self.roots.as_ref().unwrap_or_else(|| &SYSTEM_ROOTS);
            verify_server_cert_signed_by_trust_anchor(&certificate, roots, chain, now, self.algorithms.all)?;
            verify_server_name(&certificate, self.name.as_ref().unwrap_or(name))?;
        }
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_tls12_signature(message, certificate, signed, &self.algorithms)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_tls13_signature(message, certificate, signed, &self.algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.algorithms.supported_schemes()
    }
}

pub(super) fn config(tls: &TlsConfig) -> anyhow::Result<ClientConfig> {
    let provider = aws_lc_rs::default_provider();
    let verifier = Verifier {
        roots: inline_or_file(&tls.ca, &tls.ca_file)?.as_deref().map(certificates).transpose()?.map(store),
        name: tls
            .server_name
            .clone()
            .map(ServerName::try_from)
            .transpose()
            .context("tls_config.server_name")?,
        insecure_skip_verify: tls.insecure_skip_verify,
        algorithms: provider.signature_verification_algorithms,
    };
    let newest = [&rustls::version::TLS13];
    let versions =
        if tls.min_version.as_deref() == Some("TLS13") { &newest } else { rustls::DEFAULT_VERSIONS };
    let builder = ClientConfig::builder_with_provider(provider.into()).with_protocol_versions(versions)?;
    let builder = builder.dangerous().with_custom_certificate_verifier(Arc::new(verifier));
    let mut config =
        match (inline_or_file(&tls.cert, &tls.cert_file)?, inline_or_file(&tls.key, &tls.key_file)?) {
            (None, None) => builder.with_no_client_auth(),
            (Some(certificate), Some(key)) => {
                let key = PrivateKeyDer::from_pem_slice(key.as_bytes())
                    .ok()
                    .context("invalid key in tls_config: expected PEM format")?;
                builder.with_client_auth_cert(certificates(&certificate)?, key)?
            }
            _ => bail!("tls_config requires both a client certificate and a key"),
        };
    // Session resumption is not needed, because connections stay open.
    config.resumption = Resumption::disabled();
    Ok(config)
}
