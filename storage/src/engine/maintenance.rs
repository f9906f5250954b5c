//! Maintenance: removes idle series from memory, and runs retention and merges, at its own interval.
//!
//! One thread does this, unless an operator asks for a round. It works window by window and lets a requested flush go first, because a flush frees
//! memory and the log. Damage in one window does not stop the others.

use std::io;
use std::panic::AssertUnwindSafe;
use std::time::{Duration, Instant};

use crate::engine::store::Store;
use crate::error::StorageError;
use crate::segments::merge::{self, Step};
use crate::segments::{expiry, join, live};

/// How long a round waits for a requested flush before it checks again.
const GIVE_WAY: Duration = Duration::from_millis(100);

/// The thread: a round at every interval, until it is stopped.
pub(crate) fn run_guarded(store: &Store) {
    let run = || {
        while !store.maintenance_stop.wait(store.options.maintenance_interval) {
            match counted_round(store) {
                Ok(()) => {}
                // The log has told why.
                Err(StorageError::Failed { .. } | StorageError::Closed) => return,
                Err(error) => tracing::error!(
                    error = &error as &dyn std::error::Error,
                    "maintenance failed; trying again later"
                ),
            }
        }
    };
    if std::panic::catch_unwind(AssertUnwindSafe(run)).is_err() {
        store.wal().fail(io::Error::other("the maintenance thread panicked"));
    }
}

/// One round, for the thread or for `Engine::compact`. Rounds do not overlap: a second one waits.
pub(crate) fn counted_round(store: &Store) -> Result<(), StorageError> {
    let _only_one = store.maintaining.lock();
    let started = Instant::now();
    let outcome = round(store);
    match &outcome {
        Err(StorageError::Failed { .. } | StorageError::Closed) => return outcome,
        Err(_) => _ = store.metrics.merge_failures.inc(),
        Ok(()) => {}
    }
    store.metrics.maintenance_runs.inc();
    store.metrics.maintenance_duration.observe(started.elapsed().as_secs_f64());
    outcome
}

fn round(store: &Store) -> Result<(), StorageError> {
    store.sweep();
    let now_ms = store.options.clock.now_ms();
    expiry::expire(store, now_ms)?;
    // Days in memory have no kept samples: until they are flushed and merged, long queries read all of their samples.
    if store.holds_backfill() {
        store.flush_signal.request();
    }
    loop {
        while store.flush_signal.is_wanted() {
            if store.maintenance_stop.wait(GIVE_WAY) {
                return Ok(());
            }
        }
        if store.maintenance_stop.wait(Duration::ZERO) {
            return Ok(());
        }
        if merge_or_join(store, now_ms)? == Step::Idle {
            // Merges may have parted what is too old from the rest.
            return expiry::expire(store, now_ms);
        }
    }
}

/// Does all that is due at `now_ms`: retention, then merges.
pub(crate) fn maintain(store: &Store, now_ms: i64) -> Result<(), StorageError> {
    store.sweep();
    expiry::expire(store, now_ms)?;
    while merge_or_join(store, now_ms)? == Step::Done {}
    expiry::expire(store, now_ms)
}

/// See `Engine::clean_tombstones`.
pub(crate) fn clean(store: &Store) -> Result<(), StorageError> {
    while merge::merge_hidden(store)? == Step::Done || join::join_one(store, None)? == Step::Done {}
    live::sweep(store)
}

/// Kept samples are joined once nothing is left to merge.
fn merge_or_join(store: &Store, now_ms: i64) -> Result<Step, StorageError> {
    match merge::merge_one(store, now_ms)? {
        Step::Done => Ok(Step::Done),
        Step::Idle => join::join_one(store, Some(now_ms)),
    }
}
