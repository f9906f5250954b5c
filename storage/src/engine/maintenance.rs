//! Background maintenance: periodically evicts idle series from memory, and runs retention and compaction.
//!
//! One thread runs retention and compaction, unless an operator requests a round. It works window by window
//! and yields to a requested flush, because a flush frees memory and the WAL. Corruption in one window does
//! not stop the others. A second thread evicts idle series and updates the gauges, because one compaction can
//! take many intervals.

use std::io;
use std::panic::AssertUnwindSafe;
use std::time::{Duration, Instant};

use crate::engine::store::Store;
use crate::error::StorageError;
use crate::segments::compaction::{self, CompactionOutcome};
use crate::segments::{expiry, label_lists, live, tier_compaction};

/// How long a round waits for a requested flush before it checks again.
const FLUSH_YIELD: Duration = Duration::from_millis(100);

/// The maintenance thread: runs a round at every interval until it is stopped.
pub(crate) fn run_guarded(store: &Store) {
    let run = || {
        while !store.maintenance_stop.wait(store.options.maintenance_interval) {
            match run_round(store) {
                Ok(()) => {}
                // The WAL has already logged the reason.
                Err(StorageError::Failed { .. } | StorageError::Closed) => return,
                Err(error) => tracing::error!(
                    error = &error as &dyn std::error::Error,
                    "storage maintenance failed; retrying later"
                ),
            }
        }
    };
    if std::panic::catch_unwind(AssertUnwindSafe(run)).is_err() {
        store.wal().fail(io::Error::other("the maintenance thread panicked"));
    }
}

/// The sweep thread: evicts idle series and updates the gauges at every interval until it is stopped.
pub(crate) fn run_sweeps_guarded(store: &Store) {
    let run = || {
        while !store.maintenance_stop.wait(store.options.maintenance_interval) {
            store.sweep();
        }
    };
    if std::panic::catch_unwind(AssertUnwindSafe(run)).is_err() {
        store.wal().fail(io::Error::other("the sweep thread panicked"));
    }
}

/// Runs one round and records its metrics, for the thread or for `Engine::compact`. Rounds do not overlap: a
/// second one waits.
pub(crate) fn run_round(store: &Store) -> Result<(), StorageError> {
    let _only_one = store.maintaining.lock();
    let started = Instant::now();
    let outcome = round(store);
    match &outcome {
        Err(StorageError::Failed { .. } | StorageError::Closed) => return outcome,
        Err(_) => _ = store.metrics.compaction_failures.inc(),
        Ok(()) => {}
    }
    store.metrics.maintenance_runs.inc();
    store.metrics.maintenance_duration.observe(started.elapsed().as_secs_f64());
    outcome
}

fn round(store: &Store) -> Result<(), StorageError> {
    let expire = || expiry::expire(store, store.options.clock.now_ms());
    // Compactions use the time at the start, so that windows that close later do not prolong the round.
    let started_ms = store.options.clock.now_ms();
    expire()?;
    let mut last_expiry = Instant::now();
    // Days in memory have no downsampled data, so long queries read all their samples until they are flushed
    // and compacted.
    if store.holds_backfill() {
        store.flush_signal.request();
    }
    loop {
        while store.flush_signal.is_requested() {
            if store.maintenance_stop.wait(FLUSH_YIELD) {
                return Ok(());
            }
        }
        if store.maintenance_stop.wait(Duration::ZERO) {
            return Ok(());
        }
        if compact_next(store, started_ms)? == CompactionOutcome::Idle {
            // Compactions may have separated expired series from the others.
            return expire();
        }
        // A backlog of compactions must not suspend retention.
        if last_expiry.elapsed() >= store.options.maintenance_interval {
            expire()?;
            last_expiry = Instant::now();
        }
    }
}

/// Does all work that is due at `now_ms`: retention, then compactions.
pub(crate) fn maintain(store: &Store, now_ms: i64) -> Result<(), StorageError> {
    store.sweep();
    expiry::expire(store, now_ms)?;
    while compact_next(store, now_ms)? == CompactionOutcome::Done {}
    expiry::expire(store, now_ms)
}

/// See `Engine::clean_tombstones`.
pub(crate) fn clean(store: &Store) -> Result<(), StorageError> {
    while compaction::compact_tombstones(store)? == CompactionOutcome::Done
        || tier_compaction::compact_next_span(store, None)? == CompactionOutcome::Done
    {}
    live::remove_obsolete_files(store)
}

/// Runs one step: compacts raw segments if any are due, otherwise tier segments, and otherwise updates label lists.
fn compact_next(store: &Store, now_ms: i64) -> Result<CompactionOutcome, StorageError> {
    let has_worked = compaction::compact_due(store, now_ms)? == CompactionOutcome::Done
        || tier_compaction::compact_next_span(store, Some(now_ms))? == CompactionOutcome::Done
        || label_lists::update_next(store)?;
    Ok(if has_worked { CompactionOutcome::Done } else { CompactionOutcome::Idle })
}
