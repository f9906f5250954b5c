//! Deletions across replicas: makes every node of a shard adopt them and free the space, and reports the nodes
//! that did not.
//!
//! Deletions are part of the shard's record (`ring/src/records/record.rs`), and a node carries them out before it adopts
//! a record. So a deletion is in force once enough of the shard's nodes have adopted the record
//! ([`ShardRecord::is_in_force`]): under an older record, no read is complete and no write is acknowledged. The
//! other nodes adopt it before they serve anything again.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use saturn_model::ShardId;
use saturn_ring::{NodeId, Placement, ShardRecord};
use tokio::task::JoinSet;

use crate::context::CoordinatorContext;
use crate::{PeerError, Peers};

/// The nodes that failed, each with its error.
pub type FailedNodes = Vec<(NodeId, String)>;

/// Makes all nodes of some shards adopt the shards' records.
pub(crate) async fn push_records<P: Peers>(
    core: &Arc<CoordinatorContext<P>>,
    records: &[(ShardId, ShardRecord)],
) -> FailedNodes {
    let nodes = records.iter().flat_map(|(_, record)| record.writers()).cloned().collect();
    let mut newer = Placement::clone(&core.placement.load());
    for (shard, record) in records {
        if let Some(known) = newer.shards.get_mut(usize::from(shard.0)).filter(|r| r.epoch < record.epoch) {
            known.clone_from(record);
        }
    }
    let newer = Arc::new(newer);
    call_all(core, nodes, |core, node| {
        let newer = Arc::clone(&newer);
        async move {
            if node != core.me {
                return core.peers.push_placement(&node, &newer).await;
            }
            let adopted = tokio::task::spawn_blocking(move || core.placement.adopt_placement(&newer)).await;
            let failed = |error: &dyn std::error::Error| PeerError::Failed(error.to_string());
            adopted.map_err(|e| failed(&e))?.map(drop).map_err(|e| failed(&e))
        }
    })
    .await
}

/// Makes all nodes free the space of deleted samples.
pub(crate) async fn clean<P: Peers>(core: &Arc<CoordinatorContext<P>>) -> FailedNodes {
    let placement = core.placement.load();
    let nodes = placement.shards.iter().flat_map(ShardRecord::writers).cloned().collect();
    call_all(core, nodes, |core, node| async move { core.peers.clean_tombstones(&node).await }).await
}

/// Runs a call on all these nodes in parallel, each with the deletion timeout.
async fn call_all<P: Peers, F>(
    core: &Arc<CoordinatorContext<P>>,
    nodes: BTreeSet<NodeId>,
    call: impl Fn(Arc<CoordinatorContext<P>>, NodeId) -> F,
) -> FailedNodes
where
    F: Future<Output = Result<(), PeerError>> + Send + 'static,
{
    let limit: Duration = core.settings.delete_timeout;
    let mut calls = JoinSet::new();
    for node in nodes {
        let call = call(Arc::clone(core), node.clone());
        calls.spawn(async move {
            let done = tokio::time::timeout(limit, call).await;
            (node, done.unwrap_or(Err(PeerError::Timeout)))
        });
    }
    let mut failures = FailedNodes::new();
    while let Some(ended) = calls.join_next().await {
        let (node, done) = ended.expect("an order neither panics nor is cancelled");
        failures.extend(done.err().map(|error| (node, error.to_string())));
    }
    failures.sort();
    failures
}
