//! openraft's log storage for one group, on top of the database that all groups share.
#![expect(clippy::result_large_err, reason = "the errors are openraft's, whose traits ask for them")]

use std::collections::BTreeSet;
use std::fmt::Debug;
use std::ops::{Bound, RangeBounds};
use std::sync::Arc;

use openraft::storage::{LogFlushed, RaftLogStorage};
use openraft::{
    Entry, EntryPayload, LogId, LogState, Membership, OptionalSend, RaftLogReader, StorageError,
    StorageIOError, Vote,
};
use saturn_storage::{GroupLog, GroupLogChange, SyncMode};
use tokio::sync::watch;

use super::format::{self, ProtoCodec, encode};
use super::types::{GroupId, Types, Voter};

/// Key of the vote.
pub(super) const VOTE: u8 = 0;
/// Key of the id of the last purged entry.
pub(super) const PURGED: u8 = 1;
/// Key of the mark that this node has once given up its copy of the group (`starting_log.rs`).
pub(super) const ABANDONED: u8 = 3;

/// The Raft log of one group. Clones share the database.
#[derive(Clone)]
pub(super) struct LogStore {
    group: GroupId,
    log: Arc<GroupLog>,
    /// The index of the first entry that the stored state does not cover.
    stored_end: watch::Receiver<u64>,
}

type RaftStorageError = StorageError<Voter>;

impl LogStore {
    pub(super) fn new(group: GroupId, log: Arc<GroupLog>, stored_end: watch::Receiver<u64>) -> Self {
        Self { group, log, stored_end }
    }

    /// Writes the entry with which openraft initializes a group, unless the log has begun. The group must not be
    /// running.
    pub(super) async fn begin_if_empty(&mut self, voters: BTreeSet<Voter>) -> Result<(), RaftStorageError> {
        if self.get_log_state().await?.last_log_id.is_some() {
            return Ok(());
        }
        let payload = EntryPayload::Membership(Membership::new(vec![voters], ()));
        let entry = encode(&Entry::<Types> { log_id: LogId::default(), payload });
        self.write(vec![GroupLogChange::Entry(0, entry)], SyncMode::Now).await
    }

    async fn write(&self, changes: Vec<GroupLogChange>, durable: SyncMode) -> Result<(), RaftStorageError> {
        let written = self.log.write(self.group.0, changes, durable).await;
        written.map_err(|e| StorageIOError::write_logs(&e).into())
    }

    fn value<T: ProtoCodec>(&self, name: u8) -> Result<Option<T>, RaftStorageError> {
        let bytes = self.log.value(self.group.0, name).map_err(|e| StorageIOError::read_logs(&e))?;
        bytes.map(|bytes| decode(&bytes)).transpose()
    }
}

fn decode<T: ProtoCodec>(bytes: &[u8]) -> Result<T, RaftStorageError> {
    format::decode(bytes).map_err(|e| StorageIOError::read_logs(&e).into())
}

impl RaftLogReader<Types> for LogStore {
    async fn try_get_log_entries<RB: RangeBounds<u64> + Clone + Debug + OptionalSend>(
        &mut self,
        range: RB,
    ) -> Result<Vec<Entry<Types>>, RaftStorageError> {
        let from = match range.start_bound() {
            Bound::Included(index) => *index,
            Bound::Excluded(index) => index + 1,
            Bound::Unbounded => 0,
        };
        let to = match range.end_bound() {
            Bound::Included(index) => index + 1,
            Bound::Excluded(index) => *index,
            Bound::Unbounded => u64::MAX,
        };
        let rows = self.log.entries(self.group.0, from, to).map_err(|e| StorageIOError::read_logs(&e))?;
        rows.iter().map(|(_, bytes)| decode(bytes)).collect()
    }
}

impl RaftLogStorage<Types> for LogStore {
    type LogReader = Self;

    async fn get_log_state(&mut self) -> Result<LogState<Types>, RaftStorageError> {
        let last_purged_log_id: Option<LogId<Voter>> = self.value(PURGED)?;
        let last = self.log.last_entry(self.group.0).map_err(|e| StorageIOError::read_logs(&e))?;
        let last = last.map(|(_, bytes)| decode::<Entry<Types>>(&bytes)).transpose()?;
        let last_log_id = last.map(|entry| entry.log_id).or(last_purged_log_id);
        Ok(LogState { last_purged_log_id, last_log_id })
    }

    async fn get_log_reader(&mut self) -> Self {
        self.clone()
    }

    async fn save_vote(&mut self, vote: &Vote<Voter>) -> Result<(), RaftStorageError> {
        self.write(vec![GroupLogChange::Value(VOTE, encode(vote))], SyncMode::Now).await
    }

    async fn read_vote(&mut self) -> Result<Option<Vote<Voter>>, RaftStorageError> {
        self.value(VOTE)
    }

    async fn append<I>(&mut self, entries: I, callback: LogFlushed<Types>) -> Result<(), RaftStorageError>
    where
        I: IntoIterator<Item = Entry<Types>> + OptionalSend,
        I::IntoIter: OptionalSend,
    {
        let row = |entry: Entry<Types>| GroupLogChange::Entry(entry.log_id.index, encode(&entry));
        let rows = entries.into_iter().map(row).collect();
        let written = self.log.write(self.group.0, rows, SyncMode::Now).await;
        match &written {
            Ok(()) => callback.log_io_completed(Ok(())),
            Err(error) => callback.log_io_completed(Err(std::io::Error::other(error.to_string()))),
        }
        written.map_err(|e| StorageIOError::write_logs(&e).into())
    }

    async fn truncate(&mut self, log_id: LogId<Voter>) -> Result<(), RaftStorageError> {
        self.write(vec![GroupLogChange::RemoveEntries(log_id.index, u64::MAX)], SyncMode::Now).await
    }

    async fn purge(&mut self, log_id: LogId<Voter>) -> Result<(), RaftStorageError> {
        let end = log_id.index + 1;
        // openraft purges while another task is still storing the snapshot that replaces these entries. The wait
        // fails if that task has ended with an error.
        self.stored_end
            .wait_for(|stored_end| *stored_end >= end)
            .await
            .map_err(|e| StorageIOError::write_state_machine(&e))?;

        let changes =
            vec![GroupLogChange::Value(PURGED, encode(&log_id)), GroupLogChange::RemoveEntries(0, end)];
        // Writes become durable in order, so this one cannot overtake the state.
        self.write(changes, SyncMode::Later).await
    }
}
