//! The leader client, which sends commands and requests from any node to the leader of any Raft group.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::{Duration, Instant};

use futures::future::BoxFuture;
use saturn_model::{Selection, ShardId, TimestampMs};
use saturn_replication::{Adoption, PlacementHandle};
use saturn_ring::{
    ClusterCommand, Epoch, MemberChange, NodeId, Placement, RecordStep, ShardCommand, ShardRecord,
};
use uuid::Uuid;

use crate::metadata::raft::{GroupId, MetaCommand, ProposeError, RaftGroups, Voter};
use crate::peers::placements;
use crate::runtime::{clock, failpoints};

/// How long a request searches for the leader.
const LEADER_SEARCH_TIMEOUT: Duration = Duration::from_secs(15);
/// Pause after all candidates have failed.
const LEADER_SEARCH_PAUSE: Duration = Duration::from_millis(250);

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
        // A group that has had no command yet may not exist yet.
        let first =
            self.placement.load().record(shard).filter(|record| record.epoch == Epoch::FIRST).cloned();
        if let Some(record) = first {
            self.ensure_record(shard, record).await?;
        }
        let command = ShardCommand::Delete { id, selections };
        let record = self.propose(shard.into(), MetaCommand::Shard(command)).await?;
        record.ok_or_else(|| {
            ProposeError::Unavailable("the leader's response has no new shard record".to_owned())
        })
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

    /// Calls one node after the other until the group's leader responds. A node that does not respond may be
    /// called again.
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
        while started.elapsed() < LEADER_SEARCH_TIMEOUT {
            let mut candidates = self.candidates(group);
            let mut hints = 0;
            while let Some(node) = candidates.pop_front() {
                match call(node.clone()).await {
                    Ok(response) => return Ok(response),
                    Err(ProposeError::Rejected(text)) => return Err(ProposeError::Rejected(text)),
                    Err(ProposeError::NotLeader(Some(leader))) if leader != node && hints < 3 => {
                        hints += 1;
                        candidates.push_front(leader);
                    }
                    Err(ProposeError::NotLeader(_)) => {}
                    Err(error) => last = error,
                }
            }
            tokio::time::sleep(LEADER_SEARCH_PAUSE).await;
        }
        Err(last)
    }

    /// Returns the nodes to try, the likeliest leader first.
    fn candidates(&self, group: GroupId) -> VecDeque<NodeId> {
        let placement = self.placement.load();
        let likely: Vec<NodeId> = match group.shard() {
            Some(shard) => {
                placement.record(shard).into_iter().flat_map(ShardRecord::writers).cloned().collect()
            }
            None => Placement::metadata_voters(&placement.members),
        };
        let leader = self.groups.status(group).and_then(|status| status.leader);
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
