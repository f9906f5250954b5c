//! Tests the Prometheus Operator's objects against an API server that throttles requests and expires watches.
//!
//! The server follows k8s.io/apiserver: `pkg/server/filters/priority-and-fairness.go` for throttling, and
//! `pkg/storage/cacher` for watches. Its EndpointSlice follows k8s.io/endpointslice (`utils.go`).

use std::sync::Arc;

use anyhow::{Result, ensure};
use axum::extract::{Query, State};
use axum::http::{Method, StatusCode, Uri};
use axum::response::{IntoResponse as _, Response};
use axum::{Json, Router};
use parking_lot::Mutex;
use saturn_chaos_tests::Agent;
use serde_json::{Value, json};

use super::{Receiver, serve, target, text, until};

/// With one pod on each page, no list of them passes without a throttled request.
const PODS: usize = 25;
const THROTTLE_EVERY: usize = 10;

#[derive(Default)]
struct ApiServer {
    port: u16,
    requests: usize,
    /// The resource of each list that has begun.
    lists: Vec<String>,
    /// The resource of each watch.
    watches: Vec<String>,
    events: Vec<String>,
}

fn metadata(name: &str) -> Value {
    json!({"name": name, "namespace": "shop", "uid": name, "labels": {"kubernetes.io/service-name": "web"}})
}

impl ApiServer {
    fn objects(&self, resource: &str) -> Vec<Value> {
        let pod = |number| json!({"metadata": metadata(&format!("p{number}")), "status": {"phase": "Running", "podIP": "127.0.0.1"}});
        let endpoint = |pod: &str, is_ready: bool, is_terminating: bool| {
            json!({
                "addresses": ["127.0.0.1"],
                "conditions": {"ready": is_ready, "serving": true, "terminating": is_terminating},
                "targetRef": {"kind": "Pod", "namespace": "shop", "name": pod},
            })
        };
        match resource {
            "pods" => (0..PODS).map(pod).collect(),
            "services" => vec![json!({"metadata": metadata("web")})],
            "endpointslices" => {
                let endpoints =
                    [endpoint("p0", false, false), endpoint("p1", false, true), endpoint("p24", true, true)];
                vec![
                    json!({"metadata": metadata("web-1"), "ports": [{"name": "m", "port": self.port}], "endpoints": endpoints}),
                ]
            }
            "servicemonitors" => {
                let endpoint = json!({"port": "m", "interval": "1s", "proxyUrl": "http://127.0.0.1:1", "noProxy": "127.0.0.1"});
                let spec = json!({"selector": {}, "scrapeClass": "mesh", "endpoints": [endpoint]});
                vec![json!({"kind": "ServiceMonitor", "metadata": metadata("web"), "spec": spec})]
            }
            _ => Vec::new(),
        }
    }

    fn watch(&mut self, resource: &str) -> Response {
        let is_first = !self.watches.iter().any(|watched| watched == resource);
        self.watches.push(resource.to_owned());
        let error =
            |code: u16| format!("{}\n", json!({"type": "ERROR", "object": {"kind": "Status", "code": code}}));
        match resource {
            "services" if is_first => error(410).into_response(),
            "endpointslices" if is_first => error(429).into_response(),
            _ => ().into_response(),
        }
    }

    fn list(&mut self, resource: &str, token: &str) -> Response {
        self.lists.extend(token.is_empty().then(|| resource.to_owned()));
        let objects = self.objects(resource);
        let at: usize = token.parse().unwrap_or(0);
        let next = if at + 1 < objects.len() { (at + 1).to_string() } else { String::new() };
        let items = Vec::from_iter(objects.get(at));
        Json(json!({"metadata": {"resourceVersion": "1", "continue": next}, "items": items})).into_response()
    }
}

async fn respond(
    State(server): State<Arc<Mutex<ApiServer>>>,
    method: Method,
    uri: Uri,
    Query(query): Query<Value>,
    body: String,
) -> Response {
    let mut server = server.lock();
    server.requests += 1;
    let resource = uri.path().rsplit('/').next().unwrap_or_default();
    if server.requests.is_multiple_of(THROTTLE_EVERY) {
        let text = "Too many requests, please try again later.";
        (StatusCode::TOO_MANY_REQUESTS, [("retry-after", "1")], text).into_response()
    } else if method == Method::POST {
        server.events.push(body);
        StatusCode::CREATED.into_response()
    } else if query["watch"] == "true" {
        server.watch(resource)
    } else {
        server.list(resource, text(&query["continue"]))
    }
}

#[tokio::test]
async fn monitors_are_scraped_while_the_api_server_throttles() -> Result<()> {
    let receiver = Receiver::start().await?;
    let port = target().await?.parse::<std::net::SocketAddr>()?.port();
    let server = Arc::new(Mutex::new(ApiServer { port, ..ApiServer::default() }));
    let address = serve(Router::new().fallback(respond).with_state(Arc::clone(&server))).await?;
    let mut config = receiver.config(json!([]));
    config["agent"]["instance"] = "h".into();
    config["agent"]["monitors"] = json!({"api_server": format!("http://{address}"), "events": true});
    let _agent = Agent::start(config)?;

    let up = |pod: &str| {
        format!(r#"up{{endpoint="m", instance="h:{port}", job="web", namespace="shop", pod="{pod}""#)
    };
    receiver.ends_with(&up("p0"), 1.0).await?;
    receiver.ends_with(&up("p24"), 1.0).await?;
    let count = |names: &[String], wanted: &str| names.iter().filter(|name| *name == wanted).count();
    until("the watches are resumed, and the ignored field is named", async || {
        let server = server.lock();
        ensure!(count(&server.watches, "services") > 1 && count(&server.watches, "endpointslices") > 1);
        ensure!(
            server.events.concat().contains("ignores these fields: scrapeClass\""),
            "{:?}",
            server.events
        );
        Ok(())
    })
    .await?;

    ensure!(receiver.samples_of(&up("p1")).is_empty(), "a terminating pod is scraped");
    // Pod monitors have a discovery of their own.
    let lists = ["pods", "endpointslices", "services"].map(|resource| count(&server.lock().lists, resource));
    ensure!(lists == [2, 1, 2], "{lists:?}");
    Ok(())
}
