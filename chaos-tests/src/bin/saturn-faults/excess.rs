//! `make faults NAME=excess`: measures a node that is offered ten times its peak load, the effect on its other tenants,
//! and a node on which each sample creates a new series. Writes its tables to `docs/reference/fault-tests.md`.

use std::path::Path;
use std::time::Duration;

use anyhow::{Result, ensure};
use saturn_chaos_tests::excess::{
    FEW_HOSTS, Load, NEW_LABEL, PhaseResult, PinnedNode, RetryPolicy, SAMPLES, p99,
};
use saturn_chaos_tests::write_table;

/// The node's memory limit.
const MEMORY_MIB: u64 = 1024;
/// Duration of the sustained overload.
const EXCESS: Duration = Duration::from_secs(120);
const NORMAL: Duration = Duration::from_secs(20);
/// The compared loads alternate, and the table has the medians of the rounds, because the speed of shared
/// machines varies over time.
const ROUNDS: u32 = 16;
const ROUND: Duration = Duration::from_secs(5);
/// The minimum share of its peak that the node must store under ten times that load.
const STORED_MIN: f64 = 0.8;
/// The share of the peak that a quiet tenant writes, and how much longer it may wait beside a noisy one. A
/// core that is never idle is shared in slices of some milliseconds.
const QUIET_PART: f64 = 0.05;
const QUIET_WAITS_LONGER_MAX: f64 = 0.010;
/// A second is calm if its median latency is at most this. With a full queue, requests wait for 100 ms.
const CALM: Duration = Duration::from_millis(25);
/// The node has recovered after this many consecutive calm seconds.
const CALM_SECONDS: usize = 3;

const LOAD: Load = Load::Hosts("load", FEW_HOSTS);
const QUIET: Load = Load::Hosts("quiet", FEW_HOSTS);

/// The memory limit of the node with a million series.
const MANY_MEMORY_MIB: u64 = 2048;
/// The number of hosts that have a million series together.
const MANY_HOSTS: usize = 1_000_000 / SAMPLES;
const MANY: Load = Load::Hosts("many", MANY_HOSTS);
/// Each series has a sample every 30 seconds.
const MANY_RATE: f64 = 1_000_000.0 / 30.0;
const NEW_RATE: f64 = 10_000.0;

const HEAD: &str = "| Load | Sent/s | Stored/s | p99, accepted | Rejected | p99, rejected | Memory |\n\
                    |---|---|---|---|---|---|---|";

#[tokio::main]
pub(crate) async fn execute(file: &Path) -> Result<()> {
    let writes = writes(file).await;
    new_series(file).await?;
    writes
}

/// Offers ten times the peak load.
async fn writes(file: &Path) -> Result<()> {
    let host = PinnedNode::start(MEMORY_MIB << 20, 100).await?;
    let mut peaks = vec![host.peak(LOAD, NORMAL).await?];
    let (mut waiting, mut immediate) = (Vec::new(), Vec::new());
    let (mut alone, mut beside_waiting, mut beside_immediate) = (Vec::new(), Vec::new(), Vec::new());
    for _ in 0..ROUNDS {
        peaks.push(host.peak(LOAD, ROUND).await?);
        let peak = median(&peaks);
        waiting.push(host.offer(LOAD, RetryPolicy::AfterDelay, 10.0 * peak, ROUND).await?);
        immediate.push(host.offer(LOAD, RetryPolicy::Immediately, 10.0 * peak, ROUND).await?);
        let quiet = || host.offer(QUIET, RetryPolicy::AfterDelay, QUIET_PART * peak, ROUND);
        alone.push(quiet().await?);
        for (retry, beside) in [
            (RetryPolicy::AfterDelay, &mut beside_waiting),
            (RetryPolicy::Immediately, &mut beside_immediate),
        ] {
            let noisy = host.offer(LOAD, retry, 10.0 * peak, ROUND);
            let (quiet, noisy) = tokio::join!(quiet(), noisy);
            noisy?;
            beside.push(quiet?);
        }
    }
    let peak = median(&peaks);

    // Sustained overload, with the same baseline load before and after it.
    let before = host.offer(LOAD, RetryPolicy::AfterDelay, 0.7 * peak, NORMAL).await?;
    let excess = host.offer(LOAD, RetryPolicy::Immediately, 10.0 * peak, EXCESS).await?;
    let after = host.offer(LOAD, RetryPolicy::AfterDelay, 0.7 * peak, NORMAL).await?;
    host.finish().await?;
    let was_calm = calm_after(&before).is_some();
    let recovered = calm_after(&after).unwrap_or(NORMAL.as_secs() as usize);

    let stored = median_of(&waiting, |phase| phase.accepted) / peak;
    let stored_of_immediate = median_of(&immediate, |phase| phase.accepted) / peak;
    let lines = [
        line("A: 10x peak, clients honor `Retry-After`", &waiting),
        line("B: 10x peak, clients retry immediately", &immediate),
        line("second tenant alone, at 5% of peak", &alone),
        line("second tenant during A", &beside_waiting),
        line("second tenant during B", &beside_immediate),
        line("70% of peak", &[before]),
        line("then B for 2 minutes", &[excess]),
        line("then 70% of peak again", &[after]),
    ];
    let table = format!(
        "One node with one core and a memory limit of {MEMORY_MIB} MiB. Its peak is {peak:.0} samples/s, in \
         requests of {SAMPLES} samples. It stores {:.0}% of its peak under load A and {:.0}% under load B. After \
         two minutes of overload, the median latency was below {} ms again within {} s.\n\n{HEAD}\n{}\n",
        100.0 * stored,
        100.0 * stored_of_immediate,
        CALM.as_millis(),
        recovered + 1,
        lines.join("\n")
    );
    println!("{table}");
    write_table(file, "excess", &table)?;
    let p99 = |rounds: &[PhaseResult]| median_of(rounds, |phase| phase.p99().as_secs_f64());
    let waited = p99(&beside_waiting) - p99(&alone);
    ensure!(stored >= STORED_MIN, "only {:.0} % of the peak were stored", 100.0 * stored);
    ensure!(
        beside_waiting.iter().chain(&beside_immediate).all(|phase| phase.failures() == 0),
        "the quiet tenant lost requests"
    );
    ensure!(
        waited <= QUIET_WAITS_LONGER_MAX,
        "the quiet tenant waits {:.0} ms longer beside a noisy one",
        1000.0 * waited
    );
    ensure!(was_calm, "70% of the peak was too much even before the excess: run this on an idle machine");
    ensure!(recovered < 10, "requests are slow {recovered} s after the excess");
    Ok(())
}

/// Returns after how many seconds of a phase the node was calm.
fn calm_after(phase: &PhaseResult) -> Option<usize> {
    let medians: Vec<Duration> = phase.medians().into_values().collect();
    medians.windows(CALM_SECONDS).position(|some| some.iter().all(|half| *half <= CALM))
}

/// Writes to a million existing series while many new ones arrive each second.
async fn new_series(file: &Path) -> Result<()> {
    let host = PinnedNode::start(MANY_MEMORY_MIB << 20, 100).await?;
    host.write(MANY, MANY_HOSTS).await?;
    host.set("many", "series_max=1000000")?;
    let alone = host.offer(MANY, RetryPolicy::AfterDelay, MANY_RATE, NORMAL).await?;
    let suggested_rule = format!("regex: {NEW_LABEL}");
    let (many, new, named) = tokio::join!(
        host.offer(MANY, RetryPolicy::AfterDelay, MANY_RATE, EXCESS),
        host.offer(Load::NewSeries("many"), RetryPolicy::Immediately, NEW_RATE, EXCESS),
        host.wait_cardinality("many", &suggested_rule)
    );
    let (many, new, named) = (many?, new?, named?);
    let lines = [
        line("samples of 1,000,000 series, every 30 s", std::slice::from_ref(&alone)),
        line("the same, during the explosion", std::slice::from_ref(&many)),
        line("new series", &[new]),
    ];
    let written = (MANY_HOSTS + alone.accepted_times.len() + many.accepted_times.len()) * SAMPLES;
    let found = host.samples("many").await?;
    host.finish().await?;
    let table = format!(
        "One node with one core and a memory limit of {MANY_MEMORY_MIB} MiB. `saturnctl metrics cardinality` \
         identified the label within {} s. The node stored {found} of {written} samples of existing series.\n\n{HEAD}\n{}\n",
        named.as_secs() + 1,
        lines.join("\n")
    );
    println!("{table}");
    write_table(file, "excess, new series", &table)?;
    ensure!(many.failures() == 0, "known series lost requests");
    ensure!(found == written, "{found} of {written} samples of known series are there");
    ensure!(named.as_secs() < 60, "the label was named after {} s", named.as_secs());
    Ok(())
}

fn median(values: &[f64]) -> f64 {
    let mut values = values.to_vec();
    values.sort_unstable_by(f64::total_cmp);
    values[values.len() / 2]
}

fn median_of(rounds: &[PhaseResult], metric: impl Fn(&PhaseResult) -> f64) -> f64 {
    median(&rounds.iter().map(metric).collect::<Vec<_>>())
}

/// Formats a table row with the medians of the rounds, the total of rejected requests, and the peak memory.
fn line(name: &str, rounds: &[PhaseResult]) -> String {
    let milliseconds = |time: Duration| 1000.0 * time.as_secs_f64();
    format!(
        "| {name} | {:.0} | {:.0} | {:.0} ms | {} requests | {:.0} ms | {} MiB |",
        median_of(rounds, |phase| phase.sent),
        median_of(rounds, |phase| phase.accepted),
        median_of(rounds, |phase| milliseconds(phase.p99())),
        rounds.iter().map(PhaseResult::failures).sum::<usize>(),
        median_of(rounds, |phase| milliseconds(p99(phase.rejected_times.iter().copied()))),
        rounds.iter().map(|phase| phase.resident_bytes).max().unwrap_or(0) >> 20
    )
}
