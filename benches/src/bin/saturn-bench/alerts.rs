//! `alerts` benchmark: the time from a sample to its notification on three nodes, first without queries and then while
//! dashboards of the same tenant saturate the query path. The overload must not change readiness or shard leaders.
//!
//! Run it with `make bench NAME=alerts`.

use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use clap::Args;
use futures::future::try_join_all;
use saturn_benches::{SERIES_PER_HOST, describe_machine};
use saturn_chaos_tests::alerting::{BACKFILL_AGE_MS, WebhookReceiver, configure, set_rules, signal};
use saturn_chaos_tests::placement::shard_leaders;
use saturn_chaos_tests::{Cluster, ClusterOptions, Endpoint, LogTolerance, eventually, now_ms};

use crate::viewers::{PANELS, query_panel, start_ingestion};

const NODES: usize = 3;
const RULES: &str =
    "{name: fast, interval: 1s, rules: [{alert: Signal, expr: 'last_over_time(signal[30s])'}]}";
/// It does not divide the rule's interval, so that samples arrive at all times between two evaluations.
const SIGNAL_INTERVAL: Duration = Duration::from_millis(230);
const PAUSE_AFTER_REJECTION: Duration = Duration::from_millis(500);
const P99_LIMIT: Duration = Duration::from_secs(5);
const DELIVERY_TIMEOUT: Duration = Duration::from_secs(60);

#[derive(Debug, Args)]
pub(crate) struct Options {
    /// Hosts with a hundred series each.
    #[arg(long, default_value_t = 500)]
    hosts: usize,
    /// Concurrent panel queries. They bypass the results cache.
    #[arg(long, default_value_t = 120)]
    panels: usize,
    /// Duration of each measurement, in seconds.
    #[arg(long, default_value_t = 60)]
    seconds: u64,
}

#[tokio::main]
pub(crate) async fn execute(options: Options) -> Result<()> {
    let three_nodes = ClusterOptions { nodes: NODES, with_default_shards: true, ..ClusterOptions::default() };
    let mut cluster = Cluster::start_with(three_nodes).await?;
    cluster.tolerate(LogTolerance::Warnings);
    let endpoints: Vec<_> = (0..NODES).map(|node| cluster.endpoint(node, "shop")).collect();
    let scrapes = start_ingestion(options.hosts, &endpoints, BACKFILL_AGE_MS).await?;

    let webhook = WebhookReceiver::start().await?;
    configure(&endpoints[0], &webhook.config()).await?;
    set_rules(&endpoints[0], "bench", RULES).await?;
    let mut signals = Signals { endpoints: &endpoints, webhook, sent: 0 };
    signals.measure(Instant::now() + SIGNAL_INTERVAL).await?;
    let leaders = shard_leaders(&cluster, 0).await?;

    println!("{}. {} series.\n", describe_machine(), options.hosts * SERIES_PER_HOST);
    println!(
        "| Concurrent panels | Answered | Rejected | Panel, p50 | Alerts | p50 | p99 |\n|---|---|---|---|---|---|---|"
    );
    for concurrency in [0, options.panels] {
        let until = Instant::now() + Duration::from_secs(options.seconds);
        let viewers = (0..concurrency)
            .map(|viewer| query_panels(&endpoints[viewer % NODES], viewer, until + P99_LIMIT));
        let (panels, mut alerts) = tokio::try_join!(try_join_all(viewers), signals.measure(until))?;

        let panels = panels.concat();
        let mut answered: Vec<_> = panels.iter().copied().flatten().collect();
        let rejected = panels.len() - answered.len();
        let panel = percentile(&mut answered, 50);
        let [p50, p99] = [50, 99].map(|percent| percentile(&mut alerts, percent));
        println!(
            "| {concurrency} | {} | {rejected} | {panel:.1?} | {} | {p50:.1?} | {p99:.1?} |",
            answered.len(),
            alerts.len()
        );
        ensure!(p99 <= P99_LIMIT, "the limit for p99 is {P99_LIMIT:?}");
    }

    ensure!(shard_leaders(&cluster, 0).await? == leaders, "shards have changed their leaders");
    ensure!(!scrapes.is_finished(), "writes ended: {:?}", scrapes.await);
    scrapes.abort();
    cluster.finish().await
}

fn percentile(latencies: &mut [Duration], percent: usize) -> Duration {
    latencies.sort_unstable();
    let rank = (latencies.len() * percent).div_ceil(100);
    latencies[..rank].last().copied().unwrap_or_default()
}

/// Queries one panel after the other. Returns each latency, or `None` for a rejection.
async fn query_panels(endpoint: &Endpoint, first: usize, until: Instant) -> Result<Vec<Option<Duration>>> {
    let mut latencies = Vec::new();
    for query in PANELS.iter().cycle().skip(first).take_while(|_| Instant::now() < until) {
        let latency = query_panel(endpoint, query, true).await?;
        latencies.push(latency);
        if latency.is_none() {
            tokio::time::sleep(PAUSE_AFTER_REJECTION).await;
        }
    }
    Ok(latencies)
}

/// Writes samples that each cause an alert of their own.
struct Signals<'a> {
    endpoints: &'a [Endpoint],
    webhook: WebhookReceiver,
    sent: usize,
}

impl Signals<'_> {
    /// Returns the time from each sample to its notification.
    async fn measure(&mut self, until: Instant) -> Result<Vec<Duration>> {
        let mut samples = Vec::new();
        let mut ticks = tokio::time::interval(SIGNAL_INTERVAL);
        while Instant::now() < until {
            ticks.tick().await;
            self.sent += 1;
            let endpoint = &self.endpoints[self.sent % NODES];
            samples.push((self.sent.to_string(), now_ms()));
            signal(endpoint, [self.sent], 1.0).await?;
            endpoint.get("/-/ready", &[]).await?.check(200, "")?;
        }

        eventually("all alerts are notified", DELIVERY_TIMEOUT, async || {
            let received = self.webhook.received();
            let latency = |(id, sent_ms): &(String, i64)| {
                let alert = received.iter().find(|alert| alert.labels.get("id") == Some(id))?;
                Some(Duration::from_millis(alert.at_ms.abs_diff(*sent_ms)))
            };
            Ok(samples.iter().map(latency).collect())
        })
        .await
    }
}
