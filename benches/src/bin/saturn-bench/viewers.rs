//! `viewers` benchmark: dashboard panel latency with concurrent viewers during ingestion, on three Saturn
//! nodes and on one VictoriaMetrics node.
//!
//! Each viewer opens a dashboard of the last hour on one of the nodes and refreshes it, six panels at a time,
//! as browsers do. Like Grafana, it aligns the query range to multiples of the step.
//!
//! Run it with `make bench NAME=viewers`.

use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use clap::Args;
use futures::{StreamExt as _, TryStreamExt as _};
use saturn_benches::{
    Fleet, PeerKind, SCRAPE_INTERVAL_MS, SERIES_PER_HOST, SystemUnderTest, describe_machine, send_all,
};
use saturn_chaos_tests::{Endpoint, now_ms};
use tokio::task::{JoinHandle, JoinSet};

/// Scrape rounds per load while the history is written, before the viewers start.
const ROUNDS_PER_LOAD: usize = 40;
/// Number of panels that a browser requests concurrently.
const PANELS_AT_ONCE: usize = 6;
const RANGE_MS: i64 = 3_600_000;
/// Number of viewers for which the table extrapolates the required cores.
const MANY_VIEWERS: usize = 1000;

/// The panel queries. Together they read every series.
pub(crate) const PANELS: [&str; 20] = [
    "sum by (mode) (rate(node_cpu_seconds_total[1m]))",
    "sum by (region) (rate(node_cpu_seconds_total{mode!=\"idle\"}[1m]))",
    "topk(5, sum by (instance) (rate(node_cpu_seconds_total{mode=\"user\"}[1m])))",
    "1 - avg(rate(node_cpu_seconds_total{mode=\"idle\"}[1m]))",
    "histogram_quantile(0.99, sum by (le) (rate(http_request_duration_seconds_bucket[1m])))",
    "histogram_quantile(0.5, sum by (le) (rate(http_request_duration_seconds_bucket[1m])))",
    "histogram_quantile(0.9, sum by (le, handler) (rate(http_request_duration_seconds_bucket[1m])))",
    "sum by (handler) (rate(http_request_duration_seconds_bucket{le=\"+Inf\"}[1m]))",
    "sum by (region) (rate(node_network_receive_bytes_total[1m]))",
    "max by (device) (rate(node_network_receive_bytes_total{region=\"eu-1\"}[1m]))",
    "count(up == 0)",
    "sum by (region) (up)",
    "sum(node_memory_MemAvailable_bytes) / sum(node_memory_MemTotal_bytes)",
    "bottomk(5, node_memory_MemAvailable_bytes / node_memory_MemTotal_bytes)",
    "avg by (region) (app_metric_0)",
    "max(app_metric_1)",
    "quantile(0.9, app_metric_2)",
    "avg by (__name__) ({__name__=~\"app_metric_.*\"})",
    "node_memory_MemAvailable_bytes{instance=\"10.0.0.3:9100\"}",
    "rate(node_cpu_seconds_total{instance=\"10.0.0.3:9100\",cpu=\"0\"}[1m])",
];

/// The panels of a team's dashboard. `HOSTS` stands for the matcher of its hosts.
const TEAM_PANELS: [&str; 10] = [
    "sum by (mode) (rate(node_cpu_seconds_total{HOSTS}[1m]))",
    "topk(5, sum by (instance) (rate(node_cpu_seconds_total{HOSTS,mode=\"user\"}[1m])))",
    "histogram_quantile(0.99, sum by (le) (rate(http_request_duration_seconds_bucket{HOSTS}[1m])))",
    "sum by (handler) (rate(http_request_duration_seconds_bucket{HOSTS,le=\"+Inf\"}[1m]))",
    "sum by (region) (rate(node_network_receive_bytes_total{HOSTS}[1m]))",
    "count(up{HOSTS} == 0)",
    "sum(node_memory_MemAvailable_bytes{HOSTS}) / sum(node_memory_MemTotal_bytes{HOSTS})",
    "node_memory_MemAvailable_bytes{HOSTS} / node_memory_MemTotal_bytes{HOSTS}",
    "quantile(0.9, app_metric_2{HOSTS})",
    "avg by (__name__) ({HOSTS,__name__=~\"app_metric_.*\"})",
];

#[derive(Debug, Args)]
pub(crate) struct Options {
    /// Hosts with a hundred series each.
    #[arg(long, default_value_t = 1000)]
    hosts: usize,
    /// Concurrent viewers of the dashboard.
    #[arg(long, default_value_t = 20)]
    viewers: usize,
    /// Divide the hosts among this many dashboards of ten panels, instead of showing all in one of twenty.
    #[arg(long, value_parser = clap::value_parser!(u8).range(1..))]
    dashboards: Option<u8>,
    /// Seconds between two refreshes.
    #[arg(long, default_value_t = 10)]
    refresh: u64,
    /// Duration of the measurement, in seconds.
    #[arg(long, default_value_t = 120)]
    seconds: u64,
    /// Nodes of Saturn.
    #[arg(long, default_value_t = 3)]
    nodes: usize,
    /// Bypass the results cache.
    #[arg(long)]
    nocache: bool,
    /// Fail if Saturn rejects a panel, or if its 99th percentile exceeds this many milliseconds.
    #[arg(long)]
    p99_max: Option<f64>,
    /// Measure Saturn only.
    #[arg(long)]
    alone: bool,
}

impl Options {
    /// The queries of the dashboard that a viewer has open.
    fn panels_of(&self, viewer: usize) -> Vec<String> {
        let Some(dashboards) = self.dashboards.map(usize::from) else {
            return PANELS.map(str::to_owned).into();
        };

        let last_bytes =
            Vec::from_iter((viewer % dashboards..256).step_by(dashboards).map(|byte| byte.to_string()));
        let hosts = format!("instance=~\".*[.]({}):9100\"", last_bytes.join("|"));
        TEAM_PANELS.map(|panel| panel.replace("HOSTS", &hosts)).into()
    }
}

/// Measurements of one system.
struct ViewerResult {
    name: String,
    /// Latencies of the successful panel queries, sorted.
    latencies: Vec<Duration>,
    rejected: usize,
    /// CPU time per panel query, excluding the cost of the writes.
    cpu_per_panel: f64,
}

impl ViewerResult {
    fn percentile_ms(&self, percent: usize) -> f64 {
        1000.0 * self.latencies[(self.latencies.len() * percent).div_ceil(100) - 1].as_secs_f64()
    }
}

#[tokio::main]
pub(crate) async fn execute(options: Options) -> Result<()> {
    println!("{}.", describe_machine());
    println!(
        "{} series, one sample each 15 s; {} viewers, {} panels over the last hour, refreshed every {} s.\n",
        options.hosts * SERIES_PER_HOST,
        options.viewers,
        options.panels_of(0).len(),
        options.refresh
    );
    println!(
        "| | panels | rejected | p50 | p99 | slowest | CPU per panel | cores for {MANY_VIEWERS} viewers |\n\
         |---|---|---|---|---|---|---|---|"
    );
    let saturn = measure(SystemUnderTest::saturn(options.nodes).await?, &options).await?;
    print(&saturn, &options);
    if !options.alone {
        print(&measure(SystemUnderTest::peer(PeerKind::VictoriaMetrics).await?, &options).await?, &options);
    }

    if let Some(p99_max) = options.p99_max {
        ensure!(saturn.rejected == 0, "Saturn has rejected panels");
        ensure!(saturn.percentile_ms(99) <= p99_max, "the 99th percentile exceeds {p99_max} ms");
    }
    Ok(())
}

fn print(result: &ViewerResult, options: &Options) {
    let ViewerResult { name, latencies, rejected, cpu_per_panel } = result;
    let panels_per_second = (MANY_VIEWERS * options.panels_of(0).len()) as f64 / options.refresh as f64;
    println!(
        "| {name} | {} | {rejected} | {:.0} ms | {:.0} ms | {:.0} ms | {:.1} ms | {:.0} |",
        latencies.len(),
        result.percentile_ms(50),
        result.percentile_ms(99),
        result.percentile_ms(100),
        1000.0 * cpu_per_panel,
        cpu_per_panel * panels_per_second
    );
}

/// Fills a system with the last hour of data, then runs the viewers while samples keep arriving.
async fn measure(system: SystemUnderTest, options: &Options) -> Result<ViewerResult> {
    let name = system.name();
    eprintln!("measuring {name}");
    let endpoints = system.endpoints();
    let scrapes = start_ingestion(options.hosts, &endpoints, 0).await?;
    let duration = Duration::from_secs(options.seconds);
    let before = system.cpu_seconds()?;
    tokio::time::sleep(duration / 4).await;
    let writes = 4.0 * (system.cpu_seconds()? - before);

    // Warm-up: all viewers have the dashboard open for a while before the measurement starts.
    run_viewers(&endpoints, options, Duration::from_secs(2 * options.refresh)).await?;
    let before = system.cpu_seconds()?;
    let panels = run_viewers(&endpoints, options, duration).await?;
    let mut latencies: Vec<Duration> = panels.iter().copied().flatten().collect();
    let rejected = panels.len() - latencies.len();
    ensure!(!latencies.is_empty(), "no panel came");
    let cpu_per_panel = (system.cpu_seconds()? - before - writes) / latencies.len() as f64;
    latencies.sort_unstable();
    ensure!(!scrapes.is_finished(), "writes ended: {:?}", scrapes.await);
    scrapes.abort();
    system.stop().await?;
    Ok(ViewerResult { name, latencies, rejected, cpu_per_panel })
}

/// Writes the last hour of data except for the newest `gap_ms`, and returns the task that keeps writing.
pub(crate) async fn start_ingestion(
    hosts: usize,
    endpoints: &[Endpoint],
    gap_ms: i64,
) -> Result<JoinHandle<Result<()>>> {
    let fleet = Fleet::new(hosts);
    let start_ms = now_ms() - RANGE_MS;
    let mut round = 0;
    let time_of = |round: usize| start_ms + round as i64 * SCRAPE_INTERVAL_MS;
    while time_of(round) < now_ms() - gap_ms {
        let due = (now_ms() - gap_ms - time_of(round)) / SCRAPE_INTERVAL_MS + 1;
        let until = round + usize::try_from(due)?.min(ROUNDS_PER_LOAD);
        send_all(&Arc::new(fleet.load(round..until, start_ms)), endpoints, 4).await?;
        round = until;
    }

    round += usize::try_from(gap_ms / SCRAPE_INTERVAL_MS)?;
    Ok(tokio::spawn(scrape(fleet, endpoints.to_vec(), round, start_ms)))
}

/// Sends each scrape in real time, until the task is aborted.
async fn scrape(fleet: Fleet, endpoints: Vec<Endpoint>, first: usize, start_ms: i64) -> Result<()> {
    let spacing_ms = SCRAPE_INTERVAL_MS / fleet.requests_per_round() as i64;
    for round in first.. {
        let load = fleet.load(round..round + 1, start_ms);
        for (number, body) in load.requests.into_iter().enumerate() {
            let due_ms = start_ms + round as i64 * SCRAPE_INTERVAL_MS + number as i64 * spacing_ms;
            tokio::time::sleep(Duration::from_millis(u64::try_from(due_ms - now_ms()).unwrap_or(0))).await;
            let response = endpoints[number % endpoints.len()].write_body(body).await?;
            ensure!(
                response.status / 100 == 2,
                "a write was refused with {}: {}",
                response.status,
                response.text
            );
        }
    }
    Ok(())
}

/// Runs all viewers, with staggered starts. Returns the latency of each panel query, or `None` if it was
/// rejected.
async fn run_viewers(
    endpoints: &[Endpoint],
    options: &Options,
    duration: Duration,
) -> Result<Vec<Option<Duration>>> {
    let refresh = Duration::from_secs(options.refresh);
    let mut viewers = JoinSet::new();
    for viewer in 0..options.viewers {
        let (endpoint, nocache) = (endpoints[viewer % endpoints.len()].clone(), options.nocache);
        let start_delay = refresh * u32::try_from(viewer)? / u32::try_from(options.viewers)?;
        let queries = options.panels_of(viewer);
        viewers.spawn(async move {
            let begun = Instant::now();
            tokio::time::sleep(start_delay).await;
            let (mut refreshes, mut latencies) = (tokio::time::interval(refresh), Vec::new());
            while begun.elapsed() < duration {
                refreshes.tick().await;
                let panels = Vec::from_iter(queries.iter().map(|text| query_panel(&endpoint, text, nocache)));
                let panels = futures::stream::iter(panels).buffer_unordered(PANELS_AT_ONCE);
                latencies.extend(panels.try_collect::<Vec<_>>().await?);
            }
            anyhow::Ok(latencies)
        });
    }
    let mut all = Vec::new();
    for latencies in viewers.join_all().await {
        all.extend(latencies?);
    }
    Ok(all)
}

/// Runs one panel query and returns its latency, or `None` if the server is overloaded.
pub(crate) async fn query_panel(endpoint: &Endpoint, query: &str, nocache: bool) -> Result<Option<Duration>> {
    let end_ms = now_ms() / SCRAPE_INTERVAL_MS * SCRAPE_INTERVAL_MS;
    let [start, end, step] =
        [end_ms - RANGE_MS, end_ms, SCRAPE_INTERVAL_MS].map(|ms| (ms / 1000).to_string());
    let mut parameters = vec![("query", query), ("start", &start), ("end", &end), ("step", &step)];
    if nocache {
        parameters.push(("nocache", "1"));
    }
    let started = Instant::now();
    let response = endpoint.get("/api/v1/query_range", &parameters).await?;
    // Saturn rejects excess queries with 503, and VictoriaMetrics with 429.
    ensure!(matches!(response.status, 200 | 429 | 503), "{query}: {} {}", response.status, response.text);
    Ok((response.status == 200).then(|| started.elapsed()))
}
