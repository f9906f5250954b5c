//! `storage` benchmarks: CPU, disk and memory cost of samples, compared with peers that receive the same
//! requests in the same run.
//!
//! Run them with `make bench NAME=storage`. `record` saves real data to a file; `disk` measures the disk usage of
//! data sets; `million` uses a million series; `engine` runs the storage engine in this process, and
//! `backfill` does so with old samples. The output is the tables for `docs/reference/benchmarks.md`.
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use clap::{Args, Subcommand};
use saturn_benches::{
    DownsamplingResult, Fleet, Load, LoadOptions, PeerSystem, SERIES_PER_HOST, ScanResult, SystemUnderTest,
    check_count, describe_machine, measure_backfill, measure_downsampling, measure_engine, measure_scan,
    measure_tier_sizes, record, send_all,
};
use saturn_chaos_tests::{Endpoint, now_ms};
use saturn_model::Tier;

/// Scrape rounds per day, at one sample every 15 s.
const ROUNDS_PER_DAY: usize = 5760;

/// Number of selectors that are queried, each for a different host.
const SELECTORS: usize = 21;

const SINGLE_NODE_PEERS: [PeerSystem; 2] = [PeerSystem::VictoriaMetrics, PeerSystem::Prometheus];

#[derive(Debug, Args)]
pub(crate) struct Options {
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// Records what Prometheus sends while it scrapes a node_exporter, itself and three Saturn nodes.
    Record {
        /// The file to write.
        file: PathBuf,
        /// How long to record.
        #[arg(long, default_value_t = 60)]
        minutes: u64,
        /// Time between two scrapes.
        #[arg(long, default_value_t = 5)]
        interval_seconds: u64,
    },
    /// Bytes per sample on disk, of Saturn and the peers.
    Disk {
        /// A recording; without it, a day of generated series.
        #[arg(long)]
        recording: Option<PathBuf>,
        /// Series to generate.
        #[arg(long, default_value_t = 2000)]
        series: usize,
    },
    /// Backfill alongside live samples: CPU per sample and memory.
    Backfill {
        /// Series to generate.
        #[arg(long, default_value_t = 300)]
        series: usize,
        /// Days of old samples.
        #[arg(long, default_value_t = 10)]
        days: usize,
    },
    /// The engine alone: CPU and bytes per sample.
    Engine {
        /// A recording; without it, a day of generated series.
        #[arg(long)]
        recording: Option<PathBuf>,
        /// Series to generate.
        #[arg(long, default_value_t = 2000)]
        series: usize,
    },
    /// The engine alone: CPU time of reads.
    Scan,
    /// The engine alone: the speedup from downsampling on dashboards of a month.
    Kept {
        /// Hosts with a hundred series each.
        #[arg(long, default_value_t = 10)]
        hosts: usize,
    },
    /// The engine alone: the size of each downsampling tier.
    Tiers {
        /// Hosts with a hundred series each.
        #[arg(long, default_value_t = 4)]
        hosts: usize,
    },
    /// Many series: CPU, memory, selectors, and the start after SIGKILL, of Saturn and the peers.
    Million {
        /// Number of series.
        #[arg(long, default_value_t = 1_000_000)]
        series: usize,
        /// Samples per series, 15 s apart.
        #[arg(long, default_value_t = 40)]
        rounds: usize,
        /// Peers to measure under the same load.
        #[arg(long, value_enum, num_args = 0.., default_values_t = SINGLE_NODE_PEERS)]
        peer: Vec<PeerSystem>,
    },
}

#[tokio::main]
pub(crate) async fn execute(options: Options) -> Result<()> {
    match options.command {
        Command::Record { file, minutes, interval_seconds } => {
            record(&file, Duration::from_secs(60 * minutes), Duration::from_secs(interval_seconds)).await
        }
        Command::Disk { recording, series } => disk(load(recording.as_deref(), series)?).await,
        Command::Engine { recording, series } => engine(&load(recording.as_deref(), series)?).await,
        Command::Backfill { series, days } => backfill(series, days).await,
        Command::Scan => scan().await,
        Command::Kept { hosts } => downsampling(hosts).await,
        Command::Tiers { hosts } => tier_sizes(hosts).await,
        Command::Million { series, rounds, peer } => million(series, rounds, &peer).await,
    }
}

/// Loads the recording, or generates a day of series that ends now.
fn load(recording: Option<&Path>, series: usize) -> Result<Load> {
    let load = match recording {
        Some(path) => Load::recorded(path)?,
        None => Load::encode(&LoadOptions {
            series,
            rounds: ROUNDS_PER_DAY,
            series_per_request: 2000,
            end_ms: now_ms(),
        }),
    };
    eprintln!(
        "{} samples in {} requests over {:.1} h, {} MiB compressed",
        load.samples,
        load.requests.len(),
        load.span_ms as f64 / 3.6e6,
        load.bytes() >> 20
    );
    Ok(load)
}

/// Starts the system with the given index: Saturn first, then the peers. Returns `None` after the last one.
async fn start_system(number: usize, peers: &[PeerSystem]) -> Result<Option<SystemUnderTest>> {
    match number.checked_sub(1).map(|index| peers.get(index)) {
        None => SystemUnderTest::saturn(1).await.map(Some),
        Some(Some(peer)) => peer.start().await.map(Some),
        Some(None) => Ok(None),
    }
}

async fn disk(load: Load) -> Result<()> {
    let load = Arc::new(load);
    println!("{}.\n", describe_machine());
    println!("| what | CPU µs per sample | bytes/sample, flushed | compacted |\n|---|---|---|---|");
    let mut number = 0;
    while let Some(system) = start_system(number, &SINGLE_NODE_PEERS).await? {
        number += 1;
        let (name, copies) = (system.name(), system.copies());
        let before = system.cpu_seconds()?;
        // A single client, so that the samples of each series arrive in timestamp order.
        send_all(&load, &system.endpoints(), 1).await.with_context(|| name.clone())?;
        let cpu_seconds = system.cpu_seconds()? - before;
        // VictoriaMetrics does not count NaN samples, such as quantiles without observations.
        if matches!(system, SystemUnderTest::Saturn(_)) {
            check_count(&system, &load).await.with_context(|| name.clone())?;
        }
        let (flushed, compacted) = system.measure_disk_usage().await.with_context(|| name.clone())?;
        let per_sample = |bytes: u64| format!("{:.3}", bytes as f64 / (load.samples * copies) as f64);
        println!(
            "| {name} | {:.2} | {} | {} |",
            cpu_seconds * 1e6 / load.samples as f64,
            per_sample(flushed),
            compacted.map_or_else(|| "-".to_owned(), per_sample),
        );
    }
    Ok(())
}

async fn engine(load: &Load) -> Result<()> {
    let dir = tempfile::tempdir()?;
    let result = measure_engine(load, dir.path()).await?;
    let samples = result.samples as f64;
    let nanoseconds = |cpu_seconds: f64| cpu_seconds * 1e9 / samples;
    println!("{}.\n", describe_machine());
    println!("| engine alone | per sample |\n|---|---|");
    println!(
        "| decode, hash, append, log, durable | {:.0} ns of CPU |",
        nanoseconds(result.append_cpu_seconds)
    );
    println!("| flush every 30 minutes | {:.0} ns |", nanoseconds(result.flush_cpu_seconds));
    println!("| compaction | {:.0} ns |", nanoseconds(result.compaction_cpu_seconds));
    println!("| total bytes written | {:.2} bytes |", result.written_bytes as f64 / samples);
    println!("| data directory, flushed | {:.3} bytes |", result.flushed_bytes as f64 / samples);
    println!("| data directory, compacted | {:.3} bytes |", result.compacted_bytes as f64 / samples);
    println!(
        "| of which samples, with keys and timestamps | {:.3} bytes |",
        result.compacted_data_bytes as f64 / samples
    );
    let raw = result.compacted_data_bytes - result.downsampled_bytes.0 - result.downsampled_bytes.1;
    let downsampled = [("30m", result.downsampled_bytes.0), ("6h", result.downsampled_bytes.1)];
    for (name, bytes) in downsampled {
        let share = 100.0 * bytes as f64 / raw as f64;
        println!(
            "| of which the {name} downsampling tier | {:.3} bytes, {share:.1} % of the raw samples |",
            bytes as f64 / samples
        );
    }
    println!("| of which the index | {:.3} bytes |", result.compacted_index_bytes as f64 / samples);
    Ok(())
}

async fn backfill(series: usize, days: usize) -> Result<()> {
    let now = now_ms();
    let load =
        |rounds, end_ms| Load::encode(&LoadOptions { series, rounds, series_per_request: series, end_ms });
    let (live, old) = (load(ROUNDS_PER_DAY / 24, now), load(ROUNDS_PER_DAY * days, now - 60 * 86_400_000));
    let dir = tempfile::tempdir()?;
    let result = measure_backfill(&live, &old, dir.path()).await?;
    println!("\n{series} series, {days} days that ended 60 days ago, {} samples\n", old.samples);
    println!("| | ns CPU per sample | bytes in memory at most |\n|---|---|---|");
    let methods = [
        ("appended, nothing else in memory", result.into_empty),
        ("appended, an hour of newer samples of the same series in memory", result.beside_live),
        ("copied from another replica", result.by_import),
    ];
    for (name, cost) in methods {
        let ns = cost.cpu_seconds * 1e9 / cost.samples as f64;
        println!("| {name} | {ns:.0} | {} |", cost.head_bytes_max);
    }
    Ok(())
}

async fn scan() -> Result<()> {
    let dir = tempfile::tempdir()?;
    println!("{}.\n", describe_machine());
    println!("10,000 of 20,000 series are selected; CPU time of one thread.\n");
    println!(
        "| samples are | all as columns, M samples/s | `rate` of 1 h, one step, ms | `rate` of 5 m, 60 steps, ms |\n|---|---|---|---|"
    );
    for result in measure_scan(dir.path()).await? {
        let ScanResult { state, samples_per_second, one_step, sixty_steps } = result;
        let ms = |seconds: f64| format!("{:.1}", seconds * 1e3);
        println!("| {state} | {:.0} | {} | {} |", samples_per_second / 1e6, ms(one_step), ms(sixty_steps));
    }
    Ok(())
}

async fn downsampling(hosts: usize) -> Result<()> {
    let dir = tempfile::tempdir()?;
    let result = measure_downsampling(hosts, dir.path()).await?;
    println!("{}.\n", describe_machine());
    println!(
        "{} series, 30 days of samples, 15 s apart. CPU time of one thread; steps of half an hour.\n",
        hosts * SERIES_PER_HOST
    );
    println!("| query | downsampled, ms | raw, ms | | share of samples read |\n|---|---|---|---|---|");
    let (mut downsampled_ms, mut raw_ms) = (0.0, 0.0);
    for DownsamplingResult { query, downsampled, raw } in result {
        let (downsampled_query_ms, raw_query_ms) = (downsampled.cpu_seconds * 1e3, raw.cpu_seconds * 1e3);
        (downsampled_ms, raw_ms) = (downsampled_ms + downsampled_query_ms, raw_ms + raw_query_ms);
        let share = raw.samples as f64 / downsampled.samples as f64;
        println!(
            "| `{query}` | {downsampled_query_ms:.0} | {raw_query_ms:.0} | {:.0} x less | 1/{share:.0} |",
            raw_query_ms / downsampled_query_ms
        );
    }
    println!("| all | {downsampled_ms:.0} | {raw_ms:.0} | {:.0} x less | |", raw_ms / downsampled_ms);
    Ok(())
}

async fn tier_sizes(hosts: usize) -> Result<()> {
    let fleet = Fleet::new(hosts);
    println!("Bytes per series and day, of {} series.\n", hosts * SERIES_PER_HOST);
    println!("| Interval | Sketches | Raw | {} |", Tier::finest_first().map(Tier::name).join(" | "));
    println!("|---|---|---|{}", "---|".repeat(Tier::COUNT));

    for seconds in [1, 15] {
        for has_sketches in [false, true] {
            let dir = tempfile::tempdir()?;
            let sizes = measure_tier_sizes(&fleet, seconds * 1000, has_sketches, dir.path()).await?;
            let sizes = Vec::from_iter(
                sizes.iter().map(|bytes| (bytes / (hosts * SERIES_PER_HOST) as u64).to_string()),
            );
            println!("| {seconds} s | {} | {} |", if has_sketches { "Yes" } else { "No" }, sizes.join(" | "));
        }
    }
    Ok(())
}

async fn million(series: usize, rounds: usize, peers: &[PeerSystem]) -> Result<()> {
    let options = LoadOptions { series, rounds, series_per_request: 2000, end_ms: now_ms() };
    let load = Arc::new(Load::encode(&options));
    eprintln!("{} samples in {} requests", load.samples, load.requests.len());
    println!("{}.\n{series} series, {rounds} samples of each.\n", describe_machine());
    println!(
        "| what | samples/s | CPU µs per sample | memory | per series | 10 series, warm | restart after SIGKILL | 10 series, cold |\n|---|---|---|---|---|---|---|---|"
    );
    let mut number = 0;
    while let Some(mut system) = start_system(number, peers).await? {
        number += 1;
        let name = system.name();
        let (before, empty_bytes) = (system.cpu_seconds()?, system.resident_bytes()?);
        let stats = send_all(&load, &system.endpoints(), 8).await.with_context(|| name.clone())?;
        let cpu_seconds = system.cpu_seconds()? - before;
        let memory = system.resident_bytes()?;
        let endpoint = system.query_endpoints().pop().context("an endpoint")?;
        select(&endpoint, series, load.end_ms).await.with_context(|| name.clone())?;
        let warm = select(&endpoint, series, load.end_ms).await?;
        let start = system.kill_and_restart().await.with_context(|| name.clone())?;
        let cold = select_one(&endpoint, 0, load.end_ms).await.with_context(|| name.clone())?;
        println!(
            "| {name} | {:.0} | {:.2} | {} MiB | {:.0} B | {:.2} ms | {:.1} s | {:.2} ms |",
            load.samples as f64 / stats.elapsed.as_secs_f64(),
            cpu_seconds * 1e6 / load.samples as f64,
            memory >> 20,
            memory.saturating_sub(empty_bytes) as f64 / series as f64,
            warm.as_secs_f64() * 1000.0,
            start.as_secs_f64(),
            cold.as_secs_f64() * 1000.0,
        );
        system.stop().await?;
    }
    Ok(())
}

/// Returns the median latency of selectors that match ten series each.
pub(crate) async fn select(endpoint: &Endpoint, series: usize, time_ms: i64) -> Result<Duration> {
    let hosts = series / 500;
    let mut times = Vec::new();
    for number in 0..SELECTORS {
        times.push(select_one(endpoint, number * hosts / SELECTORS, time_ms).await?);
    }
    times.sort_unstable();
    Ok(times[SELECTORS / 2])
}

/// Returns the latency of an instant query for one metric of one host.
pub(crate) async fn select_one(endpoint: &Endpoint, host: usize, time_ms: i64) -> Result<Duration> {
    let instance = format!("10.{}.{}.{}:9100", host / 65_536, host / 256 % 256, host % 256);
    let query = format!("node_bench_0_cpu_seconds_total{{instance=\"{instance}\"}}");
    let started = Instant::now();
    let result = endpoint.query(&query, time_ms).await?.complete()?;
    let elapsed = started.elapsed();
    ensure!(result.series().len() == 10, "{query} has {} series", result.series().len());
    Ok(elapsed)
}
