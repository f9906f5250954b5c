//! Restarts Raft groups with one voter, for a recovery. The node must not be running any group.

use std::collections::BTreeSet;
use std::path::Path;
use std::sync::Arc;

use anyhow::Context as _;
use openraft::storage::{RaftLogStorage as _, RaftStateMachine as _};
use openraft::{CommittedLeaderId, LogId, Membership, RaftLogReader as _, StoredMembership, Vote};
use saturn_model::ShardId;
use saturn_ring::{ClusterChange, ClusterMeta, NodeId, Recovery, ShardMeta};
use saturn_storage::{Change, Durable, GroupLog};

use super::format::encode;
use super::log::{Log, PURGED, VOTE};
use super::state::{GroupState, STATE, Saved, StateMachine};
use super::types::{GroupId, Voter};
use crate::clock;
use crate::membership::levels::{LEVEL, Spoken};

/// The shard store key that holds the id of the cluster from which this one was recovered.
pub(crate) const FORMER_CLUSTER_ROW: &str = "archive/recovered-from";

/// Writes a new log at `new` with the groups that this node restarts, each with its state and shard store
/// from the log at `old`. The other nodes join these groups with empty logs and receive snapshots.
pub(crate) async fn reseed(
    (old, new): (&Path, &Path),
    (me, voter): (&NodeId, Voter),
    recovery: &Recovery,
) -> anyhow::Result<()> {
    let (old, new, spoken) = (Arc::new(GroupLog::open(old)?), GroupLog::open(new)?, Spoken::default());
    // Only nodes of this version take part in a recovery.
    spoken.raise(LEVEL);
    let shards =
        (0..).map(ShardId).zip(&recovery.first_voters).map(|(shard, first)| (GroupId::from(shard), first));
    for (group, _) in
        shards.chain([(GroupId::CLUSTER, &recovery.first_voter)]).filter(|(_, first)| *first == me)
    {
        let (saved, term) = replay(&old, (group, voter), &spoken)
            .await
            .with_context(|| format!("cannot read the Raft state of {group}"))?;
        let at =
            LogId::new(CommittedLeaderId::new(term + 1, voter), saved.applied.map_or(0, |id| id.index) + 1);
        let membership = StoredMembership::new(Some(at), Membership::new(vec![BTreeSet::from([voter])], ()));
        let saved = Saved {
            applied: Some(at),
            membership,
            state: recovered(saved.state, group, recovery),
            rows: Vec::new(),
        };
        let mut changes = vec![
            Change::Value(VOTE, encode(&Vote::new(term + 1, voter), &spoken)),
            Change::Value(PURGED, encode(&at, &spoken)),
            Change::Value(STATE, encode(&saved, &spoken)),
        ];
        if group.shard().is_some() {
            changes.extend(
                old.rows(group.0, &[])?.into_iter().map(|(key, value)| Change::Row(key, Some(value))),
            );
            changes.push(Change::Row(FORMER_CLUSTER_ROW.into(), Some(recovery.former.0.as_bytes().to_vec())));
        }
        new.write(group.0, changes, Durable::Now).await?;
    }
    Ok(())
}

/// Returns the state after all entries of a group's log, and the last term. A follower cannot know which of its last entries were committed,
/// so all are kept.
async fn replay(
    old: &Arc<GroupLog>,
    (group, voter): (GroupId, Voter),
    spoken: &Spoken,
) -> anyhow::Result<(Saved, u64)> {
    let (mut machine, saved) =
        StateMachine::open((group, voter), Arc::clone(old), Arc::default(), spoken.clone())?;
    let mut log = Log::new(group, Arc::clone(old), spoken.clone());
    let next = saved.read().applied.map_or(0, |id| id.index + 1);
    machine.apply(log.try_get_log_entries(next..).await?).await?;
    let voted = log.read_vote().await?.map_or(0, |vote| vote.leader_id.term);
    let saved = saved.read().clone();
    let term = saved.applied.map_or(0, |id| id.leader_id.term).max(voted);
    Ok((saved, term))
}

fn recovered(
    state: GroupState,
    group: GroupId,
    Recovery { placement, lost_nodes, .. }: &Recovery,
) -> GroupState {
    match state {
        GroupState::Shard(ShardMeta { history, .. }) => {
            let record = group.shard().and_then(|shard| placement.record(shard)).cloned();
            GroupState::Shard(ShardMeta { record, history, ..ShardMeta::default() })
        }
        GroupState::Cluster(ClusterMeta { mut history, .. }) => {
            let lost: Vec<&str> = lost_nodes.iter().map(NodeId::as_str).collect();
            let what = format!("recovered without {}", lost.join(", "));
            history.push_back(ClusterChange { at_ms: clock::unix_ms(), version: placement.version, what });
            GroupState::Cluster(ClusterMeta {
                version: placement.version,
                replication_factor: placement.replication_factor,
                members: placement.members.clone(),
                is_paused: false,
                history,
                speaks: LEVEL,
                tenants: Arc::clone(&placement.tenants),
                keys: Arc::clone(&placement.keys),
            })
        }
    }
}
