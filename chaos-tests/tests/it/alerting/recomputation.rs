//! Tests that late samples and edits correct recorded series and aggregates.

use std::ops::Range;
use std::time::Duration;

use anyhow::{Result, ensure};
use saturn_chaos_tests::remote_write::Series;
use saturn_chaos_tests::{Cluster, Endpoint, eventually, now_ms};

use super::set_rules;

const LIMIT: Duration = Duration::from_secs(120);
const TENANT: &str = "shop";
const FAST: &str = "interval: 2s, delay: 1s";

/// Writes a sample for each second of a range. Its value is the time in seconds.
async fn write(endpoint: &Endpoint, metric: &str, pod: &str, seconds: Range<i64>) -> Result<()> {
    let samples = Vec::from_iter(seconds.map(|second| (1000 * second, second as f64)));
    endpoint.write(&[Series::new(&[("__name__", metric), ("pod", pod)], &samples)]).await?.check(204, "")
}

async fn expect(endpoint: &Endpoint, query: &str, expected: &str) -> Result<()> {
    eventually(query, LIMIT, async || {
        let result = endpoint.query(query, now_ms()).await?.complete()?;
        ensure!(result.single()? == expected, "{result:?} instead of {expected}");
        Ok(Some(()))
    })
    .await
}

fn set_aggregation(cluster: &Cluster, rules: &str) -> Result<String> {
    let file = cluster.dir().join("ingest.yml");
    std::fs::write(&file, format!("aggregation: [{rules}]"))?;
    cluster.saturnctl(0, &["tenant", "ingest", "--tenant", TENANT, "--file", &file.display().to_string()])
}

#[tokio::test]
async fn late_samples_lower_the_results_of_rules_that_opt_in_and_of_their_readers() -> Result<()> {
    let cluster = Cluster::start(3).await?;
    let endpoint = cluster.endpoint(0, TENANT);
    let start = now_ms() / 1000;
    write(&endpoint, "x", "a", start - 60..start + 300).await?;
    for group in [
        "{name: a, interval: 2s, recompute: true, rules: [{record: share, expr: 1 / count(x)}]}",
        "{name: b, interval: 2s, recompute: true, rules: [{record: percent, expr: 100 * share}]}",
        "{name: c, interval: 2s, rules: [{record: plain, expr: 1 / count(x)}]}",
    ] {
        set_rules(&endpoint, "n", group).await?;
    }
    expect(&endpoint, "count_over_time(percent[1h]) >= bool 3", "1").await?;

    write(&endpoint, "x", "b", start - 60..start + 300).await?;
    for node in 0..cluster.size() {
        expect(&cluster.endpoint(node, TENANT), "max_over_time(percent[1h])", "50").await?;
    }
    expect(&endpoint, "max_over_time(plain[1h])", "1").await?;
    cluster.finish().await
}

#[tokio::test]
async fn a_pattern_counts_the_backlog_with_which_a_metric_begins() -> Result<()> {
    let cluster = Cluster::start(1).await?;
    let endpoint = cluster.endpoint(0, TENANT);
    set_aggregation(
        &cluster,
        &format!("{{match: '{{__name__=~\"http_.+\"}}', by: [job], outputs: [total], {FAST}}}"),
    )?;

    let start = now_ms() / 1000;
    for metric in ["http_a", "http_b"] {
        write(&endpoint, metric, "a", start - 900..start - 599).await?;
    }
    for output in ["http_a:total", "http_b:total"] {
        expect(&endpoint, &format!("increase({output}[1h] anchored)"), "300").await?;
    }
    cluster.finish().await
}

#[tokio::test]
async fn undoing_a_rule_restores_the_series_that_its_input_continues() -> Result<()> {
    let cluster = Cluster::start(1).await?;
    let endpoint = cluster.endpoint(0, TENANT);
    let start = now_ms() / 1000 / 2 * 2;
    let rule = |labels| {
        format!(
            "{{match: x, without: {labels}, outputs: [total], name: x, keep_input: false, retain_input: 1h, {FAST}}}"
        )
    };
    let send = async |seconds: Range<i64>| {
        write(&endpoint, "x", "a", start + seconds.start..start + seconds.end).await?;
        write(&endpoint, "x", "b", start + seconds.start..start + seconds.end).await
    };
    send(-700..-600).await?;

    set_aggregation(&cluster, &rule("[pod]"))?;
    send(-600..-399).await?;
    expect(&endpoint, "increase(x{pod=''}[1h] anchored)", "400").await?;

    set_aggregation(&cluster, &rule("[]"))?;
    expect(&endpoint, "absent_over_time(x{pod=''}[1h])", "1").await?;
    expect(&endpoint, "sum(increase(x[1h] anchored))", "600").await?;
    expect(&endpoint, &format!("sum(count_over_time(x[100s] @ {}))", start - 601), "200").await?;

    set_aggregation(&cluster, "")?;
    send(0..1).await?;
    expect(&endpoint, "sum(increase(x[1h] anchored))", "1400").await?;
    cluster.finish().await
}
