//! `alerts` benchmark: the time from the acknowledgement of a sample to its notification, with 1,000 alerting rules on
//! three nodes. It is measured with the default settings and with `alert_interval: 1s`, each without queries and while
//! dashboards of the same tenant saturate the nodes. The overload must not change readiness or shard leaders.
//!
//! Run it with `make bench NAME=alerts`.

use std::collections::VecDeque;
use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use clap::Args;
use futures::future::try_join_all;
use saturn_benches::{SERIES_PER_HOST, describe_machine};
use saturn_chaos_tests::alerting::{BACKFILL_AGE_MS, WebhookReceiver, configure, set_rules};
use saturn_chaos_tests::placement::shard_leaders;
use saturn_chaos_tests::remote_write::Series;
use saturn_chaos_tests::{Cluster, ClusterOptions, Endpoint, LogTolerance, eventually, now_ms};
use serde_json::{Value, json};

use crate::viewers::{PANELS, query_panel, start_ingestion};

const NODES: usize = 3;
const RULES_PER_GROUP: usize = 10;
/// It does not divide the intervals, so that samples arrive at all times between two evaluations.
const SIGNAL_INTERVAL: Duration = Duration::from_millis(230);
const PAUSE_AFTER_REJECTION: Duration = Duration::from_millis(500);
const DELIVERY_TIMEOUT: Duration = Duration::from_secs(60);
/// No sample of the hosts is above it.
const THRESHOLD: f64 = 1e15;

/// The settings of one measurement.
struct Mode {
    alert_interval: &'static str,
    group_wait: &'static str,
    /// How long a signal stays above the threshold.
    incident: Duration,
    p99_max: Duration,
}

const MODES: [Mode; 2] = [
    Mode {
        alert_interval: "0s",
        group_wait: "5s",
        incident: Duration::from_secs(40),
        p99_max: Duration::from_secs(30),
    },
    // Without a group wait, the notification follows the firing alert at once.
    Mode {
        alert_interval: "1s",
        group_wait: "0s",
        incident: Duration::from_secs(10),
        p99_max: Duration::from_secs(2),
    },
];

#[derive(Debug, Args)]
pub(crate) struct Options {
    /// Hosts with a hundred series each. There are as many rules, each over 96 series.
    #[arg(long, default_value_t = 1000)]
    hosts: usize,
    /// Concurrent panel queries. They bypass the results cache.
    #[arg(long, default_value_t = 120)]
    panels: usize,
    /// Duration of each measurement, in seconds.
    #[arg(long, default_value_t = 45)]
    seconds: u64,
    /// The settings to measure.
    #[arg(long, num_args = 1.., default_values = ["0s", "1s"], value_parser = ["0s", "1s"])]
    alert_interval: Vec<String>,
}

#[tokio::main]
pub(crate) async fn execute(options: Options) -> Result<()> {
    let three_nodes = ClusterOptions { nodes: NODES, with_default_shards: true, ..ClusterOptions::default() };
    let mut cluster = Cluster::start_with(three_nodes).await?;
    cluster.tolerate(LogTolerance::Warnings);
    let endpoints: Vec<_> = (0..NODES).map(|node| cluster.endpoint(node, "shop")).collect();
    let scrapes = start_ingestion(options.hosts, &endpoints, BACKFILL_AGE_MS).await?;

    let webhook = WebhookReceiver::start().await?;
    for hosts in Vec::from_iter(0..options.hosts).chunks(RULES_PER_GROUP) {
        set_rules(&endpoints[0], "bench", &rule_group(hosts).to_string()).await?;
    }
    let mut signals = Signals { endpoints: &endpoints, webhook, hosts: options.hosts, sent: 0 };
    let leaders = shard_leaders(&cluster, 0).await?;

    println!(
        "{}. {} rules, {} series.\n",
        describe_machine(),
        options.hosts,
        options.hosts * SERIES_PER_HOST
    );
    println!(
        "| `alert_interval` | Concurrent panels | Answered | Rejected | Alerts | p50 | p99 |\n|---|---|---|---|---|---|---|"
    );
    let mut are_limits_met = true;
    for mode in
        MODES.iter().filter(|mode| options.alert_interval.iter().any(|wanted| wanted == mode.alert_interval))
    {
        cluster.saturnctl(
            0,
            &["tenant", "set", "--tenant=shop", &format!("alert_interval={}", mode.alert_interval)],
        )?;
        let route = json!({"receiver": "hook", "group_by": ["alertname"], "group_wait": mode.group_wait});
        let receiver = json!({"name": "hook", "webhook_configs": [{"url": signals.webhook.url}]});
        configure(&endpoints[0], &json!({"route": route, "receivers": [receiver]}).to_string()).await?;
        signals.measure(mode, Instant::now() + Duration::from_secs(10)).await?;

        for concurrency in [0, options.panels] {
            let until = Instant::now() + Duration::from_secs(options.seconds);
            let viewers = (0..concurrency)
                .map(|viewer| query_panels(&endpoints[viewer % NODES], viewer, until + mode.p99_max));
            let (panels, mut alerts) = tokio::try_join!(try_join_all(viewers), signals.measure(mode, until))?;

            let panels = panels.concat();
            let answered = panels.iter().filter(|is_answered| **is_answered).count();
            let [p50, p99] = [50, 99].map(|percent| percentile(&mut alerts, percent));
            println!(
                "| {} | {concurrency} | {answered} | {} | {} | {p50:.1?} | {p99:.1?} |",
                mode.alert_interval,
                panels.len() - answered,
                alerts.len()
            );
            are_limits_met &= p99 <= mode.p99_max;
        }
    }

    ensure!(are_limits_met, "the limits for p99 are {:?}", MODES.map(|mode| mode.p99_max));
    ensure!(shard_leaders(&cluster, 0).await? == leaders, "shards have changed their leaders");
    ensure!(!scrapes.is_finished(), "writes ended: {:?}", scrapes.await);
    scrapes.abort();
    cluster.finish().await
}

fn instance_of(host: usize) -> String {
    format!("10.{}.{}.{}:9100", host / 65_536, host / 256 % 256, host % 256)
}

fn rule_group(hosts: &[usize]) -> Value {
    let rule = |host: &usize| {
        let instances = Vec::from_iter((0..3).map(|more| instance_of(host + more).replace('.', r"\.")));
        let instances = format!("{}|signal-{host}", instances.join("|"));
        let expr = format!("node_cpu_seconds_total{{instance=~`{instances}`}} > {THRESHOLD}");
        json!({"alert": format!("Host{host}"), "expr": expr})
    };
    json!({"name": format!("hosts-{}", hosts[0]), "rules": Vec::from_iter(hosts.iter().map(rule))})
}

fn percentile(latencies: &mut [Duration], percent: usize) -> Duration {
    latencies.sort_unstable();
    let rank = (latencies.len() * percent).div_ceil(100);
    latencies[..rank].last().copied().unwrap_or_default()
}

/// Queries one panel after the other. Returns whether each was answered.
async fn query_panels(endpoint: &Endpoint, first: usize, until: Instant) -> Result<Vec<bool>> {
    let mut outcomes = Vec::new();
    for query in PANELS.iter().cycle().skip(first).take_while(|_| Instant::now() < until) {
        let is_answered = query_panel(endpoint, query, true).await?.is_some();
        outcomes.push(is_answered);
        if !is_answered {
            tokio::time::sleep(PAUSE_AFTER_REJECTION).await;
        }
    }
    Ok(outcomes)
}

/// Writes samples that each fire the alert of another rule.
struct Signals<'a> {
    endpoints: &'a [Endpoint],
    webhook: WebhookReceiver,
    hosts: usize,
    sent: usize,
}

impl Signals<'_> {
    /// Returns the time from the acknowledgement of each sample to its notification.
    async fn measure(&mut self, mode: &Mode, until: Instant) -> Result<Vec<Duration>> {
        let mut acknowledged = Vec::new();
        let mut incidents = VecDeque::new();
        let mut ticks = tokio::time::interval(SIGNAL_INTERVAL);
        while Instant::now() < until {
            ticks.tick().await;
            self.sent += 1;
            ensure!(self.sent <= self.hosts, "each rule can fire only once: use more hosts or fewer seconds");
            let mut samples = vec![self.sample(self.sent, 2.0 * THRESHOLD)];
            while let Some((id, _)) = incidents.pop_front_if(|(_, end)| *end <= Instant::now()) {
                samples.push(self.sample(id, 0.0));
            }

            let endpoint = &self.endpoints[self.sent % NODES];
            endpoint.write(&samples).await?.check(204, "")?;
            acknowledged.push((self.sent.to_string(), now_ms()));
            incidents.push_back((self.sent, Instant::now() + mode.incident));
            endpoint.get("/-/ready", &[]).await?.check(200, "")?;
        }

        let latencies = eventually("all alerts are notified", DELIVERY_TIMEOUT, async || {
            let received = self.webhook.received();
            let latency = |(id, sent_ms): &(String, i64)| {
                let alert = received.iter().find(|alert| alert.labels.get("id") == Some(id))?;
                Some(Duration::from_millis(u64::try_from(alert.at_ms - sent_ms).unwrap_or(0)))
            };
            Ok(acknowledged.iter().map(latency).collect())
        });
        let latencies = latencies.await?;
        let ends = Vec::from_iter(incidents.into_iter().map(|(id, _)| self.sample(id, 0.0)));
        self.endpoints[0].write(&ends).await?.check(204, "")?;
        Ok(latencies)
    }

    fn sample(&self, id: usize, value: f64) -> Series {
        // Consecutive signals reach different groups.
        let groups = self.hosts.div_ceil(RULES_PER_GROUP);
        let instance = format!("signal-{}", (id % groups * RULES_PER_GROUP + id / groups) % self.hosts);
        let labels =
            [("__name__", "node_cpu_seconds_total"), ("id", &id.to_string()), ("instance", &instance)];
        Series::new(&labels, &[(now_ms(), value)])
    }
}
