//! `node` benchmark: one node with very many series takes steady writes through flushes and compactions, answers a
//! selective query, and restarts after SIGKILL. A run with a tenth of the series gives the baseline for the CPU time.
//!
//! Run it with `make bench NAME=node`. It prints the table for `docs/reference/benchmarks.md`, and fails if a target is
//! missed.

use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, ensure};
use clap::Args;
use saturn_benches::{LoadSource, SCRAPE_INTERVAL_MS, SystemUnderTest, describe_machine};
use saturn_chaos_tests::{Endpoint, now_ms};
use saturn_model::WINDOW_MS;
use tokio::sync::mpsc;
use tokio::task::JoinSet;

use crate::storage::select;

const SERIES_PER_REQUEST: usize = 2000;
const CLIENTS: usize = 8;

#[derive(Debug, Args)]
pub(crate) struct Options {
    /// Number of series.
    #[arg(long, default_value_t = 10_000_000)]
    series: usize,
    /// The node's `--memory.max`.
    #[arg(long, default_value_t = 8192)]
    memory_mib: u64,
    /// Samples per series, 15 s apart.
    #[arg(long, default_value_t = 140, value_parser = clap::value_parser!(u16).range(2..=480))]
    rounds: u16,
    /// Samples per second to send.
    #[arg(long, default_value_t = 1_000_000)]
    rate: u32,
}

/// The node's counters of flushes and compactions.
#[derive(Clone, Copy, Default)]
struct Counters {
    flushes: f64,
    flushed_samples: f64,
    compactions: f64,
}

impl Counters {
    async fn read(endpoint: &Endpoint) -> Result<Self> {
        let text = endpoint.get("/metrics", &[]).await?.text;
        let value = |name: &str| -> Result<f64> {
            let prefix = format!("saturn_storage_{name} ");
            Ok(text.lines().find_map(|line| line.strip_prefix(&prefix)).context(prefix.clone())?.parse()?)
        };
        Ok(Self {
            flushes: value("flush_duration_seconds_count")?,
            flushed_samples: value("flushed_samples_total")?,
            compactions: value("merge_duration_seconds_count")?,
        })
    }
}

/// The measurements of one run.
struct NodeResult {
    samples_per_second: f64,
    cpu_us_per_sample: f64,
    peak_mib: u64,
    counters: Counters,
    samples_per_flush: f64,
    query_ms: f64,
    restart_seconds: f64,
}

#[tokio::main]
pub(crate) async fn execute(options: Options) -> Result<()> {
    println!("{}.\n", describe_machine());
    println!(
        "| Series | Samples/s | CPU µs per sample | Peak memory | Flushes | Samples per series and flush | Compactions | Query | Restart |\n|---|---|---|---|---|---|---|---|---|"
    );
    let baseline = measure(&options, options.series / 10).await?;
    let full = measure(&options, options.series).await?;
    let targets = [
        ("peak memory within the limit", full.peak_mib <= options.memory_mib),
        ("three flushes and a compaction", full.counters.flushes >= 3.0 && full.counters.compactions >= 1.0),
        ("30 samples per series and flush", full.samples_per_flush >= 30.0),
        ("a query in 10 ms", full.query_ms <= 10.0),
        ("a restart in 60 s", full.restart_seconds <= 60.0),
        ("1.5 times the baseline's CPU time", full.cpu_us_per_sample <= 1.5 * baseline.cpu_us_per_sample),
    ];
    let missed: Vec<&str> =
        targets.into_iter().filter(|(_, is_met)| !is_met).map(|(target, _)| target).collect();
    ensure!(missed.is_empty(), "missed targets: {}", missed.join("; "));
    Ok(())
}

async fn measure(options: &Options, series: usize) -> Result<NodeResult> {
    let mut system = SystemUnderTest::saturn_with(&[&format!("--memory.max={}", options.memory_mib)]).await?;
    let endpoint = system.endpoints().pop().context("no endpoint")?;
    // The samples fill the last window that is closed, so that each flush after the first causes a compaction.
    let start_ms = ((now_ms() - WINDOW_MS / 2) / WINDOW_MS - 1) * WINDOW_MS;
    let times = (0..i64::from(options.rounds)).map(move |round| start_ms + round * SCRAPE_INTERVAL_MS);
    let end_ms = times.clone().next_back().context("no rounds")?;
    let (mut source, (sender, mut requests)) = (LoadSource::new(series), mpsc::channel(CLIENTS));
    std::thread::spawn(move || {
        for time_ms in times {
            source.round(time_ms, SERIES_PER_REQUEST).try_for_each(|body| sender.blocking_send(body)).ok()?;
        }
        Some(())
    });
    let (started, cpu_before) = (Instant::now(), system.cpu_seconds()?);
    let (mut writes, mut flushed) = (JoinSet::new(), Counters::default());
    let (mut due, pause) = (Instant::now(), Duration::from_secs(SERIES_PER_REQUEST as u64) / options.rate);
    for round in 1..=options.rounds {
        for _ in 0..series.div_ceil(SERIES_PER_REQUEST) {
            let (body, endpoint) = (requests.recv().await.context("the load ended")?, endpoint.clone());
            // The clients make up for a delay of at most a second.
            due = (due + pause).max(Instant::now().checked_sub(Duration::from_secs(1)).unwrap_or(due));
            tokio::time::sleep_until(due.into()).await;
            if writes.len() >= CLIENTS {
                writes.join_next().await.transpose()?.transpose()?;
            }
            writes.spawn(async move {
                let response = endpoint.write_body(body).await?;
                ensure!(
                    response.status == 204,
                    "a write was refused with {}: {}",
                    response.status,
                    response.text
                );
                Ok(())
            });
        }
        let counters = Counters::read(&endpoint).await?;
        flushed = if counters.flushes > flushed.flushes { counters } else { flushed };
        let (seconds, mib) = (started.elapsed().as_secs(), system.resident_bytes()? >> 20);
        eprintln!(
            "round {round} after {seconds} s: {mib} MiB, {} flushes, {} compactions",
            counters.flushes, counters.compactions
        );
    }
    writes.join_all().await.into_iter().collect::<Result<()>>()?;
    let samples = series as f64 * f64::from(options.rounds);
    let mut result = NodeResult {
        samples_per_second: samples / started.elapsed().as_secs_f64(),
        cpu_us_per_sample: (system.cpu_seconds()? - cpu_before) * 1e6 / samples,
        counters: Counters::read(&endpoint).await?,
        samples_per_flush: flushed.flushed_samples / flushed.flushes.max(1.0) / series as f64,
        query_ms: select(&endpoint, series, end_ms).await?.as_secs_f64() * 1e3,
        peak_mib: system.peak_bytes()? >> 20,
        restart_seconds: system.kill_and_restart().await?.as_secs_f64(),
    };
    result.peak_mib = result.peak_mib.max(system.peak_bytes()? >> 20);
    let stored = endpoint.query("min(count_over_time({instance=\"10.0.0.1:9100\",__name__=\"node_bench_0_cpu_seconds_total\"}[2h]))", end_ms).await?.complete()?;
    ensure!(
        stored.single()? == options.rounds.to_string(),
        "samples are missing after the restart: {stored:?}"
    );
    let NodeResult {
        samples_per_second,
        cpu_us_per_sample,
        peak_mib,
        counters,
        samples_per_flush,
        query_ms,
        restart_seconds,
    } = result;
    println!(
        "| {series} | {samples_per_second:.0} | {cpu_us_per_sample:.2} | {peak_mib} MiB | {} | {samples_per_flush:.0} | {} | {query_ms:.1} ms | {restart_seconds:.0} s |",
        counters.flushes, counters.compactions
    );
    system.stop().await?;
    Ok(result)
}
