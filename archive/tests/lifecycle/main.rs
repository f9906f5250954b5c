//! Random sequences of everything that happens to old samples, on three real storage engines and a real archive in a folder.
//!
//! After each step, the replicas' answers are compared with a reference model, and the archive may have shrunk only by deletions.
//! `SATURN_SEQUENCES` sets how many sequences run, and `SATURN_SEED` the first.

mod cluster;
mod old_objects;
mod reference;
mod steps;

use anyhow::{Context as _, Result, ensure};

use steps::Sequence;

const SEQUENCES: u64 = 12;
const STEPS: usize = 40;

fn setting(name: &str, default: u64) -> Result<u64> {
    std::env::var(name).map_or(Ok(default), |text| text.parse().context(name.to_owned()))
}

#[expect(clippy::print_stdout, reason = "the test runner shows it with the test")]
fn run_every_other(parity: u64) -> Result<()> {
    let (first, count) = (setting("SATURN_SEED", 0)?, setting("SATURN_SEQUENCES", SEQUENCES)?);
    let mut failed = Vec::new();
    for seed in (first..first + count).filter(|seed| seed % 2 == parity) {
        let mut sequence = Sequence::new(seed)?;
        if let Err(error) = sequence.run(STEPS) {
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
