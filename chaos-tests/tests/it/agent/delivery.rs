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
    Agent, Endpoint, Process, Prometheus, PrometheusOptions, eventually, now_ms, peer_binary,
};
use saturn_proto::fleet::LANE_HEADER;
use serde_json::json;

use super::{Receiver, free_address, items, serve, small_cluster, status_has, text, until};

const ROUNDS: &str = "saturn_agent_rounds_total";
/// Collections per tick: the host, its processes, its containers and the agent itself.
const ROUNDS_A_TICK: f64 = 4.0;
/// Ticks per run of the agent. Three runs make up one hour at an interval of 15 s.
const TICKS_A_LIFE: f64 = 80.0;

/// Proxy in front of a receiver, which can simulate an outage.
#[derive(Default)]
struct Road {
    is_blocked: AtomicBool,
    /// For each stored write, whether it came from the replay queue.
    replays: Mutex<Vec<bool>>,
}

async fn road_to(receiver: &str) -> Result<(Arc<Road>, String)> {
    let (road, receiver, client) = (Arc::<Road>::default(), receiver.to_owned(), reqwest::Client::new());
    let watched = Arc::clone(&road);
    let pass = async move |uri: Uri, headers: HeaderMap, body: Bytes| {
        if watched.is_blocked.load(Ordering::SeqCst) {
            return Err(StatusCode::BAD_GATEWAY);
        }
        let is_replay = headers.contains_key(LANE_HEADER);
        let answer = client
            .post(format!("{receiver}{uri}"))
            .headers(headers)
            .body(body)
            .send()
            .await
            .or(Err(StatusCode::BAD_GATEWAY))?;
        watched.replays.lock().extend((answer.status() == 204).then_some(is_replay));
        Ok(axum::http::Response::from(answer))
    };
    Ok((road, format!("http://{}", serve(Router::new().fallback(pass)).await?)))
}

/// Waits for `ticks` more ticks of the agent, and returns its collection counter.
async fn after_ticks(listen: &str, ticks: f64) -> Result<f64> {
    let (endpoint, mut first) = (Endpoint::plain(&format!("http://{listen}")), None);
    eventually("time passes", super::LIMIT, async || {
        tokio::time::sleep(Duration::from_millis(200)).await;
        let page = endpoint.get("/metrics", &[]).await?.text;
        let count: f64 = page
            .lines()
            .find_map(|line| line.strip_prefix(ROUNDS)?.trim().parse().ok())
            .context("no round yet")?;
        Ok((count >= *first.get_or_insert(count) + ticks * ROUNDS_A_TICK).then_some(count))
    })
    .await
}

/// Fails unless each run of the agent has every counter value, at least up to its entry in `ends`. Under
/// systemd there is one extra collection per minute.
fn ensure_whole(counts: &[f64], ends: &[f64]) -> Result<()> {
    let lives: Vec<_> =
        counts.chunk_by(|a, b| (ROUNDS_A_TICK..2.0 * ROUNDS_A_TICK).contains(&(b - a))).collect();
    let is_whole = |(life, end): (&&[f64], &f64)| life[0] < 2.0 * ROUNDS_A_TICK && life.contains(end);
    ensure!(
        lives.len() == ends.len() && lives.iter().zip(ends).all(is_whole),
        "expected lives up to {ends:?}: {lives:?}"
    );
    Ok(())
}

async fn ensure_stored(store: &Endpoint, ends: &[f64]) -> Result<()> {
    let time_ms = now_ms();
    let answer = store.query(&format!("{ROUNDS}[10m]"), time_ms).await?;
    let counts: Vec<f64> =
        items(&answer.result[0]["values"]).iter().filter_map(|point| text(&point[1]).parse().ok()).collect();
    ensure_whole(&counts, ends)?;
    let fewest: usize =
        store.query("min(count_over_time(node_cpu_seconds_total[10m]))", time_ms).await?.single()?.parse()?;
    ensure!(fewest >= counts.len(), "a series has {fewest} samples of {}", counts.len());
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_hour_away_with_two_kills_loses_nothing_and_fresh_samples_come_first() -> Result<()> {
    let (mut cluster, listen) = (small_cluster(1).await?, free_address());
    let options = PrometheusOptions {
        extra_args: vec!["--web.enable-remote-write-receiver".into()],
        ..PrometheusOptions::default()
    };
    let prometheus = Prometheus::start(cluster.folder(), &options).await?;
    let stores = [cluster.endpoint(0, "t"), prometheus.endpoint()];
    let ((to_saturn, saturn_url), (to_prometheus, prometheus_url)) =
        (road_to(&cluster.url(0)).await?, road_to(stores[1].url()).await?);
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
    let mut ends = vec![after_ticks(&listen, TICKS_A_LIFE).await?];
    for _ in 0..2 {
        agent.restart()?;
        ends.push(after_ticks(&listen, TICKS_A_LIFE).await?);
    }
    status_has(&agent, "waiting, the oldest for").await.and(status_has(&agent, "502 Bad Gateway").await)?;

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
async fn only_what_a_receiver_calls_invalid_is_lost_and_the_books_say_so() -> Result<()> {
    const ANSWERS: [u16; 8] = [500, 503, 429, 401, 403, 404, 302, 413];
    let (requests, to_refuse, listen) =
        (Arc::new(AtomicUsize::new(0)), Arc::new(AtomicUsize::new(0)), free_address());
    let refusing = Arc::clone(&to_refuse);
    let receiver = Receiver::objecting(move |samples| {
        if samples > 3 && refusing.swap(0, Ordering::SeqCst) > 0 {
            return Some(
                (StatusCode::BAD_REQUEST, [(super::WRITTEN_HEADERS[0], samples - 3)], "too old")
                    .into_response(),
            );
        }
        let status =
            ANSWERS.get(requests.fetch_add(1, Ordering::SeqCst)).or((samples > 150).then_some(&413))?;
        Some((StatusCode::from_u16(*status).ok()?, [("retry-after", "1"), ("location", "/")]).into_response())
    })
    .await?;
    let mut config = receiver.config(json!([]));
    config["agent"] = json!({"interval": "200ms", "listen": listen});
    let agent = Agent::start(config)?;
    let end = after_ticks(&listen, 15.0).await?;
    until("all rounds, in order", async || {
        ensure_whole(&receiver.of(ROUNDS).iter().map(|(_, count)| *count).collect::<Vec<_>>(), &[end])
    })
    .await?;
    status_has(&agent, " 0 refused, 0 thinned, 0 dropped").await?;
    to_refuse.store(1, Ordering::SeqCst);
    status_has(&agent, " 3 refused, 0 thinned, 0 dropped").await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_endpoint_that_hangs_gives_way_to_the_next_priority() -> Result<()> {
    let (silent, spare, folder) =
        (std::net::TcpListener::bind("127.0.0.1:0")?, free_address(), tempfile::tempdir()?);
    let mut command = std::process::Command::new(peer_binary("victoria-metrics", "victoria-metrics")?);
    command.args(["-httpListenAddr", &spare, "-storageDataPath=data"]).current_dir(&folder);
    let _store = Process::spawn("victoria-metrics", &mut command, &folder.path().join("log"))?;
    let endpoints = json!([{"url": format!("http://{spare}"), "priority": 1}, format!("http://{}", silent.local_addr()?)]);
    let agent =
        Agent::start(json!({"agent": {"endpoints": endpoints, "protocol": "rows", "interval": "1s"}}))?;
    // The fallback receiver supports neither the compact protocol nor remote-write 2.0.
    until("VictoriaMetrics has samples", async || {
        let exported = Endpoint::plain(&format!("http://{spare}"))
            .get("/api/v1/export", &[("match[]", "node_load1")])
            .await?;
        ensure!(exported.text.contains("timestamps"), "{}", agent.says(&["status"]).await?);
        Ok(())
    })
    .await?;
    status_has(&agent, "timed out").await
}
