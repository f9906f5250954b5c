//! Tests the agent's delivery through outages, kills and error responses. Gaps in the agent's own collection
//! counter reveal lost samples.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use axum::Router;
use axum::http::{HeaderMap, StatusCode, Uri};
use axum::response::IntoResponse as _;
use bytes::Bytes;
use parking_lot::Mutex;
use saturn_chaos_tests::{
    Agent, Endpoint, Process, Prometheus, PrometheusOptions, eventually, external_binary, now_ms,
};
use saturn_formats::fleet::QUEUE_HEADER;
use serde_json::json;

use super::{Receiver, free_address, items, serve, small_cluster, status_has, text, until};

const COLLECTIONS_METRIC: &str = "saturn_agent_rounds_total";
/// Collections per tick: the host, its processes, its containers and the agent itself.
const COLLECTIONS_PER_TICK: f64 = 4.0;
/// Ticks per run of the agent. Three runs make up one hour at an interval of 15 s.
const TICKS_PER_RUN: f64 = 80.0;

/// Proxy in front of a receiver, which can simulate an outage.
#[derive(Default)]
struct Proxy {
    is_blocked: AtomicBool,
    /// For each stored write, whether it came from the replay queue.
    replays: Mutex<Vec<bool>>,
}

async fn start_proxy(receiver: &str) -> Result<(Arc<Proxy>, String)> {
    let (proxy, receiver, client) = (Arc::<Proxy>::default(), receiver.to_owned(), reqwest::Client::new());
    let watched = Arc::clone(&proxy);
    let pass = async move |uri: Uri, headers: HeaderMap, body: Bytes| {
        if watched.is_blocked.load(Ordering::SeqCst) {
            return Err(StatusCode::BAD_GATEWAY);
        }
        let is_replay = headers.contains_key(QUEUE_HEADER);
        let result = client
            .post(format!("{receiver}{uri}"))
            .headers(headers)
            .body(body)
            .send()
            .await
            .or(Err(StatusCode::BAD_GATEWAY))?;
        watched.replays.lock().extend((result.status() == 204).then_some(is_replay));
        Ok(axum::http::Response::from(result))
    };
    Ok((proxy, format!("http://{}", serve(Router::new().fallback(pass)).await?)))
}

/// Waits for `ticks` more ticks of the agent, and returns its collection counter.
async fn after_ticks(listen: &str, ticks: f64) -> Result<f64> {
    let (endpoint, mut first) = (Endpoint::plain(&format!("http://{listen}")), None);
    eventually("time passes", super::LIMIT, async || {
        tokio::time::sleep(Duration::from_millis(200)).await;
        let page = endpoint.get("/metrics", &[]).await?.text;
        let count: f64 = page
            .lines()
            .find_map(|line| line.strip_prefix(COLLECTIONS_METRIC)?.trim().parse().ok())
            .context("no round yet")?;
        Ok((count >= *first.get_or_insert(count) + ticks * COLLECTIONS_PER_TICK).then_some(count))
    })
    .await
}

/// Fails unless each run of the agent has every counter value, at least up to its entry in `ends`. Under
/// systemd there is one extra collection per minute.
fn ensure_no_gaps(counts: &[f64], ends: &[f64]) -> Result<()> {
    let runs: Vec<_> = counts
        .chunk_by(|a, b| (COLLECTIONS_PER_TICK..2.0 * COLLECTIONS_PER_TICK).contains(&(b - a)))
        .collect();
    let is_whole = |(life, end): (&&[f64], &f64)| life[0] < 2.0 * COLLECTIONS_PER_TICK && life.contains(end);
    ensure!(
        runs.len() == ends.len() && runs.iter().zip(ends).all(is_whole),
        "expected lives up to {ends:?}: {runs:?}"
    );
    Ok(())
}

async fn ensure_stored(store: &Endpoint, ends: &[f64]) -> Result<()> {
    let time_ms = now_ms();
    let result = store.query(&format!("{COLLECTIONS_METRIC}[10m]"), time_ms).await?;
    let counts: Vec<f64> =
        items(&result.result[0]["values"]).iter().filter_map(|point| text(&point[1]).parse().ok()).collect();
    ensure_no_gaps(&counts, ends)?;
    let fewest: usize =
        store.query("min(count_over_time(node_cpu_seconds_total[10m]))", time_ms).await?.single()?.parse()?;
    ensure!(fewest >= counts.len(), "a series has {fewest} samples of {}", counts.len());
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_stopping_agent_delivers_its_backlog() -> Result<()> {
    let receiver = Receiver::start().await?;
    let (proxy, url) = start_proxy(&receiver.url).await?;
    proxy.is_blocked.store(true, Ordering::SeqCst);
    let listen = free_address();
    let mut agent = Agent::new(json!({"agent": {
        "endpoints": [url], "listen": listen, "interval": "100ms", "host": {"profile": "off"}, "containers": "off",
    }}))?;
    agent.restart()?;
    let last = after_ticks(&listen, 10.0).await?;

    // The replay queue would need longer than the agent takes to stop.
    proxy.is_blocked.store(false, Ordering::SeqCst);
    agent.process()?.terminate().await?;

    let mut counts =
        Vec::from_iter(receiver.samples_of(COLLECTIONS_METRIC).into_iter().map(|(_, count)| count));
    counts.sort_by(f64::total_cmp);
    counts.dedup();
    ensure_no_gaps(&counts, &[last])
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn only_samples_rejected_as_invalid_are_dropped_and_counted() -> Result<()> {
    const STATUSES: [u16; 8] = [500, 503, 429, 401, 403, 404, 302, 413];
    let (requests, to_reject, listen) =
        (Arc::new(AtomicUsize::new(0)), Arc::new(AtomicUsize::new(0)), free_address());
    let refusing = Arc::clone(&to_reject);
    let receiver = Receiver::with_interceptor(move |samples| {
        if samples > 3 && refusing.swap(0, Ordering::SeqCst) > 0 {
            return Some(
                (StatusCode::BAD_REQUEST, [(super::WRITTEN_HEADERS[0], samples - 3)], "too old")
                    .into_response(),
            );
        }
        let status =
            STATUSES.get(requests.fetch_add(1, Ordering::SeqCst)).or((samples > 150).then_some(&413))?;
        Some((StatusCode::from_u16(*status).ok()?, [("retry-after", "1"), ("location", "/")]).into_response())
    })
    .await?;
    let mut config = receiver.config(json!([]));
    config["agent"] = json!({"interval": "200ms", "listen": listen});
    let agent = Agent::start(config)?;
    let end = after_ticks(&listen, 15.0).await?;
    until("all rounds, in order", async || {
        ensure_no_gaps(
            &receiver.samples_of(COLLECTIONS_METRIC).iter().map(|(_, count)| *count).collect::<Vec<_>>(),
            &[end],
        )
    })
    .await?;
    status_has(&agent, " 0 rejected, 0 thinned, 0 dropped").await?;
    to_reject.store(1, Ordering::SeqCst);
    status_has(&agent, " 3 rejected, 0 thinned, 0 dropped").await
}

mod system {
    use super::*;

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn hour_long_outage_with_two_kills_loses_nothing_and_live_samples_come_first() -> Result<()> {
        let (mut cluster, listen) = (small_cluster(1).await?, free_address());
        let options = PrometheusOptions {
            extra_args: vec!["--web.enable-remote-write-receiver".into()],
            ..PrometheusOptions::default()
        };
        let prometheus = Prometheus::start(cluster.dir(), &options).await?;
        let stores = [cluster.endpoint(0, "t"), prometheus.endpoint()];
        let ((to_saturn, saturn_url), (to_prometheus, prometheus_url)) =
            (start_proxy(&cluster.url(0)).await?, start_proxy(stores[1].url()).await?);
        let mut agent = Agent::start(json!({
            "agent": {"endpoints": [saturn_url], "tenant": "t", "protocol": "rows", "interval": "100ms", "listen": listen, "host": {"profile": "small"}},
            "remote_write": [{"url": format!("{prometheus_url}/api/v1/write")}],
        }))?;
        let begun = after_ticks(&listen, 3.0).await?;
        for store in &stores {
            until("the first samples", async || ensure_stored(store, &[begun]).await).await?;
        }

        cluster.kill9(0)?;
        to_prometheus.is_blocked.store(true, Ordering::SeqCst);
        let mut ends = vec![after_ticks(&listen, TICKS_PER_RUN).await?];
        for _ in 0..2 {
            agent.restart()?;
            ends.push(after_ticks(&listen, TICKS_PER_RUN).await?);
        }
        status_has(&agent, "pending, oldest").await.and(status_has(&agent, "502 Bad Gateway").await)?;

        to_saturn.replays.lock().clear();
        to_prometheus.is_blocked.store(false, Ordering::SeqCst);
        cluster.restart(0).await?;
        let fresh = format!("timestamp(node_load1) > {}", now_ms() / 1000);
        eventually("fresh samples", Duration::from_secs(15), async || {
            stores[0].query(&fresh, now_ms()).await?.single().map(|_| Some(()))
        })
        .await?;
        for store in &stores {
            until("the backlog", async || ensure_stored(store, &ends).await).await?;
        }
        let replays = to_saturn.replays.lock().clone();
        ensure!(!replays[0] && replays.contains(&true), "{replays:?}");
        agent.process()?.terminate().await?;
        cluster.finish().await
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn hanging_endpoint_fails_over_to_the_next_priority() -> Result<()> {
        let (silent, spare, dir) =
            (std::net::TcpListener::bind("127.0.0.1:0")?, free_address(), tempfile::tempdir()?);
        let mut command =
            std::process::Command::new(external_binary("victoria-metrics", "victoria-metrics")?);
        command.args(["-httpListenAddr", &spare, "-storageDataPath=data"]).current_dir(&dir);
        let _store = Process::spawn("victoria-metrics", &mut command, &dir.path().join("log"))?;
        let endpoints = json!([{"url": format!("http://{spare}"), "priority": 1}, format!("http://{}", silent.local_addr()?)]);
        let agent =
            Agent::start(json!({"agent": {"endpoints": endpoints, "protocol": "rows", "interval": "1s"}}))?;
        // The fallback receiver supports neither the compact protocol nor remote-write 2.0.
        until("VictoriaMetrics has samples", async || {
            let exported = Endpoint::plain(&format!("http://{spare}"))
                .get("/api/v1/export", &[("match[]", "node_load1")])
                .await?;
            ensure!(exported.text.contains("timestamps"), "{}", agent.output(&["status"]).await?);
            Ok(())
        })
        .await?;
        status_has(&agent, "timed out").await
    }
}
