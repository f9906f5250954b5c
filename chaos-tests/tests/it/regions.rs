//! Tests of several regions: the global view, rules across tenants and regions, standbys and failover.

mod access;
mod erasure;
mod handover;
mod history;
mod holders;
mod mutual;
mod order;
pub(crate) mod pair;
mod restore;
mod rules;
mod settings;
mod standby;
mod system;
mod verification;

use std::time::Duration;

use anyhow::{Result, ensure};
use saturn_chaos_tests::remote_write::Series;
use saturn_chaos_tests::{
    Cluster, ClusterOptions, Endpoint, LogTolerance, QueryResponse, SeriesOrder, compare, eventually, now_ms,
};

pub(crate) const LIMIT: Duration = Duration::from_secs(90);
const TENANT: &str = "shop";
const EVERYTHING: &str = r#"{__name__=~".+"}"#;

pub(crate) fn options() -> ClusterOptions {
    let intervals = [("region_poll", 500), ("replication", 1000), ("failover_hold", 15_000)];
    let intervals = intervals.map(|(name, ms)| (name, Duration::from_millis(ms))).into();
    ClusterOptions { intervals, ..ClusterOptions::default() }
}

/// Starts the region `us`, and replicates the tenant `replicated` of the region `eu` to it.
pub(crate) async fn start_standby(eu: &Cluster) -> Result<Cluster> {
    let extra_args = vec!["--cluster.region=us".to_owned()];
    let us = Cluster::start_with(ClusterOptions { nodes: 1, extra_args, ..options() }).await?;
    register(eu, "us", &us).await?;
    register(&us, "eu", eu).await?;
    eu.saturnctl(0, &["region", "replicate", "replicated", "--to", "us"])?;
    Ok(us)
}

/// Starts a region of one node.
async fn start_region(name: &str, options: ClusterOptions) -> Result<Cluster> {
    let extra_args = vec![format!("--cluster.region={name}"), "--cluster.shards=2".to_owned()];
    let mut cluster = Cluster::start_with(ClusterOptions { nodes: 1, extra_args, ..options }).await?;
    cluster.tolerate(LogTolerance::Warnings);
    Ok(cluster)
}

async fn register(own: &Cluster, name: &str, other: &Cluster) -> Result<()> {
    let add = ["region", "add", name, "--url", &other.url(0)];
    eventually("the region is registered", LIMIT, async || own.saturnctl(0, &add).map(|_| Some(()))).await
}

/// Starts `eu` with one sample of `load`, and `us` with its copy.
async fn start_pair(options: impl Fn() -> ClusterOptions) -> Result<(Cluster, Cluster)> {
    let (eu, us) = tokio::try_join!(start_region("eu", options()), start_region("us", options()))?;
    register(&eu, "us", &us).await?;
    register(&us, "eu", &eu).await?;
    write(&eu.endpoint(0, TENANT), &[Series::new(&[("__name__", "load")], &[(now_ms(), 100.0)])]).await?;

    eu.saturnctl(0, &["region", "replicate", TENANT, "--to", "us"])?;
    until_no_risk(&us).await?;
    Ok((eu, us))
}

/// Waits until a standby has its first copy, and the last round of the replication has succeeded.
async fn until_no_risk(standby: &Cluster) -> Result<()> {
    eventually("a failover has no risk", LIMIT, async || {
        let plan = standby.saturnctl(0, &["region", "failover", TENANT, "--dry-run"])?;
        Ok((!plan.contains("Risk")).then_some(()))
    })
    .await
}

/// Writes samples, and retries as a client would.
async fn write(endpoint: &Endpoint, series: &[Series]) -> Result<()> {
    eventually("a write is accepted", LIMIT, async || endpoint.write(series).await?.check(204, "").map(Some))
        .await
}

/// Runs an instant query across all regions, and accepts a partial result.
async fn query_all(endpoint: &Endpoint, query: &str) -> Result<QueryResponse> {
    let parameters = [("query", query), ("regions", "*"), ("partial_response", "true")];
    QueryResponse::parse(&endpoint.get("/api/v1/query", &parameters).await?.text)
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
