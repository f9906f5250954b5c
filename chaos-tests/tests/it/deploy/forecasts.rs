//! Tests the forecasts of the capacity dashboards.

use anyhow::{Context as _, Result, ensure};
use saturn_chaos_tests::remote_write::Series;
use saturn_chaos_tests::{Cluster, now_ms};
use serde_json::Value;

const DASHBOARD: &str = include_str!("../../../../deploy/dashboards/hosts-capacity.json");
const DAY_MS: i64 = 86_400_000;
const SCRAPE_MS: i64 = 240_000;

/// A disk with the free space that a function gives for each age in days.
fn disk(job: &str, now: i64, history_ms: i64, free: fn(f64) -> f64) -> Series {
    let ages = (0..=history_ms / SCRAPE_MS).rev().map(|scrape| scrape * SCRAPE_MS);
    let samples = Vec::from_iter(ages.map(|age| (now - age, free(age as f64 / DAY_MS as f64))));
    Series::new(&[("__name__", "node_filesystem_avail_bytes"), ("job", job)], &samples)
}

#[tokio::test]
async fn forecasts_need_history_and_ignore_clean_ups() -> Result<()> {
    let cluster = Cluster::start(1).await?;
    let endpoint = cluster.endpoint(0, "hosts");
    let now = now_ms();
    let disks = [
        disk("steady", now, 7 * DAY_MS, |age| 10.0 + age),
        disk("cleaned", now, 7 * DAY_MS, |age| 10.0 + age - if age > 3.0 { 9.0 } else { 0.0 }),
        disk("rotated", now, 7 * DAY_MS, |age| 100.0 + age.fract()),
        disk("new", now, 10 * SCRAPE_MS, |age| 10.0 + 1000.0 * age),
    ];
    endpoint.write(&disks).await?.check(204, "")?;

    let dashboard: Value = serde_json::from_str(DASHBOARD)?;
    let days_left = dashboard["panels"][0]["targets"][0]["expr"].as_str().context("no query")?;
    let trend = dashboard["panels"][1]["targets"][1]["expr"].as_str().context("no query")?;
    let end = now + 7 * DAY_MS;
    let value = async |query: &str, job: &str| {
        let query = query.replace("$job", job).replace("$__range", "14d");
        let response = endpoint.query(&query, end).await?.complete()?;
        anyhow::Ok(if response.is_empty() { None } else { Some(response.single()?.parse::<f64>()?.round()) })
    };

    for (job, expected) in
        [("steady", Some(10.0)), ("cleaned", Some(10.0)), ("rotated", Some(365.0)), ("new", None)]
    {
        let days = value(days_left, job).await?;
        ensure!(days == expected, "{job}: {days:?} days");
    }
    for (job, expected) in [("steady", Some(3.0)), ("cleaned", Some(3.0)), ("new", None)] {
        let free = value(trend, job).await?;
        ensure!(free == expected, "{job}: {free:?} free in a week");
    }
    cluster.finish().await
}
