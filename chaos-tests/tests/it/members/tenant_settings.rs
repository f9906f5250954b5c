//! Tests changes to a tenant's settings while the tenant writes and queries.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, bail, ensure};
use saturn_chaos_tests::remote_write::Series;
use saturn_chaos_tests::{Cluster, ClusterOptions, Endpoint, eventually, latency, now_ms};
use saturn_model::TenantId;
use saturn_ring::ShuffleShard;
use serde_json::Value;

const TENANT: &str = "few";
const SERIES: u32 = 200;
const SHARDS: u16 = 32;
const LIMIT: Duration = Duration::from_secs(60);

/// Writes one sample to each series per round, and queries all acknowledged samples.
struct Load {
    endpoints: Vec<Endpoint>,
    first_ms: i64,
    /// Number of acknowledged rounds.
    acked: AtomicU32,
    queries: AtomicU32,
    is_over: AtomicBool,
}

impl Load {
    fn new(cluster: &Cluster) -> Arc<Self> {
        Arc::new(Self {
            endpoints: (0..cluster.size()).map(|index| cluster.endpoint(index, TENANT)).collect(),
            // A change of the shards does not apply to earlier samples.
            first_ms: now_ms() + 120_000,
            acked: AtomicU32::new(0),
            queries: AtomicU32::new(0),
            is_over: AtomicBool::new(false),
        })
    }

    /// Waits for 20 more rounds, and as many more queries.
    async fn wait_for_progress(&self) -> Result<()> {
        for counter in [&self.acked, &self.queries] {
            let goal = counter.load(Ordering::Relaxed) + 20;
            eventually("writes and queries succeed", LIMIT, async || {
                Ok((counter.load(Ordering::Relaxed) >= goal).then_some(()))
            })
            .await?;
        }
        Ok(())
    }

    async fn write(self: Arc<Self>) -> Result<()> {
        while !self.is_over.load(Ordering::Relaxed) {
            let round = self.acked.load(Ordering::Acquire);
            let time = self.first_ms + i64::from(round);
            let series = |i: u32| Series::new(&[("__name__", "m"), ("i", &i.to_string())], &[(time, 1.0)]);
            let node = &self.endpoints[round as usize % self.endpoints.len()];
            let response = node.write(&(0..SERIES).map(series).collect::<Vec<_>>()).await?;
            ensure!(response.status == 204, "{response:?}");
            self.acked.store(round + 1, Ordering::Release);
        }
        Ok(())
    }

    /// Queries a node repeatedly. Every result must be complete, and include all samples acknowledged before
    /// the query.
    async fn query(self: Arc<Self>, node: usize) -> Result<()> {
        while !self.is_over.load(Ordering::Relaxed) {
            let acked = self.acked.load(Ordering::Acquire);
            if acked > 0 {
                let whole = format!("count(count_over_time(m[1h]) >= {acked})");
                let result = self.endpoints[node].query(&whole, self.first_ms + 240_000).await?.complete()?;
                ensure!(result.single()? == SERIES.to_string(), "node {node}, {acked} samples: {result:?}");
                self.queries.fetch_add(1, Ordering::Relaxed);
            }
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
        Ok(())
    }
}

/// Returns the tenant's write shards and read shards, as `saturnctl` prints them.
fn shards(cluster: &Cluster, node: usize, tenant: &str) -> Result<(BTreeSet<u16>, BTreeSet<u16>)> {
    let report = cluster.saturnctl(node, &["tenant", "shards", tenant, "-o", "json"])?;
    let report: Value = serde_json::from_str(&report)?;
    let (mut written, mut read) = (BTreeSet::new(), BTreeSet::new());
    for shard in report["placement"].as_array().context("shards")? {
        let number = u16::try_from(shard["shard"].as_u64().context("a number")?)?;
        ensure!(shard["nodes"].as_array().context("nodes")?.len() == cluster.size(), "{shard}");
        read.insert(number);
        if shard["written"] == true {
            written.insert(number);
        }
    }
    Ok((written, read))
}

/// Returns the effective value of a tenant setting on a node.
fn value(cluster: &Cluster, node: usize, name: &str) -> Result<String> {
    let report: Value =
        serde_json::from_str(&cluster.saturnctl(node, &["tenant", "show", TENANT, "-o", "json"])?)?;
    let settings = report["settings"].as_array().context("settings")?;
    let setting =
        settings.iter().find(|setting| setting["name"] == name).context("there is such a setting")?;
    Ok(setting["value"].as_str().context("a text")?.to_owned())
}

async fn change_under_load(nodes: usize) -> Result<()> {
    let args = [format!("--cluster.shards={SHARDS}"), "--web.enable-admin-api".into()];
    let extra_args = [&args[..], &[format!("--shuffle-sharding.tenants={TENANT}=8/8")]].concat();
    let options = ClusterOptions { nodes, extra_args, ..ClusterOptions::default() };
    let cluster = Cluster::start_with(options).await?;
    let load = Load::new(&cluster);
    let writer = tokio::spawn(Arc::clone(&load).write());
    let readers: Vec<_> = (0..nodes).map(|node| tokio::spawn(Arc::clone(&load).query(node))).collect();
    let tenant = TenantId::new(TENANT)?;
    let subset = |size| -> BTreeSet<u16> {
        ShuffleShard::for_tenant(&tenant, size, SHARDS).ids().into_iter().map(|shard| shard.0).collect()
    };
    ensure!(shards(&cluster, 0, TENANT)? == (subset(8), subset(8)));
    for (change, written, read) in [
        (&["set", "shards=16", "retention=30d"][..], 16, 16),
        (&["set", "shards=4"], 4, 16),
        (&["set", "shards=0"], 0, 0),
        (&["set", "shards=8"], 8, 0),
        (&["unset", "shards"], 0, 0),
    ] {
        load.wait_for_progress().await?;
        let (command, settings) = change.split_first().context("a command")?;
        let began = Instant::now();
        let args = [&["tenant", command, "--tenant", TENANT][..], settings].concat();
        cluster.saturnctl(nodes - 1, &args)?;
        for node in 0..nodes {
            let now = shards(&cluster, node, TENANT)?;
            ensure!(now == (subset(written), subset(read)), "node {node} after {change:?}: {now:?}");
            ensure!(value(&cluster, node, "retention")? == "30d", "node {node}");
        }
        latency::report("a tenant setting", began.elapsed());
    }
    let all: BTreeSet<u16> = (0..SHARDS).collect();
    ensure!(shards(&cluster, 0, "others")? == (all.clone(), all), "others use all shards");
    load.wait_for_progress().await?;
    load.is_over.store(true, Ordering::Relaxed);
    writer.await??;
    for reader in readers {
        reader.await??;
    }
    let (acked, asked) = (load.acked.load(Ordering::Relaxed), load.queries.load(Ordering::Relaxed));
    ensure!(acked > 20 && asked > 20, "{acked} rounds were written, {asked} answers compared");
    cluster.finish().await
}

#[tokio::test]
async fn limits_apply_immediately_and_survive_a_restart() -> Result<()> {
    let mut cluster = Cluster::start(3).await?;
    let write = async |cluster: &Cluster, node: usize| {
        let series = Series::new(&[("__name__", "m"), ("a", "1"), ("b", "2")], &[(now_ms(), 1.0)]);
        cluster.endpoint(node, TENANT).write(&[series]).await
    };
    ensure!(write(&cluster, 0).await?.status == 204);
    cluster.saturnctl(0, &["tenant", "set", "--tenant", TENANT, "labels_per_series_max=2"])?;
    for node in 0..3 {
        let refused = write(&cluster, node).await?;
        let names_it = refused.text.contains("limit of 2 (tenant setting labels_per_series_max)");
        ensure!(refused.status == 400 && names_it, "{refused:?}");
    }
    let listed = cluster.saturnctl(1, &["tenant", "ls"])?;
    ensure!(listed.contains("labels_per_series_max=2"), "{listed}");
    for (wrong, named) in [
        (&["--tenant", TENANT, "labels=2"][..], "expected one of retention"),
        (&["--tenant", TENANT, "retention=1h"], "expected 2h to"),
        (&["--tenant", TENANT, "retention=ten"], "a duration such as 30d"),
        (&["--tenant", "No Name", "retention=9d"], "invalid tenant name"),
        (&["retention=9d"], "--tenant"),
    ] {
        let Err(error) = cluster.saturnctl(0, &[&["tenant", "set"], wrong].concat()) else {
            bail!("{wrong:?} is accepted")
        };
        ensure!(format!("{error:#}").contains(named), "{wrong:?}: {error:#}");
    }
    cluster.kill9_all()?;
    cluster.restart_all().await?;
    ensure!(write(&cluster, 2).await?.status == 400, "the limit is forgotten");
    cluster.saturnctl(2, &["tenant", "unset", "--tenant", TENANT, "labels_per_series_max"])?;
    ensure!(write(&cluster, 1).await?.status == 204);
    cluster.finish().await
}

/// Their clients never pause, and would starve other tests.
mod exclusive {
    use super::*;

    #[tokio::test]
    async fn results_stay_complete_while_shards_and_retention_change() -> Result<()> {
        change_under_load(3).await
    }

    /// A single node aggregates shard by shard where it can.
    #[tokio::test]
    async fn results_stay_complete_on_a_single_node() -> Result<()> {
        change_under_load(1).await
    }
}
