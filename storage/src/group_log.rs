//! Raft log storage: holds the logs and states of many small replicated state machines in one database, with
//! one fsync for all concurrent writes.
//!
//! A group is a number; this module does not know the meaning of its entries. All writes go through one
//! thread: it takes the waiting writes of all groups, writes them as one batch, and syncs once if any of them
//! needs that. Writes become visible and durable in the order of their submission, so a write without a sync
//! is durable as soon as a later one is.
//!
//! ```text
//! key                                            value
//! group u32 BE, 0x00, name u8                    bytes defined by the caller
//! group u32 BE, 0x01, index u64 BE               one entry of the group's log
//! group u32 BE, 0x02, key                        one entry of the group's key-value store
//! ```

mod salvage;

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::thread::JoinHandle;

use rocksdb::{
    DB, Direction, ErrorKind, IteratorMode, Options, ReadOptions, ReadTier, WriteBatch, WriteOptions,
};
use saturn_encryption::Encryption;
use tokio::runtime::{Handle, RuntimeFlavor};
use tokio::sync::{mpsc, oneshot};

use crate::error::StorageError;
use crate::rocks::{WriteCounter, encrypted, is_damage, manifest_length, purge, record_types};

/// Maximum number of writes queued for the writer thread.
const WAITING_MAX: usize = 4096;
/// Maximum number of writes in one batch.
const BATCH_MAX: usize = 1024;
/// Size of a memtable. It is small because logs are short and are purged.
const MEMTABLE_BYTES: usize = 8 << 20;
/// The file with the sequence number of the last synced write, in the database's directory.
const COUNTER_FILE: &str = "durable";

const VALUE: u8 = 0;
const ENTRY: u8 = 1;
const STORE_ENTRY: u8 = 2;

/// A key and its value.
pub type KeyValue = (Vec<u8>, Vec<u8>);

/// Whether a write completes only after it is synced to disk.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SyncMode {
    /// The write is synced before it completes.
    Now,
    /// The write becomes durable with a later write, at the latest when the log is closed.
    Later,
}

/// A part of a write. The parts of one write take effect together.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum GroupLogChange {
    /// Sets a named value of the group.
    Value(u8, Vec<u8>),
    /// Appends or replaces the log entry at an index.
    Entry(u64, Vec<u8>),
    /// Removes the log entries from one index (inclusive) to another (exclusive).
    RemoveEntries(u64, u64),
    /// Sets or removes an entry of the group's key-value store.
    StoreEntry(Vec<u8>, Option<Vec<u8>>),
    /// Removes all entries of the group's key-value store.
    ClearStore,
    /// Removes all values, log entries and store entries of the group.
    ClearGroup,
}

struct Write {
    group: u32,
    changes: Vec<GroupLogChange>,
    sync_mode: SyncMode,
    done: oneshot::Sender<Result<(), Arc<rocksdb::Error>>>,
}

/// The database with the logs and states of all Raft groups of a node. Dropping it stops the writer thread
/// after the submitted writes.
#[derive(derive_more::Debug)]
#[debug("GroupLog({path:?})")]
pub struct GroupLog {
    db: Arc<DB>,
    path: PathBuf,
    writes: Option<mpsc::Sender<Write>>,
    thread: Option<JoinHandle<()>>,
    /// Set when a write failed, because RocksDB may then reject all further writes.
    has_failed: Arc<AtomicBool>,
    synced_writes: Arc<AtomicU64>,
}

fn key(group: u32, kind: u8, rest: &[u8]) -> Vec<u8> {
    let mut key = Vec::with_capacity(13);
    key.extend_from_slice(&group.to_be_bytes());
    key.push(kind);
    key.extend_from_slice(rest);
    key
}

fn entry_key(group: u32, index: u64) -> Vec<u8> {
    key(group, ENTRY, &index.to_be_bytes())
}

/// Runs a read of the disk. On an async thread, another thread first takes over the other tasks, because the disk may hang.
fn wait_for_disk<T>(read: impl FnOnce() -> T) -> T {
    match Handle::try_current().map(|runtime| runtime.runtime_flavor()) {
        Ok(RuntimeFlavor::MultiThread) => tokio::task::block_in_place(read),
        _ => read(),
    }
}

impl GroupLog {
    /// Opens the database at `path`, or creates it.
    ///
    /// # Errors
    /// `Corrupt` if it is damaged or has lost synced writes; `Unavailable` if it is in use.
    pub fn open(path: &Path, encryption: &Encryption) -> Result<Self, StorageError> {
        encrypted::require_key(path, encryption)?;
        record_types::check(path)?;
        manifest_length::check(path)?;
        let counter_file = path.join(COUNTER_FILE);
        let mut options = encrypted::apply(encryption, Options::default());
        options.create_if_missing(!counter_file.exists());
        options.set_paranoid_checks(true);
        options.set_write_buffer_size(MEMTABLE_BYTES);
        options.set_max_total_wal_size(4 * MEMTABLE_BYTES as u64);
        options.set_max_manifest_file_size(purge::MANIFEST_BYTES_MAX);
        options.set_info_logger(crate::rocks::info_log::logger());
        options.set_keep_log_file_num(1);
        options.set_stats_dump_period_sec(0);
        options.set_stats_persist_period_sec(0);
        options.set_compression_type(rocksdb::DBCompressionType::Lz4);
        let db = DB::open(&options, path).map(Arc::new).map_err(|e| opening_error(path, e))?;
        let counter = verify(&db, path, counter_file)?;
        let (writes, waiting) = mpsc::channel(WAITING_MAX);
        let thread = std::thread::Builder::new().name("group-log".into());
        let has_failed = Arc::new(AtomicBool::new(false));
        let synced_writes = Arc::new(AtomicU64::new(0));
        let (writing, failed, synced) =
            (Arc::clone(&db), Arc::clone(&has_failed), Arc::clone(&synced_writes));
        let thread = thread
            .spawn(move || write_all(&writing, waiting, &counter, &failed, &synced))
            .map_err(|e| error_at(path, "start a thread for", e))?;
        Ok(Self {
            db,
            path: path.into(),
            writes: Some(writes),
            thread: Some(thread),
            has_failed,
            synced_writes,
        })
    }

    /// Fails with `Corrupt` if the log lacks writes that [`GroupLog::synced_writes`] has once counted.
    pub fn expect_writes(&self, synced: u64) -> Result<(), StorageError> {
        let found = self.db.latest_sequence_number();
        if found >= synced {
            return Ok(());
        }
        let reason = format!("it ends at write {found} of {synced}, so it is new or an older copy");
        Err(StorageError::Corrupt { path: self.path.clone(), offset: 0, reason })
    }

    /// The number of the last synced write since the log was opened, or 0.
    pub fn synced_writes(&self) -> u64 {
        self.synced_writes.load(Ordering::Acquire)
    }

    /// Whether a write has failed, or a read has found damage, since the log was opened. Then it must be reopened.
    pub fn has_failed(&self) -> bool {
        self.has_failed.load(Ordering::Acquire)
    }

    /// Applies the changes atomically and in order. Returns when they are visible, and durable if requested.
    ///
    /// # Errors
    /// `Unavailable` if RocksDB fails. Earlier writes may then be lost as well, so the caller must stop writing.
    pub async fn write(
        &self,
        group: u32,
        changes: Vec<GroupLogChange>,
        sync_mode: SyncMode,
    ) -> Result<(), StorageError> {
        let (done, written) = oneshot::channel();
        let writes = self.writes.as_ref().expect("there until the log is dropped");
        let ended = || error_at(&self.path, "write to", "the log writer thread has stopped");
        writes.send(Write { group, changes, sync_mode, done }).await.map_err(|_| ended())?;
        written.await.map_err(|_| ended())?.map_err(|e| error_at(&self.path, "write to", e))
    }

    /// Removes all that was deleted or replaced from the files. Blocks.
    ///
    /// # Errors
    /// `Unavailable` on IO errors.
    pub fn purge(&self) -> Result<(), StorageError> {
        purge::purge(&self.db, &[])
    }

    /// A value of the group.
    ///
    /// # Errors
    /// `Unavailable` if it cannot be read.
    pub fn value(&self, group: u32, name: u8) -> Result<Option<Vec<u8>>, StorageError> {
        // A lookup that is limited to the cache may report an uncached key as absent.
        wait_for_disk(|| self.db.get(key(group, VALUE, &[name]))).map_err(|e| self.read_error(e))
    }

    /// The existing log entries from one index (inclusive) to another (exclusive), ascending.
    ///
    /// # Errors
    /// `Unavailable` if they cannot be read.
    pub fn entries(&self, group: u32, from: u64, to: u64) -> Result<Vec<(u64, Vec<u8>)>, StorageError> {
        let first = entry_key(group, from);
        self.scan(IteratorMode::From(&first, Direction::Forward), usize::MAX, |key, value| {
            let index = index_of(group, key).filter(|index| *index < to)?;
            Some((index, value))
        })
    }

    /// The entry with the largest index.
    ///
    /// # Errors
    /// `Unavailable` if it cannot be read.
    pub fn last_entry(&self, group: u32) -> Result<Option<(u64, Vec<u8>)>, StorageError> {
        let end = entry_key(group, u64::MAX);
        let mode = IteratorMode::From(&end, Direction::Reverse);
        let mut last = self.scan(mode, 1, |key, value| Some((index_of(group, key)?, value)))?;
        Ok(last.pop())
    }

    /// The entries of the group's key-value store whose keys begin with `prefix`, ascending.
    ///
    /// # Errors
    /// `Unavailable` if they cannot be read.
    pub fn store_entries(&self, group: u32, prefix: &[u8]) -> Result<Vec<KeyValue>, StorageError> {
        let (first, all) = (key(group, STORE_ENTRY, prefix), key(group, STORE_ENTRY, &[]).len());
        self.scan(IteratorMode::From(&first, Direction::Forward), usize::MAX, |key, value| {
            key.starts_with(&first).then(|| (key[all..].to_vec(), value))
        })
    }

    /// The groups that have any data, ascending.
    ///
    /// # Errors
    /// `Unavailable` if they cannot be read.
    pub fn groups(&self) -> Result<Vec<u32>, StorageError> {
        let mut groups = Vec::new();
        let mut from = Vec::new();
        loop {
            let mode = IteratorMode::From(&from, Direction::Forward);
            let mut first =
                self.scan(mode, 1, |key, _| key.first_chunk().copied().map(u32::from_be_bytes))?;
            let Some(group) = first.pop() else { return Ok(groups) };
            groups.push(group);
            let Some(next) = group.checked_add(1) else { return Ok(groups) };
            from = next.to_be_bytes().to_vec();
        }
    }

    /// Decodes up to `limit` rows, and stops at the first that `decode` does not want.
    fn scan<T>(
        &self,
        mode: IteratorMode<'_>,
        limit: usize,
        decode: impl Fn(&[u8], Vec<u8>) -> Option<T>,
    ) -> Result<Vec<T>, StorageError> {
        let read = |tier: ReadTier| -> Result<Vec<T>, rocksdb::Error> {
            let mut options = ReadOptions::default();
            options.set_read_tier(tier);
            let rows = self.db.iterator_opt(mode, options).take(limit);
            rows.map_while(|row| row.map(|(key, value)| decode(&key, value.into_vec())).transpose()).collect()
        };

        let rows = match read(ReadTier::BlockCache) {
            Err(error) if error.kind() == ErrorKind::Incomplete => wait_for_disk(|| read(ReadTier::All)),
            cached => cached,
        };
        rows.map_err(|e| self.read_error(e))
    }

    fn read_error(&self, error: rocksdb::Error) -> StorageError {
        self.has_failed.fetch_or(is_damage(&error), Ordering::AcqRel);
        error_at(&self.path, "read", error)
    }
}

impl Drop for GroupLog {
    fn drop(&mut self) {
        drop(self.writes.take());
        if let Some(thread) = self.thread.take() {
            // The thread has already reported any errors to the writers.
            let _ = thread.join();
        }
    }
}

fn index_of(group: u32, key: &[u8]) -> Option<u64> {
    let rest = key.strip_prefix(&self::key(group, ENTRY, &[])[..])?;
    rest.try_into().ok().map(u64::from_be_bytes)
}

/// Reads all rows, and checks that no synced write is lost. RocksDB cannot tell that from a torn tail.
fn verify(db: &DB, path: &Path, counter_file: PathBuf) -> Result<WriteCounter, StorageError> {
    for row in db.iterator(IteratorMode::Start) {
        row.map_err(|e| opening_error(path, e))?;
    }

    let counter = WriteCounter::open_file(counter_file, path)?;
    let checked = counter.check(db.latest_sequence_number());
    checked.map_err(|reason| StorageError::Corrupt { path: path.into(), offset: 0, reason })?;
    Ok(counter)
}

fn opening_error(path: &Path, error: rocksdb::Error) -> StorageError {
    if is_damage(&error) || error.as_ref().contains("does not exist") {
        return StorageError::Corrupt { path: path.into(), offset: 0, reason: error.into_string() };
    }
    error_at(path, "open", error)
}

fn error_at(path: &Path, action: &str, error: impl Into<crate::error::Cause>) -> StorageError {
    StorageError::Unavailable {
        action: format!("{action} the Raft log {}", path.display()),
        source: error.into(),
    }
}

/// The writer thread: writes batch after batch, until all senders are gone.
fn write_all(
    db: &DB,
    mut waiting: mpsc::Receiver<Write>,
    counter: &WriteCounter,
    has_failed: &AtomicBool,
    synced: &AtomicU64,
) {
    let mut writes = Vec::new();
    while waiting.blocking_recv_many(&mut writes, BATCH_MAX) > 0 {
        let mut batch = WriteBatch::default();
        let mut options = WriteOptions::default();
        let is_synced = writes.iter().any(|write| write.sync_mode == SyncMode::Now);
        options.set_sync(is_synced);
        for write in &writes {
            write.changes.iter().for_each(|change| put(&mut batch, write.group, change));
        }
        let written = db.write_opt(batch, &options).map_err(Arc::new);
        has_failed.fetch_or(written.is_err(), Ordering::AcqRel);
        if is_synced && written.is_ok() {
            counter.save(db.latest_sequence_number());
            synced.store(db.latest_sequence_number(), Ordering::Release);
        }
        for write in writes.drain(..) {
            // The sender may be gone and does not need the result.
            let _ = write.done.send(written.clone());
        }
    }
    if let Err(error) = db.flush_wal(true) {
        tracing::error!(%error, "cannot sync the Raft log while closing it");
    }
    counter.sync();
}

fn put(batch: &mut WriteBatch, group: u32, change: &GroupLogChange) {
    match change {
        GroupLogChange::Value(name, bytes) => batch.put(key(group, VALUE, &[*name]), bytes),
        GroupLogChange::Entry(index, bytes) => batch.put(entry_key(group, *index), bytes),
        GroupLogChange::RemoveEntries(from, to) if from < to => {
            batch.delete_range(entry_key(group, *from), entry_key(group, *to));
        }
        GroupLogChange::RemoveEntries(..) => {}
        GroupLogChange::StoreEntry(row, Some(bytes)) => batch.put(key(group, STORE_ENTRY, row), bytes),
        GroupLogChange::StoreEntry(row, None) => batch.delete(key(group, STORE_ENTRY, row)),
        GroupLogChange::ClearGroup => {
            batch.delete_range(key(group, VALUE, &[]), key(group, STORE_ENTRY + 1, &[]))
        }
        GroupLogChange::ClearStore => {
            batch.delete_range(key(group, STORE_ENTRY, &[]), key(group, STORE_ENTRY + 1, &[]))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    async fn write(log: &GroupLog, group: u32, changes: Vec<GroupLogChange>) {
        log.write(group, changes, SyncMode::Now).await.expect("writes");
    }

    fn entry(index: u64) -> GroupLogChange {
        GroupLogChange::Entry(index, format!("entry {index}").into_bytes())
    }

    fn indexes(log: &GroupLog, group: u32) -> Vec<u64> {
        log.entries(group, 0, u64::MAX).expect("reads").into_iter().map(|(index, _)| index).collect()
    }

    #[tokio::test]
    async fn groups_are_isolated() {
        let dir = tempfile::tempdir().expect("temporary directory");
        let log = GroupLog::open(dir.path(), &Encryption::default()).expect("opens");
        write(&log, 1, (1..=9).map(entry).collect()).await;
        write(&log, 2, vec![entry(5), GroupLogChange::Value(7, b"seven".to_vec())]).await;
        write(&log, 0, vec![GroupLogChange::Value(7, b"zero".to_vec())]).await;
        assert_eq!(
            (indexes(&log, 0), indexes(&log, 1), indexes(&log, 2)),
            (vec![], (1..=9).collect(), vec![5])
        );
        assert_eq!(log.last_entry(0).expect("reads"), None);
        assert_eq!(log.last_entry(1).expect("reads"), Some((9, b"entry 9".to_vec())));
        assert_eq!(log.value(2, 7).expect("reads").as_deref(), Some(&b"seven"[..]));
        assert_eq!(log.value(1, 7).expect("reads"), None);
        assert_eq!(log.groups().expect("reads"), [0, 1, 2]);
        write(&log, 1, vec![GroupLogChange::RemoveEntries(8, u64::MAX), GroupLogChange::RemoveEntries(0, 3)])
            .await;
        assert_eq!(indexes(&log, 1), (3..=7).collect::<Vec<_>>());
        assert_eq!(log.entries(1, 4, 6).expect("reads").len(), 2);
        assert_eq!(indexes(&log, 2), [5]);
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn reads_include_the_rows_that_are_not_cached() {
        let dir = tempfile::tempdir().expect("temporary directory");
        let log = GroupLog::open(dir.path(), &Encryption::default()).expect("opens");
        let large = |index| GroupLogChange::Entry(index, vec![7; 10_000]);
        write(&log, 1, vec![large(2), large(3), large(4)]).await;
        write(&log, 2, vec![GroupLogChange::StoreEntry("a".into(), Some(vec![7; 10_000]))]).await;
        write(&log, 3, vec![large(8), large(9)]).await;
        log.db.flush().expect("flushes");
        write(&log, 1, vec![entry(1), entry(5)]).await;
        write(&log, 3, vec![entry(7)]).await;

        assert_eq!(log.entries(1, 1, 2).expect("reads").len(), 1);
        assert_eq!(indexes(&log, 1), [1, 2, 3, 4, 5]);
        assert_eq!(log.store_entries(2, b"").expect("reads").len(), 1);
        assert_eq!(log.last_entry(3).expect("reads").map(|(index, _)| index), Some(9));
        assert_eq!(log.groups().expect("reads"), [1, 2, 3]);
        assert!(!log.has_failed());
    }

    #[tokio::test]
    async fn store_entries_are_found_by_key_prefix() {
        let dir = tempfile::tempdir().expect("temporary directory");
        let log = GroupLog::open(dir.path(), &Encryption::default()).expect("opens");
        let row =
            |key: &str, value: Option<&str>| GroupLogChange::StoreEntry(key.into(), value.map(Into::into));
        let keys = |group, prefix: &str| -> Vec<String> {
            let rows = log.store_entries(group, prefix.as_bytes()).expect("reads").into_iter();
            rows.map(|(key, _)| String::from_utf8(key).expect("text")).collect()
        };
        write(&log, 1, vec![row("a/2", Some("2")), row("a/1", Some("1")), row("b/1", Some("3")), entry(1)])
            .await;
        write(&log, 2, vec![row("a/3", Some("4"))]).await;
        assert_eq!(
            (keys(1, "a/"), keys(1, ""), keys(0, "")),
            (vec!["a/1".into(), "a/2".into()], vec!["a/1".into(), "a/2".into(), "b/1".into()], vec![])
        );
        write(&log, 1, vec![row("a/2", None)]).await;
        assert_eq!(log.store_entries(1, b"a/").expect("reads"), [(b"a/1".to_vec(), b"1".to_vec())]);
        write(&log, 1, vec![GroupLogChange::ClearStore, row("c", Some("5"))]).await;
        assert_eq!(
            (keys(1, ""), keys(2, ""), indexes(&log, 1)),
            (vec!["c".into()], vec!["a/3".into()], vec![1])
        );
    }

    #[tokio::test]
    async fn writes_survive_a_restart() {
        let dir = tempfile::tempdir().expect("temporary directory");
        let log = GroupLog::open(dir.path(), &Encryption::default()).expect("opens");
        let writes = (0..200).map(|group| log.write(group, vec![entry(1), entry(2)], SyncMode::Now));
        for written in futures::future::join_all(writes).await {
            written.expect("writes");
        }
        log.write(7, vec![GroupLogChange::Value(1, b"late".to_vec())], SyncMode::Later)
            .await
            .expect("writes");
        drop(log);
        let log = GroupLog::open(dir.path(), &Encryption::default()).expect("opens again");
        assert_eq!(log.groups().expect("reads").len(), 200);
        assert!((0..200).all(|group| indexes(&log, group) == [1, 2]));
        assert_eq!(log.value(7, 1).expect("reads").as_deref(), Some(&b"late"[..]));
    }

    #[test]
    fn one_process_at_a_time() {
        let dir = tempfile::tempdir().expect("temporary directory");
        let _log = GroupLog::open(dir.path(), &Encryption::default()).expect("opens");
        let error = GroupLog::open(dir.path(), &Encryption::default()).expect_err("locked");
        assert!(error.to_string().contains("cannot open the Raft log"), "{error}");
    }

    #[tokio::test]
    async fn a_manifest_that_is_cut_anywhere_is_damage() {
        let dir = tempfile::tempdir().unwrap();
        // The second opening moves the first entry into a table, and the second entry goes into a later log.
        for index in [1, 2] {
            let log = GroupLog::open(dir.path(), &Encryption::default()).unwrap();
            log.write(0, vec![GroupLogChange::Entry(index, vec![7])], SyncMode::Now).await.unwrap();
        }

        let manifest =
            dir.path().join(std::fs::read_to_string(dir.path().join("CURRENT")).unwrap().trim_end());
        let intact = std::fs::read(&manifest).unwrap();
        for len in 0..intact.len() {
            std::fs::write(&manifest, &intact[..len]).unwrap();
            assert!(
                GroupLog::open(dir.path(), &Encryption::default()).unwrap_err().is_damage(),
                "{len} bytes"
            );
        }
        std::fs::write(&manifest, intact).unwrap();
        assert_eq!(
            GroupLog::open(dir.path(), &Encryption::default()).unwrap().entries(0, 0, 9).unwrap().len(),
            2
        );
    }
}
