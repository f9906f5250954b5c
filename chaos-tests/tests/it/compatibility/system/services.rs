//! Checks a tenant's services during an upgrade: rules, notifications, dashboards, SLOs, deltas, HA pairs,
//! heartbeats and its standby region.

use std::path::Path;
use std::process::Command;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use saturn_chaos_tests::fixture::services::{self, write_as_replica, write_delta};
use saturn_chaos_tests::fixture::{self, TENANT};
use saturn_chaos_tests::{Agent, Cluster, Endpoint, eventually, now_ms};
use serde_json::{Value, json};

use crate::alerting::{WebhookReceiver, configure, set_rules, signal};
use crate::compatibility::interface::COMMANDS;
use crate::compatibility::stored_data::includes;

const LIMIT: Duration = Duration::from_secs(120);
/// The names of delta targets and HA pairs, which have different shard leaders.
const SENDERS: [&str; 6] = ["a", "b", "c", "d", "e", "f"];
/// The scrapes of the HA pairs are close together, so that the elected replica never seems to have failed.
const SCRAPE_INTERVAL_MS: i64 = 100;
/// A new shard leader infers the scrape interval from these.
const EARLIER_SCRAPES: u8 = 5;
/// Documents that the standby gets too.
const REPLICATED: [&str; 4] =
    ["/config/v1/rules/web", "/am/api/v1/alerts", "/api/v1/slos/web/up", "/api/v1/link_templates"];
const SIGNAL_RULES: &str =
    "{name: signals, interval: 1s, rules: [{alert: Signal, expr: 'last_over_time(signal[1h]) > 0'}]}";

/// The clients of the tenant, and what they have stored.
pub(super) struct Services {
    standby: Cluster,
    agent: Agent,
    webhook: WebhookReceiver,
    /// Paths with the old release's responses.
    documents: Vec<(&'static str, Value)>,
    started_ms: i64,
    rounds: usize,
}

/// Retries as a client would while leaders change.
async fn retry<T>(what: &str, attempt: impl AsyncFn() -> Result<T>) -> Result<T> {
    eventually(what, LIMIT, async || attempt().await.map(Some)).await
}

async fn expect_value(endpoint: &Endpoint, query: &str, value: usize) -> Result<()> {
    retry(query, async || {
        let result = endpoint.query(query, now_ms()).await?.complete()?;
        ensure!(result.single()? == value.to_string(), "{result:?} instead of {value}");
        Ok(())
    })
    .await
}

async fn read_document(endpoint: &Endpoint, path: &str) -> Result<Value> {
    retry(path, async || {
        let response = endpoint.get(path, &[]).await?;
        response.check(200, "")?;
        Ok(serde_json::from_str(&response.text).unwrap_or(Value::String(response.text)))
    })
    .await
}

async fn saturnctl(cluster: &Cluster, command: &str) -> Result<String> {
    let args: Vec<&str> = command.split(' ').collect();
    retry(command, async || cluster.spawn_saturnctl(0, &args).await?).await
}

async fn add_region(own: &Cluster, name: &str, other: &Cluster) -> Result<String> {
    let urls: Vec<String> = (0..other.size()).map(|index| format!("--url={}", other.url(index))).collect();
    saturnctl(own, &format!("region add {name} {}", urls.join(" "))).await
}

fn start_agent(cluster: &Cluster, binary: &Path) -> Result<Agent> {
    let mut config = fixture::agent_config("");
    config["agent"]["endpoints"] = (0..cluster.size()).map(|index| cluster.url(index)).collect();
    config["agent"]["host"]["profile"] = "small".into();
    config["agent"]["interval"] = "2s".into();

    let mut agent = Agent::new(config)?;
    agent.restart_as(Command::new(binary).args(agent.command().get_args()))?;
    Ok(agent)
}

impl Services {
    /// Sets the tenant up while both regions run the old release.
    pub(super) async fn start(primary: &Cluster, standby: Cluster, agent: &Path) -> Result<Self> {
        let endpoint = primary.endpoint(0, TENANT);
        let webhook = WebhookReceiver::start().await?;
        fixture::configure(primary)?;
        configure(&endpoint, &webhook.config()).await?;
        set_rules(&endpoint, "signals", SIGNAL_RULES).await?;

        add_region(primary, "us", &standby).await?;
        add_region(&standby, "eu", primary).await?;
        saturnctl(primary, &format!("region replicate {TENANT} --to us")).await?;

        let mut documents = Vec::new();
        for path in services::PATHS
            .into_iter()
            .chain(REPLICATED)
            .chain(["/api/v1/dashboards/orders", "/api/v2/silences"])
        {
            documents.push((path, read_document(&endpoint, path).await?));
        }

        let started_ms = now_ms();
        for scrape in (0..i64::from(EARLIER_SCRAPES)).rev() {
            for pair in SENDERS {
                write_as_replica(&endpoint, pair, 1, started_ms - scrape * SCRAPE_INTERVAL_MS).await?;
            }
        }

        let agent = start_agent(primary, agent)?;
        let mut services = Self { standby, agent, webhook, documents, started_ms, rounds: 0 };
        services.check(primary, 0).await.context("before the upgrade")?;
        Ok(services)
    }

    /// Uses each service through the node `index`, and checks the results through another.
    pub(super) async fn check(&mut self, cluster: &Cluster, index: usize) -> Result<()> {
        let node = cluster.endpoint(index, TENANT);
        let other = cluster.endpoint((index + 1) % cluster.size(), TENANT);
        let began_ms = now_ms();
        self.rounds += 1;

        retry("a signal is written", async || signal(&node, [self.rounds], 1.0).await).await?;
        self.write_twice(&node, &other).await?;
        let title = format!("Round {}", self.rounds);
        let dashboard = json!({"uid": format!("round-{}", self.rounds), "title": title, "panels": []});
        retry("a dashboard is saved", async || {
            node.post_json("/api/v1/dashboards", &dashboard).await?.check(200, "")
        })
        .await?;

        self.check_samples(&other).await?;
        self.check_dashboards(&other).await?;
        self.check_documents(&node, |_| true).await?;
        self.check_notifications().await?;
        retry("a heartbeat arrives", async || {
            let fleet = node.data("/api/v1/agents", &[]).await?;
            ensure!(
                fleet["total"] == 1 && fleet["agents"][0]["lastSeenMs"].as_i64() > Some(began_ms),
                "{fleet}"
            );
            Ok(())
        })
        .await
    }

    /// Writes each delta through both nodes, and a scrape from both replicas of each HA pair.
    async fn write_twice(&self, node: &Endpoint, other: &Endpoint) -> Result<()> {
        let delta_ms = now_ms();
        let scrape_ms = self.started_ms + SCRAPE_INTERVAL_MS * i64::try_from(self.rounds)?;
        // The second replica comes first, so it would win if the election were lost.
        let replicas = [2, 1];

        for sender in SENDERS {
            for (endpoint, replica) in [node, other].into_iter().zip(replicas) {
                retry("a delta is accepted", async || write_delta(endpoint, sender, delta_ms).await).await?;
                retry("a scrape is accepted", async || {
                    write_as_replica(endpoint, sender, replica, scrape_ms).await
                })
                .await?;
            }
        }
        Ok(())
    }

    async fn check_samples(&self, endpoint: &Endpoint) -> Result<()> {
        let scrapes = self.rounds + usize::from(EARLIER_SCRAPES);
        for (query, value) in [
            ("last_over_time(visits_total[1h])", self.rounds),
            ("count_over_time(paired[1h])", scrapes),
            ("max_over_time(paired[1h])", 1),
        ] {
            expect_value(endpoint, &format!("count({query} == {value})"), SENDERS.len()).await?;
        }
        Ok(())
    }

    async fn check_dashboards(&self, endpoint: &Endpoint) -> Result<()> {
        for round in 1..=self.rounds {
            let dashboard = read_document(endpoint, &format!("/api/v1/dashboards/round-{round}")).await?;
            ensure!(dashboard.to_string().contains(&format!("Round {round}")), "{dashboard}");
        }
        Ok(())
    }

    async fn check_documents(&self, endpoint: &Endpoint, is_expected: fn(&str) -> bool) -> Result<()> {
        for (path, stored) in self.documents.iter().filter(|(path, _)| is_expected(path)) {
            let now = read_document(endpoint, path).await?;
            ensure!(includes(&now, stored), "{path}:\n{now}\ninstead of\n{stored}");
        }
        Ok(())
    }

    /// The alert of each round is notified once, and never resolves.
    async fn check_notifications(&self) -> Result<()> {
        retry("each alert is notified once", async || {
            let transitions = self.webhook.transitions();
            for round in 1..=self.rounds {
                ensure!(transitions.get(&format!("Signal {round}")) == Some(&vec![true]), "{transitions:?}");
            }
            Ok(())
        })
        .await
    }

    /// Checks the upgraded primary with the old clients and the old standby. Then upgrades and promotes the standby.
    pub(super) async fn finish(mut self, primary: &Cluster) -> Result<()> {
        let endpoint = primary.endpoint(0, TENANT);
        let upgraded_s = now_ms() / 1000;
        // The cluster has no archive.
        for command in COMMANDS.into_iter().filter(|command| *command != "archive status") {
            saturnctl(primary, command).await?;
        }
        services::configure(primary, "another")?;
        for series in ["one", "up{instance='edge'}", "slo:sli_events:rate"] {
            expect_value(&endpoint, &format!("group(timestamp({series}) > {upgraded_s})"), 1).await?;
        }
        retry("the SLO has its attainment", async || {
            let slos = endpoint.data("/api/v1/slos", &[]).await?;
            let attainment = slos["slos"][0]["series"][0]["attainment"].as_f64().unwrap_or_default();
            ensure!((attainment - 0.99).abs() < 1e-9, "{slos}");
            Ok(())
        })
        .await?;
        self.agent.process()?.check_running()?;

        let copy = self.standby.endpoint(0, TENANT);
        self.check_samples(&copy).await.context("the old standby")?;
        self.standby.terminate(0).await?;
        self.standby.set_binary(0, None);
        self.standby.restart(0).await?;
        self.check(primary, 0).await.context("with the new standby")?;

        saturnctl(&self.standby, &format!("region failover {TENANT} --yes")).await?;
        self.check_samples(&copy).await.context("the promoted standby")?;
        self.check_dashboards(&copy).await?;
        self.check_documents(&copy, |path| REPLICATED.contains(&path)).await?;
        self.standby.finish().await
    }
}
