//! The simulator's tests: batches of seeds must pass, and each injected bug must be detected.

use std::sync::Mutex;
use std::sync::atomic::{AtomicU64, Ordering};

use crate::coverage::Coverage;
use crate::injected_bugs::Bug;
use crate::world::run;

/// Seeds of `make test-models`.
const SEEDS: u64 = 150;
/// One in this many seeds is run twice, to check that runs are deterministic.
const TWICE_EVERY: u64 = 8;
/// Seeds that once failed.
const REGRESSIONS: &str = include_str!("regressions.txt");

fn env_number(name: &str) -> Option<u64> {
    let text = std::env::var(name).ok()?;
    Some(text.parse().unwrap_or_else(|_| panic!("{name} is not a number: {text}")))
}

fn regressions() -> Vec<u64> {
    let lines = REGRESSIONS.lines().map(|line| line.split('#').next().unwrap_or_default().trim());
    lines.filter(|line| !line.is_empty()).map(|line| line.parse().expect("a seed a line")).collect()
}

/// Runs a seed, twice for some seeds. Returns the failure, if any, and the coverage.
fn check(seed: u64) -> (Result<u64, String>, Coverage) {
    let first = run(seed, None, false);
    let is_repeatable = !seed.is_multiple_of(TWICE_EVERY) || run(seed, None, false).hash == first.hash;
    let replay = format!("SATURN_SEED={seed} SATURN_TRACE=1 make long NAME=simulate");
    let result = match first.violation {
        Some(text) => Err(format!("seed {seed}: {text}\nreplay it with: {replay}")),
        None if !is_repeatable => {
            Err(format!("seed {seed} does not give the same twice: something draws from outside\n{replay}"))
        }
        None => Ok(first.events),
    };
    (result, first.marks)
}

/// Runs seeds on `threads` threads, and fails with the first failing seeds.
fn batch(seeds: &[u64], threads: usize) -> (u64, Coverage) {
    let (next, events) = (AtomicU64::new(0), AtomicU64::new(0));
    let (all, failures) = (Mutex::new(Coverage::default()), Mutex::new(Vec::new()));
    std::thread::scope(|scope| {
        for _ in 0..threads {
            scope.spawn(|| {
                while let Some(seed) = seeds.get(next.fetch_add(1, Ordering::Relaxed) as usize) {
                    let (result, marks) = check(*seed);
                    all.lock().expect("no panic").add(&marks);
                    match result {
                        Ok(count) => _ = events.fetch_add(count, Ordering::Relaxed),
                        Err(text) => failures.lock().expect("no panic").push(text),
                    }
                    if failures.lock().expect("no panic").len() >= 5 {
                        break;
                    }
                }
            });
        }
    });
    let failures = failures.into_inner().expect("no panic");
    assert!(failures.is_empty(), "{}", failures.join("\n\n"));
    (events.into_inner(), all.into_inner().expect("no panic"))
}

#[test]
fn no_seed_loses_or_hides_a_write() {
    if let Some(seed) = env_number("SATURN_SEED") {
        let outcome = run(seed, None, env_number("SATURN_TRACE").is_some());
        outcome.trace.iter().for_each(|line| report(line));
        assert_eq!(outcome.violation, None, "seed {seed}");
        return;
    }
    let count = env_number("SATURN_SEEDS");
    let mut seeds = regressions();
    seeds.extend(0..count.unwrap_or(SEEDS));
    seeds.retain(|seed| *seed >= env_number("SATURN_FROM").unwrap_or(0));
    let threads =
        if count.is_some() { std::thread::available_parallelism().map_or(1, usize::from) } else { 1 };
    let started = std::time::Instant::now();
    let (events, marks) = batch(&seeds, threads);
    let secs = started.elapsed().as_secs_f64();
    let count = seeds.len();
    report(&format!(
        "{count} seeds, every {TWICE_EVERY}th twice, {events} events, {secs:.1} s on {threads} threads"
    ));
    report(&marks.to_string());
    assert_eq!(marks.unseen(), [], "situations that no seed was in");
}

/// Prints a summary, which is visible with `--nocapture`.
#[expect(clippy::print_stdout, reason = "tests' output is for people")]
fn report(text: &str) {
    println!("{text}");
}

/// Fails unless one of `seeds` seeds detects the injected bug.
fn assert_detected(bug: Bug, seeds: u64) {
    let seeds = env_number("SATURN_SEEDS").unwrap_or(seeds);
    let found = (0..seeds).find_map(|seed| Some((seed, run(seed, Some(bug), false).violation?)));
    assert!(found.is_some(), "{bug:?} is not found within {seeds} seeds");
    if let Some((seed, violation)) = found {
        report(&format!("{bug:?}: seed {seed}: {violation}"));
    }
}

#[test]
fn detects_skipped_barrier() {
    assert_detected(Bug::SkippedBarrier, 90);
}

#[test]
fn detects_skipped_fence() {
    assert_detected(Bug::SkippedFence, 20);
}

#[test]
fn detects_two_step_move() {
    assert_detected(Bug::TwoStepMove, 200);
}

#[test]
fn detects_quorum_of_any_two_of_four() {
    assert_detected(Bug::AnyTwoOfFour, 20);
}

#[test]
fn detects_unfenced_source() {
    assert_detected(Bug::UnfencedSource, 20);
}

#[test]
fn detects_accepted_stale_epoch() {
    assert_detected(Bug::StaleEpochAccepted, 20);
}

#[test]
fn detects_source_that_does_not_drain_appends() {
    assert_detected(Bug::UndrainedSource, 60);
}

#[test]
fn detects_acknowledgement_before_sync() {
    assert_detected(Bug::AckBeforeSync, 20);
}

#[test]
fn detects_copy_dropped_without_epoch_check() {
    assert_detected(Bug::DropWithoutEpochCheck, 450);
}

#[test]
fn detects_read_without_final_epoch_check() {
    assert_detected(Bug::ReadWithoutFinalCheck, 90);
}

#[test]
fn detects_missed_deletion() {
    assert_detected(Bug::DeletionMissed, 100);
}

#[test]
fn detects_repair_that_resurrects_deleted_samples() {
    assert_detected(Bug::RepairWithoutEpochCheck, 200);
}

#[test]
fn detects_group_that_stays_leaderless() {
    assert_detected(Bug::SingleCampaign, 50);
}

#[test]
fn detects_deletion_that_does_not_drain_appends() {
    assert_detected(Bug::UndrainedDeletion, 200);
}

#[test]
fn detects_shards_that_start_before_they_are_announced() {
    assert_detected(Bug::UnannouncedShards, 100);
}

#[test]
fn detects_reader_that_misses_new_shards() {
    assert_detected(Bug::OutdatedReaderServed, 300);
}
