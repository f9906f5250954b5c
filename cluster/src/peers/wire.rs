//! Converts the replication layer's requests and responses to and from the messages of the internal gRPC
//! service.
//!
//! Responses of other nodes are validated here. A response that does not match its request is an error of
//! that peer, and the quorum continues without it.

use std::collections::HashMap;
use std::sync::Arc;

use bytes::Bytes;
use prost::Message as _;
use saturn_model::{
    CardinalityFilter, Fingerprint, Footprint, Labels, LostSamples, SeriesColumns, SeriesExemplars,
    ShardHashes, ShardId, TimestampMs, WireError,
};
use saturn_proto::{convert, peer};
use saturn_replication::{
    AppendRequest, BatchReply, CardinalityReply, CardinalityRequest, FencedBatch, LabelItems, LabelsQuery,
    LabelsRequest, LabelsResponse, OverLimit, PeerError, ReplicaPosition, Replies, SelectRequest,
    ShardRejection, ShardReply, Unstored,
};
use saturn_ring::{Deletion, Epoch, LossCause, MissingRange, MoveStep, NodeId, ShardRecord, SlotMove};
use saturn_storage::EXPORT_BYTES_MAX;
use tonic::{Code, Status};
use uuid::Uuid;

/// Largest message between nodes, both ways.
pub(crate) const MESSAGE_BYTES_MAX: usize = 64 << 20;
/// Largest message of a stream: a frame with its envelope, or the list of a shard's windows.
pub(crate) const FRAME_BYTES_MAX: usize = 2 * EXPORT_BYTES_MAX;

/// A fingerprint and a digest.
const DIGEST_BYTES: usize = 24;

/// A call that failed, in the replication layer's terms.
pub(crate) fn peer_error(status: &Status) -> PeerError {
    let text = format!("{:?}: {}", status.code(), status.message());
    match status.code() {
        Code::DeadlineExceeded | Code::Cancelled => PeerError::Timeout,
        Code::ResourceExhausted => PeerError::Overloaded(text),
        Code::Unavailable => PeerError::Unreachable(text),
        _ => PeerError::Failed(text),
    }
}

pub(crate) fn invalid_response(error: &WireError) -> PeerError {
    PeerError::Failed(format!("invalid response from peer: {error}"))
}

fn mismatch(what: &str) -> PeerError {
    PeerError::Failed(format!("the peer's response does not match the request: {what}"))
}

pub(crate) fn append_reply_message(
    replies: Vec<BatchReply>,
    durable: Option<peer::DurablePosition>,
    held_up: bool,
) -> peer::AppendReply {
    let rejected = |rejection| peer::BatchReply {
        refusal: Some(rejection_message(rejection)),
        ..peer::BatchReply::default()
    };
    let message = |reply| match reply {
        BatchReply::Stored(Unstored { unknown, over_limits, lost }) => {
            let mut messages = over_limits.into_iter().map(|OverLimit { series, limit, reason }| {
                peer::BatchReply { unknown: series, limit, ..rejected(ShardRejection::TooManySeries(reason)) }
            });
            let first =
                messages.next().unwrap_or(peer::BatchReply { unknown, ..peer::BatchReply::default() });
            let lost = lost.into_iter().map(|LostSamples { series, samples, timestamp_ms }| {
                peer::LostSamples { series, samples, timestamp_ms }
            });
            peer::BatchReply { other_tenants: messages.collect(), lost: lost.collect(), ..first }
        }
        BatchReply::Stale(record) => rejected(ShardRejection::Stale(record)),
        BatchReply::Behind => rejected(ShardRejection::Behind),
        BatchReply::NotOwner => rejected(ShardRejection::NotOwner),
        BatchReply::Failed(text) => rejected(ShardRejection::Failed(text)),
    };
    let batches = replies.into_iter().map(message).collect();
    peer::AppendReply { batches, durable, held_up, accepts_compressed: true }
}

pub(crate) fn append_reply(
    request: &AppendRequest,
    message: peer::AppendReply,
) -> Result<Vec<BatchReply>, PeerError> {
    if message.batches.len() != request.batches.len() {
        return Err(mismatch("wrong number of batches"));
    }
    let reply = |(reply, fenced): (peer::BatchReply, &FencedBatch)| {
        let count = u32::try_from(fenced.batch.series_count()).unwrap_or(u32::MAX);
        let of_others = reply.other_tenants.iter().flat_map(|other| &other.unknown);
        let with_losses = reply.lost.iter().map(|lost| &lost.series);
        if of_others.chain(&reply.unknown).chain(with_losses).any(|index| *index >= count) {
            return Err(mismatch("series that were not sent"));
        }
        let lost = reply
            .lost
            .into_iter()
            .map(|peer::LostSamples { series, samples, timestamp_ms }| LostSamples {
                series,
                samples,
                timestamp_ms,
            })
            .collect();
        Ok(match reply.refusal.map(rejection_from).transpose()? {
            None => BatchReply::Stored(Unstored { unknown: reply.unknown, over_limits: Vec::new(), lost }),
            Some(ShardRejection::TooManySeries(reason)) => {
                let series = if reply.unknown.is_empty() { (0..count).collect() } else { reply.unknown };
                let mut over_limits = vec![OverLimit { series, limit: reply.limit, reason }];
                for other in reply.other_tenants {
                    let reason = other.refusal.unwrap_or_default().text;
                    over_limits.push(OverLimit { series: other.unknown, limit: other.limit, reason });
                }
                BatchReply::Stored(Unstored { unknown: Vec::new(), over_limits, lost })
            }
            Some(rejection) => rejection.into(),
        })
    };
    message.batches.into_iter().zip(&request.batches).map(reply).collect()
}

pub(crate) fn rejection_message(rejection: ShardRejection) -> peer::Refusal {
    use peer::refusal::Kind;
    let (kind, record, text) = match rejection {
        ShardRejection::Stale(record) => (Kind::StaleEpoch, Some(record), String::new()),
        ShardRejection::Behind => (Kind::Behind, None, String::new()),
        ShardRejection::NotOwner => (Kind::NotOwner, None, String::new()),
        ShardRejection::Failed(text) => (Kind::Failed, None, text),
        ShardRejection::TooManySeries(text) => (Kind::TooManySeries, None, text),
    };
    peer::Refusal { kind: kind.into(), record: record.map(|record| record_message(&record)), text }
}

pub(crate) fn record_message(record: &ShardRecord) -> peer::ShardRecord {
    let moving = record.moving.as_ref().map(|moving| peer::SlotMove {
        slot: u32::from(moving.slot),
        to: moving.to.to_string(),
        activated: moving.step == MoveStep::Activated,
    });
    let slots = record.slots.iter().map(NodeId::to_string).collect();
    let deletion = |deletion: &Deletion| peer::Deletion {
        id: Bytes::copy_from_slice(deletion.id.as_bytes()),
        epoch: deletion.epoch.0,
        selections: deletion.selections.iter().map(convert::selection_to_message).collect(),
    };
    let deletions = record.deletions.iter().map(deletion).collect();
    peer::ShardRecord {
        epoch: record.epoch.0,
        slots,
        moving,
        deletions,
        settled: record.settled.0,
        members_version_min: record.members_version_min,
        missing: record.missing.iter().map(missing_message).collect(),
    }
}

pub(crate) fn missing_message(missing: &MissingRange) -> peer::MissingRange {
    peer::MissingRange {
        node: missing.node.to_string(),
        start_ms: missing.range.start,
        end_ms: missing.range.end,
        cause: missing.cause.name().to_owned(),
        since: missing.since.0,
    }
}

pub(crate) fn missing_from(message: &peer::MissingRange) -> Result<MissingRange, PeerError> {
    Ok(MissingRange {
        node: NodeId::new(&message.node).map_err(|e| mismatch(&e.to_string()))?,
        range: message.start_ms..message.end_ms,
        cause: LossCause::from_name(&message.cause).ok_or_else(|| mismatch("an unknown cause of a loss"))?,
        since: Epoch(message.since),
    })
}

pub(crate) fn record_from(message: peer::ShardRecord) -> Result<ShardRecord, PeerError> {
    let node = |id: &String| NodeId::new(id).map_err(|e| mismatch(&e.to_string()));
    let slots = message.slots.iter().map(node).collect::<Result<_, _>>()?;
    let moving = message.moving.map(|moving| {
        let slot = u8::try_from(moving.slot).map_err(|_| mismatch("a slot beyond 255"))?;
        let step = if moving.activated { MoveStep::Activated } else { MoveStep::Begun };
        Ok(SlotMove { slot, to: node(&moving.to)?, step })
    });
    let (epoch, settled) = (Epoch(message.epoch), Epoch(message.settled));
    let deletions = message.deletions.iter().map(deletion_from).collect::<Result<_, _>>()?;
    Ok(ShardRecord {
        epoch,
        slots,
        moving: moving.transpose()?,
        deletions,
        settled,
        members_version_min: message.members_version_min,
        missing: message.missing.iter().map(missing_from).collect::<Result<_, _>>()?,
    })
}

fn deletion_from(message: &peer::Deletion) -> Result<Deletion, PeerError> {
    let id = Uuid::from_slice(&message.id).map_err(|_| mismatch("a deletion's id is not 16 bytes"))?;
    let selections = message.selections.iter().map(convert::selection_from_message);
    let selections = selections.collect::<Result<_, _>>().map_err(|e| mismatch(&e.to_string()))?;
    Ok(Deletion { id, epoch: Epoch(message.epoch), selections })
}

pub(crate) fn rejection_from(rejection: peer::Refusal) -> Result<ShardRejection, PeerError> {
    use peer::refusal::Kind;
    Ok(match rejection.kind() {
        Kind::StaleEpoch => {
            let record = rejection.record.ok_or_else(|| mismatch("stale epoch without a record"))?;
            ShardRejection::Stale(record_from(record)?)
        }
        Kind::Behind => ShardRejection::Behind,
        Kind::NotOwner => ShardRejection::NotOwner,
        Kind::TooManySeries => ShardRejection::TooManySeries(rejection.text),
        Kind::Failed | Kind::Unspecified => ShardRejection::Failed(rejection.text),
    })
}

fn shards_message(shards: &[(ShardId, Epoch)]) -> Vec<peer::ShardEpoch> {
    let message =
        |(shard, epoch): &(ShardId, Epoch)| peer::ShardEpoch { shard: u32::from(shard.0), epoch: epoch.0 };
    shards.iter().map(message).collect()
}

fn shards_from(message: &[peer::ShardEpoch]) -> Result<Vec<(ShardId, Epoch)>, WireError> {
    message.iter().map(|s| Ok((convert::shard_from_number(s.shard)?, Epoch(s.epoch)))).collect()
}

pub(crate) fn selection_from(
    message: Option<&peer::Selection>,
) -> Result<saturn_model::Selection, WireError> {
    let message = message.ok_or_else(|| WireError::Invalid("a request without a selection".into()))?;
    convert::selection_from_message(message)
}

pub(crate) fn select_request(cluster: Bytes, request: &SelectRequest) -> peer::SelectRequest {
    peer::SelectRequest {
        cluster,
        selection: Some(convert::selection_to_message(&request.selection)),
        shards: shards_message(&request.shards),
        series_max: request.series_max as u64,
        members: request.members_version,
        only: request.only.iter().flat_map(|only| only.iter().flat_map(|series| series.to_bytes())).collect(),
    }
}

pub(crate) fn select_request_from(message: &peer::SelectRequest) -> Result<SelectRequest, WireError> {
    Ok(SelectRequest {
        selection: selection_from(message.selection.as_ref())?,
        shards: shards_from(&message.shards)?,
        members_version: message.members,
        series_max: usize::try_from(message.series_max).unwrap_or(usize::MAX),
        only: (!message.only.is_empty()).then(|| {
            let (only, _) = message.only.as_chunks::<16>();
            Arc::new(only.iter().map(|series| Fingerprint::from_bytes(*series)).collect())
        }),
    })
}

/// Splits one shard's response into frames of about `frame_bytes`.
pub(crate) struct FrameWriter {
    frame: peer::SelectFrame,
    bytes: usize,
    frame_bytes: usize,
}

impl FrameWriter {
    pub(crate) fn new(shard: ShardId, frame_bytes: usize) -> Self {
        Self { frame: empty_frame(u32::from(shard.0)), bytes: 0, frame_bytes }
    }

    /// Adds a series. Returns a frame if it is now full.
    pub(crate) fn push(&mut self, series: &SeriesColumns) -> Option<peer::SelectFrame> {
        let message = convert::series_to_message(series);
        self.bytes += message.labels.len() + message.timestamps.len() + message.values.len();
        self.bytes += message.histogram_timestamps.len() + message.histograms.len();
        self.frame.series.push(message);
        if self.bytes < self.frame_bytes {
            return None;
        }
        self.bytes = 0;
        let next = empty_frame(self.frame.shard);
        Some(std::mem::replace(&mut self.frame, next))
    }

    /// Returns the last frame. After a rejection, the receiver discards the series that were sent.
    pub(crate) fn finish(self, read: Result<(), ShardRejection>) -> peer::SelectFrame {
        match read {
            Ok(()) => peer::SelectFrame { done: true, ..self.frame },
            Err(rejection) => peer::SelectFrame {
                refusal: Some(rejection_message(rejection)),
                done: true,
                ..empty_frame(self.frame.shard)
            },
        }
    }
}

fn empty_frame(shard: u32) -> peer::SelectFrame {
    peer::SelectFrame { shard, series: Vec::new(), done: false, refusal: None }
}

/// Assembles the frames of a response. A shard counts once its last frame has arrived.
pub(crate) struct SelectCollector {
    series_max: usize,
    /// The shards whose last frame has not come.
    open: HashMap<ShardId, PartialShard>,
}

/// The data received so far for one shard.
#[derive(Default)]
struct PartialShard {
    series: Vec<SeriesColumns>,
    /// The size of all its series.
    footprint: Footprint,
}

impl SelectCollector {
    pub(crate) fn new(request: &SelectRequest) -> Self {
        let open = request.shards.iter().map(|(shard, _)| (*shard, PartialShard::default()));
        Self { series_max: request.series_max, open: open.collect() }
    }

    /// Adds a frame, and calls `charge` with the current size of its shard. Returns the shard's reply if this
    /// was the last frame.
    pub(crate) fn add(
        &mut self,
        frame: peer::SelectFrame,
        charge: impl FnOnce(ShardId, Footprint) -> Result<(), PeerError>,
    ) -> Result<Option<ShardReply<Vec<SeriesColumns>>>, PeerError> {
        let shard = convert::shard_from_number(frame.shard).map_err(|e| invalid_response(&e))?;
        let unexpected = || mismatch("a shard that was not requested, or that was already complete");
        let partial = self.open.get_mut(&shard).ok_or_else(unexpected)?;
        for message in &frame.series {
            let series = convert::series_from_message(message).map_err(|e| invalid_response(&e))?;
            partial.footprint += series.footprint();
            partial.series.push(series);
        }
        if partial.series.len() > self.series_max {
            return Err(mismatch("more series than requested"));
        }
        charge(shard, partial.footprint)?;
        if !frame.done {
            return Ok(None);
        }
        let whole = self.open.remove(&shard).ok_or_else(unexpected)?;
        let result = match frame.refusal {
            Some(rejection) => Err(rejection_from(rejection)?),
            None => Ok(whole.series),
        };
        Ok(Some(ShardReply { shard, result }))
    }

    /// Checks that the stream has completed all shards.
    pub(crate) fn finish(self) -> Result<(), PeerError> {
        if !self.open.is_empty() {
            return Err(mismatch("the stream ended before its last frame"));
        }
        Ok(())
    }
}

pub(crate) fn position(position: ReplicaPosition) -> peer::Position {
    let ReplicaPosition { process, at_us, epochs } = position;
    peer::Position { process, at_us, epochs }
}

pub(crate) fn position_from(position: peer::Position) -> ReplicaPosition {
    let peer::Position { process, at_us, epochs } = position;
    ReplicaPosition { process, at_us, epochs }
}

/// The header in which a read's response has the replica's position.
const POSITION_HEADER: &str = "saturn-position-bin";

/// Returns a response that also reports the position which the replica had before it began to read.
pub(crate) fn response_at<T>(before: ReplicaPosition, body: T) -> tonic::Response<T> {
    let mut response = tonic::Response::new(body);
    let value = tonic::metadata::MetadataValue::from_bytes(&prost::Message::encode_to_vec(&position(before)));
    response.metadata_mut().insert_bin(POSITION_HEADER, value);
    response
}

/// The position in a response of [`response_at`].
pub(crate) fn position_of<T>(response: &tonic::Response<T>) -> Option<ReplicaPosition> {
    let bytes = response.metadata().get_bin(POSITION_HEADER)?.to_bytes().ok()?;
    prost::Message::decode(bytes).ok().map(position_from)
}

pub(crate) fn labels_request(cluster: Bytes, request: &LabelsRequest) -> peer::LabelsRequest {
    use peer::labels_request::What;
    let what = match &request.query {
        LabelsQuery::Names => What::Names(true),
        LabelsQuery::ValuesOf(name) => What::ValuesOf(name.clone()),
        LabelsQuery::Series => What::Series(true),
        LabelsQuery::Exemplars => What::Exemplars(true),
        LabelsQuery::Metadata => What::Metadata(true),
        LabelsQuery::MetadataOf(metric) => What::MetadataOf(metric.clone()),
        LabelsQuery::Digests(_) => What::Digests(true),
        LabelsQuery::CompareHashes(_) => What::Same(true),
    };
    peer::LabelsRequest {
        cluster,
        selection: Some(convert::selection_to_message(&request.selection)),
        shards: shards_message(&request.shards),
        what: Some(what),
        limit: request.limit as u64,
        members: request.members_version,
        together: true,
        known: match &request.query {
            LabelsQuery::Digests(known) | LabelsQuery::CompareHashes(known) => {
                known.iter().map(hashes_message).collect()
            }
            _ => Vec::new(),
        },
    }
}

fn hashes_message((shard, hashes): (&ShardId, &ShardHashes)) -> peer::Known {
    let ShardHashes { windows, tail_sums: tail, recent_sums: lately } = hashes.clone();
    peer::Known { shard: shard.0.into(), windows, tail, lately }
}

fn hashes_from(message: &peer::Known) -> Result<(ShardId, ShardHashes), WireError> {
    let peer::Known { shard, windows, tail: tail_sums, lately: recent_sums } = message.clone();
    Ok((convert::shard_from_number(shard)?, ShardHashes { windows, tail_sums, recent_sums }))
}

pub(crate) fn labels_request_from(message: &peer::LabelsRequest) -> Result<LabelsRequest, WireError> {
    use peer::labels_request::What;
    let query = match &message.what {
        Some(What::Names(_)) => LabelsQuery::Names,
        Some(What::ValuesOf(name)) => LabelsQuery::ValuesOf(name.clone()),
        Some(What::Series(_)) => LabelsQuery::Series,
        Some(What::Exemplars(_)) => LabelsQuery::Exemplars,
        Some(What::Metadata(_)) => LabelsQuery::Metadata,
        Some(What::MetadataOf(metric)) => LabelsQuery::MetadataOf(metric.clone()),
        Some(What::Digests(_)) => {
            LabelsQuery::Digests(message.known.iter().map(hashes_from).collect::<Result<_, _>>()?)
        }
        Some(What::Same(_)) => {
            LabelsQuery::CompareHashes(message.known.iter().map(hashes_from).collect::<Result<_, _>>()?)
        }
        None => return Err(WireError::Invalid("a labels request without a query".into())),
    };
    let selection = selection_from(message.selection.as_ref())?;
    let limit = usize::try_from(message.limit).unwrap_or(usize::MAX);
    let shards = shards_from(&message.shards)?;
    Ok(LabelsRequest { selection, shards, members_version: message.members, query, limit })
}

/// Encodes one shard's response. A response that is too large for a message becomes a rejection.
pub(crate) fn shard_labels_message(reply: ShardReply<LabelsResponse>) -> peer::ShardLabels {
    let shard = peer::ShardLabels { shard: u32::from(reply.shard.0), ..peer::ShardLabels::default() };
    let rejection = match reply.result {
        Ok(LabelsResponse { items, truncated }) => {
            let message = labels_message(shard.clone(), items, truncated);
            let bytes = message.encoded_len();
            if bytes <= MESSAGE_BYTES_MAX {
                return message;
            }
            ShardRejection::TooManySeries(format!(
                "the labels of shard {} total {} MiB, over the limit of {} MiB: select fewer series, or set \
                 a limit",
                reply.shard,
                bytes >> 20,
                MESSAGE_BYTES_MAX >> 20
            ))
        }
        Err(rejection) => rejection,
    };
    peer::ShardLabels { refusal: Some(rejection_message(rejection)), ..shard }
}

fn labels_message(shard: peer::ShardLabels, items: LabelItems, truncated: bool) -> peer::ShardLabels {
    let encoded = |labels: &Labels| labels.as_encoded().to_owned();
    let shard = peer::ShardLabels { truncated, ..shard };
    match items {
        LabelItems::Strings(texts) => peer::ShardLabels { texts, ..shard },
        LabelItems::Series(series) => {
            peer::ShardLabels { texts: series.iter().map(encoded).collect(), ..shard }
        }
        LabelItems::Exemplars(series) => {
            let own = |(at, one): (u32, &SeriesExemplars)| {
                let message = |exemplar| convert::exemplar_to_message(at, exemplar);
                one.exemplars.iter().map(message).collect::<Vec<_>>()
            };
            let exemplars = (0..).zip(&series).flat_map(own).collect();
            let texts = series.iter().map(|one| encoded(&one.labels)).collect();
            peer::ShardLabels { texts, exemplars, ..shard }
        }
        LabelItems::Metadata(metadata) => {
            let metadata = metadata.iter().map(convert::metadata_to_message).collect();
            peer::ShardLabels { metadata, ..shard }
        }
        LabelItems::Digests { from_ms, series } => {
            let digests = digests_to_bytes(&series);
            peer::ShardLabels { digests, digests_from_ms: Some(from_ms), ..shard }
        }
    }
}

fn digests_to_bytes(series: &[(Fingerprint, u64)]) -> Bytes {
    let mut bytes = Vec::with_capacity(series.len() * DIGEST_BYTES);
    for (series, digest) in series {
        bytes.extend_from_slice(&series.to_bytes());
        bytes.extend_from_slice(&digest.to_le_bytes());
    }
    bytes.into()
}

fn digests_from_bytes(bytes: &[u8]) -> Result<Vec<(Fingerprint, u64)>, WireError> {
    let (digests, []) = bytes.as_chunks::<DIGEST_BYTES>() else {
        return Err(WireError::Invalid("truncated digests".into()));
    };
    let digest = |bytes: &[u8; DIGEST_BYTES]| {
        let (series, digest) = bytes.split_first_chunk().expect("24 bytes");
        let digest = digest.first_chunk().expect("8 bytes are left");
        (Fingerprint::from_bytes(*series), u64::from_le_bytes(*digest))
    };
    Ok(digests.iter().map(digest).collect())
}

/// Decodes all shard responses in a message.
pub(crate) fn shards_labels(
    request: &LabelsRequest,
    mut labels: peer::ShardLabels,
) -> Result<Replies<LabelsResponse>, PeerError> {
    let others = std::mem::take(&mut labels.others);
    [labels].into_iter().chain(others).map(|labels| shard_labels(request, labels)).collect()
}

pub(crate) fn shard_labels(
    request: &LabelsRequest,
    mut labels: peer::ShardLabels,
) -> Result<ShardReply<LabelsResponse>, PeerError> {
    let shard = convert::shard_from_number(labels.shard).map_err(|e| invalid_response(&e))?;
    let truncated = labels.truncated;
    let result = match labels.refusal.take() {
        Some(rejection) => Err(rejection_from(rejection)?),
        None if labels.texts.len() > request.limit => return Err(mismatch("more items than requested")),
        None => {
            let items = label_items(&request.query, labels).map_err(|e| invalid_response(&e))?;
            Ok(LabelsResponse { items, truncated })
        }
    };
    Ok(ShardReply { shard, result })
}

fn label_items(query: &LabelsQuery, message: peer::ShardLabels) -> Result<LabelItems, WireError> {
    let sets = || message.texts.iter().map(|text| convert::labels_from_text(text));
    Ok(match query {
        LabelsQuery::Names | LabelsQuery::ValuesOf(_) => LabelItems::Strings(message.texts),
        LabelsQuery::Series => LabelItems::Series(sets().collect::<Result<_, _>>()?),
        LabelsQuery::Exemplars => {
            let empty = |labels| Ok(SeriesExemplars { labels: labels?, exemplars: Vec::new() });
            let mut series = sets().map(empty).collect::<Result<Vec<_>, WireError>>()?;
            for exemplar in &message.exemplars {
                let own = series.get_mut(exemplar.series as usize);
                let own = own.ok_or_else(|| WireError::Invalid("an exemplar without a series".into()))?;
                own.exemplars.push(convert::exemplar_from_message(exemplar)?);
            }
            LabelItems::Exemplars(series)
        }
        LabelsQuery::Metadata | LabelsQuery::MetadataOf(_) => {
            LabelItems::Metadata(message.metadata.iter().map(convert::metadata_from_message).collect())
        }
        LabelsQuery::Digests(_) | LabelsQuery::CompareHashes(_) => {
            let series = digests_from_bytes(&message.digests)?;
            LabelItems::Digests { from_ms: message.digests_from_ms.unwrap_or(i64::MIN), series }
        }
    })
}

pub(crate) fn count_request(cluster: Bytes, request: &CardinalityRequest) -> peer::CountRequest {
    peer::CountRequest {
        cluster,
        tenant: request.tenant.as_str().to_owned(),
        shards: shards_message(&request.shards),
        top: u32::try_from(request.top).unwrap_or(u32::MAX),
        matchers: request.counted.matchers.iter().map(convert::matcher_to_message).collect(),
        since_ms: request.counted.since.map(|since| since.0),
        labels: request.counted.labels.clone(),
    }
}

pub(crate) fn count_request_from(message: &peer::CountRequest) -> Result<CardinalityRequest, WireError> {
    Ok(CardinalityRequest {
        tenant: convert::tenant_from_text(&message.tenant)?,
        shards: shards_from(&message.shards)?,
        top: message.top as usize,
        counted: CardinalityFilter {
            matchers: convert::matchers_from_messages(&message.matchers)?,
            since: message.since_ms.map(TimestampMs),
            labels: message.labels.clone(),
        },
    })
}

pub(crate) fn count_reply_message(reply: CardinalityReply) -> peer::CountReply {
    let rejected = |(shard, text): (ShardId, String)| peer::ShardRefusal { shard: u32::from(shard.0), text };
    let rejected = reply.rejected.into_iter().map(rejected).collect();
    peer::CountReply { refused: rejected, ..convert::cardinality_to_message(reply.counted) }
}

pub(crate) fn count_reply(message: peer::CountReply) -> Result<CardinalityReply, PeerError> {
    let rejected = |rejection: &peer::ShardRefusal| {
        Ok((convert::shard_from_number(rejection.shard)?, rejection.text.clone()))
    };
    let rejected =
        message.refused.iter().map(rejected).collect::<Result<_, _>>().map_err(|e| invalid_response(&e))?;
    Ok(CardinalityReply { counted: convert::cardinality_from_message(message), rejected })
}

#[cfg(test)]
mod tests {
    use super::*;
    use saturn_model::{Exemplar, OverBudget, Selection, TenantId, TimestampMs};

    fn series(name: &str) -> SeriesColumns {
        let labels = Labels::from_pairs([("__name__", name)]).expect("valid");
        SeriesColumns::floats(labels, vec![1, 2, 3], vec![1.0, 2.0, 3.0])
    }

    fn request(shards: u16) -> SelectRequest {
        let tenant = TenantId::new("demo").expect("valid");
        let (start, end) = (TimestampMs(0), TimestampMs(9));
        SelectRequest {
            selection: Selection { tenant, matchers: Vec::new(), start, end, windows: None },
            shards: (0..shards).map(|shard| (ShardId(shard), Epoch(1))).collect(),
            members_version: 3,
            series_max: 10,
            only: None,
        }
    }

    #[test]
    fn frames_are_assembled_and_a_late_rejection_applies() {
        let mut collector = SelectCollector::new(&request(2));
        let (mut full, mut held, mut replies) = (0, Vec::new(), Vec::new());
        for (shard, read) in [(0, Ok(())), (1, Err(ShardRejection::Failed("damaged".into())))] {
            let mut writer = FrameWriter::new(ShardId(shard), 30);
            let mut charge = |shard: ShardId, held_now: Footprint| {
                held.push((shard.0, held_now.samples));
                Ok(())
            };
            for name in ["a", "b", "c"] {
                if let Some(frame) = writer.push(&series(name)) {
                    full += 1;
                    assert!(collector.add(frame, &mut charge).expect("own frame").is_none());
                }
            }
            replies.extend(collector.add(writer.finish(read), &mut charge).expect("own frame"));
        }
        assert!(full >= 2, "{full} frames were full");
        assert!(held.contains(&(0, 9)) && held.contains(&(1, 3)), "{held:?}");
        collector.finish().expect("all shards are done");
        let names = |reply: &ShardReply<Vec<SeriesColumns>>| -> Option<Vec<String>> {
            let series = reply.result.as_ref().ok()?;
            Some(series.iter().map(|series| series.labels.metric_name().to_owned()).collect())
        };
        assert_eq!(names(&replies[0]), Some(vec!["a".into(), "b".into(), "c".into()]));
        assert!(matches!(&replies[1].result, Err(ShardRejection::Failed(text)) if text == "damaged"));
    }

    #[test]
    fn exemplars_travel_with_their_series() {
        let SelectRequest { selection, shards, members_version: members, .. } = request(2);
        let query = LabelsQuery::Exemplars;
        let request = LabelsRequest { selection, query, shards, members_version: members, limit: 9 };
        let exemplar = |time| Exemplar {
            timestamp: TimestampMs(time),
            value: -0.0,
            labels: Labels::from_pairs([("id", "x")]).expect("valid"),
        };
        let of = |name: &str, times: &[i64]| SeriesExemplars {
            labels: series(name).labels,
            exemplars: times.iter().map(|time| exemplar(*time)).collect(),
        };
        let items = LabelItems::Exemplars(vec![of("a", &[1, 2]), of("b", &[3])]);
        let answer = LabelsResponse { items, truncated: false };
        let reply = ShardReply { shard: ShardId(1), result: Ok(answer.clone()) };
        let mut message = shard_labels_message(reply);
        let back = shard_labels(&request, message.clone()).expect("own reply");
        assert_eq!((back.shard, back.result), (ShardId(1), Ok(answer)));
        message.texts.pop();
        assert!(shard_labels(&request, message).is_err());
    }

    #[test]
    fn oversized_label_responses_are_rejected() {
        let of_bytes = |bytes: usize| {
            let items = LabelItems::Strings(vec!["x".repeat(bytes)]);
            shard_labels_message(ShardReply {
                shard: ShardId(3),
                result: Ok(LabelsResponse { items, truncated: false }),
            })
        };
        assert_eq!(of_bytes(9).refusal, None);
        let rejection = of_bytes(MESSAGE_BYTES_MAX).refusal.expect("too large");
        assert!(
            rejection.text.contains("select fewer series")
                && rejection.kind() == peer::refusal::Kind::TooManySeries
        );
    }

    #[test]
    fn response_without_its_last_frame_is_an_error() {
        let mut collector = SelectCollector::new(&request(1));
        let mut writer = FrameWriter::new(ShardId(0), 1);
        let frame = writer.push(&series("a")).expect("full");
        let over = PeerError::OverBudget(OverBudget::Samples { samples_max: 1 });
        let rejected = collector.add(frame.clone(), |_, _| Err(over.clone()));
        assert_eq!(rejected.expect_err("held"), over);
        collector.add(frame, |_, _| Ok(())).expect("own frame");
        assert!(collector.finish().is_err());
    }
}
