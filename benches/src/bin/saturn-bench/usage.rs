//! `usage` benchmark: the CPU time of ingestion with a usage label and group limits, as a ratio to that without, and the
//! latency of a month's report by that label.
//!
//! Both nodes stay running and take turns with the same requests, because a machine's speed drifts.

use std::sync::Arc;
use std::time::Instant;

use anyhow::{Result, bail, ensure};
use clap::Args;
use saturn_benches::{Fleet, SCRAPE_INTERVAL_MS, SystemUnderTest, describe_machine, median, send_all};
use saturn_chaos_tests::remote_write::Series;
use saturn_chaos_tests::{Cluster, now_ms};
use serde_json::Value;

use crate::queries::wait_until_idle;

/// Scrapes in half an hour, so that all series are active.
const ROUNDS: usize = 120;
const CLIENTS: usize = 8;
const MINUTE_MS: i64 = 60_000;
const MINUTES: i64 = 30 * 24 * 60;
const REPORTS: usize = 5;

#[derive(Debug, Args)]
pub(crate) struct Options {
    /// Hosts with a hundred series each. Each is a group.
    #[arg(long, default_value_t = 500)]
    hosts: usize,
    /// Groups in the report.
    #[arg(long, default_value_t = 100)]
    teams: usize,
}

fn cluster_of(system: &SystemUnderTest) -> Result<&Cluster> {
    let SystemUnderTest::Saturn(cluster) = system else { bail!("it is a peer") };
    Ok(cluster)
}

async fn compare_ingestion(hosts: usize) -> Result<()> {
    let nodes = [SystemUnderTest::saturn(1).await?, SystemUnderTest::saturn(1).await?];
    let settings = ["tenant", "set", "--all", "usage_label=instance", "series_per_group_max=100000"];
    cluster_of(&nodes[1])?.saturnctl(0, &settings)?;

    let (fleet, start_ms) = (Fleet::new(hosts), now_ms() - i64::try_from(ROUNDS)? * SCRAPE_INTERVAL_MS);
    let before = [nodes[0].cpu_seconds()?, nodes[1].cpu_seconds()?];
    for round in 0..ROUNDS {
        let load = Arc::new(fleet.load(round..round + 1, start_ms));
        for index in [round % 2, 1 - round % 2] {
            send_all(&load, &nodes[index].endpoints(), CLIENTS).await?;
        }
    }

    let [plain, labelled] = [nodes[0].cpu_seconds()? - before[0], nodes[1].cpu_seconds()? - before[1]];
    println!(
        "Ingestion: {plain:.2} CPU seconds, and {labelled:.2} with a usage label: {:.3}",
        labelled / plain
    );
    for node in nodes {
        node.stop().await?;
    }
    Ok(())
}

/// Stores the usage that three nodes record in 30 days, and reports it.
async fn time_report(teams: usize) -> Result<()> {
    let system = SystemUnderTest::saturn_with(&["--web.enable-admin-api"]).await?;
    let (cluster, end_ms) = (cluster_of(&system)?, now_ms() / MINUTE_MS * MINUTE_MS);
    let start_ms = end_ms - MINUTES * MINUTE_MS;
    let samples =
        Vec::from_iter((1..=MINUTES).map(|n| (start_ms + n * MINUTE_MS, (1000 + n * n % 97) as f64)));
    let of_nodes =
        ["samples", "series"].into_iter().flat_map(|name| ["a", "b", "c"].map(|node| (name, node)));
    for (name, node) in of_nodes.chain([("total_series", "a")]) {
        for team in (0..teams).map(|team| format!("team-{team}")) {
            let name = format!("saturn_usage_group_{name}");
            let labels = [
                ("__name__", &*name),
                ("label", "team"),
                ("node", node),
                ("tenant", "shop"),
                ("value", &team),
            ];
            cluster
                .endpoint(0, "saturn-usage")
                .write(&[Series::new(&labels, &samples)])
                .await?
                .check(204, "")?;
        }
    }
    system.compact()?;
    wait_until_idle(&system).await?;

    let mut seconds = Vec::new();
    for later_ms in (0..).map(|run| run * 1000).take(REPORTS) {
        // The range moves, as that of the current month does. Later runs read most of it from the cache.
        let [start, end] = [start_ms, end_ms].map(|ms| ((ms + later_ms) / 1000).to_string());
        let command = format!("tenant usage shop --by team --start {start} --end {end} --step 32d -o json");
        let started = Instant::now();
        let report = cluster.saturnctl(0, &Vec::from_iter(command.split(' ')))?;
        seconds.push(started.elapsed().as_secs_f64());

        let rows: Vec<Value> = serde_json::from_str(&report)?;
        let expected = 3 * samples.iter().map(|(_, value)| *value as u64).sum::<u64>();
        ensure!(rows.len() == teams && rows.iter().all(|row| row["samples"] == expected), "{report}");
    }
    println!(
        "Report of {teams} groups: {:.2} s at first, and a median of {:.2} s",
        seconds[0],
        median(seconds.clone())
    );
    system.stop().await.map(drop)
}

#[tokio::main]
pub(crate) async fn execute(options: Options) -> Result<()> {
    println!("{}.\n", describe_machine());
    compare_ingestion(options.hosts).await?;
    time_report(options.teams).await
}
