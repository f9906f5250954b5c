//! `queries` benchmark: latency and CPU time of dashboard queries and of label and series listings, for one
//! and three Saturn nodes and for peers with the same data.
//!
//! Run it with `make bench NAME=queries`. It starts the binaries in `SATURN_BIN_DIR`, which should be release
//! builds, and prints the table for `docs/reference/benchmarks.md`.

use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, ensure};
use clap::{Parser, ValueEnum};
use saturn_benches::{
    Fleet, PeerSystem, SCRAPE_INTERVAL_MS, SERIES_PER_HOST, SystemUnderTest, describe_machine, median,
    send_all,
};
use saturn_chaos_tests::{Endpoint, now_ms};
use serde_json::Value;
use tokio::task::JoinSet;

use crate::query_set::{BenchQuery, HOSTS_MIN, QUERIES, Selectors};

/// Number of samples generated and sent per load.
const SAMPLES_PER_LOAD: usize = 4_000_000;
/// Number of steps of a range query, as in a small panel.
const STEPS: i64 = 120;
/// Successive runs of a query end a second earlier, up to this many.
const EARLIER_SECONDS_MAX: usize = 11;
/// During writes, the fleet is scraped this often, ten times as often as before.
const WRITE_ROUND: Duration = Duration::from_millis(1500);
/// Maximum relative difference between the item counts of the results.
const DIFFERENCE_MAX: f64 = 0.02;

#[derive(Debug, Parser)]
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
    /// Peers to measure with the same data.
    #[arg(long, value_enum, num_args = 0.., default_values_t = [PeerSystem::VictoriaMetrics])]
    peer: Vec<PeerSystem>,
    /// The conditions to measure.
    #[arg(long, value_enum, value_delimiter = ',', default_values_t = Condition::ALL)]
    conditions: Vec<Condition>,
    /// Uses TLS and credentials. The only peer is then VictoriaMetrics on one node.
    #[arg(long, conflicts_with = "peer")]
    secured: bool,
    /// Measures only the queries whose names contain this text, for profiling.
    #[arg(long, default_value = "")]
    only: String,
}

/// The circumstances of the queries.
#[derive(Clone, Copy, Debug, PartialEq, ValueEnum)]
pub(crate) enum Condition {
    /// Each request of a query has the same selectors.
    Repeated,
    /// No two requests have the same selectors.
    Fresh,
    /// Likewise, while all series receive samples. The queries end at the current time.
    Writing,
}

impl Condition {
    pub(crate) const ALL: [Self; 3] = [Self::Repeated, Self::Fresh, Self::Writing];
}

/// Time range of the samples.
#[derive(Clone, Copy)]
pub(crate) struct TimeRange {
    pub(crate) start_ms: i64,
    pub(crate) end_ms: i64,
}

/// Measurements of one query.
struct QueryMeasurement {
    condition: Condition,
    /// The position in [`QUERIES`].
    row: usize,
    latency: Duration,
    cpu_seconds: f64,
    items: usize,
}

#[tokio::main]
pub(crate) async fn execute(options: Options) -> Result<()> {
    let mut columns = Vec::new();
    for peer in &options.peer {
        let system =
            if options.secured { SystemUnderTest::peer_secured().await? } else { peer.start().await? };
        columns.push(measure(system, &options).await?);
    }
    for nodes in options.nodes.iter().copied().map(usize::from) {
        let system = if options.secured {
            SystemUnderTest::saturn_secured(nodes).await?
        } else {
            SystemUnderTest::saturn(nodes).await?
        };
        columns.push(measure(system, &options).await?);
    }
    println!("{}.", describe_machine());
    println!("{} series, {} h of samples.\n", options.hosts * SERIES_PER_HOST, options.hours);
    options.conditions.iter().for_each(|condition| print_table(&columns, options.peer.len(), *condition));
    compare(&columns)
}

/// The measurements of one system.
pub(crate) struct Column {
    name: String,
    copies: u64,
    queries: Vec<QueryMeasurement>,
}

impl Column {
    /// The median latency of each of the [`QUERIES`], in milliseconds.
    pub(crate) fn latencies_ms(&self, condition: Condition) -> Vec<f64> {
        self.under(condition).iter().map(|query| query.latency.as_secs_f64() * 1000.0).collect()
    }

    fn under(&self, condition: Condition) -> Vec<&QueryMeasurement> {
        self.queries.iter().filter(|query| query.condition == condition).collect()
    }
}

/// Prints the latencies. The first `peers` columns are peers, and the others also show their ratio to the peer with
/// as many copies.
fn print_table(columns: &[Column], peers: usize, condition: Condition) {
    let rows = columns[0].under(condition);
    let ratio = |at: usize, row: usize| {
        let peer = columns[..peers].iter().find(|peer| at >= peers && peer.copies == columns[at].copies)?;
        Some(columns[at].under(condition)[row].latency.div_duration_f64(peer.under(condition)[row].latency))
    };
    let print = |first: &str, cell: &dyn Fn(usize) -> String| {
        println!("| {first} | {} |", (0..columns.len()).map(cell).collect::<Vec<_>>().join(" | "));
    };
    print(&format!("{condition:?}: ms (CPU ms), ratio"), &|at| columns[at].name.clone());
    println!("|---|{}", "---|".repeat(columns.len()));
    for (row, query) in rows.iter().enumerate() {
        print(QUERIES[query.row].0, &|at| {
            let QueryMeasurement { latency, cpu_seconds, .. } = columns[at].under(condition)[row];
            let ratio = ratio(at, row).map(|ratio| format!(", {ratio:.2}")).unwrap_or_default();
            format!("{:.2} ({:.2}){ratio}", latency.as_secs_f64() * 1000.0, cpu_seconds * 1000.0)
        });
    }
    print("Geometric mean of the ratios", &|at| {
        let product: Option<f64> = (0..rows.len()).map(|row| ratio(at, row)).product();
        product.map(|product| format!("{:.2}", product.powf(1.0 / rows.len() as f64))).unwrap_or_default()
    });
    println!();
}

/// Fills a system with data, restarts it, and measures all queries.
pub(crate) async fn measure(mut system: SystemUnderTest, options: &Options) -> Result<Column> {
    let (name, copies) = (system.name(), system.copies());
    eprintln!("measuring {name}");
    let is_repeated = options.conditions == [Condition::Repeated];
    ensure!(is_repeated || options.hosts >= HOSTS_MIN, "fresh selectors need at least {HOSTS_MIN} hosts");
    let fleet = Arc::new(Fleet::new(options.hosts));
    let rounds = options.hours * 3_600_000 / usize::try_from(SCRAPE_INTERVAL_MS)?;
    let start_ms = now_ms() - i64::try_from(rounds)? * SCRAPE_INTERVAL_MS;
    let per_load = (SAMPLES_PER_LOAD / (options.hosts * SERIES_PER_HOST)).max(1);
    for first in (0..rounds).step_by(per_load) {
        let load = Arc::new(fleet.load(first..rounds.min(first + per_load), start_ms));
        send_all(&load, &system.endpoints(), 4).await.with_context(|| name.clone())?;
    }
    let range = TimeRange { start_ms, end_ms: start_ms + i64::try_from(rounds)? * SCRAPE_INTERVAL_MS };
    wait_until_idle(&system).await?;
    system.restart_without_loss().await.with_context(|| name.clone())?;
    wait_until_idle(&system).await?;
    let mut queries = Vec::new();
    for condition in options.conditions.iter().copied() {
        let mut writer = JoinSet::new();
        if condition == Condition::Writing {
            writer.spawn(keep_writing(Arc::clone(&fleet), rounds, system.endpoints()));
        }
        for (row, (what, _)) in
            QUERIES.iter().enumerate().filter(|(_, (what, _))| what.contains(&options.only))
        {
            let outcome = run_query_repeatedly(&system, (condition, row), range, options.times).await;
            queries.push(outcome.with_context(|| format!("{name}: {what}"))?);
        }
        writer.try_join_next().transpose()?.transpose()?;
        writer.shutdown().await;
    }
    system.stop().await?;
    Ok(Column { name, copies, queries })
}

/// Sends the rounds from `first` on, each request with the current time. Only an error ends it.
async fn keep_writing(fleet: Arc<Fleet>, first: usize, endpoints: Vec<Endpoint>) -> Result<()> {
    let requests = fleet.requests_per_round();
    let mut ticks = tokio::time::interval(WRITE_ROUND / u32::try_from(requests)?);
    for (number, endpoint) in (first * requests..).zip(endpoints.iter().cycle()) {
        ticks.tick().await;
        let response =
            endpoint.write_body(fleet.request(number / requests, number % requests, now_ms())).await?;
        ensure!(response.status < 300, "a write was refused with {}: {}", response.status, response.text);
    }
    Ok(())
}

/// Waits until a system has finished its background work.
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
    (condition, row): (Condition, usize),
    range: TimeRange,
    times: usize,
) -> Result<QueryMeasurement> {
    let endpoints = system.query_endpoints();
    let (mut took, mut items) = (Vec::new(), 0);
    let before = system.cpu_seconds()?;
    for time in 1..=times {
        let number = (condition as usize * QUERIES.len() + row) * times + time;
        let selectors =
            if condition == Condition::Repeated { Selectors::Repeated } else { Selectors::Fresh(number) };
        let shift_ms = if condition == Condition::Writing { now_ms() - range.end_ms } else { 0 };
        let range = TimeRange { start_ms: range.start_ms + shift_ms, end_ms: range.end_ms + shift_ms };
        let seconds_earlier =
            if condition == Condition::Writing { 0 } else { (time - 1) % EARLIER_SECONDS_MAX + 1 };

        let endpoint = &endpoints[time % endpoints.len()];
        let (one, count) =
            run_query_with(endpoint, (QUERIES[row].1, selectors), range, seconds_earlier).await?;
        took.push(one.as_secs_f64());
        items = count;
    }
    let cpu_seconds = (system.cpu_seconds()? - before) / times as f64;
    Ok(QueryMeasurement {
        condition,
        row,
        latency: Duration::from_secs_f64(median(took)),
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
    run_query_with(endpoint, (bench_query, Selectors::Repeated), range, time).await
}

async fn run_query_with(
    endpoint: &Endpoint,
    (bench_query, selectors): (BenchQuery, Selectors),
    range: TimeRange,
    time: usize,
) -> Result<(Duration, usize)> {
    let seconds = |ms: i64| (ms as f64 / 1000.0).to_string();
    let is_past = matches!(bench_query, BenchQuery::PastList(..));
    let end_ms = if is_past { range.start_ms.midpoint(range.end_ms) } else { range.end_ms };
    let end_ms = end_ms - i64::try_from(time)? * 1000;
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
            (path, parameters) = ("/api/v1/query", vec![("query", text), ("time", &*end), ("nocache", "1")])
        }
        BenchQuery::List(list, more) | BenchQuery::PastList(list, more) => {
            (path, parameters) = (list, more.to_vec())
        }
    }
    if !matches!(bench_query, BenchQuery::Instant(_)) {
        parameters.extend([("start", &*start), ("end", &*end)]);
    }
    let expanded = Vec::from_iter(parameters.iter().map(|(_, value)| selectors.expand(value)));
    let parameters =
        Vec::from_iter(parameters.iter().zip(&expanded).map(|((name, _), value)| (*name, &**value)));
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
pub(crate) fn compare(columns: &[Column]) -> Result<()> {
    for (row, measured) in columns[0].queries.iter().enumerate() {
        let (what, query) = QUERIES[measured.row];
        let items: Vec<f64> = columns.iter().map(|column| column.queries[row].items as f64).collect();
        // VictoriaMetrics computes `rate` differently, so it ranks other series at the top.
        let is_ranking = matches!(query, BenchQuery::Range(text) if text.starts_with("topk"));
        // Whether a random host or a moving range has samples above a threshold is a matter of chance.
        let is_filter = measured.condition != Condition::Repeated
            && matches!(query, BenchQuery::Range(text) if text.contains('>'));
        let is_near = |count: &f64| {
            (*count > 0.0 || is_filter)
                && (is_ranking || is_filter || (count - items[0]).abs() <= items[0] * DIFFERENCE_MAX)
        };
        ensure!(items.iter().all(is_near), "{what}: the results have {items:?} items");
    }
    Ok(())
}
