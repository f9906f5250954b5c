//! A test client for the HTTP API of Saturn and Prometheus.

use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use reqwest::Certificate;
use serde_json::Value;

use crate::remote_write::{Series, compress, encode};

/// Timeout of a request.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(30);

/// How long a client waits for a connection.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);

/// An HTTP response with any status.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct HttpResponse {
    /// The status code.
    pub status: u16,
    /// The body.
    pub text: String,
    /// The value of the `Retry-After` header, if there is one.
    pub retry_after: Option<Duration>,
}

impl HttpResponse {
    /// Fails unless the response has this status and contains this text.
    pub fn check(&self, status: u16, text: &str) -> Result<()> {
        ensure!(
            self.status == status && self.text.contains(text),
            "expected {status} with {text:?}, got {}: {:.1000}",
            self.status,
            self.text
        );
        Ok(())
    }
}

/// The result of a successful query.
#[derive(Debug, Clone, PartialEq)]
pub struct QueryResponse {
    /// `vector`, `matrix`, `scalar` or `string`.
    pub result_type: String,
    /// The result as JSON.
    pub result: Value,
    /// The server's warnings, such as that the result is incomplete.
    pub warnings: Vec<String>,
}

impl QueryResponse {
    /// Parses Prometheus's JSON envelope of a query.
    pub fn parse(text: &str) -> Result<Self> {
        let envelope: Value = serde_json::from_str(text).with_context(|| text.to_owned())?;
        ensure!(envelope["status"] == "success", "the query failed: {text}");
        let warnings = envelope["warnings"].as_array().cloned().unwrap_or_default();
        Ok(Self {
            result_type: envelope["data"]["resultType"].as_str().context("no resultType")?.to_owned(),
            result: envelope["data"]["result"].clone(),
            warnings: warnings
                .iter()
                .map(|warning| warning.as_str().unwrap_or_default().to_owned())
                .collect(),
        })
    }

    /// Returns this result, or fails if it has warnings.
    pub fn complete(self) -> Result<Self> {
        ensure!(self.warnings.is_empty(), "the answer has warnings: {:?}", self.warnings);
        Ok(self)
    }

    /// Returns whether the result has no series.
    pub fn is_empty(&self) -> bool {
        self.result.as_array().is_some_and(Vec::is_empty)
    }

    /// The series of a vector or matrix.
    pub fn series(&self) -> &[Value] {
        self.result.as_array().map_or(&[], Vec::as_slice)
    }

    /// The value of a vector of one element, or of a scalar, as the server wrote it.
    pub fn single(&self) -> Result<&str> {
        let point = match (self.result_type.as_str(), self.series()) {
            ("vector", [one]) => &one["value"],
            ("scalar", _) => &self.result,
            _ => bail!("want one value: {}", self.result),
        };
        point[1].as_str().with_context(|| format!("no value in {}", self.result))
    }
}

/// A client for one server and, optionally, one tenant.
#[derive(Debug, Clone)]
pub struct Endpoint {
    client: reqwest::Client,
    url: String,
    tenant: Option<String>,
    headers: Vec<(String, String)>,
}

impl Endpoint {
    /// A client that names no tenant.
    pub fn plain(url: &str) -> Self {
        Self::trusting(url, None)
    }

    /// A client that names no tenant, and trusts a CA.
    pub fn trusting(url: &str, authority: Option<Certificate>) -> Self {
        let client = reqwest::Client::builder()
            .no_proxy()
            .timeout(REQUEST_TIMEOUT)
            .connect_timeout(CONNECT_TIMEOUT)
            // Loading the system's certificates takes longer than a request.
            .tls_certs_only(authority)
            .build();
        let client = client.expect("the settings are valid");
        Self { client, url: url.to_owned(), tenant: None, headers: Vec::new() }
    }

    /// A client that names its tenant in the header.
    pub fn for_tenant(url: &str, tenant: &str) -> Self {
        Self::plain(url).with_tenant(tenant)
    }

    /// This client with a tenant in its header.
    pub(crate) fn with_tenant(self, tenant: &str) -> Self {
        Self { tenant: Some(tenant.to_owned()), ..self }
    }

    /// This client with one more header in each request.
    #[must_use]
    pub fn with_header(mut self, name: &str, value: &str) -> Self {
        self.headers.push((name.to_owned(), value.to_owned()));
        self
    }

    /// This client with an API key.
    #[must_use]
    pub fn with_key(self, key: &str) -> Self {
        self.with_header("Authorization", &format!("Bearer {key}"))
    }

    /// The server's URL.
    pub fn url(&self) -> &str {
        &self.url
    }

    /// A request with the tenant's header, to be filled in further.
    pub fn request(&self, method: &str, path: &str) -> Result<reqwest::RequestBuilder> {
        let method = reqwest::Method::from_bytes(method.as_bytes())?;
        let request = self.client.request(method, format!("{}{path}", self.url));
        let request = self.headers.iter().fold(request, |request, (name, value)| request.header(name, value));
        Ok(match &self.tenant {
            Some(tenant) => request.header("X-Scope-OrgID", tenant),
            None => request,
        })
    }

    /// Sends a request and reads the response, whatever its status.
    pub async fn send(&self, request: reqwest::RequestBuilder) -> Result<HttpResponse> {
        let response = request.send().await?;
        let status = response.status().as_u16();
        let seconds = response.headers().get("Retry-After").and_then(|text| text.to_str().ok()?.parse().ok());
        Ok(HttpResponse {
            status,
            text: response.text().await?,
            retry_after: seconds.map(Duration::from_secs),
        })
    }

    /// GET with parameters.
    pub async fn get(&self, path: &str, parameters: &[(&str, &str)]) -> Result<HttpResponse> {
        self.send(self.request("GET", path)?.query(parameters)).await
    }

    /// Posts a form.
    pub async fn post_form(&self, path: &str, form: &[(&str, String)]) -> Result<HttpResponse> {
        self.send(self.request("POST", path)?.form(form)).await
    }

    /// Posts a JSON document.
    pub async fn post_json(&self, path: &str, body: &Value) -> Result<HttpResponse> {
        self.send(self.request("POST", path)?.json(body)).await
    }

    /// DELETE without a body.
    pub async fn delete(&self, path: &str) -> Result<HttpResponse> {
        self.send(self.request("DELETE", path)?).await
    }

    /// The `data` of a successful GET.
    pub async fn data(&self, path: &str, parameters: &[(&str, &str)]) -> Result<Value> {
        let response = self.get(path, parameters).await?;
        ensure!(response.status == 200, "{path}: status {}: {}", response.status, response.text);
        let mut envelope: Value = serde_json::from_str(&response.text)?;
        ensure!(envelope["status"] == "success", "{path}: {}", response.text);
        Ok(envelope["data"].take())
    }

    /// The value of one of the server's own metrics that has no labels.
    pub async fn own_metric(&self, name: &str) -> Result<u64> {
        let text = self.get("/metrics", &[]).await?.text;
        let value = text.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(' '));
        Ok(value.with_context(|| format!("no {name}"))?.parse()?)
    }

    /// Whether retention has removed raw samples from the node, and no more are waiting for that.
    pub async fn has_applied_retention(&self) -> Result<bool> {
        let expired = self.own_metric("saturn_storage_expired_segments_total").await?;
        let waiting = self.own_metric("saturn_storage_retention_waiting_segments").await?;
        Ok(expired > 0 && waiting == 0)
    }

    /// An instant query at a time in milliseconds.
    pub async fn query(&self, query: &str, time_ms: i64) -> Result<QueryResponse> {
        let form = [("query", query.to_owned()), ("time", seconds(time_ms))];
        self.run_query("/api/v1/query", &form).await
    }

    /// A range query, all times in milliseconds.
    pub async fn query_range(
        &self,
        query: &str,
        start_ms: i64,
        end_ms: i64,
        step_ms: i64,
    ) -> Result<QueryResponse> {
        let form = [
            ("query", query.to_owned()),
            ("start", seconds(start_ms)),
            ("end", seconds(end_ms)),
            ("step", seconds(step_ms)),
        ];
        self.run_query("/api/v1/query_range", &form).await
    }

    /// Accepts a partial result, as a dashboard does. [`QueryResponse::complete`] rejects it.
    async fn run_query(&self, path: &str, form: &[(&str, String)]) -> Result<QueryResponse> {
        let request = self.request("POST", path)?.query(&[("partial_response", "true")]);
        let response = self.send(request.form(form)).await?;
        ensure!(
            response.status == 200,
            "{form:?} at {}: status {}: {}",
            self.url,
            response.status,
            response.text
        );
        QueryResponse::parse(&response.text).with_context(|| format!("{form:?} at {}", self.url))
    }

    /// Writes series by remote-write 1.0.
    pub async fn write(&self, series: &[Series]) -> Result<HttpResponse> {
        self.write_body(compress(&encode(series))).await
    }

    /// Writes a body that is compressed already.
    pub async fn write_body(&self, body: impl Into<reqwest::Body>) -> Result<HttpResponse> {
        self.send(self.write_request(body)?).await
    }

    /// Builds the request for a compressed body without sending it.
    pub fn write_request(&self, body: impl Into<reqwest::Body>) -> Result<reqwest::RequestBuilder> {
        Ok(remote_write_request(self.request("POST", "/api/v1/write")?).body(body))
    }
}

/// Adds the headers of remote-write 1.0.
pub(crate) fn remote_write_request(request: reqwest::RequestBuilder) -> reqwest::RequestBuilder {
    request
        .header("Content-Type", "application/x-protobuf")
        .header("Content-Encoding", "snappy")
        .header("X-Prometheus-Remote-Write-Version", "0.1.0")
}

/// Milliseconds as seconds with three decimals.
fn seconds(ms: i64) -> String {
    format!("{}.{:03}", ms.div_euclid(1000), ms.rem_euclid(1000))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn results_are_parsed_with_their_warnings() -> Result<()> {
        let text = r#"{"status":"success","data":{"resultType":"vector","result":[{"metric":{},"value":[1,"2"]}]},"warnings":["w"]}"#;
        let result = QueryResponse::parse(text)?;
        assert_eq!(result.single()?, "2");
        assert_eq!(result.series().len(), 1);
        assert!(result.complete().is_err());
        assert!(QueryResponse::parse(r#"{"status":"error","error":"x"}"#).is_err());
        Ok(())
    }

    #[test]
    fn times_are_written_to_the_millisecond() {
        assert_eq!(seconds(1_700_000_000_007), "1700000000.007");
        assert_eq!(seconds(1000), "1.000");
    }
}
