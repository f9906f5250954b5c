//! Background maintenance: periodically evicts idle series from memory, and runs retention and compaction.
//!
//! One thread runs retention and compaction, unless an operator requests a round. It compacts several small days at a time,
//! and yields to a requested flush, because a flush frees memory and the WAL. Corruption in one window does
//! not stop the others. A second thread evicts idle series and updates the gauges, because one compaction can
//! take many intervals. Meanwhile, a third one runs retention and compacts windows.

use std::io;
use std::panic::AssertUnwindSafe;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use crate::checkpoint;
use crate::engine::metrics::gauge;
use crate::engine::parallel;
use crate::engine::store::Store;
use crate::error::StorageError;
use crate::head::shard::Shard;
use crate::segments::compaction::plan::{CompactionTrigger, PlannedCompaction, plan};
use crate::segments::compaction::{self, CompactionOutcome};
use crate::segments::written_windows::BusyWindows;
use crate::segments::{expiry, label_lists, live, tier_compaction};

/// How long a round waits for a requested flush before it checks again.
const FLUSH_YIELD: Duration = Duration::from_millis(100);

/// The policy of a round for past days that are still being filled.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Backfills {
    Wait,
    Compact,
}

/// The maintenance thread: runs a round at every interval, and whenever history has arrived, until it is stopped.
pub(crate) fn run_guarded(store: &Store) {
    let run = || {
        let mut last_round = Instant::now();
        while !store.maintenance_stop.wait(store.written_windows.shortest_wait) {
            let has_history = find_quiet(store) || store.receives_history();
            if !has_history && last_round.elapsed() < store.options.maintenance_interval {
                continue;
            }
            let outcome = run_round(store, Backfills::Wait);
            last_round = Instant::now();
            match outcome {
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
            // One damaged record of RocksDB's log loses all later ones. After an error, the node reopens its storage.
            let _ = store.check_disk().and_then(|()| store.rocks.start_flushing_rows());
        }
    };
    if std::panic::catch_unwind(AssertUnwindSafe(run)).is_err() {
        store.wal().fail(io::Error::other("the sweep thread panicked"));
    }
}

/// The thread for work that must not wait for a long compaction.
pub(crate) fn run_urgent_guarded(store: &Store) {
    let interval = store.options.maintenance_interval;
    let run = || {
        while !store.maintenance_stop.wait(interval) {
            if store.compacting.longest_held() < interval {
                continue;
            }
            match run_urgent(store) {
                Ok(()) => {}
                Err(StorageError::Failed { .. } | StorageError::Closed) => return,
                Err(error) => {
                    store.metrics.compaction_failures.inc();
                    tracing::error!(
                        error = &error as &dyn std::error::Error,
                        "storage maintenance failed; retrying later"
                    );
                }
            }
        }
    };
    if std::panic::catch_unwind(AssertUnwindSafe(run)).is_err() {
        store.wal().fail(io::Error::other("the maintenance thread panicked"));
    }
}

fn run_urgent(store: &Store) -> Result<(), StorageError> {
    let now_ms = store.options.clock.now_ms();
    expiry::expire(store, now_ms)?;

    let busy = store.written_windows.busy();
    for planned in plan(store, CompactionTrigger::Due { now_ms, busy: &busy }) {
        if !yield_to_flush(store) {
            break;
        }
        compaction::try_compact_window(store, &planned)?;
    }
    Ok(())
}

/// Runs one round and records its metrics, for the thread or for `Engine::compact`. Rounds do not overlap: a
/// second one waits.
pub(crate) fn run_round(store: &Store, backfills: Backfills) -> Result<(), StorageError> {
    let _only_one = store.maintaining.lock();
    let started = Instant::now();
    let outcome = round(store, backfills);
    match &outcome {
        Err(StorageError::Failed { .. } | StorageError::Closed) => return outcome,
        Err(_) => _ = store.metrics.compaction_failures.inc(),
        Ok(()) => {}
    }
    store.metrics.maintenance_runs.inc();
    store.metrics.maintenance_duration.observe(started.elapsed().as_secs_f64());
    outcome
}

fn round(store: &Store, backfills: Backfills) -> Result<(), StorageError> {
    let expire = || expiry::expire(store, store.options.clock.now_ms());
    // Compactions use the time at the start, so that windows that close later do not prolong the round.
    let started_ms = store.options.clock.now_ms();
    expire()?;

    // Days in memory have no downsampled data, so long queries read all their samples until they are flushed
    // and compacted.
    if store.holds_backfill() {
        store.flush_signal.request();
    }

    let mut last_expiry = Instant::now();
    while yield_to_flush(store) {
        find_quiet(store);
        let busy = match backfills {
            Backfills::Wait => store.written_windows.busy(),
            Backfills::Compact => BusyWindows::default(),
        };

        // A backlog must suspend neither retention nor the compaction of new segments.
        let is_interval_over = || last_expiry.elapsed() >= store.options.maintenance_interval;
        if !run_due(store, started_ms, &busy, &|| !is_interval_over() && yield_to_flush(store))? {
            // Compactions may have separated expired series from the others.
            return expire();
        }
        if is_interval_over() {
            expire()?;
            last_expiry = Instant::now();
        }
    }
    Ok(())
}

/// Returns whether a window has become quiet.
fn find_quiet(store: &Store) -> bool {
    let (retention, now_ms) = (store.retention(), store.options.clock.now_ms());
    let cutoffs = retention.policies().into_iter().map(|policy| retention.cutoffs(&policy, now_ms).samples);
    store.written_windows.find_quiet(cutoffs.max().unwrap_or(i64::MIN), Instant::now())
}

/// Waits while a flush is requested. Returns `false` if the engine is closing.
fn yield_to_flush(store: &Store) -> bool {
    while store.flush_signal.is_requested() {
        if store.maintenance_stop.wait(FLUSH_YIELD) {
            return false;
        }
    }
    !store.maintenance_stop.is_stopping()
}

/// Does all work that is due at `now_ms`: retention, then compactions.
pub(crate) fn maintain(store: &Store, now_ms: i64) -> Result<(), StorageError> {
    store.sweep();
    expiry::expire(store, now_ms)?;
    while run_due(store, now_ms, &BusyWindows::default(), &|| true)? {}
    expiry::expire(store, now_ms)
}

/// See `Engine::clean_tombstones`.
pub(crate) fn clean(store: &Store) -> Result<(), StorageError> {
    while compact(store, CompactionTrigger::Tombstones, &|| true)?
        || tier_compaction::compact_next_span(store, CompactionTrigger::Tombstones)?
            == CompactionOutcome::Done
    {}
    live::remove_obsolete_files(store)?;

    {
        let _no_checkpoint = store.next_segment.lock();
        checkpoint::write::discard(store);
    }
    store.rocks.purge_rows()
}

/// Compacts raw segments if any are due, otherwise tier segments, and otherwise updates label lists. Asks
/// `may_continue` after each step. Returns whether there was any work.
fn run_due(
    store: &Store,
    now_ms: i64,
    busy: &BusyWindows,
    may_continue: &(dyn Fn() -> bool + Sync),
) -> Result<bool, StorageError> {
    store.deletion_batches.advance(now_ms, || last_tombstone(store));

    let trigger = CompactionTrigger::Due { now_ms, busy };
    Ok(compact(store, trigger, may_continue)?
        || tier_compaction::compact_next_span(store, trigger)? == CompactionOutcome::Done
        || label_lists::update_days(store, busy, may_continue)?)
}

/// The highest number of a tombstone.
fn last_tombstone(store: &Store) -> u64 {
    let of_shard = |shard: &Shard| shard.segments_and_tombstones().1.iter().map(|last| last.number).max();
    store.all_shards().iter().filter_map(|shard| of_shard(shard)).max().unwrap_or(0)
}

/// Plans the compactions of raw segments, and runs them. Returns whether there were any.
fn compact(
    store: &Store,
    trigger: CompactionTrigger<'_>,
    may_continue: &(dyn Fn() -> bool + Sync),
) -> Result<bool, StorageError> {
    store.wal().check()?;
    let all = plan(store, trigger);
    let pending = &store.metrics.compactions_pending;
    pending.set(gauge(all.len() as u64));

    let has_worked = AtomicBool::new(false);
    let run = |planned: &PlannedCompaction| {
        if store.maintenance_stop.is_stopping() || has_worked.load(Ordering::Relaxed) && !may_continue() {
            return Err(None);
        }
        let outcome = compaction::compact_planned(store, planned).map_err(Some)?;
        has_worked.fetch_or(outcome == CompactionOutcome::Done, Ordering::Relaxed);
        pending.dec();
        Ok(())
    };
    // A large compaction divides its shards among the threads instead. A sample takes about one byte.
    let is_small = |planned: &PlannedCompaction| planned.samples < store.options.group_bytes;
    let outcome = all
        .chunk_by(|a, b| is_small(a) && is_small(b))
        .try_for_each(|together| parallel::try_map(together, store.options.threads, run).map(drop));
    match outcome {
        Err(Some(error)) => Err(error),
        Ok(()) | Err(None) => Ok(has_worked.into_inner()),
    }
}
