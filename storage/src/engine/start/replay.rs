//! Applies the WAL to the shards at startup.
//!
//! Threads decode a batch of records, and then apply it, each to whole shards, so the order within a shard is that of
//! the WAL. Memory is limited: a batch is small, and a head that is too large to accept appends is flushed at the end
//! of a WAL file. So every startup attempt gets further than the previous one, even if it is killed.
//!
//! A crash during a flush leaves a WAL with more than a full head. The flush thread repeats that flush after
//! the startup, so that it does not delay readiness.

use std::collections::BTreeMap;
use std::path::Path;

use parking_lot::Mutex;
use saturn_model::ShardId;

use super::progress::{OpenProgress, Phase};
use crate::engine::parallel;
use crate::engine::store::Store;
use crate::error::StorageError;
use crate::head::activity::Eviction;
use crate::segments::flush;
use crate::wal::log_position::LogPosition;
use crate::wal::{self, AppendRecord, FIRST_LOG_FILE, ReplaySink};

/// Records are applied once they have this size in the WAL, uncompressed.
const BATCH_BYTES: usize = 4 << 20;

/// Replays the records that the checkpoint lacks. Each flush advances `replay_from`.
pub(super) fn replay(
    store: &Store,
    dir: &Path,
    initialised: &mut bool,
    replay_from: &mut u64,
    progress: &OpenProgress,
) -> Result<wal::ReplayResult, StorageError> {
    let start = store.checkpoint_position.lock().unwrap_or_default();
    let first = start.log_file.max(*replay_from);
    progress.enter(Phase::Wal, wal::bytes_from(dir, first).map_err(|e| StorageError::io("list", dir, e))?);

    let known_flush = initialised.then_some(*replay_from);
    let batch = RecordBatch::new(store, Records::Complete);
    wal::replay(
        dir,
        &store.options.encryption,
        known_flush,
        &mut Replay { store, batch, start, progress, initialised, replay_from, done: 0 },
    )
}

/// Replays the readable records of a damaged WAL, from file `first` on.
pub(super) fn replay_readable(
    store: &Store,
    dir: &Path,
    durable: LogPosition,
    first: u64,
) -> Result<wal::ReplayResult, StorageError> {
    wal::replay_readable(
        dir,
        &store.options.encryption,
        first,
        durable,
        &mut RecordBatch::new(store, Records::WithGaps),
    )
}

/// Whether earlier records may be lost.
#[derive(Clone, Copy, PartialEq)]
enum Records {
    Complete,
    /// Samples of the series that lost records defined are skipped.
    WithGaps,
}

/// The replay of an intact WAL.
struct Replay<'a> {
    store: &'a Store,
    batch: RecordBatch<'a>,
    start: LogPosition,
    progress: &'a OpenProgress,
    initialised: &'a mut bool,
    replay_from: &'a mut u64,
    /// Bytes read.
    done: u64,
}

impl ReplaySink for Replay<'_> {
    fn start(&self) -> LogPosition {
        self.start
    }

    fn threads(&self) -> usize {
        self.store.options.threads
    }

    fn record(&mut self, record: AppendRecord, bytes: usize) -> Result<(), String> {
        self.batch.record(record, bytes)
    }

    fn advance(&mut self, bytes: usize) {
        self.done += bytes as u64;
        self.progress.done(self.done);
    }

    fn end_file(&mut self) -> Result<(), String> {
        self.batch.end_file()
    }

    fn flush_if_full(&mut self, next: u64) -> Result<bool, StorageError> {
        if self.progress.is_cancelled() {
            return Err(StorageError::Closed);
        }
        // The limit of the head depends on the number of series.
        self.store.count_series();
        if self.store.check_load().is_ok() {
            return Ok(false);
        }
        if !*self.initialised {
            // This only records that the WAL is complete from its first file.
            self.store.rocks.initialise(FIRST_LOG_FILE)?;
            *self.initialised = true;
        }
        tracing::info!(
            dir = %self.store.options.dir.display(), next,
            "the head is full; flushing it before the replay continues"
        );
        let mut next_segment = self.store.next_segment.lock();
        flush::move_to_disk(self.store, &mut next_segment, next, Eviction::Disabled)?;
        *self.replay_from = next;
        Ok(true)
    }
}

/// The records that are still to be applied.
struct RecordBatch<'a> {
    store: &'a Store,
    records: Records,
    by_shard: BTreeMap<ShardId, Vec<(u64, AppendRecord)>>,
    /// The number of records so far.
    count: u64,
    bytes: usize,
}

impl<'a> RecordBatch<'a> {
    fn new(store: &'a Store, records: Records) -> Self {
        Self { store, records, by_shard: BTreeMap::new(), count: 0, bytes: 0 }
    }

    fn apply(&mut self) -> Result<(), String> {
        let by_shard = Vec::from_iter(std::mem::take(&mut self.by_shard).into_values().map(Mutex::new));
        self.bytes = 0;

        let applied = parallel::try_map(&by_shard, self.store.options.threads, |records| {
            std::mem::take(&mut *records.lock()).into_iter().try_for_each(|record| self.apply_record(record))
        });
        applied.map(drop)
    }

    fn apply_record(&self, (mut number, record): (u64, AppendRecord)) -> Result<(), String> {
        let shard = self.store.shard(record.shard);
        if self.records == Records::WithGaps {
            shard.skip_lost_series(&record);
            // A checksum may count a sample twice, but must not miss one.
            number = u64::MAX;
        }

        match shard.replay((number, record), self.store.auxiliary_limits()) {
            Ok(appended) => self.store.count_replay(&appended),
            Err(_) if self.records == Records::WithGaps => {}
            Err(error) => return Err(error),
        }
        Ok(())
    }
}

impl ReplaySink for RecordBatch<'_> {
    fn record(&mut self, record: AppendRecord, bytes: usize) -> Result<(), String> {
        self.by_shard.entry(record.shard).or_default().push((self.count, record));
        self.count += 1;
        self.bytes += bytes;
        if self.bytes >= BATCH_BYTES { self.apply() } else { Ok(()) }
    }

    fn end_file(&mut self) -> Result<(), String> {
        self.apply()
    }
}
