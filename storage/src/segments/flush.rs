//! Flush: writes the head to table files in RocksDB, then removes the part of the WAL that they replace.
//!
//! The order of steps makes it safe; a crash between any two steps loses nothing:
//! 1. The WAL starts a new file `n`: all records before it are durable, and their samples are in the heads.
//! 2. The heads of a group of shards are frozen (and stay readable).
//! 3. The flush's number is permanently reserved, and the rows of new series go to `index`.
//! 4. Pages are written to table files, one per window or backfilled day, and ingested. They are durable, but no read
//!    sees them yet.
//! 5. One synced write to `meta` makes the segments live. It includes the changed rows of exemplars and
//!    metadata. That of the last group also records that replay starts at `n`.
//! 6. In memory, the segments replace the frozen heads.
//! 7. The WAL files below `n` are removed, and the checkpoint becomes outdated.
//!
//! Steps 2 to 6 run for several groups at once. A large head is so freed group by group, and is never in memory
//! twice.
//!
//! A crash before step 5 leaves table files without a `meta` row. The next startup removes them, unless another
//! group has made the flush's number live: then they are removed with that group's files. Records whose samples
//! were also flushed are replayed into the same state. If a step fails, the group's frozen data goes back into
//! the heads, and the next flush starts over. Closing the engine ends a flush between groups, and keeps the WAL.

mod pieces;
mod tables;

use std::io;
use std::panic::AssertUnwindSafe;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Instant;

use parking_lot::Mutex;

use self::tables::{Tables, write_tables};
use crate::checkpoint;
use crate::engine::parallel;
use crate::engine::signals::Wake;
use crate::engine::store::Store;
use crate::error::StorageError;
use crate::exchange::downsampled_days::NUMBERS;
use crate::head::activity::Eviction;
use crate::head::shard::Shard;
use crate::head::shard::freeze::FrozenHead;
use crate::rocks::ResidentSeries;
use crate::segments::disk_index;

/// The flush thread: flushes on request and at the interval, until it is stopped.
pub(crate) fn run_guarded(store: &Store) {
    let buffer = || {
        while store.flush_signal.wait(store.options.flush_interval) == Wake::Flush {
            match flush(store) {
                // Requests made meanwhile were for samples that are flushed now.
                Ok(()) => {
                    store.flush_signal.clear();
                    store.request_flush_if_due();
                }
                Err(StorageError::Failed { .. } | StorageError::Closed) => return,
                Err(error) => {
                    tracing::error!(error = &error as &dyn std::error::Error, "flush failed; retrying");
                    store.flush_signal.wait_to_retry();
                }
            }
        }
    };
    if std::panic::catch_unwind(AssertUnwindSafe(buffer)).is_err() {
        store.wal().fail(io::Error::other("the flush thread panicked"));
    }
}

/// Flushes all shards. One flush runs at a time; a second one waits for the first.
pub(crate) fn flush(store: &Store) -> Result<(), StorageError> {
    let mut next_segment = store.next_segment.lock();
    if store.all_shards().iter().any(|shard| shard.needs_flush(store.idle_threshold())) {
        return flush_locked(store, &mut next_segment);
    }
    store.wal().check()
}

/// Flushes all shards, even if nothing is in memory, so that the WAL holds no earlier appends afterwards. The
/// caller holds the `next_segment` lock.
pub(crate) fn flush_locked(store: &Store, next_segment: &mut u64) -> Result<(), StorageError> {
    store.wal().check()?;
    let replay_from = store.wal().rotate()?;
    store.failpoint("flush: log rotated")?;
    move_to_disk(store, next_segment, replay_from, Eviction::Idle(store.idle_threshold()))?;
    if let Err(error) = store.wal().remove_below(replay_from) {
        // The samples are now stored twice; the next flush or startup removes the files.
        tracing::warn!(
            error = &error as &dyn std::error::Error,
            "cannot remove old WAL files; retrying at the next flush"
        );
    }
    Ok(())
}

/// Freezes the heads, writes and commits their segments, and makes them visible (steps 2 to 6). Afterwards,
/// WAL files below `replay_from` are no longer needed.
pub(crate) fn move_to_disk(
    store: &Store,
    next_segment: &mut u64,
    replay_from: u64,
    eviction: Eviction,
) -> Result<(), StorageError> {
    let started = Instant::now();
    // The shards are listed only now, because a new shard may have records in the part of the WAL that is
    // removed.
    let shards = store.all_shards();
    let groups = parallel::groups(&shards, store.options.group_bytes, |shard| shard.head_bytes());
    let job =
        FlushJob { number: *next_segment, replay_from, eviction, groups_left: Mutex::new(groups.len()) };
    *next_segment += NUMBERS;
    let flushed = parallel::try_map(&groups, store.options.threads, |group| flush_group(store, &job, group));
    store.count_series();
    if flushed.as_ref().is_err_and(|error| !matches!(error, StorageError::Closed)) {
        store.metrics.flush_failures.inc();
    }
    flushed?;
    checkpoint::outdate(store);
    store.metrics.flush_duration.observe(started.elapsed().as_secs_f64());
    Ok(())
}

/// The state that the groups of one flush share.
struct FlushJob {
    number: u64,
    replay_from: u64,
    eviction: Eviction,
    /// The number of groups that are not committed yet.
    groups_left: Mutex<usize>,
}

fn flush_group(store: &Store, job: &FlushJob, shards: &[Arc<Shard>]) -> Result<(), StorageError> {
    if store.maintenance_stop.is_stopping() {
        return Err(StorageError::Closed);
    }
    let freeze = |shard: &Arc<Shard>| Some((Arc::clone(shard), shard.begin_flush(job.eviction)?));
    let frozen: Vec<(Arc<Shard>, FrozenHead)> = shards.iter().filter_map(freeze).collect();
    let written = write(store, job, &frozen).inspect_err(|_| {
        for (shard, frozen) in &frozen {
            let (samples, bytes) = shard.abort_flush(frozen);
            store.release_head(samples, bytes);
        }
    })?;
    for (shard, frozen) in &frozen {
        let own = written.segments.iter().filter(|s| s.key.shard == shard.id).cloned().collect();
        let tiers = written.tier_data.iter().filter(|tier| tier.segment.key.shard == shard.id);
        shard.finish_flush(frozen, own, tiers.cloned().collect());
        store.release_head(frozen.samples(), frozen.bytes());
    }
    store.written_windows.record(written.segments.iter().map(|segment| segment.key.window));
    store.disk_segments.fetch_add(written.segments.len() as u64, Ordering::Relaxed);
    store.metrics.flushed_samples.inc_by(written.segments.iter().map(|segment| segment.samples).sum());
    store.metrics.flushed_bytes.inc_by(written.bytes);
    Ok(())
}

/// Writes the series rows and table files, and commits them (steps 3 to 5).
fn write(store: &Store, job: &FlushJob, frozen: &[(Arc<Shard>, FrozenHead)]) -> Result<Tables, StorageError> {
    let number = job.number;
    let rows = frozen.iter().flat_map(|(shard, frozen)| shard.series_rows(&frozen.new_series));
    let ordinals = frozen.iter().map(|(shard, frozen)| (shard.id, frozen.ordinals));
    store.rocks.write_series(rows, ordinals, number + NUMBERS)?;
    store.failpoint("flush: rows written")?;
    let mut tables = write_tables(store, frozen, number)?;
    store.failpoint("flush: pages written")?;
    for (shard, _) in frozen {
        store.rocks.write_index(disk_index::rows_added(shard, &tables.segments))?;
    }
    store.failpoint("flush: days written")?;
    if !tables.paths.is_empty() {
        store.rocks.ingest(std::mem::take(&mut tables.paths))?;
    }
    store.failpoint("flush: ingested")?;
    let evicted =
        frozen.iter().flat_map(|(shard, frozen)| disk_index::rows_evicted(shard, &frozen.evicted)).collect();
    let segments = tables.segments.iter().map(|segment| &**segment);
    let auxiliary = frozen.iter().flat_map(|(_, frozen)| &frozen.auxiliary);
    let mut groups_left = job.groups_left.lock();
    let replay_from = (*groups_left == 1).then_some(job.replay_from);
    store.rocks.commit(
        (segments, &tables.tier_data),
        frozen.iter().map(resident),
        (evicted, auxiliary),
        replay_from,
    )?;
    *groups_left -= 1;
    drop(groups_left);
    store.failpoint("flush: committed")?;
    Ok(tables)
}

fn resident((shard, frozen): &(Arc<Shard>, FrozenHead)) -> ResidentSeries {
    ResidentSeries { shard: shard.id, ordinals: frozen.ordinals, series: frozen.resident.clone() }
}

#[cfg(test)]
mod tests;
