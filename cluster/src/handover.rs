//! Transfers this node's leaderships before a planned stop. The node announces the stop in its heartbeats, and the
//! other voters then replace it like any impaired leader.

use std::time::Duration;

use saturn_ring::has_majority;

use crate::handle::Cluster;
use crate::metadata::leader_client::LeaderClient;

/// The time limit of each of the two steps.
const STEP_TIMEOUT: Duration = Duration::from_secs(3);
const POLL_INTERVAL: Duration = Duration::from_millis(20);

impl Cluster {
    /// Waits for `finishing`, with which services end their work as leaders, and then for other nodes to lead.
    pub async fn hand_over(&self, finishing: impl Future<Output = ()>) {
        let Ok(serving) = self.serving() else { return };
        tokio::select! {
            _ = tokio::time::timeout(STEP_TIMEOUT, finishing) => {}
            // The whole cluster may be stopping.
            () = until(|| !self.0.ring.reaches_a_quorum()) => {}
        }

        self.0.peer_health.change_condition(|own| own.is_stopping = true);
        let replaced = until(|| !awaits_successors(&serving.leader_client));
        if tokio::time::timeout(STEP_TIMEOUT, replaced).await.is_err() {
            tracing::info!("some shards have no new leader yet; they elect one after this node has stopped");
        }
    }
}

/// Whether a group can have another leader than this node, but has none yet.
fn awaits_successors(leader_client: &LeaderClient) -> bool {
    let health = leader_client.voter_health();
    let is_able = |voter| health.alive.contains(&voter) && !health.unable.contains(&voter);
    let groups = &leader_client.groups;
    let mut statuses = groups.ids().into_iter().filter_map(|id| groups.status(id));
    statuses.any(|status| status.is_leader && has_majority(&status.voters, is_able))
}

async fn until(condition: impl Fn() -> bool) {
    while !condition() {
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}
