//! Tests `saturnctl ring shards` under writes, queries, deletions and kills, and a restore across the change.

use std::path::Path;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use saturn_chaos_tests::placement::{equal_replicas, settled};
use saturn_chaos_tests::remote_write::Series;
use saturn_chaos_tests::{
    Cluster, ClusterOptions, Endpoint, LogTolerance, QueryResponse, Reader, Writer, WriterOptions,
    eventually, now_ms,
};
use saturn_proto::report::RingReport;

use super::{DAY, INTERVALS, JOBS, MINUTE, fill, first_day, status};

const LIMIT: Duration = Duration::from_secs(120);

/// The initial and the final number of shards.
fn shard_counts() -> (u16, u16) {
    if std::env::var_os("SATURN_TEST_FULL_SIZE").is_some() { (64, 256) } else { (2, 8) }
}

/// Starts a cluster whose added shards start on the second day that the archive tests fill.
async fn start(archive: &Path, nodes: usize) -> Result<Cluster> {
    let extra_args = vec![
        "--web.enable-admin-api".to_owned(),
        format!("--cluster.shards={}", shard_counts().0),
        format!("--cluster.expect={nodes}"),
        "--archive.release-above=100".to_owned(),
        format!("--archive.url={}", archive.display()),
    ];
    let backdating = Duration::from_millis((now_ms() - first_day() - DAY / 2).unsigned_abs());
    let intervals = INTERVALS.into_iter().chain([("shards_backdating", backdating)]).collect();
    let options = ClusterOptions { nodes, zones: 3, extra_args, intervals, ..ClusterOptions::default() };
    let mut cluster = Cluster::start_with(options).await?;
    cluster.tolerate(LogTolerance::Warnings);
    Ok(cluster)
}

fn ring(cluster: &Cluster, index: usize) -> Result<RingReport> {
    Ok(serde_json::from_str(&cluster.saturnctl(index, &["ring", "status", "--output", "json"])?)?)
}

/// Runs queries before, across and after the start of the added shards.
async fn results(endpoint: &Endpoint) -> Result<Vec<QueryResponse>> {
    let mut results = Vec::new();
    for at in [first_day() + DAY - MINUTE, first_day() + DAY + 7 * MINUTE, first_day() + 2 * DAY] {
        for query in
            ["sum(count_over_time(load[1h]))", "count(load)", "sum by (job) (sum_over_time(load[20h]))"]
        {
            results.push(endpoint.query(query, at).await?);
        }
    }
    Ok(results)
}

async fn write_and_delete(endpoint: &Endpoint) -> Result<Option<()>> {
    let series = JOBS.map(|job| Series::new(&[("__name__", "doomed"), ("job", job)], &[(now_ms(), 1.0)]));
    endpoint.write(&series).await?.check(204, "")?;
    let form = [("match[]", "doomed".to_owned())];
    endpoint.post_form("/api/v1/admin/tsdb/delete_series", &form).await?.check(204, "")?;
    assert!(endpoint.query("doomed", now_ms()).await?.is_empty(), "deleted series are still there");
    Ok(Some(()))
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn shards_are_added_under_load_and_restored_from_the_archive() -> Result<()> {
    let (dir, (initial, grown)) = (tempfile::tempdir()?, shard_counts());
    let mut cluster = start(dir.path(), 6).await?;
    for count in [initial - 1, initial, 2 * initial + 1, 8192] {
        let error = cluster
            .saturnctl(0, &["ring", "shards", &count.to_string(), "--yes"])
            .err()
            .context("accepted")?;
        ensure!(
            format!("{error:#}").contains(&format!("only grow, to a multiple of {initial}")),
            "{error:#}"
        );
    }
    cluster.saturnctl(0, &["tenant", "set", "--tenant", "old", "shards=3"])?;
    let rules = dir.path().join("rules.yaml");
    std::fs::write(&rules, "groups: [{name: g, rules: [{alert: Always, expr: vector(1)}]}]")?;
    cluster.saturnctl(0, &["rules", "load", &rules.display().to_string(), "--tenant", "old"])?;

    let leader = ring(&cluster, 0)?.leader.context("no leader")?;
    let leader = leader.trim_start_matches("node-").parse::<usize>()? - 1;
    let (steady, other) = ((leader + 1) % 6, (leader + 2) % 6);
    let targets = vec![cluster.endpoint(steady, "live"), cluster.endpoint(other, "live")];
    let options =
        WriterOptions { number: 1, lanes: 40, targets: targets.clone(), retries: 40, pause: Writer::PAUSE };
    let writer = Writer::start(options);
    let reader = Reader::start(targets.clone(), writer.counter());
    writer.wait_acked(300, LIMIT).await?;
    let text = cluster.saturnctl(steady, &["ring", "plan", "shards", &grown.to_string()])?;
    ensure!(
        text.contains(&format!("will use {grown} shards")) && text.contains("No shards need to move"),
        "{text}"
    );
    cluster.saturnctl(steady, &["ring", "shards", &grown.to_string(), "--yes"])?;
    cluster.kill9(leader)?;
    eventually("a deletion succeeds during the change", LIMIT, async || write_and_delete(&targets[0]).await)
        .await?;
    eventually("the shards start", LIMIT, async || {
        let reports = [ring(&cluster, steady)?, ring(&cluster, other)?];
        Ok(reports.iter().all(|report| report.shards == grown && report.pending_shards() == 0).then_some(()))
    })
    .await?;
    writer.wait_acked(300, LIMIT).await?;
    cluster.restart(leader).await?;
    eventually("a deletion succeeds after the change", LIMIT, async || write_and_delete(&targets[1]).await)
        .await?;
    ensure!(reader.stop().await? > 0, "no result was complete");
    let history = writer.stop().await?;
    history.check(&cluster.endpoint(leader, "live")).await?;
    let report = ring(&cluster, leader)?;
    ensure!((report.moves_planned, report.moves_under_way) == (Some(0), 0), "{report:?}");
    let mut used = Vec::new();
    for job in 0..20 {
        let owners =
            targets[0].data("/api/v1/status/ring/owners", &[("match[]", &format!("m{job}"))]).await?;
        used.extend(owners["shard"].as_u64());
    }
    ensure!(used.iter().any(|shard| *shard >= initial.into()), "series go to the shards {used:?}");

    let samples = fill(&cluster.endpoint(steady, "old")).await?;
    let before = results(&cluster.endpoint(other, "old")).await?;
    for (counted, series) in before.iter().step_by(3).zip(before.iter().skip(1).step_by(3)) {
        ensure!((counted.single()?, series.single()?) == ("360", "6"), "{counted:?} {series:?}");
    }
    eventually("the samples are archived", LIMIT, async || {
        cluster.saturnctl(steady, &["archive", "save"])?;
        let nodes = status(&cluster, steady)?.nodes;
        let is_done = nodes.iter().map(|node| node.samples).sum::<u64>() >= samples;
        Ok((is_done && nodes.iter().all(|node| node.waiting == 0)).then_some(()))
    })
    .await?;
    cluster.finish().await?;

    let cluster = start(dir.path(), 3).await?;
    cluster.saturnctl(1, &["archive", "restore", "--yes"])?;
    ensure!(ring(&cluster, 2)?.shard_generations == report.shard_generations, "the generations differ");
    for index in 0..3 {
        let after = results(&cluster.endpoint(index, "old")).await?;
        ensure!(after == before, "node {index}: {after:?} instead of {before:?}");
    }
    eventually("the alert is back", LIMIT, async || {
        Ok(cluster.saturnctl(1, &["rules", "ls", "--tenant", "old"])?.contains("firing").then_some(()))
    })
    .await?;
    cluster.finish().await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn added_shards_survive_a_recovery_and_are_copied_to_empty_nodes() -> Result<()> {
    let (dir, (_, grown)) = (tempfile::tempdir()?, shard_counts());
    let mut cluster = start(dir.path(), 3).await?;
    cluster.saturnctl(0, &["ring", "shards", &grown.to_string(), "--yes"])?;
    eventually("the shards start", LIMIT, async || {
        let report = ring(&cluster, 0)?;
        Ok((report.shards == grown && report.pending_shards() == 0).then_some(()))
    })
    .await?;
    fill(&cluster.endpoint(0, "old")).await?;
    equal_replicas(&cluster, &[0, 1, 2]).await?;
    let before = results(&cluster.endpoint(0, "old")).await?;

    for index in [1, 2] {
        cluster.kill9(index)?;
        cluster.set_data_dir(index, &cluster.dir().join(format!("empty-{index}")));
    }
    eventually("the last node recovers", LIMIT, async || {
        let plan = cluster.saturnctl(0, &["ring", "recover", "--dry-run"])?;
        ensure!(plan.contains("Lost: node-2, node-3\n"), "{plan}");
        cluster.saturnctl(0, &["ring", "recover", "--yes"]).map(Some)
    })
    .await?;
    for index in [1, 2] {
        cluster.restart(index).await?;
    }
    cluster.saturnctl(0, &["ring", "replication", "3", "--yes", "--wait"])?;
    settled(&cluster, 0, &[0, 1, 2]).await?;
    cluster.kill9(0)?;
    ensure!(ring(&cluster, 1)?.shards == grown);
    let after = results(&cluster.endpoint(1, "old")).await?;
    ensure!(after == before, "{after:?} instead of {before:?}");
    cluster.finish().await
}
