//! Whether an earlier answer still holds.
//!
//! Each replica knows from which time on samples have come or gone since a moment of its own. A read begins by asking all
//! replicas where they are, and notes which of them it reads. Later these are asked what has changed since. Whatever has not is what the
//! same quorum would answer now. That holds only while the tenants have the same shards: a new shard may be on nodes that were not read.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use futures::future::join_all;
use parking_lot::Mutex;
use saturn_model::{TenantId, TimestampMs};
use saturn_ring::{NodeId, Subset};

use crate::core::Core;
use crate::{Peers, Position};

/// Where the replicas were when a read began, and which of them were read.
#[derive(Debug, Default)]
pub struct Moment {
    /// The shards that queries of each tenant read.
    shards: Vec<Subset>,
    positions: BTreeMap<NodeId, Position>,
    read: Mutex<BTreeSet<NodeId>>,
}

impl Moment {
    /// These have answered for any shard.
    pub fn note(&self, read: impl IntoIterator<Item = NodeId>) {
        self.read.lock().extend(read);
    }

    /// Who has answered.
    pub fn read(&self) -> BTreeSet<NodeId> {
        self.read.lock().clone()
    }

    /// Whether later reads can tell what has changed since this one.
    pub fn is_known(&self) -> bool {
        self.read.lock().iter().all(|node| self.positions.contains_key(node))
    }
}

/// See [`crate::Coordinator::begin`].
pub(crate) async fn begin<P: Peers>(
    core: &Arc<Core<P>>,
    tenants: &[TenantId],
    earlier: Option<&Moment>,
) -> (Moment, Option<TimestampMs>) {
    let placement = core.placement.load();
    let shards: Vec<Subset> = tenants.iter().map(|tenant| core.tenant(tenant).0.read.clone()).collect();
    let earlier = earlier.filter(|earlier| earlier.shards == shards);
    let records = shards.iter().flat_map(Subset::ids).filter_map(|shard| placement.record(shard));
    let mut nodes: BTreeSet<&NodeId> = records.flat_map(|record| record.readers()).collect();
    nodes.retain(|node| **node == core.me || core.peers.is_alive(node));
    // Whoever is slower than this would hold up the read.
    let patience = core.pace.hedge_after(core.settings.hedge_delay);
    let asked = nodes.into_iter().map(async |node| {
        let since = earlier.and_then(|earlier| earlier.positions.get(node)).copied();
        let asking = core.peers.changes(node, tenants, since);
        let changes = tokio::time::timeout(patience, asking).await.ok()?.ok()?;
        Some((node.clone(), changes))
    });
    let answers: BTreeMap<_, _> = join_all(asked).await.into_iter().flatten().collect();
    let read = earlier.map(|earlier| earlier.read.lock().clone()).unwrap_or_default();
    let unchanged = read.iter().map(|node| answers.get(node).map(|changes| changes.from)).min().flatten();
    let positions = answers.into_iter().map(|(node, changes)| (node, changes.now)).collect();
    // What is taken from the earlier answer comes from whom that one read.
    let read = Mutex::new(if unchanged.is_some() { read } else { BTreeSet::new() });
    (Moment { shards, positions, read }, unchanged)
}
