//! Tests the global view of tenants that are in both regions, or that a region lacks.

use anyhow::{Result, ensure};
use saturn_chaos_tests::remote_write::Series;
use saturn_chaos_tests::workload::HOUR_MS;
use saturn_chaos_tests::{Endpoint, QueryResponse, eventually, now_ms};

use super::pair::{Pair, minutes};
use super::{LIMIT, query_all};
use crate::alerting::set_rules;

/// The number of samples of `load` by region, without any warning.
async fn counts(endpoint: &Endpoint) -> Result<Vec<String>> {
    let query = r#"sort(sum by (__region__) (count_over_time(load[1d])))"#;
    let response = query_all(endpoint, query).await?.complete()?;
    let describe = |series: &serde_json::Value| {
        format!("{}={}", series["metric"]["__region__"], series["value"][1]).replace('"', "")
    };
    Ok(response.series().iter().map(describe).collect())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn each_region_is_the_standby_of_the_other_and_nothing_counts_twice() -> Result<()> {
    let mut pair = Pair::start().await?;
    let key = pair.eu.run("key create prometheus --scope=read --scope=write --tenant=shop").await?;
    pair.eu.write(minutes("load", now_ms() - 9 * HOUR_MS, 10)).await?;
    pair.eu.write(minutes("private", now_ms() - 9 * HOUR_MS, 10)).await?;
    pair.us.write(minutes("load", now_ms() - 9 * HOUR_MS, 20)).await?;
    let refused = pair.eu.run("region replicate shop --to us").await;
    ensure!(refused.is_err_and(|error| format!("{error:#}").contains("--as")));

    pair.eu.set("rule_interval_min=1s").await?;
    pair.eu.run("region replicate shop --to us --as shop.eu").await?;
    pair.us.run("region replicate shop --to eu --as shop.us").await?;
    let views = [&pair.eu, &pair.us].map(|region| region.endpoint());
    pair.eu.delete("private").await?;
    pair.eu.write_now("load").await?;
    pair.us.tenant = "shop.eu";
    pair.us.catch_up().await?;
    ensure!([pair.us.count("load").await?, pair.us.count("private").await?] == [11, 0]);
    ensure!(pair.us.verify().await? == 0, "copies with different names have equal digests");
    for view in views.iter().chain([&pair.us.cluster.endpoint(0, "shop|shop.eu")]) {
        let counted = counts(view).await?;
        ensure!(counted == ["eu=11", "us=20"], "{view:?}: {counted:?}");
    }

    // The rule begins only now, because a verification counts samples on their way as repaired.
    let group = "{name: g, interval: 5s, source_tenants: [shop], rules: [{record: total, expr: 'sum(count_over_time(load[1d]))'}]}";
    set_rules(&pair.eu.endpoint(), "shop", group).await?;

    // The clients of eu keep their key and their tenant name.
    pair.us.run("region failover shop.eu --yes").await?;
    let client = views[1].clone().with_key(key.trim());
    client.write(&[Series::new(&[("__name__", "load")], &[(now_ms(), 1.0)])]).await?.check(204, "")?;
    for view in views.iter().chain([&client]) {
        ensure!(counts(view).await? == ["eu=12", "us=20"]);
    }

    eventually("the rules of the copy read the copy", LIMIT, async || {
        Ok((client.query("total", now_ms()).await?.single()? == "12").then_some(()))
    })
    .await?;

    let only_us = views[1].get("/api/v1/query", &[("query", "load"), ("regions", "us")]).await?;
    ensure!(
        QueryResponse::parse(&only_us.text)?.warnings.concat().contains("add eu to the regions"),
        "{only_us:?}"
    );
    pair.finish().await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_region_that_has_deleted_the_tenant_contributes_nothing() -> Result<()> {
    let pair = Pair::start().await?;
    let Pair { eu, us } = &pair;
    eu.write_now("load").await?;
    pair.replicate().await?;
    eu.run("region replicate shop --stop").await?;
    us.run("tenant delete shop --yes").await?;
    eventually("the global view is complete", LIMIT, async || {
        Ok((counts(&eu.endpoint()).await? == ["eu=1"]).then_some(()))
    })
    .await?;

    us.run("tenant resume shop").await?;
    us.write_now("load").await?;
    us.run("tenant suspend shop").await?;
    let warnings = query_all(&eu.endpoint(), "load").await?.warnings;
    ensure!(warnings.concat().contains("err-saturn-tenant-suspended"), "{warnings:?}");
    pair.finish().await
}
