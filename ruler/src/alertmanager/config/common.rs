//! Settings shared by all receivers: secrets, URLs, TLS and the HTTP client.

use std::collections::BTreeMap;
use std::fmt;

use saturn_promql::quote;

use super::super::yaml::{Decoder, KeyStatus, Scalar};
use crate::yaml::{Node, Value};

/// A string that must not appear in logs, errors or API responses.
#[derive(Clone, Default, PartialEq, Eq)]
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
#[derive(Clone, Debug, Default, PartialEq, Eq)]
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

/// Credentials for HTTP basic authentication.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct BasicAuth {
    /// The user name.
    pub username: String,
    /// The password.
    pub password: Credential,
}

/// OAuth 2.0 client credentials and token endpoint.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct OAuth2 {
    /// The client ID.
    pub client_id: String,
    /// The client secret.
    pub client_secret: Credential,
    /// The scopes to request.
    pub scopes: Vec<String>,
    /// The URL of the token endpoint.
    pub token_url: String,
    /// Additional parameters of the token request.
    pub endpoint_params: BTreeMap<String, String>,
}

/// TLS settings: server verification and client certificate.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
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
    /// The minimum TLS version, such as `TLS12`.
    pub min_version: String,
    /// The maximum TLS version.
    pub max_version: String,
}

impl TlsConfig {
    pub(super) fn decode(decoder: &mut Decoder, node: &Node) -> Result<Self, String> {
        let mut tls = Self::default();
        decoder.fields(node, "config.plain", |decoder, key, value| {
            match key {
                "ca" => tls.ca = decoder.string(value),
                "cert" => tls.cert = decoder.string(value),
                "key" => tls.key = decoder.secret(value),
                "ca_file" | "cert_file" | "key_file" => drop(decoder.file(key, value)),
                "ca_ref" | "cert_ref" | "key_ref" => drop(decoder.string(value)),
                "server_name" => tls.server_name = decoder.string(value),
                "insecure_skip_verify" => tls.insecure_skip_verify = decoder.bool(value),
                "min_version" => tls.min_version = decoder.string(value),
                "max_version" => tls.max_version = decoder.string(value),
                _ => return Ok(KeyStatus::Unknown),
            }
            Ok(KeyStatus::Decoded)
        })?;
        Ok(tls)
    }
}

/// HTTP client settings of a receiver (`http_config`).
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct HttpClientConfig {
    /// Credentials for basic authentication.
    pub basic_auth: Option<BasicAuth>,
    /// Type and credentials of the `Authorization` header.
    pub authorization: Option<(String, Credential)>,
    /// OAuth 2.0 settings.
    pub oauth2: Option<OAuth2>,
    /// TLS settings.
    pub tls: TlsConfig,
    /// The proxy URL; empty for a direct connection.
    pub proxy_url: Secret,
    /// Hosts that are reached without the proxy.
    pub no_proxy: String,
    /// Whether the proxy is taken from environment variables.
    pub proxy_from_environment: bool,
    /// Whether redirects are followed.
    pub follow_redirects: bool,
    /// Whether HTTP/2 may be used.
    pub enable_http2: bool,
    /// Additional headers and their values.
    pub headers: BTreeMap<String, Vec<Secret>>,
}

impl Default for HttpClientConfig {
    fn default() -> Self {
        Self {
            basic_auth: None,
            authorization: None,
            oauth2: None,
            tls: TlsConfig::default(),
            proxy_url: Secret::default(),
            no_proxy: String::new(),
            proxy_from_environment: false,
            follow_redirects: true,
            enable_http2: true,
            headers: BTreeMap::new(),
        }
    }
}

impl HttpClientConfig {
    pub(super) fn decode(decoder: &mut Decoder, node: &Node) -> Result<Self, String> {
        let mut client = Self::default();
        let mut bearer = Credential::default();
        let complete = decoder.fields(node, "config.plain", |decoder, key, value| {
            match key {
                "basic_auth" => client.basic_auth = decode_basic_auth(decoder, value)?,
                "authorization" => client.authorization = decode_authorization(decoder, value)?,
                "oauth2" => client.oauth2 = decode_oauth2(decoder, value)?,
                "bearer_token" => bearer.value = decoder.secret(value),
                "bearer_token_file" => bearer.file = decoder.file(key, value),
                "tls_config" => client.tls = TlsConfig::decode(decoder, value)?,
                "follow_redirects" => client.follow_redirects = decoder.bool(value),
                "enable_http2" => client.enable_http2 = decoder.bool(value),
                "http_headers" => client.headers = decode_headers(decoder, value)?,
                "proxy_url" => client.proxy_url = decoder.secret(value),
                "no_proxy" => client.no_proxy = decoder.string(value),
                "proxy_from_environment" => client.proxy_from_environment = decoder.bool(value),
                "proxy_connect_header" => {}
                _ => return Ok(KeyStatus::Unknown),
            }
            Ok(KeyStatus::Decoded)
        })?;
        if complete {
            client.check(&bearer)?;
        }
        if bearer.is_set() {
            client.authorization = Some(("Bearer".to_owned(), bearer));
        }
        Ok(client)
    }

    fn check(&self, bearer: &Credential) -> Result<(), String> {
        bearer.check("bearer_token")?;
        let methods = [self.basic_auth.is_some(), self.oauth2.is_some(), bearer.is_set()];
        if methods.into_iter().filter(|is_set| *is_set).count() > 1 {
            let text =
                "at most one of basic_auth, oauth2, bearer_token & bearer_token_file must be configured";
            return Err(text.to_owned());
        }
        if let Some(basic_auth) = &self.basic_auth {
            basic_auth.password.check("password").map_err(|_| {
                "at most one of basic_auth password, password_file & password_ref must be configured"
                    .to_owned()
            })?;
        }
        if let Some((scheme, credentials)) = &self.authorization {
            if bearer.is_set() {
                return Err(
                    "authorization is not compatible with bearer_token & bearer_token_file".to_owned()
                );
            }
            credentials.check("credentials").map_err(|_| {
                "at most one of authorization credentials & credentials_file must be configured".to_owned()
            })?;
            if scheme.eq_ignore_ascii_case("basic") {
                return Err(
                    "authorization type cannot be set to \"basic\", use \"basic_auth\" instead".to_owned()
                );
            }
            if self.basic_auth.is_some() || self.oauth2.is_some() {
                return Err("at most one of basic_auth, oauth2 & authorization must be configured".to_owned());
            }
        }
        Ok(())
    }
}

fn decode_basic_auth(decoder: &mut Decoder, node: &Node) -> Result<Option<BasicAuth>, String> {
    let mut basic_auth = BasicAuth::default();
    decoder.fields(node, "config.plain", |decoder, key, value| {
        match key {
            "username" => basic_auth.username = decoder.string(value),
            "username_file" => drop(decoder.file(key, value)),
            "username_ref" | "password_ref" => drop(decoder.string(value)),
            "password" => basic_auth.password.value = decoder.secret(value),
            "password_file" => basic_auth.password.file = decoder.file(key, value),
            _ => return Ok(KeyStatus::Unknown),
        }
        Ok(KeyStatus::Decoded)
    })?;
    Ok((!node.is_null()).then_some(basic_auth))
}

fn decode_authorization(decoder: &mut Decoder, node: &Node) -> Result<Option<(String, Credential)>, String> {
    let (mut scheme, mut credentials) = (String::new(), Credential::default());
    decoder.fields(node, "config.plain", |decoder, key, value| {
        match key {
            "type" => decoder.string(value).trim().clone_into(&mut scheme),
            "credentials" => credentials.value = decoder.secret(value),
            "credentials_file" => credentials.file = decoder.file(key, value),
            "credentials_ref" => drop(decoder.string(value)),
            _ => return Ok(KeyStatus::Unknown),
        }
        Ok(KeyStatus::Decoded)
    })?;
    if scheme.is_empty() {
        "Bearer".clone_into(&mut scheme);
    }
    Ok((!node.is_null()).then_some((scheme, credentials)))
}

fn decode_oauth2(decoder: &mut Decoder, node: &Node) -> Result<Option<OAuth2>, String> {
    let mut oauth2 = OAuth2::default();
    let complete = decoder.fields(node, "config.plain", |decoder, key, value| {
        match key {
            "client_id" => oauth2.client_id = decoder.string(value),
            "client_secret" => oauth2.client_secret.value = decoder.secret(value),
            "client_secret_file" => oauth2.client_secret.file = decoder.file(key, value),
            "scopes" => oauth2.scopes = decoder.strings(value)?,
            "token_url" => oauth2.token_url = decoder.string(value),
            "endpoint_params" => {
                if let Value::Map(entries) = &value.value {
                    decoder.secrets.extend(entries.iter().map(|(_, value)| value.id));
                }
                oauth2.endpoint_params = decoder.string_map(value)?;
            }
            "client_certificate_key" => drop(decoder.secret(value)),
            "client_certificate_key_file" => drop(decoder.file(key, value)),
            "tls_config" => drop(TlsConfig::decode(decoder, value)?),
            "client_secret_ref"
            | "client_certificate_key_id"
            | "client_certificate_key_ref"
            | "grant_type"
            | "signature_algorithm"
            | "iss"
            | "audience"
            | "claims"
            | "proxy_url"
            | "no_proxy"
            | "proxy_from_environment"
            | "proxy_connect_header" => {}
            _ => return Ok(KeyStatus::Unknown),
        }
        Ok(KeyStatus::Decoded)
    })?;
    if complete && oauth2.client_id.is_empty() {
        return Err("oauth2 client_id must be configured".to_owned());
    }
    if complete && oauth2.token_url.is_empty() {
        return Err("oauth2 token_url must be configured".to_owned());
    }
    Ok((!node.is_null()).then_some(oauth2))
}

fn decode_headers(decoder: &mut Decoder, node: &Node) -> Result<BTreeMap<String, Vec<Secret>>, String> {
    let mut headers = BTreeMap::new();
    decoder.fields(node, "config.Headers", |decoder, name, value| {
        let mut values = Vec::new();
        decoder.fields(value, "config.Header", |decoder, key, value| {
            match key {
                // Alertmanager shows `values`, but people put tokens there.
                "values" | "secrets" => {
                    values.extend(decoder.list(value, "[]string", |decoder, item| Ok(decoder.secret(item)))?)
                }
                "files" => decoder.files.push((key.to_owned(), value.at.line)),
                _ => return Ok(KeyStatus::Unknown),
            }
            Ok(KeyStatus::Decoded)
        })?;
        headers.insert(name.to_owned(), values);
        Ok(KeyStatus::Decoded)
    })?;
    Ok(headers)
}
