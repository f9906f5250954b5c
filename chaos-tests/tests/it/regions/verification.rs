//! Tests that copies which lose samples are repaired, and say so until then.

use std::path::Path;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use saturn_chaos_tests::remote_write::Series;
use saturn_chaos_tests::workload::{DAY_MS, HOUR_MS};
use saturn_chaos_tests::{eventually, now_ms};

use super::pair::{Pair, Region, day, minutes};
use super::{LIMIT, options, write};
use crate::healing::damage::copy_dir;

const UNVERIFIED: &str = "err-saturn-region-unverified";

/// Runs `change` on the data directory while the region is stopped.
async fn while_stopped(region: &mut Region, change: impl FnOnce(&Path) -> Result<()>) -> Result<()> {
    region.cluster.terminate(0).await?;
    change(&region.cluster.nodes()[0].data_dir)?;
    region.cluster.restart(0).await
}

async fn wait_for_warning(region: &Region, time_ms: i64, is_expected: bool) -> Result<()> {
    eventually("the query warns as expected", LIMIT, async || {
        let warnings = region.endpoint().query("load", time_ms).await?.warnings;
        ensure!(warnings.concat().contains(UNVERIFIED) == is_expected, "{warnings:?}");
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
async fn a_shorter_retention_is_reported_and_made_up_for() -> Result<()> {
    let pair = Pair::start().await?;
    let Pair { eu, us } = &pair;
    tokio::try_join!(eu.set("retention=1y"), us.set("retention=7d"))?;
    for ago in [1, 20] {
        eu.write(minutes("load", day(ago), 100)).await?;
    }

    pair.replicate().await?;
    let verified = us.status().await?.verification.context("no verification")?;
    ensure!(verified.from_ms == Some(day(7)) && us.count("load").await? == 100, "{verified:?}");
    wait_for_warning(us, day(20) + HOUR_MS, true).await?;
    wait_for_warning(us, day(1) + HOUR_MS, false).await?;

    us.set("retention=1y").await?;
    us.catch_up().await?;
    ensure!(us.count("load").await? == 200, "the lag hides the gap");
    wait_for_warning(us, day(20) + HOUR_MS, false).await?;
    pair.finish().await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn samples_that_are_deleted_and_imported_again_reach_the_standby() -> Result<()> {
    let pair = Pair::start().await?;
    let Pair { eu, us } = &pair;
    eu.write(minutes("load", day(2), 100)).await?;
    eu.cluster.flush_and_compact().await?;
    pair.replicate().await?;

    eu.delete("load").await?;
    us.catch_up().await?;
    ensure!(us.count("load").await? == 0);
    eu.endpoint().post_form("/api/v1/admin/tsdb/clean_tombstones", &[]).await?.check(204, "")?;
    eu.write(minutes("load", day(2), 100)).await?;
    us.catch_up().await?;
    ensure!(us.count("load").await? == 100);
    pair.finish().await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_standby_warns_while_it_is_cut_off_and_is_verified_periodically() -> Result<()> {
    let mut impatient = options();
    impatient.intervals.push(("standby_lag", Duration::from_secs(8)));
    let (eu, us) =
        tokio::try_join!(Region::start("eu", options(), None), Region::start("us", impatient, None))?;
    let pair = Pair::connect(eu, us).await?;
    pair.eu.write_now("load").await?;
    pair.replicate().await?;

    let last_began_ms =
        async || anyhow::Ok(pair.us.status().await?.verification.and_then(|report| report.last_began_ms));
    pair.eu.set("standby_verify_interval=2s").await?;
    let configured_ms = now_ms();
    eventually("a verification runs by itself", LIMIT, async || {
        Ok(last_began_ms().await?.filter(|at_ms| *at_ms > configured_ms))
    })
    .await?;

    pair.set_cut(true);
    wait_for_warning(&pair.us, now_ms(), true).await?;
    wait_for_warning(&pair.us, now_ms() - DAY_MS, false).await?;
    pair.set_cut(false);
    wait_for_warning(&pair.us, now_ms(), false).await?;
    pair.finish().await
}
