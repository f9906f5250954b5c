//! `migration` benchmark: the repeated work of a resumed import, and the latency of live writes meanwhile.
//!
//! Run it with `make bench NAME=migration`.

use std::time::Duration;

use anyhow::{Result, ensure};
use clap::Args;
use saturn_benches::describe_machine;
use saturn_chaos_tests::migration::{MigrationOptions, MigrationResult, migrate};

const REPEATED_MAX: f64 = 0.05;
const SLOWDOWN_MAX: f64 = 2.0;

#[derive(Debug, Args)]
pub(crate) struct Options {
    /// Scale of the reference workload.
    #[arg(long, default_value_t = 0.01)]
    scale: f64,
}

#[tokio::main]
pub(crate) async fn execute(options: Options) -> Result<()> {
    let baseline = Duration::from_secs(20);
    let results = migrate(MigrationOptions {
        scale: options.scale,
        interval_factor: 1,
        parallel: 4,
        with_default_shards: true,
        baseline,
        write_every: Duration::from_millis(20),
        with_low_priority: true,
    })
    .await?;

    println!("{}\n", describe_machine());
    println!("| Source | Samples | Read twice | Live write p99 before | During |\n|---|---|---|---|---|");
    for MigrationResult { source, samples, repeated, write_p99: [before, during] } in &results {
        println!("| {source} | {samples} | {:.1}% | {before:.1?} | {during:.1?} |", 100.0 * repeated);
    }

    for MigrationResult { source, repeated, write_p99: [before, during], .. } in results {
        ensure!(repeated <= REPEATED_MAX, "the import from {source} repeated too much");
        ensure!(
            during <= before.mul_f64(SLOWDOWN_MAX),
            "the import from {source} slowed live writes too much"
        );
    }
    Ok(())
}
