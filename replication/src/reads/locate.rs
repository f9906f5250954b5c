//! Finds the shards that have samples of each selected series. A series has several after its tenant's shards changed.

use std::sync::Arc;

use futures::future::BoxFuture;
use saturn_model::{Fingerprint, Footprint, Selection, ShardId};
use tokio::sync::mpsc;
use tokio::time::Instant;

use crate::context::CoordinatorContext;
use crate::reads::compare::forward;
use crate::reads::position::{ReadPosition, recorder_of};
use crate::reads::progress::{ReplicaCall, rotation_of};
use crate::reads::scatter_gather::{QuorumRead, REPLIES_WAITING_MAX, finish, gather};
use crate::{
    LabelItems, LabelsQuery, LabelsRequest, LabelsResponse, ListBounds, Peers, ReadError, ReadResult,
    ShardRejection,
};

/// Pairs of a series and a shard that may have samples of it, sorted and distinct.
pub type SeriesLocations = Vec<(Fingerprint, ShardId)>;

/// Implements [`crate::Coordinator::locate`].
pub(crate) async fn locate<P: Peers>(
    core: &Arc<CoordinatorContext<P>>,
    selection: &Selection,
    shards: &[ShardId],
    ListBounds { limit, budget }: ListBounds<'_>,
    position: Option<&ReadPosition>,
) -> Result<ReadResult<SeriesLocations>, ReadError> {
    let (_, members_version) = core.tenant(&selection.tenant);
    let request = LabelsRequest {
        selection: selection.clone(),
        query: LabelsQuery::Series,
        shards: Vec::new(),
        members_version,
        limit,
    };
    let peers = Arc::clone(&core.peers);
    let positions = recorder_of(position);

    let call = move |ReplicaCall { node, shards }, _, replies: mpsc::Sender<_>| {
        let request = LabelsRequest { shards, ..request.clone() };
        let peers = Arc::clone(&peers);
        let positions = positions.clone();
        Box::pin(async move {
            let tenant = request.selection.tenant.clone();
            let convert = |shard, response: LabelsResponse| match response.items {
                LabelItems::Series(series) if !response.truncated => Ok(series
                    .iter()
                    .map(|labels| (Fingerprint::of(&tenant, labels.as_encoded()), shard))
                    .collect()),
                _ => Err(ShardRejection::TooManySeries(format!(
                    "the selection matches over {limit} series (tenant setting query_series_max) \
                     (err-saturn-query-series-limit)"
                ))),
            };
            let (sender, responses) = mpsc::channel(REPLIES_WAITING_MAX);
            tokio::join!(
                peers.labels(&node, request, sender, &positions),
                forward(responses, &replies, convert)
            )
            .0
        }) as BoxFuture<'static, _>
    };
    let budget = Arc::clone(budget);
    let charge = move |found: &mut SeriesLocations| {
        budget.grow(Footprint { samples: 0, bytes: 2 * size_of_val(&found[..]) })
    };

    let started = Instant::now();
    let read = QuorumRead {
        call: Arc::new(call),
        charge: Some(Box::new(charge)),
        combine: None,
        spawns_calls: true,
        shards: shards.iter().copied().collect(),
        times: selection.times(),
        rotation: rotation_of(selection),
        local: None,
        position,
    };
    let (responses, missing) = gather(core, &read, started).await?;

    let items = responses.iter().map(Vec::len).sum();
    let merge = move || {
        let mut all = responses.concat();
        all.sort_unstable();
        all.dedup();
        all
    };
    finish(core, started, missing, (items, merge)).await
}
