//! Tests deliberately expensive queries. Each is rejected with a clear error or evaluated within its memory
//! limit, and the node survives.

use anyhow::{Context as _, Result, ensure};
use saturn_chaos_tests::remote_write::Series;
use saturn_chaos_tests::{Cluster, Endpoint, now_ms, resident_bytes};
use serde_json::Value;

/// Maximum CPU time of the whole node for one rejected query, including background work.
const CPU_SECONDS_MAX: f64 = 1.0;
/// Maximum memory growth that may be observed during or after all queries. It is far below the gigabyte that
/// the samples of one query may use.
const GROWTH_BYTES_MAX: u64 = 512 << 20;

/// Returns the CPU time that the node has used so far, in seconds.
async fn cpu_seconds(endpoint: &Endpoint) -> Result<f64> {
    let metrics = endpoint.get("/metrics", &[]).await?.text;
    let line = metrics.lines().find_map(|line| line.strip_prefix("process_cpu_seconds_total "));
    Ok(line.context("no CPU seconds")?.parse()?)
}

/// Returns queries that are invalid or exceed a limit.
fn rejected_queries() -> Vec<(&'static str, String)> {
    let regex = |count: usize| (0..count).map(|i| format!("a{i}.*b")).collect::<Vec<_>>().join("|");
    vec![
        ("100,000 nested parentheses", format!("{}1{}", "(".repeat(100_000), ")".repeat(100_000))),
        ("as many as fit", format!("{}1{}", "(".repeat(8_000), ")".repeat(8_000))),
        ("10,000 minuses", format!("{}1", "-".repeat(10_000))),
        ("a query of 1 MiB", format!("up{{a=\"{}\"}}", "x".repeat((1 << 20) - 20))),
        ("a regex of 100,000 alternations", format!("up{{a=~\"{}\"}}", regex(100_000))),
        ("nested repetitions", "up{a=~\"((a{1000}){1000}){1000}\"}".to_owned()),
    ]
}

#[tokio::test]
async fn deliberately_expensive_queries_use_bounded_resources() -> Result<()> {
    let cluster = Cluster::start(1).await?;
    let endpoint = cluster.endpoint(0, "hostile");
    let now = now_ms();
    let up = Series::new(&[("__name__", "up"), ("a", "b")], &[(now - 1000, 1.0)]);
    ensure!(endpoint.write(&[up]).await?.status == 204);
    ensure!(endpoint.query("up", now).await?.single()? == "1");
    let pid = cluster.pid(0)?;
    let before = resident_bytes(pid)?;

    let paths = ["/api/v1/query", "/api/v1/query_range", "/api/v1/query_exemplars", "/api/v1/format_query"];
    for (what, query) in rejected_queries() {
        for path in paths {
            let spent = cpu_seconds(&endpoint).await?;
            let range = [("start", "1".to_owned()), ("end", "2".to_owned()), ("step", "1".to_owned())];
            let form = [&[("query", query.clone())], &range[..]].concat();
            let response = endpoint.post_form(path, &form).await?;
            ensure!(response.status == 400, "{what} at {path}: {} {:.300}", response.status, response.text);
            let envelope: Value = serde_json::from_str(&response.text)?;
            ensure!(envelope["errorType"] == "bad_data", "{what} at {path}: {:.300}", response.text);
            ensure!(
                response.text.len() < 100_000,
                "{what} at {path}: an error of {} bytes",
                response.text.len()
            );
            let spent = cpu_seconds(&endpoint).await? - spent;
            ensure!(spent < CPU_SECONDS_MAX, "{what} at {path}: {spent} s of CPU");
        }
    }
    for (what, query) in [
        ("a subquery of a subquery", "max_over_time(max_over_time(up[1y:1s])[1y:1s])"),
        ("of numbers", "sum_over_time(sum_over_time(vector(1)[1y:1s])[1y:1s])"),
        ("a subquery of 100 years of milliseconds", "count_over_time(up[100y:1ms])"),
    ] {
        let spent = cpu_seconds(&endpoint).await?;
        let response = endpoint.get("/api/v1/query", &[("query", query)]).await?;
        ensure!(response.status == 422 && response.text.contains("too many samples"), "{what}: {response:?}");
        let spent = cpu_seconds(&endpoint).await? - spent;
        ensure!(spent < CPU_SECONDS_MAX, "{what}: {spent} s of CPU");
    }
    // As in Prometheus, asking for more series than exist returns all of them.
    let top = endpoint.query("topk(1e9, up)", now).await?;
    ensure!(top.single()? == "1", "{top:?}");

    let grown = resident_bytes(pid)?.saturating_sub(before);
    ensure!(grown < GROWTH_BYTES_MAX, "the node grew by {grown} bytes");
    ensure!(endpoint.query("up", now).await?.single()? == "1", "it lives");
    cluster.finish().await
}
