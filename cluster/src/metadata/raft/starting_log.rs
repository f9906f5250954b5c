//! The state of the Raft log when the node started, by which nodes find out that a majority was rolled back.
//!
//! A committed entry is on a majority of the voters. If a majority lacks it, they have returned from older snapshots, and
//! may commit other entries in its place. Raft cannot reconcile that, so the node with the entry gives up its copy of the
//! group (`joining/divergence.rs`).

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, OnceLock, Weak};

use openraft::{Entry, LogId, Vote};
use saturn_proto::peer;
use saturn_storage::{GroupLog, GroupLogChange, SyncMode};

use super::format::{decode, encode};
use super::log::{ABANDONED, PURGED, VOTE};
use super::state_machine::{STATE, StoredState};
use super::types::{GroupId, Types, Voter};
use crate::membership::metadata_version::MetadataVersion;

/// The last entry of a group that this node has applied.
#[derive(Clone, Debug)]
pub(crate) struct CommittedEntry {
    id: LogId<Voter>,
    pub(crate) voters: BTreeSet<Voter>,
}

impl CommittedEntry {
    /// The leader that wrote it.
    pub(crate) fn leader(&self) -> Voter {
        self.id.leader_id.node_id
    }
}

pub(crate) struct StartingLog {
    log: Weak<GroupLog>,
    /// The last entry of each group.
    ends: BTreeMap<GroupId, LogId<Voter>>,
    /// The groups that this node had given up, and of which it had no entries again.
    abandoned: BTreeSet<GroupId>,
    pub(crate) committed: BTreeMap<GroupId, CommittedEntry>,
    /// Whether the node goes on voting with this log. The disk check decides that.
    pub(crate) is_kept: OnceLock<bool>,
}

fn id_of(entry: &[u8]) -> anyhow::Result<LogId<Voter>> {
    Ok(decode::<Entry<Types>>(entry)?.log_id)
}

impl StartingLog {
    /// No group may be running yet. Blocks.
    pub(crate) fn read(log: &Arc<GroupLog>) -> anyhow::Result<Self> {
        let (mut ends, mut abandoned, mut committed) = (BTreeMap::new(), BTreeSet::new(), BTreeMap::new());
        for group in log.groups()? {
            let purged: Option<LogId<Voter>> =
                log.value(group, PURGED)?.map(|bytes| decode(&bytes)).transpose()?;
            let last = log.last_entry(group)?.map(|(_, entry)| id_of(&entry)).transpose()?;
            if let Some(end) = last.or(purged) {
                ends.insert(GroupId(group), end);
            } else if was_abandoned(log, GroupId(group))? {
                abandoned.insert(GroupId(group));
            }

            let Some(stored) = log.value(group, STATE)? else { continue };
            let StoredState { applied, membership, .. } = decode(&stored)?;
            let voters = membership.voter_ids().collect();
            committed.extend(applied.map(|id| (GroupId(group), CommittedEntry { id, voters })));
        }
        Ok(Self { log: Arc::downgrade(log), ends, abandoned, committed, is_kept: OnceLock::new() })
    }

    /// The committed entries of the groups in which another node votes.
    pub(crate) fn entries_for(&self, voter: Voter) -> Vec<peer::CommittedEntry> {
        let shared = self.committed.iter().filter(|(_, entry)| entry.voters.contains(&voter));
        let message = |(group, CommittedEntry { id, .. }): (&GroupId, &CommittedEntry)| {
            peer::CommittedEntry { group: group.0, term: id.leader_id.term, index: id.index }
        };
        shared.map(message).collect()
    }

    /// Whether this node lacks an entry that another one has applied. Unless that one `has_served` since this node
    /// started, the entry is from before.
    pub(crate) fn lacks(&self, entry: &peer::CommittedEntry, has_served: bool) -> bool {
        // Such a node elects nobody, so it is no part of a majority that could replace the entry.
        let group = GroupId(entry.group);
        if self.is_kept.get() == Some(&false) || self.abandoned.contains(&group) {
            return false;
        }

        let is_after = |end: &LogId<Voter>| entry.index > end.index || entry.term > end.leader_id.term;
        if !has_served && self.ends.get(&group).is_none_or(is_after) {
            return true;
        }

        let stored = self
            .log
            .upgrade()
            .and_then(|log| log.entries(entry.group, entry.index, entry.index.saturating_add(1)).ok());
        stored.iter().flatten().any(|(_, own)| id_of(own).is_ok_and(|own| own.leader_id.term != entry.term))
    }
}

pub(super) fn was_abandoned(log: &GroupLog, group: GroupId) -> anyhow::Result<bool> {
    Ok(log.value(group.0, ABANDONED)?.is_some())
}

fn read_vote(log: &GroupLog, group: GroupId) -> anyhow::Result<Vote<Voter>> {
    Ok(log.value(group.0, VOTE)?.map(|bytes| decode(&bytes)).transpose()?.unwrap_or_default())
}

/// Removes the log and the state of a group that is not running. The node votes in it again once it has entries.
pub(crate) async fn abandon_group(
    log: &GroupLog,
    group: GroupId,
    version: &MetadataVersion,
) -> anyhow::Result<()> {
    let vote = Vote { committed: false, ..read_vote(log, group)? };
    let changes = vec![
        GroupLogChange::ClearGroup,
        GroupLogChange::Value(VOTE, encode(&vote, version)),
        GroupLogChange::Value(ABANDONED, Vec::new()),
    ];
    Ok(log.write(group.0, changes, SyncMode::Now).await?)
}

/// Enters the next term of a group that is not running, so that its leader cannot continue without an election.
pub(crate) async fn depose_leader(
    log: &GroupLog,
    group: GroupId,
    version: &MetadataVersion,
) -> anyhow::Result<()> {
    let vote = Vote::new(read_vote(log, group)?.leader_id.term + 1, Voter::default());
    Ok(log.write(group.0, vec![GroupLogChange::Value(VOTE, encode(&vote, version))], SyncMode::Now).await?)
}
