//! Settings shared by all receivers: secrets, URLs and TLS.

use std::fmt;

use saturn_formats::yaml::tree::Node;
use saturn_promql::quote;

use super::super::yaml::{Decoder, KeyStatus, Scalar, TypedNode as _};

/// A string that must not appear in logs, errors or API responses.
#[derive(Clone, Default, PartialEq, Eq, Hash)]
pub struct Secret(String);

impl Secret {
    /// Wraps a string as a secret.
    pub fn new(text: impl Into<String>) -> Self {
        Self(text.into())
    }

    /// Returns the plain value, for use in a request.
    pub fn reveal(&self) -> &str {
        &self.0
    }

    /// Whether the secret is empty.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }
}

impl fmt::Debug for Secret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(if self.0.is_empty() { "\"\"" } else { "<secret>" })
    }
}

/// A secret that is given inline or as a file name.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct Credential {
    /// The inline value.
    pub value: Secret,
    /// The file that holds the secret. Saturn rejects configurations that set it.
    pub file: String,
}

impl Credential {
    /// Whether the value or the file is set.
    pub fn is_set(&self) -> bool {
        !self.value.is_empty() || !self.file.is_empty()
    }

    /// Fails if both the value and the file are set. `name` is the key of the inline value.
    pub(super) fn check(&self, name: &str) -> Result<(), String> {
        if self.value.is_empty() || self.file.is_empty() {
            return Ok(());
        }
        Err(format!("at most one of {name} & {name}_file must be configured"))
    }

    /// Copies `default` if this credential is not set, and fails with `error` if neither is.
    pub(super) fn require(&mut self, default: &Self, error: &str) -> Result<(), String> {
        self.inherit(default);
        if self.is_set() { Ok(()) } else { Err(error.to_owned()) }
    }

    /// Copies `default` if this credential is not set.
    pub(super) fn inherit(&mut self, default: &Self) {
        if !self.is_set() {
            self.clone_from(default);
        }
    }
}

impl Decoder {
    pub(super) fn secret(&mut self, node: &Node) -> Secret {
        self.secrets.insert(node.id);
        Secret(self.string(node))
    }

    /// Reads a file name and records that the configuration refers to a file.
    pub(super) fn file(&mut self, key: &str, node: &Node) -> String {
        let name = self.string(node);
        if !name.is_empty() {
            self.files.push((key.to_owned(), node.at.line));
        }
        name
    }

    /// Reads a key that names a secret in a secret manager.
    pub(super) fn secret_ref(&mut self, node: &Node) {
        self.warn(node, "is ignored: set the value inline");
    }

    pub(super) fn url(&mut self, node: &Node) -> Result<String, String> {
        let text = self.string(node);
        if !node.is_null() {
            check_url(&text)?;
        }
        Ok(text)
    }

    pub(super) fn secret_url(&mut self, node: &Node) -> Result<Secret, String> {
        self.secrets.insert(node.id);
        let text = self.string(node);
        // Accepts the placeholder, so that the redacted configuration from the API can be parsed again.
        if !node.is_null() && text != "<secret>" {
            check_url(&text)?;
        }
        Ok(Secret(text))
    }

    /// Reads a Go duration, such as `1m30s` or `1.5h`, as milliseconds.
    pub(super) fn timeout_ms(&mut self, node: &Node) -> i64 {
        self.known.insert(node.id);
        let parsed = match node.scalar() {
            Some(Scalar::Null) => Some(0),
            // Numbers are nanoseconds.
            Some(Scalar::Int(nanoseconds)) => Some(nanoseconds / 1_000_000),
            Some(Scalar::Text(text)) => go_duration_ms(text),
            _ => None,
        };
        parsed.unwrap_or_else(|| {
            self.wrong_type(node, "time.Duration");
            0
        })
    }
}

#[expect(clippy::cast_possible_truncation, reason = "a fraction of a millisecond does not matter")]
fn go_duration_ms(text: &str) -> Option<i64> {
    let (mut rest, mut total_ms) = (text, 0.0);
    while !rest.is_empty() {
        let (number, tail) = rest.split_at(rest.find(|c: char| !c.is_ascii_digit() && c != '.')?);
        let (unit, next) = tail.split_at(tail.find(|c: char| c.is_ascii_digit()).unwrap_or(tail.len()));
        let unit_ms = match unit {
            "ns" => 1e-6,
            "us" | "µs" => 1e-3,
            "ms" => 1.0,
            "s" => 1e3,
            "m" => 6e4,
            "h" => 3.6e6,
            _ => return None,
        };
        total_ms += number.parse::<f64>().ok()? * unit_ms;
        rest = next;
    }
    (!text.is_empty()).then_some(total_ms as i64)
}

/// Checks that a string is an HTTP URL. Errors do not include the URL, because it may be secret.
pub(super) fn check_url(text: &str) -> Result<(), String> {
    let is_scheme = |part: &str| {
        part.starts_with(|c: char| c.is_ascii_alphabetic())
            && part.chars().all(|c| c.is_ascii_alphanumeric() || "+-.".contains(c))
    };
    let (scheme, rest) = match text.split_once(':') {
        Some((scheme, rest)) if is_scheme(scheme) => (scheme.to_ascii_lowercase(), rest),
        _ => (String::new(), text),
    };
    if scheme != "http" && scheme != "https" {
        return Err(format!("unsupported scheme {} for URL", quote(&scheme)));
    }
    let authority =
        rest.strip_prefix("//").and_then(|rest| rest.split(['/', '?', '#']).next()).unwrap_or_default();
    let host = authority.rsplit('@').next().unwrap_or_default();
    if host.is_empty() {
        return Err("missing host for URL".to_owned());
    }
    if text.chars().any(|c| c.is_control()) || host.contains(' ') {
        return Err("parse URL: invalid character in URL".to_owned());
    }
    Ok(())
}

/// TLS settings: server verification and client certificate.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct TlsConfig {
    /// CA certificates, as PEM.
    pub ca: String,
    /// The client certificate, as PEM.
    pub cert: String,
    /// The client key, as PEM.
    pub key: Secret,
    /// The name to verify in the server's certificate, if it differs from the host in the URL.
    pub server_name: String,
    /// Whether to skip verification of the server's certificate.
    pub insecure_skip_verify: bool,
    /// The minimum TLS version.
    pub min_version: Option<TlsVersion>,
    /// The maximum TLS version.
    pub max_version: Option<TlsVersion>,
}

/// A supported version of TLS.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum TlsVersion {
    /// TLS 1.2.
    Tls12,
    /// TLS 1.3.
    Tls13,
}

impl TlsVersion {
    fn decode(decoder: &mut Decoder, node: &Node) -> Option<Self> {
        match decoder.string(node).as_str() {
            "TLS12" => return Some(Self::Tls12),
            "TLS13" => return Some(Self::Tls13),
            _ => decoder.warn(node, "is ignored: only TLS12 and TLS13 are supported"),
        }
        None
    }
}

impl TlsConfig {
    /// Decodes the TLS settings of an SMTP server.
    pub(super) fn decode_for_smtp(decoder: &mut Decoder, node: &Node) -> Result<Self, String> {
        let tls = Self::decode(decoder, node)?;
        if tls.max_version == Some(TlsVersion::Tls12) {
            decoder.warn(node, "sets max_version, which is ignored for email");
        }
        Ok(tls)
    }

    pub(super) fn decode(decoder: &mut Decoder, node: &Node) -> Result<Self, String> {
        let mut tls = Self::default();
        decoder.fields(node, "config.plain", |decoder, key, value| {
            match key {
                "ca" => tls.ca = decoder.string(value),
                "cert" => tls.cert = decoder.string(value),
                "key" => tls.key = decoder.secret(value),
                "ca_file" | "cert_file" | "key_file" => drop(decoder.file(key, value)),
                "ca_ref" | "cert_ref" | "key_ref" => decoder.secret_ref(value),
                "server_name" => tls.server_name = decoder.string(value),
                "insecure_skip_verify" => tls.insecure_skip_verify = decoder.bool(value),
                "min_version" => tls.min_version = TlsVersion::decode(decoder, value),
                "max_version" => tls.max_version = TlsVersion::decode(decoder, value),
                _ => return Ok(KeyStatus::Unknown),
            }
            Ok(KeyStatus::Decoded)
        })?;
        Ok(tls)
    }
}
