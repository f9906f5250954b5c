//! Client for one node's HTTP API, with actionable error messages.

use std::time::Duration;

use anyhow::Context as _;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use clap::Args;
use reqwest::header::{AUTHORIZATION, CACHE_CONTROL, HeaderMap, HeaderName, HeaderValue};
use reqwest::{Method, StatusCode};
use saturn_proto::operator;
use saturn_proto::report::MemberReport;
use saturn_tls::ClientOptions;
use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::Value;

use crate::terminal::output::print_stderr;

/// Timeout of a request.
const TIMEOUT: Duration = Duration::from_secs(130);
/// Timeout of a connection attempt. It includes the TLS handshake, which can take seconds on a busy host.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(8);

/// The tenant that a command applies to.
#[derive(Args)]
pub(crate) struct TenantArg {
    /// Tenant to use. Defaults to the node's default tenant.
    #[arg(long, value_name = "NAME", env = "SATURN_TENANT")]
    tenant: Option<String>,
}

impl TenantArg {
    pub(crate) fn name(&self) -> Option<&str> {
        self.tenant.as_deref().filter(|name| !name.is_empty())
    }
}

/// Whether a command accepts an incomplete result.
#[derive(Args)]
pub(crate) struct PartialArg {
    /// If some data is unavailable, print the rest with a warning and exit with code 6, instead of failing.
    #[arg(long)]
    partial: bool,
}

impl PartialArg {
    pub(crate) fn parameter(&self) -> Option<(&'static str, String)> {
        self.partial.then(|| ("partial_response", "true".to_owned()))
    }
}

/// The node that a command applies to.
#[derive(Args)]
pub(crate) struct NodeArg {
    /// Node to use, as shown by `saturnctl ring status`. Defaults to the node at --address.
    #[arg(long, value_name = "NAME")]
    node: Option<String>,
}

impl NodeArg {
    /// Returns a client whose requests this node handles.
    pub(crate) fn select(&self, api: &ApiClient) -> ApiClient {
        ApiClient { node: self.node.clone(), ..api.clone() }
    }
}

/// Parses a header in curl's syntax.
pub(crate) fn parse_header(text: &str) -> Result<(HeaderName, HeaderValue), String> {
    let parsed = text.split_once(':').and_then(|(name, value)| {
        let value = HeaderValue::from_str(value.trim()).ok()?;
        Some((name.trim().parse().ok()?, value))
    });
    parsed.ok_or_else(|| "expected `Name: value`".to_owned())
}

/// Parses a `NAME=VALUE` label from the command line.
pub(crate) fn parse_label(text: &str) -> Result<(String, String), String> {
    let (name, value) =
        text.split_once('=').filter(|(name, _)| !name.is_empty()).ok_or("expected NAME=VALUE")?;
    Ok((name.to_owned(), value.to_owned()))
}

/// The credentials that `saturnctl` presents, and the CAs that it trusts.
#[derive(Default)]
pub(crate) struct Credentials {
    /// The cluster secret, if there is one.
    pub(crate) secret: Option<Vec<u8>>,
    /// An API key, or the token of a session.
    pub(crate) key: Option<String>,
    /// A user name and password, if the nodes have users.
    pub(crate) user: Option<(String, String)>,
    /// The default tenant for commands that name none.
    pub(crate) tenant: Option<String>,
    /// Extra headers, for proxies.
    pub(crate) headers: HeaderMap,
    /// The server certificates to accept, and the certificate for nodes that require mutual TLS.
    pub(crate) tls: ClientOptions,
}

/// HTTP client for one node.
#[derive(Clone)]
pub(crate) struct ApiClient {
    http: reqwest::Client,
    /// The node's address without a password, for error messages.
    address: String,
    /// The base URL as given, including any password.
    base: String,
    /// The `Authorization` header for admin requests.
    authorization: String,
    /// Whether to send the admin authorization with every request.
    is_operator: bool,
    tenant: Option<String>,
    /// The prefix of the server's TLS flags, such as `source-`. It is empty for the node at --address.
    flag_prefix: &'static str,
    /// The node to which requests are forwarded.
    node: Option<String>,
}

/// A request did not reach the node to which it was to be forwarded.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
struct NotForwarded(String);

/// The response envelope of Prometheus's HTTP API.
#[derive(Debug, Deserialize)]
pub(crate) struct Envelope {
    status: String,
    #[serde(default)]
    pub(crate) data: Value,
    #[serde(default)]
    error: String,
    #[serde(default)]
    pub(crate) warnings: Vec<String>,
    #[serde(default)]
    pub(crate) infos: Vec<String>,
    /// The query trace, if the request asked for one.
    #[serde(default)]
    pub(crate) trace: Value,
    /// Whether a part of the cluster did not respond. Saturn marks such a response as not cacheable.
    #[serde(skip)]
    pub(crate) is_incomplete: bool,
}

/// An error response from the node.
#[derive(Debug, thiserror::Error)]
#[error("{text}")]
pub(crate) struct ApiError {
    status: StatusCode,
    text: String,
}

impl ApiError {
    pub(crate) fn is_not_found(&self) -> bool {
        self.status == StatusCode::NOT_FOUND
    }

    /// Whether the credentials lack a permission.
    pub(crate) fn is_forbidden(&self) -> bool {
        self.status == StatusCode::FORBIDDEN
    }

    /// Whether the node found the request invalid or over a limit.
    pub(crate) fn is_rejection(&self) -> bool {
        matches!(self.status.as_u16(), 400 | 409 | 413 | 422)
    }

    /// Whether the same request may succeed later.
    pub(crate) fn is_temporary(&self) -> bool {
        matches!(self.status, StatusCode::TOO_MANY_REQUESTS | StatusCode::SERVICE_UNAVAILABLE)
    }

    /// Whether the node rejected the request as harmful because it was not forced.
    pub(crate) fn is_harmful(&self) -> bool {
        self.status == StatusCode::CONFLICT
    }
}

/// An address with a scheme, and without a trailing slash.
pub(crate) fn base_url(address: &str) -> String {
    let scheme = if address.contains("://") { "" } else { "http://" };
    format!("{scheme}{}", address.trim_end_matches('/'))
}

impl ApiClient {
    pub(crate) fn new(address: &str, credentials: Credentials) -> anyhow::Result<Self> {
        let secret = credentials.secret.as_deref().map(operator::authorization);
        let key = credentials.key.as_ref().map(|key| format!("Bearer {key}"));
        let basic = |(name, password)| format!("Basic {}", BASE64.encode(format!("{name}:{password}")));
        let user = credentials.user.as_ref().map(|(name, password)| basic((name, password)));
        let reader = key.clone().or_else(|| user.clone()).or_else(|| secret.clone());
        let authorization = secret.or(key).or(user);
        let authorization =
            authorization.unwrap_or_else(|| operator::authorization(operator::LOOPBACK_SECRET));
        let mut headers = credentials.headers;
        if let Some(reader) = reader {
            let mut value = HeaderValue::from_str(&reader)
                .context("the credentials contain characters that are not valid in an HTTP header")?;
            value.set_sensitive(true);
            headers.insert(AUTHORIZATION, value);
        }
        let http = reqwest::Client::builder()
            .timeout(TIMEOUT)
            .connect_timeout(CONNECT_TIMEOUT)
            .default_headers(headers)
            .tls_backend_preconfigured(credentials.tls.build()?)
            .build()?;
        let base = base_url(address);
        let address = without_password(&base);
        let tenant = credentials.tenant;
        Ok(Self {
            http,
            address,
            base,
            authorization,
            is_operator: false,
            tenant,
            flag_prefix: "",
            node: None,
        })
    }

    /// Creates a client for a server of another system.
    pub(crate) fn foreign(
        address: &str,
        credentials: Credentials,
        flag_prefix: &'static str,
    ) -> anyhow::Result<Self> {
        Ok(Self { flag_prefix, ..Self::new(address, credentials)? })
    }

    /// Returns a client with admin authorization, which can also read the data of suspended tenants.
    pub(crate) fn as_operator(&self) -> Self {
        Self { is_operator: true, ..self.clone() }
    }

    fn to(&self, base: String) -> Self {
        Self { address: without_password(&base), base, ..self.clone() }
    }

    /// Returns a client that uses `http` or `https` instead of the scheme of the address.
    pub(crate) fn with_scheme(&self, scheme: &str) -> Self {
        self.to(format!("{scheme}://{}", self.base.split_once("://").map_or("", |(_, rest)| rest)))
    }

    /// Makes requests to a member. The node at --address forwards them. If it cannot, because the member has
    /// not joined yet, they go to the member's own address.
    pub(crate) async fn on_member<T>(
        &self,
        member: &MemberReport,
        call: impl AsyncFn(&Self) -> anyhow::Result<T>,
    ) -> anyhow::Result<T> {
        let error = match call(&Self { node: Some(member.id.clone()), ..self.clone() }).await {
            Err(error) if error.is::<NotForwarded>() => error,
            outcome => return outcome,
        };
        let Some(address) = &member.http_address else { return Err(error) };
        let scheme = self.address.split("://").next().unwrap_or("http");
        call(&self.to(format!("{scheme}://{address}"))).await.or(Err(error))
    }

    /// The name or address of the node that handles the requests.
    pub(crate) fn node(&self) -> &str {
        self.node.as_ref().unwrap_or(&self.address)
    }

    pub(crate) fn address(&self) -> &str {
        &self.address
    }

    /// The tenant that the profile names.
    pub(crate) fn profile_tenant(&self) -> Option<&str> {
        self.tenant.as_deref()
    }

    /// The tenant of requests for which a command names none.
    pub(crate) async fn default_tenant(&self) -> anyhow::Result<String> {
        if let Some(tenant) = &self.tenant {
            return Ok(tenant.clone());
        }
        let caller: Value = self.report("/-/whoami").await?;
        Ok(caller["defaultTenant"].as_str().context("the node is not ready")?.to_owned())
    }

    /// Queries a tenant's data with a POST request. The parameters go into the body, because selectors may be
    /// too long for a URL.
    pub(crate) async fn query(
        &self,
        path: &str,
        tenant: Option<&str>,
        parameters: &[(&str, String)],
    ) -> anyhow::Result<Envelope> {
        self.send_for_envelope(self.with_tenant(self.http.post(self.url(path)).form(parameters), tenant))
            .await
    }

    /// Queries a tenant's data with a GET request, for endpoints that take their parameters in the URL.
    pub(crate) async fn get(
        &self,
        path: &str,
        tenant: Option<&str>,
        parameters: &[(&str, String)],
    ) -> anyhow::Result<Envelope> {
        self.send_for_envelope(self.with_tenant(self.http.get(self.url(path)).query(parameters), tenant))
            .await
    }

    /// Sends a request to Mimir's or Alertmanager's API, whose responses have no envelope. Returns the body
    /// of a successful response, and prints its warnings.
    pub(crate) async fn request_plain(
        &self,
        (method, path): (Method, &str),
        tenant: Option<&str>,
        body: String,
    ) -> anyhow::Result<String> {
        let request = self.http.request(method, self.url(path)).body(body);
        let (status, _, text) = self.send(self.with_tenant(request, tenant)).await?;
        let envelope = serde_json::from_str::<Envelope>(&text);
        if status.is_success() {
            for warning in envelope.map(|envelope| envelope.warnings).unwrap_or_default() {
                print_stderr(&format!("warning: {warning}\n"));
            }
            return Ok(text);
        }

        let envelope = envelope.map(|envelope| envelope.error);
        Err(ApiError { status, text: with_hint(status, envelope.unwrap_or_else(|_| text.trim().to_owned())) }
            .into())
    }

    /// Begins a request whose response the caller handles.
    pub(crate) fn request(
        &self,
        method: Method,
        path: &str,
        tenant: Option<&str>,
    ) -> reqwest::RequestBuilder {
        self.with_tenant(self.http.request(method, self.url(path)), tenant)
    }

    /// Fetches a report.
    pub(crate) async fn report<T: DeserializeOwned>(&self, path: &str) -> anyhow::Result<T> {
        self.report_with(path, None, &[]).await
    }

    /// Fetches a report for a tenant or with parameters.
    pub(crate) async fn report_with<T: DeserializeOwned>(
        &self,
        path: &str,
        tenant: Option<&str>,
        parameters: &[(&str, String)],
    ) -> anyhow::Result<T> {
        self.parsed(self.get(path, tenant, parameters).await?)
    }

    /// Posts an admin request, which needs the cluster secret.
    pub(crate) async fn admin_post<T: DeserializeOwned>(
        &self,
        path: &str,
        form: &[(&str, String)],
    ) -> anyhow::Result<T> {
        let request = self.http.post(self.url(path)).form(form);
        self.parsed(self.send_for_envelope(request.header(AUTHORIZATION, &self.authorization)).await?)
    }

    /// Starts an admin operation that has no result, and waits until it ends.
    pub(crate) async fn trigger(&self, path: &str, timeout: Duration) -> anyhow::Result<()> {
        let request =
            self.http.post(self.url(path)).timeout(timeout).header(AUTHORIZATION, &self.authorization);
        let (status, _, text) = self.send(request).await?;
        if status == StatusCode::NO_CONTENT {
            return Ok(());
        }
        let text = serde_json::from_str::<Envelope>(&text).map_or(text, |envelope| envelope.error);
        Err(ApiError { status, text: with_hint(status, text.trim().to_owned()) }.into())
    }

    /// Fetches a report that needs the cluster secret.
    pub(crate) async fn admin_report<T: DeserializeOwned>(
        &self,
        path: &str,
        parameters: &[(&str, String)],
    ) -> anyhow::Result<T> {
        let request = self.http.get(self.url(path)).query(parameters);
        self.parsed(self.send_for_envelope(request.header(AUTHORIZATION, &self.authorization)).await?)
    }

    fn with_tenant(&self, request: reqwest::RequestBuilder, tenant: Option<&str>) -> reqwest::RequestBuilder {
        let request =
            if self.is_operator { request.header(AUTHORIZATION, &self.authorization) } else { request };
        match tenant.or(self.tenant.as_deref()) {
            Some(tenant) => request.header("X-Scope-OrgID", tenant),
            None => request,
        }
    }

    fn url(&self, path: &str) -> String {
        format!("{}{path}", self.base)
    }

    fn parsed<T: DeserializeOwned>(&self, envelope: Envelope) -> anyhow::Result<T> {
        let unexpected =
            || format!("unexpected response from {}: check that it is a Saturn node", self.address);
        serde_json::from_value(envelope.data).with_context(unexpected)
    }

    pub(crate) fn unreachable(&self, error: reqwest::Error) -> anyhow::Error {
        // Show only the root cause; the layers between "cannot reach" and "connection refused" add nothing.
        let mut cause = anyhow::Error::new(error).root_cause().to_string();
        let prefix = self.flag_prefix;
        if cause.contains("UnknownIssuer") {
            cause += &format!(": pass the CA certificate with --{prefix}ca-file");
        } else if cause.contains("CertificateRequired") {
            cause += &format!(
                ": pass a client certificate with --{prefix}client-cert-file and --{prefix}client-key-file"
            );
        }
        let address = &self.address;
        let hint = if prefix.is_empty() { " (set the address with --address or SATURN_ADDRESS)" } else { "" };
        anyhow::Error::msg(cause).context(format!("cannot reach {address}{hint}"))
    }

    /// Sends a request. Returns the status, whether a part of the cluster did not respond, and the body.
    async fn send(&self, request: reqwest::RequestBuilder) -> anyhow::Result<(StatusCode, bool, String)> {
        let request =
            request.query(self.node.as_ref().map(|node| (operator::NODE_PARAMETER, node)).as_slice());
        let response = request.send().await.map_err(|e| self.unreachable(e))?;
        let status = response.status();
        let is_misdirected = self.node.is_some() && !response.headers().contains_key(operator::NODE_HEADER);
        let is_incomplete = response.headers().get(CACHE_CONTROL).is_some_and(|value| value == "no-store");
        let text = response
            .text()
            .await
            .with_context(|| format!("the response from {} was interrupted", self.address))?;
        if is_misdirected && !matches!(status, StatusCode::UNAUTHORIZED | StatusCode::FORBIDDEN) {
            let failure = serde_json::from_str::<Envelope>(&text)
                .ok()
                .filter(|_| status == StatusCode::SERVICE_UNAVAILABLE);
            if status.is_success() || status == StatusCode::NOT_FOUND || failure.is_some() {
                let unsupported = || {
                    format!("{} did not forward the request: it must run Saturn 0.4.0 or later", self.address)
                };
                return Err(NotForwarded(failure.map_or_else(unsupported, |envelope| envelope.error)).into());
            }
        }
        Ok((status, is_incomplete, text))
    }

    async fn send_for_envelope(&self, request: reqwest::RequestBuilder) -> anyhow::Result<Envelope> {
        let (status, is_incomplete, text) = self.send(request).await?;
        let envelope: Envelope = serde_json::from_str(&text).with_context(|| {
            let start: String = text.chars().take(200).collect();
            format!("{} returned {status} with a body that is not JSON: {start:?}", self.address)
        })?;
        if envelope.status != "success" {
            return Err(ApiError { status, text: with_hint(status, envelope.error) }.into());
        }
        Ok(Envelope { is_incomplete, ..envelope })
    }
}

pub(crate) fn without_password(address: &str) -> String {
    match address.split_once("://").zip(address.rsplit_once('@')) {
        Some(((scheme, _), (_, host))) => format!("{scheme}://{host}"),
        None => address.to_owned(),
    }
}

/// Adds a hint to errors about credentials or the disabled admin API.
fn with_hint(status: StatusCode, mut text: String) -> String {
    if status == StatusCode::UNAUTHORIZED {
        text.push_str("; pass credentials with --secret-file, --key-file, or --user and --password-file, or run `saturnctl login`");
    } else if text == "admin APIs disabled" {
        text.push_str(": start the node with --web.enable-admin-api");
    }
    text
}
