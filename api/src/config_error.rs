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
    #[error("{0} has no certificate in PEM")]
    NoCertificate(&'static str),
    #[error("{key} has an invalid certificate: {reason}")]
    InvalidCertificate { key: &'static str, reason: String },
    #[error("key_file has no private key in PEM: {0}")]
    NoPrivateKey(rustls::pki_types::pem::Error),
    #[error("cert_file and key_file do not go together: {0}")]
    KeyMismatch(rustls::Error),
    #[error("the TLS settings do not go together: {0}")]
    ConflictingTlsSettings(rustls::Error),
    #[error("min_version is above max_version")]
    NoTlsVersion,
    #[error("invalid cipher suite {name:?}: expected one of {supported}")]
    UnknownCipherSuite { name: String, supported: String },
    #[error(
        "client_auth_type is missing: expected RequireAndVerifyClientCert or VerifyClientCertIfGiven, because \
         the file is about certificates of clients"
    )]
    NoClientAuthType,
    #[error("client_ca_file is missing: client_auth_type needs it")]
    NoClientAuthority,
    #[error("cannot verify clients by client_ca_file: {0}")]
    ClientVerifier(rustls::server::VerifierBuilderError),
    #[error("invalid user name {0:?}: expected one without a colon")]
    InvalidUserName(String),
    #[error("the password of user {0:?} is no bcrypt hash: make one with `htpasswd -nBC 10 {0}`")]
    InvalidPasswordHash(String),
    #[error("entry {entry} of roles {problem}")]
    InvalidRole { entry: usize, problem: String },
    #[error("the issuer {0} has keys_file and keys_url: remove one")]
    TwoKeySources(String),
    #[error("invalid URL {url:?}: {reason}")]
    InvalidUrl { url: String, reason: String },
    #[error("keys_file is no key set: {0}")]
    InvalidKeySet(serde_json::Error),
    #[error("keys_file has no key for RS256, ES256 or EdDSA")]
    NoSupportedKey,
    #[error("keys_file has no public key in PEM (RSA, P-256 or Ed25519)")]
    NoPublicKey,
}
