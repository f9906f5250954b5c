//! Flush: writes the head to table files in RocksDB, then removes the part of the WAL that they replace.
//!
//! The order of steps makes it safe; a crash between any two steps loses nothing:
//! 1. The WAL starts a new file `n`: all records before it are durable, and their samples are in the heads.
//! 2. The heads of a group of shards are frozen (and stay readable).
//! 3. The flush's number is permanently reserved, and the rows of new series go to `index`.
//! 4. Pages are written to table files, one per window, and ingested. They are durable, but no read sees them
//!    yet.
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

use std::io;
use std::panic::AssertUnwindSafe;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Instant;

use parking_lot::Mutex;
use saturn_model::SeriesColumns;

use crate::checkpoint;
use crate::conflicts::Conflicts;
use crate::engine::parallel;
use crate::engine::signals::Wake;
use crate::engine::store::Store;
use crate::error::StorageError;
use crate::head::activity::Eviction;
use crate::head::shard::Shard;
use crate::head::shard::freeze::FrozenHead;
use crate::rocks::ResidentSeries;
use crate::segments::disk_index;
use crate::segments::keys::{Segment, SegmentKey, SeriesKey, Span, Window};
use crate::segments::writer::{LazyTable, Samples, SegmentWriter};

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
    *next_segment += 1;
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
        shard.finish_flush(frozen, own);
        store.release_head(frozen.samples(), frozen.bytes());
    }
    store.written_windows.record(written.segments.iter().map(|segment| segment.key.window));
    store.disk_segments.fetch_add(written.segments.len() as u64, Ordering::Relaxed);
    store.metrics.flushed_samples.inc_by(written.samples);
    store.metrics.flushed_bytes.inc_by(written.bytes);
    Ok(())
}

#[derive(Debug)]
struct FlushResult {
    segments: Vec<Arc<Segment>>,
    samples: u64,
    bytes: u64,
}

/// Writes the series rows and table files, and commits them (steps 3 to 5).
fn write(
    store: &Store,
    job: &FlushJob,
    frozen: &[(Arc<Shard>, FrozenHead)],
) -> Result<FlushResult, StorageError> {
    let number = job.number;
    let rows = frozen.iter().flat_map(|(shard, frozen)| shard.series_rows(&frozen.new_series));
    let ordinals = frozen.iter().map(|(shard, frozen)| (shard.id, frozen.ordinals));
    store.rocks.write_series(rows, ordinals, number + 1)?;
    store.failpoint("flush: rows written")?;
    let tables = write_tables(store, frozen, number)?;
    store.failpoint("flush: pages written")?;
    for (shard, _) in frozen {
        store.rocks.write_index(disk_index::rows_added(shard, &tables.segments).into_iter())?;
    }
    store.failpoint("flush: days written")?;
    if !tables.paths.is_empty() {
        store.rocks.ingest(tables.paths)?;
    }
    store.failpoint("flush: ingested")?;
    let evicted =
        frozen.iter().flat_map(|(shard, frozen)| disk_index::rows_evicted(shard, &frozen.evicted)).collect();
    let segments = tables.segments.iter().map(|segment| &**segment);
    let auxiliary = frozen.iter().flat_map(|(_, frozen)| &frozen.auxiliary);
    let mut groups_left = job.groups_left.lock();
    let replay_from = (*groups_left == 1).then_some(job.replay_from);
    store.rocks.commit(segments, frozen.iter().map(resident), (evicted, auxiliary), replay_from)?;
    *groups_left -= 1;
    drop(groups_left);
    store.failpoint("flush: committed")?;
    let samples = tables.segments.iter().map(|segment| segment.samples).sum();
    Ok(FlushResult { segments: tables.segments, samples, bytes: tables.bytes })
}

fn resident((shard, frozen): &(Arc<Shard>, FrozenHead)) -> ResidentSeries {
    ResidentSeries { shard: shard.id, ordinals: frozen.ordinals, series: frozen.resident.clone() }
}

/// The samples of one series that lie in one window. Sorts by its position in the table.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Piece {
    window: Window,
    /// Position in the list of shards, which is ordered by shard.
    shard: usize,
    series: SeriesKey,
    ordinal: u32,
}

/// Splits the samples of every series at window boundaries.
fn split_by_window(frozen: &[(Arc<Shard>, FrozenHead)]) -> Vec<Piece> {
    let mut pieces = Vec::new();
    let (mut timestamps, mut values) = (Vec::new(), Vec::new());
    for (position, (shard, frozen)) in frozen.iter().enumerate() {
        let index = shard.index.read();
        for (ordinal, buffer) in frozen.samples.iter() {
            let series = index.get(ordinal).expect("a series with samples in memory stays").key();
            let piece = |window| Piece { window, shard: position, series, ordinal };
            let (first, last) = buffer.bounds().expect("a run in memory has samples");
            let (first, last) = (window_of(first), window_of(last));
            pieces.push(piece(first));
            if first == last {
                continue;
            }
            timestamps.clear();
            values.clear();
            buffer.read(first.end(), i64::MAX, &mut timestamps, &mut values);
            let same_window = |a: &i64, b: &i64| window_of(*a) == window_of(*b);
            pieces.extend(timestamps.chunk_by(same_window).map(|times| piece(window_of(times[0]))));
        }
        for (ordinal, timestamps) in frozen.histograms.times() {
            let series = index.get(ordinal).expect("a series with samples in memory stays").key();
            let piece = |window| Piece { window, shard: position, series, ordinal };
            let same_window = |a: &i64, b: &i64| window_of(*a) == window_of(*b);
            pieces.extend(timestamps.chunk_by(same_window).map(|times| piece(window_of(times[0]))));
        }
    }
    pieces.sort_unstable();
    // A series may have both floats and histograms.
    pieces.dedup();
    pieces
}

fn window_of(timestamp: i64) -> Window {
    Window::of(timestamp).expect("appends check that times have a window")
}

#[derive(Debug, Default)]
struct Tables {
    paths: Vec<PathBuf>,
    bytes: u64,
    /// The written segments, one per window and shard, as rows for `meta`.
    segments: Vec<Arc<Segment>>,
}

/// Writes one table file per window.
fn write_tables(
    store: &Store,
    frozen: &[(Arc<Shard>, FrozenHead)],
    number: u64,
) -> Result<Tables, StorageError> {
    let mut tables = Tables::default();
    let (mut timestamps, mut values) = (Vec::new(), Vec::new());
    for pieces in split_by_window(frozen).chunk_by(|a, b| a.window == b.window) {
        let window = pieces[0].window;
        let path = store.group_table_path(window, number, frozen[0].0.id);
        let mut table = LazyTable::new(&store.rocks, path, window);
        for pieces in pieces.chunk_by(|a, b| a.shard == b.shard) {
            let (shard, frozen) = &frozen[pieces[0].shard];
            let key = SegmentKey { window, segment: number, shard: shard.id };
            let mut writer = SegmentWriter::new(&mut table, key, Span::Window);
            for Piece { series, ordinal, .. } in pieces {
                let (start, end) = (window.start(), window.end() - 1);
                timestamps.clear();
                values.clear();
                if let Some(buffer) = frozen.samples.buffer(*ordinal) {
                    buffer.read(start, end, &mut timestamps, &mut values);
                }
                let histograms = frozen.histograms.range(*ordinal, start, end);
                let mut resolved = SeriesColumns::default();
                let samples = if timestamps.is_empty() || histograms.0.is_empty() {
                    Samples { floats: (&timestamps, &values), histograms }
                } else {
                    resolved.merge(&timestamps, &values);
                    let mut conflicts = Conflicts::default();
                    conflicts.find_histograms(&resolved, histograms.0, histograms.1);
                    if conflicts.count > 0 {
                        store.report_conflicts(shard, *ordinal, conflicts);
                    }
                    resolved.merge_histograms(histograms.0, histograms.1);
                    Samples::of(&resolved)
                };
                writer.push(*series, *ordinal, samples)?;
            }
            tables.segments.extend(writer.finish()?.map(Arc::new));
        }
        if let Some((path, bytes)) = table.finish()? {
            tables.paths.push(path);
            tables.bytes += bytes;
        }
    }
    Ok(tables)
}

#[cfg(test)]
mod tests;
