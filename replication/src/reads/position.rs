//! Read positions, which let the results cache check whether a cached result is still valid.
//!
//! Each replica knows the earliest timestamp at which samples were added or removed since one of its own
//! positions. Replicas report their position with each response, and a read records which of them it used. A
//! later read requests the changes since then from those replicas. For the unchanged time range, the same
//! quorum would return the same data. This holds only while the tenants have the same shards, because a new
//! shard may be on nodes that were not read.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use futures::future::join_all;
use parking_lot::Mutex;
use saturn_model::{TenantId, TimestampMs};
use saturn_ring::{NodeId, ShuffleShard};

use crate::context::CoordinatorContext;
use crate::{Peers, PositionRecorder, ReplicaPosition};

/// The replicas that a read used, and their positions before it.
#[derive(Debug, Default)]
pub struct ReadPosition {
    /// The shards that queries of each tenant read.
    shards: Vec<ShuffleShard>,
    pub(crate) positions: PositionRecorder,
    nodes_read: Mutex<BTreeSet<NodeId>>,
}

impl ReadPosition {
    /// Records nodes that have responded for any shard.
    pub(crate) fn record_nodes(&self, read: impl IntoIterator<Item = NodeId>) {
        self.nodes_read.lock().extend(read);
    }

    /// Returns the nodes that have responded, with their positions if these are known.
    pub fn nodes_read(&self) -> BTreeMap<NodeId, Option<ReplicaPosition>> {
        self.nodes_read.lock().iter().map(|node| (node.clone(), self.positions.get(node))).collect()
    }

    /// Adds a node that another node has read for this read.
    pub fn add_node(&self, node: NodeId, position: Option<ReplicaPosition>) {
        // No replica ever has this position, so its changes count as unknown.
        let unknown = ReplicaPosition { process: 0, at_us: 0, epochs: u64::MAX };
        self.positions.record(&node, position.unwrap_or(unknown));
        self.record_nodes([node]);
    }

    /// Returns whether later reads can determine the changes since this one.
    pub fn is_complete(&self) -> bool {
        self.nodes_read.lock().iter().all(|node| self.positions.get(node).is_some())
    }
}

/// The recorder for the calls of a read. Without a read position, nothing uses it.
pub(super) fn recorder_of(position: Option<&ReadPosition>) -> PositionRecorder {
    position.map(|position| position.positions.clone()).unwrap_or_default()
}

/// Implements [`crate::Coordinator::begin_read`].
pub(crate) async fn begin_read<P: Peers>(
    core: &Arc<CoordinatorContext<P>>,
    tenants: &[TenantId],
    earlier: Option<&ReadPosition>,
) -> (ReadPosition, Option<TimestampMs>) {
    let shards: Vec<ShuffleShard> =
        tenants.iter().map(|tenant| core.tenant(tenant).0.read_shards.clone()).collect();
    let position = ReadPosition { shards, ..ReadPosition::default() };
    let Some(earlier) = earlier.filter(|earlier| earlier.shards == position.shards) else {
        return (position, None);
    };
    // A slower replica would delay the read.
    let timeout = core.read_latency.hedge_after(core.settings.hedge_delay);
    let calls = earlier.nodes_read().into_iter().map(async |(node, since)| {
        if node != core.me && !core.peers.is_alive(&node) {
            return None;
        }
        core.metrics.read_calls.inc();
        let changes =
            tokio::time::timeout(timeout, core.peers.changes(&node, tenants, since)).await.ok()?.ok()?;
        Some((node, changes))
    });
    let responses: Option<Vec<_>> = join_all(calls).await.into_iter().collect();
    let responses = responses.unwrap_or_default();
    let unchanged = responses.iter().map(|(_, changes)| changes.from).min();
    // The reused part of the earlier result comes from the nodes that the earlier read used.
    responses.into_iter().for_each(|(node, changes)| position.add_node(node, Some(changes.now)));
    (position, unchanged)
}
