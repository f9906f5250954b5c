//! Tests regions that are restored from disk snapshots or from their archives.

use std::path::Path;
use std::time::Duration;

use anyhow::{Result, ensure};
use saturn_chaos_tests::damage::copy_dir;
use saturn_chaos_tests::remote_write::Series;
use saturn_chaos_tests::workload::HOUR_MS;
use saturn_chaos_tests::{ClusterOptions, eventually, now_ms};
use saturn_proto::report::ArchiveReport;

use super::pair::{Pair, Region, day, minutes};
use super::settings::{create_key, revoke, status_of};
use super::verification::wait_for_warning;
use super::{LIMIT, options, query_all, write};
use crate::alerting::set_rules;

/// Runs `change` on the data directory while the region is stopped.
async fn while_stopped(region: &mut Region, change: impl FnOnce(&Path) -> Result<()>) -> Result<()> {
    region.cluster.terminate(0).await?;
    change(&region.cluster.nodes()[0].data_dir)?;
    region.cluster.restart(0).await
}

async fn start_archived(name: &'static str, archive: &Path) -> Result<Region> {
    let mut options =
        ClusterOptions { extra_args: vec![format!("--archive.url={}", archive.display())], ..options() };
    options.intervals.push(("archive", Duration::from_secs(1)));
    Region::start(name, options, None).await
}

async fn wait_until_archived(region: &Region, samples: u64) -> Result<()> {
    eventually("the samples are archived", LIMIT, async || {
        region.cluster.flush_and_compact().await?;
        region.run("archive save").await?;
        let status: ArchiveReport = serde_json::from_str(&region.run("-o json archive status").await?)?;
        ensure!(status.nodes[0].samples == samples, "{status:?}");
        Ok(Some(()))
    })
    .await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn either_region_recovers_from_a_snapshot() -> Result<()> {
    let mut pair = Pair::start().await?;
    let dir = tempfile::tempdir()?;
    let snapshot = dir.path().join("snapshot");
    pair.eu.write(minutes("private", now_ms() - 9 * HOUR_MS, 10)).await?;
    pair.replicate().await?;

    while_stopped(&mut pair.us, |data| copy_dir(data, &snapshot)).await?;
    pair.eu.write(minutes("first", now_ms() - 8 * HOUR_MS, 479)).await?;
    pair.us.wait_for_count("first", 479).await?;
    while_stopped(&mut pair.us, |data| copy_dir(&snapshot, data)).await?;
    pair.us.catch_up().await?;
    ensure!(pair.us.count("first").await? == 479, "the lag hides the loss");

    while_stopped(&mut pair.eu, |data| copy_dir(data, &snapshot)).await?;
    pair.eu.write(minutes("second", now_ms() - 8 * HOUR_MS, 479)).await?;
    pair.eu.delete("private").await?;
    pair.us.catch_up().await?;
    while_stopped(&mut pair.eu, |data| copy_dir(&snapshot, data)).await?;
    for region in [&pair.eu, &pair.us] {
        region.wait_for_count("second", 479).await?;
        region.wait_for_count("private", 0).await?;
    }
    pair.finish().await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_snapshot_from_before_a_failover_undoes_neither_that_nor_any_deletion() -> Result<()> {
    let mut pair = Pair::start().await?;
    let dir = tempfile::tempdir()?;
    let snapshot = dir.path().join("snapshot");
    let series =
        |number: usize| Series::new(&[("__name__", "load"), ("n", &number.to_string())], &[(day(1), 1.0)]);
    write(&pair.eu.endpoint(), &Vec::from_iter((0..20).map(series))).await?;
    pair.replicate().await?;
    while_stopped(&mut pair.us, |data| copy_dir(data, &snapshot)).await?;
    pair.us.catch_up().await?;
    pair.us.run("region failover shop --yes").await?;

    // The state of the replication keeps only the last eleven.
    for number in 0..14 {
        pair.us.delete(&format!(r#"load{{n="{number}"}}"#)).await?;
    }
    pair.eu.catch_up().await?;
    while_stopped(&mut pair.us, |data| copy_dir(&snapshot, data)).await?;

    pair.us.write_now("beat").await?;
    pair.eu.catch_up().await?;
    ensure!([pair.eu.count("load").await?, pair.us.count("load").await?] == [6, 6]);
    pair.finish().await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_primary_from_a_snapshot_does_not_roll_back_its_standby() -> Result<()> {
    let mut pair = Pair::start().await?;
    let dir = tempfile::tempdir()?;
    let snapshot = dir.path().join("snapshot");
    let key = create_key(&pair.eu, "intern", "--tenant=shop").await?;
    pair.eu.set("retention=5d").await?;
    pair.eu.write(minutes("corrected", day(2), 30)).await?;
    pair.replicate().await?;
    pair.us.catch_up().await?;
    while_stopped(&mut pair.eu, |data| copy_dir(data, &snapshot)).await?;

    revoke(&pair.eu, &key).await?;
    pair.eu.set("retention=60d").await?;
    set_rules(&pair.eu.endpoint(), "shop", "{name: added, rules: [{alert: Never, expr: nothing}]}").await?;
    pair.eu.delete("corrected").await?;
    pair.eu.write(minutes("corrected", day(2), 20)).await?;
    pair.us.catch_up().await?;
    pair.eu.write(minutes("load", day(20), 100)).await?;
    pair.us.catch_up().await?;
    while_stopped(&mut pair.eu, |data| copy_dir(&snapshot, data)).await?;

    for region in [&pair.eu, &pair.us] {
        region.wait_for_count("load", 100).await?;
        region.wait_for_count("corrected", 20).await?;
        ensure!(status_of(region.endpoint(), &key).await? == 401, "{}", region.name);
        region.endpoint().get("/config/v1/rules", &[]).await?.check(200, "added")?;
    }
    wait_for_warning(&pair.eu, day(20), false).await?;
    pair.finish().await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_home_region_from_the_archive_returns_no_deleted_series_and_no_revoked_key() -> Result<()> {
    let archive = tempfile::tempdir()?;
    let (eu, us) =
        tokio::try_join!(start_archived("eu", archive.path()), Region::start("us", options(), None))?;
    let pair = Pair::connect(eu, us).await?;
    let key = create_key(&pair.eu, "intern", "--tenant=shop").await?;
    pair.eu.set("retention=5d").await?;
    for name in ["private", "load"] {
        pair.eu.write(minutes(name, day(2), 100)).await?;
    }
    pair.replicate().await?;
    pair.us.catch_up().await?;
    wait_until_archived(&pair.eu, 200).await?;

    let Pair { eu, us } = pair;
    eu.cluster.finish().await?;
    us.run("region failover shop --yes --force").await?;
    us.delete("private").await?;
    us.set("retention=60d").await?;
    us.write(minutes("load", day(20), 10)).await?;
    revoke(&us, &key).await?;
    let eu = start_archived("eu", archive.path()).await?;
    eu.run("archive restore --yes").await?;
    eu.wait_for_count("private", 100).await?;

    let pair = Pair::connect(eu, us).await?;
    pair.eu.catch_up().await?;
    for region in [&pair.eu, &pair.us] {
        ensure!([region.count("private").await?, region.count("load").await?] == [0, 110], "{}", region.name);
        ensure!(status_of(region.endpoint(), &key).await? == 401, "{}", region.name);
    }
    pair.finish().await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_home_region_from_the_archive_does_not_repeat_a_deletion_that_it_has_undone() -> Result<()> {
    let archive = tempfile::tempdir()?;
    let (eu, us) =
        tokio::try_join!(start_archived("eu", archive.path()), Region::start("us", options(), None))?;
    let pair = Pair::connect(eu, us).await?;
    // The archive has the only copy.
    pair.us.set(r#"retention{__name__="load"}=1d"#).await?;
    pair.eu.write(minutes("load", day(3), 100)).await?;
    pair.replicate().await?;
    wait_until_archived(&pair.eu, 100).await?;

    let before = jiff::Timestamp::now();
    pair.eu.delete("load").await?;
    pair.us.catch_up().await?;
    pair.eu.run(&format!("archive restore --at {before} --tenant shop --yes")).await?;
    pair.eu.wait_for_count("load", 100).await?;
    wait_until_archived(&pair.eu, 100).await?;

    let Pair { eu, us } = pair;
    eu.cluster.finish().await?;
    us.run("region failover shop --yes --force").await?;
    let eu = start_archived("eu", archive.path()).await?;
    eu.run("archive restore --yes").await?;

    let pair = Pair::connect(eu, us).await?;
    pair.eu.catch_up().await?;
    ensure!(pair.eu.count("load").await? == 100);
    pair.finish().await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_standby_from_the_archive_undoes_no_deletion_and_is_counted_once() -> Result<()> {
    let archive = tempfile::tempdir()?;
    let (eu, us) =
        tokio::try_join!(Region::start("eu", options(), None), start_archived("us", archive.path()))?;
    let pair = Pair::connect(eu, us).await?;
    for name in ["private", "load"] {
        pair.eu.write(minutes(name, day(2), 100)).await?;
    }
    pair.replicate().await?;
    wait_until_archived(&pair.us, 200).await?;

    let before = jiff::Timestamp::now();
    pair.eu.delete("private").await?;
    pair.us.catch_up().await?;
    pair.us.run(&format!("archive restore --at {before} --tenant shop --yes")).await?;
    pair.us.wait_for_count("private", 100).await?;
    pair.us.verify().await?;
    ensure!(pair.eu.count("private").await? == 0);

    let Pair { eu, us } = pair;
    us.cluster.finish().await?;
    let us = start_archived("us", archive.path()).await?;
    us.run("archive restore --yes").await?;
    eu.register(&us).await?;
    let global = query_all(&eu.endpoint(), "sum(count_over_time(load[9d]))").await?;
    ensure!(global.single()? == "100", "{global:?}");

    let pair = Pair::connect(eu, us).await?;
    pair.us.catch_up().await?;
    for region in [&pair.eu, &pair.us] {
        ensure!([region.count("private").await?, region.count("load").await?] == [0, 100], "{}", region.name);
    }
    pair.finish().await
}
