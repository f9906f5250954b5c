//! Cardinality queries: requests counts from one replica of each shard, preferably the local one, and adds
//! them up.
//!
//! No quorum is needed, because the series in one replica's memory are as representative as another's. If a
//! replica does not respond, the shard's next one is tried.

use std::collections::{BTreeMap, HashMap};

use saturn_model::{Cardinality, CountedSeries, ShardId, TenantId};
use saturn_ring::{Epoch, NodeId};

use crate::core::Core;
use crate::reads::progress::preference;
use crate::{CardinalityReply, CardinalityRequest, Completeness, MissingShard, PeerError, Peers, ReadAnswer};

/// Maximum number of rounds. Each retries the remaining shards on other replicas.
const ROUNDS_MAX: u32 = 3;

/// A shard that was not counted yet.
struct Uncounted {
    epoch: Epoch,
    /// The replicas to try, the next one last.
    candidates: Vec<NodeId>,
    /// The error of the last replica that was tried.
    reason: String,
}

/// Implements [`crate::Coordinator::cardinality`].
pub(crate) async fn count<P: Peers>(
    core: &Core<P>,
    tenant: &TenantId,
    counted: &CountedSeries,
    top: usize,
) -> ReadAnswer<Cardinality> {
    let placement = core.placement.load();
    let uncounted = |(shard, record)| {
        let candidates = preference(shard, record, &core.me, |node| core.peers.is_alive(node));
        let candidates = candidates.into_iter().rev().map(|(node, _)| node).collect();
        (shard, Uncounted { epoch: record.epoch, candidates, reason: "was not asked".into() })
    };
    let read = core.tenant(tenant).0.read.clone();
    let shards = (0..).map(ShardId).zip(&placement.shards).filter(|(shard, _)| read.contains(*shard));
    let mut left: BTreeMap<ShardId, Uncounted> = shards.map(uncounted).collect();
    let mut total = Cardinality::default();
    for _ in 0..ROUNDS_MAX {
        let mut orders: BTreeMap<NodeId, Vec<(ShardId, Epoch)>> = BTreeMap::new();
        for (shard, uncounted) in &mut left {
            if let Some(node) = uncounted.candidates.pop() {
                orders.entry(node).or_default().push((*shard, uncounted.epoch));
            }
        }
        let answers = orders.into_iter().map(|(node, shards)| {
            let (tenant, counted) = (tenant.clone(), counted.clone());
            ask(core, node, CardinalityRequest { tenant, shards, counted, top })
        });
        for (shards, answer) in futures::future::join_all(answers).await {
            let refused: HashMap<ShardId, String> = match answer {
                Ok(CardinalityReply { counted, refused }) => {
                    total.merge(counted, top);
                    refused.into_iter().collect()
                }
                Err(reason) => shards.iter().map(|(shard, _)| (*shard, reason.clone())).collect(),
            };
            for (shard, _) in shards {
                match refused.get(&shard) {
                    None => _ = left.remove(&shard),
                    Some(reason) => {
                        left.get_mut(&shard).expect("it was asked for").reason.clone_from(reason);
                    }
                }
            }
        }
        if left.is_empty() {
            break;
        }
    }
    let missing = |(shard, uncounted): (ShardId, Uncounted)| MissingShard {
        shard,
        reason: uncounted.reason,
        is_partly_read: false,
    };
    let completeness = if left.is_empty() {
        Completeness::Complete
    } else {
        Completeness::Partial { missing: left.into_iter().map(missing).collect() }
    };
    ReadAnswer { value: total, completeness }
}

/// Calls one replica. Returns the requested shards together with the response.
async fn ask<P: Peers>(
    core: &Core<P>,
    node: NodeId,
    request: CardinalityRequest,
) -> (Vec<(ShardId, Epoch)>, Result<CardinalityReply, String>) {
    let shards = request.shards.clone();
    let timeout = core.settings.read_timeout / ROUNDS_MAX;
    let answer = tokio::time::timeout(timeout, core.peers.cardinality(&node, request)).await;
    let answer = answer.unwrap_or(Err(PeerError::Timeout));
    (shards, answer.map_err(|error| format!("{node}: {error}")))
}
