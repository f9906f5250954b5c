//! Tests temporary disk failures: the operator is warned, and the storage recovers automatically once the
//! disk works.

use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, bail, ensure};
use saturn_chaos_tests::damage::files_in;
use saturn_chaos_tests::remote_write::Series;
use saturn_chaos_tests::{Cluster, ClusterOptions, Faults, LogTolerance, eventually, now_ms};
use serde_json::json;
use tokio::task::JoinSet;
use tokio::time::timeout;

const TENANT: &str = "disks";
const LIMIT: Duration = Duration::from_secs(30);
/// Linux error numbers.
const EIO: i32 = 5;
const ENOSPC: i32 = 28;

async fn write(cluster: &Cluster, index: usize, time_ms: i64) -> Result<u16> {
    let series = |i: u32| Series::new(&[("__name__", "m"), ("i", &i.to_string())], &[(time_ms, 1.0)]);
    let series: Vec<Series> = (0..50).map(series).collect();
    Ok(cluster.endpoint(index, TENANT).write(&series).await?.status)
}

#[tokio::test]
async fn storage_recovers_after_a_temporary_disk_failure() -> Result<()> {
    let options = ClusterOptions { nodes: 3, with_faults: true, ..ClusterOptions::default() };
    let mut cluster = Cluster::start_with(options).await?;
    cluster.tolerate(LogTolerance::Errors);
    let start = now_ms() - 60_000;
    ensure!(write(&cluster, 0, start).await? == 204);

    // One disk fails. The other nodes continue, and the node reports the error.
    cluster.set_faults(1, Faults { sync_errno: EIO.into(), ..Faults::default() })?;
    ensure!(write(&cluster, 0, start + 1000).await? == 204);
    eventually("the node says that its storage has stopped", LIMIT, async || {
        let ready = cluster.endpoint(1, TENANT).get("/-/ready", &[]).await?;
        let doctor = cluster.doctor(0)?;
        ensure!(ready.status == 503 && ready.text.contains("rejects writes"), "{ready:?}");
        ensure!(doctor.contains("FAIL  node-2") && doctor.contains("rejects writes"), "{doctor}");
        Ok(Some(()))
    })
    .await?;
    cluster.set_faults(1, Faults::default())?;

    // No samples arrive, but the cluster's metadata changes cannot be persisted.
    for index in 0..3 {
        cluster.set_faults(index, Faults::no_writes(EIO))?;
    }
    let pause = ["ring", "rebalance", "--pause", "--yes"];
    ensure!(cluster.saturnctl(0, &pause).is_err(), "the member list was changed without a disk");
    for index in 0..3 {
        cluster.set_faults(index, Faults::default())?;
    }
    eventually("the member list can be changed again", LIMIT, async || {
        cluster.saturnctl(0, &pause).map(Some)
    })
    .await?;

    // A node may still be restarting, and a node that starts without a working disk serves no queries.
    wait_healthy(&cluster).await?;

    // All disks fail. Writes are rejected, but queries still work.
    for index in 0..3 {
        cluster.set_faults(index, Faults::no_writes(ENOSPC))?;
    }
    eventually("no disk takes writes", LIMIT, async || {
        Ok((write(&cluster, 0, start + 2000).await? == 503).then_some(()))
    })
    .await?;
    let result = cluster.endpoint(0, TENANT).query("count(last_over_time(m[2m]))", start + 2000).await?;
    ensure!(result.single()? == "50", "{result:?}");
    tokio::time::sleep(Duration::from_secs(3)).await;
    for index in 0..3 {
        cluster.set_faults(index, Faults::default())?;
    }
    for index in 0..3 {
        eventually("writes are taken again, by themselves", LIMIT, async || {
            Ok((write(&cluster, index, start + 3000).await? == 204).then_some(()))
        })
        .await?;
    }
    wait_healthy(&cluster).await?;
    for index in 0..3 {
        let result =
            cluster.endpoint(index, TENANT).query("sum(count_over_time(m[2m]))", start + 4000).await?;
        let count: f64 = result.complete()?.single()?.parse()?;
        ensure!(count >= 150.0, "{count} of 150 acknowledged samples");
    }
    cluster.finish().await
}

/// A disk may fail again during startup, including the automatic restart after the disk has recovered.
#[tokio::test]
async fn a_node_that_starts_while_its_disk_fails_waits_for_it() -> Result<()> {
    let options = ClusterOptions { nodes: 3, with_faults: true, ..ClusterOptions::default() };
    let mut cluster = Cluster::start_with(options).await?;
    cluster.tolerate(LogTolerance::Errors);
    ensure!(write(&cluster, 0, now_ms()).await? == 204);
    cluster.kill9(1)?;
    cluster.set_faults(1, Faults::no_writes(ENOSPC))?;
    cluster.spawn(1)?;
    eventually("the node says why it does not serve", LIMIT, async || {
        let ready = cluster.endpoint(1, TENANT).get("/-/ready", &[]).await?;
        ensure!(ready.status == 503 && ready.text.contains("the disk failed"), "{ready:?}");
        Ok(Some(()))
    })
    .await?;
    cluster.set_faults(1, Faults::default())?;
    cluster.wait_ready().await?;
    ensure!(write(&cluster, 1, now_ms()).await? == 204);
    cluster.finish().await
}

async fn wait_healthy(cluster: &Cluster) -> Result<()> {
    eventually("all is well", LIMIT + LIMIT, async || {
        let doctor = cluster.doctor(0)?;
        ensure!(doctor.contains("All checks passed."), "{doctor}");
        Ok(Some(()))
    })
    .await
}

fn noise(bytes: usize) -> String {
    std::iter::repeat_with(fastrand::alphanumeric).take(bytes).collect()
}

/// Stores dashboards until the metadata is in a table file, none of whose blocks are cached yet.
async fn flush_metadata(cluster: &Cluster) -> Result<()> {
    let raft = cluster.nodes()[0].data_dir.join("raft");
    let logs = || {
        let files = files_in(&raft).into_iter();
        Vec::from_iter(files.filter(|file| file.extension().is_some_and(|extension| extension == "log")))
    };

    // A flush begins with a new log, and ends by deleting the old one.
    let before = logs();
    while logs() == before {
        let dashboard = json!({"uid": "large", "title": "Large", "description": noise(1 << 18)});
        cluster.endpoint(0, TENANT).post_json("/api/v1/dashboards", &dashboard).await?.check(200, "")?;
    }
    eventually("the flush ends", LIMIT, async || Ok(before.iter().all(|log| !log.exists()).then_some(())))
        .await
}

#[tokio::test]
async fn node_responds_while_reads_of_its_metadata_hang() -> Result<()> {
    let extra_args = vec!["--cluster.shards=1".to_owned()];
    let options = ClusterOptions { nodes: 1, with_faults: true, extra_args, ..ClusterOptions::default() };
    let mut cluster = Cluster::start_with(options).await?;
    cluster.tolerate(LogTolerance::Errors);

    // These fill blocks that no background task reads, and in which the fleets of other tenants would be.
    for tenant in ["a", "z"] {
        let endpoint = cluster.endpoint(0, tenant);
        let config = format!("# {}\n{{}}", noise(10_000));
        endpoint
            .send(endpoint.request("POST", "/api/v1/agents/configs/c")?.body(config))
            .await?
            .check(200, "")?;
    }
    flush_metadata(&cluster).await?;
    cluster.set_faults(0, Faults { hangs: true, ..Faults::default() })?;

    let mut listings = JoinSet::new();
    for tenant in 0..2 * std::thread::available_parallelism()?.get() {
        let endpoint = cluster.endpoint(0, &format!("tenant-{tenant}"));
        listings.spawn(async move { endpoint.get("/api/v1/agents", &[]).await });
    }
    tokio::time::sleep(Duration::from_secs(1)).await;
    if let Some(result) = listings.try_join_next() {
        bail!("a listing has not waited for the disk: {result:?}");
    }

    let loaded = timeout(LIMIT, cluster.endpoint(0, "a").get("/api/v1/agents", &[])).await;
    loaded.context("a listing that needs no disk is blocked")??.check(200, "")?;

    cluster.set_faults(0, Faults::default())?;
    listings.join_all().await;
    cluster.finish().await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_slow_disk_does_not_delay_the_writes_of_other_nodes_while_shards_move() -> Result<()> {
    const SYNC_TIME: Duration = Duration::from_secs(1);
    let options = ClusterOptions { nodes: 4, with_faults: true, ..ClusterOptions::default() };
    let mut cluster = Cluster::start_with(options).await?;
    cluster.tolerate(LogTolerance::Errors);
    let write_for_a_while = async |index| {
        let began = Instant::now();
        let mut latencies = Vec::new();
        while began.elapsed() < 12 * SYNC_TIME {
            let sent = Instant::now();
            write(&cluster, index, now_ms()).await?;
            latencies.push(sent.elapsed());
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
        anyhow::Ok(latencies)
    };

    cluster.saturnctl(1, &["ring", "drain", "node-4", "--yes"])?;
    cluster.set_faults(0, Faults { sync_ms: SYNC_TIME.as_millis().try_into()?, ..Faults::default() })?;
    let (of_slow_node, of_other_node) = tokio::try_join!(write_for_a_while(0), write_for_a_while(1))?;

    let has_waited = |latency: &Duration| *latency >= SYNC_TIME;
    ensure!(of_slow_node.iter().any(has_waited), "no write has waited for a move: {of_slow_node:?}");
    ensure!(!of_other_node.windows(3).any(|three| three.iter().all(has_waited)), "{of_other_node:?}");

    cluster.set_faults(0, Faults::default())?;
    cluster.finish().await
}
