//! Read positions, which let the results cache check whether a cached result is still valid.
//!
//! Each replica knows the earliest timestamp at which samples were added or removed since one of its own
//! positions. A read begins by fetching the positions of all replicas, and records which of them it reads. A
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
use crate::{Peers, ReplicaPosition};

/// The positions of the replicas when a read began, and the replicas that it read.
#[derive(Debug, Default)]
pub struct ReadPosition {
    /// The shards that queries of each tenant read.
    shards: Vec<ShuffleShard>,
    positions: BTreeMap<NodeId, ReplicaPosition>,
    nodes_read: Mutex<BTreeSet<NodeId>>,
}

impl ReadPosition {
    /// Records nodes that have responded for any shard.
    pub fn record_nodes(&self, read: impl IntoIterator<Item = NodeId>) {
        self.nodes_read.lock().extend(read);
    }

    /// Returns the nodes that have responded.
    pub fn nodes_read(&self) -> BTreeSet<NodeId> {
        self.nodes_read.lock().clone()
    }

    /// Returns whether later reads can determine the changes since this one.
    pub fn is_complete(&self) -> bool {
        self.nodes_read.lock().iter().all(|node| self.positions.contains_key(node))
    }
}

/// Implements [`crate::Coordinator::begin_read`].
pub(crate) async fn begin_read<P: Peers>(
    core: &Arc<CoordinatorContext<P>>,
    tenants: &[TenantId],
    earlier: Option<&ReadPosition>,
) -> (ReadPosition, Option<TimestampMs>) {
    let placement = core.placement.load();
    let shards: Vec<ShuffleShard> =
        tenants.iter().map(|tenant| core.tenant(tenant).0.read_shards.clone()).collect();
    let earlier = earlier.filter(|earlier| earlier.shards == shards);
    let records = shards.iter().flat_map(ShuffleShard::ids).filter_map(|shard| placement.record(shard));
    let mut nodes: BTreeSet<&NodeId> = records.flat_map(|record| record.readers()).collect();
    nodes.retain(|node| **node == core.me || core.peers.is_alive(node));
    // A slower replica would delay the read.
    let timeout = core.read_latency.hedge_after(core.settings.hedge_delay);
    let calls = nodes.into_iter().map(async |node| {
        let since = earlier.and_then(|earlier| earlier.positions.get(node)).copied();
        let call = core.peers.changes(node, tenants, since);
        let changes = tokio::time::timeout(timeout, call).await.ok()?.ok()?;
        Some((node.clone(), changes))
    });
    let responses: BTreeMap<_, _> = join_all(calls).await.into_iter().flatten().collect();
    let read = earlier.map(|earlier| earlier.nodes_read.lock().clone()).unwrap_or_default();
    let unchanged = read.iter().map(|node| responses.get(node).map(|changes| changes.from)).min().flatten();
    let positions = responses.into_iter().map(|(node, changes)| (node, changes.now)).collect();
    // The reused part of the earlier result comes from the nodes that the earlier read used.
    let read = Mutex::new(if unchanged.is_some() { read } else { BTreeSet::new() });
    (ReadPosition { shards, positions, nodes_read: read }, unchanged)
}
