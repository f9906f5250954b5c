//! A disaster drill on the reference deployment: two regions with different numbers of shards, archives and 100 ms of delay.
//! Senders keep the key that they got in the home region. After seeded events, both regions must equal an oracle.
//!
//! `SATURN_SEED` selects the seed, and `SATURN_STEPS` the number of events (`make long NAME=region-drill`).

use std::collections::BTreeMap;
use std::ops::Range;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use fastrand::Rng;
use saturn_chaos_tests::damage::copy_dir;
use saturn_chaos_tests::workload::{HOUR_MS, MINUTE_MS, Workload, WorkloadSeries, deliver, write_requests};
use saturn_chaos_tests::{
    Agent, Cluster, ClusterOptions, Endpoint, PrivateNetwork, SaturnBinaries, TwoRegions, eventually,
    in_private_network, now_ms,
};
use saturn_proto::region_report::PromotionReport;
use serde_json::json;
use tempfile::TempDir;

use crate::regions::pair::{SPIKY_TOTALS, day, spiky_day, spiky_totals, wait_until_downsampled};
use crate::regions::{LIMIT, TENANT, options, write};

const METRICS: [&str; 3] = ["container_memory_working_set_bytes", "http_requests_total", "kube_pod_info"];
const SHARDS: [u16; 2] = [4, 6];
const LATE_SLICE_MS: i64 = 5 * MINUTE_MS;

/// The samples of each series, by its labels.
type Samples = BTreeMap<BTreeMap<String, String>, BTreeMap<i64, f64>>;

#[derive(Clone, Copy, Debug)]
enum Event {
    PlannedFailover,
    /// A forced failover during a partition, in which both regions take samples, and one takes a deletion.
    TwoPrimaries,
    /// One region is rolled back to a snapshot of its disks, past late samples and a deletion.
    Snapshot,
    /// The primary is destroyed with samples that it has not replicated, and rebuilt empty.
    Destruction,
}

struct Drill {
    regions: TwoRegions,
    dir: TempDir,
    rng: Rng,
    key: String,
    series: Vec<WorkloadSeries>,
    oracle: Samples,
    /// The past time ranges that have not been sent yet.
    late: Vec<Range<i64>>,
    /// The time up to which live samples were sent.
    live_ms: i64,
    primary: usize,
    downsampled_day: i64,
}

fn region_options(dir: &Path, region: usize) -> Result<ClusterOptions> {
    let archive = tempfile::tempdir_in(dir)?.keep();
    let extra_args = vec![
        format!("--cluster.shards={}", SHARDS[region]),
        format!("--archive.url={}", archive.display()),
        format!("--cluster.tls-dir={}", dir.join("certificates").display()),
    ];
    let mut options = ClusterOptions { extra_args, zones: 3, ..options() };
    options.intervals.push(("archive", Duration::from_secs(2)));
    Ok(options)
}

async fn run(cluster: &Cluster, command: &str) -> Result<String> {
    cluster.spawn_saturnctl(0, &Vec::from_iter(command.split(' '))).await?
}

impl Drill {
    async fn start(network: &PrivateNetwork, seed: u64) -> Result<Self> {
        let dir = tempfile::tempdir()?;
        let mut certificates = Command::new(SaturnBinaries::locate().saturnctl);
        ensure!(
            certificates
                .args(["certificate", "create"])
                .arg(dir.path().join("certificates"))
                .output()?
                .status
                .success()
        );
        let regions =
            TwoRegions::start(network, [region_options(dir.path(), 0)?, region_options(dir.path(), 1)?])
                .await?;

        let home = &regions.clusters[0];
        run(home, "tenant set --tenant shop retention=3d retention_30m=90d --yes").await?;
        let key =
            run(home, "key create sender --scope=read --scope=write --tenant=shop").await?.trim().to_owned();
        let downsampled_day = day(10);
        write(&home.endpoint(0, TENANT), &[spiky_day(downsampled_day)]).await?;
        wait_until_downsampled(home, &home.endpoint(0, TENANT), downsampled_day).await?;

        let live_ms = now_ms() - MINUTE_MS;
        let times = live_ms - 30 * HOUR_MS..live_ms + 2 * HOUR_MS;
        let series = Workload { seed, scale: 0.01, times: times.clone(), history_days: 0 }
            .series(|name| METRICS.contains(&name));
        let mut late = Vec::from_iter(
            (times.start..live_ms).step_by(LATE_SLICE_MS as usize).map(|start| start..start + LATE_SLICE_MS),
        );
        let mut rng = Rng::with_seed(seed);
        rng.shuffle(&mut late);
        Ok(Self {
            regions,
            dir,
            rng,
            key,
            series,
            oracle: Samples::new(),
            late,
            live_ms,
            primary: 0,
            downsampled_day,
        })
    }

    fn clients(&self, region: usize) -> Vec<Endpoint> {
        let cluster = &self.regions.clusters[region];
        (0..cluster.size()).map(|node| cluster.endpoint(node, TENANT).with_key(&self.key)).collect()
    }

    async fn send(&mut self, region: usize, times: Range<i64>) -> Result<()> {
        deliver(&self.clients(region), &write_requests(&self.series, times.clone(), None)).await?;
        for series in &self.series {
            let samples =
                Vec::from_iter(series.floats(times.clone()).into_iter().filter(|(_, value)| !value.is_nan()));
            if !samples.is_empty() {
                self.oracle.entry(series.labels.iter().cloned().collect()).or_default().extend(samples);
            }
        }
        Ok(())
    }

    async fn send_late(&mut self, region: usize) -> Result<()> {
        let times = self.late.pop().context("the history is used up")?;
        let neighbor = self.regions.clusters[region].endpoint(0, "neighbor");
        deliver(&[neighbor], &write_requests(&self.series[..50], times.clone(), None)).await?;
        self.send(region, times).await
    }

    async fn send_live(&mut self, region: usize) -> Result<()> {
        let times = self.live_ms..now_ms();
        self.live_ms = times.end;
        self.send(region, times).await
    }

    /// Deletes one metric of a namespace. Live samples from before the deletion are then not sent any more.
    async fn delete(&mut self, region: usize) -> Result<()> {
        let labels = self.oracle.keys().nth(self.rng.usize(..self.oracle.len())).context("no series")?;
        let [name, namespace] =
            ["__name__", "namespace"].map(|name| labels.get(name).cloned().unwrap_or_default());
        let form = [("match[]", format!(r#"{name}{{namespace="{namespace}"}}"#))];
        let cluster = &self.regions.clusters[region];
        let operator =
            cluster.endpoint(0, TENANT).with_header("Authorization", &cluster.operator_authorization()?);
        let delete = async || {
            operator.post_form("/api/v1/admin/tsdb/delete_series", &form).await?.check(204, "").map(Some)
        };
        eventually("a deletion", LIMIT, delete).await?;

        self.oracle.retain(|labels, _| {
            labels["__name__"] != name || labels.get("namespace").cloned().unwrap_or_default() != namespace
        });
        self.live_ms = now_ms();
        Ok(())
    }

    async fn promote(&mut self, flags: &str) -> Result<PromotionReport> {
        self.primary = 1 - self.primary;
        let output =
            run(&self.regions.clusters[self.primary], &format!("-o json region failover shop {flags}"))
                .await?;
        Ok(serde_json::from_str(&output)?)
    }

    async fn two_primaries(&mut self) -> Result<()> {
        let former = self.primary;
        self.regions.network.set_cut(true);
        self.send_late(former).await?;
        self.promote("--yes --force").await?;
        self.send_late(self.primary).await?;
        self.send_live(former).await?;

        let deleting = self.rng.usize(..2);
        self.delete(deleting).await?;
        tokio::time::sleep(Duration::from_secs(2)).await;
        self.send_live(1 - deleting).await?;
        self.regions.network.set_cut(false);
        Ok(())
    }

    /// Runs `copy` with the data directory and the snapshot of each node, while the region is down.
    async fn while_down(&mut self, region: usize, copy: impl Fn(&Path, &Path) -> Result<()>) -> Result<()> {
        let cluster = &mut self.regions.clusters[region];
        cluster.kill9_all()?;
        for node in cluster.nodes() {
            copy(&node.data_dir, &self.dir.path().join(&node.id))?;
        }
        cluster.restart_all().await
    }

    async fn snapshot(&mut self) -> Result<()> {
        let region = self.rng.usize(..2);
        self.while_down(region, copy_dir).await?;
        self.send_late(self.primary).await?;
        self.delete(self.primary).await?;
        self.send_live(self.primary).await?;
        self.regions.wait_until_replicated(1 - self.primary).await?;
        self.while_down(region, |data, snapshot| copy_dir(snapshot, data)).await
    }

    async fn destruction(&mut self) -> Result<()> {
        let former = self.primary;
        let replicated = self.oracle.clone();
        self.regions.network.set_cut(true);
        let cut_ms = now_ms();
        self.send_late(former).await?;
        self.regions.clusters[former].kill9_all()?;
        self.oracle = replicated;

        let promoting_ms = now_ms();
        let report = self.promote("--yes --force").await?;
        ensure!(report.replication.lag_seconds * 1000.0 >= (promoting_ms - cut_ms) as f64, "{report:?}");
        self.regions.network.set_cut(false);
        self.regions.rebuild(former as u8, region_options(self.dir.path(), former)?).await
    }

    async fn step(&mut self, event: Event) -> Result<()> {
        match event {
            Event::PlannedFailover => {
                self.send_late(self.primary).await?;
                self.promote("--yes").await?;
            }
            Event::TwoPrimaries => self.two_primaries().await?,
            Event::Snapshot => self.snapshot().await?,
            Event::Destruction => self.destruction().await?,
        }
        self.send_live(self.primary).await?;
        self.check().await
    }

    async fn check(&self) -> Result<()> {
        self.regions.wait_until_replicated(1 - self.primary).await?;
        for region in [1 - self.primary, self.primary] {
            let client = &self.clients(region)[1];
            eventually("the region equals the oracle", LIMIT, async || {
                let stored = read_all(client).await?;
                let wrong = self
                    .oracle
                    .keys()
                    .chain(stored.keys())
                    .find(|labels| stored.get(*labels) != self.oracle.get(*labels));
                let count =
                    |samples: &Samples| wrong.and_then(|labels| samples.get(labels)).map_or(0, BTreeMap::len);
                ensure!(
                    wrong.is_none(),
                    "region {region}: {wrong:?} has {} samples, not {}",
                    count(&stored),
                    count(&self.oracle)
                );
                Ok(Some(()))
            })
            .await?;
            ensure!(spiky_totals(client, self.downsampled_day).await? == SPIKY_TOTALS, "region {region}");
        }
        Ok(())
    }

    /// Starts an agent with the key of the senders, and rolls out a remote configuration. A restart would reject that
    /// during its trial period.
    async fn start_agent(&self) -> Result<Agent> {
        let config = self.dir.path().join("remote.yml");
        std::fs::write(&config, "scrape_configs: []")?;
        let command =
            format!("agents config set --tenant shop --at-once --step=1s everywhere {}", config.display());
        run(&self.regions.clusters[0], &command).await?;
        let agent = Agent::start(self.agent_config())?;

        let client = &self.clients(0)[0];
        eventually("the rollout is done", LIMIT, async || {
            let report = client.data("/api/v1/agents", &[]).await?;
            ensure!(report["configs"][0]["state"] == "done", "{report}");
            Ok(Some(()))
        })
        .await?;
        Ok(agent)
    }

    fn agent_config(&self) -> serde_json::Value {
        let [eu, us] = self.regions.clusters.each_ref().map(|cluster| cluster.url(0));
        json!({"agent": {
            "tenant": TENANT,
            "authorization": {"credentials": self.key},
            "endpoints": [eu, {"url": us, "priority": 1}],
            "interval": "2s",
            "heartbeat_interval": "2s",
            "host": {"profile": "off"},
            "remote": {"probation": "5s"},
        }})
    }

    /// The agent reports to the current primary, and still runs its remote configuration.
    async fn check_agent(&self) -> Result<()> {
        let began_ms = now_ms();
        let client = &self.clients(self.primary)[0];
        eventually("the agent runs its remote configuration", LIMIT, async || {
            let agent = client.data("/api/v1/agents", &[]).await?["agents"][0].take();
            let is_current =
                agent["lastSeenMs"].as_i64() > Some(began_ms) && agent["offered"] == "everywhere@1";
            ensure!(is_current && agent["running"] == "everywhere@1", "{agent}");
            Ok(Some(()))
        })
        .await
    }
}

async fn read_all(client: &Endpoint) -> Result<Samples> {
    let query = format!(r#"{{__name__=~"{}"}}[2d]"#, METRICS.join("|"));
    let mut all = Samples::new();
    for series in client.query(&query, now_ms()).await?.complete()?.series() {
        let points: Vec<(f64, String)> = serde_json::from_value(series["values"].clone())?;
        let samples =
            points.iter().map(|(seconds, value)| Ok(((seconds * 1000.0).round() as i64, value.parse()?)));
        all.insert(serde_json::from_value(series["metric"].clone())?, samples.collect::<Result<_>>()?);
    }
    Ok(all)
}

async fn run_drill(network: &PrivateNetwork, seed: u64, steps: usize) -> Result<()> {
    let mut drill = Drill::start(network, seed).await?;
    let mut agent = drill.start_agent().await?;
    for _ in 0..3 {
        drill.send_late(0).await?;
    }
    run(&drill.regions.clusters[0], "region replicate shop --to us").await?;
    drill.check().await?;

    // Destructions take longest, so a short drill has none.
    let mut events = Vec::new();
    while events.len() < steps {
        let mut round = [Event::PlannedFailover, Event::TwoPrimaries, Event::Snapshot];
        drill.rng.shuffle(&mut round);
        events.extend(round.into_iter().chain([Event::Destruction]));
    }
    for (number, event) in events.into_iter().take(steps).enumerate() {
        drill.step(event).await.with_context(|| format!("seed {seed}, step {number}: {event:?}"))?;
        if matches!(event, Event::Destruction) {
            // The rebuilt region has other ports.
            agent.configure(drill.agent_config())?;
            agent.restart()?;
        }
        drill.check_agent().await?;
    }
    drop(agent);
    drill.regions.finish().await
}

fn setting(name: &str, default: u64) -> Result<u64> {
    std::env::var(name).map_or(Ok(default), |text| text.parse().context(name.to_owned()))
}

#[test]
fn both_regions_equal_the_oracle_after_failovers_snapshots_and_deletions() -> Result<()> {
    let seed = setting("SATURN_SEED", 0)?;
    let steps = setting("SATURN_STEPS", 3)? as usize;
    in_private_network(async |network| run_drill(&network, seed, steps).await)
}
