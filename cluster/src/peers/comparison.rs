//! The comparison of many shards by the sum of their checksums: its messages, and the replica's side.

use bytes::Bytes;
use saturn_model::{Fingerprint, Selection, ShardHashes, ShardId, TimestampMs, WireError};
use saturn_proto::{convert, peer};
use saturn_replication::{CompareReply, CompareRequest};
use saturn_storage::{Engine, ReadLimits, inline};

use crate::peers::replica::Replica;
use crate::peers::wire;
use crate::runtime::tasks;

/// If the sums differ for longer, the cause is not a write in flight, and the checksums of each shard confirm more.
const DIFFERING_MS_MAX: i64 = 5 * 60_000;
/// More series are left to a request that reads on several threads and streams its response.
const DIGESTS_MAX: usize = 2000;

/// Compares the local samples with the sums of another replica.
pub(crate) async fn compare(
    replica: Replica,
    request: CompareRequest,
) -> Result<CompareReply, tokio::task::JoinError> {
    let CompareRequest { selection, shards, members_version, hashes } = request;
    let ids = Vec::from_iter(shards.iter().map(|(shard, _)| *shard));
    let admitted = replica.admits_all(&shards, &selection, members_version);

    let same_before = replica.engine.all_same_before(&ids, (selection.start, selection.end), &hashes);
    let from_ms = same_before.map_or(i64::MIN, |same| same.0);
    let mut reply = CompareReply { from_ms, digests: Vec::new(), undecided: Vec::new() };
    if admitted && from_ms <= selection.end.0 {
        let rest = Selection { start: selection.start.max(TimestampMs(from_ms)), ..selection.clone() };
        let (engine, ids) = (replica.engine.clone(), ids.clone());
        let decide = move || decide_rest(&engine, &ids, &rest, from_ms);
        reply = match inline::attempt(&decide) {
            Some(reply) => reply,
            None => tasks::read_blocking(decide).await?,
        };
    }

    // A shard may have left this node during the comparison.
    if !admitted || !replica.admits_all(&shards, &selection, members_version) {
        reply = CompareReply { from_ms, digests: Vec::new(), undecided: ids };
    }
    Ok(reply)
}

/// Decides the shards without selected series, and others by the digests of their series, up to a limit. Blocks.
fn decide_rest(engine: &Engine, shards: &[ShardId], rest: &Selection, from_ms: i64) -> CompareReply {
    let mut reply = CompareReply { from_ms, digests: Vec::new(), undecided: shards.to_vec() };
    let Ok(found) = engine.search(shards, rest) else { return reply };
    reply.undecided.retain(|shard| found.has_shard(*shard));

    let is_short = rest.end.0.saturating_sub(rest.start.0) <= DIFFERING_MS_MAX;
    let mut reader =
        engine.reader(rest, Some(&[]), ReadLimits { series_max: DIGESTS_MAX, bytes_max: u64::MAX });
    let mut count = 0;
    while let Some(shard) = reply.undecided.last().copied().filter(|_| is_short && count < DIGESTS_MAX)
        && let Ok(digests) = reader.digests(&found, shard)
    {
        reply.undecided.pop();
        count += digests.len();
        if !digests.is_empty() {
            reply.digests.push((shard, digests));
        }
    }
    reply
}

pub(crate) fn request_message(cluster: Bytes, request: CompareRequest) -> peer::CompareRequest {
    let ShardHashes { windows, tail_sums, recent_sums } = request.hashes;
    peer::CompareRequest {
        cluster,
        selection: Some(convert::selection_to_message(&request.selection)),
        shards: request.shards.iter().map(|(shard, _)| shard.0.into()).collect(),
        epochs: request.shards.iter().map(|(_, epoch)| epoch.0).collect(),
        members: request.members_version,
        sums: Some(peer::Known { shard: 0, windows, tail: tail_sums, lately: recent_sums }),
    }
}

pub(crate) fn request_from(message: peer::CompareRequest) -> Result<CompareRequest, WireError> {
    if message.shards.len() != message.epochs.len() {
        return Err(WireError::Invalid("each shard needs one epoch".into()));
    }
    let shard = |(shard, epoch)| Ok((convert::shard_from_number(shard)?, saturn_ring::Epoch(epoch)));
    let sums = message.sums.unwrap_or_default();

    Ok(CompareRequest {
        selection: wire::selection_from(message.selection.as_ref())?,
        shards: message
            .shards
            .into_iter()
            .zip(message.epochs)
            .map(shard)
            .collect::<Result<_, WireError>>()?,
        members_version: message.members,
        hashes: ShardHashes { windows: sums.windows, tail_sums: sums.tail, recent_sums: sums.lately },
    })
}

pub(crate) fn reply_message(reply: &CompareReply) -> peer::CompareReply {
    let digests = |(shard, series): &(ShardId, Vec<(Fingerprint, u64)>)| peer::compare_reply::Shard {
        shard: shard.0.into(),
        digests: wire::digests_to_bytes(series),
    };
    peer::CompareReply {
        from_ms: reply.from_ms,
        shards: reply.digests.iter().map(digests).collect(),
        undecided: reply.undecided.iter().map(|shard| shard.0.into()).collect(),
    }
}

pub(crate) fn reply_from(message: &peer::CompareReply) -> Result<CompareReply, WireError> {
    let digests = |shard: &peer::compare_reply::Shard| {
        Ok((convert::shard_from_number(shard.shard)?, wire::digests_from_bytes(&shard.digests)?))
    };
    Ok(CompareReply {
        from_ms: message.from_ms,
        digests: message.shards.iter().map(digests).collect::<Result<_, WireError>>()?,
        undecided: message
            .undecided
            .iter()
            .copied()
            .map(convert::shard_from_number)
            .collect::<Result<_, _>>()?,
    })
}
