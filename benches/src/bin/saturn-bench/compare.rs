//! `compare` benchmark: the cost of ingestion and queries, as a ratio to another build of Saturn.
//!
//! A machine's speed drifts by far more than most changes cost. So both builds stay running and take turns
//! with the same requests, and each figure is the median ratio of such pairs. Run it with `make bench NAME=compare`.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use clap::Args;
use saturn_benches::{Fleet, SCRAPE_INTERVAL_MS, SystemUnderTest, describe_machine, median, send_all};
use saturn_chaos_tests::now_ms;

use crate::queries::{TimeRange, run_query, wait_until_idle};
use crate::query_set::QUERIES;

/// Scrapes in one hour, and in one turn of a build.
const ROUNDS: usize = 240;
const ROUNDS_PER_TURN: usize = 5;
const CLIENTS: usize = 8;
/// The number of different end times of a query.
const END_TIMES: usize = 60;

#[derive(Debug, Args)]
pub(crate) struct Options {
    /// The server binary of the other build.
    baseline: PathBuf,
    /// Hosts with a hundred series each.
    #[arg(long, default_value_t = 1000)]
    hosts: usize,
    /// Seconds for which each query is repeated.
    #[arg(long, default_value_t = 8, value_parser = clap::value_parser!(u64).range(1..))]
    seconds: u64,
    /// Sizes of the clusters to measure.
    #[arg(long, value_delimiter = ',', default_values_t = [1, 3])]
    nodes: Vec<u8>,
}

/// The baseline and this build.
type Builds = [SystemUnderTest; 2];

#[tokio::main]
pub(crate) async fn execute(options: Options) -> Result<()> {
    println!("{}.", describe_machine());
    for nodes in options.nodes.iter().copied().map(usize::from) {
        let builds = [
            SystemUnderTest::other_build(nodes, &options.baseline).await?,
            SystemUnderTest::saturn(nodes).await?,
        ];
        println!("\n| {} | Ratio to the baseline |\n|---|---|", builds[0].name());
        let end_ms = now_ms();
        let range = TimeRange { start_ms: end_ms - i64::try_from(ROUNDS)? * SCRAPE_INTERVAL_MS, end_ms };
        println!("| Ingestion | {:.3} |", ingest(&builds, &Fleet::new(options.hosts), range.start_ms).await?);
        for build in &builds {
            wait_until_idle(build).await?;
        }
        query(&builds, range, Duration::from_secs(options.seconds)).await?;
        for build in builds {
            build.stop().await?;
        }
    }
    Ok(())
}

/// Measures both builds, and returns the ratio. The order alternates with `turn`.
async fn ratio(
    builds: &Builds,
    turn: usize,
    mut measure: impl AsyncFnMut(&SystemUnderTest) -> Result<Duration>,
) -> Result<f64> {
    let mut took = [Duration::ZERO; 2];
    for index in [turn % 2, 1 - turn % 2] {
        took[index] = measure(&builds[index]).await?;
    }
    Ok(took[1].div_duration_f64(took[0]))
}

async fn ingest(builds: &Builds, fleet: &Fleet, start_ms: i64) -> Result<f64> {
    let mut ratios = Vec::new();
    for first in (0..ROUNDS).step_by(ROUNDS_PER_TURN) {
        let load = Arc::new(fleet.load(first..first + ROUNDS_PER_TURN, start_ms));
        let send =
            async |build: &SystemUnderTest| Ok(send_all(&load, &build.endpoints(), CLIENTS).await?.elapsed);
        ratios.push(ratio(builds, ratios.len(), send).await?);
    }
    Ok(median(ratios))
}

/// Prints the ratio of each query's latency, and their geometric mean.
async fn query(builds: &Builds, range: TimeRange, duration: Duration) -> Result<()> {
    let mut product = 1.0;
    for (name, query) in QUERIES {
        let (began, mut ratios) = (Instant::now(), Vec::new());
        while began.elapsed() < duration {
            let (turn, mut items) = (ratios.len(), Vec::new());
            let run = async |build: &SystemUnderTest| {
                let endpoints = build.query_endpoints();
                let (took, count) =
                    run_query(&endpoints[turn % endpoints.len()], query, range, turn % END_TIMES).await?;
                items.push(count);
                Ok(took)
            };
            ratios.push(ratio(builds, turn, run).await?);
            ensure!(items[0] == items[1], "{name}: the results have {items:?} items");
        }
        let typical = median(ratios);
        println!("| {name} | {typical:.3} |");
        product *= typical;
    }
    println!("| Geometric mean of the queries | {:.3} |", product.powf(1.0 / QUERIES.len() as f64));
    Ok(())
}
