//! `history` benchmark: the cost of writing a year of history by remote write and with `saturnctl import`, compared with
//! VictoriaMetrics, and the effect on live writes.
//!
//! Run it with `make bench NAME=history`.

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use clap::{Args, ValueEnum};
use saturn_benches::{
    Fleet, Load, PeerKind, SERIES_PER_HOST, SendStats, SystemUnderTest, TENANT, check_count,
    describe_machine, send_all,
};
use saturn_chaos_tests::remote_write::Series;
use saturn_chaos_tests::workload::write_block;
use saturn_chaos_tests::{Endpoint, Process, cpu_time, now_ms};

use crate::years::DAY;

const CPU_RATIO_MAX: f64 = 0.6;
const IDLE_RATIO_MAX: f64 = 1.3;
const LATENCY_RATIO_MAX: f64 = 1.5;
const CLIENTS: usize = 4;
/// A system is idle once it has used less than this share of a core for [`IDLE_FOR`].
const IDLE_SHARE: f64 = 0.2;
const IDLE_FOR: Duration = Duration::from_secs(20);
const POLL_EVERY: Duration = Duration::from_millis(500);
/// A live client sends this many series at this interval.
const LIVE_SERIES: usize = 500;
const LIVE_EVERY: Duration = Duration::from_millis(20);
const BASELINE: Duration = Duration::from_secs(30);

#[derive(Debug, Args)]
pub(crate) struct Options {
    /// Hosts with a hundred series each.
    #[arg(long, default_value_t = 2)]
    hosts: usize,
    /// Days of samples, 15 seconds apart.
    #[arg(long, default_value_t = 365)]
    days: i64,
    /// The ways to write the history.
    #[arg(long, value_enum, num_args = 1.., default_values_t = [Way::RemoteWrite, Way::Import])]
    ways: Vec<Way>,
    /// The figures to measure.
    #[arg(long, value_enum, num_args = 1.., default_values_t = [Part::Cost, Part::Live])]
    parts: Vec<Part>,
}

#[derive(Clone, Copy, Debug, PartialEq, ValueEnum)]
enum Way {
    RemoteWrite,
    Import,
}

#[derive(Clone, Copy, Debug, PartialEq, ValueEnum)]
enum Part {
    Cost,
    Live,
}

/// The same samples as requests and as blocks.
struct History {
    load: Arc<Load>,
    /// Describes one of its metrics, whose samples are counted afterwards.
    checked: Load,
    blocks: tempfile::TempDir,
}

struct Cost {
    server_seconds: f64,
    client_seconds: f64,
    written: Duration,
    idle: Duration,
}

impl Cost {
    fn cpu_seconds(&self) -> f64 {
        self.server_seconds + self.client_seconds
    }

    /// Prints a row, and returns the ratios of CPU time and of the time until the system is idle.
    fn print(&self, name: &str, peer: &Self) -> (f64, f64) {
        let (cpu, idle) = (self.cpu_seconds() / peer.cpu_seconds(), self.idle.div_duration_f64(peer.idle));
        let Self { server_seconds, client_seconds, written, .. } = self;
        println!(
            "| {name} | {server_seconds:.1} | {client_seconds:.1} | {cpu:.2} | {written:.1?} | {:.1?} | {idle:.2} |",
            self.idle
        );
        (cpu, idle)
    }
}

#[tokio::main]
pub(crate) async fn execute(options: Options) -> Result<()> {
    let history = History::generate(&options)?;
    println!(
        "{}. {} series, {} samples.",
        describe_machine(),
        options.hosts * SERIES_PER_HOST,
        history.load.samples
    );
    let mut misses = Vec::new();

    if options.parts.contains(&Part::Cost) {
        println!(
            "\n| | Server CPU, s | saturnctl CPU, s | Ratio | Written | Idle | Ratio |\n|---|---|---|---|---|---|---|"
        );
        let peer = SystemUnderTest::peer(PeerKind::VictoriaMetrics).await?;
        let peer = history.cost(peer, Way::RemoteWrite).await?;
        peer.print("VictoriaMetrics, RemoteWrite", &peer);
        for way in &options.ways {
            let (cpu, idle) =
                history.cost(start_saturn().await?, *way).await?.print(&format!("Saturn, {way:?}"), &peer);
            misses.extend((cpu > CPU_RATIO_MAX).then(|| format!("CPU time of {way:?}")));
            misses.extend((idle > IDLE_RATIO_MAX).then(|| format!("duration of {way:?}")));
        }
    }

    if options.parts.contains(&Part::Live) {
        println!("\n| | Usual p99 of live writes | Until idle | Ratio | Idle |\n|---|---|---|---|---|");
        for way in &options.ways {
            let ratio = history.effect_on_live_writes(*way).await?;
            misses.extend((ratio > LATENCY_RATIO_MAX).then(|| format!("live writes beside {way:?}")));
        }
    }
    ensure!(misses.is_empty(), "over the limit: {}", misses.join(", "));
    Ok(())
}

async fn start_saturn() -> Result<SystemUnderTest> {
    SystemUnderTest::saturn_with(&["--storage.tsdb.retention.time=forever", "--web.enable-admin-api"]).await
}

impl History {
    fn generate(options: &Options) -> Result<Self> {
        // The last day is over, even just after midnight.
        let start_ms = (now_ms() / DAY - options.days - 1) * DAY;
        let load = Fleet::new(options.hosts).backfill_load(0..options.days, start_ms);
        let blocks = tempfile::tempdir()?;
        if options.ways.contains(&Way::Import) {
            for of_day in load.requests.chunks(load.requests.len() / usize::try_from(options.days)?) {
                write_block(of_day, blocks.path())?;
            }
        }

        let samples = load.samples / SERIES_PER_HOST as u64;
        let checked = Load { requests: Vec::new(), samples, metrics: vec!["up".to_owned()], ..load };
        Ok(Self { load: Arc::new(load), checked, blocks })
    }

    async fn cost(&self, system: SystemUnderTest, way: Way) -> Result<Cost> {
        let mut cost = self.write(&system, way).await?;

        // Any work that Saturn has postponed counts too.
        let (before, started) = (system.cpu_seconds()?, Instant::now());
        system.compact()?;
        cost.idle += started.elapsed();
        cost.server_seconds += system.cpu_seconds()? - before;

        check_count(&system, &self.checked).await?;
        system.stop().await?;
        Ok(cost)
    }

    /// Writes the history, and waits until the system is idle.
    async fn write(&self, system: &SystemUnderTest, way: Way) -> Result<Cost> {
        let (before, started) = (system.cpu_seconds()?, Instant::now());
        let client_seconds = match way {
            Way::RemoteWrite => send_all(&self.load, &system.endpoints(), CLIENTS).await.map(|_| 0.0)?,
            Way::Import => import(system, self.blocks.path()).await?.as_secs_f64(),
        };
        let written = started.elapsed();

        let (mut idle, mut used) = (written, system.cpu_seconds()?);
        while started.elapsed() < idle + IDLE_FOR {
            tokio::time::sleep(POLL_EVERY).await;
            let earlier = std::mem::replace(&mut used, system.cpu_seconds()?);
            if used - earlier > IDLE_SHARE * POLL_EVERY.as_secs_f64() {
                idle = started.elapsed();
            }
        }
        Ok(Cost { server_seconds: used - before, client_seconds, written, idle })
    }

    /// Prints a row, and returns the factor by which the p99 latency rises.
    async fn effect_on_live_writes(&self, way: Way) -> Result<f64> {
        let system = start_saturn().await?;
        let is_over = Arc::new(AtomicBool::new(false));
        let live = tokio::spawn(write_live(system.endpoints().remove(0), Arc::clone(&is_over)));

        tokio::time::sleep(BASELINE).await;
        let started = Instant::now();
        let Cost { idle, .. } = self.write(&system, way).await?;
        is_over.store(true, Ordering::Relaxed);
        let writes = live.await??;
        check_count(&system, &self.checked).await?;
        system.stop().await?;

        let p99 = |from: Instant, length: Duration| {
            let within = writes.iter().filter(|(sent, _)| (from..from + length).contains(sent));
            let mut latencies = Vec::from_iter(within.map(|(_, latency)| *latency));
            latencies.sort_unstable();
            SendStats { elapsed: length, latencies, retries: 0 }.latency_percentile(99)
        };
        // The first writes create the series.
        let length = BASELINE - Duration::from_secs(2);
        let (usual, during) = (p99(started - length, length), p99(started, idle));
        let ratio = during.div_duration_f64(usual);
        println!("| {way:?} | {usual:.1?} | {during:.1?} | {ratio:.2} | {idle:.1?} |");
        Ok(ratio)
    }
}

/// Runs `saturnctl import`, and returns its CPU time.
async fn import(system: &SystemUnderTest, blocks: &Path) -> Result<Duration> {
    let SystemUnderTest::Saturn(cluster) = system else { anyhow::bail!("{} cannot import", system.name()) };
    let arguments = ["import", "prometheus-blocks", &blocks.display().to_string(), "--tenant", TENANT];
    let log = cluster.dir().join("import.log");
    let mut client = Process::spawn("saturnctl", &mut cluster.saturnctl_command(0, &arguments), &log)?;
    loop {
        tokio::time::sleep(Duration::from_millis(20)).await;
        let used = cpu_time(client.pid())?;
        if let Some(status) = client.ended()? {
            ensure!(status.success(), "{}", client.log_text());
            return Ok(used);
        }
    }
}

/// Returns the start and the latency of each write.
async fn write_live(endpoint: Endpoint, is_over: Arc<AtomicBool>) -> Result<Vec<(Instant, Duration)>> {
    let names = Vec::from_iter((0..LIVE_SERIES).map(|number| number.to_string()));
    let mut writes = Vec::new();
    let mut ticks = tokio::time::interval(LIVE_EVERY);
    while !is_over.load(Ordering::Relaxed) {
        ticks.tick().await;
        let sample = [(now_ms(), writes.len() as f64)];
        let series = Vec::from_iter(
            names.iter().map(|name| Series::new(&[("__name__", "live"), ("n", name)], &sample)),
        );

        let sent = Instant::now();
        let response = endpoint.write(&series).await?;
        ensure!(response.status < 300, "a live write failed with {}: {}", response.status, response.text);
        writes.push((sent, sent.elapsed()));
    }
    Ok(writes)
}
