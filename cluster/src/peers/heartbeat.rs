//! Sends heartbeats to all members every few seconds, and passes their responses to [`PeerHealth`].

use std::sync::Arc;
use std::time::{Duration, Instant};

use futures::StreamExt as _;
use saturn_model::format_duration;
use saturn_ring::{ClusterId, NodeId};

use crate::membership::data_dir::NodeRole;
use crate::membership::peer_health::{HEARTBEAT_EVERY, PeerHealth};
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

    /// Sends heartbeats forever.
    pub(crate) async fn run(self, coordinator: Coordinator) {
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
