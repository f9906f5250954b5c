//! Compares all shards of a read with another replica in one step, by the sum of their checksums.
//!
//! Replicas mostly agree, except on samples in flight. The reply then settles all shards at once. Those that it does not
//! settle are compared one by one (`compare.rs`).

use std::collections::BTreeMap;

use futures::future::join_all;
use saturn_model::{Selection, ShardId};
use saturn_ring::{Epoch, NodeId};
use tokio::time::Instant;
use tracing::Instrument as _;

use crate::context::CoordinatorContext;
use crate::reads::position::{ReadPosition, recorder_of};
use crate::reads::progress::PreferenceOrders;
use crate::{CompareReply, CompareRequest, Peers};

/// For fewer shards, a second step would cost more than the first saves.
const SHARDS_MIN: usize = 4;

/// A replica's reply for the shards in which it forms a quorum with this node.
pub(super) struct SummedComparison {
    pub(super) node: NodeId,
    pub(super) shards: Vec<(ShardId, Epoch)>,
    pub(super) reply: CompareReply,
}

/// Compares local shards. The result omits replicas that fail, or that respond after the hedging delay.
pub(super) async fn compare<P: Peers>(
    core: &CoordinatorContext<P>,
    selection: &Selection,
    shards: impl Iterator<Item = ShardId>,
    position: Option<&ReadPosition>,
) -> Vec<SummedComparison> {
    let (_, members_version) = core.tenant(&selection.tenant);
    let positions = recorder_of(position);
    let timeout = core.read_latency.hedge_after(core.settings.hedge_delay);

    let calls = by_partner(core, selection, shards).into_iter().map(async |(node, shards)| {
        let ids = Vec::from_iter(shards.iter().map(|(shard, _)| *shard));
        let hashes = core.peers.local_summed_hashes(&ids, selection);
        let request =
            CompareRequest { selection: selection.clone(), shards: shards.clone(), members_version, hashes };

        core.metrics.read_calls.inc();
        let span = tracing::info_span!("ask", %node, shards = shards.len());
        let calling = core.peers.compare(&node, request, &positions).instrument(span);
        let started = Instant::now();
        let reply = tokio::time::timeout(timeout, calling).await.ok()?.ok()?;
        core.read_latency.observe(started.elapsed());
        Some(SummedComparison { node, shards, reply })
    });
    let compared = Vec::from_iter(join_all(calls).await.into_iter().flatten());

    if let Some(position) = position {
        position.record_nodes(compared.iter().map(|compared| compared.node.clone()));
    }
    compared
}

/// Groups shards by the replica that completes their quorum with this node, if one suffices.
fn by_partner<P: Peers>(
    core: &CoordinatorContext<P>,
    selection: &Selection,
    shards: impl Iterator<Item = ShardId>,
) -> BTreeMap<NodeId, Vec<(ShardId, Epoch)>> {
    let placement = core.placement.load();
    let times = selection.times();
    let mut orders = PreferenceOrders::new((&core.me, 0), &times, |node| core.reach(node));

    let mut groups: BTreeMap<NodeId, Vec<(ShardId, Epoch)>> = BTreeMap::new();
    for shard in shards {
        let Some(record) = placement.record(shard) else { continue };
        let order = orders.of(record);
        if let [(first, own_slots), (partner, slots), ..] = &order[..]
            && *first == core.me
            && (*own_slots + 1..=own_slots + slots).contains(&record.quorum())
            && record.missing.within(&times).next().is_none()
        {
            groups.entry(partner.clone()).or_default().push((shard, record.epoch));
        }
    }

    groups.retain(|_, shards| shards.len() >= SHARDS_MIN);
    groups
}
