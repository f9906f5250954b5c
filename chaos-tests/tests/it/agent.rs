//! Black-box tests of `saturn-agent`, run against real peers or recordings of them.

mod check;
mod cloud;
mod delivery;
mod discovery;
mod encryption;
mod fleet;
mod host;
mod monitors;
mod partitions;
mod pushed;
mod sampling;
mod scrapes;
mod staleness;
mod system;

use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use axum::Router;
use axum::http::{HeaderMap, StatusCode};
use axum::response::{IntoResponse as _, Response};
use bytes::Bytes;
use parking_lot::Mutex;
use saturn_chaos_tests::{Agent, Cluster, ClusterOptions, LogTolerance, eventually, free_ports};
use saturn_formats::decoders::{IngestFormat, Point, Points};
use saturn_formats::prometheus::remote_write2::WRITTEN_HEADERS;
use saturn_model::{Labels, MemoryPool};
use serde_json::{Value, json};

const LIMIT: Duration = Duration::from_secs(60);

fn items(list: &Value) -> &[Value] {
    list.as_array().map_or(&[], Vec::as_slice)
}

fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}

fn pairs(intercept: &Value) -> impl Iterator<Item = (&str, &str)> {
    intercept.as_object().into_iter().flatten().map(|(name, value)| (&name[..], text(value)))
}

fn free_address() -> String {
    format!("127.0.0.1:{}", free_ports(1)[0])
}

/// Serves the routes on a free port, and returns `HOST:PORT`.
async fn serve(routes: Router) -> Result<String> {
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await?;
    let address = listener.local_addr()?.to_string();
    tokio::spawn(async { axum::serve(listener, routes).await });
    Ok(address)
}

/// Starts a scrape target that exposes the single metric `m` at any path.
async fn target() -> Result<String> {
    serve(Router::new().fallback(async || "m 1\n")).await
}

async fn small_cluster(nodes: usize) -> Result<Cluster> {
    let mut cluster = Cluster::start_with(ClusterOptions {
        nodes,
        extra_args: vec!["--cluster.shards=4".into()],
        ..ClusterOptions::default()
    })
    .await?;
    cluster.tolerate(LogTolerance::Warnings);
    Ok(cluster)
}

/// Waits until a check passes.
async fn until(what: &str, mut check: impl AsyncFnMut() -> Result<()>) -> Result<()> {
    eventually(what, LIMIT, async || check().await.map(Some)).await
}

async fn status_has(agent: &Agent, words: &str) -> Result<()> {
    until(words, async || {
        let status = agent.output(&["status"]).await?;
        ensure!(status.contains(words), "{status}");
        Ok(())
    })
    .await
}

/// Remote-write 2.0 receiver that keeps all samples in order of arrival.
struct Receiver {
    url: String,
    samples: Arc<Mutex<Vec<(Labels, Point)>>>,
}

impl Receiver {
    async fn start() -> Result<Self> {
        Self::with_interceptor(|_| None).await
    }

    /// Starts a receiver with a hook. `intercept` gets the number of samples in each request, and may return
    /// a response in place of storing them.
    async fn with_interceptor(
        intercept: impl Fn(usize) -> Option<Response> + Clone + Send + Sync + 'static,
    ) -> Result<Self> {
        let samples = Arc::<Mutex<Vec<_>>>::default();
        let kept = Arc::clone(&samples);
        let write = async move |headers: HeaderMap, body: Bytes| {
            assert_eq!(headers["x-prometheus-remote-write-version"], "2.0.0");
            let mut points =
                Points::new(Arc::default(), 0, (usize::MAX, MemoryPool::unlimited().empty_reservation()));
            IngestFormat::RemoteWrite2
                .decode(&saturn_formats::snappy::decompress(&body, usize::MAX).expect("snappy"), &mut points)
                .expect("valid");
            intercept(points.iter().len()).unwrap_or_else(|| {
                kept.lock().extend(
                    points
                        .iter()
                        .map(|(labels, point)| (Labels::from_encoded(labels).expect("valid"), point.clone())),
                );
                (StatusCode::NO_CONTENT, [(WRITTEN_HEADERS[0], points.iter().len())]).into_response()
            })
        };
        Ok(Self {
            url: format!(
                "http://{}",
                serve(Router::new().route("/api/v1/write", axum::routing::post(write))).await?
            ),
            samples,
        })
    }

    /// Returns the configuration of an agent that only scrapes, and sends to this receiver.
    fn config(&self, jobs: Value) -> Value {
        let agent = json!({"interval": "1s", "host": {"profile": "off"}, "containers": "off"});
        json!({"agent": agent, "remote_write": [{"url": format!("{}/api/v1/write", self.url)}], "scrape_configs": jobs})
    }

    /// Returns the timestamps and values of the series whose string form begins with `start`.
    fn samples_of(&self, start: &str) -> Vec<(i64, f64)> {
        let samples = self.samples.lock();
        let found = samples.iter().filter(|(labels, _)| {
            start.starts_with(labels.metric_name()) && labels.to_string().starts_with(start)
        });
        found.filter_map(|(_, point)| Some((point.time_ms, point.value.as_ref()?.sum()))).collect()
    }

    /// Waits until the last sample of the series that begins with `start` is bitwise equal to `value`.
    async fn ends_with(&self, start: &str, value: f64) -> Result<()> {
        until(start, async || {
            let samples = self.samples_of(start);
            ensure!(
                samples.last().is_some_and(|(_, last)| last.to_bits() == value.to_bits()),
                "expected {value}: {samples:?}"
            );
            Ok(())
        })
        .await
    }
}

const STALE: f64 = f64::from_bits(saturn_model::STALE_NAN_BITS);

#[tokio::test]
async fn the_examples_of_the_documentation_are_valid() -> Result<()> {
    for page in ["collect", "deliver", "fleet"] {
        for block in std::fs::read_to_string(format!("../docs/agent/{page}.md"))?.split("```yaml\n").skip(1) {
            let example = block.split("```").next().unwrap_or_default();
            let mut config: Value = serde_saphyr::from_str(example)?;
            // `check` also needs a destination, and listeners that are available on this host.
            if config["agent"]["endpoints"].is_null() {
                config["agent"]["endpoints"] = json!(["http://127.0.0.1:1"]);
            }
            for listener in ["listen", "gateway/listen", "statsd/listen", "statsd/socket"] {
                if let Some(value) = config.pointer_mut(&format!("/agent/{listener}")) {
                    *value = if listener.ends_with("socket") { "statsd" } else { "127.0.0.1:0" }.into();
                }
            }
            Agent::new(config)?.output(&["check"]).await.context(example.to_owned())?;
        }
    }
    Ok(())
}
