//! `queries` benchmark: latency and CPU time of dashboard queries and of label and series listings, for one
//! and three Saturn nodes and for peers with the same data.
//!
//! Run it with `make bench-queries`. It starts the binaries in `SATURN_BIN_DIR`, which should be release
//! builds, and prints the table for `docs/reference/benchmarks.md`.

use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, ensure};
use clap::Args;
use saturn_benches::{
    Fleet, PeerSystem, SCRAPE_INTERVAL_MS, SERIES_PER_HOST, SystemUnderTest, describe_machine, median,
    send_all,
};
use saturn_chaos_tests::{Endpoint, now_ms};
use serde_json::Value;

/// Number of samples generated and sent per load.
const SAMPLES_PER_LOAD: usize = 4_000_000;
/// Number of steps of a range query, as in a small panel.
const STEPS: i64 = 120;
/// How long VictoriaMetrics keeps new samples only in memory.
const FLUSH_WAIT: Duration = Duration::from_secs(10);
/// Maximum relative difference between the item counts of the results.
const DIFFERENCE_MAX: f64 = 0.02;

#[derive(Debug, Args)]
pub(crate) struct Options {
    /// Hosts with a hundred series each.
    #[arg(long, default_value_t = 1000)]
    hosts: usize,
    /// Hours of samples, 15 seconds apart. Queries cover the whole range.
    #[arg(long, default_value_t = 1)]
    hours: usize,
    /// Runs per query. The table shows the median.
    #[arg(long, default_value_t = 11)]
    times: usize,
    /// Sizes of the clusters to measure.
    #[arg(long, value_delimiter = ',', num_args = 0.., default_values_t = [1, 3])]
    nodes: Vec<u8>,
    /// Query before the replicas have compared their data.
    #[arg(long)]
    uncompared: bool,
    /// Peers to measure with the same data.
    #[arg(long, value_enum, num_args = 0.., default_values_t = [PeerSystem::VictoriaMetrics])]
    peer: Vec<PeerSystem>,
}

/// A benchmarked query.
#[derive(Clone, Copy)]
pub(crate) enum BenchQuery {
    /// Range query over the whole time range. `$w` stands for the window that Grafana uses for
    /// `$__rate_interval`.
    Range(&'static str),
    /// Instant query at the end of the time range.
    Instant(&'static str),
    /// Listing request: the path, and its parameters other than the time range.
    List(&'static str, &'static [(&'static str, &'static str)]),
}

pub(crate) const QUERIES: [(&str, BenchQuery); 10] = [
    ("`sum by (mode) (rate(cpu))`", BenchQuery::Range("sum by (mode) (rate(node_cpu_seconds_total[$w]))")),
    (
        "`histogram_quantile`",
        BenchQuery::Range(
            "histogram_quantile(0.9, sum by (le) (rate(http_request_duration_seconds_bucket[$w])))",
        ),
    ),
    (
        "double group-by, 10 metrics of all hosts",
        BenchQuery::Range("avg by (__name__, instance) ({__name__=~\"app_metric_.*\"})"),
    ),
    (
        "memory ratio join",
        BenchQuery::Instant("node_memory_MemAvailable_bytes / on (instance) node_memory_MemTotal_bytes"),
    ),
    ("`up == 0`", BenchQuery::Instant("up == 0")),
    ("one series", BenchQuery::Range("up{instance=\"10.0.0.3:9100\"}")),
    ("label values of `instance`", BenchQuery::List("/api/v1/label/instance/values", &[])),
    ("metric names", BenchQuery::List("/api/v1/label/__name__/values", &[])),
    ("label names", BenchQuery::List("/api/v1/labels", &[])),
    (
        "series by regex",
        BenchQuery::List(
            "/api/v1/series",
            &[("match[]", "node_cpu_seconds_total{instance=~\"10.0.0.1.*\",mode=\"idle\"}")],
        ),
    ),
];

/// Time range of the samples.
#[derive(Clone, Copy)]
pub(crate) struct TimeRange {
    pub(crate) start_ms: i64,
    pub(crate) end_ms: i64,
}

/// Measurements of one query.
struct QueryMeasurement {
    cold: Duration,
    warm: Duration,
    cpu_seconds: f64,
    items: usize,
}

#[tokio::main]
pub(crate) async fn execute(options: Options) -> Result<()> {
    let fleet = Fleet::new(options.hosts);
    let mut columns = Vec::new();
    for peer in &options.peer {
        columns.push(measure(peer.start().await?, &fleet, &options).await?);
    }
    for nodes in &options.nodes {
        columns.push(measure(SystemUnderTest::saturn(usize::from(*nodes)).await?, &fleet, &options).await?);
    }
    println!("{}.", describe_machine());
    println!("{} series, {} h of samples.\n", options.hosts * SERIES_PER_HOST, options.hours);
    println!("| | {} |", columns.iter().map(|(name, _)| name.as_str()).collect::<Vec<_>>().join(" | "));
    println!("|---|{}", "---|".repeat(columns.len()));
    for (row, (what, _)) in QUERIES.iter().enumerate() {
        let ms = |time: Duration| time.as_secs_f64() * 1000.0;
        let cells = columns.iter().map(|(_, measurements)| {
            let QueryMeasurement { cold, warm, cpu_seconds, .. } = &measurements[row];
            format!("{:.1} ({:.1} CPU, {:.0} cold)", ms(*warm), cpu_seconds * 1000.0, ms(*cold))
        });
        println!("| {what} | {} |", cells.collect::<Vec<_>>().join(" | "));
    }
    compare(&columns)
}

/// Fills a system with data, restarts it, and measures all queries.
async fn measure(
    mut system: SystemUnderTest,
    fleet: &Fleet,
    options: &Options,
) -> Result<(String, Vec<QueryMeasurement>)> {
    let name = system.name();
    eprintln!("measuring {name}");
    let rounds = options.hours * 3_600_000 / usize::try_from(SCRAPE_INTERVAL_MS)?;
    let start_ms = now_ms() - i64::try_from(rounds)? * SCRAPE_INTERVAL_MS;
    let per_load = (SAMPLES_PER_LOAD / (options.hosts * SERIES_PER_HOST)).max(1);
    for first in (0..rounds).step_by(per_load) {
        let load = Arc::new(fleet.load(first..rounds.min(first + per_load), start_ms));
        send_all(&load, &system.endpoints(), 4).await.with_context(|| name.clone())?;
    }
    let range = TimeRange { start_ms, end_ms: start_ms + i64::try_from(rounds)? * SCRAPE_INTERVAL_MS };
    tokio::time::sleep(FLUSH_WAIT).await;
    system.kill_and_restart().await.with_context(|| name.clone())?;
    let mut cold = Vec::new();
    for (what, bench_query) in QUERIES {
        let outcome = run_query(&system.query_endpoints()[0], bench_query, range, 0).await;
        cold.push(outcome.with_context(|| format!("{name}: {what}"))?.0);
    }
    if !options.uncompared {
        system.compare_replicas()?;
    }
    wait_until_idle(&system).await?;
    let mut measurements = Vec::new();
    for ((what, bench_query), cold) in QUERIES.into_iter().zip(cold) {
        let outcome = run_query_repeatedly(&system, bench_query, range, options.times).await;
        measurements.push(QueryMeasurement { cold, ..outcome.with_context(|| format!("{name}: {what}"))? });
    }
    system.stop().await?;
    Ok((name, measurements))
}

/// Waits until a system has finished its background work after startup.
pub(crate) async fn wait_until_idle(system: &SystemUnderTest) -> Result<()> {
    for _ in 0..60 {
        let before = system.cpu_seconds()?;
        tokio::time::sleep(Duration::from_secs(1)).await;
        if system.cpu_seconds()? - before < 0.1 {
            break;
        }
    }
    Ok(())
}

/// Runs a query repeatedly. Each run uses a different end time and bypasses the results cache (with
/// `nocache`, which VictoriaMetrics also supports).
async fn run_query_repeatedly(
    system: &SystemUnderTest,
    bench_query: BenchQuery,
    range: TimeRange,
    times: usize,
) -> Result<QueryMeasurement> {
    let endpoints = system.query_endpoints();
    let (mut took, mut items) = (Vec::new(), 0);
    let before = system.cpu_seconds()?;
    for time in 1..=times {
        let (one, count) = run_query(&endpoints[time % endpoints.len()], bench_query, range, time).await?;
        took.push(one.as_secs_f64());
        items = count;
    }
    let cpu_seconds = (system.cpu_seconds()? - before) / times as f64;
    Ok(QueryMeasurement {
        cold: Duration::ZERO,
        warm: Duration::from_secs_f64(median(took)),
        cpu_seconds,
        items,
    })
}

/// Runs a query once. Returns its latency and the number of items in the result.
pub(crate) async fn run_query(
    endpoint: &Endpoint,
    bench_query: BenchQuery,
    range: TimeRange,
    time: usize,
) -> Result<(Duration, usize)> {
    let seconds = |ms: i64| (ms as f64 / 1000.0).to_string();
    let end_ms = range.end_ms - i64::try_from(time)? * 1000;
    let (start, end) = (seconds(range.start_ms), seconds(end_ms));
    let step = (range.end_ms - range.start_ms) / STEPS / 1000;
    let (step, window) = (step.to_string(), format!("{}s", (step + SCRAPE_INTERVAL_MS / 1000).max(60)));
    let (path, mut parameters, query);
    match bench_query {
        BenchQuery::Range(text) => {
            query = text.replace("$w", &window);
            let fixed = vec![("query", &*query), ("step", &*step), ("nocache", "1")];
            (path, parameters) = ("/api/v1/query_range", fixed);
        }
        BenchQuery::Instant(text) => {
            (path, parameters) = ("/api/v1/query", vec![("query", text), ("time", &*end)])
        }
        BenchQuery::List(list, more) => (path, parameters) = (list, more.to_vec()),
    }
    if !matches!(bench_query, BenchQuery::Instant(_)) {
        parameters.extend([("start", &*start), ("end", &*end)]);
    }
    let started = Instant::now();
    let response = endpoint.get(path, &parameters).await?;
    let took = started.elapsed();
    ensure!(response.status == 200, "{}: {}", response.status, response.text);
    let body: Value = serde_json::from_str(&response.text)?;
    let data = &body["data"];
    let items = data["result"].as_array().or_else(|| data.as_array()).context("no list")?;
    Ok((took, items.len()))
}

/// Checks that all systems returned about the same number of items.
fn compare(columns: &[(String, Vec<QueryMeasurement>)]) -> Result<()> {
    for (row, (what, _)) in QUERIES.iter().enumerate() {
        let items: Vec<f64> =
            columns.iter().map(|(_, measurements)| measurements[row].items as f64).collect();
        let is_near = |count: &f64| *count > 0.0 && (count - items[0]).abs() <= items[0] * DIFFERENCE_MAX;
        ensure!(items.iter().all(is_near), "{what}: the results have {items:?} items");
    }
    Ok(())
}
