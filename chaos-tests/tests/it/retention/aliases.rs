//! Tests that a renamed metric has the results of one that was never renamed, in raw and in downsampled days.

use std::time::Duration;

use anyhow::{Result, ensure};
use saturn_chaos_tests::remote_write::Series;
use saturn_chaos_tests::{Cluster, ClusterOptions, SeriesOrder, compare, eventually, now_ms};

use crate::regions::pair::day;

const HOUR_MS: i64 = 3_600_000;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn both_names_have_the_whole_history() -> Result<()> {
    let extra_args = vec!["--web.enable-admin-api".to_owned()];
    let intervals = vec![("maintenance", Duration::from_secs(1))];
    let cluster =
        Cluster::start_with(ClusterOptions { nodes: 1, extra_args, intervals, ..ClusterOptions::default() })
            .await?;
    let ctl = |command: &str| cluster.saturnctl(0, &Vec::from_iter(command.split(' ')));
    ctl("tenant set --all retention=3d")?;
    let [renamed, plain] = ["renamed", "plain"].map(|tenant| cluster.endpoint(0, tenant));

    // The hosts change their name on a downsampled day and on a raw one, and for an hour one has both.
    let samples = Vec::from_iter((day(7)..now_ms()).step_by(60_000).zip((0..).map(|n| f64::from(n + n % 7))));
    for (host, until_ms, from_ms) in [("a", day(5), day(5)), ("b", day(1) + HOUR_MS, day(1))] {
        let series = |name, wanted: &dyn Fn(i64) -> bool| {
            let samples = Vec::from_iter(samples.iter().copied().filter(|(time_ms, _)| wanted(*time_ms)));
            Series::new(&[("__name__", name), ("host", host)], &samples)
        };
        let parts = [series("old_total", &|ms| ms < until_ms), series("new_total", &|ms| ms >= from_ms)];
        renamed.write(&parts).await?.check(204, "")?;
        plain
            .write(&[series("old_total", &|_| true), series("new_total", &|_| true)])
            .await?
            .check(204, "")?;
    }
    eventually("the old days are downsampled", Duration::from_secs(90), async || {
        cluster.flush_and_compact().await?;
        for endpoint in [&renamed, &plain] {
            let kept = endpoint.query("old_total{host='a'}[1d]", day(6)).await?;
            ensure!(kept.series()[0]["values"].as_array().map_or(0, Vec::len) < 1000, "they are raw");
        }
        Ok(Some(()))
    })
    .await?;

    // A cached result from before the alias must not be served.
    let range = async |endpoint: &saturn_chaos_tests::Endpoint, query: &str| {
        endpoint.query_range(query, day(6), day(0), 6 * HOUR_MS).await
    };
    range(&renamed, "sum(count_over_time(old_total[6h]))").await?;
    let file = cluster.dir().join("ingest.yml");
    std::fs::write(&file, "metric_aliases: {old_total: new_total}")?;
    ctl(&format!("tenant ingest --tenant renamed --file {}", file.display()))?;

    for template in [
        "sum(count_over_time(NAME[6h]))",
        "avg_over_time(NAME[12h])",
        "max_over_time(NAME{host='a'}[1d])",
        "increase(NAME[12h])",
        "last_over_time(NAME[6h])",
        "count(NAME)",
        "sum(rate(NAME[5m]))",
    ] {
        for query in ["old_total", "new_total"].map(|name| template.replace("NAME", name)) {
            let (actual, expected) = (range(&renamed, &query).await?, range(&plain, &query).await?);
            ensure!(!expected.is_empty(), "{query}");
            compare(&actual, &expected, SeriesOrder::Any).map_err(|error| error.context(query))?;
        }
    }
    ensure!(ctl("labels host --match old_total --tenant renamed")? == "a\nb\n");
    cluster.finish().await
}
