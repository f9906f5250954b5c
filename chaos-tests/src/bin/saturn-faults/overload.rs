//! `make overload`: what clients without manners cost a node, and those who behave beside them, as the table in
//! `docs/reliability.md`.

use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use saturn_chaos_tests::abuse::{Abuse, Bill, Victim};
use saturn_chaos_tests::write_table;

/// How long what does not end by itself lasts.
const LASTING: Duration = Duration::from_secs(12);
/// Series that queries ask for.
const SERIES: usize = 100_000;
/// What the node may use of memory.
const MEMORY_MIB: u64 = 1024;
/// At least this part of a bystander's writes must be accepted.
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
