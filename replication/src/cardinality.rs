//! Cardinality queries: requests counts from one replica of each shard, preferably the local one, and adds
//! them up.
//!
//! No quorum is needed, because the series in one replica's memory are as representative as another's. If a
//! replica does not respond, the shard's next one is tried.

use std::collections::{BTreeMap, HashMap};

use saturn_model::{Cardinality, CardinalityFilter, ShardId, TenantId};
use saturn_ring::{ALL_TIME, Epoch, NodeId};

use crate::context::CoordinatorContext;
use crate::reads::progress::{Reach, preference_order};
use crate::{CardinalityReply, CardinalityRequest, Completeness, MissingShard, PeerError, Peers, ReadResult};

/// Maximum number of rounds. Each retries the remaining shards on other replicas.
const ROUNDS_MAX: u32 = 3;

/// A shard that was not counted yet.
struct PendingShard {
    epoch: Epoch,
    /// The replicas to try, the next one last.
    candidates: Vec<NodeId>,
    /// The error of the last replica that was tried.
    reason: String,
}

/// Implements [`crate::Coordinator::cardinality`].
pub(crate) async fn count<P: Peers>(
    core: &CoordinatorContext<P>,
    tenant: &TenantId,
    counted: &CardinalityFilter,
    top: usize,
) -> ReadResult<Cardinality> {
    let placement = core.placement.load();
    let pending = |(shard, record): (ShardId, _)| {
        // Counting visits all series, so all nodes share the work.
        let candidates = preference_order(record, (&core.me, shard.0.into()), &ALL_TIME, |node| {
            Reach::of(core.peers.is_alive(node))
        });
        let candidates = candidates.into_iter().rev().map(|(node, _)| node).collect();
        (shard, PendingShard { epoch: record.epoch, candidates, reason: "not queried".into() })
    };
    let read = core.tenant(tenant).0.read_shards.clone();
    let shards = (0..).map(ShardId).zip(&placement.shards).filter(|(shard, _)| read.contains(*shard));
    let mut remaining: BTreeMap<ShardId, PendingShard> = shards.map(pending).collect();
    let mut total = Cardinality::default();
    for _ in 0..ROUNDS_MAX {
        let mut shards_by_node: BTreeMap<NodeId, Vec<(ShardId, Epoch)>> = BTreeMap::new();
        for (shard, pending) in &mut remaining {
            if let Some(node) = pending.candidates.pop() {
                shards_by_node.entry(node).or_default().push((*shard, pending.epoch));
            }
        }
        let responses = shards_by_node.into_iter().map(|(node, shards)| {
            let (tenant, counted) = (tenant.clone(), counted.clone());
            call_replica(core, node, CardinalityRequest { tenant, shards, counted, top })
        });
        for (shards, response) in futures::future::join_all(responses).await {
            let rejected: HashMap<ShardId, String> = match response {
                Ok(CardinalityReply { counted, rejected }) => {
                    total.merge(counted, top);
                    rejected.into_iter().collect()
                }
                Err(reason) => shards.iter().map(|(shard, _)| (*shard, reason.clone())).collect(),
            };
            for (shard, _) in shards {
                match rejected.get(&shard) {
                    None => _ = remaining.remove(&shard),
                    Some(reason) => {
                        remaining.get_mut(&shard).expect("it was asked for").reason.clone_from(reason);
                    }
                }
            }
        }
        if remaining.is_empty() {
            break;
        }
    }
    let missing = |(shard, pending): (ShardId, PendingShard)| MissingShard {
        shard,
        reason: pending.reason,
        is_partly_read: false,
    };
    let completeness = if remaining.is_empty() {
        Completeness::Complete
    } else {
        Completeness::Partial { missing: remaining.into_iter().map(missing).collect() }
    };
    ReadResult { value: total, completeness }
}

/// Calls one replica. Returns the requested shards together with the response.
async fn call_replica<P: Peers>(
    core: &CoordinatorContext<P>,
    node: NodeId,
    request: CardinalityRequest,
) -> (Vec<(ShardId, Epoch)>, Result<CardinalityReply, String>) {
    let shards = request.shards.clone();
    let timeout = core.settings.read_timeout / ROUNDS_MAX;
    let response = tokio::time::timeout(timeout, core.peers.cardinality(&node, request)).await;
    let response = response.unwrap_or(Err(PeerError::Timeout));
    (shards, response.map_err(|error| format!("{node}: {error}")))
}
