//! Tests that a planned failover completes or rolls back, and that a stopped replication stays stopped.

use std::time::Duration;

use anyhow::{Result, ensure};
use saturn_chaos_tests::fixture::services::write_delta;
use saturn_chaos_tests::remote_write::Series;
use saturn_chaos_tests::{Cluster, ClusterOptions, Endpoint, eventually, now_ms};

use super::{LIMIT, TENANT, options, start_pair, until_no_risk, write};
use crate::alerting::set_rules;

const HANDOVER: Duration = Duration::from_secs(30);
const FAST_GROUP: &str = "{name: fast, interval: 10s, rules: [{record: total, expr: sum(load)}]}";
const FORCE: [&str; 5] = ["region", "failover", TENANT, "--yes", "--force"];

fn with_short_handover() -> ClusterOptions {
    let mut options = options();
    options.intervals.push(("handover", HANDOVER));
    options
}

/// The role of a region, or an empty string if it does not replicate the tenant.
async fn role(cluster: &Cluster) -> Result<String> {
    let status = Endpoint::plain(&cluster.url(0)).data("/api/v1/status/regions", &[]).await?;
    Ok(status["tenants"][0]["role"].as_str().unwrap_or_default().to_owned())
}

async fn wait_for_roles(clusters: [&Cluster; 2], expected: [&str; 2]) -> Result<()> {
    eventually("the regions have their roles", LIMIT, async || {
        let roles = [role(clusters[0]).await?, role(clusters[1]).await?];
        ensure!(roles == expected, "{roles:?} instead of {expected:?}");
        Ok(Some(()))
    })
    .await
}

async fn check_accepts_writes(cluster: &Cluster) -> Result<()> {
    write(&cluster.endpoint(0, TENANT), &[Series::new(&[("__name__", "load")], &[(now_ms(), 1.0)])]).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_new_primary_has_every_sample_when_it_takes_over() -> Result<()> {
    let rare_rounds = || {
        let mut options = options();
        options.intervals.push(("replication", Duration::from_secs(10)));
        options
    };
    let (eu, us) = start_pair(rare_rounds).await?;

    let count = async |cluster: &Cluster| {
        let result = cluster.endpoint(0, TENANT).query("sum(count_over_time(late[2d]))", now_ms()).await?;
        anyhow::Ok(result.complete()?.single()?.to_owned())
    };
    let late = |id| {
        let samples = Vec::from_iter((1..=100).rev().map(|age| (now_ms() - age * 600_000, 1.0)));
        [Series::new(&[("__name__", "late"), ("id", id)], &samples)]
    };
    write(&eu.endpoint(0, TENANT), &late("a")).await?;
    us.saturnctl(0, &["region", "failover", TENANT, "--yes"])?;
    ensure!(count(&us).await? == "100");

    // The first round fails if it comes before the old primary has learned the outcome.
    until_no_risk(&eu).await?;
    write(&us.endpoint(0, TENANT), &late("b")).await?;
    eu.saturnctl(0, &["region", "failback", TENANT, "--yes"])?;
    ensure!(count(&eu).await? == "200");
    tokio::try_join!(eu.finish(), us.finish()).map(drop)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_handover_that_cannot_complete_leaves_the_primary_in_place() -> Result<()> {
    let (eu, mut us) = start_pair(with_short_handover).await?;
    us.saturnctl(0, &["tenant", "set", "--tenant", TENANT, "rule_interval_min=30s"])?;
    set_rules(&eu.endpoint(0, TENANT), "n", FAST_GROUP).await?;

    let refused = us.saturnctl(0, &["region", "failover", TENANT, "--yes"]);
    ensure!(
        refused.as_ref().is_err_and(|error| format!("{error:#}").contains("rule_interval_min")),
        "{refused:?}"
    );
    ensure!(role(&eu).await? == "primary");

    let cancelled = us.spawn_saturnctl(0, &FORCE);
    wait_for_roles([&eu, &us], ["standby", "promoting"]).await?;
    us.saturnctl(0, &["region", "cancel", TENANT])?;
    let outcome = cancelled.await?;
    ensure!(outcome.as_ref().is_err_and(|error| format!("{error:#}").contains("rolled back")), "{outcome:?}");
    check_accepts_writes(&eu).await?;

    // The obstacle ends while the standby is down, but the deadline has passed by then.
    let interrupted = us.spawn_saturnctl(0, &FORCE);
    wait_for_roles([&eu, &us], ["standby", "promoting"]).await?;
    us.kill9(0)?;
    ensure!(interrupted.await?.is_err());
    tokio::time::sleep(HANDOVER).await;
    us.restart(0).await?;
    us.saturnctl(0, &["tenant", "set", "--tenant", TENANT, "rule_interval_min=1s"])?;
    wait_for_roles([&eu, &us], ["primary", "standby"]).await?;

    check_accepts_writes(&eu).await?;
    eu.endpoint(0, TENANT).get("/config/v1/rules", &[]).await?.check(200, "fast")?;
    tokio::try_join!(eu.finish(), us.finish()).map(drop)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_promoted_copy_of_a_stopped_replication_leaves_its_origin_alone() -> Result<()> {
    let (eu, us) = start_pair(options).await?;
    eu.saturnctl(0, &["region", "replicate", TENANT, "--stop"])?;
    set_rules(&eu.endpoint(0, TENANT), "n", FAST_GROUP).await?;

    us.saturnctl(0, &FORCE)?;
    wait_for_roles([&eu, &us], ["", ""]).await?;

    eu.endpoint(0, TENANT).get("/config/v1/rules", &[]).await?.check(200, "fast")?;
    check_accepts_writes(&eu).await?;
    check_accepts_writes(&us).await?;
    tokio::try_join!(eu.finish(), us.finish()).map(drop)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn each_delta_counts_once_through_changes_of_the_primary() -> Result<()> {
    let (mut eu, mut us) = start_pair(options).await?;
    let start_ms = now_ms() - 60_000;
    let send = async |cluster: &Cluster, seconds: std::ops::Range<i64>| {
        for second in seconds {
            let write =
                async || write_delta(&cluster.endpoint(0, TENANT), "web", start_ms + second * 1000).await;
            eventually("a delta is accepted", LIMIT, async || write().await.map(Some)).await?;
        }
        anyhow::Ok(())
    };
    let value = async |cluster: &Cluster, query| {
        anyhow::Ok(cluster.endpoint(0, TENANT).query(query, now_ms()).await?.complete()?.single()?.to_owned())
    };

    send(&eu, 0..10).await?;
    us.saturnctl(0, &["region", "failover", TENANT, "--yes"])?;
    send(&us, 10..13).await?;
    until_no_risk(&eu).await?;
    eu.saturnctl(0, &["region", "failback", TENANT, "--yes"])?;
    send(&eu, 13..15).await?;
    ensure!(value(&eu, "last_over_time(visits_total[1h])").await? == "15");

    // The standby lacks the next deltas when it takes over.
    us.terminate(0).await?;
    send(&eu, 15..20).await?;
    eu.terminate(0).await?;
    us.restart(0).await?;
    us.saturnctl(0, &FORCE)?;
    send(&us, 20..22).await?;
    eu.restart(0).await?;
    eventually("the former primary has returned its samples", LIMIT, async || {
        ensure!(value(&us, "max_over_time(visits_total[1h])").await? == "20");
        Ok(Some(()))
    })
    .await?;

    let increase = value(&us, "increase(visits_total[1h] anchored)").await?;
    ensure!(increase == "22", "{increase}");
    tokio::try_join!(eu.finish(), us.finish()).map(drop)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn each_scrape_of_an_ha_pair_is_stored_once_through_changes_of_the_primary() -> Result<()> {
    const INTERVAL_MS: i64 = 15_000;
    let (eu, us) = start_pair(options).await?;
    let start_ms = now_ms() - 30 * INTERVAL_MS;
    let send = async |cluster: &Cluster, replica, scrapes: std::ops::Range<i64>| {
        let offset_ms = if replica == "a" { 0 } else { 4000 };
        let labels = [("__name__", "paired"), ("__replica__", replica), ("cluster", "prod")];
        let samples =
            Vec::from_iter(scrapes.map(|scrape| (start_ms + scrape * INTERVAL_MS + offset_ms, 1.0)));
        eventually("the scrapes are accepted", LIMIT, async || {
            cluster
                .endpoint(0, TENANT)
                .write(&[Series::new(&labels, &samples)])
                .await?
                .check(204, "")
                .map(Some)
        })
        .await
    };
    let check_count = async |cluster: &Cluster, expected: &str| {
        let found = cluster.endpoint(0, TENANT).query("count_over_time(paired[1h])", now_ms()).await?;
        let found = found.complete()?;
        ensure!(found.single()? == expected, "{found:?}");
        Ok(())
    };

    // In each new primary, the replica that was behind is the first to send.
    send(&eu, "a", 0..10).await?;
    us.saturnctl(0, &["region", "failover", TENANT, "--yes"])?;
    send(&us, "b", 0..20).await?;
    check_count(&us, "20").await?;

    until_no_risk(&eu).await?;
    eu.saturnctl(0, &["region", "failback", TENANT, "--yes"])?;
    send(&eu, "a", 10..30).await?;
    check_count(&eu, "30").await?;
    tokio::try_join!(eu.finish(), us.finish()).map(drop)
}
