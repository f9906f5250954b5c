//! `summary` benchmark: the README's figures, for Saturn and VictoriaMetrics in the same run.
//!
//! Run it with `make bench`. The peer's cluster is measured if `VICTORIA_METRICS_CLUSTER` is set.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, ensure};
use clap::{Args, Parser as _};
use saturn_benches::{
    Better, ComparisonTable, Load, LoadOptions, PeerSystem, SystemUnderTest, check_count, describe_machine,
    geometric_mean, measure, median, record, send_all,
};
use saturn_chaos_tests::{now_ms, write_table};

use crate::queries::{Condition, TimeRange};
use crate::query_set::{BenchQuery, QUERIES};
use crate::years::{DAY, DIFFERENCE_MAX, HOUR, PANELS};
use crate::{kubernetes, queries, storage, years};

const CLIENTS: usize = 8;
/// The recording has as many samples per series as an hour of scrapes every five seconds.
const RECORDED_SCRAPES: u32 = 720;
const RECORDING_INTERVAL: Duration = Duration::from_millis(250);
const QUERIED_HOSTS: usize = 500;
const HISTORY_DAYS: i64 = 90;
/// Listings of the series of a [`Load`].
const LISTINGS: [(&str, BenchQuery); 3] = [
    ("Label names, ms", BenchQuery::List("/api/v1/labels", &[])),
    (
        "Values of a metric's label, ms",
        BenchQuery::List("/api/v1/label/instance/values", &[("match[]", "node_bench_0_cpu_seconds_total")]),
    ),
    (
        "Series of a host, ms",
        BenchQuery::List("/api/v1/series", &[("match[]", r#"{instance="10.0.0.3:9100"}"#)]),
    ),
];

#[derive(Debug, Args)]
pub(crate) struct Options {
    /// The pages into which the table is written.
    pages: Vec<PathBuf>,
}

#[derive(Clone, Copy)]
enum System {
    Saturn { nodes: usize },
    Peer(PeerSystem),
}

const SINGLE_NODES: [System; 2] = [System::Saturn { nodes: 1 }, System::Peer(PeerSystem::VictoriaMetrics)];

impl System {
    /// The systems in the order of the table's columns.
    fn all() -> Vec<Self> {
        let mut systems = SINGLE_NODES.to_vec();
        systems.push(Self::Saturn { nodes: 3 });
        if std::env::var_os("VICTORIA_METRICS_CLUSTER").is_some() {
            systems.push(Self::Peer(PeerSystem::VictoriaMetricsCluster));
        }
        systems
    }

    async fn start(self) -> Result<SystemUnderTest> {
        match self {
            Self::Saturn { nodes } => SystemUnderTest::saturn(nodes).await,
            Self::Peer(peer) => peer.start().await,
        }
    }
}

#[tokio::main]
pub(crate) async fn execute(options: Options) -> Result<()> {
    let started = Instant::now();
    let peer_version = peer_version().await?;

    let mut table = ComparisonTable::default();
    step("ingestion", &mut table, ingestion).await?;
    step("many labels", &mut table, many_labels).await?;
    step("queries", &mut table, recent_queries).await?;
    step("queries with TLS", &mut table, secured_queries).await?;
    step("Kubernetes", &mut table, kubernetes_queries).await?;
    step("history", &mut table, history_query).await?;
    step("one million series", &mut table, million_series).await?;
    step("disk space", &mut table, disk_space).await?;

    let text = format!(
        "{}\nSaturn {} and VictoriaMetrics {peer_version}, on {}. The run took {} minutes.\n",
        table.to_markdown(),
        env!("CARGO_PKG_VERSION"),
        describe_machine(),
        started.elapsed().as_secs().div_ceil(60),
    );
    print!("{text}");
    options.pages.iter().try_for_each(|page| write_table(page, "bench", &text))
}

/// Adds rows, and shows the table so far, because a later step may fail.
async fn step(
    name: &'static str,
    table: &mut ComparisonTable,
    add_rows: impl AsyncFnOnce(&mut ComparisonTable) -> Result<()>,
) -> Result<()> {
    let started = Instant::now();
    eprintln!("== {name}");
    add_rows(table).await.context(name)?;
    eprintln!("{}== {name} took {} s", table.to_markdown(), started.elapsed().as_secs());
    Ok(())
}

async fn peer_version() -> Result<String> {
    let peer = PeerSystem::VictoriaMetrics.start().await?;
    let metrics = peer.endpoints()[0].get("/metrics", &[]).await?.text;
    peer.stop().await?;

    let line = metrics.lines().find(|line| line.starts_with("vm_app_version")).unwrap_or_default();
    let version = line.split(|c: char| !c.is_ascii_digit() && c != '.').find(|word| word.contains('.'));
    Ok(version.unwrap_or("of an unknown version").to_owned())
}

fn generate(series: usize, rounds: usize) -> Arc<Load> {
    Arc::new(Load::encode(&LoadOptions { series, rounds, series_per_request: 2000, end_ms: now_ms() }))
}

async fn ingestion(table: &mut ComparisonTable) -> Result<()> {
    let load = generate(100_000, 20);
    let mut rates = Vec::new();
    for system in System::all() {
        let run = measure(system.start().await?, &load, CLIENTS).await?;
        rates.push(run.samples_per_second() / 1000.0);
    }

    table.add("Ingestion, thousand samples/s", Better::Higher, &rates);
    Ok(())
}

/// Writes and lists series with 11 to 16 labels.
async fn many_labels(table: &mut ComparisonTable) -> Result<()> {
    let options = LoadOptions { series: 100_000, rounds: 60, series_per_request: 2000, end_ms: now_ms() };
    let load = Arc::new(Load::with_many_labels(&options));
    let range = TimeRange { start_ms: load.end_ms - load.span_ms, end_ms: load.end_ms };

    let mut sample_costs = Vec::new();
    let mut latencies = LISTINGS.map(|_| Vec::new());
    for system in System::all() {
        let system = system.start().await?;
        let before = system.cpu_seconds()?;
        send_all(&load, &system.endpoints(), CLIENTS).await?;
        queries::wait_until_idle(&system).await?;
        sample_costs.push((system.cpu_seconds()? - before) * 1e6 / load.samples as f64);

        check_count(&system, &load).await?;
        for ((_, listing), latencies) in LISTINGS.into_iter().zip(&mut latencies) {
            let mut took = Vec::new();
            for time in 1..=11 {
                let (latency, items) =
                    queries::run_query(&system.query_endpoints()[0], listing, range, time).await?;
                ensure!(items > 0, "a listing of {} is empty", system.name());
                took.push(latency.as_secs_f64() * 1000.0);
            }
            latencies.push(median(took));
        }
        system.stop().await?;
    }

    table.add("CPU for a written sample, µs", Better::Lower, &sample_costs);
    LISTINGS
        .iter()
        .zip(latencies)
        .for_each(|((title, _), latencies)| table.add(title, Better::Lower, &latencies));
    Ok(())
}

async fn recent_queries(table: &mut ComparisonTable) -> Result<()> {
    let options = queries::Options::try_parse_from(["queries", "--hosts", &QUERIED_HOSTS.to_string()])?;
    let mut columns = Vec::new();
    for system in System::all() {
        columns.push(queries::measure(system.start().await?, &options).await?);
    }
    queries::compare(&columns)?;

    let latencies_of = |row: usize| {
        Vec::from_iter(columns.iter().map(|column| column.latencies_ms(Condition::Repeated)[row]))
    };
    let mut details = ComparisonTable::default();
    for (row, (name, _)) in QUERIES.iter().enumerate() {
        details.add(name, Better::Lower, &latencies_of(row));
    }
    println!("{}", details.to_markdown());

    for (title, query) in [
        (
            format!("Dashboard query over {QUERIED_HOSTS} hosts, ms").as_str(),
            "`sum by (mode) (rate(cpu[5m]))`",
        ),
        ("Query of one series, ms", "One series"),
    ] {
        let row = QUERIES.iter().position(|(name, _)| *name == query).context(query)?;
        table.add(title, Better::Lower, &latencies_of(row));
    }
    for (condition, text) in
        Condition::ALL.into_iter().zip(["", " with fresh selectors", " with fresh selectors during writes"])
    {
        let latencies = Vec::from_iter(columns.iter().map(|column| column.latencies_ms(condition)));
        let means = Vec::from_iter(latencies.iter().map(|column| geometric_mean(column)));
        table.add(&format!("Geometric mean of {} queries{text}, ms", QUERIES.len()), Better::Lower, &means);
        let worst = Vec::from_iter(latencies.chunks(2).flat_map(worst_query));
        table.add("The worst of them, ms", Better::Lower, &worst);
    }
    Ok(())
}

async fn secured_queries(table: &mut ComparisonTable) -> Result<()> {
    let hosts = QUERIED_HOSTS.to_string();
    let options = queries::Options::try_parse_from(["queries", "--hosts", &hosts, "--conditions=fresh"])?;
    let columns = [
        queries::measure(SystemUnderTest::saturn_secured(1).await?, &options).await?,
        queries::measure(SystemUnderTest::peer_secured().await?, &options).await?,
    ];
    queries::compare(&columns)?;

    let means = columns.map(|column| geometric_mean(&column.latencies_ms(Condition::Fresh)));
    let title = format!("Geometric mean of {} queries with fresh selectors, TLS and keys, ms", QUERIES.len());
    table.add(&title, Better::Lower, &means);
    Ok(())
}

/// The latencies of Saturn and its peer for the query with the highest ratio.
fn worst_query(columns: &[Vec<f64>]) -> Vec<f64> {
    let [saturn, peer] = columns else { return Vec::new() };
    let pairs = saturn.iter().zip(peer).map(|(saturn, peer)| vec![*saturn, *peer]);
    pairs.max_by(|a, b| (a[0] / a[1]).total_cmp(&(b[0] / b[1]))).unwrap_or_default()
}

async fn kubernetes_queries(table: &mut ComparisonTable) -> Result<()> {
    let workload = kubernetes::workload(0.1);
    let mut saturn = kubernetes::start_saturn(1).await?;
    kubernetes::fill(&mut saturn, &workload).await?;
    let columns =
        kubernetes::costs_beside(&saturn, PeerSystem::VictoriaMetrics.start().await?, &workload).await?;
    saturn.stop().await?;
    kubernetes::check_results(&columns[0], &columns[1])?;

    let means: Vec<f64> = columns.iter().map(|costs| kubernetes::mean_cpu_ms(costs)).collect();
    let title = format!("Geometric mean of {} Kubernetes queries, CPU ms", columns[0].len());
    table.add(&title, Better::Lower, &means);
    for (title, name) in [
        ("A selector without series, CPU ms", "No series"),
        ("Series by two regular expressions, CPU ms", "Series by two regular expressions"),
    ] {
        let costs: Vec<f64> =
            columns.iter().map(|costs| kubernetes::cpu_ms_of(costs, name)).collect::<Result<_>>()?;
        table.add(title, Better::Lower, &costs);
    }
    Ok(())
}

async fn history_query(table: &mut ComparisonTable) -> Result<()> {
    let options =
        years::Options::try_parse_from(["years", "--hosts=1", "--days", &HISTORY_DAYS.to_string()])?;
    let today = now_ms() / DAY * DAY;
    let range = (today - HISTORY_DAYS * DAY, today, HOUR);

    let mut latencies = Vec::new();
    let mut sums = Vec::new();
    for system in SINGLE_NODES {
        let mut system = match system {
            System::Saturn { .. } => {
                SystemUnderTest::saturn_with(&["--storage.tsdb.retention.time=forever"]).await?
            }
            System::Peer(peer) => peer.start().await?,
        };
        years::fill(&mut system, &options, today).await?;
        let (latency, sum) = years::run_query(&system.endpoints()[0], PANELS[0], range, 11).await?;
        latencies.push(latency.as_secs_f64() * 1000.0);
        sums.push(sum);
        system.stop().await?;
    }
    ensure!((sums[0] / sums[1] - 1.0).abs() <= DIFFERENCE_MAX, "the sums of the results differ: {sums:?}");

    table.add(&format!("Dashboard query over {HISTORY_DAYS} days, ms"), Better::Lower, &latencies);
    Ok(())
}

async fn million_series(table: &mut ComparisonTable) -> Result<()> {
    const SERIES: usize = 1_000_000;
    let load = generate(SERIES, 40);
    let mut memory = Vec::new();
    let mut recoveries = Vec::new();
    let mut restarts = Vec::new();
    for system in SINGLE_NODES {
        let mut system = system.start().await?;
        send_all(&load, &system.endpoints(), CLIENTS).await?;
        memory.push((system.resident_bytes()? >> 20) as f64);

        let killed = Instant::now();
        system.kill_and_restart().await?;
        // VictoriaMetrics may have lost the last samples.
        let endpoint = &system.endpoints()[0];
        let time_ms = load.end_ms - load.span_ms / 2;
        storage::select_one(endpoint, 0, time_ms).await?;
        recoveries.push(killed.elapsed().as_secs_f64());
        storage::select(endpoint, SERIES, time_ms).await?;

        restarts.push(system.stop_and_restart().await?.as_secs_f64());
        storage::select(&system.endpoints()[0], SERIES, time_ms).await?;
        system.stop().await?;
    }

    table.add("Memory for one million series, MiB", Better::Lower, &memory);
    table.add("Restart with one million series after a stop, s", Better::Lower, &restarts);
    table.add("From a kill to the first right answer, s", Better::Lower, &recoveries);
    Ok(())
}

async fn disk_space(table: &mut ComparisonTable) -> Result<()> {
    let recording = tempfile::NamedTempFile::new()?;
    record(recording.path(), RECORDED_SCRAPES * RECORDING_INTERVAL, RECORDING_INTERVAL).await?;
    let load = Arc::new(Load::recorded(recording.path())?);

    let mut sample_costs = Vec::new();
    let mut sizes = Vec::new();
    for system in SINGLE_NODES {
        let system = system.start().await?;
        let before = system.cpu_seconds()?;
        // A single client, so that the samples of each series arrive in timestamp order.
        send_all(&load, &system.endpoints(), 1).await?;
        queries::wait_until_idle(&system).await?;
        sample_costs.push((system.cpu_seconds()? - before) * 1e6 / load.samples as f64);
        // VictoriaMetrics does not count NaN samples.
        if matches!(system, SystemUnderTest::Saturn(_)) {
            check_count(&system, &load).await?;
        }
        let (flushed, compacted) = system.measure_disk_usage().await?;
        sizes.push(compacted.unwrap_or(flushed) as f64 / load.samples as f64);
    }

    table.add("Small writes of one client, CPU µs per sample", Better::Lower, &sample_costs);
    table.add("Bytes per sample, compacted", Better::Lower, &sizes);
    Ok(())
}
