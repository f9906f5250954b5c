//! Tests aggregation pushdown. A node that has every shard aggregates while it reads its samples. The result
//! must equal that of an evaluation on raw samples, whatever the other replicas hold.

use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use saturn_chaos_tests::remote_write::Series;
use saturn_chaos_tests::{Cluster, ClusterOptions, Endpoint, NO_USAGE_SAMPLES, SeriesOrder, compare, now_ms};

const STALE: u64 = 0x7ff0_0000_0000_0002;

/// Queries that can be pushed down, each as an aggregation and its argument.
const QUERIES: &[(&str, &str)] = &[
    ("sum", "q_total"),
    ("avg by (host)", "q_total"),
    ("count without (i, host)", "q_total offset 90s"),
    ("max by (host, zone)", "gauge"),
    ("sum by (host)", "rate(q_total[2m])"),
    ("sum without (i)", "increase(q_total[3m] offset 1m)"),
    ("avg by (zone)", "delta(gauge[2m])"),
    ("min by (zone)", "avg_over_time(gauge[90s])"),
    ("max by (zone)", "max_over_time(gauge[2m])"),
    ("sum by (zone)", "count_over_time(q_total[5m])"),
    ("sum by (__name__, zone)", "last_over_time(q_total[2m])"),
    ("sum", "sum_over_time(gauge[4m])"),
    ("sum", "rate(gauge[2m])"),
];

/// Returns sixty series of two metrics over ten minutes, with counter resets, gaps, stale markers and NaN
/// values.
fn series(end_ms: i64) -> Vec<Series> {
    let one = |metric: &str, i: u32| {
        let samples: Vec<(i64, f64)> = (0..60_u32)
            .filter(|round| !(round + i).is_multiple_of(13))
            .map(|round| {
                let time = end_ms - i64::from(60 - round) * 10_000 + i64::from(i * 37 % 1000);
                let value = match (metric, (round + i) % 41) {
                    (_, 20) => f64::from_bits(STALE),
                    ("gauge", 30) => f64::NAN,
                    ("gauge", _) => f64::from((round * 7919 + i * 31) % 1000) / 10.0,
                    _ => f64::from((round + i * 3) % 25 * (i + 1)),
                };
                (time, value)
            })
            .collect();
        let (host, zone) = (format!("host-{}", i % 7), format!("zone-{}", i % 3));
        let i = i.to_string();
        Series::new(&[("__name__", metric), ("host", &host), ("i", &i), ("zone", &zone)], &samples)
    };
    (0..30).flat_map(|i| [one("q_total", i), one("gauge", i)]).collect()
}

/// Options of a cluster that runs no queries of its own, which [`pushdown_count`] would include.
fn options(nodes: usize) -> ClusterOptions {
    ClusterOptions { nodes, intervals: vec![NO_USAGE_SAMPLES], ..ClusterOptions::default() }
}

/// Returns the number of selectors pushed down so far on all nodes, since a range query may be routed to
/// another node.
async fn pushdown_count(cluster: &Cluster) -> Result<u64> {
    let mut sum = 0;
    for index in 0..cluster.size() {
        let text = Endpoint::plain(&cluster.url(index)).get("/metrics", &[]).await?.text;
        let line = text
            .lines()
            .find_map(|line| line.strip_prefix("saturn_query_frontend_aggregated_selectors_total "))
            .context("the counter")?;
        sum += line.parse::<u64>()?;
    }
    Ok(sum)
}

/// Runs each query, and compares it with an equivalent form that cannot be pushed down. Returns the number of
/// pushdowns.
async fn compare_all_queries(cluster: &Cluster, end_ms: i64) -> Result<u64> {
    let endpoint = cluster.endpoint(0, "demo");
    let before = pushdown_count(cluster).await?;
    let start_ms = end_ms - 540_000;
    for (head, operand) in QUERIES {
        let (query, by_columns) = (format!("{head} ({operand})"), format!("{head} ({operand} or nothing)"));
        for is_range in [false, true] {
            let ask = async |text: &str| match is_range {
                false => endpoint.query(text, end_ms).await,
                true => endpoint.query_range(text, start_ms, end_ms, 15_000).await,
            };
            let (wanted, got) = (ask(&by_columns).await?, ask(&query).await?.complete()?);
            ensure!(!wanted.is_empty(), "{by_columns} has an answer");
            compare(&wanted, &got, SeriesOrder::Matters)
                .with_context(|| format!("{query}, range: {is_range}"))?;
        }
    }
    Ok(pushdown_count(cluster).await? - before)
}

#[tokio::test]
async fn pushdown_matches_evaluation_on_raw_samples() -> Result<()> {
    let end_ms = now_ms() - 1000;
    let mut lone = Cluster::start_with(options(1)).await?;
    let response = lone.endpoint(0, "demo").write(&series(end_ms)).await?;
    ensure!(response.status == 204, "{response:?}");
    let all = 2 * QUERIES.len() as u64;
    ensure!(compare_all_queries(&lone, end_ms).await? == all, "every query was aggregated at the data");
    // Repeat with the samples replayed from the WAL.
    lone.kill9(0)?;
    lone.restart(0).await?;
    ensure!(compare_all_queries(&lone, end_ms).await? == all, "every query was aggregated at the data");
    // A selector that occurs twice is read once.
    let before = pushdown_count(&lone).await?;
    let ratio = lone.endpoint(0, "demo").query("sum(q_total) / count(q_total)", end_ms).await?.complete()?;
    ensure!(ratio.series().len() == 1 && pushdown_count(&lone).await? == before + 1, "{ratio:?}");
    lone.finish().await?;

    // This node misses half of the series, and the last samples of the others.
    let mut cluster = Cluster::start_with(options(3)).await?;
    let (some, rest) = (series(end_ms).split_off(30), series(end_ms));
    let early: Vec<Series> = some
        .iter()
        .map(|series| Series { samples: series.samples[..40].to_vec(), ..series.clone() })
        .collect();
    ensure!(cluster.endpoint(0, "demo").write(&early).await?.status == 204);
    cluster.kill9(0)?;
    let response = cluster.endpoint(1, "demo").write(&rest).await?;
    ensure!(response.status == 204, "{response:?}");
    cluster.restart(0).await?;
    ensure!(compare_all_queries(&cluster, end_ms).await? == all, "every query was aggregated at the data");
    cluster.finish().await
}

/// In a larger cluster, each node has some of the shards.
#[tokio::test]
async fn pushdown_works_across_nodes() -> Result<()> {
    let (cluster, end_ms) = (Cluster::start_with(options(5)).await?, now_ms() - 1000);
    let response = cluster.endpoint(0, "demo").write(&series(end_ms)).await?;
    ensure!(response.status == 204, "{response:?}");
    // The third replica receives each write slightly later.
    tokio::time::sleep(Duration::from_secs(1)).await;
    let (all, aggregated) = (2 * QUERIES.len() as u64, compare_all_queries(&cluster, end_ms).await?);
    ensure!(aggregated == all, "{aggregated} of {all} queries were aggregated at the data");
    cluster.finish().await
}

#[tokio::test]
async fn a_series_counts_once_after_its_tenant_changes_shards() -> Result<()> {
    const SERIES: usize = 30;
    let extra_args = ["--cluster.shards=16", "--shuffle-sharding.tenants=demo=4/4"].map(String::from).into();
    let options = ClusterOptions { zones: 3, extra_args, ..options(6) };
    let (cluster, start_ms) = (Cluster::start_with(options).await?, now_ms() - 3_600_000);
    let write = async |time_ms| {
        let one = |n: usize| Series::new(&[("__name__", "orders"), ("n", &n.to_string())], &[(time_ms, 1.0)]);
        let response = cluster.endpoint(0, "demo").write(&(0..SERIES).map(one).collect::<Vec<_>>()).await?;
        ensure!(response.status == 204, "{response:?}");
        Ok(())
    };
    let check = async |time_ms| {
        // Query one series at a time. With many series, some node would always notice one in two of its own shards.
        for n in 0..SERIES {
            let query = format!("sum(orders{{n=\"{n}\"}})");
            let result = cluster.endpoint(n % 6, "demo").query(&query, time_ms).await?.complete()?;
            ensure!(result.single()? == "1", "{query}: {result:?}");
        }
        Ok(())
    };
    write(start_ms).await?;
    // All samples are older than the changes, as in a backfill.
    for (shards, time_ms) in [(12, start_ms + 1000), (6, start_ms + 2000), (16, start_ms + 3000)] {
        cluster.saturnctl(0, &["tenant", "set", "--tenant", "demo", &format!("shards={shards}")])?;
        write(time_ms).await?;
        check(time_ms).await.with_context(|| format!("{shards} shards"))?;
    }
    let (later_ms, before) = (start_ms + 1_800_000, pushdown_count(&cluster).await?);
    write(later_ms).await?;
    check(later_ms).await?;
    let pushed_down = pushdown_count(&cluster).await? - before;
    ensure!(
        pushed_down == SERIES as u64,
        "pushdown served {pushed_down} queries that read only the new shards"
    );
    cluster.finish().await
}

/// Replicas always differ while samples are being written.
#[tokio::test]
async fn series_count_once_during_concurrent_writes() -> Result<()> {
    const SERIES: usize = 5000;
    let cluster = Cluster::start(3).await?;
    let write = async |series: std::ops::Range<usize>| {
        let one =
            |i: usize| Series::new(&[("__name__", "moving"), ("i", &i.to_string())], &[(now_ms(), 1.0)]);
        let response = cluster.endpoint(0, "demo").write(&series.map(one).collect::<Vec<_>>()).await?;
        ensure!(response.status == 204, "{response:?}");
        Ok(())
    };
    write(0..SERIES).await?;
    let written = async {
        for round in 0..100 {
            let from = round * 500 % SERIES;
            write(from..from + 500).await?;
        }
        Ok(())
    };
    let asked = async {
        for round in 0..60 {
            for query in ["count(moving)", "sum(count_over_time(moving[5m]) > bool 0)"] {
                let result = cluster.endpoint(round % 3, "demo").query(query, now_ms()).await?.complete()?;
                ensure!(result.single()? == SERIES.to_string(), "{query}, question {round}: {result:?}");
            }
        }
        Ok(())
    };
    tokio::try_join!(written, asked)?;
    cluster.finish().await
}
