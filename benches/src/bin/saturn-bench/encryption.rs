//! `encryption` benchmark: the CPU time and disk usage of an encrypted node, as ratios to a plain one.
//!
//! Both nodes stay running and take turns with the same requests, because a machine's speed drifts.

use std::sync::Arc;

use anyhow::Result;
use clap::Args;
use saturn_benches::{Fleet, SCRAPE_INTERVAL_MS, SystemUnderTest, describe_machine, send_all};
use saturn_chaos_tests::{KeyFile, now_ms};

use crate::queries::{TimeRange, run_query, wait_until_idle};
use crate::query_set::QUERIES;

/// Scrapes in one hour, and in one turn of a node.
const ROUNDS: usize = 240;
const ROUNDS_PER_TURN: usize = 5;
const CLIENTS: usize = 8;

#[derive(Debug, Args)]
pub(crate) struct Options {
    /// Hosts with a hundred series each.
    #[arg(long, default_value_t = 1000)]
    hosts: usize,
    /// How often each query runs.
    #[arg(long, default_value_t = 10)]
    times: usize,
}

/// The plain node and the encrypted one.
struct Pair {
    nodes: [SystemUnderTest; 2],
    cpu_seconds: [f64; 2],
}

impl Pair {
    /// Both nodes, in an order that alternates.
    fn in_turn(&self, turn: usize) -> [&SystemUnderTest; 2] {
        [turn % 2, 1 - turn % 2].map(|index| &self.nodes[index])
    }

    /// Returns the CPU time of each node since the last call.
    fn take_cpu_seconds(&mut self) -> Result<[f64; 2]> {
        let now = [self.nodes[0].cpu_seconds()?, self.nodes[1].cpu_seconds()?];
        let before = std::mem::replace(&mut self.cpu_seconds, now);
        Ok([now[0] - before[0], now[1] - before[1]])
    }

    /// Empties the caches of both nodes.
    async fn restart(&mut self) -> Result<()> {
        for node in &mut self.nodes {
            node.stop_and_restart().await?;
            wait_until_idle(node).await?;
        }
        self.take_cpu_seconds().map(drop)
    }

    async fn run_queries(&self, range: TimeRange, times: usize) -> Result<()> {
        for (_, query) in QUERIES {
            for time in 0..times {
                for node in self.in_turn(time) {
                    run_query(&node.query_endpoints()[0], query, range, time).await?;
                }
            }
        }
        Ok(())
    }
}

fn print_row(name: &str, [plain, encrypted]: [f64; 2]) {
    println!("| {name} | {plain:.2} | {encrypted:.2} | {:.3} |", encrypted / plain);
}

#[tokio::main]
pub(crate) async fn execute(options: Options) -> Result<()> {
    let key = KeyFile::create("first")?;
    let admin = "--web.enable-admin-api";
    let nodes = [
        SystemUnderTest::saturn_with(&[admin]).await?,
        SystemUnderTest::saturn_with(&[admin, &key.flag()]).await?,
    ];
    let mut pair = Pair { nodes, cpu_seconds: [0.0; 2] };
    println!("{}.\n\n| | Plain | Encrypted | Ratio |\n|---|---|---|---|", describe_machine());

    let end_ms = now_ms();
    let range = TimeRange { start_ms: end_ms - i64::try_from(ROUNDS)? * SCRAPE_INTERVAL_MS, end_ms };
    let fleet = Fleet::new(options.hosts);
    pair.take_cpu_seconds()?;
    for (turn, first) in (0..ROUNDS).step_by(ROUNDS_PER_TURN).enumerate() {
        let load = Arc::new(fleet.load(first..first + ROUNDS_PER_TURN, range.start_ms));
        for node in pair.in_turn(turn) {
            send_all(&load, &node.endpoints(), CLIENTS).await?;
        }
    }
    let megabytes = |bytes: f64| bytes / 1e6;
    let wal = "saturn_storage_wal_written_bytes_total";
    print_row(
        "Written to the WAL, MB",
        [pair.nodes[0].own_metric(wal).await?, pair.nodes[1].own_metric(wal).await?].map(megabytes),
    );
    pair.nodes.iter().try_for_each(SystemUnderTest::compact)?;
    print_row("Ingestion with flush and compaction, CPU seconds", pair.take_cpu_seconds()?);

    for (name, times) in [("First run of each query after a restart", 1), ("Queries", options.times)] {
        pair.restart().await?;
        pair.run_queries(range, times).await?;
        print_row(&format!("{name}, CPU seconds"), pair.take_cpu_seconds()?);
    }

    let [plain, encrypted] = pair.nodes;
    print_row(
        "Data directory, MB",
        [plain.stop().await?, encrypted.stop().await?].map(|bytes| megabytes(bytes as f64)),
    );
    Ok(())
}
