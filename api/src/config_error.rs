//! Errors in the web configuration.

use std::fmt;
use std::path::{Path, PathBuf};

/// An error in a configuration file.
#[derive(Debug, thiserror::Error)]
#[error("{path}: {message}")]
pub struct ConfigFileError {
    path: PathBuf,
    message: String,
}

impl ConfigFileError {
    pub(crate) fn new(path: &Path, text: impl fmt::Display) -> Self {
        Self { path: path.to_owned(), message: text.to_string() }
    }
}

/// An invalid setting of the web configuration.
#[derive(Debug, thiserror::Error)]
pub(crate) enum SettingError {
    #[error("{0} contains no PEM certificate")]
    NoCertificate(&'static str),
    #[error("{key} has an invalid certificate: {reason}")]
    InvalidCertificate { key: &'static str, reason: String },
    #[error("key_file cannot be used with cert_file: {0}")]
    InvalidKey(saturn_tls::TlsError),
    #[error("incompatible TLS settings: {0}")]
    ConflictingTlsSettings(rustls::Error),
    #[error("min_version is greater than max_version")]
    NoTlsVersion,
    #[error("invalid cipher suite {name:?}: expected one of {supported}")]
    UnknownCipherSuite { name: String, supported: String },
    #[error(
        "client_auth_type is required when client certificate settings are present: expected \
         RequireAndVerifyClientCert or VerifyClientCertIfGiven"
    )]
    NoClientAuthType,
    #[error("client_ca_file is required by client_auth_type")]
    NoClientAuthority,
    #[error("cannot verify clients with client_ca_file: {0}")]
    ClientVerifier(rustls::server::VerifierBuilderError),
    #[error("invalid user name {0:?}: must not contain a colon")]
    InvalidUserName(String),
    #[error("password of user {0:?} is not a bcrypt hash: generate one with `htpasswd -nBC 10 {0}`")]
    InvalidPasswordHash(String),
    #[error("roles entry {entry} {problem}")]
    InvalidRole { entry: usize, problem: String },
    #[error("issuer {0} has both keys_file and keys_url: remove one")]
    TwoKeySources(String),
    #[error("invalid session_lifetime: expected 1m to 30d")]
    InvalidSessionLifetime,
    #[error("invalid URL {url:?}: {reason}")]
    InvalidUrl { url: String, reason: String },
    #[error("keys_file is not a valid JSON Web Key Set: {0}")]
    InvalidKeySet(saturn_formats::json::JsonError),
    #[error("keys_file contains no RS256, ES256 or EdDSA key")]
    NoSupportedKey,
    #[error("keys_file contains no PEM public key (RSA, P-256 or Ed25519)")]
    NoPublicKey,
}
