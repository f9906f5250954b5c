//! Compares all shards of a read with another replica in one step: by the sum of their checksums, or by the result of an
//! earlier such comparison (`agreements.rs`).
//!
//! Replicas mostly agree, except on samples in flight. The reply then settles all shards at once. Those that it does not
//! settle are compared one by one (`compare.rs`).

use std::collections::BTreeMap;
use std::time::Duration;

use futures::future::join_all;
use saturn_model::{Selection, ShardId};
use saturn_ring::{Epoch, NodeId};
use tokio::time::Instant;
use tracing::Instrument as _;

use crate::context::CoordinatorContext;
use crate::reads::agreements::Agreement;
use crate::reads::progress::preference_order;
use crate::{CompareBasis, CompareReply, CompareRequest, LabelsQuery, LabelsRequest, Peers};

/// Local shards, by the replica that completes their quorum.
pub(super) type Partners = BTreeMap<NodeId, Vec<(ShardId, Epoch)>>;

/// A replica's reply for the shards in which it forms a quorum with this node.
pub(super) struct SummedComparison {
    pub(super) node: NodeId,
    /// The shards that the reply has settled.
    pub(super) decided: Vec<(ShardId, Epoch)>,
    pub(super) reply: CompareReply,
}

/// Compares local shards, and runs `query` on the partners for the samples that may differ. The result omits replicas
/// that fail, or that respond after the hedging delay. Samples that arrived within `age_max` may be missed.
pub(super) async fn compare<P: Peers>(
    core: &CoordinatorContext<P>,
    partners: Partners,
    selection: &Selection,
    query: &LabelsQuery,
    limit: usize,
    age_max: Duration,
) -> Vec<SummedComparison> {
    let (_, members_version) = core.tenant(&selection.tenant);
    let timeout = core.read_latency.hedge_after(core.settings.hedge_delay);

    let calls = partners.into_iter().map(async |(node, shards)| {
        let span = tracing::info_span!("ask", %node, shards = shards.len());
        let read = LabelsRequest {
            selection: selection.clone(),
            query: query.clone(),
            shards,
            members_version,
            limit,
        };
        tokio::time::timeout(timeout, compare_with(core, node, read, age_max).instrument(span)).await.ok()?
    });
    join_all(calls).await.into_iter().flatten().collect()
}

async fn compare_with<P: Peers>(
    core: &CoordinatorContext<P>,
    node: NodeId,
    mut read: LabelsRequest,
    age_max: Duration,
) -> Option<SummedComparison> {
    let mut known = core.agreements.get(&node, &read.shards);
    if !age_max.is_zero() {
        // The rules of a group have the same time, so new sums save the calls of those that follow.
        let recent = known.take().filter(|known| known.at.elapsed() < age_max);
        if let Some(reply) = recent.and_then(|recent| recent.reply_to(&read.selection)) {
            return Some(SummedComparison { node, decided: read.shards, reply });
        }
    }

    let since = known.as_ref().map(|known| known.own_position);
    let own = core.peers.changes(&core.me, std::slice::from_ref(&read.selection.tenant), since).await.ok()?;

    if let Some(basis) = known.and_then(|known| known.basis(&read.selection, own.from.0)) {
        let request = CompareRequest { read, basis };
        let reply = call(core, &node, &request).await?;
        if reply.undecided.is_empty() {
            return Some(SummedComparison { node, decided: request.read.shards, reply });
        }
        read = request.read;
    }

    let at = Instant::now();
    let ids = Vec::from_iter(read.shards.iter().map(|(shard, _)| *shard));
    let basis = CompareBasis::Sums(core.peers.local_summed_hashes(&ids, &read.selection));
    let request = CompareRequest { read, basis };
    let reply = call(core, &node, &request).await?;

    let LabelsRequest { selection, mut shards, .. } = request.read;
    let agreement = Agreement {
        at,
        times: selection.start.0..reply.from_ms,
        own_position: own.now,
        partner_position: reply.position,
    };
    core.agreements.put(&node, &shards, agreement);
    shards.retain(|(shard, _)| !reply.undecided.contains(shard));
    Some(SummedComparison { node, decided: shards, reply })
}

async fn call<P: Peers>(
    core: &CoordinatorContext<P>,
    node: &NodeId,
    request: &CompareRequest,
) -> Option<CompareReply> {
    core.metrics.read_calls.inc();
    let started = Instant::now();
    let reply = core.peers.compare(node, request).await.ok()?;
    core.read_latency.observe(started.elapsed());
    Some(reply)
}

/// Groups shards by the replica that completes their quorum with this node, if one suffices.
pub(super) fn by_partner<P: Peers>(
    core: &CoordinatorContext<P>,
    selection: &Selection,
    shards: impl Iterator<Item = ShardId>,
) -> Partners {
    let roles = core.placement.read_roles(&core.me);
    let times = selection.times();

    let mut groups = Partners::new();
    for (record, shards) in roles.by_readers(shards) {
        let order = preference_order(record, (&core.me, 0), &times, |node| core.reach(node));
        if let [(first, own_slots), (partner, slots), ..] = &order[..]
            && *first == core.me
            && (*own_slots + 1..=own_slots + slots).contains(&record.quorum())
            && record.missing.within(&times).next().is_none()
        {
            groups.entry(partner.clone()).or_default().extend(shards);
        }
    }
    groups.values_mut().for_each(|shards| shards.sort_unstable());
    groups
}
