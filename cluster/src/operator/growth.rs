//! Operator commands that add shards.

use std::time::{Duration, Instant};

use saturn_model::ShardId;
use saturn_ring::{MemberChange, NodeId, ShardGeneration, ShardGenerations};

use crate::handle::{Cluster, ClusterError};

const POLL_EVERY: Duration = Duration::from_millis(200);
/// How long a restore waits for added shards.
const IMPORT_TIMEOUT: Duration = Duration::from_secs(120);

impl Cluster {
    /// The number of shards, including those that receive no samples yet.
    ///
    /// # Errors
    /// If this node has not joined a cluster yet.
    pub fn shard_count(&self) -> Result<u16, ClusterError> {
        Ok(self.leader_client()?.placement.load().shard_count())
    }

    /// Plans the generation that brings the cluster to `shards`.
    ///
    /// # Errors
    /// If the cluster cannot grow to that number now.
    pub fn plan_generation(&self, shards: u16) -> Result<ShardGeneration, ClusterError> {
        let leader_client = self.leader_client()?;
        let planned = leader_client.placement.load().plan_generation(shards);
        let generation = planned.map_err(|error| ClusterError::Invalid(error.to_string()))?;
        // Queries read the new shards at once, so each needs a quorum.
        let view = leader_client.groups.control().view();
        let is_down = |id: &&NodeId| **id != leader_client.me && !view.borrow().is_alive(id);
        for shard in (generation.shards_before()..shards).map(ShardId) {
            let nodes: Vec<&NodeId> =
                generation.first_nodes(shard).into_iter().flatten().map(|(id, _)| id).collect();
            let down: Vec<&str> = nodes.iter().copied().filter(is_down).map(NodeId::as_str).collect();
            if 2 * down.len() >= nodes.len() {
                return Err(ClusterError::Unavailable(format!(
                    "some new shards would have no quorum without {}: start the nodes first",
                    down.join(" and ")
                )));
            }
        }
        Ok(generation)
    }

    /// Adds the generations of an archive that this cluster lacks, with their original starts.
    ///
    /// # Errors
    /// If this cluster has grown in other steps, or cannot commit the changes now. The call can be repeated.
    pub async fn import_generations(&self, archived: &ShardGenerations) -> Result<(), ClusterError> {
        let (leader_client, began) = (self.leader_client()?, Instant::now());
        for ShardGeneration { shards, from_ms, .. } in &archived.0 {
            let counts = leader_client.placement.load().shard_counts();
            if counts.last() > Some(shards) && !counts.contains(shards) {
                return Err(ClusterError::Invalid(format!(
                    "the archive was written with {shards} shards, but this cluster has skipped that number: \
                     restore into a new cluster (err-saturn-archive-shard-count)"
                )));
            }
            if !counts.contains(shards) {
                let generation =
                    ShardGeneration { restored_from_ms: *from_ms, ..self.plan_generation(*shards)? };
                leader_client.change_members(MemberChange::AddShards(generation)).await?;
            }
            let has_started = |own: &ShardGeneration| own.shards == *shards && own.from_ms.is_some();
            while !leader_client.placement.load().tenants.generations.0.iter().any(has_started) {
                if began.elapsed() > IMPORT_TIMEOUT {
                    return Err(ClusterError::Unavailable(format!(
                        "the cluster is still growing to the archive's {shards} shards: see `saturnctl ring \
                         status`, and try again"
                    )));
                }
                tokio::time::sleep(POLL_EVERY).await;
            }
        }
        Ok(())
    }
}
