//! The comparison of many shards in one call: its messages, and the replica's side.

pub(crate) mod streams;

use bytes::Bytes;
use saturn_model::{Selection, ShardHashes, ShardId, TimestampMs, WireError};
use saturn_proto::peer::compare_request::{Agreement, Basis};
use saturn_proto::{convert, peer};
use saturn_replication::{
    CompareBasis, CompareReply, CompareRequest, LabelItems, LabelsQuery, LabelsRequest, LabelsResponse,
    PeerError, ShardReply,
};
use saturn_storage::{Engine, ReadLimits, inline};

use crate::peers::replica::Replica;
use crate::peers::wire;
use crate::runtime::tasks;

/// If the sums differ for longer, the cause is not a write in flight, and the checksums of each shard confirm more.
const DIFFERING_MS_MAX: i64 = 5 * 60_000;
/// More series are left to a request that reads on several threads and streams its response.
const DIGESTS_MAX: usize = 2000;
/// The digests of more series take longer than a comparison of sums, which may make them unnecessary.
const DIGESTS_WITHOUT_SUMS_MAX: u64 = 300;

/// Finds the timestamp from which the local samples may differ from the caller's, and reads the later ones.
pub(crate) async fn compare(
    replica: Replica,
    request: CompareRequest,
) -> Result<CompareReply, tokio::task::JoinError> {
    let CompareRequest { read, basis } = request;
    let LabelsRequest { selection, shards, members_version, .. } = &read;
    let ids = Vec::from_iter(shards.iter().map(|(shard, _)| *shard));
    let position = replica.position();
    let unsettled = |undecided| CompareReply { position, from_ms: i64::MIN, found: Vec::new(), undecided };
    if !replica.admits_all(shards, selection, *members_version) {
        return Ok(unsettled(ids));
    }

    let from_ms = match &basis {
        CompareBasis::Sums(hashes) => {
            let same = replica.engine.all_same_before(&ids, (selection.start, selection.end), hashes);
            same.map_or(i64::MIN, |same| same.0)
        }
        CompareBasis::Agreement { before_ms, position } => {
            let changes = replica.changes(std::slice::from_ref(&selection.tenant), Some(*position));
            changes.from.0.min(*before_ms)
        }
    };

    let mut reply = CompareReply { position, from_ms, found: Vec::new(), undecided: Vec::new() };
    if from_ms <= selection.end.0 {
        let rest = Selection { start: selection.start.max(TimestampMs(from_ms)), ..selection.clone() };
        let open = CompareReply { undecided: ids.clone(), ..reply };
        reply = if let LabelsQuery::Digests(_) = read.query {
            let has_sums = matches!(basis, CompareBasis::Sums(_));
            let series_max = if has_sums { u64::MAX } else { DIGESTS_WITHOUT_SUMS_MAX };
            let engine = replica.engine.clone();
            let decide = move || with_digests(open.clone(), &engine, &rest, series_max);
            match inline::attempt(&decide) {
                Some(reply) => reply,
                None => tasks::read_blocking(decide).await?,
            }
        } else {
            with_listing(open, &replica, &LabelsRequest { selection: rest, ..read.clone() })
        };
    }

    // A shard may have left this node during the comparison.
    Ok(if replica.admits_all(shards, selection, *members_version) { reply } else { unsettled(ids) })
}

/// Decides the shards without selected series. If at most `series_max` are selected, decides others by the digests of their
/// series, up to a limit. Blocks.
fn with_digests(mut reply: CompareReply, engine: &Engine, rest: &Selection, series_max: u64) -> CompareReply {
    let Ok(found) = engine.search(&reply.undecided, rest) else { return reply };
    reply.undecided.retain(|shard| found.has_shard(*shard));
    if found.count() > series_max || rest.end.0.saturating_sub(rest.start.0) > DIFFERING_MS_MAX {
        return reply;
    }

    let mut reader =
        engine.reader(rest, Some(&[]), ReadLimits { series_max: DIGESTS_MAX, bytes_max: u64::MAX });
    let mut count = 0;
    while let Some(shard) = reply.undecided.last().copied().filter(|_| count < DIGESTS_MAX)
        && let Ok(series) = reader.digests(&found, shard)
    {
        reply.undecided.pop();
        count += series.len();
        if !series.is_empty() {
            let items = LabelItems::Digests { from_ms: reply.from_ms, series };
            reply.found.push((shard, LabelsResponse { items, truncated: false }));
        }
    }
    reply
}

/// Decides the shards by a listing, if that is small enough to run inline.
fn with_listing(mut reply: CompareReply, replica: &Replica, rest: &LabelsRequest) -> CompareReply {
    let Some(listed) = replica.labels_inline(rest) else { return reply };
    reply.undecided.clear();
    for ShardReply { shard, result } in listed {
        match result {
            Ok(response) if response.is_empty() => {}
            Ok(response) => reply.found.push((shard, response)),
            Err(_) => reply.undecided.push(shard),
        }
    }
    reply
}

pub(crate) fn request_message(cluster: Bytes, request: &CompareRequest) -> peer::CompareRequest {
    let basis = match request.basis.clone() {
        CompareBasis::Sums(ShardHashes { windows, tail_sums, recent_sums }) => {
            Basis::Sums(peer::Known { shard: 0, windows, tail: tail_sums, lately: recent_sums })
        }
        CompareBasis::Agreement { before_ms, position } => {
            Basis::Agreement(Agreement { before_ms, position: Some(wire::position(position)) })
        }
    };
    peer::CompareRequest { read: Some(wire::labels_request(cluster, &request.read)), basis: Some(basis) }
}

pub(crate) fn request_from(
    read: &peer::LabelsRequest,
    basis: Option<Basis>,
) -> Result<CompareRequest, WireError> {
    let basis = match basis {
        Some(Basis::Sums(peer::Known { windows, tail, lately, .. })) => {
            CompareBasis::Sums(ShardHashes { windows, tail_sums: tail, recent_sums: lately })
        }
        Some(Basis::Agreement(Agreement { before_ms, position: Some(position) })) => {
            CompareBasis::Agreement { before_ms, position: wire::position_from(position) }
        }
        _ => return Err(WireError::Invalid("a comparison needs sums or an agreement".into())),
    };
    Ok(CompareRequest { read: wire::labels_request_from(read)?, basis })
}

pub(crate) fn reply_message(reply: CompareReply) -> peer::CompareReply {
    let found = |(shard, response)| wire::shard_labels_message(ShardReply { shard, result: Ok(response) });
    peer::CompareReply {
        position: Some(wire::position(reply.position)),
        from_ms: reply.from_ms,
        found: reply.found.into_iter().map(found).collect(),
        undecided: reply.undecided.iter().map(|shard| shard.0.into()).collect(),
    }
}

pub(crate) fn reply_from(
    read: &LabelsRequest,
    message: peer::CompareReply,
) -> Result<CompareReply, PeerError> {
    let undecided: Result<Vec<ShardId>, _> =
        message.undecided.into_iter().map(convert::shard_from_number).collect();
    let mut reply = CompareReply {
        position: wire::position_from(message.position.unwrap_or_default()),
        from_ms: message.from_ms,
        found: Vec::new(),
        undecided: undecided.map_err(|error| wire::invalid_response(&error))?,
    };
    for labels in message.found {
        let ShardReply { shard, result } = wire::shard_labels(read, labels)?;
        match result {
            Ok(response) => reply.found.push((shard, response)),
            Err(_) => reply.undecided.push(shard),
        }
    }
    Ok(reply)
}
