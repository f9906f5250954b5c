//! A client of the Kubernetes API that uses the pod's service account.

use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context as _, bail, ensure};
use reqwest::header::{ACCEPT, CONTENT_TYPE, RETRY_AFTER};
use reqwest::{RequestBuilder, StatusCode};
use saturn_formats::kubernetes::{reconnect_delay, retry_delay};
use saturn_tls::{ClientOptions, Trust};
use serde_json::Value;

const SERVICE_ACCOUNT: &str = "/var/run/secrets/kubernetes.io/serviceaccount";
/// The name under which Kubernetes records the fields that this program changes.
pub(super) const FIELD_MANAGER: &str = "saturnctl";
const TIMEOUT: Duration = Duration::from_secs(30);
/// Asks for a list with only the metadata of its objects.
const METADATA_LIST: &str =
    "application/json;as=PartialObjectMetadataList;g=meta.k8s.io;v=v1,application/json";

pub(super) struct KubernetesClient {
    http: reqwest::Client,
    server: String,
    /// The kubelet replaces the token regularly.
    token_file: PathBuf,
}

impl KubernetesClient {
    pub(super) fn new() -> anyhow::Result<Self> {
        let [host, port] =
            ["HOST", "PORT"].map(|part| std::env::var(format!("KUBERNETES_SERVICE_{part}")).ok());
        let (host, port) = host.zip(port).context("this command must run in a Kubernetes pod")?;
        let host = if host.contains(':') { format!("[{host}]") } else { host };
        let authority = crate::read(&Path::new(SERVICE_ACCOUNT).join("ca.crt"))?;
        let trust = Trust::SystemAnd(
            saturn_tls::certificates(&authority).context("invalid ca.crt of the service account")?,
        );
        let tls = ClientOptions { trust, ..ClientOptions::default() }.build()?;
        let http =
            reqwest::Client::builder().timeout(TIMEOUT).no_proxy().tls_backend_preconfigured(tls).build()?;
        let token_file = Path::new(SERVICE_ACCOUNT).join("token");
        Ok(Self { http, server: format!("https://{host}:{port}"), token_file })
    }

    /// Returns an object, or `None` if it does not exist.
    pub(super) async fn get(&self, path: &str) -> anyhow::Result<Option<Value>> {
        self.send(path, self.http.get(format!("{}{path}", self.server)), StatusCode::NOT_FOUND).await
    }

    /// Lists the objects that match a label selector. Returns `None` if their kind is not installed.
    pub(super) async fn list(&self, path: &str, selector: &str) -> anyhow::Result<Option<Vec<Value>>> {
        self.list_as("application/json", path, selector).await
    }

    /// Like [`Self::list`], but the objects may have only their metadata.
    pub(super) async fn list_metadata(
        &self,
        path: &str,
        selector: &str,
    ) -> anyhow::Result<Option<Vec<Value>>> {
        self.list_as(METADATA_LIST, path, selector).await
    }

    /// Lists the metadata of the nodes that match a label selector.
    pub(super) async fn nodes(&self, selector: &str) -> anyhow::Result<Vec<Value>> {
        let nodes = self.list_metadata("/api/v1/nodes", selector).await?.context("the API has no nodes")?;
        Ok(nodes.into_iter().map(|mut node| node["metadata"].take()).collect())
    }

    async fn list_as(&self, accept: &str, path: &str, selector: &str) -> anyhow::Result<Option<Vec<Value>>> {
        let (mut items, mut next) = (Vec::new(), String::new());
        loop {
            let parameters = [("labelSelector", selector), ("limit", "500"), ("continue", &next)];
            let request =
                self.http.get(format!("{}{path}", self.server)).query(&parameters).header(ACCEPT, accept);
            let Some(mut list) = self.send(path, request, StatusCode::NOT_FOUND).await? else {
                return Ok(None);
            };
            ensure!(list.get("items").is_some(), "the Kubernetes API returned no list for {path}");
            items.append(list["items"].as_array_mut().unwrap_or(&mut Vec::new()));
            list["metadata"]["continue"].as_str().unwrap_or_default().clone_into(&mut next);
            if next.is_empty() {
                return Ok(Some(items));
            }
        }
    }

    /// Creates an object in a collection. Returns false if it already exists.
    pub(super) async fn create(&self, path: &str, object: &Value) -> anyhow::Result<bool> {
        let request =
            self.http.post(format!("{}{path}", self.server)).header(CONTENT_TYPE, "application/json");
        Ok(self.send(path, request.body(object.to_string()), StatusCode::CONFLICT).await?.is_some())
    }

    /// Applies a JSON merge patch to an object, if it exists.
    pub(super) async fn patch(&self, path: &str, patch: &Value) -> anyhow::Result<()> {
        let request =
            self.http.patch(format!("{}{path}", self.server)).query(&[("fieldManager", FIELD_MANAGER)]);
        let request = request.header(CONTENT_TYPE, "application/merge-patch+json").body(patch.to_string());
        self.send(path, request, StatusCode::NOT_FOUND).await.map(drop)
    }

    /// Deletes an object with these `DeleteOptions`, if it exists.
    pub(super) async fn delete(&self, path: &str, options: &Value) -> anyhow::Result<()> {
        let request =
            self.http.delete(format!("{}{path}", self.server)).header(CONTENT_TYPE, "application/json");
        self.send(path, request.body(options.to_string()), StatusCode::NOT_FOUND).await.map(drop)
    }

    /// Returns `None` if the response has the status `expected`.
    async fn send(
        &self,
        path: &str,
        request: RequestBuilder,
        expected: StatusCode,
    ) -> anyhow::Result<Option<Value>> {
        let Reply { status, body, .. } = self.send_with_retries(&request).await?;
        if status == expected {
            return Ok(None);
        }
        let body = serde_json::from_slice::<Value>(&body);
        if !status.is_success() {
            let body = body.unwrap_or_default();
            bail!(
                "the Kubernetes API returned {status} for {path}: {}",
                body["message"].as_str().unwrap_or_default()
            );
        }
        Ok(Some(body.context("invalid response from the Kubernetes API")?))
    }

    /// Each request of this client has the same effect if it arrives twice.
    async fn send_with_retries(&self, request: &RequestBuilder) -> anyhow::Result<Reply> {
        let mut retries = 0;
        loop {
            let attempt = request.try_clone().context("invalid request to the Kubernetes API")?;
            let reply = Reply::to(attempt.bearer_auth(crate::read_password(&self.token_file)?)).await;
            let delay = match &reply {
                Ok(reply) => retry_delay(reply.status.as_u16(), &reply.retry_after, retries),
                Err(error) if error.is_timeout() => None,
                Err(_) => reconnect_delay(retries),
            };
            let Some(delay) = delay else { return reply.context("cannot reach the Kubernetes API") };
            tokio::time::sleep(delay).await;
            retries += 1;
        }
    }
}

/// A complete response.
struct Reply {
    status: StatusCode,
    retry_after: String,
    body: Vec<u8>,
}

impl Reply {
    async fn to(request: RequestBuilder) -> reqwest::Result<Self> {
        let response = request.send().await?;
        let retry_after = response.headers().get(RETRY_AFTER).and_then(|value| value.to_str().ok());
        let retry_after = retry_after.unwrap_or_default().to_owned();
        Ok(Self { status: response.status(), retry_after, body: response.bytes().await?.into() })
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;
    use tokio::io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader};
    use tokio::net::TcpListener;

    use super::*;

    /// Throttles every other request, as `tooManyRequests` does in k8s.io/apiserver (`pkg/server/filters`).
    /// The first connection is lost.
    async fn throttling_server(listener: TcpListener) -> anyhow::Result<()> {
        drop(listener.accept().await?);
        for number in 0.. {
            let mut connection = BufReader::new(listener.accept().await?.0);
            let mut head = String::new();
            while !head.ends_with("\r\n\r\n") {
                ensure!(connection.read_line(&mut head).await? > 0);
            }
            let (status, body) = match number % 2 {
                0 => ("429 Too Many Requests", "Too many requests, please try again later.".to_owned()),
                _ if head.contains("continue=second") => ("200 OK", json!({"items": [2]}).to_string()),
                _ => ("200 OK", json!({"metadata": {"continue": "second"}, "items": [1]}).to_string()),
            };
            let headers = format!("Retry-After: 0\r\nConnection: close\r\nContent-Length: {}", body.len());
            connection.write_all(format!("HTTP/1.1 {status}\r\n{headers}\r\n\r\n{body}").as_bytes()).await?;
            tokio::io::copy(&mut connection, &mut tokio::io::sink()).await?;
        }
        Ok(())
    }

    #[tokio::test]
    async fn throttled_and_lost_requests_are_repeated() -> anyhow::Result<()> {
        let listener = TcpListener::bind("127.0.0.1:0").await?;
        let token = tempfile::NamedTempFile::new()?;
        std::fs::write(&token, "token")?;
        let client = KubernetesClient {
            http: reqwest::Client::builder().no_proxy().build()?,
            server: format!("http://{}", listener.local_addr()?),
            token_file: token.path().to_owned(),
        };
        tokio::spawn(throttling_server(listener));

        assert_eq!(client.list("/api/v1/pods", "").await?, Some(vec![json!(1), json!(2)]));
        assert!(client.create("/api/v1/secrets", &json!({})).await?);
        client.patch("/api/v1/secrets/a", &json!({})).await?;
        client.delete("/api/v1/secrets/a", &json!({})).await
    }
}
