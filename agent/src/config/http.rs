//! HTTP client settings: Prometheus's `http_config`, used by scrape jobs, service discovery and remote write.

use std::collections::BTreeMap;
use std::path::PathBuf;

use serde::{Deserialize, Deserializer};

use super::units::HttpUrl;

/// Parses a URL and names `key` in the error. The YAML parser cannot, because [`HttpConfig`] is flattened.
fn parse_url<E: serde::de::Error>(key: &str, text: String) -> Result<HttpUrl, E> {
    HttpUrl::try_from(text)
        .map_err(|_| E::custom(format!("invalid URL in {key}: expected {}", HttpUrl::EXPECTED)))
}

fn deserialize_proxy_url<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Option<HttpUrl>, D::Error> {
    Option::<String>::deserialize(deserializer)?.map(|text| parse_url("proxy_url", text)).transpose()
}

fn deserialize_token_url<'de, D: Deserializer<'de>>(deserializer: D) -> Result<HttpUrl, D::Error> {
    parse_url("oauth2.token_url", String::deserialize(deserializer)?)
}

#[derive(Clone, Default, Deserialize)]
#[serde(default)]
#[serde(rename = "Http")]
pub(crate) struct HttpConfig {
    pub(crate) basic_auth: Option<BasicAuth>,
    pub(crate) authorization: Option<Authorization>,
    pub(crate) bearer_token: Option<String>,
    pub(crate) bearer_token_file: Option<PathBuf>,
    pub(crate) oauth2: Option<Box<OAuth2>>,
    pub(crate) tls_config: TlsConfig,
    #[serde(deserialize_with = "deserialize_proxy_url")]
    pub(crate) proxy_url: Option<HttpUrl>,
    pub(crate) no_proxy: String,
    pub(crate) proxy_from_environment: bool,
    pub(crate) follow_redirects: Option<bool>,
    pub(crate) http_headers: BTreeMap<String, Header>,
    #[serde(rename = "enable_http2")]
    pub(crate) _enable_http2: bool,
}

#[derive(Clone, Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(crate) struct BasicAuth {
    /// A JSON value instead of a string, because tenant ids are often numbers.
    pub(crate) username: Option<serde_json::Value>,
    pub(crate) username_file: Option<PathBuf>,
    pub(crate) password: Option<serde_json::Value>,
    pub(crate) password_file: Option<PathBuf>,
}

#[derive(Clone, Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(crate) struct Authorization {
    pub(crate) r#type: Option<String>,
    pub(crate) credentials: Option<String>,
    pub(crate) credentials_file: Option<PathBuf>,
}

#[derive(Clone, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct OAuth2 {
    #[serde(deserialize_with = "deserialize_token_url")]
    pub(crate) token_url: HttpUrl,
    pub(crate) client_id: String,
    pub(crate) client_secret: Option<String>,
    pub(crate) client_secret_file: Option<PathBuf>,
    #[serde(default)]
    pub(crate) scopes: Vec<String>,
    #[serde(default)]
    pub(crate) endpoint_params: BTreeMap<String, String>,
    #[serde(default)]
    pub(crate) tls_config: TlsConfig,
}

#[derive(Clone, Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(crate) struct Header {
    pub(crate) values: Vec<String>,
    pub(crate) secrets: Vec<String>,
    pub(crate) files: Vec<PathBuf>,
}

#[derive(Clone, Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
#[serde(rename = "Tls")]
pub(crate) struct TlsConfig {
    pub(crate) ca: Option<String>,
    pub(crate) ca_file: Option<PathBuf>,
    pub(crate) cert: Option<String>,
    pub(crate) cert_file: Option<PathBuf>,
    pub(crate) key: Option<String>,
    pub(crate) key_file: Option<PathBuf>,
    pub(crate) server_name: Option<String>,
    pub(crate) insecure_skip_verify: bool,
    pub(crate) min_version: Option<String>,
}

impl TlsConfig {
    pub(crate) fn files(&self) -> [&Option<PathBuf>; 3] {
        [&self.ca_file, &self.cert_file, &self.key_file]
    }
}

impl HttpConfig {
    pub(super) fn secret_files(&self) -> impl Iterator<Item = &PathBuf> {
        let mut files = vec![&self.bearer_token_file, &self.tls_config.key_file];
        files.extend(self.basic_auth.iter().flat_map(|basic| [&basic.username_file, &basic.password_file]));
        files.extend(self.authorization.iter().map(|other| &other.credentials_file));
        files.extend(self.oauth2.iter().map(|oauth2| &oauth2.client_secret_file));
        files.into_iter().flatten().chain(self.http_headers.values().flat_map(|header| &header.files))
    }

    pub(super) fn references_files(&self) -> bool {
        let tls = self.oauth2.iter().map(|oauth2| &oauth2.tls_config).chain([&self.tls_config]);
        self.secret_files().chain(tls.flat_map(TlsConfig::files).flatten()).next().is_some()
    }

    pub(super) fn has_credentials(&self) -> bool {
        self.basic_auth.is_some()
            || self.authorization.is_some()
            || self.bearer_token.is_some()
            || self.oauth2.is_some()
            || self.tls_config.key.is_some()
            || self.proxy_url.is_some()
            || !self.http_headers.is_empty()
    }
}
