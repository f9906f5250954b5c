//! HTTP client that applies the credentials and TLS settings of one `http_config`. Changes to secret and
//! certificate files take effect without a restart.

mod tls;

use std::cell::RefCell;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant, SystemTime};

use anyhow::{Context as _, anyhow, ensure};
use reqwest::redirect::Policy;
use reqwest::{Method, NoProxy, Proxy, RequestBuilder, Response};
use saturn_formats::text_file;
use serde::de::DeserializeOwned;
use serde_json::Value;

use crate::config::http::{HttpConfig, OAuth2};
use crate::config::units::HttpUrl;

/// Default request timeout.
pub(crate) const TIMEOUT: Duration = Duration::from_secs(10);
/// Maximum size of a response body, so that no server can exhaust the agent's memory.
pub(crate) const BODY_BYTES_MAX: usize = 64 << 20;

/// Returns the trimmed content of `file` if it is set, and otherwise the inline value.
pub(crate) fn inline_or_file(
    text: &Option<String>,
    file: &Option<PathBuf>,
) -> anyhow::Result<Option<String>> {
    let Some(file) = file else { return Ok(text.clone()) };
    read_secret(file).map(Some)
}

/// Returns the trimmed content of a file.
pub(crate) fn read_secret(file: impl AsRef<Path>) -> anyhow::Result<String> {
    text_file::read_secret(&file).with_context(|| format!("cannot read {}", file.as_ref().display()))
}

/// Formats a JSON string, number or boolean as a plain string. Other values give an empty string.
pub(crate) fn scalar_string(value: &Value) -> String {
    match value {
        Value::String(text) => text.clone(),
        Value::Number(_) | Value::Bool(_) => value.to_string(),
        _ => String::new(),
    }
}

/// Returns a header's value, or an empty string if it is absent.
pub(crate) fn header<'a>(headers: &'a http::HeaderMap, name: &str) -> &'a str {
    headers.get(name).and_then(|value| value.to_str().ok()).unwrap_or_default()
}

/// Reduces a request error to its root cause, without the URL.
pub(crate) fn root_cause(error: reqwest::Error) -> anyhow::Error {
    anyhow!("{}", anyhow::Error::from(error.without_url()).root_cause())
}

/// Sends a request, and fails unless the status is 200.
pub(crate) async fn send(request: RequestBuilder) -> anyhow::Result<Response> {
    let response = request.send().await.map_err(root_cause)?;
    ensure!(response.status() == 200, "server returned HTTP status {}", response.status());
    Ok(response)
}

/// Like [`send`], for APIs that explain an error in the response body.
pub(crate) async fn send_with_reason(request: RequestBuilder) -> anyhow::Result<Response> {
    let response = request.send().await.map_err(root_cause)?;
    ensure!(response.status() == 200, "server returned HTTP status {}", error_message(response).await);
    Ok(response)
}

pub(crate) async fn body(response: &mut Response) -> anyhow::Result<Vec<u8>> {
    let mut body = Vec::new();
    while let Some(chunk) = response.chunk().await.map_err(root_cause)? {
        ensure!(body.len() < BODY_BYTES_MAX, "response exceeds the limit of {} MiB", BODY_BYTES_MAX >> 20);
        body.extend_from_slice(&chunk);
    }
    Ok(body)
}

pub(crate) async fn json<T: DeserializeOwned>(mut response: Response) -> anyhow::Result<T> {
    serde_json::from_slice(&body(&mut response).await?).context("invalid response")
}

/// Formats the status and the start of an error response on one line.
pub(crate) async fn error_message(mut response: Response) -> String {
    let chunk = response.chunk().await.ok().flatten().unwrap_or_default();
    format!("{}: {:.400}", response.status(), String::from_utf8_lossy(&chunk).trim().replace('\n', " "))
}

/// An HTTP client for one `http_config`, optionally connected through a Unix socket.
pub(crate) struct HttpClient {
    http: HttpConfig,
    socket: Option<PathBuf>,
    /// The cached client, with the modification times of its certificate files.
    cached: RefCell<Option<(reqwest::Client, [Option<SystemTime>; 3])>>,
    /// The cached OAuth 2.0 token and the time at which it is renewed.
    token: tokio::sync::Mutex<Option<(String, Instant)>>,
}

impl HttpClient {
    pub(crate) fn new(http: &HttpConfig) -> Self {
        Self { http: http.clone(), socket: None, cached: RefCell::default(), token: Default::default() }
    }

    pub(crate) fn through_socket(http: &HttpConfig, socket: PathBuf) -> Self {
        Self { socket: Some(socket), ..Self::new(http) }
    }

    fn current(&self) -> anyhow::Result<reqwest::Client> {
        let HttpConfig {
            tls_config: tls, proxy_url, no_proxy, proxy_from_environment, follow_redirects, ..
        } = &self.http;
        let changed = tls.files().map(|file| file.as_ref()?.metadata().ok()?.modified().ok());
        if let Some((client, _)) = self.cached.borrow().as_ref().filter(|(_, cached)| *cached == changed) {
            return Ok(client.clone());
        }
        let mut builder = reqwest::Client::builder()
            .user_agent(concat!("saturn-agent/", env!("CARGO_PKG_VERSION")))
            .tls_backend_preconfigured(tls::config(tls)?)
            .redirect(if *follow_redirects == Some(false) { Policy::none() } else { Policy::default() })
            .referer(false)
            .pool_idle_timeout(Duration::from_mins(5))
            .tcp_keepalive(Duration::from_secs(70));
        if let Some(proxy) = proxy_url {
            let proxy = Proxy::all(proxy.0.clone())?.no_proxy(NoProxy::from_string(no_proxy));
            let headers = self.proxy_headers().context("invalid proxy_connect_header")?;
            builder = builder.proxy(if headers.is_empty() { proxy } else { proxy.headers(headers) });
        } else if !proxy_from_environment {
            builder = builder.no_proxy();
        }
        if let Some(socket) = &self.socket {
            builder = crate::platform::sockets::through_socket(builder, socket)?;
        }
        Ok(self.cached.borrow_mut().insert((builder.build()?, changed)).0.clone())
    }

    fn proxy_headers(&self) -> anyhow::Result<http::HeaderMap> {
        let mut headers = http::HeaderMap::new();
        for (name, values) in &self.http.proxy_connect_header {
            for value in values {
                headers.try_append(name.parse::<http::HeaderName>()?, value.parse()?)?;
            }
        }
        Ok(headers)
    }

    pub(crate) async fn get(&self, address: &HttpUrl) -> anyhow::Result<RequestBuilder> {
        self.request(Method::GET, address).await
    }

    pub(crate) async fn post(&self, address: &HttpUrl) -> anyhow::Result<RequestBuilder> {
        self.request(Method::POST, address).await
    }

    pub(crate) async fn request(&self, method: Method, address: &HttpUrl) -> anyhow::Result<RequestBuilder> {
        let http = &self.http;
        let token = match &http.oauth2 {
            Some(provider) => {
                Some(Box::pin(self.token(provider)).await.context("cannot fetch an OAuth2 token")?)
            }
            None => inline_or_file(&http.bearer_token, &http.bearer_token_file)?,
        };
        let mut request = self.current()?.request(method, address.0.clone()).timeout(TIMEOUT);
        for (name, header) in &http.http_headers {
            let mut values = [&header.values[..], &header.secrets].concat();
            for file in &header.files {
                values.push(read_secret(file)?);
            }
            request = values.into_iter().fold(request, |request, value| request.header(name, value));
        }
        Ok(if let Some(token) = token {
            request.bearer_auth(token)
        } else if let Some(basic) = &http.basic_auth {
            let user = inline_or_file(&basic.username, &basic.username_file)?;
            request
                .basic_auth(user.unwrap_or_default(), inline_or_file(&basic.password, &basic.password_file)?)
        } else if let Some(other) = &http.authorization {
            let secret = inline_or_file(&other.credentials, &other.credentials_file)?.unwrap_or_default();
            request
                .header("authorization", format!("{} {secret}", other.r#type.as_deref().unwrap_or("Bearer")))
        } else {
            request
        })
    }

    /// Returns the cached token, or fetches one with the client credentials grant (RFC 6749, section 4.4).
    async fn token(&self, provider: &OAuth2) -> anyhow::Result<String> {
        let mut cached = self.token.lock().await;
        if let Some((token, _)) = cached.as_ref().filter(|(_, until)| Instant::now() < *until) {
            return Ok(token.clone());
        }
        let mut form = provider.endpoint_params.clone();
        form.insert("grant_type".into(), "client_credentials".into());
        form.extend((!provider.scopes.is_empty()).then(|| ("scope".into(), provider.scopes.join(" "))));
        let secret = inline_or_file(&provider.client_secret, &provider.client_secret_file)?;
        let client = Self::new(&provider.http_config(&self.http)).current()?;
        let post = || client.post(provider.token_url.0.clone()).timeout(TIMEOUT);
        let mut response = send(post().basic_auth(&provider.client_id, secret.as_ref()).form(&form)).await;
        if response.is_err() {
            // Some providers accept the credentials only in the body.
            form.insert("client_id".into(), provider.client_id.clone());
            form.extend(secret.map(|secret| ("client_secret".into(), secret)));
            response = send(post().form(&form)).await;
        }
        let response: Value = json(response?).await?;
        let token = response["access_token"].as_str().context("response has no access_token")?;
        // Some providers send the number as a string.
        let seconds: u64 = scalar_string(&response["expires_in"]).parse().unwrap_or(600);
        let lifetime = Duration::from_secs(seconds.min(86_400));
        Ok(cached.insert((token.to_owned(), Instant::now() + lifetime / 2)).0.clone())
    }
}
