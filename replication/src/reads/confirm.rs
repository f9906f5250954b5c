//! Replica confirmation for reads that tolerate slightly stale data: one comparison of replicas serves many
//! reads.
//!
//! The rules on a node query the same time range again and again. Another replica confirms once that it has
//! the same samples in that range. All rules that are evaluated within a second then read only the local
//! replica.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use saturn_model::{Selection, ShardHashes, ShardId, TimestampMs};
use saturn_ring::Epoch;
use tokio::sync::mpsc;
use tokio::time::Instant;

use crate::context::CoordinatorContext;
use crate::reads::confirmation_cache::Confirmation;
use crate::reads::progress::ReplicaCall;
use crate::reads::scatter_gather::{QuorumRead, gather};
use crate::{
    LabelItems, LabelsQuery, LabelsRequest, LabelsResponse, PeerError, Peers, PositionRecorder, ReadError,
    Replies, ShardReply,
};

/// Most rules look back less than this.
const LOOKBACK_MS: i64 = 600_000;

/// One replica's verdict on whether it matches the local replica for a shard.
struct ShardMatch {
    shard: ShardId,
    epoch: Epoch,
    is_same: bool,
}

/// Returns the shards that need no comparison for a read that may miss samples from the last `age_max`. With
/// `None`, all shards must be compared.
pub(crate) async fn confirm_shards<P: Peers>(
    core: &Arc<CoordinatorContext<P>>,
    selection: &Selection,
    age_max: Duration,
) -> Result<Option<Arc<Confirmation>>, ReadError> {
    if age_max.is_zero() {
        return Ok(None);
    }
    if let Some(confirmed) = core.confirmations.get(selection, age_max) {
        return Ok(Some(confirmed));
    }
    let shards: BTreeSet<ShardId> = core.tenant(&selection.tenant).0.read_shards.ids().into_iter().collect();
    let earliest = TimestampMs(selection.start.0.min(selection.end.0.saturating_sub(LOOKBACK_MS)));
    // After a deletion, a node may have hashes only for shorter time ranges.
    let hashes = [earliest, selection.start].into_iter().find_map(|start| {
        let selection = Selection { start, matchers: Vec::new(), ..selection.clone() };
        let hashes = local_hashes(core, &selection, &shards);
        (!hashes.is_empty()).then_some((selection, hashes))
    });
    let Some((selection, hashes)) = hashes else { return Ok(None) };
    let at = Instant::now();
    let (range, tenant) = ((selection.start, selection.end), selection.tenant.clone());
    let times = selection.times();
    let shards = hashes.keys().copied().collect();
    let (_, members_version) = core.tenant(&tenant);
    let peers = Arc::clone(&core.peers);
    let call = move |ReplicaCall { node, shards }: ReplicaCall,
                     _,
                     replies: mpsc::Sender<Replies<ShardMatch>>| {
        let epochs: HashMap<ShardId, Epoch> = shards.iter().copied().collect();
        let own = shards.iter().filter_map(|(shard, _)| Some((*shard, hashes.get(shard)?.clone())));
        let query = LabelsQuery::CompareHashes(own.collect());
        let selection = selection.clone();
        let request = LabelsRequest { selection, query, shards, members_version, limit: 0 };
        let (peers, positions) = (Arc::clone(&peers), PositionRecorder::default());
        Box::pin(async move {
            let (to, mut responses) = mpsc::channel::<Replies<LabelsResponse>>(1);
            let forwarding = async {
                while let Some(arrived) = responses.recv().await {
                    let same = arrived.into_iter().map(|ShardReply { shard, result }| {
                        let result = result.map(|response| {
                            let is_same =
                                matches!(response.items, LabelItems::Digests { from_ms, .. } if from_ms > range.1.0);
                            ShardMatch { shard, epoch: epochs[&shard], is_same }
                        });
                        ShardReply { shard, result }
                    });
                    // The receiver is dropped once the read has enough responses.
                    let _ = replies.send(same.collect()).await;
                }
            };
            tokio::join!(peers.labels(&node, request, to, &positions), forwarding).0
        }) as BoxFuture<'static, Result<(), PeerError>>
    };
    let query = QuorumRead {
        call: Arc::new(call),
        charge: None,
        spawns_calls: false,
        combine: None,
        shards,
        times,
        // This node has all these shards, so the rotation has no effect.
        rotation: 0,
        local: Some(|shard, epoch| ShardMatch { shard, epoch, is_same: true }),
        position: None,
    };
    let (responses, missing) = gather(core, &query, at).await?;
    let mut shards: BTreeMap<ShardId, Epoch> = BTreeMap::new();
    let mut unconfirmed: BTreeSet<ShardId> = missing.into_iter().map(|missing| missing.shard).collect();
    for ShardMatch { shard, epoch, is_same } in responses {
        shards.insert(shard, epoch);
        if !is_same {
            unconfirmed.insert(shard);
        }
    }
    shards.retain(|shard, _| !unconfirmed.contains(shard));
    let confirmed = Arc::new(Confirmation { at, range, shards });
    core.confirmations.put(tenant, Arc::clone(&confirmed));
    Ok(Some(confirmed))
}

/// Returns the local hashes of the selected time range, for those of `shards` for which this node serves
/// reads of all that time and needs another replica.
pub(super) fn local_hashes<P: Peers>(
    core: &CoordinatorContext<P>,
    selection: &Selection,
    shards: &BTreeSet<ShardId>,
) -> BTreeMap<ShardId, ShardHashes> {
    let placement = core.placement.load();
    let is_own = |shard: &ShardId| {
        let replicated = placement.record(*shard).filter(|record| record.quorum() > 1);
        replicated.is_some_and(|record| record.is_intact_reader(&core.me, &selection.times()))
    };
    let own = shards.iter().copied().filter(is_own);
    own.map(|shard| (shard, core.peers.local_hashes(shard, selection)))
        .filter(|(_, hashes)| !hashes.is_empty())
        .collect()
}
