//! `make overload`: measures the impact of misbehaving clients on a node and on a well-behaved client. Writes
//! its table to `docs/reliability.md`.

use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use saturn_chaos_tests::abuse::{Abuse, Bill, Victim};
use saturn_chaos_tests::write_table;

/// Duration of the scenarios that do not end by themselves.
const LASTING: Duration = Duration::from_secs(12);
/// Number of series that queries read.
const SERIES: usize = 100_000;
/// The node's memory limit.
const MEMORY_MIB: u64 = 1024;
/// The minimum share of the well-behaved client's writes that must be accepted.
const ACCEPTED_MIN: f64 = 0.95;

#[tokio::main]
pub(crate) async fn execute(file: &Path) -> Result<()> {
    let started = Instant::now();
    let mut victim = Victim::start(MEMORY_MIB << 20, SERIES).await?;
    let mut bills = Vec::new();
    for abuse in [
        Abuse::Flood(64),
        Abuse::Idle(17_000),
        Abuse::SlowHeaders(5000),
        Abuse::SilentWriters(600),
        Abuse::HeavyQueries(1),
        Abuse::HeavyQueries(50),
        Abuse::Everything,
        Abuse::SlowExpression,
        Abuse::NewSeries(100_000),
    ] {
        let bill = victim.suffer(abuse, LASTING).await?;
        println!("{}", line(&bill));
        bills.push(bill);
    }
    victim.finish().await?;
    let lines: String = bills.iter().map(|bill| line(bill) + "\n").collect();
    let minutes = started.elapsed().as_secs().div_ceil(60);
    let table = format!(
        "One node with {SERIES} series, killed if it takes more than {MEMORY_MIB} MiB of memory; {minutes} minutes.\n\n\
         | abuse | normal client's writes accepted | p50, p99 of these | memory at its peak, before | answers to the abuse |\n\
         |---|---|---|---|---|\n{lines}"
    );
    write_table(file, "overload", &table)?;
    for bill in &bills {
        ensure!(
            bill.accepted() >= ACCEPTED_MIN,
            "{}: {:.3} of the writes were accepted",
            bill.abuse,
            bill.accepted()
        );
    }
    Ok(())
}

fn line(bill: &Bill) -> String {
    let Bill { abuse, writes, latency, resident_bytes, answers } = bill;
    let [half, most] = latency.map(|latency| latency.as_millis());
    let [peak, before] = resident_bytes.map(|bytes| bytes >> 20);
    let percent = 100.0 * bill.accepted();
    format!(
        "| {abuse} | {} of {} ({percent:.1} %) | {half} ms, {most} ms | {peak} MiB, {before} MiB | {answers} |",
        writes.1, writes.0
    )
}
