//! Brings a pending shard generation into effect, as `ring/src/records/shard_generations.rs` describes. Only the
//! leader of the member list does this, and a new leader continues from the committed state.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use futures::StreamExt as _;
use saturn_ring::{MemberChange, NodeId, Placement, RecordStep};

use crate::membership::peer_health::PeerHealth;
use crate::metadata::leader_client::LeaderClient;
use crate::metadata::raft::GroupId;
use crate::metadata::tenant_sync::{live_peers, push_placement};
use crate::runtime::clock::Clock;
use crate::runtime::intervals::Intervals;

const POLL_EVERY: Duration = Duration::from_millis(500);
/// How long to wait for live nodes that cannot be reached. Afterwards their queries fail until they are up to date.
const PUSH_TIMEOUT: Duration = Duration::from_secs(10);
/// Number of shards that commit concurrently.
const COMMITS_AT_ONCE: usize = 32;

/// Runs forever.
pub(crate) async fn run(leader_client: LeaderClient, peer_health: Arc<PeerHealth>, clock: Arc<Clock>) {
    loop {
        tokio::time::sleep(POLL_EVERY).await;
        let is_leader = leader_client.groups.status(GroupId::CLUSTER).is_some_and(|status| status.is_leader);
        let placement = leader_client.placement.load();
        let Some(pending) = placement.tenants.generations.pending().filter(|_| is_leader) else { continue };
        let started = async {
            announce(&leader_client, &peer_health, &placement, pending.version).await?;
            let now_ms = clock.now_ms() - i64::try_from(Intervals::get().shards_backdating.as_millis())?;
            let from_ms =
                pending.restored_from_ms.unwrap_or_else(|| placement.tenants.next_generation_start(now_ms));
            let start = MemberChange::StartShards { shards: pending.shards, from_ms };
            anyhow::Ok(leader_client.change_members(start).await?)
        };
        if let Err(error) = started.await {
            tracing::info!(error = format!("{error:#}"), "cannot start the new shards yet; retrying");
        }
    }
}

/// Makes sure that no node can complete a query without the pending generation, which `version` of the member
/// list added.
async fn announce(
    leader_client: &LeaderClient,
    peer_health: &PeerHealth,
    placement: &Placement,
    version: u64,
) -> Result<()> {
    let began = Instant::now();
    while !push_to_all(leader_client, peer_health, placement).await.1 && began.elapsed() < PUSH_TIMEOUT {
        tokio::time::sleep(POLL_EVERY).await;
    }
    let commits = placement.unannounced_shards().map(|(shard, record)| async move {
        leader_client.commit_step(shard, record, RecordStep::RequireMembers { version }).await.err()
    });
    let commits = futures::stream::iter(Vec::from_iter(commits)).buffer_unordered(COMMITS_AT_ONCE);
    let errors: Vec<_> = commits.collect().await;
    if let Some(error) = errors.into_iter().flatten().next() {
        return Err(error);
    }
    let placement = leader_client.placement.load();
    let (known, _) = push_to_all(leader_client, peer_health, &placement).await;
    ensure!(
        placement
            .shards
            .iter()
            .all(|record| record.members_version_min >= version && record.is_in_force(&known)),
        "too few replicas of some shards know the new shards"
    );
    Ok(())
}

/// Sends a placement to all live nodes. Returns the nodes that have it, and whether all of them do.
async fn push_to_all(
    leader_client: &LeaderClient,
    peer_health: &PeerHealth,
    placement: &Placement,
) -> (BTreeSet<NodeId>, bool) {
    let live = live_peers(leader_client, peer_health, placement);
    let (count, known) = (live.len(), push_placement(leader_client, placement, live).await);
    let is_everywhere = known.len() == count;
    (known.into_iter().chain([leader_client.me.clone()]).collect(), is_everywhere)
}
