//! `years` benchmark: latency of dashboards over 30 days, 90 days and a year, compared with VictoriaMetrics
//! holding the same data.
//!
//! Run it with `make bench NAME=years`. It starts the binaries in `SATURN_BIN_DIR`, which should be release
//! builds, writes a year of samples into each system, and prints the table for `docs/reference/benchmarks.md`.

use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, ensure};
use clap::Parser;
use saturn_benches::{Fleet, PeerKind, SERIES_PER_HOST, SystemUnderTest, describe_machine, median, send_all};
use saturn_chaos_tests::{Endpoint, now_ms};
use serde_json::Value;

const MINUTE: i64 = 60_000;
pub(crate) const HOUR: i64 = 60 * MINUTE;
pub(crate) const DAY: i64 = 24 * HOUR;
/// Days of samples generated and sent per load.
const DAYS_PER_LOAD: i64 = 4;
/// Maximum relative difference between two results. The systems extrapolate rates differently.
pub(crate) const DIFFERENCE_MAX: f64 = 0.02;

#[derive(Debug, Parser)]
pub(crate) struct Options {
    /// Hosts with a hundred series each.
    #[arg(long, default_value_t = 2)]
    hosts: usize,
    /// Days of samples, 15 seconds apart.
    #[arg(long, default_value_t = 365)]
    days: i64,
    /// Runs per panel. The table shows the median.
    #[arg(long, default_value_t = 5)]
    times: usize,
    /// Measure Saturn only.
    #[arg(long)]
    alone: bool,
}

/// Dashboard ranges in days, each with the step that Grafana uses for it, in milliseconds.
const RANGES: [(i64, i64); 3] = [(30, 30 * MINUTE), (90, HOUR), (365, 6 * HOUR)];

/// The panels of a dashboard. `$r` is Grafana's `$__rate_interval`.
pub(crate) const PANELS: [&str; 12] = [
    "sum by (mode) (rate(node_cpu_seconds_total[$r]))",
    "1 - avg by (instance) (rate(node_cpu_seconds_total{mode=\"idle\"}[$r]))",
    "histogram_quantile(0.9, sum by (le) (rate(http_request_duration_seconds_bucket[$r])))",
    "sum by (handler) (rate(http_request_duration_seconds_bucket{le=\"+Inf\"}[5m]))",
    "rate(node_network_receive_bytes_total[$r])",
    "sum(increase(http_request_duration_seconds_bucket{le=\"+Inf\"}[1h]))",
    "node_memory_MemAvailable_bytes / node_memory_MemTotal_bytes",
    "avg_over_time(node_memory_MemAvailable_bytes[$s])",
    "max_over_time(app_metric_1[$s])",
    "avg by (__name__) ({__name__=~\"app_metric_.*\"})",
    "min_over_time(up[$s])",
    "topk(3, sum by (device) (rate(node_network_receive_bytes_total[$r])))",
];

/// For each range and panel: the query latency and the sum of the returned values.
type PanelResults = Vec<Vec<(Duration, f64)>>;

#[tokio::main]
pub(crate) async fn execute(options: Options) -> Result<()> {
    let today = now_ms() / DAY * DAY;
    let mut columns = Vec::new();
    if !options.alone {
        let peer = SystemUnderTest::peer(PeerKind::VictoriaMetrics).await?;
        columns.push(measure(peer, &options, today).await?);
    }
    // The retention must exceed the year of samples that is written.
    let saturn = SystemUnderTest::saturn_with(&["--storage.tsdb.retention.time=forever"]).await?;
    columns.push(measure(saturn, &options, today).await?);
    println!("{}.", describe_machine());
    println!(
        "{} series, {} days of samples, 15 s apart. Milliseconds per panel, warm.\n",
        options.hosts * SERIES_PER_HOST,
        options.days
    );
    let names = columns.iter().flat_map(|(name, _)| RANGES.map(|(days, _)| format!("{name}, {days} d")));
    println!("| | {} |", names.collect::<Vec<_>>().join(" | "));
    println!("|---|{}", "---|".repeat(columns.len() * RANGES.len()));
    for (row, panel) in PANELS.iter().enumerate() {
        let cells = columns.iter().flat_map(|(_, ranges)| ranges.iter().map(|panels| panels[row].0));
        let cells: Vec<String> = cells.map(|took| format!("{:.0}", took.as_secs_f64() * 1000.0)).collect();
        println!("| `{panel}` | {} |", cells.join(" | "));
    }
    let [(_, one), (_, other)] = &columns[..] else { return Ok(()) };
    for (range, (one, other)) in one.iter().zip(other).enumerate() {
        for (panel, (one, other)) in PANELS.iter().zip(one.iter().zip(other)) {
            let (one, other) = (one.1, other.1);
            if (one - other).abs() > DIFFERENCE_MAX * one.abs() {
                println!(
                    "{panel}, {} days: the sums of all values differ: {one} and {other}",
                    RANGES[range].0
                );
            }
        }
    }
    Ok(())
}

/// Fills a system with the days before `today`, restarts it, and waits for its compactions.
pub(crate) async fn fill(system: &mut SystemUnderTest, options: &Options, today: i64) -> Result<()> {
    let (name, fleet) = (system.name(), Fleet::new(options.hosts));
    let started = Instant::now();
    for first in (0..options.days).step_by(usize::try_from(DAYS_PER_LOAD)?) {
        let days = first..options.days.min(first + DAYS_PER_LOAD);
        let load = Arc::new(fleet.backfill_load(days, today - options.days * DAY));
        send_all(&load, &system.endpoints(), 4).await.with_context(|| name.clone())?;
    }
    eprintln!("{name}: written in {:.0} s", started.elapsed().as_secs_f64());
    system.restart_without_loss().await.with_context(|| name.clone())?;
    wait_until_idle(system).await?;
    eprintln!("{name}: idle after {:.0} s", started.elapsed().as_secs_f64());
    Ok(())
}

/// Fills a system with data, and queries all panels over all ranges.
async fn measure(
    mut system: SystemUnderTest,
    options: &Options,
    today: i64,
) -> Result<(String, PanelResults)> {
    let name = system.name();
    fill(&mut system, options, today).await?;
    let mut results = Vec::new();
    for (days, step_ms) in RANGES {
        let range = (today - days.min(options.days) * DAY, today, step_ms);
        let mut panels = Vec::new();
        for panel in PANELS {
            let outcome = run_query(&system.endpoints()[0], panel, range, options.times).await;
            panels.push(outcome.with_context(|| format!("{name}: {panel}"))?);
        }
        results.push(panels);
    }
    system.stop().await?;
    Ok((name, results))
}

/// Waits until a system has finished compacting the new data, for at most half an hour.
async fn wait_until_idle(system: &SystemUnderTest) -> Result<()> {
    let mut idle_polls = 0;
    for _ in 0..360 {
        let before = system.cpu_seconds()?;
        tokio::time::sleep(Duration::from_secs(5)).await;
        idle_polls = if system.cpu_seconds()? - before < 0.5 { idle_polls + 1 } else { 0 };
        // Maintenance runs once a minute.
        if idle_polls > 13 {
            break;
        }
    }
    Ok(())
}

/// Runs a panel query repeatedly. Returns the median latency and the sum of the result's values.
pub(crate) async fn run_query(
    endpoint: &Endpoint,
    panel: &str,
    (start, end, step): (i64, i64, i64),
    times: usize,
) -> Result<(Duration, f64)> {
    let seconds = |ms: i64| (ms / 1000).to_string();
    let query =
        panel.replace("$r", &format!("{}s", step / 1000 + 15)).replace("$s", &format!("{}s", step / 1000));
    let parameters = [
        ("query", &*query),
        ("start", &*seconds(start)),
        ("end", &*seconds(end)),
        ("step", &*seconds(step)),
        ("nocache", "1"),
    ];
    let (mut took, mut sum) = (Vec::new(), 0.0);
    for _ in 0..=times {
        let started = Instant::now();
        let response = endpoint.get("/api/v1/query_range", &parameters).await?;
        took.push(started.elapsed().as_secs_f64());
        ensure!(response.status == 200, "{}: {}", response.status, response.text);
        let body: Value = serde_json::from_str(&response.text)?;
        let series = body["data"]["result"].as_array().context("no series")?;
        let values = series.iter().flat_map(|series| series["values"].as_array().into_iter().flatten());
        sum = values
            .filter_map(|value| value[1].as_str()?.parse::<f64>().ok())
            .filter(|value| value.is_finite())
            .sum();
    }
    // The first run only warms the caches.
    Ok((Duration::from_secs_f64(median(took.split_off(1))), sum))
}
