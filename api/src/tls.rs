//! TLS for the HTTP listener, configured like Prometheus's `tls_server_config`.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use rustls::crypto::{CryptoProvider, SupportedKxGroup, aws_lc_rs};
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject as _;
use rustls::server::WebPkiClientVerifier;
use rustls::server::danger::ClientCertVerifier;
use rustls::{NamedGroup, RootCertStore, ServerConfig, SupportedCipherSuite, SupportedProtocolVersion};
use saturn_formats::text_file;
use saturn_proto::report::{CredentialKind, CredentialReport};
use serde::Deserialize;
use tokio::net::TcpStream;
use tokio_rustls::TlsAcceptor;
use tokio_rustls::server::TlsStream;
use x509_parser::extensions::GeneralName;

use crate::config_error::{ConfigFileError, SettingError};

/// The section `tls_server_config`, with the keys of Prometheus.
#[derive(Debug, Default, Deserialize, PartialEq)]
#[serde(default, deny_unknown_fields)]
pub(crate) struct TlsSettings {
    cert_file: Option<PathBuf>,
    key_file: Option<PathBuf>,
    client_ca_file: Option<PathBuf>,
    client_auth_type: ClientAuth,
    client_allowed_sans: Vec<String>,
    min_version: Option<Version>,
    max_version: Option<Version>,
    cipher_suites: Vec<String>,
    curve_preferences: Vec<Curve>,
    /// Without effect, as in Prometheus.
    #[serde(rename = "prefer_server_cipher_suites")]
    _prefer_server_cipher_suites: bool,
}

/// Whether clients need a certificate. Prometheus has two more types, which accept any certificate.
#[derive(Clone, Copy, Debug, Default, Deserialize, PartialEq)]
enum ClientAuth {
    #[default]
    #[serde(alias = "")]
    NoClientCert,
    VerifyClientCertIfGiven,
    RequireAndVerifyClientCert,
}

#[derive(Clone, Copy, Debug, Deserialize, PartialEq, PartialOrd)]
enum Version {
    #[serde(rename = "TLS12")]
    Tls12,
    #[serde(rename = "TLS13")]
    Tls13,
}

#[derive(Clone, Copy, Debug, Deserialize, PartialEq)]
enum Curve {
    X25519,
    #[serde(rename = "CurveP256")]
    P256,
    #[serde(rename = "CurveP384")]
    P384,
    #[serde(rename = "CurveP521")]
    P521,
}

impl Curve {
    fn group(self) -> NamedGroup {
        match self {
            Self::X25519 => NamedGroup::X25519,
            Self::P256 => NamedGroup::secp256r1,
            Self::P384 => NamedGroup::secp384r1,
            Self::P521 => NamedGroup::secp521r1,
        }
    }
}

/// The contents of the certificate and key files.
#[derive(PartialEq)]
pub(crate) struct TlsFiles {
    certificate: String,
    key: String,
    client_authorities: Option<String>,
}

/// A TLS acceptor with one server certificate.
pub(crate) struct Tls {
    acceptor: TlsAcceptor,
    client_auth: ClientAuth,
    /// If not empty, a client certificate must contain one of these names.
    allowed_names: Vec<String>,
    /// The earliest expiry in the server's chain, in Unix seconds.
    expires: i64,
    chain: Vec<CertificateDer<'static>>,
    client_authorities: Option<Vec<CertificateDer<'static>>>,
}

impl TlsSettings {
    /// Reads the files. Relative paths start at the directory of the configuration file.
    pub(crate) fn read(&self, path: &Path, directory: &Path) -> Result<TlsFiles, ConfigFileError> {
        let read = |file: &Path| {
            let file = directory.join(file);
            text_file::read(&file).map_err(|error| ConfigFileError::new(&file, error))
        };
        let needed = |key: &str, file: &Option<PathBuf>| match file {
            Some(file) => read(file),
            None => Err(ConfigFileError::new(path, format!("{key} is missing in tls_server_config"))),
        };
        Ok(TlsFiles {
            certificate: needed("cert_file", &self.cert_file)?,
            key: needed("key_file", &self.key_file)?,
            client_authorities: self.client_ca_file.as_deref().map(read).transpose()?,
        })
    }

    pub(crate) fn load(&self, files: &TlsFiles, http2: bool) -> Result<Tls, SettingError> {
        let certificates = certificates("cert_file", &files.certificate)?;
        let expires = saturn_tls::earliest_expiry(&certificates, &[]).ok_or_else(|| {
            SettingError::InvalidCertificate { key: "cert_file", reason: "it cannot be parsed".to_owned() }
        })?;
        let chain = certificates.clone();
        let identity = saturn_tls::identity(certificates, &files.key).map_err(SettingError::InvalidKey)?;
        let provider = Arc::new(self.provider()?);
        let builder = ServerConfig::builder_with_provider(Arc::clone(&provider))
            .with_protocol_versions(&self.versions()?)
            .map_err(SettingError::ConflictingTlsSettings)?;
        let builder = match self.verifier(files, provider)? {
            Some(verifier) => builder.with_client_cert_verifier(verifier),
            None => builder.with_no_client_auth(),
        };
        let mut config = builder.with_cert_resolver(identity);
        config.alpn_protocols = vec![b"http/1.1".to_vec()];
        if http2 {
            config.alpn_protocols.insert(0, b"h2".to_vec());
        }
        Ok(Tls {
            acceptor: Arc::new(config).into(),
            client_auth: self.client_auth_type,
            allowed_names: self.client_allowed_sans.clone(),
            expires,
            chain,
            client_authorities: files
                .client_authorities
                .as_deref()
                .and_then(|pem| saturn_tls::certificates(pem).ok()),
        })
    }

    fn versions(&self) -> Result<Vec<&'static SupportedProtocolVersion>, SettingError> {
        let least = self.min_version.unwrap_or(Version::Tls12);
        let most = self.max_version.unwrap_or(Version::Tls13);
        let all = [(Version::Tls12, &rustls::version::TLS12), (Version::Tls13, &rustls::version::TLS13)];
        let allowed = all.into_iter().filter(|(version, _)| (least..=most).contains(version));
        let versions: Vec<_> = allowed.map(|(_, version)| version).collect();
        if versions.is_empty() { Err(SettingError::NoTlsVersion) } else { Ok(versions) }
    }

    /// The supported cipher suites and curves that the configuration allows.
    fn provider(&self) -> Result<CryptoProvider, SettingError> {
        let mut provider = aws_lc_rs::default_provider();
        if !self.cipher_suites.is_empty() {
            let name = |suite: &SupportedCipherSuite| format!("{:?}", suite.suite());
            let known: Vec<String> = provider.cipher_suites.iter().map(name).collect();
            // As in Prometheus, the list applies only to TLS 1.2.
            let is_of_13 = |name: &str| name.starts_with("TLS13_");
            if let Some(unknown) = self.cipher_suites.iter().find(|name| !known.contains(name)) {
                let known: Vec<String> = known.into_iter().filter(|name| !is_of_13(name)).collect();
                return Err(SettingError::UnknownCipherSuite {
                    name: unknown.clone(),
                    supported: known.join(", "),
                });
            }
            provider
                .cipher_suites
                .retain(|suite| is_of_13(&name(suite)) || self.cipher_suites.contains(&name(suite)));
        }
        if !self.curve_preferences.is_empty() {
            let group = |curve: &Curve| {
                let is_it = |group: &&&dyn SupportedKxGroup| group.name() == curve.group();
                aws_lc_rs::ALL_KX_GROUPS.iter().find(is_it).copied()
            };
            provider.kx_groups = self.curve_preferences.iter().filter_map(group).collect();
        }
        Ok(provider)
    }

    fn verifier(
        &self,
        files: &TlsFiles,
        provider: Arc<CryptoProvider>,
    ) -> Result<Option<Arc<dyn ClientCertVerifier>>, SettingError> {
        let authorities = match (self.client_auth_type, &files.client_authorities) {
            (ClientAuth::NoClientCert, None) if self.client_allowed_sans.is_empty() => return Ok(None),
            (ClientAuth::NoClientCert, _) => {
                return Err(SettingError::NoClientAuthType);
            }
            (_, None) => return Err(SettingError::NoClientAuthority),
            (_, Some(authorities)) => certificates("client_ca_file", authorities)?,
        };
        let mut roots = RootCertStore::empty();
        for authority in authorities {
            roots.add(authority).map_err(|error| SettingError::InvalidCertificate {
                key: "client_ca_file",
                reason: error.to_string(),
            })?;
        }
        let builder = WebPkiClientVerifier::builder_with_provider(Arc::new(roots), provider);
        let builder = match self.client_auth_type {
            ClientAuth::VerifyClientCertIfGiven => builder.allow_unauthenticated(),
            _ => builder,
        };
        builder.build().map(Some).map_err(SettingError::ClientVerifier)
    }
}

fn certificates(key: &'static str, pem: &str) -> Result<Vec<CertificateDer<'static>>, SettingError> {
    let all: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(pem.as_bytes()).collect();
    match all {
        Ok(all) if !all.is_empty() => Ok(all),
        Ok(_) => Err(SettingError::NoCertificate(key)),
        Err(error) => Err(SettingError::InvalidCertificate { key, reason: error.to_string() }),
    }
}

impl Tls {
    /// Whether every client needs a certificate.
    pub(crate) fn requires_client_certificate(&self) -> bool {
        self.client_auth == ClientAuth::RequireAndVerifyClientCert
    }

    /// Expiry of the server certificate, in Unix seconds.
    pub(crate) fn expires(&self) -> i64 {
        self.expires
    }

    /// Checks the server's certificate as far as that is possible without its clients' CAs and host names. The expiry
    /// includes the time at which no client CA is left.
    pub(crate) fn report(&self) -> CredentialReport {
        let authorities = self.client_authorities.iter().flatten();
        let of_clients =
            authorities.filter_map(|own| saturn_tls::earliest_expiry(std::slice::from_ref(own), &[])).max();
        let problem = saturn_tls::check_server_certificate(&self.chain[0]).err();
        CredentialReport {
            kind: CredentialKind::Web,
            name: String::new(),
            problem: problem.map(|error| format!("clients would reject cert_file: {error}")),
            expires: of_clients.into_iter().chain([self.expires]).min(),
        }
    }

    /// Performs the handshake, and also returns the names in the client's certificate. Fails if the client
    /// does not speak TLS or has no acceptable certificate.
    pub(crate) async fn accept(
        &self,
        stream: TcpStream,
    ) -> std::io::Result<(TlsStream<TcpStream>, Vec<String>)> {
        let stream = self.acceptor.accept(stream).await?;
        let certificate = stream.get_ref().1.peer_certificates().and_then(<[_]>::first);
        let names = certificate.map(|certificate| alternative_names(certificate));
        let is_allowed = |names: &Vec<String>| {
            self.allowed_names.is_empty() || names.iter().any(|name| self.allowed_names.contains(name))
        };
        if names.as_ref().is_none_or(is_allowed) {
            Ok((stream, names.unwrap_or_default()))
        } else {
            Err(std::io::ErrorKind::PermissionDenied.into())
        }
    }
}

/// The subject alternative names of a certificate.
fn alternative_names(certificate: &[u8]) -> Vec<String> {
    let Ok((_, certificate)) = x509_parser::parse_x509_certificate(certificate) else { return Vec::new() };
    let Ok(Some(names)) = certificate.subject_alternative_name() else { return Vec::new() };
    names.value.general_names.iter().filter_map(format_name).collect()
}

/// Formats a name as in `client_allowed_sans`.
fn format_name(name: &GeneralName<'_>) -> Option<String> {
    match name {
        GeneralName::DNSName(name) | GeneralName::RFC822Name(name) | GeneralName::URI(name) => {
            Some((*name).to_owned())
        }
        GeneralName::IPAddress(bytes) => match <[u8; 4]>::try_from(*bytes) {
            Ok(bytes) => Some(std::net::Ipv4Addr::from(bytes).to_string()),
            Err(_) => {
                <[u8; 16]>::try_from(*bytes).ok().map(|bytes| std::net::Ipv6Addr::from(bytes).to_string())
            }
        },
        _ => None,
    }
}
