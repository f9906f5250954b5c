//! Tests that the results cache returns what a query would compute now. `cache_consistency.rs` checks this
//! with random queries.

use anyhow::{Result, ensure};
use saturn_chaos_tests::remote_write::Series;
use saturn_chaos_tests::{Cluster, ClusterOptions, Endpoint, now_ms};

use super::cache_consistency::count;

const MINUTE_MS: i64 = 60_000;

/// Runs a range query with and without the cache, and returns the response, which must be the same.
async fn same_without_cache(endpoint: &Endpoint, query: &str, start_ms: i64, end_ms: i64) -> Result<String> {
    let (start, end) = ((start_ms / 1000).to_string(), (end_ms / 1000).to_string());
    let parameters = [("query", query), ("start", &start), ("end", &end), ("step", "60"), ("nocache", "1")];
    let cached = endpoint.get("/api/v1/query_range", &parameters[..4]).await?;
    let computed = endpoint.get("/api/v1/query_range", &parameters).await?;
    ensure!(
        cached.status == 200 && cached == computed,
        "{query} from {start} to {end}:\n{cached:?}\n{computed:?}"
    );
    Ok(cached.text)
}

#[tokio::test]
async fn cached_results_include_the_new_shards_of_a_tenant() -> Result<()> {
    let extra_args =
        ["--cluster.shards=16", "--shuffle-sharding.shards-per-tenant=1/1"].map(String::from).into();
    // With one replica, the new shard of most tenants is on a node that the cached query did not read.
    let extra_args = [extra_args, vec!["--cluster.replication-factor=1".to_owned()]].concat();
    let cluster =
        Cluster::start_with(ClusterOptions { nodes: 3, extra_args, ..ClusterOptions::default() }).await?;
    let tenants: Vec<Endpoint> = (0..12).map(|number| cluster.endpoint(0, &format!("t{number}"))).collect();
    let end_ms = now_ms() / MINUTE_MS * MINUTE_MS;
    for (host, total) in [("old", "1"), ("new", "2")] {
        for tenant in &tenants {
            let series = Series::new(&[("__name__", "load"), ("host", host)], &[(end_ms - MINUTE_MS, 1.0)]);
            ensure!(tenant.write(&[series]).await?.status == 204);
            let response = same_without_cache(tenant, "count(load)", end_ms - MINUTE_MS, end_ms).await?;
            ensure!(response.contains(&format!(",\"{total}\"]")), "{response}");
        }
        cluster.saturnctl(0, &["tenant", "set", "--all", "shards=16"])?;
    }
    cluster.finish().await
}

#[tokio::test]
async fn warnings_belong_to_the_steps_that_cause_them() -> Result<()> {
    let cluster = Cluster::start(1).await?;
    let (endpoint, first_ms) = (cluster.endpoint(0, "demo"), (now_ms() / MINUTE_MS - 120) * MINUTE_MS);
    let samples = |value: &dyn Fn(i64) -> f64| -> Vec<(i64, f64)> {
        (0..100).map(|minute| (first_ms + minute * MINUTE_MS, value(minute))).collect()
    };
    let bucket =
        |le, samples: &[(i64, f64)]| Series::new(&[("__name__", "took_bucket"), ("le", le)], samples);
    let series = [
        // In two scrapes, this bucket is larger than the next.
        bucket("1", &samples(&|minute| if minute == 25 || minute == 45 { 99.0 } else { 1.0 })),
        bucket("2", &samples(&|_| 5.0)),
        bucket("+Inf", &samples(&|_| 9.0)),
        Series::new(&[("__name__", "lasting")], &samples(&|minute| minute as f64)),
        Series::new(&[("__name__", "brief")], &samples(&|minute| minute as f64)[20..30]),
    ];
    ensure!(endpoint.write(&series).await?.status == 204);
    // The range moves on, stays, grows, and shrinks to before and after the cause.
    let ranges =
        [(0, 30), (0, 30), (20, 50), (20, 60), (40, 70), (60, 90), (0, 90), (0, 10), (0, 90), (60, 80)];
    // An info does not disable the cache if it names its steps, or if every step causes it.
    for (query, ranges_with_info, hits_min) in [
        ("histogram_quantile(0.5, took_bucket)", 7, 140.0),
        ("histogram_quantile(0.5, took_bucket) + histogram_quantile(0.9, took_bucket offset 10m)", 7, 31.0),
        ("max_over_time(histogram_quantile(0.5, took_bucket)[20m:1m])", 9, 31.0),
        ("histogram_quantile(0.5, took_bucket) or rate(lasting[3m])", 10, 140.0),
        ("rate(brief[3m])", 6, 31.0),
        ("rate(lasting[3m])", 10, 140.0),
    ] {
        let (mut with_info, hits) = (0, count(&cluster, "saturn_query_frontend_known_steps_total").await?);
        for (start, end) in ranges {
            let response = same_without_cache(
                &endpoint,
                query,
                first_ms + start * MINUTE_MS,
                first_ms + end * MINUTE_MS,
            )
            .await?;
            with_info += usize::from(response.contains("PromQL info"));
        }
        ensure!(with_info == ranges_with_info, "{query}: {with_info} responses have an info");
        let hits = count(&cluster, "saturn_query_frontend_known_steps_total").await? - hits;
        ensure!(hits >= hits_min, "{query}: {hits} cached steps");
    }
    cluster.finish().await
}
