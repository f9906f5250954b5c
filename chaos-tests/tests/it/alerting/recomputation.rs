//! Tests that late samples and edits correct recorded series and aggregates.

use std::ops::Range;
use std::time::Duration;

use anyhow::{Result, ensure};
use saturn_chaos_tests::remote_write::{NativeHistogram, Series, compress, put_histograms};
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
        // Some queries get a warning about removed input.
        let result = endpoint.query(query, now_ms()).await?;
        ensure!(result.single()? == expected, "{result:?} instead of {expected}");
        Ok(Some(()))
    })
    .await
}

fn set_aggregation(cluster: &Cluster, rules: &str) -> Result<String> {
    let file = cluster.dir().join("ingest.yml");
    std::fs::write(&file, format!("aggregation: [{rules}]"))?;
    cluster.saturnctl(
        0,
        &["tenant", "ingest", "--yes", "--tenant", TENANT, "--file", &file.display().to_string()],
    )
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

    // The samples from before the rule outlast another round.
    set_aggregation(&cluster, &rule("[pod]"))?;
    expect(&endpoint, "increase(x{pod=''}[1h] anchored)", "400").await?;
    expect(&endpoint, "sum(increase(x{pod!=''}[1h] anchored))", "198").await?;
    set_aggregation(&cluster, &rule("[]"))?;
    expect(&endpoint, "absent_over_time(x{pod=''}[1h])", "1").await?;
    expect(&endpoint, "sum(increase(x[1h] anchored))", "600").await?;

    set_aggregation(&cluster, "")?;
    send(0..1).await?;
    expect(&endpoint, "sum(increase(x[1h] anchored))", "1400").await?;
    cluster.finish().await
}

fn retaining(selector: &str, interval: &str) -> String {
    format!(
        "{{match: '{selector}', by: [], outputs: [total], name: x, keep_input: false, retain_input: 1h, \
         interval: {interval}, delay: 1s}}"
    )
}

#[tokio::test]
async fn late_samples_count_after_an_edit_of_the_selector() -> Result<()> {
    let cluster = Cluster::start(1).await?;
    let endpoint = cluster.endpoint(0, TENANT);
    let start = now_ms() / 1000;
    let total = "increase(x{pod=''}[1h] anchored)";
    set_aggregation(&cluster, &retaining("x{pod=~\"a|b\"}", "2s"))?;
    write(&endpoint, "x", "a", start - 200..start - 99).await?;
    expect(&endpoint, total, "100").await?;

    set_aggregation(&cluster, &retaining("x{pod=~\"b|c\"}", "2s"))?;
    write(&endpoint, "x", "b", start - 200..start - 189).await?;
    write(&endpoint, "x", "c", start - 150..start - 148).await?;
    expect(&endpoint, total, "111").await?;
    cluster.finish().await
}

#[tokio::test]
async fn an_slo_counts_events_once_after_the_interval_of_its_aggregate_has_changed() -> Result<()> {
    let cluster = Cluster::start(1).await?;
    let endpoint = cluster.endpoint(0, TENANT);
    let start = now_ms() / 1000;
    set_aggregation(&cluster, &retaining("x", "10s"))?;
    write(&endpoint, "x", "a", start - 900..start - 299).await?;

    let file = cluster.dir().join("slos.yml");
    let rate = "sum(rate(x[{{.window}}]))";
    let slo = format!(
        "{{name: s, objective: 99, period: 1h, interval: 10s, sli: {{events: {{error_query: '0 * {rate}', total_query: '{rate}'}}}}}}"
    );
    std::fs::write(&file, format!("{{version: prometheus/v1, service: web, slos: [{slo}]}}"))?;
    cluster.saturnctl(0, &["slo", "load", &file.display().to_string(), "--tenant", TENANT])?;
    let events = "round(10 * sum(sum_over_time(slo:sli_events:rate[1h])))";
    expect(&endpoint, events, "600").await?;

    set_aggregation(&cluster, &retaining("x", "1m"))?;
    write(&endpoint, "x", "b", start - 900..start - 898).await?;
    expect(&endpoint, events, "601").await?;
    cluster.finish().await
}

#[tokio::test]
async fn an_import_is_aggregated_for_as_long_as_input_is_retained() -> Result<()> {
    let cluster = Cluster::start(1).await?;
    let endpoint = cluster.endpoint(0, TENANT);
    let start = now_ms() / 1000;
    set_aggregation(&cluster, &retaining("x", "2s"))?;
    let import = |ages: [i64; 2]| {
        let file = cluster.dir().join("samples.txt");
        let lines = ages.map(|age| format!("x{{pod=\"a\"}} {0} {0}\n", start - age));
        std::fs::write(&file, lines.concat() + "# EOF\n")?;
        cluster.saturnctl(0, &["import", "openmetrics", &file.display().to_string(), "--tenant", TENANT])
    };

    import([1500, 1440])?;
    expect(&endpoint, "sum(increase(x[1h] anchored))", "60").await?;

    let error = format!("{:#}", import([7260, 7200]).expect_err("the samples are too old"));
    ensure!(error.contains("err-saturn-aggregation-too-old"), "{error}");
    cluster.finish().await
}

#[tokio::test]
async fn samples_that_no_output_can_use_are_stored() -> Result<()> {
    let cluster = Cluster::start(1).await?;
    let endpoint = cluster.endpoint(0, TENANT);
    set_aggregation(
        &cluster,
        "{match: '{__name__=~\"dropped|other\"}', by: [], outputs: [total], keep_input: false},
         {match: retained, by: [], outputs: [total, max], keep_input: false, retain_input: 1h},
         {match: float, by: [], outputs: [histogram], keep_input: false}",
    )?;

    let timestamp_ms = now_ms();
    let histogram = [NativeHistogram { timestamp_ms, buckets: vec![1.0], ..NativeHistogram::default() }];
    let mut request = Vec::new();
    put_histograms(&mut request, &[("__name__", "dropped"), ("pod", "a")], &[], &histogram);
    put_histograms(&mut request, &[("__name__", "retained"), ("pod", "a")], &[], &histogram);
    put_histograms(&mut request, &[("__name__", "float"), ("pod", "a")], &[(timestamp_ms, 1.0)], &[]);
    put_histograms(&mut request, &[("__name__", "other"), ("pod", "b")], &[(timestamp_ms, 1.0)], &[]);
    endpoint.write_body(compress(&request)).await?.check(204, "")?;

    expect(&endpoint, "count({__name__=~'dropped|retained|float|other'})", "3").await?;
    expect(&endpoint, "absent(other)", "1").await?;
    cluster.finish().await
}
