//! The WAL writer with group commit: many appenders, and one thread that writes and syncs.
//!
//! Invariants: records reach the file in the order of [`Wal::enqueue`]. Waiters for [`AckLevel::Durable`] are
//! completed only after the fdatasync of everything enqueued before. After an error the group goes to a new
//! WAL file, and if that fails too, nothing is written, synced or completed any more. A semaphore bounds the
//! queued bytes; appenders acquire permits before they lock anything.
//!
//! Waiters for [`AckLevel::Written`] are completed once their records were written, so a process crash loses
//! none of them. fdatasync follows when another append needs it, when a group is full, and at the latest
//! after [`WalOptions::sync_interval`]. Until then the group stays open: its records stay in memory, to be
//! written to a new WAL file if the sync fails.

use std::collections::{BTreeMap, VecDeque};
use std::fs::{self, File};
use std::hash::{BuildHasher, RandomState};
use std::io::{self, Write};
use std::panic::AssertUnwindSafe;
use std::path::PathBuf;
use std::sync::{Arc, mpsc};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use parking_lot::{Condvar, Mutex};
use saturn_encryption::Encryption;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, oneshot};

use super::cipher::WalCipher;
use super::pack::RecordPack;
use super::position::POSITION;
use super::record::encode_mark;
use super::replay::end_of;
use super::{HEADER_BYTES, Header, ReplayResult, create_log_file, log_file_path, sync_dir};
use crate::engine::failpoints::FailpointHook;
use crate::engine::metrics::Metrics;
use crate::error::StorageError;
use crate::progress_file::ProgressFile;
use crate::wal::log_position::LogPosition;

/// How often the durable position is saved.
const SAVE_POSITION_EVERY: Duration = Duration::from_secs(1);
/// This many queued records are written even if no append waits for them yet.
const RECORDS_WAITING_MAX: usize = 4096;
/// Fewer bytes of records compress better together with those of other appends.
const PACK_BYTES_MIN: usize = 4 << 10;
/// How long the log is idle before it gets a closing mark.
const IDLE_MARK_AFTER: Duration = Duration::from_secs(1);

/// Limits of the WAL; see `EngineOptions`.
#[derive(Clone, Debug)]
pub(crate) struct WalOptions {
    pub(crate) dir: PathBuf,
    pub(crate) encryption: Encryption,
    /// The file that stores the durable position.
    pub(crate) position: PathBuf,
    pub(crate) log_file_bytes: u64,
    pub(crate) group_bytes_max: usize,
    pub(crate) queue_bytes_max: usize,
    /// How long written records may stay unsynced, if no append waits for the sync.
    pub(crate) sync_interval: Duration,
    pub(crate) failpoints: FailpointHook,
}

/// The state that an append waits for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum AckLevel {
    /// Everything enqueued before is synced.
    Durable,
    /// Everything enqueued before is written.
    Written,
}

/// A place between two records.
#[derive(Clone, Copy, Debug)]
pub(crate) struct WalMark {
    pub(crate) position: LogPosition,
    /// The number of records before it since the start.
    pub(crate) records: u64,
}

/// Handle to the WAL. All calls are cheap, except [`Wal::rotate`] and [`Wal::close`].
#[derive(Debug)]
pub(crate) struct Wal {
    shared: Arc<Shared>,
    recovered: LogPosition,
    thread: Mutex<Option<JoinHandle<()>>>,
}

#[derive(Debug)]
struct Shared {
    options: WalOptions,
    queue: Mutex<Queue>,
    /// Signalled when there is something to do or the state changed.
    wakeup: Condvar,
    permits: Arc<Semaphore>,
    /// Bytes of each log file, by number.
    sizes: Mutex<BTreeMap<u64, u64>>,
    last_sync_time: Mutex<Duration>,
    metrics: Arc<Metrics>,
    /// The number of upcoming syncs that fail.
    #[cfg(test)]
    failing_syncs: std::sync::atomic::AtomicUsize,
}

#[derive(Debug)]
struct Queue {
    items: VecDeque<Item>,
    /// The number of items that have no records.
    requests: usize,
    /// The number of records that have been enqueued.
    records: u64,
    state: State,
}

#[derive(Clone, Debug)]
enum State {
    Open,
    Closing,
    Failed(Arc<io::Error>),
}

#[derive(Debug)]
enum Item {
    Record(Vec<u8>),
    Pack(Arc<RecordPack>),
    /// Completes when everything before it is durable or written, and then releases its permit.
    Waiter(AckLevel, oneshot::Sender<()>, OwnedSemaphorePermit),
    /// Starts a new WAL file and replies with its number.
    Rotate(mpsc::SyncSender<u64>),
    /// Has the number of records before it, and replies when these are durable.
    Sync(u64, mpsc::SyncSender<WalMark>),
}

impl Item {
    /// The size of its records, unless it is a request.
    fn record_bytes(&self) -> Option<usize> {
        match self {
            Self::Record(record) => Some(record.len()),
            Self::Pack(pack) => Some(pack.record_bytes),
            Self::Waiter(..) | Self::Rotate(_) | Self::Sync(..) => None,
        }
    }
}

impl Wal {
    /// Starts the writer thread, with a new WAL file after the replayed ones.
    pub(crate) fn start(
        options: WalOptions,
        replayed: ReplayResult,
        metrics: Arc<Metrics>,
    ) -> Result<Self, StorageError> {
        let starting = |e| StorageError::io("start the WAL in", &options.dir.clone(), e);
        let permit = options.queue_bytes_max.clamp(1, Semaphore::MAX_PERMITS.min(1 << 31));
        let shared = Arc::new(Shared {
            queue: Mutex::new(Queue { items: VecDeque::new(), requests: 0, records: 0, state: State::Open }),
            wakeup: Condvar::new(),
            permits: Arc::new(Semaphore::new(permit)),
            sizes: Mutex::new(replayed.sizes.clone()),
            last_sync_time: Mutex::default(),
            metrics,
            options: options.clone(),
            #[cfg(test)]
            failing_syncs: std::sync::atomic::AtomicUsize::new(0),
        });
        let writer = Writer::new(Arc::clone(&shared), &replayed).map_err(starting)?;
        let thread = std::thread::Builder::new()
            .name("saturn-wal".into())
            .spawn(move || writer.run_guarded())
            .map_err(starting)?;
        Ok(Self { shared, recovered: replayed.end(), thread: Mutex::new(Some(thread)) })
    }

    pub(crate) fn last_sync_time(&self) -> Duration {
        *self.shared.last_sync_time.lock()
    }

    /// Acquires a permit for `bytes` bytes of queue capacity. Call this before taking any lock.
    pub(crate) async fn acquire_permit(&self, bytes: usize) -> Result<OwnedSemaphorePermit, StorageError> {
        // A request larger than the whole queue takes all of it.
        let wanted = bytes.clamp(1, self.shared.options.queue_bytes_max.max(1));
        let wanted = u32::try_from(wanted).unwrap_or(1 << 31);
        let permit = Arc::clone(&self.shared.permits).acquire_many_owned(wanted).await;
        permit.map_err(|_| self.stop_error())
    }

    /// Appends framed records to the queue: all, or after an error none. The caller's locks on their shards make the
    /// order of the WAL equal to that of the heads.
    pub(crate) fn enqueue(&self, records: impl IntoIterator<Item = Vec<u8>>) -> Result<(), StorageError> {
        self.push_with(|_| records.into_iter().map(Item::Record))
    }

    /// Resolves when everything enqueued so far is durable or written. Returns an error if it never will be.
    pub(crate) async fn wait(&self, ack: AckLevel, permit: OwnedSemaphorePermit) -> Result<(), StorageError> {
        let pack = self.shared.queue.lock().pack_last_records(self.shared.options.group_bytes_max);
        if let Some(pack) = pack {
            pack.packed();
        }

        let (sender, receiver) = oneshot::channel();
        self.push(Item::Waiter(ack, sender, permit))?;
        receiver.await.map_err(|_| self.stop_error())
    }

    /// Starts a new log file and returns its number: every record enqueued before is in an older log file,
    /// and durable.
    pub(crate) fn rotate(&self) -> Result<u64, StorageError> {
        let (sender, receiver) = mpsc::sync_channel(1);
        self.push(Item::Rotate(sender))?;
        receiver.recv().map_err(|_| self.stop_error())
    }

    /// Waits until every record enqueued so far is durable, and returns the place after them.
    pub(crate) fn sync(&self) -> Result<WalMark, StorageError> {
        let (sender, receiver) = mpsc::sync_channel(1);
        match self.push_with(|records| [Item::Sync(records, sender)]) {
            Ok(()) => receiver.recv().map_err(|_| self.stop_error()),
            Err(StorageError::Closed) => {
                self.close()?;
                Ok(WalMark { position: self.durable_position(), records: self.records() })
            }
            Err(error) => Err(error),
        }
    }

    /// The number of records that have been enqueued since the start.
    pub(crate) fn records(&self) -> u64 {
        self.shared.queue.lock().records
    }

    /// Removes the log files below `number`.
    pub(crate) fn remove_below(&self, number: u64) -> Result<(), StorageError> {
        let dir = &self.shared.options.dir;
        let old: Vec<u64> = self.shared.sizes.lock().range(..number).map(|(number, _)| *number).collect();
        for number in old {
            let path = log_file_path(dir, number);
            fs::remove_file(&path).map_err(|e| StorageError::io("remove", &path, e))?;
            self.shared.sizes.lock().remove(&number);
            self.shared.options.failpoints.pass("wal: log file removed")?;
        }
        sync_dir(dir).map_err(|e| StorageError::io("sync", dir, e))
    }

    /// Bytes of all log files.
    pub(crate) fn bytes(&self) -> u64 {
        self.shared.sizes.lock().values().sum()
    }

    /// Bytes of the records from a position on.
    pub(crate) fn bytes_from(&self, position: LogPosition) -> u64 {
        let sizes = self.shared.sizes.lock();
        let records = sizes.range(position.log_file..).map(|(number, size)| {
            let start = if *number == position.log_file { position.offset } else { HEADER_BYTES as u64 };
            size.saturating_sub(start)
        });
        records.sum()
    }

    /// The end of the durable part of the WAL.
    pub(crate) fn durable_position(&self) -> LogPosition {
        end_of(&self.shared.sizes.lock())
    }

    /// The end of the WAL as found at startup.
    pub(crate) fn recovered_position(&self) -> LogPosition {
        self.recovered
    }

    /// Returns the reason if the WAL does not accept records.
    pub(crate) fn check(&self) -> Result<(), StorageError> {
        self.shared.queue.lock().state.error().map_or(Ok(()), Err)
    }

    /// Permanently stops accepting records because of `error`. The first error is kept.
    pub(crate) fn fail(&self, error: io::Error) {
        self.shared.fail(error);
    }

    /// Stops accepting records, writes and syncs the queued ones, and stops the thread. Idempotent.
    pub(crate) fn close(&self) -> Result<(), StorageError> {
        {
            let mut queue = self.shared.queue.lock();
            if matches!(queue.state, State::Open) {
                queue.state = State::Closing;
            }
            self.shared.wakeup.notify_one();
        }
        if let Some(thread) = self.thread.lock().take() {
            thread.join().expect("the thread catches its panics");
        }
        self.shared.permits.close();
        match &self.shared.queue.lock().state {
            State::Failed(source) => Err(StorageError::Failed { source: Arc::clone(source) }),
            State::Open | State::Closing => Ok(()),
        }
    }

    #[cfg(test)]
    pub(crate) fn fail_next_syncs(&self, count: usize) {
        self.shared.failing_syncs.store(count, std::sync::atomic::Ordering::SeqCst);
    }

    fn push(&self, item: Item) -> Result<(), StorageError> {
        self.push_with(|_| [item])
    }

    /// `items` gets the number of records before them.
    fn push_with<I: IntoIterator<Item = Item>>(
        &self,
        items: impl FnOnce(u64) -> I,
    ) -> Result<(), StorageError> {
        let mut queue = self.shared.queue.lock();
        if let Some(error) = queue.state.error() {
            return Err(error);
        }
        for item in items(queue.records) {
            queue.records += u64::from(item.record_bytes().is_some());
            queue.requests += usize::from(item.record_bytes().is_none());
            queue.items.push_back(item);
        }
        let is_due = queue.is_due();
        drop(queue);
        if is_due {
            self.shared.wakeup.notify_one();
        }
        Ok(())
    }

    fn stop_error(&self) -> StorageError {
        let error = self.shared.queue.lock().state.error();
        // The WAL is still open but the reply channel was dropped, so the thread has panicked.
        let dying = || StorageError::Failed {
            source: Arc::new(io::Error::other("the WAL writer thread has stopped")),
        };
        error.unwrap_or_else(dying)
    }
}

impl Drop for Wal {
    fn drop(&mut self) {
        // Any error was logged when it occurred.
        let _ = self.close();
    }
}

impl Queue {
    /// Replaces the records at the end of the queue, up to about `bytes_max`, with a pack that is not compressed yet.
    fn pack_last_records(&mut self, bytes_max: usize) -> Option<Arc<RecordPack>> {
        let mut first = self.items.len();
        let mut bytes = 0;
        while let Some(Item::Record(record)) = first.checked_sub(1).map(|at| &self.items[at])
            && bytes + record.len() <= bytes_max
        {
            first -= 1;
            bytes += record.len();
        }
        if bytes < PACK_BYTES_MIN {
            return None;
        }

        let records = self.items.drain(first..).filter_map(|item| match item {
            Item::Record(record) => Some(record),
            _ => None,
        });
        let pack = Arc::new(RecordPack::new(records.collect()));
        self.items.push_back(Item::Pack(Arc::clone(&pack)));
        Some(pack)
    }

    /// Whether there is something to write. An append has one record per shard and waits once, after the last
    /// one. Waking the thread for each record would cost more than writing them.
    fn is_due(&self) -> bool {
        let is_ending = !matches!(self.state, State::Open) && !self.items.is_empty();
        self.requests > 0 || is_ending || self.items.len() >= RECORDS_WAITING_MAX
    }
}

impl State {
    fn error(&self) -> Option<StorageError> {
        match self {
            Self::Open => None,
            Self::Closing => Some(StorageError::Closed),
            Self::Failed(source) => Some(StorageError::Failed { source: Arc::clone(source) }),
        }
    }
}

impl Shared {
    fn fail(&self, error: io::Error) {
        let mut queue = self.queue.lock();
        if !matches!(queue.state, State::Failed(_)) {
            tracing::error!(%error, "storage rejects writes until this node restarts");
            queue.state = State::Failed(Arc::new(error));
        }
        // Dropping the waiters notifies them.
        queue.items.clear();
        queue.requests = 0;
        drop(queue);
        self.metrics.wal_failed.set(1);
        self.permits.close();
        self.wakeup.notify_one();
    }

    #[cfg(test)]
    fn takes_injected_error(&self) -> bool {
        use std::sync::atomic::Ordering::SeqCst;
        self.failing_syncs.try_update(SeqCst, SeqCst, |left| left.checked_sub(1)).is_ok()
    }

    /// Waits for the next group to write, but not beyond `sync_due`, when earlier writes must be synced.
    fn next_group(&self, tail: TailState, sync_due: Option<Instant>) -> Group {
        let mut queue = self.queue.lock();
        let mut group = Group::default();
        while !queue.is_due() {
            match queue.state {
                State::Open => {}
                State::Closing => {
                    group.next_action = NextAction::Close;
                    return group;
                }
                State::Failed(_) => {
                    group.next_action = NextAction::Abort;
                    return group;
                }
            }
            let (until, next_action) = match (sync_due, tail) {
                (Some(due), _) => (due, NextAction::Sync),
                (None, TailState::Unmarked) => (Instant::now() + IDLE_MARK_AFTER, NextAction::Mark),
                (None, TailState::Marked) => {
                    self.wakeup.wait(&mut queue);
                    continue;
                }
            };
            if self.wakeup.wait_until(&mut queue, until).timed_out() && !queue.is_due() {
                group.next_action = next_action;
                return group;
            }
        }
        while let Some(item) = queue.items.front() {
            if let Some(bytes) = item.record_bytes() {
                if group.bytes > 0 && group.bytes + bytes > self.options.group_bytes_max {
                    break;
                }
                group.bytes += bytes;
            }
            let item = queue.items.pop_front().expect("the front was just looked at");
            queue.requests -= usize::from(item.record_bytes().is_none());
            match item {
                Item::Record(record) => group.records.push(record),
                Item::Pack(pack) => {
                    group.pack_records();
                    group.packs.push(pack);
                }
                Item::Sync(records, reply) => {
                    group.next_action = NextAction::Reply(records, reply);
                    break;
                }
                Item::Waiter(AckLevel::Durable, waiter, permit) => group.waiters.push((waiter, permit)),
                Item::Waiter(AckLevel::Written, waiter, permit) => group.write_waiters.push((waiter, permit)),
                Item::Rotate(reply) => {
                    group.next_action = NextAction::Rotate(reply);
                    break;
                }
            }
        }
        group.pack_records();
        group
    }
}

/// Whether the end of the file is covered by a mark.
#[derive(Clone, Copy, Debug, PartialEq)]
enum TailState {
    Marked,
    Unmarked,
}

#[derive(Debug, Default)]
struct Group {
    packs: Vec<Arc<RecordPack>>,
    /// The records that follow `packs`.
    records: Vec<Vec<u8>>,
    bytes: usize,
    /// Waiters for the fdatasync.
    waiters: Vec<Waiter>,
    /// Waiters for the write only.
    write_waiters: Vec<Waiter>,
    next_action: NextAction,
}

impl Group {
    fn pack_records(&mut self) {
        if !self.records.is_empty() {
            self.packs.push(Arc::new(RecordPack::new(std::mem::take(&mut self.records))));
        }
    }
}

type Waiter = (oneshot::Sender<()>, OwnedSemaphorePermit);

/// The action to take once the group is durable.
#[derive(Debug, Default)]
enum NextAction {
    #[default]
    Continue,
    /// Sync the records that were only written.
    Sync,
    Reply(u64, mpsc::SyncSender<WalMark>),
    Mark,
    Rotate(mpsc::SyncSender<u64>),
    Close,
    Abort,
}

fn complete(waiters: Vec<Waiter>) {
    for (waiter, permit) in waiters {
        drop(permit);
        // If the waiter is gone, its append was cancelled; the samples are stored all the same.
        let _ = waiter.send(());
    }
}

/// The state of the writer thread.
struct Writer {
    shared: Arc<Shared>,
    number: u64,
    salt: u64,
    file: File,
    /// The durable length of the current file.
    offset: u64,
    /// Records that were written after `offset` and are not synced.
    unsynced: UnsyncedGroup,
    tail: TailState,
    position: ProgressFile<2>,
    position_saved_at: Option<Instant>,
    /// Reused between groups.
    buffer: Vec<u8>,
}

/// A group that was written and not synced yet: its records, packed, without the mark before them.
#[derive(Debug, Default)]
struct UnsyncedGroup {
    records: Vec<u8>,
    /// Their size in the file, with the mark.
    file_bytes: u64,
    /// When the first of them was written.
    since: Option<Instant>,
}

impl Writer {
    fn new(shared: Arc<Shared>, replayed: &ReplayResult) -> io::Result<Self> {
        let number = replayed.next_number;
        let salt = RandomState::new().hash_one(number);
        let previous_end = replayed.sizes.get(&(number - 1)).copied().unwrap_or(0);
        let is_encrypted = shared.options.encryption.key().is_some();
        let file = create_log_file(&shared.options.dir, Header { number, salt, previous_end, is_encrypted })?;
        let offset = HEADER_BYTES as u64;
        shared.sizes.lock().insert(number, offset);
        let position = POSITION.open(&shared.options.position)?;
        let tail = TailState::Marked;
        let unsynced = UnsyncedGroup::default();
        Ok(Self {
            shared,
            number,
            salt,
            file,
            offset,
            unsynced,
            tail,
            position,
            position_saved_at: None,
            buffer: Vec::new(),
        })
    }

    /// Runs the writer, and fails the WAL if it panics, so that no append waits forever.
    fn run_guarded(mut self) {
        let shared = Arc::clone(&self.shared);
        if std::panic::catch_unwind(AssertUnwindSafe(|| self.run())).is_err() {
            shared.fail(io::Error::other("the WAL writer thread panicked"));
        }
    }

    fn run(&mut self) {
        loop {
            let due = self.unsynced.since.map(|since| since + self.shared.options.sync_interval);
            let group = self.shared.next_group(self.tail, due);
            // Record the failure before the group's waiters are dropped, because they then look it up.
            if let Err(error) = self.write_group(&group.packs) {
                return self.shared.fail(error);
            }
            complete(group.write_waiters);
            let must_sync = !group.waiters.is_empty()
                || !matches!(group.next_action, NextAction::Continue)
                || due.is_some_and(|due| due <= Instant::now())
                || self.unsynced.records.len() >= self.shared.options.group_bytes_max;
            if must_sync && let Err(error) = self.sync_group() {
                return self.shared.fail(error);
            }
            complete(group.waiters);
            let done = match &group.next_action {
                NextAction::Continue | NextAction::Sync | NextAction::Reply(..) => Ok(()),
                NextAction::Mark | NextAction::Close => self.write_closing_mark(),
                NextAction::Rotate(_) => self.next_log_file(),
                NextAction::Abort => return,
            };
            if let Err(error) = done {
                return self.shared.fail(error);
            }
            match group.next_action {
                NextAction::Rotate(reply) => {
                    let _ = reply.send(self.number);
                }
                NextAction::Reply(records, reply) => {
                    let _ = reply.send(WalMark { position: end_of(&self.shared.sizes.lock()), records });
                }
                NextAction::Close => return self.sync_position(),
                NextAction::Continue | NextAction::Sync | NextAction::Mark | NextAction::Abort => {}
            }
        }
    }

    /// Writes the records, into a new log file if the current one is full.
    fn write_group(&mut self, packs: &[Arc<RecordPack>]) -> io::Result<()> {
        if packs.is_empty() {
            return Ok(());
        }
        if self.offset >= self.shared.options.log_file_bytes {
            self.sync_group()?;
            self.next_log_file()?;
        }
        let from = self.unsynced.records.len();
        packs.iter().for_each(|pack| self.unsynced.records.extend_from_slice(pack.packed()));
        self.unsynced.since.get_or_insert_with(Instant::now);
        self.tail = TailState::Unmarked;
        if let Err(error) = self.write_from(from) {
            self.abandon_log_file(&error)?;
            self.write_from(0)?;
        }
        Ok(())
    }

    /// Makes the written records durable.
    fn sync_group(&mut self) -> io::Result<()> {
        if self.unsynced.records.is_empty() {
            return Ok(());
        }
        if let Err(error) = self.sync() {
            self.abandon_log_file(&error)?;
            self.write_from(0)?;
            self.sync()?;
        }
        Ok(())
    }

    /// Continues in a new log file: the current file cannot be trusted with more data.
    fn abandon_log_file(&mut self, error: &io::Error) -> io::Result<()> {
        let file = log_file_path(&self.shared.options.dir, self.number);
        tracing::error!(
            file = %file.display(), %error,
            "cannot write to a WAL file; continuing in a new one"
        );
        self.shared.metrics.wal_abandoned_log_files.inc();
        self.next_log_file()
    }

    fn write_closing_mark(&mut self) -> io::Result<()> {
        if self.tail == TailState::Unmarked {
            self.position_saved_at = None;
            if let Err(error) = self.write_from(0).and_then(|()| self.sync()) {
                self.abandon_log_file(&error)?;
            }
            self.tail = TailState::Marked;
        }
        Ok(())
    }

    /// Writes the unsynced records from byte `from` on; a mark before the first.
    fn write_from(&mut self, from: usize) -> io::Result<()> {
        self.buffer.clear();
        if from == 0 {
            // Everything before this group is durable: it was synced.
            self.buffer.extend_from_slice(&encode_mark(self.salt, self.offset));
            self.unsynced.file_bytes = 0;
        }

        let records = &self.unsynced.records[from..];
        match self.shared.options.encryption.key() {
            Some(key) if !records.is_empty() => {
                let offset = self.offset + self.unsynced.file_bytes + self.buffer.len() as u64;
                WalCipher { key, number: self.number, salt: self.salt }.encode(
                    offset,
                    records,
                    &mut self.buffer,
                )?;
            }
            _ => self.buffer.extend_from_slice(records),
        }

        self.file.write_all(&self.buffer)?;
        self.unsynced.file_bytes += self.buffer.len() as u64;
        self.shared.metrics.wal_written_bytes.inc_by(self.buffer.len() as u64);
        // One huge group must not hold its memory forever.
        self.buffer.shrink_to(2 * self.shared.options.group_bytes_max);
        self.shared.options.failpoints.reach("wal: group written")
    }

    /// Makes the mark and all unsynced records durable.
    fn sync(&mut self) -> io::Result<()> {
        let started = Instant::now();
        self.sync_file()?;
        *self.shared.last_sync_time.lock() = started.elapsed();
        let metrics = &self.shared.metrics;
        metrics.wal_fsync_duration.observe(started.elapsed().as_secs_f64());
        let bytes = self.unsynced.file_bytes;
        if let Ok(group_bytes) = u32::try_from(bytes) {
            metrics.wal_group_bytes.observe(f64::from(group_bytes));
        }
        self.offset += bytes;
        self.unsynced.since = None;
        self.unsynced.records.clear();
        self.unsynced.records.shrink_to(2 * self.shared.options.group_bytes_max);
        self.shared.sizes.lock().insert(self.number, self.offset);
        if self.position_saved_at.is_none_or(|saved| saved.elapsed() >= SAVE_POSITION_EVERY) {
            self.position_saved_at = Some(Instant::now());
            self.warn_on_error(self.position.save([self.number, self.offset]));
        }
        Ok(())
    }

    fn sync_position(&self) {
        self.warn_on_error(self.position.sync());
    }

    /// Only logs an error, because the position file is just a safeguard.
    fn warn_on_error(&self, saved: io::Result<()>) {
        if let Err(error) = saved {
            let file = self.shared.options.position.display();
            tracing::warn!(%file, %error, "cannot save the durable position of the WAL");
        }
    }

    fn sync_file(&self) -> io::Result<()> {
        #[cfg(test)]
        if self.shared.takes_injected_error() {
            return Err(io::Error::other("injected fdatasync error"));
        }
        self.file.sync_data()
    }

    /// Starts the next WAL file. Everything before the current offset is durable here, because only
    /// [`Writer::sync`] advances it.
    fn next_log_file(&mut self) -> io::Result<()> {
        let number = self.number + 1;
        let salt = RandomState::new().hash_one(number);
        let is_encrypted = self.shared.options.encryption.key().is_some();
        let header = Header { number, salt, previous_end: self.offset, is_encrypted };
        self.file = create_log_file(&self.shared.options.dir, header)?;
        self.shared.options.failpoints.reach("wal: log file created")?;
        (self.number, self.salt) = (number, salt);
        self.offset = HEADER_BYTES as u64;
        self.tail = TailState::Marked;
        self.shared.sizes.lock().insert(self.number, self.offset);
        Ok(())
    }
}
