//! Tests of damaged segments: their cost, their sources, and what an operator does if there is none.

use std::path::PathBuf;

use anyhow::{Context as _, Result, ensure};
use saturn_chaos_tests::damage::{FileKind, files_in, flip_bit};
use saturn_chaos_tests::{eventually, placement};

use super::deployment::{Deployment, LIMIT};
use super::model::{HOUR, Model, days_ago};

const ONE_SHARD: &str = "--cluster.shards=1";
const RECEIVED: &str = "saturn_node_transfer_received_bytes_total";

/// Writes and compacts one day for each number of series.
async fn write_days(deployment: &Deployment, series: &[usize]) -> Result<Model> {
    let mut model = Model::new(1);
    for (days, series) in (3..).zip(series) {
        deployment.write(&model.add(*series, days_ago(days), 24)).await?;
    }
    placement::equal_replicas(&deployment.cluster, &deployment.members).await?;
    deployment.cluster.flush_and_compact().await?;
    Ok(model)
}

/// The size and the path of a node's tables with samples, largest first. Those of downsampled data are smaller.
fn tables(deployment: &Deployment, node: usize) -> Vec<(u64, PathBuf)> {
    let files = FileKind::Samples.files(&deployment.data_dir(node));
    let mut tables: Vec<_> =
        files.into_iter().filter_map(|file| Some((file.metadata().ok()?.len(), file))).collect();
    tables.sort_by(|a, b| b.cmp(a));
    tables
}

/// Flips a bit in the middle of a node's table of this rank by size. Returns its size.
fn damage_table(deployment: &Deployment, node: usize, rank: usize) -> Result<u64> {
    let (bytes, file) = tables(deployment, node).into_iter().nth(rank).context("too few tables")?;
    flip_bit(&file, bytes / 2, 0).map(|()| bytes)
}

/// A running node could rewrite the table from its block cache.
async fn restart_damaged(deployment: &mut Deployment, node: usize, rank: usize) -> Result<u64> {
    deployment.cluster.terminate(node).await?;
    let bytes = damage_table(deployment, node, rank)?;
    deployment.cluster.restart(node).await.map(|()| bytes)
}

fn logged_damage(deployment: &Deployment, node: usize) -> Result<bool> {
    Ok(deployment.cluster.log_text(node)?.contains("removing damaged data"))
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn three_replicas_with_different_damaged_days_heal() -> Result<()> {
    let mut deployment = Deployment::start(3, None, &[ONE_SHARD]).await?;
    let model = write_days(&deployment, &[10, 12, 14]).await?;
    deployment.cluster.kill9_all()?;
    for node in 0..3 {
        damage_table(&deployment, node, node)?;
    }

    deployment.cluster.restart_all().await?;
    deployment.wait_healed(&model).await?;
    for node in 0..3 {
        ensure!(logged_damage(&deployment, node)?);
        ensure!(!deployment.data_dir(node).join("damaged").exists());
    }
    deployment.cluster.finish().await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn healing_transfers_at_most_twice_the_segment() -> Result<()> {
    let mut deployment = Deployment::start(3, None, &[ONE_SHARD]).await?;
    // The model is too slow for that many samples, so they belong to another tenant. Healed replicas are equal.
    let mut model = Model::new(1);
    let bulk = deployment.cluster.endpoint(0, "bulk");
    for (days, series) in [(3, 400), (4, 200)] {
        Model::new(1).add(series, days_ago(days), 24).write(&bulk).await?;
    }
    deployment.write(&model.add(1, days_ago(3), 24)).await?;
    placement::equal_replicas(&deployment.cluster, &deployment.members).await?;
    deployment.cluster.flush_and_compact().await?;
    deployment.wait_healed(&model).await?;

    // Of the first day only the lost series are copied, and of the second all.
    for (node, rank) in [(1, 0), (2, 1)] {
        let segment_bytes = restart_damaged(&mut deployment, node, rank).await?;
        deployment.wait_healed(&model).await?;

        let received = deployment.metric(node, RECEIVED).await?;
        println!("received {received} bytes for a segment of {segment_bytes}");
        ensure!(
            logged_damage(&deployment, node)? && received > 0.0 && received <= 2.0 * segment_bytes as f64
        );
    }
    deployment.cluster.finish().await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_archive_heals_the_only_replica() -> Result<()> {
    let archive = tempfile::tempdir()?;
    let mut deployment = Deployment::start(1, Some(archive.path()), &[ONE_SHARD]).await?;
    let model = write_days(&deployment, &[10]).await?;
    deployment.retry_saturnctl(&["archive", "save"]).await?;

    restart_damaged(&mut deployment, 0, 0).await?;
    deployment.wait_healed(&model).await?;
    ensure!(logged_damage(&deployment, 0)?);
    deployment.cluster.finish().await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_loss_without_a_source_is_reported_until_it_is_accepted() -> Result<()> {
    let mut deployment = Deployment::start(1, None, &[ONE_SHARD]).await?;
    let model = write_days(&deployment, &[10, 5]).await?;
    restart_damaged(&mut deployment, 0, 0).await?;
    eventually("the range has no source", LIMIT, async || {
        Ok((deployment.metric(0, "saturn_node_unrecoverable_ranges").await? == 1.0).then_some(()))
    })
    .await?;

    let warning = deployment.check(&model).await?.context("no warning")?;
    ensure!(warning.contains("err-saturn-samples-missing"), "{warning}");
    let other_day = deployment.endpoint(0).query("count(sample)", days_ago(4) + HOUR).await?;
    ensure!(other_day.complete()?.single()? == "5");
    let doctor = deployment.cluster.doctor(0)?;
    ensure!(doctor.contains("lacks samples of 1 shard (damaged segment); no source"), "{doctor}");
    ensure!(!files_in(&deployment.data_dir(0).join("damaged")).is_empty());

    deployment.saturnctl(&["shard", "accept-loss", "--yes"]).await?;
    ensure!(deployment.missing_ranges().await?.is_empty());
    deployment.endpoint(0).query("count(sample)", days_ago(3) + HOUR).await?.complete()?;
    deployment.cluster.finish().await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_damaged_database_log_undoes_no_deletion() -> Result<()> {
    let mut deployment = Deployment::start(1, None, &[ONE_SHARD]).await?;
    let mut model = write_days(&deployment, &[5, 5]).await?;
    let data_dir = deployment.data_dir(0);
    let logs = || {
        FileKind::Database
            .files(&data_dir)
            .into_iter()
            .filter(|file| file.extension().is_some_and(|kind| kind == "log"))
    };
    let before = logs().next();
    let deleted = model.live().remove(0);
    deployment.delete(&mut model, &deleted).await?;
    eventually("the log is flushed", LIMIT, async || Ok(logs().all(|log| Some(log) != before).then_some(())))
        .await?;
    deployment.cluster.terminate(0).await?;

    logs().try_for_each(|log| flip_bit(&log, 20, 0))?;
    deployment.cluster.salvage(0)?;
    deployment.cluster.restart(0).await?;
    deployment.check(&model).await?;
    deployment.cluster.finish().await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_standalone_node_is_salvaged_by_its_operator() -> Result<()> {
    let mut deployment = Deployment::start(1, None, &[]).await?;
    let mut model = write_days(&deployment, &[5]).await?;
    for hour in 0..8 {
        deployment.write(&model.add(20, days_ago(1) + hour * HOUR, 1)).await?;
    }
    let dashboard = serde_json::json!({"uid": "mine", "title": "Precious", "panels": []});
    deployment.endpoint(0).post_json("/api/v1/dashboards", &dashboard).await?;
    deployment.cluster.terminate(0).await?;

    let data_dir = deployment.data_dir(0);
    flip_bit(&FileKind::Wal.files(&data_dir).pop().context("no WAL")?, 30_000, 0)?;
    let log = deployment.cluster.expect_start_failure(0).await?;
    ensure!(log.contains("saturn salvage --data-dir"), "{log}");

    let report = deployment.cluster.salvage(0)?;
    ensure!(report.contains("LOST: samples") && report.contains("The damaged files are kept in"), "{report}");
    ensure!(deployment.cluster.salvage(0)?.contains("is intact"));

    deployment.cluster.restart(0).await?;
    ensure!(deployment.check(&model).await?.is_some(), "the loss causes no warning");
    for batch in model.live().split_off(1) {
        deployment.write(&batch).await?;
    }
    deployment.retry_saturnctl(&["shard", "accept-loss", "--yes"]).await?;
    deployment.wait_healed(&model).await?;
    deployment.endpoint(0).get("/api/v1/dashboards/mine", &[]).await?.check(200, "Precious")?;
    deployment.cluster.finish().await
}
