//! HTTP client settings: Prometheus's `http_config`, used by scrape jobs, service discovery and remote write.

use std::collections::BTreeMap;
use std::path::PathBuf;

use serde::Deserialize;
use serde::de::MapAccess;

use super::units::{HttpUrl, unless_empty};

/// These settings have no section of their own. `inline_http.rs` reads them from the enclosing one.
#[derive(Clone, Default)]
pub(crate) struct HttpConfig {
    pub(crate) basic_auth: Option<BasicAuth>,
    pub(crate) authorization: Option<Authorization>,
    pub(crate) bearer_token: Option<String>,
    pub(crate) bearer_token_file: Option<PathBuf>,
    pub(crate) oauth2: Option<Box<OAuth2>>,
    pub(crate) tls_config: TlsConfig,
    pub(crate) proxy_url: Option<HttpUrl>,
    pub(crate) no_proxy: String,
    pub(crate) proxy_from_environment: bool,
    pub(crate) proxy_connect_header: BTreeMap<String, Vec<String>>,
    pub(crate) follow_redirects: Option<bool>,
    pub(crate) http_headers: BTreeMap<String, Header>,
}

#[derive(Clone, Copy, Deserialize)]
#[serde(rename = "Http", rename_all = "snake_case")]
pub(super) enum HttpKey {
    BasicAuth,
    Authorization,
    BearerToken,
    BearerTokenFile,
    Oauth2,
    TlsConfig,
    ProxyUrl,
    NoProxy,
    ProxyFromEnvironment,
    ProxyConnectHeader,
    FollowRedirects,
    HttpHeaders,
    EnableHttp2,
}

#[derive(Clone, Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(crate) struct BasicAuth {
    pub(crate) username: Option<String>,
    #[serde(deserialize_with = "unless_empty")]
    pub(crate) username_file: Option<PathBuf>,
    pub(crate) password: Option<String>,
    #[serde(deserialize_with = "unless_empty")]
    pub(crate) password_file: Option<PathBuf>,
}

#[derive(Clone, Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(crate) struct Authorization {
    pub(crate) r#type: Option<String>,
    pub(crate) credentials: Option<String>,
    #[serde(deserialize_with = "unless_empty")]
    pub(crate) credentials_file: Option<PathBuf>,
}

#[derive(Clone, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct OAuth2 {
    pub(crate) token_url: HttpUrl,
    #[serde(rename = "grant_type")]
    _grant_type: Option<GrantType>,
    pub(crate) client_id: String,
    pub(crate) client_secret: Option<String>,
    #[serde(default, deserialize_with = "unless_empty")]
    pub(crate) client_secret_file: Option<PathBuf>,
    #[serde(default)]
    pub(crate) scopes: Vec<String>,
    #[serde(default)]
    pub(crate) endpoint_params: BTreeMap<String, String>,
    #[serde(default)]
    tls_config: TlsConfig,
    #[serde(default, deserialize_with = "unless_empty")]
    proxy_url: Option<HttpUrl>,
    #[serde(default)]
    no_proxy: String,
    #[serde(default)]
    proxy_from_environment: bool,
    #[serde(default)]
    proxy_connect_header: BTreeMap<String, Vec<String>>,
}

impl OAuth2 {
    /// The settings for token requests. Without a proxy of their own, they use that of `outer`.
    pub(crate) fn http_config(&self, outer: &HttpConfig) -> HttpConfig {
        let mut http = HttpConfig { tls_config: self.tls_config.clone(), ..outer.clone() };
        if self.proxy_url.is_some() || self.proxy_from_environment {
            http.proxy_url.clone_from(&self.proxy_url);
            http.no_proxy.clone_from(&self.no_proxy);
            http.proxy_from_environment = self.proxy_from_environment;
            http.proxy_connect_header.clone_from(&self.proxy_connect_header);
        }
        http
    }
}

#[derive(Clone, Copy, Deserialize)]
#[serde(rename_all = "snake_case")]
enum GrantType {
    ClientCredentials,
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
    #[serde(deserialize_with = "unless_empty")]
    pub(crate) ca_file: Option<PathBuf>,
    pub(crate) cert: Option<String>,
    #[serde(deserialize_with = "unless_empty")]
    pub(crate) cert_file: Option<PathBuf>,
    pub(crate) key: Option<String>,
    #[serde(deserialize_with = "unless_empty")]
    pub(crate) key_file: Option<PathBuf>,
    pub(crate) server_name: Option<String>,
    pub(crate) insecure_skip_verify: bool,
    pub(crate) min_version: Option<String>,
    pub(crate) max_version: Option<TlsVersion>,
}

#[derive(Clone, Copy, PartialEq, Deserialize)]
pub(crate) enum TlsVersion {
    #[serde(rename = "TLS12")]
    Tls12,
    #[serde(rename = "TLS13")]
    Tls13,
}

impl TlsConfig {
    pub(crate) fn files(&self) -> [&Option<PathBuf>; 3] {
        [&self.ca_file, &self.cert_file, &self.key_file]
    }
}

impl HttpConfig {
    /// Reads the next value of `map` into the setting `key`.
    pub(super) fn read_value<'de, A: MapAccess<'de>>(
        &mut self,
        key: HttpKey,
        map: &mut A,
    ) -> Result<(), A::Error> {
        fn value<'de, T: Deserialize<'de> + Default, A: MapAccess<'de>>(map: &mut A) -> Result<T, A::Error> {
            map.next_value::<Option<T>>().map(Option::unwrap_or_default)
        }
        #[derive(Deserialize)]
        #[serde(transparent)]
        struct ProxyUrl(#[serde(deserialize_with = "unless_empty")] Option<HttpUrl>);

        let non_empty = |text: String| Some(text).filter(|text| !text.is_empty());
        match key {
            HttpKey::BasicAuth => self.basic_auth = map.next_value()?,
            HttpKey::Authorization => self.authorization = map.next_value()?,
            HttpKey::BearerToken => self.bearer_token = non_empty(value(map)?),
            HttpKey::BearerTokenFile => self.bearer_token_file = non_empty(value(map)?).map(PathBuf::from),
            HttpKey::Oauth2 => self.oauth2 = map.next_value()?,
            HttpKey::TlsConfig => self.tls_config = value(map)?,
            HttpKey::ProxyUrl => self.proxy_url = map.next_value::<ProxyUrl>()?.0,
            HttpKey::NoProxy => self.no_proxy = value(map)?,
            HttpKey::ProxyFromEnvironment => self.proxy_from_environment = value(map)?,
            HttpKey::ProxyConnectHeader => self.proxy_connect_header = value(map)?,
            HttpKey::FollowRedirects => self.follow_redirects = map.next_value()?,
            HttpKey::HttpHeaders => self.http_headers = value(map)?,
            // The client always uses HTTP/1.1.
            HttpKey::EnableHttp2 => _ = value::<bool, A>(map)?,
        }
        Ok(())
    }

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
            || !self.proxy_connect_header.is_empty()
            || !self.http_headers.is_empty()
    }
}
