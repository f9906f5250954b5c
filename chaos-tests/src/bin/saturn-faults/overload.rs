//! `make faults NAME=overload`: measures the impact of misbehaving clients on a node and on a well-behaved client. Writes
//! its table to `docs/reference/fault-tests.md`.

use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use saturn_chaos_tests::abuse::{Abuse, AbuseResult, AbuseRunner};
use saturn_chaos_tests::write_table;

/// Duration of the scenarios that do not end by themselves.
const SCENARIO_DURATION: Duration = Duration::from_secs(12);
/// Number of series that queries read.
const SERIES: usize = 100_000;
/// The node's memory limit.
const MEMORY_MIB: u64 = 1024;
/// The minimum share of the well-behaved client's writes that must be accepted.
const ACCEPTED_MIN: f64 = 0.95;

#[tokio::main]
pub(crate) async fn execute(file: &Path) -> Result<()> {
    let started = Instant::now();
    let mut node = AbuseRunner::start(MEMORY_MIB << 20, SERIES).await?;
    let mut results = Vec::new();
    for abuse in [
        Abuse::Flood(64),
        Abuse::Idle(17_000),
        Abuse::SlowHeaders(5000),
        Abuse::SilentWriters(600),
        Abuse::HeavyQueries(1),
        Abuse::HeavyQueries(50),
        Abuse::AllSamples,
        Abuse::SlowExpression,
        Abuse::NewSeries(100_000),
    ] {
        let result = node.run(abuse, SCENARIO_DURATION).await?;
        println!("{}", line(&result));
        results.push(result);
    }
    node.finish().await?;
    let lines: String = results.iter().map(|result| line(result) + "\n").collect();
    let minutes = started.elapsed().as_secs().div_ceil(60);
    let table = format!(
        "One node with {SERIES} series and a memory limit of {MEMORY_MIB} MiB; {minutes} minutes.\n\n\
         | Abuse | Normal writes accepted | Their p50, p99 | Memory: peak, before | Responses to the abuse |\n\
         |---|---|---|---|---|\n{lines}"
    );
    write_table(file, "overload", &table)?;
    for result in &results {
        ensure!(
            result.accepted() >= ACCEPTED_MIN,
            "{}: {:.3} of the writes were accepted",
            result.abuse,
            result.accepted()
        );
    }
    Ok(())
}

fn line(result: &AbuseResult) -> String {
    let AbuseResult { abuse, writes, latency, resident_bytes, responses: answers } = result;
    let [p50, p99] = latency.map(|latency| latency.as_millis());
    let [peak, before] = resident_bytes.map(|bytes| bytes >> 20);
    let percent = 100.0 * result.accepted();
    format!(
        "| {abuse} | {} of {} ({percent:.1} %) | {p50} ms, {p99} ms | {peak} MiB, {before} MiB | {answers} |",
        writes.1, writes.0
    )
}
