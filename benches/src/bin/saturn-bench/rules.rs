//! `rules` benchmark: CPU time of evaluating 1,000 rules over 100,000 series every 15 seconds, on three
//! Saturn nodes and on one Prometheus.
//!
//! Both receive the same samples at the same times, first without the rules and then with them. The
//! difference is reported. Run it with `make bench NAME=rules`.
use std::fmt::Write as _;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use clap::Args;
use saturn_benches::{
    Load, LoadOptions, PeerKind, SCRAPE_INTERVAL_MS, SystemUnderTest, describe_machine, send_all,
};
use saturn_chaos_tests::{QueryResponse, now_ms};

/// Samples per series that exist before the measurement begins: five minutes' worth.
const HISTORY_ROUNDS: usize = 21;
/// Rounds after loading the rules that are excluded from the measurement.
const WARM_UP_ROUNDS: usize = 4;
const RULES_PER_GROUP: usize = 10;
/// Number of distinct `team` label values in the load.
const TEAMS: usize = 17;
const METRICS: usize = 50;
/// Maximum relative difference between the query results of the two systems.
const DIFFERENCE_MAX: f64 = 0.01;

#[derive(Debug, Args)]
pub(crate) struct Options {
    /// Rules, in groups of ten.
    #[arg(long, default_value_t = 1000)]
    rules: usize,
    /// Series, with a sample each 15 seconds.
    #[arg(long, default_value_t = 100_000)]
    series: usize,
    /// Intervals of 15 seconds to measure without the rules, and as many with them.
    #[arg(long, default_value_t = 8)]
    rounds: usize,
}

/// A load that is consumed in scrape rounds.
struct Rounds {
    load: Load,
    per_round: usize,
    next: usize,
}

impl Rounds {
    fn take(&mut self, rounds: usize) -> Arc<Load> {
        let first = self.next * self.per_round;
        self.next += rounds;
        let requests = self.load.requests[first..self.next * self.per_round].to_vec();
        Arc::new(Load { requests, metrics: Vec::new(), ..self.load })
    }
}

#[tokio::main]
pub(crate) async fn execute(options: Options) -> Result<()> {
    println!("{}\n", describe_machine());
    let live = 2 * options.rounds + WARM_UP_ROUNDS;
    let start_ms = now_ms() + 60_000;
    let load = LoadOptions {
        series: options.series,
        rounds: HISTORY_ROUNDS + live,
        series_per_request: 2000,
        end_ms: start_ms + i64::try_from(live)? * SCRAPE_INTERVAL_MS,
    };
    let load = Load::encode(&load);
    let per_round = load.requests.len() / (HISTORY_ROUNDS + live);
    let mut rounds = Rounds { load, per_round, next: 0 };

    let systems = [SystemUnderTest::peer(PeerKind::Prometheus).await?, SystemUnderTest::saturn(3).await?];
    let history = rounds.take(HISTORY_ROUNDS);
    for system in &systems {
        send_all(&history, &system.endpoints(), 4).await?;
    }
    wait_until(start_ms).await;
    let without = measure_cpu(&systems, &mut rounds, options.rounds).await?;
    eprintln!("loading {} rules", options.rules);
    let groups: Vec<String> = (0..options.rules / RULES_PER_GROUP).map(rule_group).collect();
    for system in &systems {
        system.set_rules(&groups).await?;
    }
    measure_cpu(&systems, &mut rounds, WARM_UP_ROUNDS).await?;
    let with = measure_cpu(&systems, &mut rounds, options.rounds).await?;
    compare(&systems).await?;

    let seconds = (options.rounds as i64 * SCRAPE_INTERVAL_MS) as f64 / 1000.0;
    println!("| what | without rules | with {} rules | the rules |\n|---|---|---|---|", options.rules);
    for ((system, without), with) in systems.iter().zip(without).zip(with) {
        let [without, with] = [without, with].map(|cpu| cpu / seconds * 100.0);
        println!("| {} | {without:.1} % of a core | {with:.1} % | {:.1} % |", system.name(), with - without);
    }
    for system in systems {
        system.stop().await?;
    }
    Ok(())
}

/// Sends `count` rounds in real time, and returns the CPU time that each system used meanwhile.
async fn measure_cpu(systems: &[SystemUnderTest; 2], rounds: &mut Rounds, count: usize) -> Result<[f64; 2]> {
    let cpu = || -> Result<[f64; 2]> { Ok([systems[0].cpu_seconds()?, systems[1].cpu_seconds()?]) };
    let (before, start_ms) = (cpu()?, now_ms());
    for round in 1..=i64::try_from(count)? {
        let load = rounds.take(1);
        for system in systems {
            send_all(&load, &system.endpoints(), 1).await?;
        }
        wait_until(start_ms + round * SCRAPE_INTERVAL_MS).await;
    }
    let after = cpu()?;
    Ok([after[0] - before[0], after[1] - before[1]])
}

async fn wait_until(time_ms: i64) {
    let pause = u64::try_from(time_ms - now_ms()).unwrap_or(0);
    tokio::time::sleep(Duration::from_millis(pause)).await;
}

/// Returns a group of ten typical rules, half of which are alerts that do not fire. Each rule reads one
/// metric of one team, which is about 120 of 100,000 series.
fn rule_group(number: usize) -> String {
    let mut text = format!("name: bench-{number}\ninterval: 15s\nrules:\n");
    for rule in number * RULES_PER_GROUP..(number + 1) * RULES_PER_GROUP {
        let kinds = [
            "cpu_seconds_total",
            "network_receive_bytes_total",
            "memory_bytes",
            "disk_io_time_seconds_total",
            "up_info",
        ];
        let metric = rule % METRICS;
        let series = format!(
            "node_bench_{metric}_{}{{team=\"team-{}\"}}",
            kinds[metric % kinds.len()],
            rule / METRICS % TEAMS
        );
        let definition = match rule % 4 {
            0 => format!("record: bench:rate:{rule}\n  expr: sum by (instance) (rate({series}[5m]))"),
            1 => format!("alert: High{rule}\n  expr: {series} > 1e18"),
            2 => format!("record: bench:mean:{rule}\n  expr: avg by (mode) ({series})"),
            _ => {
                format!("alert: Fast{rule}\n  expr: sum by (instance) (rate({series}[5m])) > 1e18\n  for: 1m")
            }
        };
        writeln!(text, "- {definition}").expect("a string takes everything");
    }
    text
}

/// Checks that the recording rules produced the same results in both systems.
async fn compare(systems: &[SystemUnderTest; 2]) -> Result<()> {
    let mut found = Vec::new();
    for system in systems {
        let endpoint = system.endpoints().remove(0);
        let mut values = Vec::new();
        for function in ["count", "sum"] {
            let query = format!("{function}({{__name__=~\"bench:.*\"}})");
            let result: QueryResponse = endpoint.query(&query, now_ms() - SCRAPE_INTERVAL_MS).await?;
            values.push(result.single()?.parse::<f64>().context("a number")?);
        }
        found.push(values);
    }
    let [theirs, ours] = &found[..] else { unreachable!("there are two") };
    eprintln!("recorded series and their sum: {theirs:?}, {ours:?}");
    let is_near = |(a, b): (&f64, &f64)| (a - b).abs() <= DIFFERENCE_MAX * a.abs().max(1.0);
    ensure!(theirs[0] > 0.0 && theirs.iter().zip(ours).all(is_near), "{theirs:?} differs from {ours:?}");
    Ok(())
}
