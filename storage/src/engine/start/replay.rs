//! Applies the WAL to the shards at startup.
//!
//! One thread reads and checks the WAL. Workers apply its records, each to its own shards, so the order
//! within a shard is that of the WAL. Memory is limited: few records are in flight, and a head that is too
//! large to accept appends is flushed at the end of a WAL file, when no records are in flight. So every
//! startup attempt gets further than the previous one, even if it is killed.
//!
//! A crash during a flush leaves a WAL with more than a full head. The flush thread repeats that flush after
//! the startup, so that it does not delay readiness.

use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, mpsc};
use std::thread::Scope;

use parking_lot::Mutex;

use super::progress::{OpenProgress, Phase};
use crate::engine::store::Store;
use crate::error::StorageError;
use crate::head::activity::Eviction;
use crate::segments::flush;
use crate::wal::{self, AppendRecord, FIRST_LOG_FILE, ReplaySink};

/// A worker receives records in batches of this size, because waking it takes longer than applying a record.
const BATCH_BYTES: usize = 256 << 10;
/// Maximum number of queued batches per worker.
const BATCHES_WAITING_MAX: usize = 8;

/// Replays the WAL through workers. Each flush advances `replay_from`.
pub(super) fn replay(
    store: &Store,
    dir: &Path,
    initialised: &mut bool,
    replay_from: &mut u64,
    progress: &OpenProgress,
) -> Result<wal::ReplayResult, StorageError> {
    let total = wal::bytes_from(dir, *replay_from).map_err(|e| StorageError::io("list", dir, e))?;
    progress.enter(Phase::Wal, total);
    let known_flush = initialised.then_some(*replay_from);
    std::thread::scope(|scope| {
        let workers = Workers::start(scope, store, Records::Complete)
            .map_err(|e| StorageError::io("start WAL replay threads for", dir, e))?;
        let mut replay =
            Replay { store, dir: dir.into(), workers, progress, initialised, replay_from, done: 0 };
        wal::replay(dir, known_flush, &mut replay)
    })
}

/// Replays the readable records of a damaged WAL, from file `first` on.
pub(super) fn replay_readable(
    store: &Store,
    dir: &Path,
    position_file: &Path,
    first: u64,
) -> Result<wal::ReplayResult, StorageError> {
    std::thread::scope(|scope| {
        let mut workers = Workers::start(scope, store, Records::WithGaps)
            .map_err(|e| StorageError::io("start WAL replay threads for", dir, e))?;
        wal::replay_readable(dir, first, position_file, &mut workers)
    })
}

/// Whether earlier records may be lost.
#[derive(Clone, Copy, PartialEq)]
enum Records {
    Complete,
    /// Samples of the series that lost records defined are skipped.
    WithGaps,
}

impl ReplaySink for Workers {
    fn record(&mut self, record: AppendRecord, bytes: usize) -> Result<(), String> {
        self.apply(record, bytes)
    }

    fn end_file(&mut self) -> Result<(), String> {
        self.wait_until_applied()
    }
}

/// Replay sink that dispatches WAL records to the workers.
struct Replay<'a> {
    store: &'a Store,
    dir: PathBuf,
    workers: Workers,
    progress: &'a OpenProgress,
    initialised: &'a mut bool,
    replay_from: &'a mut u64,
    /// Bytes read.
    done: u64,
}

impl ReplaySink for Replay<'_> {
    fn record(&mut self, record: AppendRecord, bytes: usize) -> Result<(), String> {
        self.workers.apply(record, bytes)
    }

    fn advance(&mut self, bytes: usize) {
        self.done += bytes as u64;
        self.progress.done(self.done);
    }

    fn end_file(&mut self) -> Result<(), String> {
        self.workers.wait_until_applied()
    }

    fn checkpoint(&mut self, next: u64) -> Result<bool, StorageError> {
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
            dir = %self.dir.display(), next,
            "the head is full; flushing it before the replay continues"
        );
        let mut next_segment = self.store.next_segment.lock();
        flush::move_to_disk(self.store, &mut next_segment, next, Eviction::Disabled)?;
        *self.replay_from = next;
        Ok(true)
    }
}

/// A message to a replay worker.
enum WorkerMessage {
    Apply(Vec<AppendRecord>),
    /// Asks the worker to reply once all earlier records are applied.
    Barrier(mpsc::SyncSender<()>),
}

/// The queue of one worker, and the batch that is being collected for it.
struct WorkerQueue {
    sender: mpsc::SyncSender<WorkerMessage>,
    batch: Vec<AppendRecord>,
    batch_bytes: usize,
}

impl WorkerQueue {
    fn send_batch(&mut self) {
        self.batch_bytes = 0;
        // The send fails only if the worker panicked, and then the scope panics too.
        let _ = self.sender.send(WorkerMessage::Apply(std::mem::take(&mut self.batch)));
    }
}

/// Threads that apply records, by shard.
struct Workers {
    queues: Vec<WorkerQueue>,
    state: Arc<WorkersState>,
}

#[derive(Default)]
struct WorkersState {
    failed: AtomicBool,
    /// Description of the first inconsistent record.
    first_error: Mutex<Option<String>>,
}

impl Workers {
    fn start<'scope>(
        scope: &'scope Scope<'scope, '_>,
        store: &'scope Store,
        records: Records,
    ) -> std::io::Result<Self> {
        let count = store.options.threads;
        let state = Arc::new(WorkersState::default());
        let mut queues = Vec::with_capacity(count);
        for _ in 0..count {
            let (sender, receiver) = mpsc::sync_channel(BATCHES_WAITING_MAX);
            let state = Arc::clone(&state);
            let name = "saturn-replay".to_owned();
            std::thread::Builder::new().name(name).spawn_scoped(scope, move || {
                for message in receiver {
                    match message {
                        WorkerMessage::Apply(batch) => {
                            batch.into_iter().for_each(|record| state.apply(store, record, records));
                        }
                        WorkerMessage::Barrier(done) => {
                            let _ = done.send(());
                        }
                    }
                }
            })?;
            queues.push(WorkerQueue { sender, batch: Vec::new(), batch_bytes: 0 });
        }
        Ok(Self { queues, state })
    }

    fn apply(&mut self, record: AppendRecord, bytes: usize) -> Result<(), String> {
        let worker = usize::from(record.shard.0) % self.queues.len();
        let queue = &mut self.queues[worker];
        queue.batch.push(record);
        queue.batch_bytes += bytes;
        if queue.batch_bytes >= BATCH_BYTES {
            queue.send_batch();
        }
        self.state.check()
    }

    /// Waits until all records are applied.
    fn wait_until_applied(&mut self) -> Result<(), String> {
        let (done, replies) = mpsc::sync_channel(self.queues.len());
        for queue in &mut self.queues {
            queue.send_batch();
            let _ = queue.sender.send(WorkerMessage::Barrier(done.clone()));
        }
        drop(done);
        while replies.recv().is_ok() {}
        self.state.check()
    }
}

impl WorkersState {
    fn apply(&self, store: &Store, record: AppendRecord, records: Records) {
        if self.failed.load(Ordering::Relaxed) {
            return;
        }

        let shard = store.shard(record.shard);
        if records == Records::WithGaps {
            shard.skip_lost_series(&record);
        }
        match shard.replay(record, store.auxiliary_limits()) {
            Ok(appended) => store.count_replay(&appended),
            Err(_) if records == Records::WithGaps => {}
            Err(error) => {
                self.first_error.lock().get_or_insert(error);
                self.failed.store(true, Ordering::Relaxed);
            }
        }
    }

    fn check(&self) -> Result<(), String> {
        if !self.failed.load(Ordering::Relaxed) {
            return Ok(());
        }
        Err(self.first_error.lock().clone().unwrap_or_default())
    }
}
