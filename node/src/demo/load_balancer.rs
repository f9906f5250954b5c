//! The load balancer of the demo. It forwards requests to a node that responds, so that the web UI stays up
//! when a node dies. Paths below `/demo` control the demo itself.

use std::net::SocketAddr;
use std::sync::Arc;

use anyhow::Context as _;
use axum::body::Body;
use axum::extract::{Path, Request, State};
use axum::http::header::{CONNECTION, CONTENT_LENGTH, HOST, TRANSFER_ENCODING};
use axum::http::{HeaderMap, HeaderName, HeaderValue, StatusCode};
use axum::middleware::{self, Next};
use axum::response::{IntoResponse as _, Response};
use axum::routing::{get, post};
use axum::{Json, Router};
use prometheus_client::registry::Registry;
use saturn_api::{HttpListener, WebConfig};
use saturn_model::MemoryPool;
use serde_json::{Value, json};
use tokio::net::TcpListener;

use super::{Demo, inbox, samples, traces};

/// Tells the web UI that it is part of a demo.
const DEMO_HEADER: HeaderName = HeaderName::from_static("saturn-demo");
/// Maximum size of a request body.
const BODY_BYTES_MAX: usize = 64 << 20;
const CONNECTIONS_MAX: usize = 10_000;
/// Hop-by-hop headers, which are not forwarded.
const HOP_BY_HOP: [HeaderName; 4] = [HOST, CONNECTION, CONTENT_LENGTH, TRANSFER_ENCODING];

/// Starts to serve at an address.
pub(super) async fn start(address: SocketAddr, demo: &Arc<Demo>) -> anyhow::Result<()> {
    let listener = TcpListener::bind(address).await.with_context(|| format!("cannot listen on {address}"))?;
    let changes = Router::new()
        .route("/demo/nodes/{id}/stop", post(stop))
        .route("/demo/shop/{action}", post(change_shop))
        .layer(middleware::from_fn(reject_cross_site));
    let routes = Router::new()
        .route("/demo/state", get(state))
        .route("/demo/inbox", post(inbox::receive))
        .route("/demo/metrics", get(samples::shop_metrics))
        .route("/demo/trace/{id}", get(traces::trace))
        .route("/demo/logs", get(traces::logs))
        .merge(changes)
        .fallback(forward)
        .with_state(Arc::clone(demo));

    // The listener of the nodes, so that the demo accepts the same URLs.
    let http = HttpListener::new(
        CONNECTIONS_MAX,
        MemoryPool::unlimited(),
        WebConfig::default(),
        &mut Registry::default(),
    );
    tokio::spawn(http.serve(listener, routes, std::future::pending()));
    Ok(())
}

/// Rejects cross-site requests, so that other sites cannot stop nodes.
async fn reject_cross_site(request: Request, next: Next) -> Response {
    let site = request.headers().get("sec-fetch-site").map(HeaderValue::as_bytes);
    if matches!(site, None | Some(b"same-origin" | b"none")) {
        return next.run(request).await;
    }
    (StatusCode::FORBIDDEN, "cross-site request rejected\n").into_response()
}

async fn state(State(demo): State<Arc<Demo>>) -> Json<Value> {
    let (nodes, is_broken) = (demo.nodes.lock().state(), demo.shop.lock().is_broken());
    Json(json!({"nodes": nodes, "isShopBroken": is_broken, "messages": demo.messages.newest()}))
}

async fn stop(State(demo): State<Arc<Demo>>, Path(id): Path<String>) -> Response {
    match demo.nodes.lock().kill(&id) {
        Ok(true) => StatusCode::NO_CONTENT.into_response(),
        Ok(false) => (StatusCode::NOT_FOUND, format!("node {id} not found\n")).into_response(),
        Err(error) => (StatusCode::INTERNAL_SERVER_ERROR, format!("{error:#}\n")).into_response(),
    }
}

async fn change_shop(State(demo): State<Arc<Demo>>, Path(action): Path<String>) -> Response {
    let mut shop = demo.shop.lock();
    match action.as_str() {
        "break" => shop.break_down(),
        "repair" => shop.repair(),
        _ => return (StatusCode::NOT_FOUND, "expected break or repair\n").into_response(),
    }
    StatusCode::NO_CONTENT.into_response()
}

/// Forwards a request to the first node that can serve it.
async fn forward(State(demo): State<Arc<Demo>>, request: Request) -> Response {
    let (parts, body) = request.into_parts();
    let body = match axum::body::to_bytes(body, BODY_BYTES_MAX).await {
        Ok(body) => body,
        Err(error) => return (StatusCode::PAYLOAD_TOO_LARGE, format!("{error}\n")).into_response(),
    };
    let path = parts.uri.path_and_query().map_or("/", |path| path.as_str());
    let nodes: Vec<SocketAddr> = demo.nodes.lock().configs().map(|config| config.http).collect();
    let mut unavailable = None;
    for node in nodes {
        let request = demo.http.request(parts.method.clone(), format!("http://{node}{path}"));
        let request = request.headers(end_to_end_headers(&parts.headers)).body(body.clone());
        let Ok(response) = request.send().await else { continue };
        let (status, mut headers) = (response.status(), end_to_end_headers(response.headers()));
        let Ok(response) = response.bytes().await else { continue };
        headers.insert(DEMO_HEADER, HeaderValue::from_static("yes"));
        let response = (status, headers, Body::from(response)).into_response();
        // A node that has just started is not ready yet, but another one may be.
        if status != StatusCode::SERVICE_UNAVAILABLE {
            return response;
        }
        unavailable = Some(response);
    }
    let no_node =
        || (StatusCode::BAD_GATEWAY, "no node is available: wait for one to restart\n").into_response();
    unavailable.unwrap_or_else(no_node)
}

fn end_to_end_headers(headers: &HeaderMap) -> HeaderMap {
    let mut headers = headers.clone();
    HOP_BY_HOP.iter().for_each(|name| drop(headers.remove(name)));
    headers
}
