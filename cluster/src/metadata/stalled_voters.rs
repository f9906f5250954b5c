//! Finds nodes that are alive, but do not have the state of a shard's Raft group. Such a node cannot help the
//! group to a majority, so the ring status counts it as a missing replica.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use saturn_model::ShardId;
use saturn_ring::NodeId;

use super::leader_client::LeaderClient;
use crate::membership::peer_health::PeerHealth;

const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// A voter is stalled if it lacks an entry that the leader has had for this long.
const STALLED_AFTER: Duration = Duration::from_secs(5);

/// Watches the groups that this node leads, and reports their stalled voters in its heartbeats. Never
/// returns.
pub(crate) async fn watch(leader_client: LeaderClient, peer_health: Arc<PeerHealth>) {
    // For each voter that is behind: the log position that it has to reach, and since when.
    let mut waiting: BTreeMap<(ShardId, NodeId), (Option<u64>, Instant)> = BTreeMap::new();
    let (groups, view) = (&leader_client.groups, leader_client.groups.control().view());
    loop {
        tokio::time::sleep(POLL_INTERVAL).await;
        groups.evict_abandoned_messages();
        let before = std::mem::take(&mut waiting);
        for ((shard, voter), (matched, last)) in groups.log_lags() {
            let Some(node) = groups.name_of(Some(voter)).filter(|node| view.borrow().is_alive(node)) else {
                continue;
            };
            let key = (shard, node);
            let unreached = before.get(&key).filter(|(position, _)| matched < *position);
            waiting.insert(key, unreached.copied().unwrap_or((last, Instant::now())));
        }
        let stalled = waiting.iter().filter(|(_, (_, since))| since.elapsed() >= STALLED_AFTER);
        peer_health.set_stalled_voters(stalled.map(|(voter, _)| voter.clone()).collect());
    }
}
