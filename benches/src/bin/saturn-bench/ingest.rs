//! `ingest` benchmark: samples per second, CPU seconds per million samples and bytes per sample, for one and
//! three Saturn nodes and for peers under the same load.
//!
//! Run it with `make bench NAME=ingest`. It starts the binaries in `SATURN_BIN_DIR`, which should be release
//! builds, and prints the table for `docs/reference/benchmarks.md`. The load generator is not measured, but it shares
//! the machine.

use std::sync::Arc;

use anyhow::Result;
use clap::Args;
use saturn_benches::{
    Load, LoadOptions, PeerSystem, SystemUnderTest, describe_machine, format_table, measure,
};
use saturn_chaos_tests::now_ms;

/// Measures ingestion.
#[derive(Debug, Args)]
pub(crate) struct Options {
    /// Number of series.
    #[arg(long, default_value_t = 100_000, value_parser = clap::value_parser!(u32).range(1..=10_000_000))]
    series: u32,
    /// Samples per series, 15 seconds apart.
    #[arg(long, default_value_t = 20, value_parser = clap::value_parser!(u32).range(1..=1000))]
    rounds: u32,
    /// Series in one request, one sample each.
    #[arg(long, default_value_t = 2000, value_parser = clap::value_parser!(u32).range(1..=100_000))]
    series_per_request: u32,
    /// Concurrent clients, each with one request in flight.
    #[arg(long, default_value_t = 8, value_parser = clap::value_parser!(u32).range(1..=256))]
    senders: u32,
    /// Sizes of the clusters to measure; `--nodes` alone: none, only peers.
    #[arg(long, value_delimiter = ',', num_args = 0.., default_values_t = [1, 3])]
    nodes: Vec<u8>,
    /// Peers to measure under the same load.
    #[arg(long, value_enum, num_args = 1..)]
    peer: Vec<PeerSystem>,
}

#[tokio::main(flavor = "current_thread")]
pub(crate) async fn execute(options: Options) -> Result<()> {
    let load = Arc::new(Load::encode(&LoadOptions {
        series: options.series as usize,
        rounds: options.rounds as usize,
        series_per_request: options.series_per_request as usize,
        end_ms: now_ms(),
    }));
    let mib = load.bytes() >> 20;
    eprintln!("{} requests, {} samples, {mib} MiB compressed", load.requests.len(), load.samples);
    let mut runs = Vec::new();
    for peer in &options.peer {
        let system = peer.start().await?;
        eprintln!("measuring {}", system.name());
        runs.push(measure(system, &load, options.senders as usize).await?);
    }
    for nodes in &options.nodes {
        let system = SystemUnderTest::saturn(usize::from(*nodes)).await?;
        eprintln!("measuring {}", system.name());
        runs.push(measure(system, &load, options.senders as usize).await?);
    }
    println!("{}.", describe_machine());
    println!(
        "{} series, {} samples per series, {} series per request, {} clients.\n",
        options.series, options.rounds, options.series_per_request, options.senders
    );
    print!("{}", format_table(&runs));
    Ok(())
}
