//! Randomized lifecycle tests: sequences of all operations on old samples, with three real storage engines
//! and a real archive in a directory.
//!
//! After each step, the replicas' query results are compared with a reference model, and the archive may have
//! shrunk only by deletions. `SATURN_SEQUENCES` sets how many sequences run, and `SATURN_SEED` the first
//! seed.

mod cluster;
mod late_objects;
mod old_objects;
mod reference;
mod steps;

use std::panic::{AssertUnwindSafe, catch_unwind};

use anyhow::{Context as _, Result, anyhow, ensure};

use cluster::Bug;
use steps::Sequence;

const SEQUENCES: u64 = 12;
const STEPS: usize = 40;

fn env_number(name: &str, default: u64) -> Result<u64> {
    std::env::var(name).map_or(Ok(default), |text| text.parse().context(name.to_owned()))
}

fn run_every_other(parity: u64) -> Result<()> {
    let (first, count) = (env_number("SATURN_SEED", 0)?, env_number("SATURN_SEQUENCES", SEQUENCES)?);
    run((first..first + count).filter(|seed| seed % 2 == parity))
}

#[expect(clippy::print_stdout, reason = "the test runner shows it with the test")]
fn run(seeds: impl IntoIterator<Item = u64>) -> Result<()> {
    let mut failed = Vec::new();
    for seed in seeds {
        let mut sequence = Sequence::new(seed, None)?;
        let outcome = catch_unwind(AssertUnwindSafe(|| sequence.run(STEPS)));
        if let Err(error) = outcome.unwrap_or_else(|_| Err(anyhow!("panicked"))) {
            println!("seed {seed}: {error:#}\n  {}", sequence.history.join("\n  "));
            failed.push(seed);
        }
    }
    ensure!(failed.is_empty(), "violations with the seeds {failed:?}");
    Ok(())
}

#[test]
fn old_samples_survive_their_life_cycle_even_seeds() -> Result<()> {
    run_every_other(0)
}

#[test]
fn old_samples_survive_their_life_cycle_odd_seeds() -> Result<()> {
    run_every_other(1)
}

/// In these sequences, a new replica has no downsampled data in the time range of a deletion that the archive has not applied yet.
#[test]
fn a_new_replica_reads_no_deleted_samples_from_the_archive() -> Result<()> {
    run([576, 1029])
}

#[test]
fn defects_in_added_shards_are_detected() {
    for bug in [Bug::DeletionMissesAddedShard, Bug::RestoreMissesAddedShard] {
        let fails = |seed| Sequence::new(seed, Some(bug)).expect("started").run(STEPS).is_err();
        assert!((0..100).step_by(5).any(fails), "{bug:?} is not detected");
    }
}
