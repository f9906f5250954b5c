//! Bounds the memory allocations of small queries, which vary far less than their duration.

use anyhow::{Result, ensure};
use saturn_chaos_tests::remote_write::Series;
use saturn_chaos_tests::{Cluster, ClusterOptions, Endpoint, now_ms};

const ALLOCATIONS: &str = "saturn_allocator_allocations_total";
/// A request that is preempted starts again on another thread. Short rounds let some pass without that on a busy machine.
const ROUNDS: u64 = 40;
const REQUESTS_PER_ROUND: u64 = 5;

/// Each request with its limit, which one more allocation per shard would exceed. `HOST` differs between requests, so that
/// no cache helps.
const REQUESTS: [(&str, &str, &str, u64); 5] = [
    ("/api/v1/query", "query", r#"missing{instance="HOST"}"#, 235),
    ("/api/v1/query", "query", r#"metric_0{instance="HOST"}"#, 275),
    ("/api/v1/query", "query", r#"sum(rate({job="node",instance="HOST",__name__="metric_1"}[5m]))"#, 360),
    ("/api/v1/labels", "match[]", r#"{instance="HOST"}"#, 190),
    ("/api/v1/series", "match[]", r#"{instance="HOST"}"#, 305),
];

/// The limits are this much higher in a cluster, for the call to another replica.
const COMPARISON_MAX: u64 = 20;

/// The allocations of one request. Background work only adds to them, so the smallest count of all rounds is used.
async fn allocations_of(endpoint: &Endpoint, path: &str, (parameter, selector): (&str, &str)) -> Result<u64> {
    let mut of_scrape = u64::MAX;
    let mut with_requests = u64::MAX;
    for round in 0..ROUNDS {
        let before_scrape = endpoint.own_metric(ALLOCATIONS).await?;
        let before = endpoint.own_metric(ALLOCATIONS).await?;
        for host in round * REQUESTS_PER_ROUND..(round + 1) * REQUESTS_PER_ROUND {
            endpoint.data(path, &[(parameter, &selector.replace("HOST", &format!("host-{host}")))]).await?;
        }
        of_scrape = of_scrape.min(before - before_scrape);
        with_requests = with_requests.min(endpoint.own_metric(ALLOCATIONS).await? - before);
    }
    Ok(with_requests.saturating_sub(of_scrape) / REQUESTS_PER_ROUND)
}

#[tokio::test]
async fn small_queries_allocate_little_with_many_shards() -> Result<()> {
    check_allocations(1, 0).await
}

#[tokio::test]
async fn comparing_replicas_allocates_little() -> Result<()> {
    check_allocations(3, COMPARISON_MAX).await
}

async fn check_allocations(nodes: usize, extra: u64) -> Result<()> {
    let mut options = ClusterOptions { nodes, with_default_shards: true, ..ClusterOptions::default() };
    // A thread's cache reports its allocations late.
    options.environment.push(("MALLOC_CONF".to_owned(), "tcache:false".to_owned()));
    let cluster = Cluster::start_with(options).await?;
    let endpoint = cluster.endpoint(0, "small");

    let now = now_ms();
    let samples = [(now - 30_000, 1.0), (now - 15_000, 2.0)];
    let series = Vec::from_iter((0..10 * ROUNDS * REQUESTS_PER_ROUND).map(|at| {
        let name = format!("metric_{}", at % 10);
        let host = format!("host-{}", at / 10);
        Series::new(&[("__name__", &name), ("instance", &host), ("job", "node")], &samples)
    }));
    endpoint.write(&series).await?.check(204, "")?;
    ensure!(endpoint.query(r#"metric_0{instance="host-7"}"#, now).await?.single()? == "2");

    let mut failures = Vec::new();
    for (path, parameter, selector, max) in REQUESTS {
        let count = allocations_of(&endpoint, path, (parameter, selector)).await?;
        let max = max + extra;
        if !(1..=max).contains(&count) {
            failures.push(format!("{path} with {selector}: {count} allocations, and the limit is {max}"));
        }
    }
    ensure!(failures.is_empty(), "{}", failures.join("\n"));
    cluster.finish().await
}
