//! Quorum reads that return no samples: label names and values, series, exemplars and metadata.

use std::sync::Arc;

use futures::FutureExt as _;
use futures::future::BoxFuture;
use parking_lot::Mutex;
use saturn_model::{LimitedList, Selection, ShardId};
use tokio::sync::mpsc;
use tokio::time::Instant;

use crate::context::CoordinatorContext;
use crate::reads::position::recorder_of;
use crate::reads::progress::{ReplicaCall, rotation_of};
use crate::reads::scatter_gather::{ChargeFn, QuorumRead, REPLIES_WAITING_MAX, Round, finish, gather};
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
    let (shards, rotation) = (tenant.read_shards.ids().into_iter().collect(), rotation_of(selection));
    let times = selection.times();
    let (peers, selection) = (Arc::clone(&core.peers), selection.clone());
    let call = move |ReplicaCall { node, shards }, _, replies: mpsc::Sender<_>| {
        let peers = Arc::clone(&peers);
        let (selection, query) = (selection.clone(), query.clone());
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
    let mut query = QuorumRead {
        call: Arc::new(call),
        charge: Some(charge),
        combine: None,
        spawns_calls: false,
        shards,
        times,
        rotation,
        local: None,
        position: None,
    };
    let started = Instant::now();
    let mut responses = read_alone(core, &mut query, started).await?;
    let mut missing = Vec::new();
    if !query.shards.is_empty() {
        let (more, without_quorum) = Box::pin(gather(core, &query, started)).await?;
        responses.extend(more);
        missing = without_quorum;
    }
    let items = responses.iter().map(|response| response.footprint().bytes / ITEM_BYTES).sum();
    finish(core, started, missing, (items, move || merge(responses))).await
}

/// If no shard has another replica, reads them without tracking a quorum for each, and removes those that have responded
/// from the query.
async fn read_alone<P: Peers>(
    core: &CoordinatorContext<P>,
    query: &mut QuorumRead<'_, LabelsResponse>,
    started: Instant,
) -> Result<Vec<LabelsResponse>, ReadError> {
    let placement = core.placement.load();
    let only_here = |shard: &ShardId| {
        let record = placement.record(*shard)?;
        record.is_only_reader(&core.me, &query.times).then_some((*shard, record.epoch))
    };
    let Some(shards) = query.shards.iter().map(only_here).collect() else { return Ok(Vec::new()) };

    core.metrics.read_calls.inc();
    let (replies, mut arriving) = mpsc::channel(REPLIES_WAITING_MAX);
    let calling = (query.call)(ReplicaCall { node: core.me.clone(), shards }, Round::First, replies);
    let count = query.shards.len();
    let (mut answered, mut responses) = (Vec::with_capacity(count), Vec::with_capacity(count));
    let collecting = async {
        while let Some(replies) = arriving.recv().await {
            for ShardReply { shard, result } in replies {
                let Ok(mut response) = result else { continue };
                query.charge.as_ref().map_or(Ok(()), |charge| charge(&mut response))?;
                answered.push(shard);
                responses.push(response);
            }
        }
        Ok::<_, ReadError>(())
    };

    // After a failure or a timeout, the quorum read finds and reports the cause.
    let reading = async { tokio::try_join!(calling.map(Ok), collecting).map(drop) };
    tokio::time::timeout_at(started + core.settings.read_timeout, reading).await.unwrap_or(Ok(()))?;
    if answered.len() == count {
        query.shards.clear();
    } else {
        query.shards.retain(|shard| !answered.contains(shard));
    }
    Ok(responses)
}
