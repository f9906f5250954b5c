//! `restart` benchmark: the time until one node is ready after a clean stop and after a crash.
//!
//! Run it with `make bench NAME=restart`. `OLD=path/to/saturn` compares with another build of the same profile.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Result, ensure};
use clap::Args;
use saturn_benches::{Load, LoadSource, SCRAPE_INTERVAL_MS, SystemUnderTest, describe_machine, send_all};
use saturn_chaos_tests::{ClusterOptions, now_ms};

const SERIES_PER_REQUEST: usize = 2000;
const CLIENTS: usize = 8;
const READY_MAX: Duration = Duration::from_secs(10);

#[derive(Debug, Args)]
pub(crate) struct Options {
    /// The server binary of the build to compare with.
    old: Option<PathBuf>,
    /// Number of series before the clean stop. 0 skips it.
    #[arg(long, default_value_t = 1_000_000)]
    stop_series: usize,
    /// Number of series before the crash. 0 skips it.
    #[arg(long, default_value_t = 10_000_000)]
    crash_series: usize,
    /// Samples per series, 15 s apart.
    #[arg(long, default_value_t = 40)]
    rounds: u16,
}

#[derive(Clone, Copy, Debug)]
enum Ending {
    Stop,
    Crash,
    CrashAfterFlush,
}

impl Ending {
    /// The highest accepted ratio to the other build.
    fn ratio_max(self) -> f64 {
        match self {
            Self::Stop => 1.0 / 8.0,
            Self::Crash | Self::CrashAfterFlush => 1.0 / 3.0,
        }
    }
}

#[tokio::main]
pub(crate) async fn execute(options: Options) -> Result<()> {
    println!("{}.\n", describe_machine());
    println!("| Ending | Series | This build | Other build | Ratio |\n|---|---|---|---|---|");

    let mut missed = Vec::new();
    let cases = [
        (&[Ending::Stop][..], options.stop_series),
        (&[Ending::Crash, Ending::CrashAfterFlush], options.crash_series),
    ];
    for (endings, series) in cases.into_iter().filter(|(_, series)| *series > 0) {
        let own = measure(None, endings, series, options.rounds).await?;
        let mut others = Vec::new();
        if let Some(old) = &options.old {
            others = measure(Some(old), endings, series, options.rounds).await?;
        }

        for (at, (ending, own)) in endings.iter().zip(own).enumerate() {
            missed.extend((own > READY_MAX).then(|| format!("{ending:?} exceeds {READY_MAX:?}")));
            let Some(other) = others.get(at) else {
                println!("| {ending:?} | {series} | {own:.1?} | | |");
                continue;
            };
            let ratio = own.div_duration_f64(*other);
            println!("| {ending:?} | {series} | {own:.1?} | {other:.1?} | {ratio:.2} |");
            let ratio_max = ending.ratio_max();
            missed.extend((ratio > ratio_max).then(|| format!("{ending:?} exceeds {ratio_max:.3}")));
        }
    }

    ensure!(missed.is_empty(), "missed targets: {}", missed.join("; "));
    Ok(())
}

/// Fills a node, and returns the time of its start after each ending in turn.
async fn measure(
    server: Option<&Path>,
    endings: &[Ending],
    series: usize,
    rounds: u16,
) -> Result<Vec<Duration>> {
    let extra_args = vec!["--web.enable-admin-api".to_owned()];
    let options =
        ClusterOptions { nodes: 1, extra_args, with_default_shards: true, ..ClusterOptions::default() };
    let mut system = SystemUnderTest::start_build(options, server).await?;
    let end_ms = now_ms();
    fill(&system, series, rounds, end_ms).await?;

    let mut times = Vec::new();
    for ending in endings {
        times.push(match ending {
            Ending::Stop => system.stop_and_restart().await?,
            Ending::Crash => system.kill_and_restart().await?,
            Ending::CrashAfterFlush => {
                system.flush()?;
                system.kill_and_restart().await?
            }
        });

        let query = "min(count_over_time(node_bench_0_cpu_seconds_total{instance=\"10.0.0.1:9100\"}[1d]))";
        let stored = system.endpoints()[0].query(query, end_ms).await?.complete()?;
        ensure!(stored.single()? == rounds.to_string(), "samples are missing after the restart: {stored:?}");
    }
    system.stop().await?;
    Ok(times)
}

async fn fill(system: &SystemUnderTest, series: usize, rounds: u16, end_ms: i64) -> Result<()> {
    let mut source = LoadSource::new(series);
    for rounds_left in (0..i64::from(rounds)).rev() {
        let time_ms = end_ms - rounds_left * SCRAPE_INTERVAL_MS;
        let requests = source.round(time_ms, SERIES_PER_REQUEST).collect();
        let load =
            Load { requests, samples: series as u64, metrics: Vec::new(), end_ms: time_ms, span_ms: 1 };
        send_all(&Arc::new(load), &system.endpoints(), CLIENTS).await?;
    }
    Ok(())
}
