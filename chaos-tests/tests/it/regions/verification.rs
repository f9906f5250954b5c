//! Tests that copies which lose samples are repaired, and say so until then.

use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use saturn_chaos_tests::workload::{DAY_MS, HOUR_MS};
use saturn_chaos_tests::{eventually, now_ms};

use super::pair::{Pair, Region, day, minutes};
use super::{LIMIT, options};

const UNVERIFIED: &str = "err-saturn-region-unverified";

pub(super) async fn wait_for_warning(region: &Region, time_ms: i64, is_expected: bool) -> Result<()> {
    eventually("the query warns as expected", LIMIT, async || {
        let warnings = region.endpoint().query("load", time_ms).await?.warnings;
        ensure!(warnings.concat().contains(UNVERIFIED) == is_expected, "{warnings:?}");
        Ok(Some(()))
    })
    .await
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
async fn a_shorter_retention_of_some_series_is_reported_after_a_failover_too() -> Result<()> {
    let pair = Pair::start().await?;
    let Pair { eu, us } = &pair;
    eu.set("retention=1y").await?;
    us.set(r#"retention{__name__="load"}=7d"#).await?;
    eu.write(minutes("load", day(20), 100)).await?;
    pair.replicate().await?;
    us.catch_up().await?;
    wait_for_warning(us, day(20) + HOUR_MS, true).await?;

    us.run("region failover shop --yes").await?;
    eu.catch_up().await?;
    wait_for_warning(us, day(20) + HOUR_MS, true).await?;
    wait_for_warning(eu, day(20) + HOUR_MS, false).await?;
    ensure!(eu.status().await?.verification.and_then(|report| report.from_ms) == Some(day(7)));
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
    for path in ["/api/v1/query", "/api/v1/series", "/api/v1/export", "/federate"] {
        let response = pair.us.endpoint().get(path, &[("query", "load"), ("match[]", "load")]).await?;
        response.check(503, UNVERIFIED).context(path)?;
    }
    wait_for_warning(&pair.us, now_ms() - DAY_MS, false).await?;
    pair.set_cut(false);
    wait_for_warning(&pair.us, now_ms(), false).await?;
    pair.finish().await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_standby_keeps_what_the_defaults_of_its_primary_keep() -> Result<()> {
    let pair = Pair::start().await?;
    let Pair { eu, us } = &pair;
    let file = eu.cluster.dir().join("ingest.yml");
    std::fs::write(&file, "metric_relabel_configs: [{regex: email, action: labeldrop}]")?;
    eu.run(&format!("tenant ingest --all --file {}", file.display())).await?;
    eu.run("tenant set --all retention=5y").await?;
    eu.write(minutes("load", day(1000), 100)).await?;
    let count = async || {
        us.cluster.flush_and_compact().await?;
        let result = us.endpoint().query("count_over_time(load[1d]) or vector(0)", day(999)).await?;
        anyhow::Ok(result.single()?.to_owned())
    };

    pair.replicate().await?;
    us.catch_up().await?;
    ensure!(count().await? == "100");
    ensure!(us.run("tenant ingest --tenant shop").await?.contains("email"));

    // The primary sees neither change of the standby's retention.
    pair.set_cut(true);
    us.run("tenant set --tenant shop --yes retention{__name__='load'}=3d").await?;
    eventually("the samples expire", LIMIT, async || Ok((count().await? == "0").then_some(()))).await?;
    us.run("tenant unset --tenant shop retention{__name__='load'}").await?;
    pair.set_cut(false);
    us.catch_up().await?;
    ensure!(count().await? == "100", "the lag hides the gap");
    pair.finish().await
}
