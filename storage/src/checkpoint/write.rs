//! Writes checkpoints: whenever the WAL or the series have grown enough, and when the engine closes.

use std::fs;
use std::io;
use std::panic::AssertUnwindSafe;
use std::path::Path;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use super::file::{Block, CheckpointWriter, Manifest};
use super::{FILE_NAME, WAL_BYTES_PER_SERIES, path_in, remove};
use crate::engine::parallel;
use crate::engine::store::Store;
use crate::error::StorageError;
use crate::head::shard::Shard;
use crate::segments::flush;
use crate::wal;

const POLL_INTERVAL: Duration = Duration::from_secs(1);
const RETRY_AFTER: Duration = Duration::from_secs(60);
/// A checkpoint is replaced once it lacks one in this many series, because a start creates them far slower than it loads them.
const SERIES_PER_UNSAVED: u64 = 8;
/// A checkpoint at close delays no write, so it pays off this many times sooner.
const CLOSE_FACTOR: u64 = 64;

/// The checkpoint thread.
pub(crate) fn run_guarded(store: &Store) {
    let run = || {
        let mut pause = POLL_INTERVAL;
        flush_if_wal_is_damaged(store);
        while !store.maintenance_stop.wait(pause) {
            // A flush frees memory and makes the checkpoint obsolete.
            let gives_way = || store.flush_signal.is_requested();
            let has_failed =
                is_due(store) && !store.receives_history() && write_or_warn(store, &gives_way).is_err();
            pause = if has_failed { RETRY_AFTER } else { POLL_INTERVAL };
        }
    };
    if std::panic::catch_unwind(AssertUnwindSafe(run)).is_err() {
        store.wal().fail(io::Error::other("the checkpoint thread panicked"));
    }
}

/// Verifies the WAL files that the start has skipped, before the checkpoint is the only copy of their samples for long.
fn flush_if_wal_is_damaged(store: &Store) {
    let (Some(end), Ok(first)) = (*store.checkpoint_position.lock(), store.rocks.replay_from()) else {
        return;
    };
    let dir = store.options.dir.join("wal");
    let mut numbers = (first..end.log_file).take_while(|_| !store.maintenance_stop.is_stopping());
    let Some(number) = numbers.find(|number| !wal::is_intact(&dir, *number, None)) else { return };

    let mut next_segment = store.next_segment.lock();
    // Otherwise a flush has removed the file.
    if store.rocks.replay_from().is_ok_and(|from| from <= number) {
        tracing::error!(
            number,
            "a WAL file is damaged; flushing its samples from the head checkpoint (err-saturn-data-damaged)"
        );
        if flush::flush_locked(store, &mut next_segment).is_err() {
            store.flush_signal.request();
        }
    }
}

/// Writes the last checkpoint. The WAL must be closed.
pub(crate) fn write_at_close(store: &Store) {
    let Some(bytes_min) = store.options.checkpoint_wal_bytes else { return };
    if replay_cost(store) > bytes_min / CLOSE_FACTOR && !store.rocks.has_failed() {
        let _ = write_or_warn(store, &|| false);
    }
}

/// The work of the next start that a new checkpoint would save, in bytes of WAL.
fn replay_cost(store: &Store) -> u64 {
    let covered = *store.checkpoint_position.lock();
    match covered {
        Some(position) => store.wal().bytes_from(position),
        None => store.wal().bytes() + store.series() * WAL_BYTES_PER_SERIES,
    }
}

/// The interval grows with the head, so that checkpoints write at most about twice as much as the WAL. New series count
/// separately, because their compressed records are small, but slow to replay.
fn is_due(store: &Store) -> bool {
    let has_none = store.checkpoint_position.lock().is_none();
    let by_size =
        if has_none { 0 } else { (store.series() * WAL_BYTES_PER_SERIES).max(store.head_bytes() / 2) };
    let Some(bytes_min) = store.options.checkpoint_wal_bytes else { return false };

    let unsaved = store.unsaved_series.load(Ordering::Relaxed);
    let has_grown =
        unsaved * WAL_BYTES_PER_SERIES > bytes_min && unsaved * SERIES_PER_UNSAVED > store.series();
    has_grown || replay_cost(store) > by_size.max(bytes_min)
}

fn write_or_warn(store: &Store, gives_way: &(dyn Fn() -> bool + Sync)) -> Result<(), StorageError> {
    match write(store, gives_way) {
        Ok(()) | Err(StorageError::Closed) => Ok(()),
        Err(error) => {
            store.metrics.checkpoint_failures.inc();
            if store.checkpoint_position.lock().is_none() {
                remove(&store.options.dir);
            }
            tracing::warn!(
                error = &error as &dyn std::error::Error,
                "cannot write a head checkpoint; the next start will take longer"
            );
            Err(error)
        }
    }
}

/// Replaces the checkpoint. Returns `Closed` once `gives_way` is true.
pub(crate) fn write(store: &Store, gives_way: &(dyn Fn() -> bool + Sync)) -> Result<(), StorageError> {
    // Under this lock no series leaves memory, so the IDs of label pairs keep their meaning.
    let _no_flush = store.next_segment.lock();
    let unsaved = store.unsaved_series.load(Ordering::Relaxed);
    if !has_room(store) {
        discard(store);
        return Ok(());
    }

    let started = Instant::now();
    let temporary = store.temporary_dir().join(FILE_NAME);
    let written = write_file(store, &temporary, gives_way);
    if written.is_err() {
        // The next start empties the directory.
        let _ = fs::remove_file(&temporary);
    }
    written?;

    store.unsaved_series.fetch_sub(unsaved, Ordering::Relaxed);
    store.metrics.checkpoint_duration.observe(started.elapsed().as_secs_f64());
    Ok(())
}

/// Removes the checkpoint. The caller holds the `next_segment` lock.
pub(crate) fn discard(store: &Store) {
    *store.checkpoint_position.lock() = None;
    remove(&store.options.dir);
}

/// A checkpoint must leave space for the WAL and the next flush.
fn has_room(store: &Store) -> bool {
    let bytes = store.head_bytes() + store.series() * WAL_BYTES_PER_SERIES;
    store.disk.free(&store.metrics) >= store.options.reserve_bytes.saturating_add(4 * bytes)
}

fn write_file(store: &Store, path: &Path, gives_way: &(dyn Fn() -> bool + Sync)) -> Result<(), StorageError> {
    let failed = |error| StorageError::io("write", path, error);
    let writer = CheckpointWriter::create(path, &store.options.encryption).map_err(failed)?;
    let put = |content: &[u8], blocks: &mut Vec<Block>| {
        if gives_way() {
            return Err(StorageError::Closed);
        }
        blocks.push(writer.put(content).map_err(failed)?);
        Ok(())
    };

    // In this order, each step includes all that the previous one refers to.
    let start = store.wal().sync()?;
    let complete_before = start.position;
    let all_shards = store.all_shards();
    let shards = parallel::try_map(&all_shards, store.options.threads, |shard| {
        let mut blocks = Vec::new();
        shard.save(|| store.wal().records() - start.records, &mut |content| put(content, &mut blocks))?;
        Ok((shard.id, blocks))
    })?;
    let mut tables = Vec::new();
    store.tables.save(&mut |content| put(content, &mut tables))?;
    commit_auxiliary(store, &all_shards)?;
    store.failpoint("checkpoint: blocks written")?;

    let end = store.wal().sync()?.position;
    let manifest = Manifest {
        replay_from: store.rocks.replay_from()?,
        complete_before,
        end,
        salt: wal::salt_of(&store.options.dir.join("wal"), end.log_file).map_err(failed)?,
        series: store.series(),
        head_bytes: store.head_bytes(),
        tables,
        shards,
    };
    let bytes = writer.finish(&manifest).map_err(failed)?;
    store.failpoint("checkpoint: synced")?;

    fs::rename(path, path_in(&store.options.dir)).map_err(failed)?;
    *store.checkpoint_position.lock() = Some(complete_before);
    store.metrics.checkpoint_bytes.inc_by(bytes);
    wal::sync_dir(&store.options.dir).map_err(failed)?;
    store.failpoint("checkpoint: renamed")
}

/// Writes the changed exemplars and metadata to the database, so that the checkpoint need not have them.
fn commit_auxiliary(store: &Store, shards: &[std::sync::Arc<Shard>]) -> Result<(), StorageError> {
    let rows = Vec::from_iter(shards.iter().flat_map(|shard| shard.auxiliary.lock().changed_rows(shard.id)));
    if rows.is_empty() { Ok(()) } else { store.rocks.commit_auxiliary(&rows) }
}
