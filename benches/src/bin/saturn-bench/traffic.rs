//! `traffic` benchmark: the bytes that three replicas exchange for each sample, compared with another build.
//!
//! Run it with `make bench NAME=traffic`. It needs `ss` from iproute2.

use std::path::PathBuf;
use std::process::Command;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use clap::Args;
use saturn_benches::{Fleet, SCRAPE_INTERVAL_MS, SystemUnderTest, send_all};
use saturn_chaos_tests::now_ms;

const NODES: usize = 3;
const CLIENTS: usize = 4;
/// After these, every node has received most series once.
const WARM_UP_ROUNDS: usize = 20;
const ROUNDS: usize = 60;
const BYTES_PER_SAMPLE_MAX: f64 = 18.0;

#[derive(Debug, Args)]
pub(crate) struct Options {
    /// The server binary of a build to compare with.
    old: Option<PathBuf>,
    /// Hosts with a hundred series each.
    #[arg(long, default_value_t = 1000)]
    hosts: usize,
}

#[tokio::main]
pub(crate) async fn execute(options: Options) -> Result<()> {
    println!("| Build | Bytes per sample |\n|---|---|");
    let own = measure(SystemUnderTest::saturn(NODES).await?, options.hosts).await?;
    println!("| this | {own:.1} |");

    if let Some(old) = &options.old {
        let other = measure(SystemUnderTest::other_build(NODES, old).await?, options.hosts).await?;
        println!("| other | {other:.1} |");
    }
    ensure!(own <= BYTES_PER_SAMPLE_MAX, "the traffic exceeds {BYTES_PER_SAMPLE_MAX} bytes per sample");
    Ok(())
}

async fn measure(system: SystemUnderTest, hosts: usize) -> Result<f64> {
    let fleet = Fleet::new(hosts);
    let start_ms = now_ms() - ROUNDS as i64 * SCRAPE_INTERVAL_MS;
    send_all(&Arc::new(fleet.load(0..WARM_UP_ROUNDS, start_ms)), &system.endpoints(), CLIENTS).await?;
    let load = Arc::new(fleet.load(WARM_UP_ROUNDS..ROUNDS, start_ms));

    let before = sent_bytes(&system).await?;
    send_all(&load, &system.endpoints(), CLIENTS).await?;
    let sent = sent_bytes(&system).await?.checked_sub(before).context("a connection was closed")?;

    system.stop().await?;
    Ok(sent as f64 / load.samples as f64)
}

/// The payload that the nodes have sent over their open TCP connections.
async fn sent_bytes(system: &SystemUnderTest) -> Result<u64> {
    // The third copy of a write may follow its acknowledgement.
    tokio::time::sleep(Duration::from_secs(1)).await;
    let output = Command::new("ss").args(["--tcp", "--info", "--processes", "--oneline"]).output();
    let sockets = String::from_utf8(output.context("cannot run ss")?.stdout)?;

    let owners = Vec::from_iter(system.pids()?.iter().map(|pid| format!("pid={pid},")));
    let own = sockets.lines().filter(|socket| owners.iter().any(|owner| socket.contains(owner)));
    let counts = own.flat_map(str::split_whitespace).filter_map(|field| field.strip_prefix("bytes_acked:"));
    Ok(counts.map(str::parse::<u64>).sum::<Result<_, _>>()?)
}
