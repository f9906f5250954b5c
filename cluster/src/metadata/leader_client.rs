//! The leader client, which sends commands and requests from any node to the leader of any Raft group.

use std::collections::{BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::{Duration, Instant};

use futures::future::BoxFuture;
use futures::stream::FuturesUnordered;
use futures::{FutureExt as _, StreamExt as _};
use saturn_model::{Selection, ShardId, TimestampMs};
use saturn_replication::{Adoption, PlacementHandle};
use saturn_ring::{
    ClusterCommand, Epoch, Liveness, MemberChange, MissingChange, NodeId, Placement, RecordStep,
    ShardCommand, ShardRecord, has_majority, is_needed_for_majority,
};
use uuid::Uuid;

use crate::membership::impairments;
use crate::metadata::raft::{GroupId, MetaCommand, ProposeError, RaftGroups, Voter};
use crate::peers::placements;
use crate::runtime::{clock, failpoints};

/// How long a request searches for the leader.
const LEADER_SEARCH_TIMEOUT: Duration = Duration::from_secs(15);
/// Pause after all candidates have failed. It doubles up to the maximum.
const SEARCH_PAUSE_MIN: Duration = Duration::from_millis(50);
const SEARCH_PAUSE_MAX: Duration = Duration::from_millis(250);
/// Maximum number of redirects to another leader between two pauses.
const REDIRECTS_MAX: usize = 3;
/// How often a call in progress is checked for a reason to try other nodes as well.
const HEDGE_INTERVAL: Duration = Duration::from_millis(250);
/// Interval between checks whether the state of a shard's Raft group has arrived.
const GROUP_POLL_EVERY: Duration = Duration::from_millis(20);
/// How long one attempt waits for that state.
const GROUP_WAIT_MAX: Duration = Duration::from_secs(2);

/// A call to a node that may be the leader.
#[derive(Clone, PartialEq, Eq)]
struct Attempt {
    node: NodeId,
    relay: Option<NodeId>,
}

/// The voters of all groups by their health, as this node sees them.
#[derive(Default)]
pub(crate) struct VoterHealth {
    /// Includes those that gossip suspects, as long as they respond to heartbeats.
    pub(crate) alive: BTreeSet<Voter>,
    /// Those that should not lead.
    impaired: BTreeSet<Voter>,
    /// Those of them that are not just slow.
    pub(crate) unable: BTreeSet<Voter>,
    /// Those that are alive, and can store a vote.
    pub(crate) working: BTreeSet<Voter>,
}

impl VoterHealth {
    /// The voters that should not lead a group. If too few are healthy, a slow one may replace one that cannot serve at all.
    pub(crate) fn avoided(&self, voters: &BTreeSet<Voter>) -> &BTreeSet<Voter> {
        let is_healthy = |voter| self.alive.contains(&voter) && !self.impaired.contains(&voter);
        if self.impaired.is_empty() || has_majority(voters, is_healthy) {
            &self.impaired
        } else {
            &self.unable
        }
    }
}

/// Finds the leader of a Raft group and has commands committed there. Clones share their state.
#[derive(Clone)]
pub(crate) struct LeaderClient {
    pub(crate) me: NodeId,
    /// This node's id in the Raft groups.
    pub(crate) voter: Voter,
    pub(crate) groups: Arc<RaftGroups>,
    pub(crate) placement: Arc<PlacementHandle>,
}

impl LeaderClient {
    /// Adopts the newer parts of another node's placement.
    pub(crate) async fn adopt(&self, theirs: Placement) -> anyhow::Result<Adoption> {
        let handle = Arc::clone(&self.placement);
        Ok(tokio::task::spawn_blocking(move || handle.adopt_placement(&theirs)).await??)
    }

    /// Fetches another node's placement, and adopts its newer parts.
    #[inline(never)]
    pub(crate) fn fetch_placement<'a>(&'a self, node: &'a NodeId) -> BoxFuture<'a, anyhow::Result<Adoption>> {
        Box::pin(async move {
            let client = self.groups.control().client(node).map_err(anyhow::Error::msg)?;
            match placements::fetch(client, Some(self.placement.load())).await? {
                Some(theirs) => self.adopt(theirs).await,
                None => Ok(Adoption::AlreadyKnown),
            }
        })
    }

    /// Commits a change of the member list.
    pub(crate) async fn change_members(&self, change: MemberChange) -> Result<(), ProposeError> {
        self.change_members_at(clock::unix_ms(), change).await
    }

    /// Adopts the placement that a majority of the metadata voters has. Returns false if too few of them respond.
    pub(crate) async fn fetch_from_majority(&self) -> bool {
        let voters = Placement::metadata_voters(&self.placement.load().members);
        let mut missing = voters.len() / 2 + 1;

        let fetch =
            |voter: NodeId| async move { voter == self.me || self.fetch_placement(&voter).await.is_ok() };
        let mut fetches: FuturesUnordered<_> = voters.into_iter().map(fetch).collect();
        while missing > 0
            && let Some(succeeded) = fetches.next().await
        {
            missing -= usize::from(succeeded);
        }
        missing == 0
    }

    /// Commits a change of the member list with an explicit timestamp, from which its time-based effects are
    /// computed.
    #[inline(never)]
    pub(crate) fn change_members_at(
        &self,
        at_ms: i64,
        change: MemberChange,
    ) -> BoxFuture<'_, Result<(), ProposeError>> {
        Box::pin(async move {
            let command = ClusterCommand { at_ms, change };
            self.propose(GroupId::CLUSTER, MetaCommand::Cluster(command)).await.map(drop)
        })
    }

    /// Commits the next step of a shard's move after `record`, and applies it here at once. Returns the new
    /// record.
    #[inline(never)]
    pub(crate) fn commit_step<'a>(
        &'a self,
        shard: ShardId,
        record: &'a ShardRecord,
        step: RecordStep,
    ) -> BoxFuture<'a, anyhow::Result<ShardRecord>> {
        Box::pin(async move {
            let next = record.apply_step(&step)?;
            failpoints::hit_record_step(&step, "asked");
            let at_ms = clock::unix_ms();
            let command = ShardCommand::Step { at_ms, epoch: record.epoch, step: step.clone() };
            self.propose(shard.into(), MetaCommand::Shard(command)).await?;
            failpoints::hit_record_step(&step, "decided");
            let (placement, adopted) = (Arc::clone(&self.placement), next.clone());
            tokio::task::spawn_blocking(move || placement.adopt(shard, adopted)).await??;
            failpoints::hit_record_step(&step, "adopted");
            Ok(next)
        })
    }

    /// Commits to the manifest that all nodes of this epoch's record hold the same in a window.
    pub(crate) async fn seal(
        &self,
        shard: ShardId,
        epoch: Epoch,
        window: TimestampMs,
        digest: [u8; 32],
    ) -> Result<(), ProposeError> {
        let command = ShardCommand::Seal { epoch, window_ms: window.0, digest };
        self.propose(shard.into(), MetaCommand::Shard(command)).await.map(drop)
    }

    /// Commits an entry that gives a shard's group this record if it has none, and otherwise changes nothing.
    pub(crate) async fn ensure_record(
        &self,
        shard: ShardId,
        record: ShardRecord,
    ) -> Result<(), ProposeError> {
        self.propose(shard.into(), MetaCommand::Shard(ShardCommand::Bootstrap(record))).await.map(drop)
    }

    /// Returns whether all nodes that receive the writes of a shard are alive, according to gossip.
    pub(crate) fn are_replicas_alive(&self, record: &ShardRecord) -> bool {
        let view = self.groups.control().view();
        let view = view.borrow();
        record.writers().all(|node| *node == self.me || view.is_alive(node))
    }

    /// Commits the deletion of samples of a shard. Returns the new record, which is not in force until nodes
    /// adopt it.
    pub(crate) async fn delete(
        &self,
        shard: ShardId,
        id: Uuid,
        selections: Vec<Selection>,
    ) -> Result<ShardRecord, ProposeError> {
        self.change_record(shard, ShardCommand::Delete { id, selections }).await
    }

    /// Commits a change of a shard's missing ranges, and adopts the new record.
    pub(crate) async fn change_missing(
        &self,
        shard: ShardId,
        change: MissingChange,
    ) -> anyhow::Result<ShardRecord> {
        let record = self.change_record(shard, ShardCommand::Missing(change)).await?;

        let (placement, adopted) = (Arc::clone(&self.placement), record.clone());
        tokio::task::spawn_blocking(move || placement.adopt(shard, adopted)).await??;
        Ok(record)
    }

    /// Commits a command that applies to any epoch. Returns the new record.
    async fn change_record(
        &self,
        shard: ShardId,
        command: ShardCommand,
    ) -> Result<ShardRecord, ProposeError> {
        // A group that has had no command yet may not exist yet.
        let first =
            self.placement.load().record(shard).filter(|record| record.epoch == Epoch::FIRST).cloned();
        if let Some(record) = first {
            self.ensure_record(shard, record).await?;
        }

        let record = self.propose(shard.into(), MetaCommand::Shard(command)).await?;
        record.ok_or_else(|| {
            ProposeError::Unavailable("the leader's response has no new shard record".to_owned())
        })
    }

    /// Waits until this node has applied the shard's Raft log up to this record, and so has its shard store.
    pub(crate) async fn wait_for_group_state(
        &self,
        shard: ShardId,
        record: &ShardRecord,
    ) -> anyhow::Result<()> {
        let applied = || self.groups.shard_meta(shard).and_then(|meta| meta.record);
        let began = Instant::now();
        while applied().is_none_or(|applied| applied.epoch < record.epoch) {
            if began.elapsed() > GROUP_WAIT_MAX {
                // Groups have no heartbeats. A node that has the whole log, but has missed that it is
                // committed, learns that only with the next entry.
                self.ensure_record(shard, record.clone()).await?;
                anyhow::bail!("this node has not received the state of the shard's Raft group yet");
            }
            tokio::time::sleep(GROUP_POLL_EVERY).await;
        }
        Ok(())
    }

    /// Has the group's leader propose the command. If the outcome is unknown, the command is proposed again,
    /// so a repetition must be rejected or change nothing.
    async fn propose(
        &self,
        group: GroupId,
        command: MetaCommand,
    ) -> Result<Option<ShardRecord>, ProposeError> {
        self.call_leader(group, |node| {
            let command = command.clone();
            async move {
                if node == self.me {
                    self.groups.propose(group, command).await
                } else {
                    self.groups.control().propose(&node, group, &command).await
                }
            }
        })
        .await
    }

    pub(crate) fn voter_health(&self) -> VoterHealth {
        let control = self.groups.control();
        let members = Arc::clone(&control.view().borrow().members);
        let impairments = control.impairments().borrow();

        let mut health = VoterHealth::default();
        health.alive.insert(self.voter);
        for state in members.iter() {
            let id = &state.member.id;
            let voter = Voter::from(state.member.generation);
            let is_alive = match state.liveness {
                Liveness::Alive => true,
                Liveness::Suspect => !impairments.silent.contains(id),
                Liveness::Down => false,
            };
            let is_impaired = impairments.impaired.contains(id);
            let is_unreachable = is_impaired && impairments.silent.contains(id);

            if is_alive {
                health.alive.insert(voter);
            }
            if is_impaired {
                health.impaired.insert(voter);
            }
            if is_impaired && !impairments.slow.contains(id) {
                health.unable.insert(voter);
            }
            if state.liveness == Liveness::Alive
                && !is_unreachable
                && !impairments.unusable_disks.contains(id)
            {
                health.working.insert(voter);
            }
        }
        health
    }

    /// Whether a group would lose its majority if this node left it now.
    pub(crate) fn is_needed_in(&self, group: GroupId) -> bool {
        let Some(status) = self.groups.status(group) else { return false };
        let health = self.voter_health();
        is_needed_for_majority(self.voter, &status.voters, |voter| health.working.contains(&voter))
    }

    /// Calls one node after the other until the group's leader responds. A node may be called again. If one seems
    /// unable to respond, the search goes on without cancelling its call, because it may only be slow.
    pub(crate) async fn call_leader<T, F>(
        &self,
        group: GroupId,
        call: impl Fn(NodeId) -> F,
    ) -> Result<T, ProposeError>
    where
        F: Future<Output = Result<T, ProposeError>>,
    {
        let started = Instant::now();
        let mut last = ProposeError::Unavailable(format!("the Raft group of {group} has no leader"));
        let mut calls = FuturesUnordered::new();
        let mut in_progress: Vec<Attempt> = Vec::new();
        let mut candidates = self.candidates(group);
        let mut redirects = 0;
        let mut pause = SEARCH_PAUSE_MIN;
        loop {
            let attempt = candidates
                .pop_front()
                .map(|node| Attempt { relay: self.groups.control().relay_to(&node), node });
            match attempt.clone() {
                Some(attempt) if in_progress.contains(&attempt) => continue,
                Some(attempt) => {
                    in_progress.push(attempt.clone());
                    calls.push(call(attempt.node.clone()).map(|outcome| (attempt, outcome)));
                }
                None if started.elapsed() >= LEADER_SEARCH_TIMEOUT => return Err(last),
                None => {}
            }

            let mut waiting = std::pin::pin!(self.until_next_attempt(group, attempt.as_ref(), pause));
            loop {
                let (ended, outcome) = tokio::select! {
                    Some(ended) = calls.next() => ended,
                    () = &mut waiting => break,
                };
                match outcome {
                    Ok(_) | Err(ProposeError::Rejected(_) | ProposeError::Service(_)) => return outcome,
                    Err(ProposeError::NotLeader(Some(leader)))
                        if leader != ended.node && redirects < REDIRECTS_MAX =>
                    {
                        redirects += 1;
                        candidates.push_front(leader);
                    }
                    Err(ProposeError::NotLeader(_)) => {}
                    Err(error) => last = error,
                }
                in_progress.retain(|other| *other != ended);
                if attempt == Some(ended) {
                    break;
                }
            }

            if attempt.is_none() {
                candidates = self.candidates(group);
                redirects = 0;
                pause = SEARCH_PAUSE_MAX.min(2 * pause);
            }
        }
    }

    /// Waits until an attempt is unlikely to succeed. Without one, waits for `pause`.
    async fn until_next_attempt(&self, group: GroupId, attempt: Option<&Attempt>, pause: Duration) {
        let Some(Attempt { node, relay }) = attempt else { return tokio::time::sleep(pause).await };
        let leader = self.groups.leader(group);
        loop {
            tokio::time::sleep(HEDGE_INTERVAL).await;
            let has_new_route = self.groups.control().relay_to(node) != *relay;
            if has_new_route || self.is_doubtful(node) || self.groups.leader(group) != leader {
                return;
            }
        }
    }

    /// Returns the error for a call to `node` that starts now, once it is not going to get a response.
    pub(crate) async fn until_unresponsive(&self, node: &NodeId) -> ProposeError {
        let control = self.groups.control();
        let is_down = || *node != self.me && control.client(node).is_err();
        let reason = impairments::until_unresponsive(control.impairments(), node, is_down).await;
        ProposeError::Unavailable(format!("{node}: {reason}"))
    }

    fn is_doubtful(&self, node: &NodeId) -> bool {
        let control = self.groups.control();
        let is_alive = control.view().borrow().is_alive(node);
        let impairments = control.impairments().borrow();
        !is_alive || impairments.impaired.contains(node) || impairments.silent.contains(node)
    }

    /// Returns the nodes to try, the likeliest leader first.
    fn candidates(&self, group: GroupId) -> VecDeque<NodeId> {
        let placement = self.placement.load();
        let mut likely: Vec<NodeId> = match group.shard() {
            Some(shard) => {
                placement.record(shard).into_iter().flat_map(ShardRecord::writers).cloned().collect()
            }
            None => Placement::metadata_voters(&placement.members),
        };
        likely.sort_by_cached_key(|node| self.is_doubtful(node));

        let leader = self.groups.leader(group);
        let mut candidates = VecDeque::new();
        let others = placement.members.iter().map(|member| member.id.clone());
        for id in self.groups.name_of(leader).into_iter().chain(likely).chain(others) {
            if !candidates.contains(&id) {
                candidates.push_back(id);
            }
        }
        candidates
    }
}
