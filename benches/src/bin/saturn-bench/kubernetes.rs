//! `kubernetes` benchmark: the queries of Kubernetes dashboards and rules over the reference workload.
//!
//! Run it with `make bench NAME=kubernetes`. It prints all its tables, and then fails if a limit was exceeded.

mod costs;
mod requests;

use anyhow::{Context as _, Result, ensure};
use clap::{Args, ValueEnum};
use saturn_benches::{PeerSystem, SystemUnderTest, describe_machine};
use saturn_chaos_tests::workload::Workload;

use costs::{Cost, added_mib, check_results_of, fill_for, measure_costs, repeated_share};
pub(crate) use costs::{check_results, cpu_ms_of, fill, mean_cpu_ms, start_saturn, workload};
use requests::{REQUESTS, Request, Requests, View};

const MEAN_RATIO_MAX: f64 = 0.5;
/// A request that takes the peer longer must not be slower on Saturn.
const SLOW_MS: f64 = 20.0;
const ADDED_MIB_MAX: f64 = 250.0;
const TENFOLD_SERIES_RATIO_MAX: f64 = 13.0;
const TENFOLD_RANGE_RATIO_MAX: f64 = 2.0;
const REPEATED_SHARE_MAX: f64 = 0.1;
const SERIES_LISTING_RATIO_MAX: f64 = 1.5;

#[derive(Debug, Args)]
pub(crate) struct Options {
    /// The size of the workload. Scale 1 has 10,000 containers.
    #[arg(long, default_value_t = 1.0)]
    scale: f64,
    /// The number of Saturn nodes.
    #[arg(long, default_value_t = 1)]
    nodes: usize,
    /// The parts of the benchmark to run.
    #[arg(long, value_delimiter = ',', default_value = "peer,memory,series,range,repeat")]
    parts: Vec<Part>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum Part {
    /// CPU time and latency beside VictoriaMetrics.
    Peer,
    /// The memory that each request adds.
    Memory,
    /// CPU time against that for a tenth of the series.
    Series,
    /// Memory against that for a tenth of the range and step.
    Range,
    /// CPU time of a repeated query over 30 days.
    Repeat,
    /// Like `peer`, but only the listings and the metric that they read.
    Listings,
}

/// The figures that exceed their limits.
#[derive(Default)]
struct Misses(Vec<String>);

impl Misses {
    fn check(&mut self, what: &str, figure: f64, limit: f64) {
        if figure > limit || figure.is_nan() {
            self.0.push(format!("{what}: {figure:.2}, over the limit of {limit}"));
        }
    }
}

#[tokio::main]
pub(crate) async fn execute(options: Options) -> Result<()> {
    let mut misses = Misses::default();
    println!("Scale {}, on {}.", options.scale, describe_machine());

    if options.parts.contains(&Part::Repeat) {
        let share = repeated_share(options.scale / 10.0, options.nodes).await?;
        println!("\nA repeated query over 30 days takes {share:.3} of the first one's CPU time.");
        misses.check("A repeated query", share, REPEATED_SHARE_MAX);
    }
    if options.parts.contains(&Part::Listings) {
        report_listings(&options, &mut misses).await?;
    }
    if options.parts.iter().any(|part| !matches!(part, Part::Repeat | Part::Listings)) {
        report_requests(&options, &mut misses).await?;
    }

    ensure!(misses.0.is_empty(), "{}", misses.0.join("\n"));
    Ok(())
}

async fn report_listings(options: &Options, misses: &mut Misses) -> Result<()> {
    let is_listing = |(_, request): &(&str, Request)| matches!(request, Request::List { .. });
    let listings = Vec::from_iter(REQUESTS.iter().copied().filter(is_listing));
    let workload = workload(options.scale);

    let mut saturn = start_saturn(options.nodes).await?;
    fill_for(&listings, &mut saturn, &workload).await?;
    let mut peer = PeerSystem::VictoriaMetrics.start().await?;
    fill_for(&listings, &mut peer, &workload).await?;

    let [own, other] = measure_costs(&listings, [&saturn, &peer], &workload).await?;
    saturn.stop().await?;
    peer.stop().await?;

    compare_with_peer(&listings, &own, &other, misses);
    check_results_of(&listings, &own, &other)
}

/// Runs the parts that measure the [`REQUESTS`].
async fn report_requests(options: &Options, misses: &mut Misses) -> Result<()> {
    let has = |part| options.parts.contains(&part);
    let workload = workload(options.scale);
    let mut saturn = start_saturn(options.nodes).await?;
    fill(&mut saturn, &workload).await?;

    if has(Part::Peer) {
        let [own, peer] =
            costs_beside(&saturn, PeerSystem::VictoriaMetrics.start().await?, &workload).await?;
        report_peer(&own, &peer, misses);
        check_results(&own, &peer)?;
    }
    if has(Part::Series) {
        let tenth = Workload { scale: options.scale / 10.0, ..workload.clone() };
        let [large, small] = costs_beside(&saturn, start_saturn(options.nodes).await?, &tenth).await?;
        report_tenfold_series(&large, &small, misses);
    }

    let day = View::day_until(workload.times.end);
    if has(Part::Memory) {
        report_memory(&mut saturn, day, misses).await?;
    }
    if has(Part::Range) {
        report_tenfold_range(&mut saturn, day, misses).await?;
    }

    saturn.stop().await?;
    Ok(())
}

/// Writes `workload` to the `other` system, and returns the costs on both.
pub(crate) async fn costs_beside(
    saturn: &SystemUnderTest,
    mut other: SystemUnderTest,
    workload: &Workload,
) -> Result<[Vec<Cost>; 2]> {
    fill(&mut other, workload).await?;
    let costs = measure_costs(REQUESTS, [saturn, &other], workload).await?;
    other.stop().await?;
    Ok(costs)
}

fn print_header(columns: &[&str]) {
    println!("\n| Request | {} |\n|---|{}", columns.join(" | "), "---|".repeat(columns.len()));
}

fn compare_with_peer(requests: &Requests, saturn: &[Cost], peer: &[Cost], misses: &mut Misses) {
    print_header(&["Saturn, CPU ms", "VictoriaMetrics, CPU ms", "Ratio", "Ratio of latencies"]);
    for (((name, request), own), other) in requests.iter().zip(saturn).zip(peer) {
        let cpu = own.cpu_ms / other.cpu_ms;
        let latency = own.latency_ms / other.latency_ms;
        println!("| {name} | {:.1} | {:.1} | {cpu:.2} | {latency:.2} |", own.cpu_ms, other.cpu_ms);
        if other.cpu_ms.max(other.latency_ms) > SLOW_MS {
            misses.check(&format!("{name}, against the peer"), cpu.max(latency), 1.0);
        }
        if matches!(request, Request::List { label: None, .. }) {
            misses.check(&format!("{name}, against the peer"), cpu, SERIES_LISTING_RATIO_MAX);
        }
    }
}

fn report_peer(saturn: &[Cost], peer: &[Cost], misses: &mut Misses) {
    compare_with_peer(REQUESTS, saturn, peer, misses);

    let ratio = mean_cpu_ms(saturn) / mean_cpu_ms(peer);
    println!("| Geometric mean | {:.1} | {:.1} | {ratio:.2} | |", mean_cpu_ms(saturn), mean_cpu_ms(peer));
    misses.check("The mean against the peer", ratio, MEAN_RATIO_MAX);
}

fn report_tenfold_series(large: &[Cost], small: &[Cost], misses: &mut Misses) {
    print_header(&["CPU time for ten times the series"]);
    for (((name, _), large), small) in REQUESTS.iter().zip(large).zip(small) {
        let ratio = large.cpu_ms / small.cpu_ms;
        println!("| {name} | {ratio:.1} |");
        misses.check(&format!("{name}, for ten times the series"), ratio, TENFOLD_SERIES_RATIO_MAX);
    }
}

async fn report_memory(saturn: &mut SystemUnderTest, day: View, misses: &mut Misses) -> Result<()> {
    print_header(&["Added memory, MiB"]);
    for &(name, request) in REQUESTS {
        let added = added_mib(saturn, request, day).await.context(name)?;
        println!("| {name} | {added:.0} |");
        misses.check(&format!("{name}, added MiB"), added, ADDED_MIB_MAX);
    }
    Ok(())
}

async fn report_tenfold_range(saturn: &mut SystemUnderTest, day: View, misses: &mut Misses) -> Result<()> {
    print_header(&["A tenth of a day, MiB", "A day at ten times the step, MiB"]);
    for &(name, request) in REQUESTS.iter().filter(|(_, request)| matches!(request, Request::Range(_))) {
        let short = added_mib(saturn, request, View { length_ms: day.length_ms / 10, ..day }).await?;
        let long = added_mib(saturn, request, View { step_ms: day.step_ms * 10, ..day }).await?;
        println!("| {name} | {short:.0} | {long:.0} |");
        misses.check(&format!("{name}, for ten times the range"), long / short, TENFOLD_RANGE_RATIO_MAX);
    }
    Ok(())
}
