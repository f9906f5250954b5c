//! One node's HTTP API, with errors that say what to do.

use std::time::Duration;

use anyhow::Context as _;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use clap::Args;
use reqwest::header::{
    AUTHORIZATION, CACHE_CONTROL, CONTENT_ENCODING, CONTENT_TYPE, HeaderMap, HeaderName, HeaderValue,
};
use reqwest::{Certificate, Method, StatusCode};
use saturn_proto::{operator, snappy};
use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::Value;

/// How long a node may take to answer.
const TIMEOUT: Duration = Duration::from_secs(130);
/// Timeout of a connection attempt. It includes the TLS handshake, which can take seconds on a busy host.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(8);

/// Whose data a command is about.
#[derive(Args)]
pub(crate) struct Tenant {
    /// Tenant to ask for; without one, the node's default tenant.
    #[arg(long, value_name = "NAME", env = "SATURN_TENANT")]
    tenant: Option<String>,
}

impl Tenant {
    pub(crate) fn name(&self) -> Option<&str> {
        self.tenant.as_deref().filter(|name| !name.is_empty())
    }
}

/// A header as curl takes it.
pub(crate) fn parse_header(text: &str) -> Result<(HeaderName, HeaderValue), String> {
    let parsed = text.split_once(':').and_then(|(name, value)| {
        let value = HeaderValue::from_str(value.trim()).ok()?;
        Some((name.trim().parse().ok()?, value))
    });
    parsed.ok_or_else(|| "expected `Name: value`".to_owned())
}

/// A label on the command line.
pub(crate) fn parse_label(text: &str) -> Result<(String, String), String> {
    let (name, value) =
        text.split_once('=').filter(|(name, _)| !name.is_empty()).ok_or("expected NAME=VALUE")?;
    Ok((name.to_owned(), value.to_owned()))
}

/// How `saturnctl` shows who it is, and whom it believes.
#[derive(Default)]
pub(crate) struct Login {
    /// The cluster's, if it has one.
    pub(crate) secret: Option<Vec<u8>>,
    /// An API key.
    pub(crate) key: Option<String>,
    /// A name and a password, if the nodes have users.
    pub(crate) user: Option<(String, String)>,
    /// Whose data is meant where a command names no tenant.
    pub(crate) tenant: Option<String>,
    /// For proxies.
    pub(crate) headers: HeaderMap,
    /// May sign certificates of nodes, besides the authorities of this system.
    pub(crate) authorities: Vec<Certificate>,
}

/// A node.
pub(crate) struct Api {
    http: reqwest::Client,
    /// Without a password: errors show it.
    address: String,
    /// The same as it was given.
    base: String,
    /// What shows that the operator may change the cluster.
    authorization: String,
    /// Whether to show it with every request.
    is_operator: bool,
    tenant: Option<String>,
    /// Whether the address is that of --address.
    is_own: bool,
}

/// Prometheus's envelope.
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
    /// Where the time went, if the request asked.
    #[serde(default)]
    pub(crate) trace: Value,
    /// Whether a part of the cluster did not answer. Saturn forbids caching such an answer.
    #[serde(skip)]
    pub(crate) is_incomplete: bool,
}

/// The node's own error in place of a result.
#[derive(Debug, thiserror::Error)]
#[error("{text}")]
pub(crate) struct Refused {
    status: StatusCode,
    text: String,
}

impl Refused {
    pub(crate) fn is_not_found(&self) -> bool {
        self.status == StatusCode::NOT_FOUND
    }

    /// Whether the request would do harm and was not forced.
    pub(crate) fn is_harmful(&self) -> bool {
        self.status == StatusCode::CONFLICT
    }
}

impl Api {
    pub(crate) fn new(address: &str, login: &Login) -> anyhow::Result<Self> {
        let secret = login.secret.as_deref().map(operator::authorization);
        let key = login.key.as_ref().map(|key| format!("Bearer {key}"));
        let basic = |(name, password)| format!("Basic {}", BASE64.encode(format!("{name}:{password}")));
        let user = login.user.as_ref().map(|(name, password)| basic((name, password)));
        let reader = key.clone().or_else(|| user.clone()).or_else(|| secret.clone());
        let authorization = secret.or(key).or(user);
        let authorization =
            authorization.unwrap_or_else(|| operator::authorization(operator::LOOPBACK_SECRET));
        let mut headers = login.headers.clone();
        if let Some(reader) = reader {
            let mut value = HeaderValue::from_str(&reader).context("the user and password cannot be sent")?;
            value.set_sensitive(true);
            headers.insert(AUTHORIZATION, value);
        }
        let http = reqwest::Client::builder()
            .timeout(TIMEOUT)
            .connect_timeout(CONNECT_TIMEOUT)
            .default_headers(headers)
            .tls_certs_merge(login.authorities.clone())
            .build()?;
        let with_scheme =
            if address.contains("://") { address.to_owned() } else { format!("http://{address}") };
        let base = with_scheme.trim_end_matches('/').to_owned();
        let address = without_password(&base);
        let tenant = login.tenant.clone();
        Ok(Self { http, address, base, authorization, is_operator: false, tenant, is_own: true })
    }

    /// A server of another system.
    pub(crate) fn foreign(address: &str, headers: &[(HeaderName, HeaderValue)]) -> anyhow::Result<Self> {
        let login = Login { headers: headers.iter().cloned().collect(), ..Login::default() };
        Ok(Self { is_own: false, ..Self::new(address, &login)? })
    }

    /// The same for an operator, who can see what suspended tenants have.
    pub(crate) fn as_operator(&self) -> Self {
        Self { is_operator: true, ..self.to(self.base.clone()) }
    }

    fn to(&self, base: String) -> Self {
        let (http, authorization, tenant) =
            (self.http.clone(), self.authorization.clone(), self.tenant.clone());
        Self {
            http,
            address: without_password(&base),
            base,
            authorization,
            is_operator: self.is_operator,
            tenant,
            is_own: self.is_own,
        }
    }

    /// The same for another node, at `HOST:PORT`.
    pub(crate) fn at(&self, address: &str) -> Self {
        let scheme = self.address.split("://").next().unwrap_or("http");
        self.to(format!("{scheme}://{address}"))
    }

    pub(crate) fn address(&self) -> &str {
        &self.address
    }

    /// The tenant that requests are for if a command names none.
    pub(crate) async fn usual_tenant(&self) -> anyhow::Result<String> {
        if let Some(tenant) = &self.tenant {
            return Ok(tenant.clone());
        }
        let caller: Value = self.report("/-/whoami").await?;
        Ok(caller["defaultTenant"].as_str().context("the node is not ready")?.to_owned())
    }

    /// Asks about a tenant's data. The parameters go into the body: selectors may be longer than a URL.
    pub(crate) async fn query(
        &self,
        path: &str,
        tenant: Option<&str>,
        parameters: &[(&str, String)],
    ) -> anyhow::Result<Envelope> {
        self.open(self.of_tenant(self.http.post(self.url(path)).form(parameters), tenant)).await
    }

    /// The same for endpoints that take their parameters in the URL.
    pub(crate) async fn get(
        &self,
        path: &str,
        tenant: Option<&str>,
        parameters: &[(&str, String)],
    ) -> anyhow::Result<Envelope> {
        self.open(self.of_tenant(self.http.get(self.url(path)).query(parameters), tenant)).await
    }

    /// Sends a request of Mimir's or Alertmanager's API, whose answers are plain, and gives the text of a successful one.
    pub(crate) async fn plain(
        &self,
        (method, path): (Method, &str),
        tenant: Option<&str>,
        body: String,
    ) -> anyhow::Result<String> {
        let request = self.http.request(method, self.url(path)).body(body);
        let (status, _, text) = self.send(self.of_tenant(request, tenant)).await?;
        if status.is_success() {
            return Ok(text);
        }
        let envelope = serde_json::from_str::<Envelope>(&text).map(|envelope| envelope.error);
        Err(Refused { status, text: explained(status, envelope.unwrap_or_else(|_| text.trim().to_owned())) }
            .into())
    }

    /// Sends a form to a server of another kind, and gives the text of a successful answer.
    pub(crate) async fn form(&self, path: &str, form: &[(&str, String)]) -> anyhow::Result<String> {
        let (status, _, text) = self.send(self.http.post(self.url(path)).form(form)).await?;
        match status.is_success() {
            true => Ok(text),
            false => Err(Refused { status, text: explained(status, text.trim().to_owned()) }.into()),
        }
    }

    /// Sends a message of Prometheus's remote protocols. Gives the answer, whatever its status.
    pub(crate) async fn message(
        &self,
        path: &str,
        tenant: Option<&str>,
        message: &[u8],
    ) -> anyhow::Result<(StatusCode, HeaderMap, Vec<u8>)> {
        let request = self
            .http
            .post(self.url(path))
            .header(CONTENT_TYPE, "application/x-protobuf")
            .header(CONTENT_ENCODING, "snappy")
            .header("x-prometheus-remote-write-version", "0.1.0")
            .header("x-prometheus-remote-read-version", "0.1.0")
            .body(snappy::compress(message));
        let reply = self.of_tenant(request, tenant).send().await.map_err(|e| self.unreachable(e))?;
        let (status, headers) = (reply.status(), reply.headers().clone());
        let body =
            reply.bytes().await.with_context(|| format!("the answer of {} broke off", self.address))?;
        Ok((status, headers, body.to_vec()))
    }

    /// Gets a report.
    pub(crate) async fn report<T: DeserializeOwned>(&self, path: &str) -> anyhow::Result<T> {
        self.report_of(path, None, &[]).await
    }

    /// Gets a report about something.
    pub(crate) async fn report_of<T: DeserializeOwned>(
        &self,
        path: &str,
        tenant: Option<&str>,
        parameters: &[(&str, String)],
    ) -> anyhow::Result<T> {
        self.parsed(self.get(path, tenant, parameters).await?)
    }

    /// Changes something, which takes the cluster's secret.
    pub(crate) async fn operate<T: DeserializeOwned>(
        &self,
        path: &str,
        form: &[(&str, String)],
    ) -> anyhow::Result<T> {
        let request = self.http.post(self.url(path)).form(form);
        self.parsed(self.open(request.header(AUTHORIZATION, &self.authorization)).await?)
    }

    /// Starts an operation that takes the cluster's secret and has no result, and waits for its end.
    pub(crate) async fn trigger(&self, path: &str, timeout: Duration) -> anyhow::Result<()> {
        let request =
            self.http.post(self.url(path)).timeout(timeout).header(AUTHORIZATION, &self.authorization);
        let (status, _, text) = self.send(request).await?;
        if status == StatusCode::NO_CONTENT {
            return Ok(());
        }
        let text = serde_json::from_str::<Envelope>(&text).map_or(text, |envelope| envelope.error);
        Err(Refused { status, text: explained(status, text.trim().to_owned()) }.into())
    }

    /// Gets a report that takes the cluster's secret.
    pub(crate) async fn report_to_operator<T: DeserializeOwned>(
        &self,
        path: &str,
        parameters: &[(&str, String)],
    ) -> anyhow::Result<T> {
        let request = self.http.get(self.url(path)).query(parameters);
        self.parsed(self.open(request.header(AUTHORIZATION, &self.authorization)).await?)
    }

    fn of_tenant(&self, request: reqwest::RequestBuilder, tenant: Option<&str>) -> reqwest::RequestBuilder {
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
        let unexpected = || format!("unexpected answer from {}: is it a Saturn node?", self.address);
        serde_json::from_value(envelope.data).with_context(unexpected)
    }

    fn unreachable(&self, error: reqwest::Error) -> anyhow::Error {
        // The layers between "cannot reach" and "connection refused" help nobody.
        let mut cause = anyhow::Error::new(error).root_cause().to_string();
        if cause.contains("UnknownIssuer") {
            cause.push_str(": give the file of its authority with --ca-file");
        }
        let address = &self.address;
        let hint = if self.is_own { " (--address or SATURN_ADDRESS names the node to ask)" } else { "" };
        anyhow::Error::msg(cause).context(format!("cannot reach {address}{hint}"))
    }

    /// The status, whether a part of the cluster did not answer, and the text.
    async fn send(&self, request: reqwest::RequestBuilder) -> anyhow::Result<(StatusCode, bool, String)> {
        let reply = request.send().await.map_err(|e| self.unreachable(e))?;
        let status = reply.status();
        let is_incomplete = reply.headers().get(CACHE_CONTROL).is_some_and(|value| value == "no-store");
        let text = reply.text().await.with_context(|| format!("the answer of {} broke off", self.address))?;
        Ok((status, is_incomplete, text))
    }

    async fn open(&self, request: reqwest::RequestBuilder) -> anyhow::Result<Envelope> {
        let (status, is_incomplete, text) = self.send(request).await?;
        let envelope: Envelope = serde_json::from_str(&text).with_context(|| {
            let start: String = text.chars().take(200).collect();
            format!("{} answered {status} without JSON: {start:?}", self.address)
        })?;
        if envelope.status != "success" {
            return Err(Refused { status, text: explained(status, envelope.error) }.into());
        }
        Ok(Envelope { is_incomplete, ..envelope })
    }
}

fn without_password(address: &str) -> String {
    match address.split_once("://").zip(address.rsplit_once('@')) {
        Some(((scheme, _), (_, host))) => format!("{scheme}://{host}"),
        None => address.to_owned(),
    }
}

/// An error with what to do if it is about credentials.
fn explained(status: StatusCode, mut text: String) -> String {
    if status == StatusCode::UNAUTHORIZED {
        text.push_str(" (--secret-file, --key-file, or --user with --password-file)");
    } else if text == "admin APIs disabled" {
        text.push_str(": start the node with --web.enable-admin-api");
    }
    text
}
