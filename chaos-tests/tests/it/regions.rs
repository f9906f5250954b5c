//! Tests of several regions: the global view, rules across tenants and regions, standbys and failover.

mod access;
mod rules;
mod standby;
mod system;

use std::time::Duration;

use anyhow::{Result, ensure};
use saturn_chaos_tests::remote_write::Series;
use saturn_chaos_tests::{
    Cluster, ClusterOptions, Endpoint, QueryResponse, SeriesOrder, compare, eventually, now_ms,
};

const LIMIT: Duration = Duration::from_secs(90);
const TENANT: &str = "shop";
const EVERYTHING: &str = r#"{__name__=~".+"}"#;

fn options() -> ClusterOptions {
    let intervals = [("region_poll", 500), ("replication", 1000), ("failover_hold", 15_000)];
    let intervals = intervals.map(|(name, ms)| (name, Duration::from_millis(ms))).into();
    ClusterOptions { intervals, ..ClusterOptions::default() }
}

/// Starts the region `us`, and replicates the tenant `replicated` of the region `eu` to it.
pub(crate) async fn start_standby(eu: &Cluster) -> Result<Cluster> {
    let extra_args = vec!["--cluster.region=us".to_owned()];
    let us = Cluster::start_with(ClusterOptions { nodes: 1, extra_args, ..options() }).await?;
    for (own, name, other) in [(eu, "us", &us), (&us, "eu", eu)] {
        let add = ["region", "add", name, "--url", &other.url(0)];
        eventually("the region is registered", LIMIT, async || own.saturnctl(0, &add).map(Some)).await?;
    }
    eu.saturnctl(0, &["region", "replicate", "replicated", "--to", "us"])?;
    Ok(us)
}

/// Writes samples, and retries as a client would.
async fn write(endpoint: &Endpoint, series: &[Series]) -> Result<()> {
    eventually("a write is accepted", LIMIT, async || endpoint.write(series).await?.check(204, "").map(Some))
        .await
}

/// Runs an instant query across all regions.
async fn query_all(endpoint: &Endpoint, query: &str) -> Result<QueryResponse> {
    QueryResponse::parse(&endpoint.get("/api/v1/query", &[("query", query), ("regions", "*")]).await?.text)
}

/// Checks that two regions have the same samples of a selector, and returns their number.
async fn check_equal(one: &Endpoint, other: &Endpoint, selector: &str) -> Result<usize> {
    let (query, now) = (format!("{selector}[30d]"), now_ms());
    let read = async |endpoint: &Endpoint| {
        eventually("a complete result", LIMIT, async || {
            endpoint.query(&query, now).await?.complete().map(Some)
        })
        .await
    };
    let (one, other) = (read(one).await?, read(other).await?);
    compare(&one, &other, SeriesOrder::Any)?;
    ensure!(one.result == other.result, "the values differ in their last digits");
    let points = one.series().iter().flat_map(|series| [&series["values"], &series["histograms"]]);
    Ok(points.filter_map(|points| points.as_array()).map(Vec::len).sum())
}
