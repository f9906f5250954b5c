//! The replica's side of the requests that return no samples: listings, exemplars, metadata and digests.

use std::sync::OnceLock;

use saturn_model::{LimitedList, MetricMetadata, Selection, ShardHashes, ShardId, TimestampMs};
use saturn_replication::{
    LabelItems, LabelsQuery, LabelsRequest, LabelsResponse, PeerError, Replies, ReplyBatcher, ShardRejection,
    ShardReply,
};
use saturn_ring::Epoch;
use saturn_storage::{FoundSeries, StorageError, inline};
use tokio::sync::mpsc;

use super::{Replica, ids_of, read_in_parallel, rejection_of, scan_limits};

/// One request, whose shards several threads may share.
#[derive(Default)]
struct Listing {
    /// The shards that could not be read when it began.
    rejected: Vec<(ShardId, ShardRejection)>,
    /// The others.
    admitted: Vec<ShardId>,
    found: OnceLock<Result<FoundSeries, ShardRejection>>,
}

impl Replica {
    /// Answers a request on this thread, unless that would block.
    pub(crate) fn labels_inline(&self, request: &LabelsRequest) -> Option<Replies<LabelsResponse>> {
        match request.query {
            LabelsQuery::Names | LabelsQuery::ValuesOf(_) | LabelsQuery::Series => {
                inline::attempt(|| self.replies(&request.shards, request, &self.begin_listing(request)))
            }
            _ => self.compare_hashes(request),
        }
    }

    /// Answers a request on blocking threads, shard after shard, until the receiver is gone.
    pub(crate) async fn labels(
        &self,
        request: LabelsRequest,
        replies: mpsc::Sender<Replies<LabelsResponse>>,
    ) -> Result<(), PeerError> {
        // Most shards have the same strings, so these are searched once.
        let is_strings = matches!(request.query, LabelsQuery::Names | LabelsQuery::ValuesOf(_));
        let groups =
            request.shards.chunks(if is_strings { usize::MAX } else { 1 }).map(<[_]>::to_vec).collect();
        let replica = self.clone();
        let listing = self.begin_listing(&request);

        read_in_parallel(groups, self.threads(&request.selection), move |queue| {
            let mut batch = ReplyBatcher::default();
            let groups = std::iter::from_fn(|| queue.take());
            for reply in groups.flat_map(|shards: Vec<_>| replica.replies(&shards, &request, &listing)) {
                let bytes = reply.result.as_ref().map_or(0, |response| response.footprint().bytes);
                // The receiver is dropped once the read has enough responses.
                if batch.add(reply, bytes).is_some_and(|full| replies.blocking_send(full).is_err()) {
                    return Ok(());
                }
            }
            batch.finish().map(|rest| replies.blocking_send(rest));
            Ok(())
        })
        .await
    }

    fn begin_listing(&self, request: &LabelsRequest) -> Listing {
        let rejected = self.rejections(&request.shards, request);
        let mut admitted = ids_of(&request.shards);
        admitted.retain(|shard| !rejected.iter().any(|(other, _)| other == shard));
        Listing { rejected, admitted, ..Listing::default() }
    }

    /// Those of these shards that the request may not read now.
    fn rejections(
        &self,
        shards: &[(ShardId, Epoch)],
        request: &LabelsRequest,
    ) -> Vec<(ShardId, ShardRejection)> {
        let LabelsRequest { selection, members_version, .. } = request;
        if self.admits_all(shards, selection, *members_version) {
            return Vec::new();
        }
        let reject = |shard: &(ShardId, Epoch)| {
            Some((shard.0, self.admit(*shard, selection, *members_version).err()?))
        };
        shards.iter().filter_map(reject).collect()
    }

    /// Reads some shards of a listing. Strings are read for all its shards, and are in the first response.
    fn replies(
        &self,
        shards: &[(ShardId, Epoch)],
        request: &LabelsRequest,
        listing: &Listing,
    ) -> Replies<LabelsResponse> {
        let LabelsRequest { selection, query, limit, .. } = request;
        let mut strings = match query {
            LabelsQuery::Names => self.engine.label_names(&listing.admitted, selection, *limit),
            LabelsQuery::ValuesOf(name) => {
                self.engine.label_values(&listing.admitted, selection, name, *limit)
            }
            _ => Ok(LimitedList::empty()),
        }
        .map_err(rejection_of);

        let read = |(shard, _): &(ShardId, Epoch)| {
            let result = match listing.rejected.iter().find(|(rejected, _)| rejected == shard) {
                Some((_, rejection)) => Err(rejection.clone()),
                None => match &strings {
                    Ok(strings) => self.read_labels(*shard, request, listing, strings.truncated),
                    Err(rejection) => Err(rejection.clone()),
                },
            };
            ShardReply { shard: *shard, result }
        };
        let mut replies = Vec::from_iter(shards.iter().map(read));

        // A shard may have left this node meanwhile.
        for (shard, rejection) in self.rejections(shards, request) {
            replies
                .iter_mut()
                .filter(|reply| reply.shard == shard)
                .for_each(|reply| reply.result = Err(rejection.clone()));
        }
        if let Ok(strings) = &mut strings
            && let Some(LabelsResponse { items: LabelItems::Strings(first), .. }) =
                replies.iter_mut().find_map(|reply| reply.result.as_mut().ok())
        {
            *first = std::mem::take(&mut strings.items);
        }
        replies
    }

    /// Reads one shard, but for its strings.
    fn read_labels(
        &self,
        shard: ShardId,
        request: &LabelsRequest,
        listing: &Listing,
        truncated: bool,
    ) -> Result<LabelsResponse, ShardRejection> {
        let engine = &self.engine;
        let selection = &request.selection;
        let limit = request.limit;
        let whole = |items| LabelsResponse { items, truncated: false };
        let metadata = |listed: LimitedList<MetricMetadata>| LabelsResponse {
            items: LabelItems::Metadata(listed.items),
            truncated: listed.truncated,
        };
        let response = match &request.query {
            LabelsQuery::Names | LabelsQuery::ValuesOf(_) => {
                Ok(LabelsResponse { items: LabelItems::Strings(Vec::new()), truncated })
            }
            LabelsQuery::Series => {
                let found = listing
                    .found
                    .get_or_init(|| engine.search(&listing.admitted, selection).map_err(rejection_of));
                let series =
                    engine.series_of((found.as_ref().map_err(Clone::clone)?, shard), selection, limit);
                series.map(|LimitedList { items, truncated }| LabelsResponse {
                    items: LabelItems::Series(items),
                    truncated,
                })
            }
            LabelsQuery::Exemplars => {
                engine.exemplars(shard, selection).map(LabelItems::Exemplars).map(whole)
            }
            LabelsQuery::Digests(hashes) | LabelsQuery::CompareHashes(hashes) => {
                self.digests(shard, request, hashes.get(&shard)).map(whole)
            }
            LabelsQuery::Metadata => Ok(metadata(engine.metadata(shard, &selection.tenant, None, limit))),
            LabelsQuery::MetadataOf(metric) => {
                Ok(metadata(engine.metadata(shard, &selection.tenant, Some(metric), limit)))
            }
        };
        response.map_err(rejection_of)
    }

    /// The digests of the samples that a comparison with the hashes `theirs` does not confirm.
    fn digests(
        &self,
        shard: ShardId,
        request: &LabelsRequest,
        theirs: Option<&ShardHashes>,
    ) -> Result<LabelItems, StorageError> {
        let selection = &request.selection;
        let from_ms = self.same_before(shard, selection, theirs);
        let mut series = Vec::new();
        if from_ms <= selection.end.0 {
            let rest = Selection { start: selection.start.max(TimestampMs(from_ms)), ..selection.clone() };
            series = self.engine.digests(shard, &rest, scan_limits(request.limit))?;
        }
        Ok(LabelItems::Digests { from_ms, series })
    }

    /// Answers a request from the checksums in memory, if that needs no samples. Does not block.
    fn compare_hashes(&self, request: &LabelsRequest) -> Option<Replies<LabelsResponse>> {
        let (hashes, needs_digests) = match &request.query {
            LabelsQuery::CompareHashes(hashes) => (hashes, false),
            LabelsQuery::Digests(hashes) if !hashes.is_empty() => (hashes, true),
            _ => return None,
        };
        let compare = |(shard, epoch): &(ShardId, Epoch)| {
            let admitted = self.admit((*shard, *epoch), &request.selection, request.members_version);
            let from_ms = self.same_before(*shard, &request.selection, hashes.get(shard));
            let items = LabelItems::Digests { from_ms, series: Vec::new() };
            let admitted =
                admitted.and_then(|()| self.check_read(*shard, *epoch, &request.selection.times()));
            let result = admitted.map(|()| LabelsResponse { items, truncated: false });
            (!needs_digests || from_ms > request.selection.end.0)
                .then_some(ShardReply { shard: *shard, result })
        };
        request.shards.iter().map(compare).collect()
    }

    /// Returns the timestamp before which the selected samples of a shard match those of another replica with
    /// the hashes `theirs`.
    fn same_before(&self, shard: ShardId, selection: &Selection, theirs: Option<&ShardHashes>) -> i64 {
        let range = (selection.start, selection.end);
        let same = theirs.and_then(|theirs| self.engine.same_before(shard, range, theirs));
        same.map_or(i64::MIN, |same| same.0)
    }
}
