//! Quorum reads that return no samples: label names and values, series, exemplars and metadata.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt as _;
use futures::future::BoxFuture;
use parking_lot::Mutex;
use saturn_model::{LimitedList, Selection, ShardId};
use saturn_ring::Epoch;
use tokio::sync::mpsc;
use tokio::time::Instant;

use crate::context::CoordinatorContext;
use crate::reads::position::recorder_of;
use crate::reads::progress::{ReplicaCall, rotation_of};
use crate::reads::scatter_gather::{ChargeFn, QuorumRead, REPLIES_WAITING_MAX, Round, finish, gather};
use crate::reads::summed;
use crate::{
    LabelItems, LabelsQuery, LabelsRequest, LabelsResponse, ListBounds, Peers, ReadError, ReadResult,
    ShardReply,
};

/// Approximate size of one item of a label response.
const ITEM_BYTES: usize = 100;

/// Reads the label names or values of the selected series. Returns at least `limit` of them, if that many
/// exist.
pub(crate) async fn label_strings<P: Peers>(
    core: &Arc<CoordinatorContext<P>>,
    selection: &Selection,
    query: (LabelsQuery, ListBounds<'_>),
) -> Result<ReadResult<LimitedList<String>>, ReadError> {
    // A replica sends the strings of all its shards with one shard's reply. They stay valid if that shard is
    // read again.
    let found: Arc<Mutex<Vec<String>>> = Arc::default();
    let keep = Arc::clone(&found);
    let keep = move |response: &mut LabelsResponse| {
        if let LabelItems::Strings(strings) = &mut response.items {
            keep.lock().append(strings);
        }
    };
    let truncated = |responses: Vec<LabelsResponse>| responses.iter().any(|response| response.truncated);
    let ReadResult { value: truncated, completeness } =
        gather_labels(core, selection, query, keep, truncated).await?;
    let mut items = std::mem::take(&mut *found.lock());
    // The strings of each replica are ascending, so this only merges.
    items.sort();
    items.dedup();
    Ok(ReadResult { value: LimitedList { items, truncated }, completeness })
}

/// Reads label data of the selected series, at most `limit` items per shard. `merge` combines the responses.
pub(crate) async fn labels<P: Peers, R: Send + 'static>(
    core: &Arc<CoordinatorContext<P>>,
    selection: &Selection,
    query: (LabelsQuery, ListBounds<'_>),
    merge: fn(Vec<LabelsResponse>) -> R,
) -> Result<ReadResult<R>, ReadError> {
    gather_labels(core, selection, query, |_| {}, merge).await
}

/// Reads label data from a quorum, and passes each response to `keep` as it arrives.
async fn gather_labels<P: Peers, R: Send + 'static>(
    core: &Arc<CoordinatorContext<P>>,
    selection: &Selection,
    (query, ListBounds { limit, budget }): (LabelsQuery, ListBounds<'_>),
    keep: impl Fn(&mut LabelsResponse) + Send + Sync + 'static,
    merge: fn(Vec<LabelsResponse>) -> R,
) -> Result<ReadResult<R>, ReadError> {
    let (tenant, members_version) = core.tenant(&selection.tenant);
    let mut shards = tenant.read_shards.ids();
    let rotation = rotation_of(selection);
    let times = selection.times();
    let started = Instant::now();
    let Settled { shards: own, mut responses } = settle(core, selection, &shards, &query, limit).await;

    let peers = Arc::clone(&core.peers);
    let selection = selection.clone();
    let call = move |ReplicaCall { node, shards }, _, replies: mpsc::Sender<_>| {
        let peers = Arc::clone(&peers);
        let selection = selection.clone();
        let query = query.clone();
        let request = LabelsRequest { selection, query, shards, members_version, limit };
        Box::pin(async move { peers.labels(&node, request, replies, &recorder_of(None)).await })
            as BoxFuture<'static, _>
    };
    let budget = Arc::clone(budget);
    let charge: Box<ChargeFn<LabelsResponse>> = Box::new(move |response| {
        budget.grow(response.footprint())?;
        keep(response);
        Ok(())
    });
    responses.iter_mut().try_for_each(&charge)?;
    let mut query = QuorumRead {
        call: Arc::new(call),
        charge: Some(charge),
        combine: None,
        spawns_calls: false,
        shards: BTreeSet::new(),
        times,
        rotation,
        local: None,
        position: None,
    };
    if !own.is_empty() {
        responses.extend(read_locally(core, &query, own, &mut shards, started).await?);
    }
    let mut missing = Vec::new();
    if !shards.is_empty() {
        query.shards.extend(shards);
        let (more, without_quorum) = Box::pin(gather(core, &query, started)).await?;
        responses.extend(more);
        missing = without_quorum;
    }
    let items = responses.iter().map(|response| response.footprint().bytes / ITEM_BYTES).sum();
    finish(core, started, missing, (items, move || merge(responses))).await
}

/// The shards of a read for which only the local replica remains to be read.
#[derive(Default)]
struct Settled {
    shards: Vec<(ShardId, Epoch)>,
    /// The responses of the other replicas for these shards.
    responses: Vec<LabelsResponse>,
}

/// If this node has all shards of a read, completes their quorums with one call to each partner.
async fn settle<P: Peers>(
    core: &CoordinatorContext<P>,
    selection: &Selection,
    shards: &[ShardId],
    query: &LabelsQuery,
    limit: usize,
) -> Settled {
    let roles = core.placement.read_roles(&core.me);
    let times = selection.times();
    let only_here = |shard: &ShardId| Some((*shard, roles.epoch_if_alone(*shard, &times)?));
    if let Some(shards) = shards.iter().map(only_here).collect() {
        return Settled { shards, responses: Vec::new() };
    }

    // Checksums cover neither exemplars nor metadata.
    let mut settled = Settled::default();
    if !matches!(query, LabelsQuery::Names | LabelsQuery::ValuesOf(_) | LabelsQuery::Series) {
        return settled;
    }

    let partners = summed::by_partner(core, selection, shards.iter().copied());
    if partners.values().map(Vec::len).sum::<usize>() == shards.len() {
        for compared in summed::compare(core, partners, selection, query, limit, Duration::ZERO).await {
            settled.shards.extend(compared.decided);
            settled.responses.extend(compared.reply.found.into_iter().map(|(_, response)| response));
        }
    }
    settled
}

/// Reads local shards without tracking a quorum for each, and removes those that have responded from `unread`.
async fn read_locally<P: Peers>(
    core: &CoordinatorContext<P>,
    query: &QuorumRead<'_, LabelsResponse>,
    shards: Vec<(ShardId, Epoch)>,
    unread: &mut Vec<ShardId>,
    started: Instant,
) -> Result<Vec<LabelsResponse>, ReadError> {
    core.metrics.read_calls.inc();
    let (replies, mut arriving) = mpsc::channel(REPLIES_WAITING_MAX);
    let calling = (query.call)(ReplicaCall { node: core.me.clone(), shards }, Round::First, replies);
    let mut answered = Vec::with_capacity(unread.len());
    let mut responses = Vec::new();
    let collecting = async {
        while let Some(replies) = arriving.recv().await {
            for ShardReply { shard, result } in replies {
                let Ok(mut response) = result else { continue };
                answered.push(shard);
                if !response.is_empty() {
                    query.charge.as_ref().map_or(Ok(()), |charge| charge(&mut response))?;
                    responses.push(response);
                }
            }
        }
        Ok::<_, ReadError>(())
    };

    // After a failure or a timeout, the quorum read finds and reports the cause.
    let reading = async { tokio::try_join!(calling.map(Ok), collecting).map(drop) };
    tokio::time::timeout_at(started + core.settings.read_timeout, reading).await.unwrap_or(Ok(()))?;
    if answered.len() == unread.len() {
        unread.clear();
    } else {
        unread.retain(|shard| !answered.contains(shard));
    }
    Ok(responses)
}
