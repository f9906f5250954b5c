//! Handles a data directory that is newer than those of the other nodes, as after a restore of snapshots that were not
//! simultaneous.
//!
//! The majority may be serving already, so its metadata applies. This node gives up the Raft groups in which a majority
//! lacks what it has committed, and their part of its placement. It keeps its samples, which the others then fetch.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::Context as _;
use saturn_model::ShardId;
use saturn_proto::peer::ConfirmReply;
use saturn_ring::{Member, NodeId, Placement};
use saturn_storage::{AgreedDeletions, Engine, GroupLog};

use crate::joining::{JoinContext, RestartRequired};
use crate::metadata::raft::GroupId;
use crate::metadata::raft::starting_log::{StartingLog, abandon_group};
use crate::peers::placements;

/// The groups in which each member lacks this node's last committed entry.
#[derive(Debug, Default)]
pub(super) struct LackingVoters(BTreeMap<NodeId, LackingVoter>);

#[derive(Debug)]
struct LackingVoter {
    member: Member,
    groups: BTreeSet<GroupId>,
    /// If it does, this node's log is needed more than ever.
    may_drop_log: bool,
}

impl LackingVoters {
    pub(super) fn update(&mut self, member: &Member, reply: &ConfirmReply) {
        let groups = reply.lacking_groups.iter().copied().map(GroupId).collect();
        let voter = LackingVoter { member: member.clone(), groups, may_drop_log: reply.may_drop_log };
        self.0.insert(member.id.clone(), voter);
    }

    /// The groups in which the voters that count are a majority, each with one of them.
    fn majorities(
        &self,
        log: &StartingLog,
        counts: impl Fn(&LackingVoter) -> bool,
    ) -> BTreeMap<GroupId, &Member> {
        let mut majorities = BTreeMap::new();
        for (group, entry) in &log.committed {
            let lacking: Vec<&LackingVoter> =
                self.0.values().filter(|voter| counts(voter) && voter.groups.contains(group)).collect();
            if 2 * lacking.len() > entry.voters.len() {
                majorities.insert(*group, &lacking[0].member);
            }
        }
        majorities
    }

    /// The groups in which a majority goes on without the entry, each with one of its members.
    pub(super) fn rolled_back(&self, log: &StartingLog) -> BTreeMap<GroupId, &Member> {
        self.majorities(log, |voter| !voter.may_drop_log)
    }

    /// The members whose disk checks decide whether further groups are rolled back.
    pub(super) fn undecided(&self, log: &StartingLog) -> Vec<Member> {
        let (possible, certain) = (self.majorities(log, |_| true), self.rolled_back(log));
        let is_open = |group| possible.contains_key(group) && !certain.contains_key(group);
        let undecided =
            self.0.values().filter(|voter| voter.may_drop_log && voter.groups.iter().any(is_open));
        undecided.map(|voter| voter.member.clone()).collect()
    }

    /// The members that lack an entry which is not known to be on a majority.
    pub(super) fn unconfirmed(&self, log: &StartingLog) -> Vec<Member> {
        let is_unconfirmed = |group: &GroupId| {
            let Some(entry) = log.committed.get(group) else { return false };
            let voters =
                self.0.values().filter(|voter| entry.voters.contains(&voter.member.generation.into()));
            let other_copies = voters.filter(|voter| !voter.groups.contains(group)).count();
            2 * (1 + other_copies) <= entry.voters.len()
        };
        let lacking = self.0.values().filter(|voter| voter.groups.iter().any(is_unconfirmed));
        lacking.map(|voter| voter.member.clone()).collect()
    }
}

/// The parts of a starting node that follow the majority. No Raft group may be running.
pub(super) struct LocalState<'a> {
    pub(super) context: &'a JoinContext,
    pub(super) engine: &'a Engine,
    pub(super) placement: &'a Placement,
    pub(super) log: &'a GroupLog,
}

impl LocalState<'_> {
    /// # Errors
    /// [`RestartRequired`] if the placement has changed.
    pub(super) async fn follow_majority(
        &self,
        lacking: &LackingVoters,
        starting: &StartingLog,
    ) -> anyhow::Result<()> {
        let rolled_back = lacking.rolled_back(starting);
        if rolled_back.is_empty() {
            return Ok(());
        }

        tracing::warn!(
            groups = rolled_back.len(),
            "most other nodes have older data directories than this one; adopting their metadata, without the later \
             changes (err-saturn-disk-lost-data)"
        );
        let placement = self.placement_of_majority(&rolled_back).await?;
        // The groups come last, so that the next start repeats all this after a crash.
        tokio::task::block_in_place(|| {
            self.rewind_deletions(&placement, rolled_back.keys().filter_map(|group| group.shard()))?;
            self.context.data.placement_file().replace(&placement)
        })?;
        for group in rolled_back.into_keys() {
            abandon_group(self.log, group).await?;
        }
        Err(RestartRequired.into())
    }

    async fn placement_of_majority(
        &self,
        rolled_back: &BTreeMap<GroupId, &Member>,
    ) -> anyhow::Result<Placement> {
        let mut theirs = BTreeMap::new();
        for member in rolled_back.values() {
            if !theirs.contains_key(&member.id) {
                let fetched =
                    placements::fetch(self.context.connections.reader(member.grpc_addr), None).await;
                theirs.insert(&member.id, fetched.ok().flatten().ok_or(RestartRequired)?);
            }
        }

        let source =
            |group: GroupId| rolled_back.get(&group).map_or(self.placement, |member| &theirs[&member.id]);
        let mut placement = source(GroupId::CLUSTER).clone();
        for (shard, record) in (0..).map(ShardId).zip(&mut placement.shards) {
            if let Some(chosen) = source(shard.into()).record(shard) {
                record.clone_from(chosen);
            }
        }
        placement.validate().context("cannot combine the placements of the members")?;
        Ok(placement)
    }

    /// The numbers of the deletions that only this node has made will be used again. It takes effect at the next start.
    fn rewind_deletions(
        &self,
        placement: &Placement,
        shards: impl Iterator<Item = ShardId>,
    ) -> anyhow::Result<()> {
        let rewind = |shard| {
            let through = placement.record(shard).map_or(0, |record| record.settled.0);
            (through < self.engine.deleted_through(shard)).then(|| AgreedDeletions {
                shard,
                through,
                selections: Vec::new(),
            })
        };
        Ok(self.engine.delete_agreed(shards.filter_map(rewind).collect()).map(drop)?)
    }
}
