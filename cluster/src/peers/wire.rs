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
    CountedSeries, Fingerprint, Footprint, Known, Labels, SeriesColumns, SeriesExemplars, ShardId,
    TimestampMs,
};
use saturn_proto::{WireError, convert, peer};
use saturn_replication::{
    AppendRequest, BatchReply, CardinalityReply, CardinalityRequest, FencedBatch, LabelItems, LabelsAnswer,
    LabelsQuestion, LabelsRequest, PeerError, Position, Replies, SelectRequest, ShardRefusal, ShardReply,
};
use saturn_ring::{Deletion, Epoch, MoveStep, NodeId, Placement, ShardRecord, SlotMove};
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

fn broken(error: &WireError) -> PeerError {
    PeerError::Failed(format!("invalid response from peer: {error}"))
}

fn misfit(what: &str) -> PeerError {
    PeerError::Failed(format!("the response of the peer does not match the request: {what}"))
}

/// A placement as it is sent and stored: JSON.
pub(crate) fn placement_to_bytes(placement: &Placement) -> Bytes {
    serde_json::to_vec(placement).expect("a placement is made of strings and numbers").into()
}

/// Checks a placement that came from another node.
pub(crate) fn placement_from_bytes(bytes: &[u8]) -> Result<Placement, WireError> {
    let invalid = |e: String| WireError::Invalid(format!("placement: {e}"));
    let placement: Placement = serde_json::from_slice(bytes).map_err(|e| invalid(e.to_string()))?;
    placement.validate().map_err(|e| invalid(e.to_string()))?;
    Ok(placement)
}

pub(crate) fn append_request(cluster: Bytes, request: &AppendRequest) -> peer::AppendRequest {
    let batch = |fenced: &FencedBatch| convert::batch_to_message(&fenced.batch, fenced.epoch.0);
    peer::AppendRequest { cluster, batches: request.batches.iter().map(batch).collect() }
}

pub(crate) fn append_request_from(message: &peer::AppendRequest) -> Result<AppendRequest, WireError> {
    let fenced = |batch: &peer::AppendBatch| {
        let epoch = Epoch(batch.epoch);
        Ok(FencedBatch { epoch, batch: convert::batch_from_message(batch)?.into() })
    };
    Ok(AppendRequest { batches: message.batches.iter().map(fenced).collect::<Result<_, WireError>>()? })
}

pub(crate) fn append_reply_message(
    replies: Vec<BatchReply>,
    durable: Option<peer::DurablePosition>,
    held_up: bool,
) -> peer::AppendReply {
    let refused =
        |refusal| peer::BatchReply { refusal: Some(refusal_message(refusal)), ..peer::BatchReply::default() };
    let message = |reply| match reply {
        BatchReply::Stored { unknown } => peer::BatchReply { unknown, ..peer::BatchReply::default() },
        BatchReply::Stale(record) => refused(ShardRefusal::Stale(record)),
        BatchReply::Behind => refused(ShardRefusal::Behind),
        BatchReply::NotOwner => refused(ShardRefusal::NotOwner),
        BatchReply::TooManySeries { series, limit, reason } => {
            peer::BatchReply { unknown: series, limit, ..refused(ShardRefusal::TooManySeries(reason)) }
        }
        BatchReply::Failed(text) => refused(ShardRefusal::Failed(text)),
    };
    peer::AppendReply { batches: replies.into_iter().map(message).collect(), durable, held_up }
}

pub(crate) fn append_reply(
    request: &AppendRequest,
    message: peer::AppendReply,
) -> Result<Vec<BatchReply>, PeerError> {
    if message.batches.len() != request.batches.len() {
        return Err(misfit("wrong number of batches"));
    }
    let reply = |(reply, fenced): (peer::BatchReply, &FencedBatch)| {
        let count = u32::try_from(fenced.batch.series_count()).unwrap_or(u32::MAX);
        if reply.unknown.iter().any(|index| *index >= count) {
            return Err(misfit("series that were not sent"));
        }
        Ok(match reply.refusal.map(refusal_from).transpose()? {
            None => BatchReply::Stored { unknown: reply.unknown },
            Some(ShardRefusal::TooManySeries(reason)) => {
                let series = if reply.unknown.is_empty() { (0..count).collect() } else { reply.unknown };
                BatchReply::TooManySeries { series, limit: reply.limit, reason }
            }
            Some(refusal) => refusal.into(),
        })
    };
    message.batches.into_iter().zip(&request.batches).map(reply).collect()
}

pub(crate) fn refusal_message(refusal: ShardRefusal) -> peer::Refusal {
    use peer::refusal::Kind;
    let (kind, record, text) = match refusal {
        ShardRefusal::Stale(record) => (Kind::StaleEpoch, Some(record), String::new()),
        ShardRefusal::Behind => (Kind::Behind, None, String::new()),
        ShardRefusal::NotOwner => (Kind::NotOwner, None, String::new()),
        ShardRefusal::Failed(text) => (Kind::Failed, None, text),
        ShardRefusal::TooManySeries(text) => (Kind::TooManySeries, None, text),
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
    peer::ShardRecord { epoch: record.epoch.0, slots, moving, deletions, settled: record.settled.0 }
}

pub(crate) fn record_from(message: peer::ShardRecord) -> Result<ShardRecord, PeerError> {
    let node = |id: &String| NodeId::new(id).map_err(|e| misfit(&e.to_string()));
    let slots = message.slots.iter().map(node).collect::<Result<_, _>>()?;
    let moving = message.moving.map(|moving| {
        let slot = u8::try_from(moving.slot).map_err(|_| misfit("a slot beyond 255"))?;
        let step = if moving.activated { MoveStep::Activated } else { MoveStep::Begun };
        Ok(SlotMove { slot, to: node(&moving.to)?, step })
    });
    let (epoch, settled) = (Epoch(message.epoch), Epoch(message.settled));
    let deletions = message.deletions.iter().map(deletion_from).collect::<Result<_, _>>()?;
    Ok(ShardRecord { epoch, slots, moving: moving.transpose()?, deletions, settled })
}

fn deletion_from(message: &peer::Deletion) -> Result<Deletion, PeerError> {
    let id = Uuid::from_slice(&message.id).map_err(|_| misfit("a deletion's id is not 16 bytes"))?;
    let selections = message.selections.iter().map(convert::selection_from_message);
    let selections = selections.collect::<Result<_, _>>().map_err(|e| misfit(&e.to_string()))?;
    Ok(Deletion { id, epoch: Epoch(message.epoch), selections })
}

pub(crate) fn refusal_from(refusal: peer::Refusal) -> Result<ShardRefusal, PeerError> {
    use peer::refusal::Kind;
    Ok(match refusal.kind() {
        Kind::StaleEpoch => {
            let record = refusal.record.ok_or_else(|| misfit("stale epoch without a record"))?;
            ShardRefusal::Stale(record_from(record)?)
        }
        Kind::Behind => ShardRefusal::Behind,
        Kind::NotOwner => ShardRefusal::NotOwner,
        Kind::TooManySeries => ShardRefusal::TooManySeries(refusal.text),
        Kind::Failed | Kind::Unspecified => ShardRefusal::Failed(refusal.text),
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

fn selection_from(message: Option<&peer::Selection>) -> Result<saturn_model::Selection, WireError> {
    let message = message.ok_or_else(|| WireError::Invalid("a request without a selection".into()))?;
    convert::selection_from_message(message)
}

pub(crate) fn select_request(cluster: Bytes, request: &SelectRequest) -> peer::SelectRequest {
    peer::SelectRequest {
        cluster,
        selection: Some(convert::selection_to_message(&request.selection)),
        shards: shards_message(&request.shards),
        series_max: request.series_max as u64,
        members: request.members,
        only: request.only.iter().flat_map(|only| only.iter().flat_map(|series| series.to_bytes())).collect(),
    }
}

pub(crate) fn select_request_from(message: &peer::SelectRequest) -> Result<SelectRequest, WireError> {
    Ok(SelectRequest {
        selection: selection_from(message.selection.as_ref())?,
        shards: shards_from(&message.shards)?,
        members: message.members,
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
    pub(crate) fn finish(self, read: Result<(), ShardRefusal>) -> peer::SelectFrame {
        match read {
            Ok(()) => peer::SelectFrame { done: true, ..self.frame },
            Err(refusal) => peer::SelectFrame {
                refusal: Some(refusal_message(refusal)),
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
    open: HashMap<ShardId, Growing>,
}

/// The data received so far for one shard.
#[derive(Default)]
struct Growing {
    series: Vec<SeriesColumns>,
    /// The size of all its series.
    held: Footprint,
}

impl SelectCollector {
    pub(crate) fn new(request: &SelectRequest) -> Self {
        let open = request.shards.iter().map(|(shard, _)| (*shard, Growing::default()));
        Self { series_max: request.series_max, open: open.collect() }
    }

    /// Adds a frame, and calls `charge` with the current size of its shard. Returns the shard's reply if this
    /// was the last frame.
    pub(crate) fn add(
        &mut self,
        frame: peer::SelectFrame,
        hold: impl FnOnce(ShardId, Footprint) -> Result<(), PeerError>,
    ) -> Result<Option<ShardReply<Vec<SeriesColumns>>>, PeerError> {
        let shard = convert::shard_from_number(frame.shard).map_err(|e| broken(&e))?;
        let unexpected = || misfit("a shard that was not requested, or that was already complete");
        let growing = self.open.get_mut(&shard).ok_or_else(unexpected)?;
        for message in &frame.series {
            let series = convert::series_from_message(message).map_err(|e| broken(&e))?;
            growing.held += series.footprint();
            growing.series.push(series);
        }
        if growing.series.len() > self.series_max {
            return Err(misfit("more series than requested"));
        }
        hold(shard, growing.held)?;
        if !frame.done {
            return Ok(None);
        }
        let whole = self.open.remove(&shard).ok_or_else(unexpected)?;
        let result = match frame.refusal {
            Some(refusal) => Err(refusal_from(refusal)?),
            None => Ok(whole.series),
        };
        Ok(Some(ShardReply { shard, result }))
    }

    /// Checks that the stream has completed all shards.
    pub(crate) fn finish(self) -> Result<(), PeerError> {
        if !self.open.is_empty() {
            return Err(misfit("the stream ended before its last frame"));
        }
        Ok(())
    }
}

pub(crate) fn position(position: Position) -> peer::Position {
    let Position { process, at_us, epochs } = position;
    peer::Position { process, at_us, epochs }
}

pub(crate) fn position_from(position: peer::Position) -> Position {
    let peer::Position { process, at_us, epochs } = position;
    Position { process, at_us, epochs }
}

pub(crate) fn labels_request(cluster: Bytes, request: &LabelsRequest) -> peer::LabelsRequest {
    use peer::labels_request::What;
    let what = match &request.question {
        LabelsQuestion::Names => What::Names(true),
        LabelsQuestion::ValuesOf(name) => What::ValuesOf(name.clone()),
        LabelsQuestion::Series => What::Series(true),
        LabelsQuestion::Exemplars => What::Exemplars(true),
        LabelsQuestion::Metadata => What::Metadata(true),
        LabelsQuestion::MetadataOf(metric) => What::MetadataOf(metric.clone()),
        LabelsQuestion::Digests(_) => What::Digests(true),
        LabelsQuestion::Same(_) => What::Same(true),
    };
    peer::LabelsRequest {
        cluster,
        selection: Some(convert::selection_to_message(&request.selection)),
        shards: shards_message(&request.shards),
        what: Some(what),
        limit: request.limit as u64,
        members: request.members,
        together: true,
        known: match &request.question {
            LabelsQuestion::Digests(known) | LabelsQuestion::Same(known) => {
                known.iter().map(known_message).collect()
            }
            _ => Vec::new(),
        },
    }
}

fn known_message((shard, Known { windows, lately }): (&ShardId, &Known)) -> peer::Known {
    peer::Known { shard: shard.0.into(), windows: windows.clone(), lately: lately.clone() }
}

fn known_from(message: &peer::Known) -> Result<(ShardId, Known), WireError> {
    let peer::Known { shard, windows, lately } = message;
    Ok((convert::shard_from_number(*shard)?, Known { windows: windows.clone(), lately: lately.clone() }))
}

pub(crate) fn labels_request_from(message: &peer::LabelsRequest) -> Result<LabelsRequest, WireError> {
    use peer::labels_request::What;
    let question = match &message.what {
        Some(What::Names(_)) => LabelsQuestion::Names,
        Some(What::ValuesOf(name)) => LabelsQuestion::ValuesOf(name.clone()),
        Some(What::Series(_)) => LabelsQuestion::Series,
        Some(What::Exemplars(_)) => LabelsQuestion::Exemplars,
        Some(What::Metadata(_)) => LabelsQuestion::Metadata,
        Some(What::MetadataOf(metric)) => LabelsQuestion::MetadataOf(metric.clone()),
        Some(What::Digests(_)) => {
            LabelsQuestion::Digests(message.known.iter().map(known_from).collect::<Result<_, _>>()?)
        }
        Some(What::Same(_)) => {
            LabelsQuestion::Same(message.known.iter().map(known_from).collect::<Result<_, _>>()?)
        }
        None => return Err(WireError::Invalid("a labels request without a question".into())),
    };
    let selection = selection_from(message.selection.as_ref())?;
    let limit = usize::try_from(message.limit).unwrap_or(usize::MAX);
    let shards = shards_from(&message.shards)?;
    Ok(LabelsRequest { selection, shards, members: message.members, question, limit })
}

/// Encodes one shard's response. A response that is too large for a message becomes a rejection.
pub(crate) fn shard_labels_message(reply: ShardReply<LabelsAnswer>) -> peer::ShardLabels {
    let shard = peer::ShardLabels { shard: u32::from(reply.shard.0), ..peer::ShardLabels::default() };
    let refusal = match reply.result {
        Ok(LabelsAnswer { items, truncated }) => {
            let message = labels_message(shard.clone(), items, truncated);
            let bytes = message.encoded_len();
            if bytes <= MESSAGE_BYTES_MAX {
                return message;
            }
            ShardRefusal::TooManySeries(format!(
                "the labels of shard {} take {} MiB, over the limit of {} MiB: select fewer series, or \
                 set a limit",
                reply.shard,
                bytes >> 20,
                MESSAGE_BYTES_MAX >> 20
            ))
        }
        Err(refusal) => refusal,
    };
    peer::ShardLabels { refusal: Some(refusal_message(refusal)), ..shard }
}

fn labels_message(shard: peer::ShardLabels, items: LabelItems, truncated: bool) -> peer::ShardLabels {
    let encoded = |labels: &Labels| labels.as_encoded().to_owned();
    let shard = peer::ShardLabels { truncated, ..shard };
    match items {
        LabelItems::Texts(texts) => peer::ShardLabels { texts, ..shard },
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
            let bytes = |(series, digest): &(Fingerprint, u64)| -> [u8; DIGEST_BYTES] {
                let (mut bytes, (first, second)) =
                    ([0; DIGEST_BYTES], (series.to_bytes(), digest.to_le_bytes()));
                bytes[..first.len()].copy_from_slice(&first);
                bytes[first.len()..].copy_from_slice(&second);
                bytes
            };
            let digests = series.iter().flat_map(bytes).collect();
            peer::ShardLabels { digests, digests_from_ms: Some(from_ms), ..shard }
        }
    }
}

/// Decodes all shard responses in a message.
pub(crate) fn shards_labels(
    request: &LabelsRequest,
    mut labels: peer::ShardLabels,
) -> Result<Replies<LabelsAnswer>, PeerError> {
    let others = std::mem::take(&mut labels.others);
    [labels].into_iter().chain(others).map(|labels| shard_labels(request, labels)).collect()
}

fn shard_labels(
    request: &LabelsRequest,
    mut labels: peer::ShardLabels,
) -> Result<ShardReply<LabelsAnswer>, PeerError> {
    let shard = convert::shard_from_number(labels.shard).map_err(|e| broken(&e))?;
    let truncated = labels.truncated;
    let result = match labels.refusal.take() {
        Some(refusal) => Err(refusal_from(refusal)?),
        None if labels.texts.len() > request.limit => return Err(misfit("more items than requested")),
        None => {
            let items = label_items(&request.question, labels).map_err(|e| broken(&e))?;
            Ok(LabelsAnswer { items, truncated })
        }
    };
    Ok(ShardReply { shard, result })
}

fn label_items(question: &LabelsQuestion, message: peer::ShardLabels) -> Result<LabelItems, WireError> {
    let sets = || message.texts.iter().map(|text| convert::labels_from_text(text));
    Ok(match question {
        LabelsQuestion::Names | LabelsQuestion::ValuesOf(_) => LabelItems::Texts(message.texts),
        LabelsQuestion::Series => LabelItems::Series(sets().collect::<Result<_, _>>()?),
        LabelsQuestion::Exemplars => {
            let empty = |labels| Ok(SeriesExemplars { labels: labels?, exemplars: Vec::new() });
            let mut series = sets().map(empty).collect::<Result<Vec<_>, WireError>>()?;
            for exemplar in &message.exemplars {
                let own = series.get_mut(exemplar.series as usize);
                let own = own.ok_or_else(|| WireError::Invalid("an exemplar without a series".into()))?;
                own.exemplars.push(convert::exemplar_from_message(exemplar)?);
            }
            LabelItems::Exemplars(series)
        }
        LabelsQuestion::Metadata | LabelsQuestion::MetadataOf(_) => {
            LabelItems::Metadata(message.metadata.iter().map(convert::metadata_from_message).collect())
        }
        LabelsQuestion::Digests(_) | LabelsQuestion::Same(_) => {
            let (digests, []) = message.digests.as_chunks::<DIGEST_BYTES>() else {
                return Err(WireError::Invalid("digests are cut off".into()));
            };
            let digest = |bytes: &[u8; DIGEST_BYTES]| {
                let (series, digest) = bytes.split_first_chunk().expect("24 bytes");
                let digest = digest.first_chunk().expect("8 bytes are left");
                (Fingerprint::from_bytes(*series), u64::from_le_bytes(*digest))
            };
            let series = digests.iter().map(digest).collect();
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
        counted: CountedSeries {
            matchers: convert::matchers_from_messages(&message.matchers)?,
            since: message.since_ms.map(TimestampMs),
            labels: message.labels.clone(),
        },
    })
}

pub(crate) fn count_reply_message(reply: CardinalityReply) -> peer::CountReply {
    let refused = |(shard, text): (ShardId, String)| peer::ShardRefusal { shard: u32::from(shard.0), text };
    let refused = reply.refused.into_iter().map(refused).collect();
    peer::CountReply { refused, ..convert::cardinality_to_message(reply.counted) }
}

pub(crate) fn count_reply(message: peer::CountReply) -> Result<CardinalityReply, PeerError> {
    let refused =
        |refusal: &peer::ShardRefusal| Ok((convert::shard_from_number(refusal.shard)?, refusal.text.clone()));
    let refused = message.refused.iter().map(refused).collect::<Result<_, _>>().map_err(|e| broken(&e))?;
    Ok(CardinalityReply { counted: convert::cardinality_from_message(message), refused })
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
            members: 3,
            series_max: 10,
            only: None,
        }
    }

    #[test]
    fn frames_are_put_together_and_a_late_refusal_counts() {
        let mut collector = SelectCollector::new(&request(2));
        let (mut full, mut held, mut replies) = (0, Vec::new(), Vec::new());
        for (shard, read) in [(0, Ok(())), (1, Err(ShardRefusal::Failed("damaged".into())))] {
            let mut writer = FrameWriter::new(ShardId(shard), 30);
            let mut hold = |shard: ShardId, held_now: Footprint| {
                held.push((shard.0, held_now.samples));
                Ok(())
            };
            for name in ["a", "b", "c"] {
                if let Some(frame) = writer.push(&series(name)) {
                    full += 1;
                    assert!(collector.add(frame, &mut hold).expect("own frame").is_none());
                }
            }
            replies.extend(collector.add(writer.finish(read), &mut hold).expect("own frame"));
        }
        assert!(full >= 2, "{full} frames were full");
        assert!(held.contains(&(0, 9)) && held.contains(&(1, 3)), "{held:?}");
        collector.finish().expect("all shards are done");
        let names = |reply: &ShardReply<Vec<SeriesColumns>>| -> Option<Vec<String>> {
            let series = reply.result.as_ref().ok()?;
            Some(series.iter().map(|series| series.labels.metric_name().to_owned()).collect())
        };
        assert_eq!(names(&replies[0]), Some(vec!["a".into(), "b".into(), "c".into()]));
        assert!(matches!(&replies[1].result, Err(ShardRefusal::Failed(text)) if text == "damaged"));
    }

    #[test]
    fn exemplars_travel_with_their_series() {
        let SelectRequest { selection, shards, members, .. } = request(2);
        let question = LabelsQuestion::Exemplars;
        let request = LabelsRequest { selection, question, shards, members, limit: 9 };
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
        let answer = LabelsAnswer { items, truncated: false };
        let reply = ShardReply { shard: ShardId(1), result: Ok(answer.clone()) };
        let mut message = shard_labels_message(reply);
        let back = shard_labels(&request, message.clone()).expect("own reply");
        assert_eq!((back.shard, back.result), (ShardId(1), Ok(answer)));
        message.texts.pop();
        assert!(shard_labels(&request, message).is_err());
    }

    #[test]
    fn labels_that_no_message_holds_are_refused() {
        let of_bytes = |bytes: usize| {
            let items = LabelItems::Texts(vec!["x".repeat(bytes)]);
            shard_labels_message(ShardReply {
                shard: ShardId(3),
                result: Ok(LabelsAnswer { items, truncated: false }),
            })
        };
        assert_eq!(of_bytes(9).refusal, None);
        let refusal = of_bytes(MESSAGE_BYTES_MAX).refusal.expect("too large");
        assert!(
            refusal.text.contains("select fewer series")
                && refusal.kind() == peer::refusal::Kind::TooManySeries
        );
    }

    #[test]
    fn an_answer_without_its_last_frame_is_none() {
        let mut collector = SelectCollector::new(&request(1));
        let mut writer = FrameWriter::new(ShardId(0), 1);
        let frame = writer.push(&series("a")).expect("full");
        let over = PeerError::OverBudget(OverBudget::Samples { samples_max: 1 });
        let refused = collector.add(frame.clone(), |_, _| Err(over.clone()));
        assert_eq!(refused.expect_err("held"), over);
        collector.add(frame, |_, _| Ok(())).expect("own frame");
        assert!(collector.finish().is_err());
    }
}
