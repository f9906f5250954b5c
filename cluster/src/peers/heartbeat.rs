//! Sends heartbeats to all members every few seconds, and passes their responses to [`PeerHealth`]. A change of
//! this node's condition, or a suspicion by gossip, causes additional ones.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::{Duration, Instant};

use futures::StreamExt as _;
use saturn_model::format_duration;
use saturn_ring::{ClusterId, Liveness, NodeId, ShardRecord};

use crate::membership::data_dir::NodeRole;
use crate::membership::peer_health::{HEARTBEAT_EVERY, OwnCondition, PeerHealth};
use crate::peers::clients::NodePeers;
use crate::peers::coordinator::Coordinator;
use crate::runtime::clock::{self, PeerClock};

/// A member that takes longer to respond counts as unreachable.
const HEARTBEAT_TIMEOUT: Duration = Duration::from_secs(1);
/// If a node sends its own heartbeats this late, its process was suspended.
const SUSPENDED_AFTER: Duration = Duration::from_secs(5);
/// Maximum number of concurrent heartbeats.
const CONCURRENCY_MAX: usize = 32;

/// Sends this node's heartbeats.
pub(crate) struct HeartbeatSender {
    pub(crate) peer_health: Arc<PeerHealth>,
    pub(crate) peers: Arc<NodePeers>,
}

impl HeartbeatSender {
    /// Sends one heartbeat to every member. `missed` returns how many batches from this node a member has
    /// missed.
    pub(crate) async fn send_all(&self, missed: impl Fn(&NodeId) -> u64) {
        let placement = self.peers.replica.placement.load();
        let members: Vec<NodeId> = placement.members.iter().map(|member| member.id.clone()).collect();
        self.peer_health.retain_members(&members);
        let count = members.len();
        // Members learn of frontends through their heartbeats. Frontends learn of each other only if they
        // send heartbeats to all live nodes.
        let others = match self.peer_health.role() {
            NodeRole::Member => Vec::new(),
            NodeRole::Frontend => self.peers.view.borrow().alive_besides(&members),
        };
        let (me, cluster) = (&self.peers.replica.id, placement.cluster);
        let heartbeats = members.into_iter().chain(others).filter(|id| id != me).map(|id| {
            let missed = missed(&id);
            async move { self.send(cluster, &id, missed).await }
        });
        futures::stream::iter(heartbeats.collect::<Vec<_>>())
            .buffer_unordered(CONCURRENCY_MAX)
            .collect::<()>()
            .await;
        self.peer_health.finish_round(count);

        let is_cut_off = self.is_cut_off(&placement.shards);
        self.peer_health.change_condition(|own| own.is_cut_off = is_cut_off);
    }

    fn is_cut_off(&self, records: &[ShardRecord]) -> bool {
        let unreachable = self.peer_health.unreachable();
        let view = self.peers.view.borrow();
        let lacks_quorum = |record: &ShardRecord| {
            let alive = record.slots.iter().filter(|id| view.is_alive(id));
            let reached = alive.clone().filter(|id| !unreachable.contains_key(id.as_str()));
            reached.count() < record.quorum() && alive.count() >= record.quorum()
        };
        !unreachable.is_empty() && records.iter().any(lacks_quorum)
    }

    async fn send(&self, cluster: ClusterId, node: &NodeId, missed: u64) {
        if !self.peers.view.borrow().is_alive(node) {
            return self.peer_health.record_down(node);
        }
        let sent_at = (Instant::now(), clock::unix_ms());
        let heartbeat = self.peer_health.heartbeat(cluster, missed);
        let response = async {
            let mut client = self.peers.control_client(node).map_err(|error| error.to_string())?;
            client.greet(heartbeat).await.map_err(|status| status.message().to_owned())
        };
        let response = tokio::time::timeout(HEARTBEAT_TIMEOUT, response).await;
        match response
            .unwrap_or_else(|_| Err(format!("no response within {}", format_duration(HEARTBEAT_TIMEOUT))))
        {
            Ok(response) => {
                let response = response.into_inner();
                let half_way = i64::try_from(sent_at.0.elapsed().as_millis() / 2).unwrap_or_default();
                let clock = PeerClock {
                    ahead_ms: response.unix_ms - (sent_at.1 + half_way),
                    is_untrusted: response.clock_doubted,
                };
                self.peer_health.record_success(node);
                self.peer_health.observe(node, response, Some(clock));
            }
            Err(why) => self.peer_health.record_failure(node, why),
        }
    }

    /// Sends heartbeats forever. `has_log_failed` tells whether a write to the Raft log has failed.
    pub(crate) async fn run(self, coordinator: Coordinator, has_log_failed: impl Fn() -> bool) {
        tokio::join!(
            self.send_regularly(coordinator),
            self.announce_changes(),
            self.check_suspects(),
            self.judge_disk(has_log_failed),
        );
    }

    async fn announce_changes(&self) {
        loop {
            self.peer_health.condition_changed.notified().await;
            self.send_all(|_| 0).await;
        }
    }

    /// Sends a heartbeat to each node that gossip has begun to suspect. A leader that responds stays the leader.
    async fn check_suspects(&self) {
        let mut view = self.peers.view.clone();
        let mut checked = BTreeSet::new();
        while view.changed().await.is_ok() {
            let members = Arc::clone(&view.borrow_and_update().members);
            let suspects = members.iter().filter(|state| state.liveness == Liveness::Suspect);
            let mut suspects: BTreeSet<NodeId> = suspects.map(|state| state.member.id.clone()).collect();
            let placement = self.peers.replica.placement.load();
            suspects.retain(|id| {
                *id != self.peers.replica.id && placement.members.iter().any(|member| member.id == *id)
            });

            let checks = suspects.difference(&checked).map(|node| self.send(placement.cluster, node, 0));
            futures::future::join_all(checks).await;
            checked = suspects;
        }
    }

    /// Updates this node's condition after each probe of its disk.
    async fn judge_disk(&self, has_log_failed: impl Fn() -> bool) {
        let health = &self.peer_health;
        while health.role() == NodeRole::Member {
            health.disk().updated.notified().await;
            let was_slow = health.condition().is_disk_slow;
            let is_slow = || {
                let others = health.typical_disk_latency();
                others.is_some_and(|others| health.disk().probes().is_slower_than(others, was_slow))
            };
            let mut is_disk_slow = is_slow();
            if is_disk_slow && !was_slow {
                // The other disks may have become slow since their last heartbeats.
                self.send_all(|_| 0).await;
                is_disk_slow = is_slow();
            }

            if is_disk_slow && !was_slow {
                tracing::warn!(
                    "the disk hangs or is much slower than those of the other nodes; they take over as shard \
                     leaders (err-saturn-disk-slow)"
                );
            } else if was_slow && !is_disk_slow {
                tracing::info!("the disk is no longer slower than those of the other nodes");
            }

            let is_failing = health.disk().probes().is_failing();
            let has_disk_failed = is_failing || health.has_storage_stopped() || has_log_failed();
            let is_disk_hung = health.disk().probes().is_hung();
            health.change_condition(|own| {
                *own = OwnCondition { has_disk_failed, is_disk_slow, is_disk_hung, ..*own }
            });
        }
    }

    async fn send_regularly(&self, coordinator: Coordinator) {
        loop {
            let slept = Instant::now();
            tokio::time::sleep(HEARTBEAT_EVERY).await;
            let late = slept.elapsed().saturating_sub(HEARTBEAT_EVERY);
            if late > SUSPENDED_AFTER {
                tracing::warn!(
                    seconds = late.as_secs(),
                    "this process was suspended and may have missed writes; catching up from the other \
                     replicas"
                );
                self.peer_health.record_missed_writes();
            }
            self.peer_health.packet_loss().sample();
            self.send_all(|node| coordinator.missed_by(node)).await;
        }
    }
}
