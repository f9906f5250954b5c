//! An HTTP proxy on loopback in front of one node, through which another region reaches it.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use anyhow::Result;
use axum::Router;
use axum::extract::{Request, State};
use axum::http::{HeaderMap, StatusCode};
use axum::response::{IntoResponse as _, Response};

/// The requests that compare or carry samples. The others are sent periodically, whatever a tenant stores.
const DATA_PATHS: [&str; 5] = ["sums", "digests", "samples", "history", "auxiliary"];

/// Can cut the link, and counts its bytes. Clones share the same proxy.
#[derive(Clone, Debug)]
pub struct RegionProxy(Arc<Proxy>);

#[derive(Debug)]
struct Proxy {
    url: String,
    target: String,
    client: reqwest::Client,
    is_cut: AtomicBool,
    data_bytes: AtomicU64,
}

impl RegionProxy {
    /// Forwards to the node with this base URL.
    pub async fn start(target: &str) -> Result<Self> {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await?;
        let proxy = Arc::new(Proxy {
            url: format!("http://{}", listener.local_addr()?),
            target: target.to_owned(),
            client: reqwest::Client::builder().no_proxy().build()?,
            is_cut: AtomicBool::default(),
            data_bytes: AtomicU64::default(),
        });

        let routes = Router::new().fallback(handle).with_state(Arc::clone(&proxy));
        tokio::spawn(async move { axum::serve(listener, routes).await });
        Ok(Self(proxy))
    }

    /// Its base URL.
    pub fn url(&self) -> &str {
        &self.0.url
    }

    /// While the link is cut, all requests fail.
    pub fn set_cut(&self, is_cut: bool) {
        self.0.is_cut.store(is_cut, Ordering::Relaxed);
    }

    /// The bytes of the requests that compare or carry samples, and of their responses, with their headers.
    pub fn data_bytes(&self) -> u64 {
        self.0.data_bytes.load(Ordering::Relaxed)
    }
}

async fn handle(State(proxy): State<Arc<Proxy>>, request: Request) -> Response {
    if proxy.is_cut.load(Ordering::Relaxed) {
        return StatusCode::BAD_GATEWAY.into_response();
    }
    forward(&proxy, request).await.unwrap_or_else(|_| StatusCode::BAD_GATEWAY.into_response())
}

async fn forward(proxy: &Proxy, request: Request) -> Result<Response> {
    let (parts, body) = request.into_parts();
    let body = axum::body::to_bytes(body, usize::MAX).await?;
    let address = format!("{}{}", proxy.target, parts.uri);
    let sent_bytes = address.len() + header_bytes(&parts.headers) + body.len();

    let response =
        proxy.client.request(parts.method, address).headers(parts.headers).body(body).send().await?;
    let status = response.status();
    let headers = response.headers().clone();
    let body = response.bytes().await?;

    if DATA_PATHS.iter().any(|path| parts.uri.path().ends_with(path)) {
        proxy
            .data_bytes
            .fetch_add((sent_bytes + header_bytes(&headers) + body.len()) as u64, Ordering::Relaxed);
    }
    Ok((status, headers, body).into_response())
}

fn header_bytes(headers: &HeaderMap) -> usize {
    headers.iter().map(|(name, value)| name.as_str().len() + value.len() + ": \r\n".len()).sum()
}
