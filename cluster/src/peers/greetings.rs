//! Sends heartbeats to all members every few seconds, and passes their responses to [`PeerHealth`].

use std::sync::Arc;
use std::time::{Duration, Instant};

use futures::StreamExt as _;
use saturn_ring::{ClusterId, NodeId};

use crate::clock::{self, OtherClock};
use crate::membership::identity::Role;
use crate::membership::neighbours::Neighbours;
use crate::peers::clients::{Coordinator, NodePeers};

/// Interval between heartbeats.
pub(crate) const GREET_EVERY: Duration = Duration::from_secs(3);
/// A member that takes longer to respond counts as unreachable.
const ANSWER_WITHIN: Duration = Duration::from_secs(1);
/// If a node sends its own heartbeats this late, its process was suspended.
const STOOD_STILL: Duration = Duration::from_secs(5);
/// Maximum number of concurrent heartbeats.
const GREETINGS_AT_ONCE: usize = 32;

/// Sends this node's heartbeats.
pub(crate) struct Greeter {
    pub(crate) neighbours: Arc<Neighbours>,
    pub(crate) peers: Arc<NodePeers>,
}

impl Greeter {
    /// Sends one heartbeat to every member. `missed` returns how many batches from this node a member has
    /// missed.
    pub(crate) async fn greet_all(&self, missed: impl Fn(&NodeId) -> u64) {
        let placement = self.peers.replica.placement.load();
        let members: Vec<NodeId> = placement.members.iter().map(|member| member.id.clone()).collect();
        self.neighbours.keep_only(&members);
        let count = members.len();
        // Members learn of frontends through their heartbeats. Frontends learn of each other only if they
        // send heartbeats to all live nodes.
        let others = match self.neighbours.role() {
            Role::Member => Vec::new(),
            Role::Frontend => self.peers.view.borrow().alive_besides(&members),
        };
        let (me, cluster) = (&self.peers.replica.id, placement.cluster);
        let greetings = members.into_iter().chain(others).filter(|id| id != me).map(|id| {
            let missed = missed(&id);
            async move { self.greet(cluster, &id, missed).await }
        });
        futures::stream::iter(greetings.collect::<Vec<_>>())
            .buffer_unordered(GREETINGS_AT_ONCE)
            .collect::<()>()
            .await;
        self.neighbours.sum_up(count);
    }

    async fn greet(&self, cluster: ClusterId, node: &NodeId, missed: u64) {
        if !self.peers.view.borrow().is_alive(node) {
            return self.neighbours.note_down(node);
        }
        let asked = (Instant::now(), clock::unix_ms());
        let greeting = self.neighbours.greeting(cluster, missed);
        let answer = async {
            let mut client = self.peers.control_client(node).map_err(|error| error.to_string())?;
            client.greet(greeting).await.map_err(|status| status.message().to_owned())
        };
        let answer = tokio::time::timeout(ANSWER_WITHIN, answer).await;
        match answer.unwrap_or_else(|_| Err(format!("no answer within {ANSWER_WITHIN:?}"))) {
            Ok(answer) => {
                let answer = answer.into_inner();
                let half_way = i64::try_from(asked.0.elapsed().as_millis() / 2).unwrap_or_default();
                let clock = OtherClock {
                    ahead_ms: answer.unix_ms - (asked.1 + half_way),
                    is_doubted: answer.clock_doubted,
                };
                self.neighbours.note_answer(node);
                self.neighbours.hear(node, answer, Some(clock));
            }
            Err(why) => self.neighbours.note_silence(node, why),
        }
    }

    /// Sends heartbeats forever.
    pub(crate) async fn run(self, coordinator: Coordinator) {
        loop {
            let slept = Instant::now();
            tokio::time::sleep(GREET_EVERY).await;
            let late = slept.elapsed().saturating_sub(GREET_EVERY);
            if late > STOOD_STILL {
                tracing::warn!(
                    seconds = late.as_secs(),
                    "this process was suspended for a while and may have missed writes; copying them from \
                     the other replicas"
                );
                self.neighbours.note_missed();
            }
            self.neighbours.packets().count();
            self.greet_all(|node| coordinator.missed_by(node)).await;
        }
    }
}
