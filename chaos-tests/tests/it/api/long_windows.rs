//! Tests the cache of long windows: a repeated query uses it, and its result equals that of a full read.

use std::time::Duration;

use anyhow::{Context as _, Result, bail, ensure};
use saturn_chaos_tests::placement::settled;
use saturn_chaos_tests::remote_write::Series;
use saturn_chaos_tests::workload::{DAY_MS, HOUR_MS, MINUTE_MS, TENANTS, Workload, deliver, write_requests};
use saturn_chaos_tests::{
    Cluster, ClusterOptions, Endpoint, LogTolerance, NO_USAGE_SAMPLES, QueryResponse, SeriesOrder, compare,
    eventually, now_ms,
};

use super::cache_consistency::count;

const LIMIT: Duration = Duration::from_secs(120);
const HITS: &str = "saturn_query_frontend_window_cache_hits_total";
const LOOKUPS: &str = "saturn_query_frontend_window_cache_requests_total";
const FALLBACKS: &str = "saturn_query_frontend_scan_fallbacks_total";
const CHECKS_MAX: usize = 10;
const QUERIES: [&str; 9] = [
    "increase(http_requests_total[$window])",
    "sum by (job) (rate(http_requests_total[$window]))",
    "avg_over_time(http_requests_total[$window])",
    "count_over_time(http_requests_total[$window])",
    "max_over_time(http_requests_total[$window] offset 3h)",
    "min_over_time(http_requests_total[$window])",
    "resets(http_requests_total[$window])",
    "changes(http_requests_total[$window])",
    "histogram_count(sum(increase(rpc_duration_seconds[$window])))",
];

async fn check(endpoint: &Endpoint, time_ms: i64) -> Result<()> {
    check_window(endpoint, "2d", time_ms).await
}

async fn check_window(endpoint: &Endpoint, window: &str, time_ms: i64) -> Result<()> {
    let time = (time_ms / 1000).to_string();
    for template in QUERIES {
        let query = &template.replace("$window", window);
        let uncached =
            endpoint.get("/api/v1/query", &[("query", query), ("time", &time), ("nocache", "1")]).await?;
        let expected = QueryResponse::parse(&uncached.text)?;
        ensure!(!expected.is_empty(), "{query}");

        for _ in 0..2 {
            let actual = endpoint.query(query, time_ms).await?;
            compare(&expected, &actual, SeriesOrder::Any).context(template)?;
            ensure!(expected.warnings == actual.warnings, "{query}: {:?}", actual.warnings);
        }
    }
    Ok(())
}

/// Counts the cache lookups of a check. A read that overlaps a change of its shard's record falls back to raw samples,
/// and a deletion changes the records after its response too. So a check with a fallback is repeated.
async fn lookups_of_check(cluster: &Cluster, time_ms: i64) -> Result<f64> {
    for _ in 0..CHECKS_MAX {
        let fallbacks = count(cluster, FALLBACKS).await?;
        let lookups = count(cluster, LOOKUPS).await?;
        check(&cluster.endpoint(0, TENANTS[0]), time_ms).await?;

        if count(cluster, FALLBACKS).await? <= fallbacks {
            return Ok(count(cluster, LOOKUPS).await? - lookups);
        }
    }
    bail!("scans fell back to raw samples in {CHECKS_MAX} consecutive checks")
}

async fn write_without_first_node(cluster: &mut Cluster, series: &[Series]) -> Result<()> {
    cluster.tolerate(LogTolerance::Warnings);
    cluster.kill9(0)?;
    cluster.endpoint(1, TENANTS[0]).write(series).await?.check(204, "")?;
    cluster.restart(0).await
}

#[tokio::test]
async fn long_windows_are_reused_until_their_samples_change() -> Result<()> {
    let extra_args = vec!["--web.enable-admin-api".to_owned()];
    let mut cluster =
        Cluster::start_with(ClusterOptions { nodes: 3, extra_args, ..ClusterOptions::default() }).await?;
    let endpoints = [cluster.endpoint(0, TENANTS[0])];
    let endpoint = &endpoints[0];

    let mut now = now_ms() / DAY_MS * DAY_MS - 12 * HOUR_MS + 7000;
    let workload =
        Workload { seed: 5, scale: 0.007, times: now - 3 * DAY_MS..now + HOUR_MS, history_days: 0 };
    let mut series = workload.series(|name| QUERIES.iter().any(|query| query.contains(name)));
    series.iter_mut().for_each(|series| series.interval_ms = 3 * MINUTE_MS);
    deliver(&endpoints, &write_requests(&series, workload.times.start..now, None)).await?;
    cluster.flush_and_compact().await?;

    for _ in 0..5 {
        deliver(&endpoints, &write_requests(&series, now..now + 9 * MINUTE_MS, None)).await?;
        now += 9 * MINUTE_MS;
        check(endpoint, now).await.context("as time passes")?;
    }
    ensure!(count(&cluster, HITS).await? > 0.0, "the cache was not used");

    let late = |age: i64| [Series::new(&[("__name__", "http_requests_total")], &[(now - age, age as f64)])];
    for age in [MINUTE_MS, 20 * MINUTE_MS, DAY_MS, 2 * DAY_MS - MINUTE_MS] {
        endpoint.write(&late(age)).await?.check(204, "")?;
        check(endpoint, now).await.with_context(|| format!("after a sample that is {age} ms late"))?;
    }

    let healthy = lookups_of_check(&cluster, now).await?;
    write_without_first_node(&mut cluster, &late(40 * MINUTE_MS)).await?;
    check(endpoint, now).await.context("on a replica that missed a recent sample")?;
    ensure!(lookups_of_check(&cluster, now).await? >= healthy, "a shard bypassed the cache");

    let deletion = [("match[]", r#"{code="500"}"#.to_owned()), ("end", ((now - DAY_MS) / 1000).to_string())];
    endpoint.post_form("/api/v1/admin/tsdb/delete_series", &deletion).await?.check(204, "")?;
    check(endpoint, now).await.context("after a deletion")?;
    ensure!(
        lookups_of_check(&cluster, now).await? >= healthy,
        "a shard without checksums bypassed the cache"
    );

    write_without_first_node(&mut cluster, &late(30 * HOUR_MS)).await?;
    check(endpoint, now).await.context("on a replica that missed an old sample")?;
    let samples = endpoint.query(r#"count_over_time(http_requests_total{job=""}[2d])"#, now).await?;
    assert_eq!(samples.single()?, "6");
    cluster.finish().await
}

#[tokio::test]
async fn windows_that_begin_in_downsampled_days_are_reused_before_and_after_a_move() -> Result<()> {
    let extra_args = ["--cluster.shards=2", "--web.enable-admin-api"].map(String::from).into();
    let mut cluster =
        Cluster::start_with(ClusterOptions { nodes: 3, extra_args, ..ClusterOptions::default() }).await?;
    cluster.tolerate(LogTolerance::Warnings);
    let endpoints = [cluster.endpoint(0, TENANTS[0])];
    let endpoint = &endpoints[0];

    // The windows begin amid an interval of the downsampled data, so their results are estimated.
    let now = now_ms() / DAY_MS * DAY_MS - 12 * HOUR_MS + 22 * MINUTE_MS;
    let workload = Workload { seed: 6, scale: 0.007, times: now - 7 * DAY_MS..now, history_days: 0 };
    let mut series = workload.series(|name| QUERIES.iter().any(|query| query.contains(name)));
    series.iter_mut().for_each(|series| series.interval_ms = 5 * MINUTE_MS);
    deliver(&endpoints, &write_requests(&series, workload.times, None)).await?;

    cluster.saturnctl(
        0,
        &["tenant", "set", "--tenant", TENANTS[0], "retention=3d", "retention_30m=30d", "--yes"],
    )?;
    eventually("the first days have only downsampled data", LIMIT, async || {
        cluster.flush_and_compact().await?;
        let response = endpoint.query("increase(http_requests_total[6d])", now).await?;
        Ok(response.warnings.concat().contains("approximate").then_some(()))
    })
    .await?;

    let check_reuse = async |cluster: &Cluster, time_ms: i64| {
        let before = count(cluster, HITS).await?;
        check_window(endpoint, "6d", time_ms).await?;
        ensure!(count(cluster, HITS).await? > before, "the cache was not used");
        Ok(())
    };
    check_reuse(&cluster, now - 9 * MINUTE_MS).await?;
    check_reuse(&cluster, now).await.context("as time passes")?;

    let added = cluster.add("zone-2");
    cluster.restart(added).await?;
    cluster.saturnctl(0, &["ring", "drain", &cluster.nodes()[1].id, "--yes"])?;
    settled(&cluster, 0, &[0, 2, added]).await?;
    let late = Series::new(&[("__name__", "http_requests_total")], &[(now - DAY_MS, 1.0)]);
    endpoint.write(&[late]).await?.check(204, "")?;
    check_reuse(&cluster, now).await.context("after a move")?;
    cluster.finish().await
}

#[tokio::test]
async fn offsets_have_their_own_entries_and_useless_entries_are_rarely_filled() -> Result<()> {
    let extra_args = ["--cluster.shards=1", "--web.enable-admin-api"].map(String::from).into();
    let options = ClusterOptions {
        nodes: 1,
        extra_args,
        intervals: vec![NO_USAGE_SAMPLES],
        ..ClusterOptions::default()
    };
    let cluster = Cluster::start_with(options).await?;
    let endpoint = cluster.endpoint(0, TENANTS[0]);
    let now = now_ms() / DAY_MS * DAY_MS - 12 * HOUR_MS;
    let write = async |age: i64| {
        endpoint
            .write(&[Series::new(&[("__name__", "x")], &[(now - age, 1.0)])])
            .await?
            .check(204, "")
            .map(drop)
    };
    let hits_of = async |queries: usize, expected: i64| {
        let before = count(&cluster, HITS).await?;
        for _ in 0..queries {
            let result =
                endpoint.query("sum_over_time(x[2d]) and sum_over_time(x[2d] offset 1h)", now).await?;
            assert_eq!(result.single()?, expected.to_string());
        }
        count(&cluster, HITS).await.map(|after| after - before)
    };

    write(DAY_MS).await?;
    assert_eq!(hits_of(3, 1).await?, 4.0);

    for late in 1..=3 {
        write(DAY_MS + late * MINUTE_MS).await?;
        assert_eq!(hits_of(1, 1 + late).await?, 0.0);
    }
    assert_eq!(hits_of(2, 4).await?, 0.0);
    assert!(hits_of(16, 4).await? > 0.0);

    let deletion = [("match[]", "x".to_owned()), ("end", ((now - DAY_MS) / 1000 - 1).to_string())];
    endpoint.post_form("/api/v1/admin/tsdb/delete_series", &deletion).await?.check(204, "")?;
    assert_eq!(hits_of(1, 1).await?, 0.0);
    cluster.finish().await
}
