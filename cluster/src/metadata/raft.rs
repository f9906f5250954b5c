//! Small Raft groups for the cluster's metadata: group 0 for the member list, and one per shard for its owners.
//!
//! Only this module uses openraft. All groups share one database for their logs, and its writer combines
//! concurrent appends into one fsync (`log.rs`). Committed commands are applied to [`ClusterMeta`] or
//! [`ShardMeta`] (`state_machine.rs`). Messages use one connection per peer (`network.rs`). `codec.rs`
//! defines their encoding.
//!
//! **No timers.** An idle group sends nothing: openraft's ticks are off, and there are no heartbeats. The
//! [`reconciler`](crate::metadata::reconciler) watches the leaders, and learns from gossip and the
//! heartbeats of nodes which of them can serve. So a thousand idle groups cost only memory.
//!
//! A voter is a node id with the generation of its data directory: a node that lost its disk is another voter.

mod chunks;
mod codec;
pub(crate) mod format;
mod generation_codec;
mod handlers;
mod key_codec;
mod leadership;
mod log;
mod meta_codec;
mod network;
mod pre_vote;
mod purge;
pub(crate) mod region_codec;
pub(crate) mod reseed;
mod settings_rows;
pub(crate) mod starting_log;
mod state_machine;
mod types;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use anyhow::Context as _;
use futures::future::BoxFuture;
use leadership::LeadershipTracker;
use openraft::errors::{ClientWriteError, InitializeError, RaftError};
use openraft::rt::WatchReceiver as _;
use openraft::{
    ChangeMembers, EmptyNode, LinearizerOption, ReadPolicy, ServerState, SnapshotPolicy, StepDownPolicy,
};
use parking_lot::RwLock;
use saturn_model::{ShardId, format_duration};
use saturn_ring::{ClusterCommand, ClusterMeta, MemberChange, NodeId, ShardMeta, ShardRecord};
use saturn_storage::{GroupLog, KeyValue, StorageError};
use starting_log::StartingLog;
use state_machine::{StateMachine, StoredState};
use types::{ChangedGroups, Types};

use crate::runtime::{failpoints, tasks};

pub use leadership::Leadership;
pub(crate) use network::{BootstrapPhase, ControlClient};
pub(crate) use types::{GroupId, MetaCommand, ProposeError, StoreCommand, Voter};
pub use types::{Rejection, StoreEntry};

/// How long a proposal may take on the node that leads the group.
const PROPOSE_TIMEOUT: Duration = Duration::from_secs(5);
/// Log entries after which a group's state is kept as a snapshot, and the log purged.
const SNAPSHOT_EVERY: u64 = 200;
/// Maximum number of groups that are created concurrently.
const STARTING_MAX: usize = 64;
/// How long a leader waits for a majority to confirm it.
const CONFIRM_TIMEOUT: Duration = Duration::from_secs(1);
/// openraft rejects proposals once a leader's lease has expired. An idle group has no heartbeats to renew it, so it lasts
/// ten years. `handlers.rs` votes regardless of it.
const LEASE_MS: u64 = 10 * 365 * 24 * 60 * 60 * 1000;

type Raft = openraft::Raft<Types, StateMachine>;

#[derive(Clone)]
struct Group {
    raft: Raft,
    stored: Arc<RwLock<StoredState>>,
}

impl Group {
    fn led_term(&self) -> Option<u64> {
        let term = leadership::led_term(&self.raft.server_metrics().borrow_watched())?;
        self.raft.metrics().borrow_watched().running_state.is_ok().then_some(term)
    }
}

/// The status of a group, as this node sees it.
#[derive(Clone, Debug)]
pub(crate) struct GroupStatus {
    /// Whether its task has failed, because of a defect or a disk error.
    pub(crate) has_failed: bool,
    /// Whether it has members at all.
    pub(crate) is_initialized: bool,
    /// The leader, as far as this node knows.
    pub(crate) leader: Option<Voter>,
    /// Whether this node is the leader.
    pub(crate) is_leader: bool,
    /// The voters. During a change these are more than the final ones.
    pub(crate) voters: BTreeSet<Voter>,
    /// The non-voting members.
    pub(crate) learners: BTreeSet<Voter>,
    /// Whether the group is in a joint configuration, during a change of voters.
    pub(crate) is_joint: bool,
    /// If this node leads: the voters that have not confirmed all of its log.
    pub(crate) lagging: BTreeSet<Voter>,
}

/// The groups that this node takes part in.
#[derive(derive_more::Debug)]
#[debug("RaftGroups({me:?})")]
pub(crate) struct RaftGroups {
    me: Voter,
    log: Arc<GroupLog>,
    starting_log: Arc<OnceLock<StartingLog>>,
    config: Arc<openraft::Config>,
    control: ControlClient,
    groups: RwLock<BTreeMap<GroupId, Group>>,
    /// Held while a group is opened, so that it is opened only once.
    starting: tokio::sync::Mutex<()>,
    changes: Arc<ChangedGroups>,
    reassembly: chunks::Reassembly,
    tracker: Arc<LeadershipTracker>,
}

impl RaftGroups {
    /// Opens all groups that the log contains.
    pub(crate) async fn open(
        me: Voter,
        log: impl Into<Arc<GroupLog>>,
        starting_log: Arc<OnceLock<StartingLog>>,
        control: ControlClient,
    ) -> anyhow::Result<Arc<Self>> {
        let config = openraft::Config {
            cluster_name: "saturn".into(),
            // With ticks off, these values only set the timeouts of calls, and the lease.
            heartbeat_interval: 1000,
            election_timeout_min: 1500,
            election_timeout_max: LEASE_MS,
            install_snapshot_timeout: 5000,
            max_payload_entries: 64,
            replication_lag_threshold: 2 * SNAPSHOT_EVERY,
            snapshot_policy: SnapshotPolicy::LogsSinceLast(SNAPSHOT_EVERY),
            max_in_snapshot_log_to_keep: SNAPSHOT_EVERY / 2,
            enable_tick: false,
            enable_heartbeat: false,
            enable_elect: false,
            // The remaining voters elect a successor.
            removed_leader_step_down: StepDownPolicy::Never,
            ..openraft::Config::default()
        };
        if let Some(starting) = starting_log.get() {
            starting.resign().await.context("cannot write the Raft log")?;
        }

        let log = log.into();
        let known = log.groups().context("cannot read the Raft log")?;
        let groups = Arc::new(Self {
            me,
            log,
            starting_log,
            config: Arc::new(config.validate()?),
            control,
            groups: RwLock::default(),
            starting: tokio::sync::Mutex::default(),
            changes: Arc::default(),
            reassembly: chunks::Reassembly::default(),
            tracker: Arc::default(),
        });
        for group in known {
            groups.join(GroupId(group)).await?;
        }
        Ok(groups)
    }

    /// Whether the groups' log must be reopened, because a write to it failed.
    pub(crate) fn has_log_failed(&self) -> bool {
        self.log.has_failed()
    }

    /// Returns the queue of groups whose state has changed.
    pub(crate) fn changes(&self) -> &ChangedGroups {
        &self.changes
    }

    /// Returns the client for metadata calls to other nodes.
    pub(crate) fn control(&self) -> &ControlClient {
        &self.control
    }

    /// Joins a group, with its log from the disk or with an empty one.
    #[inline(never)]
    pub(crate) fn join(&self, id: GroupId) -> BoxFuture<'_, anyhow::Result<()>> {
        Box::pin(async move {
            if self.groups.read().contains_key(&id) {
                return Ok(());
            }
            let _one_at_a_time = self.starting.lock().await;
            if self.groups.read().contains_key(&id) {
                return Ok(());
            }
            let (log, changes) = (Arc::clone(&self.log), Arc::clone(&self.changes));
            let metadata_version = self.control.metadata_version();
            let (machine, stored) = StateMachine::open((id, self.me), log, changes, metadata_version.clone())
                .with_context(|| format!("cannot read the Raft state of {id}"))?;
            let raft = Raft::new(
                self.me,
                Arc::clone(&self.config),
                network::NetworkFactory::new(id, self.control.clone()),
                machine.log_store(),
                machine,
            );
            let raft = raft.await.with_context(|| format!("cannot start the Raft group of {id}"))?;
            let following = Arc::clone(&self.tracker).follow(raft.server_metrics());
            self.groups.write().insert(id, Group { raft, stored });
            tasks::spawn("leadership of a Raft group", following);
            Ok(())
        })
    }

    /// Leaves a group until its leader writes again. The log and vote stay on the disk: a voter that forgot them
    /// could elect a leader that misses committed entries.
    pub(crate) async fn leave(&self, id: GroupId) {
        let _one_at_a_time = self.starting.lock().await;
        let left = self.groups.write().remove(&id);
        if let Some(group) = left {
            // A panicked task has ended as well.
            let _ = group.raft.shutdown().await;
        }
    }

    /// Reopens a group whose task has failed, from what is on the disk.
    pub(crate) async fn reopen(&self, id: GroupId) -> anyhow::Result<()> {
        self.leave(id).await;
        self.join(id).await
    }

    /// Ends all groups.
    pub(crate) async fn close(&self) {
        let groups = std::mem::take(&mut *self.groups.write());
        for group in groups.into_values() {
            // A panicked task has ended as well.
            let _ = group.raft.shutdown().await;
        }
    }

    /// The groups that this node takes part in.
    pub(crate) fn ids(&self) -> Vec<GroupId> {
        self.groups.read().keys().copied().collect()
    }

    fn group(&self, id: GroupId) -> Option<Group> {
        self.groups.read().get(&id).cloned()
    }

    /// The status of a group; `None` if this node is not in it.
    pub(crate) fn status(&self, id: GroupId) -> Option<GroupStatus> {
        let group = self.group(id)?;
        let metrics = group.raft.metrics();
        let metrics = metrics.borrow_watched();
        let membership = metrics.membership_config.membership();
        let voters: BTreeSet<Voter> = membership.voter_ids().collect();
        let was_leader = metrics.state == ServerState::Leader;
        let is_deposed = was_leader && self.tracker.is_superseded(id, metrics.current_term);
        let has_resigned = !was_leader
            && self.starting_log.get().is_some_and(|starting| starting.is_over(id, metrics.current_term));
        Some(GroupStatus {
            has_failed: metrics.running_state.is_err(),
            is_initialized: metrics.last_log_index.is_some(),
            leader: metrics.current_leader.filter(|_| !is_deposed && !has_resigned),
            is_leader: was_leader && !is_deposed,
            learners: membership.non_write_voter_ids().collect(),
            voters,
            is_joint: membership.get_joint_config().len() > 1,
            lagging: metrics
                .replication
                .iter()
                .flatten()
                .filter(|(voter, matched)| {
                    **voter != self.me && matched.map(|id| id.index) < metrics.last_log_index
                })
                .map(|(voter, _)| *voter)
                .collect(),
        })
    }

    /// The leader of a group, as far as this node knows.
    pub(crate) fn leader(&self, id: GroupId) -> Option<Voter> {
        self.group(id)?.raft.server_metrics().borrow_watched().current_leader
    }

    /// The member list as this node has applied it.
    pub(crate) fn cluster_meta(&self) -> Option<ClusterMeta> {
        self.group(GroupId::CLUSTER)?.stored.read().state.cluster().cloned()
    }

    pub(crate) fn tracker(&self) -> &LeadershipTracker {
        &self.tracker
    }

    /// The shards whose groups this node leads, as far as it knows.
    pub(crate) fn leaderships(&self) -> Vec<Leadership> {
        let groups = self.groups.read();
        groups
            .iter()
            .filter_map(|(id, group)| self.tracker.leadership(id.shard()?, group.led_term()?))
            .collect()
    }

    /// This node's leadership of a shard's group, as far as it knows.
    pub(crate) fn leadership(&self, shard: ShardId) -> Option<Leadership> {
        self.tracker.leadership(shard, self.group(shard.into())?.led_term()?)
    }

    /// The members of the shard groups that this node leads whose logs are behind, each with the length of
    /// its log and of the leader's.
    pub(crate) fn log_lags(&self) -> BTreeMap<(ShardId, Voter), (Option<u64>, Option<u64>)> {
        let mut lags = BTreeMap::new();
        for (id, group) in self.groups.read().iter() {
            let metrics = group.raft.metrics();
            let metrics = metrics.borrow_watched();
            let Some(shard) = id.shard().filter(|_| metrics.state == ServerState::Leader) else { continue };
            if self.tracker.is_superseded(*id, metrics.current_term) {
                continue;
            }
            let members = metrics.replication.iter().flatten().filter(|(voter, _)| **voter != self.me);
            let positions = members.map(|(voter, matched)| {
                ((shard, *voter), (matched.map(|id| id.index), metrics.last_log_index))
            });
            lags.extend(positions.filter(|(_, (matched, last))| matched < last));
        }
        lags
    }

    /// Drops the parts of Raft messages whose senders have given up.
    pub(crate) fn evict_abandoned_messages(&self) {
        self.reassembly.evict_idle();
    }

    /// The term and index of the last entry that this node has applied, by shard number.
    pub(crate) fn applied(&self) -> BTreeMap<u16, (u64, u64)> {
        let groups = self.groups.read();
        let applied = groups.iter().filter_map(|(id, group)| {
            let applied = group.stored.read().applied?;
            Some((id.shard()?.0, (applied.leader_id.term, applied.index)))
        });
        applied.collect()
    }

    /// Returns the shard store entries with this key prefix, as this node has applied them.
    pub(crate) fn store_entries(&self, shard: ShardId, prefix: &[u8]) -> Result<Vec<KeyValue>, StorageError> {
        self.log.store_entries(GroupId::from(shard).0, prefix)
    }

    /// A shard's metadata as this node has applied it.
    pub(crate) fn shard_meta(&self, shard: ShardId) -> Option<ShardMeta> {
        self.group(shard.into())?.stored.read().state.shard().cloned()
    }

    /// See [`GroupLog::synced_writes`].
    pub(crate) fn synced_writes(&self) -> u64 {
        self.log.synced_writes()
    }

    /// Creates new groups, each with its first voters. One of the voters does this.
    pub(crate) async fn bootstrap(&self, groups: Vec<(GroupId, BTreeSet<Voter>)>) {
        for some in groups.chunks(STARTING_MAX) {
            let bootstrapping = some.iter().map(|(id, voters)| self.bootstrap_group(*id, voters.clone()));
            for result in futures::future::join_all(bootstrapping).await {
                if let Err(error) = result {
                    tracing::info!(error = format!("{error:#}"), "cannot create a Raft group yet; retrying");
                }
            }
        }
    }

    async fn bootstrap_group(&self, id: GroupId, voters: BTreeSet<Voter>) -> anyhow::Result<()> {
        // It may exist already, with other first voters.
        if starting_log::was_abandoned(&self.log, id)? {
            return Ok(());
        }

        self.join(id).await?;
        let Some(group) = self.group(id) else { return Ok(()) };
        let nodes: BTreeMap<Voter, EmptyNode> =
            voters.iter().map(|voter| (*voter, EmptyNode::new())).collect();
        match group.raft.initialize(nodes).await {
            Err(RaftError::APIError(InitializeError::NotAllowed(reason))) if reason.last_log_id.is_none() => {
                self.bootstrap_after_vote(id, voters).await
            }
            // Another voter has initialised the group first.
            Ok(()) | Err(RaftError::APIError(InitializeError::NotAllowed(_))) => Ok(()),
            Err(error) => {
                Err(anyhow::Error::new(error).context(format!("cannot create the Raft group of {id}")))
            }
        }
    }

    /// Creates a group in which this node has voted, but has received no entry. The candidate may have died, and
    /// openraft does not initialize a node that has voted. All first entries have the same voters, so that is safe.
    async fn bootstrap_after_vote(&self, id: GroupId, voters: BTreeSet<Voter>) -> anyhow::Result<()> {
        {
            let _one_at_a_time = self.starting.lock().await;
            let running = self.groups.write().remove(&id);
            if let Some(group) = running {
                let _ = group.raft.shutdown().await;
            }
            let metadata_version = self.control.metadata_version().clone();
            let (machine, _) =
                StateMachine::open((id, self.me), Arc::clone(&self.log), Arc::default(), metadata_version)?;
            machine.log_store().begin_if_empty(voters).await?;
        }
        self.join(id).await
    }

    /// Starts an election with this node as the candidate.
    pub(crate) async fn elect(&self, id: GroupId) {
        let Some(group) = self.group(id) else { return };
        let election = async {
            // openraft lets no leader campaign, not even one that has missed its successor.
            if let Some(term) = group.led_term().filter(|term| self.tracker.is_superseded(id, *term)) {
                handlers::enter_term(&group.raft, term + 1).await?;
            }
            anyhow::Ok(group.raft.trigger().elect(false).await?)
        };
        if let Err(error) = election.await {
            tracing::error!(group = %id, %error, "a Raft group stopped unexpectedly");
        }
    }

    /// Sends the group's other members what they miss, without the pause that follows a lost message.
    pub(crate) async fn resend(&self, id: GroupId) {
        let Some(group) = self.group(id) else { return };
        let trigger = group.raft.trigger();
        if let Err(error) = tokio::try_join!(trigger.reset_backoff([]), trigger.heartbeat()) {
            tracing::error!(group = %id, %error, "a Raft group stopped unexpectedly");
        }
    }

    /// Makes `voters` the group's voters, and `learners` its learners. Only the group's leader can do this.
    pub(crate) async fn set_voters(
        &self,
        id: GroupId,
        voters: BTreeSet<Voter>,
        learners: BTreeSet<Voter>,
    ) -> Result<(), ProposeError> {
        let group = self.group(id).ok_or(ProposeError::NotLeader(None))?;
        let change = async {
            // A new leader must commit an entry before it changes the voters.
            self.linearize(id).await?;
            let known = self.status(id).ok_or(ProposeError::NotLeader(None))?;
            let coming = voters.iter().chain(&learners);
            for new in coming.filter(|voter| !known.voters.contains(voter) && !known.learners.contains(voter))
            {
                let added = group.raft.add_learner(*new, EmptyNode::new(), false).await;
                added.map_err(|e| self.write_error(e))?;
                failpoints::hit_voter_change(id.shard(), "learner added");
            }
            if known.voters != voters || known.is_joint {
                let change = ChangeMembers::ReplaceAllVoters(voters.clone());
                group.raft.change_membership(change, false).await.map_err(|e| self.write_error(e))?;
            }
            if !voters.contains(&self.me) {
                // This node gives up the leadership as soon as the others know about that, and changes nothing
                // more.
                return Ok(());
            }
            let wanted = |voter: &&Voter| voters.contains(*voter) || learners.contains(*voter);
            let gone: BTreeSet<Voter> =
                known.learners.iter().filter(|voter| !wanted(voter)).copied().collect();
            if !gone.is_empty() {
                let change = ChangeMembers::RemoveNodes(gone);
                group.raft.change_membership(change, false).await.map_err(|e| self.write_error(e))?;
            }
            Ok(())
        };
        timeout(change).await
    }

    /// Proposes a command to a group that this node leads; returns when it is applied here.
    #[inline(never)]
    pub(crate) fn propose(
        &self,
        id: GroupId,
        command: MetaCommand,
    ) -> BoxFuture<'_, Result<Option<ShardRecord>, ProposeError>> {
        Box::pin(async move {
            let group = self.group(id).ok_or(ProposeError::NotLeader(None))?;
            // If the first command registered a new node, the member list would lack the initial members.
            let is_bootstrap = |change: &MemberChange| matches!(change, MemberChange::Bootstrap { .. });
            if let MetaCommand::Cluster(ClusterCommand { change, .. }) = &command
                && !is_bootstrap(change)
                && self.cluster_meta().is_none_or(|meta| meta.version == 0)
            {
                return Err(ProposeError::Unavailable(
                    "the Raft group of the member list is not initialized yet".to_owned(),
                ));
            }
            let write = async {
                // A new leader's lease begins with the first response of a majority.
                if group.raft.metrics().borrow_watched().last_quorum_acked.is_none() {
                    self.linearize(id).await?;
                }
                group.raft.client_write(command).await.map_err(|e| self.write_error(e))
            };
            let applied = timeout(write).await?.data;
            match applied.rejection {
                None => Ok(applied.record),
                Some(rejection) => Err(ProposeError::Rejected(rejection)),
            }
        })
    }

    /// Returns when this node, as the leader, has applied all that was committed before the call.
    #[inline(never)]
    pub(crate) fn linearize(&self, id: GroupId) -> BoxFuture<'_, Result<(), ProposeError>> {
        Box::pin(async move {
            let group = self.group(id).ok_or(ProposeError::NotLeader(None))?;
            timeout(async {
                let option = LinearizerOption::from(ReadPolicy::ReadIndex).with_wait_timeout(CONFIRM_TIMEOUT);
                let read = group.raft.ensure_linearizable(option).await;
                read.map(drop).map_err(|error| match error.forward_to_leader() {
                    Some(forward) => ProposeError::NotLeader(self.name_of(forward.leader_id)),
                    None if error.api_error().is_some() => {
                        ProposeError::Unavailable("too few members of the Raft group respond".to_owned())
                    }
                    None => ProposeError::Unavailable(error.to_string()),
                })
            })
            .await
        })
    }
}

impl RaftGroups {
    fn write_error(&self, error: RaftError<Types, ClientWriteError<Types>>) -> ProposeError {
        match error {
            RaftError::APIError(ClientWriteError::ForwardToLeader(forward)) => {
                ProposeError::NotLeader(self.name_of(forward.leader_id))
            }
            other => ProposeError::Unavailable(other.to_string()),
        }
    }

    /// Returns a voter's node id, if gossip knows it.
    pub(crate) fn name_of(&self, voter: Option<Voter>) -> Option<NodeId> {
        self.control.find(voter?).map(|state| state.member.id)
    }
}

async fn timeout<T>(work: impl Future<Output = Result<T, ProposeError>>) -> Result<T, ProposeError> {
    let unavailable = || {
        ProposeError::Unavailable(format!(
            "no response from a majority within {}",
            format_duration(PROPOSE_TIMEOUT)
        ))
    };
    tokio::time::timeout(PROPOSE_TIMEOUT, work).await.unwrap_or_else(|_| Err(unavailable()))
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use openraft::raft::VoteResponse;
    use saturn_proto::peer;
    use saturn_ring::ClusterId;
    use tokio::runtime::Handle;
    use tokio::sync::watch;
    use uuid::Uuid;

    use super::types::Vote;
    use super::*;
    use crate::membership::gossip::GossipView;
    use crate::membership::metadata_version::MetadataVersion;
    use crate::peers::clients::Connections;
    use crate::peers::rpc_auth::ClusterToken;

    async fn groups(dir: &std::path::Path, me: Voter) -> Arc<RaftGroups> {
        let connections = Arc::new(Connections::new(
            ClusterToken::derive(&[b"a secret of sixteen bytes"]),
            None,
            Handle::current(),
            Handle::current(),
        ));
        let view = watch::channel(GossipView::default()).1;
        let control = ControlClient::new(
            ClusterId(Uuid::nil()),
            view,
            connections,
            MetadataVersion::default(),
            watch::Sender::default().subscribe(),
        );
        RaftGroups::open(
            me,
            GroupLog::open(dir, &Default::default()).expect("opens"),
            Arc::default(),
            control,
        )
        .await
        .expect("opens")
    }

    fn vote_request(me: Voter, candidate: Voter, term: u64) -> peer::RaftRequest {
        let request: codec::VoteMessage = (Vote::new(term, candidate), None);
        peer::RaftRequest {
            group: 5,
            generation: bytes::Bytes::copy_from_slice(me.0.as_bytes()),
            kind: peer::RaftKind::Vote.into(),
            payload: format::encode(&request).into(),
            ..peer::RaftRequest::default()
        }
    }

    fn granted(reply: &[u8]) -> bool {
        format::decode::<VoteResponse<Types>>(reply).expect("a reply").vote_granted
    }

    #[tokio::test]
    async fn group_is_created_although_its_first_candidate_died_after_the_vote() {
        let dir = tempfile::tempdir().expect("temporary directory");
        let [me, other, dead] = [1, 2, 3].map(|number| Voter(Uuid::from_u128(number)));
        let (groups, voters) = (groups(dir.path(), me).await, BTreeSet::from([me, other, dead]));
        let vote = async |candidate| {
            let request = vote_request(me, candidate, 1);
            granted(&groups.handle_message(&request, BootstrapPhase::Possible, false).await.expect("answers"))
        };
        assert!(vote(dead).await);
        groups.bootstrap(vec![(GroupId(5), voters.clone())]).await;
        assert!(!vote(other).await);
        let group = groups.group(GroupId(5)).expect("it is open");
        let waiting = group.raft.wait(Some(Duration::from_secs(10)));
        waiting.voter_ids(voters, "the group has its voters").await.expect("in time");
        groups.close().await;
    }

    #[tokio::test]
    async fn a_leader_that_has_missed_its_successor_campaigns_again() {
        let dir = tempfile::tempdir().expect("temporary directory");
        let me = Voter(Uuid::from_u128(1));
        let groups = groups(dir.path(), me).await;
        groups.bootstrap(vec![(GroupId(5), BTreeSet::from([me]))]).await;
        let waiting = groups.group(GroupId(5)).expect("it is open").raft.wait(Some(Duration::from_secs(10)));
        waiting.state(ServerState::Leader, "it leads").await.expect("in time");
        groups.tracker.record_other_leader(GroupId(5), 2);
        assert_eq!(groups.leadership(ShardId(4)), None);

        groups.elect(GroupId(5)).await;

        waiting.vote(Vote::new_committed(3, me), "it leads again").await.expect("in time");
        assert_eq!(groups.leadership(ShardId(4)).map(Leadership::term), Some(3));
        groups.close().await;
    }

    #[tokio::test]
    async fn a_pre_vote_returns_the_vote_and_does_not_change_it() {
        let dir = tempfile::tempdir().expect("temporary directory");
        let [me, leader] = [1, 2].map(|number| Voter(Uuid::from_u128(number)));
        let groups = groups(dir.path(), me).await;
        let send = async |request| {
            groups.handle_message(&request, BootstrapPhase::Possible, false).await.expect("responds")
        };
        assert!(granted(&send(vote_request(me, leader, 4)).await));

        let reply = send(vote_request(me, Voter::default(), 0)).await;

        let response: VoteResponse<Types> = format::decode(&reply).expect("a reply");
        assert_eq!((response.vote_granted, response.vote), (false, Vote::new(4, leader)));
        groups.close().await;
    }

    #[tokio::test]
    async fn a_follower_votes_right_after_a_message_from_its_leader() {
        let dir = tempfile::tempdir().expect("temporary directory");
        let [me, leader, successor] = [1, 3, 2].map(|number| Voter(Uuid::from_u128(number)));
        let groups = groups(dir.path(), me).await;
        let send = async |request| {
            groups.handle_message(&request, BootstrapPhase::Possible, false).await.expect("responds")
        };
        let heartbeat = openraft::raft::AppendEntriesRequest::<Types> {
            vote: Vote::new_committed(4, leader),
            prev_log_id: None,
            entries: Vec::new(),
            leader_commit: None,
        };
        let payload = format::encode(&heartbeat).into();
        send(peer::RaftRequest {
            kind: peer::RaftKind::Append.into(),
            payload,
            ..vote_request(me, leader, 4)
        })
        .await;

        assert!(!granted(&send(vote_request(me, successor, 4)).await));
        assert!(granted(&send(vote_request(me, successor, 5)).await));
        groups.close().await;
    }

    #[tokio::test]
    async fn node_that_left_a_group_stops_voting_but_remembers_its_vote() {
        let dir = tempfile::tempdir().expect("temporary directory");
        // If two votes have the same term, openraft treats the one with the higher id as newer.
        let (me, a, b) = (Voter(Uuid::from_u128(1)), Voter(Uuid::from_u128(3)), Voter(Uuid::from_u128(2)));
        let groups = groups(dir.path(), me).await;
        let stranger = groups
            .handle_message(&vote_request(me, a, 1), BootstrapPhase::Over, false)
            .await
            .expect_err("no vote");
        assert!(stranger.to_string().contains("not in the Raft group of shard 4"), "{stranger}");
        assert!(granted(
            &groups
                .handle_message(&vote_request(me, a, 7), BootstrapPhase::Possible, false)
                .await
                .expect("answers")
        ));
        groups.leave(GroupId(5)).await;
        groups
            .handle_message(&vote_request(me, b, 9), BootstrapPhase::Over, false)
            .await
            .expect_err("it has left");
        // The group is back, for example because the shard moved here again: the vote that this node gave still
        // counts.
        groups.join(GroupId(5)).await.expect("joins");
        assert!(!granted(
            &groups
                .handle_message(&vote_request(me, b, 7), BootstrapPhase::Over, false)
                .await
                .expect("answers")
        ));
        groups.close().await;
    }
}
