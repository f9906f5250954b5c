//! Tests clock jumps: no sample is deleted, no write is rejected permanently, and the operator is warned.

use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use saturn_chaos_tests::remote_write::Series;
use saturn_chaos_tests::{Cluster, ClusterOptions, Faults, LogTolerance, eventually, now_ms};

const TENANT: &str = "clocks";
const HOUR: Duration = Duration::from_secs(3600);
const YEAR: Duration = Duration::from_secs(365 * 24 * 3600);
const LIMIT: Duration = Duration::from_secs(30);
/// Number of old samples that are flushed to disk.
const FLUSHED: i64 = 100;
const DAY_MS: i64 = 86_400_000;

async fn write(cluster: &Cluster, index: usize, name: &str, samples: &[(i64, f64)]) -> Result<()> {
    let series = [Series::new(&[("__name__", name)], samples)];
    let response = cluster.endpoint(index, TENANT).write(&series).await?;
    ensure!(response.status == 204, "a write through node {index}: {response:?}");
    Ok(())
}

/// Writes old samples and flushes them.
async fn fill(cluster: &Cluster, now: i64) -> Result<()> {
    let old: Vec<(i64, f64)> = (0..FLUSHED).map(|i| (now - 3 * DAY_MS + i * 1000, 1.0)).collect();
    write(cluster, 0, "old", &old).await?;
    saturn_chaos_tests::placement::equal_replicas(cluster, &[0, 1, 2]).await?;
    cluster.flush_and_compact().await
}

/// Checks that every node accepts writes at the current time, returns them at the current time, and has all
/// old samples.
async fn check(cluster: &Cluster, round: &str) -> Result<()> {
    for index in 0..cluster.size() {
        let endpoint = cluster.endpoint(index, TENANT);
        let (now, name) = (now_ms(), format!("new_{round}_{index}"));
        write(cluster, index, &name, &[(now, 1.0)]).await?;
        let response = endpoint.post_form("/api/v1/query", &[("query", name.clone())]).await?;
        let result = saturn_chaos_tests::QueryResponse::parse(&response.text)?;
        ensure!(
            !result.is_empty() || !result.warnings.is_empty(),
            "{round}: node {index} has nothing of now, and says that this is all"
        );
        let old = endpoint.query("count_over_time(old[5d])", now).await?.complete()?;
        ensure!(old.single()? == FLUSHED.to_string(), "{round}: node {index} lost old samples: {old:?}");
    }
    Ok(())
}

async fn wait_doctor_reports(cluster: &Cluster, nodes: &[usize]) -> Result<()> {
    eventually("doctor names the clocks", LIMIT, async || {
        let findings = cluster.findings(0).await?;
        for node in nodes {
            let id = &cluster.nodes()[*node].id;
            let is_named = findings.iter().any(|[subject, check, _]| subject == id && check == "clock");
            ensure!(is_named, "the clock of {id} is not in {findings:?}");
        }
        Ok(Some(()))
    })
    .await
}

fn set(cluster: &Cluster, nodes: &[usize], faults: Faults) -> Result<()> {
    nodes.iter().try_for_each(|node| cluster.set_faults(*node, faults))
}

async fn expired(cluster: &Cluster) -> Result<f64> {
    let mut sum = 0.0;
    for index in 0..cluster.size() {
        let text = cluster.endpoint(index, TENANT).get("/metrics", &[]).await?.text;
        let line = text.lines().find_map(|line| line.strip_prefix("saturn_storage_expired_segments_total "));
        sum += line.context("no metric of retention")?.parse::<f64>()?;
    }
    Ok(sum)
}

/// Starts a cluster in which the clocks of `nodes` are first off by an hour, and finally a year ahead.
async fn jump(nodes: &[usize]) -> Result<Cluster> {
    let extra_args = vec!["--web.enable-admin-api".to_owned()];
    let options = ClusterOptions { nodes: 3, extra_args, with_faults: true, ..ClusterOptions::default() };
    let mut cluster = Cluster::start_with(options).await?;
    cluster.tolerate(LogTolerance::Warnings);
    fill(&cluster, now_ms()).await?;
    check(&cluster, "right").await?;
    for (name, faults) in [("behind", Faults::clock(HOUR, -1)), ("ahead", Faults::clock(HOUR, 1))] {
        set(&cluster, nodes, faults)?;
        // Check immediately, before any node has learnt the clocks of the others.
        check(&cluster, name).await?;
        wait_doctor_reports(&cluster, nodes).await?;
        check(&cluster, name).await?;
        set(&cluster, nodes, Faults::default())?;
    }
    set(&cluster, nodes, Faults::clock(YEAR, 1))?;
    // Check before and after the nodes have compared their clocks.
    cluster.flush_and_compact().await?;
    wait_doctor_reports(&cluster, nodes).await?;
    cluster.flush_and_compact().await?;
    check(&cluster, "by_a_year").await?;
    ensure!(expired(&cluster).await? == 0.0, "{nodes:?}: retention went by a clock that nobody confirmed");
    Ok(cluster)
}

#[tokio::test]
async fn clock_jumps_lose_no_data() -> Result<()> {
    let all = &[0, 1, 2][..];
    let (one_jumped, mut cluster) = tokio::try_join!(jump(&[1]), jump(all))?;
    one_jumped.finish().await?;
    // A restart does not make the nodes trust their clocks.
    cluster.kill9_all()?;
    cluster.restart_all().await?;
    wait_doctor_reports(&cluster, all).await?;
    // Once the operator confirms the clocks, the samples count as a year old.
    let text = cluster.saturnctl(0, &["clock", "confirm"])?;
    ensure!(text.lines().count() == 3, "{text}");
    eventually("retention goes by the confirmed clocks", LIMIT, async || {
        cluster.flush_and_compact().await?;
        Ok((expired(&cluster).await? > 0.0).then_some(()))
    })
    .await?;
    cluster.finish().await
}
