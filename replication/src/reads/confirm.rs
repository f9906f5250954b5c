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
use saturn_model::{Known, Selection, ShardId, TimestampMs};
use saturn_ring::Epoch;
use tokio::sync::mpsc;
use tokio::time::Instant;

use crate::core::Core;
use crate::reads::confirmations::Confirmed;
use crate::reads::progress::Ask;
use crate::reads::read::{Question, gather};
use crate::{
    LabelItems, LabelsAnswer, LabelsQuestion, LabelsRequest, PeerError, Peers, ReadError, Replies, ShardReply,
};

/// Most rules look back less than this.
const LOOKS_BACK_MS: i64 = 600_000;

/// One replica's verdict on whether it matches the local replica for a shard.
struct Same {
    shard: ShardId,
    epoch: Epoch,
    is_same: bool,
}

/// Returns the shards that need no comparison for a read that may miss samples from the last `age_max`. With
/// `None`, all shards must be compared.
pub(crate) async fn confirmed<P: Peers>(
    core: &Arc<Core<P>>,
    selection: &Selection,
    age_max: Duration,
) -> Result<Option<Arc<Confirmed>>, ReadError> {
    if age_max.is_zero() {
        return Ok(None);
    }
    if let Some(confirmed) = core.confirmations.get(selection, age_max) {
        return Ok(Some(confirmed));
    }
    let shards: BTreeSet<ShardId> = core.tenant(&selection.tenant).0.read.ids().into_iter().collect();
    let earliest = TimestampMs(selection.start.0.min(selection.end.0.saturating_sub(LOOKS_BACK_MS)));
    // Soon after its start, a node has hashes only for shorter time ranges.
    let known = [earliest, selection.start].into_iter().find_map(|start| {
        let selection = Selection { start, matchers: Vec::new(), ..selection.clone() };
        let known = known(core, &selection, &shards);
        (!known.is_empty()).then_some((selection, known))
    });
    let Some((selection, known)) = known else { return Ok(None) };
    let at = Instant::now();
    let (range, tenant) = ((selection.start, selection.end), selection.tenant.clone());
    let shards = known.keys().copied().collect();
    let (_, members) = core.tenant(&tenant);
    let peers = Arc::clone(&core.peers);
    let call = move |Ask { node, shards }: Ask, _, replies: mpsc::Sender<Replies<Same>>| {
        let epochs: HashMap<ShardId, Epoch> = shards.iter().copied().collect();
        let own = shards.iter().filter_map(|(shard, _)| Some((*shard, known.get(shard)?.clone())));
        let question = LabelsQuestion::Same(own.collect());
        let selection = selection.clone();
        let request = LabelsRequest { selection, question, shards, members, limit: 0 };
        let peers = Arc::clone(&peers);
        Box::pin(async move {
            let (to, mut answers) = mpsc::channel::<Replies<LabelsAnswer>>(1);
            let passing_on = async {
                while let Some(arrived) = answers.recv().await {
                    let same = arrived.into_iter().map(|ShardReply { shard, result }| {
                        let result = result.map(|answer| {
                            let is_same =
                                matches!(answer.items, LabelItems::Digests { from_ms, .. } if from_ms > range.1.0);
                            Same { shard, epoch: epochs[&shard], is_same }
                        });
                        ShardReply { shard, result }
                    });
                    // The receiver is dropped once the read has enough responses.
                    let _ = replies.send(same.collect()).await;
                }
            };
            tokio::join!(peers.labels(&node, request, to), passing_on).0
        }) as BoxFuture<'static, Result<(), PeerError>>
    };
    let question = Question {
        call: Arc::new(call),
        charge: None,
        combine: None,
        shards,
        own: Some(|shard, epoch| Same { shard, epoch, is_same: true }),
        moment: None,
    };
    let (answers, missing) = gather(core, &question, at).await?;
    let mut shards: BTreeMap<ShardId, Epoch> = BTreeMap::new();
    let mut others: BTreeSet<ShardId> = missing.into_iter().map(|missing| missing.shard).collect();
    for Same { shard, epoch, is_same } in answers {
        shards.insert(shard, epoch);
        if !is_same {
            others.insert(shard);
        }
    }
    shards.retain(|shard, _| !others.contains(shard));
    let confirmed = Arc::new(Confirmed { at, range, shards });
    core.confirmations.put(tenant, Arc::clone(&confirmed));
    Ok(Some(confirmed))
}

/// Returns the local hashes of the selected time range, for those of `shards` for which this node serves
/// reads.
pub(super) fn known<P: Peers>(
    core: &Core<P>,
    selection: &Selection,
    shards: &BTreeSet<ShardId>,
) -> BTreeMap<ShardId, Known> {
    let placement = core.placement.load();
    let is_own = |shard: &ShardId| {
        placement.record(*shard).is_some_and(|record| record.readers().any(|node| *node == core.me))
    };
    let own = shards.iter().copied().filter(is_own);
    own.map(|shard| (shard, core.peers.known(shard, selection)))
        .filter(|(_, known)| !known.is_nothing())
        .collect()
}
