//! Sends placements between nodes, with only the tenants and keys that the receiver lacks.
//!
//! An update travels as JSON in pieces, so its size is not limited by that of a message.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::stream::{self, BoxStream};
use futures::{Stream, StreamExt as _};
use saturn_model::format_duration;
use saturn_proto::peer::{OfferPlacementReply, PlacementPiece, PullPlacementRequest};
use saturn_replication::PlacementHandle;
use saturn_ring::{Placement, PlacementUpdate};
use tonic::{Status, Streaming};

use crate::peers::rpc_auth::RpcClient;

const PIECE_BYTES: usize = 1 << 20;
const UPDATE_BYTES_MAX: usize = 1 << 30;
/// How long a node may take to begin its response to a fetch.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(3);
/// How long it may take to send the update.
const TRANSFER_TIMEOUT: Duration = Duration::from_secs(30);

pub(crate) type PieceStream = BoxStream<'static, Result<PlacementPiece, Status>>;

/// An update with all tenants and keys takes too long to convert on an async thread.
async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> Result<T, Status> + Send + 'static,
) -> Result<T, Status> {
    tokio::task::spawn_blocking(work).await.map_err(|error| Status::internal(error.to_string()))?
}

async fn within<T>(limit: Duration, call: impl Future<Output = Result<T, Status>>) -> Result<T, Status> {
    let timed_out = |_| Status::deadline_exceeded(format!("no response within {}", format_duration(limit)));
    tokio::time::timeout(limit, call).await.map_err(timed_out)?
}

fn invalid(error: impl std::fmt::Display) -> Status {
    Status::invalid_argument(format!("invalid placement: {error}"))
}

fn cluster_bytes(placement: &Placement) -> Bytes {
    Bytes::copy_from_slice(placement.cluster.0.as_bytes())
}

async fn encode(
    update: PlacementUpdate,
) -> Result<impl Stream<Item = PlacementPiece> + Send + 'static, Status> {
    let json = Bytes::from(blocking(move || serde_json::to_vec(&update).map_err(invalid)).await?);
    let piece = |at: usize| PlacementPiece { json: json.slice(at..json.len().min(at + PIECE_BYTES)) };
    Ok(stream::iter((0..json.len()).step_by(PIECE_BYTES).map(piece).collect::<Vec<_>>()))
}

/// Returns `None` if the stream is empty.
async fn decode(mut pieces: Streaming<PlacementPiece>) -> Result<Option<PlacementUpdate>, Status> {
    let mut json = Vec::new();
    while let Some(piece) = pieces.message().await? {
        json.extend_from_slice(&piece.json);
        if json.len() > UPDATE_BYTES_MAX {
            return Err(invalid("it is too large"));
        }
    }
    if json.is_empty() {
        return Ok(None);
    }
    blocking(move || serde_json::from_slice(&json).map_err(invalid)).await
}

/// Fetches a node's placement. Returns `None` if it has none, or the same as `mine`.
pub(crate) async fn fetch(
    mut client: RpcClient,
    mine: Option<Arc<Placement>>,
) -> Result<Option<Placement>, Status> {
    let request = mine.as_deref().map_or_else(PullPlacementRequest::default, |mine| PullPlacementRequest {
        cluster: cluster_bytes(mine),
        fingerprint: mine.fingerprint(),
        version: mine.version,
    });
    let pieces = within(RESPONSE_TIMEOUT, client.fetch_placement(request)).await?.into_inner();
    let Some(update) = within(TRANSFER_TIMEOUT, decode(pieces)).await? else { return Ok(None) };
    blocking(move || {
        let theirs = update.apply_to(mine.as_deref()).ok_or_else(|| invalid("it lacks earlier changes"))?;
        theirs.validate().map_err(invalid)?;
        Ok(Some(theirs))
    })
    .await
}

/// The response to a fetch by a node that has version `since`. It begins before the update is encoded.
pub(crate) fn respond_to_fetch(placement: Option<Arc<Placement>>, since: u64) -> PieceStream {
    let Some(placement) = placement else { return stream::empty().boxed() };
    let pieces = stream::once(encode(placement.update_since(since))).flat_map(|pieces| match pieces {
        Ok(pieces) => pieces.map(Ok).left_stream(),
        Err(status) => stream::iter([Err(status)]).right_stream(),
    });
    pieces.boxed()
}

/// Makes a node store the newer parts of `placement`.
pub(crate) async fn offer(mut client: RpcClient, placement: &Placement) -> Result<(), Status> {
    // Most receivers lack at most the last change. The others name their version.
    let last_change = Some(placement.update_since(placement.version.saturating_sub(1)));
    let update = last_change.filter(|update| !update.is_complete());
    let pieces = encode(update.unwrap_or_else(|| placement.update_since(placement.version))).await?;
    let reply = client.offer_placement(pieces).await?.into_inner();
    let Some(since) = reply.needs_since else { return Ok(()) };
    let pieces = encode(placement.update_since(since)).await?;
    match client.offer_placement(pieces).await?.into_inner().needs_since {
        None => Ok(()),
        Some(_) => Err(Status::aborted("the node's placement became older during the call")),
    }
}

/// Adopts the update that another node offers.
pub(crate) async fn accept_offer(
    handle: Arc<PlacementHandle>,
    pieces: Streaming<PlacementPiece>,
) -> Result<OfferPlacementReply, Status> {
    let update = decode(pieces).await?.ok_or_else(|| invalid("it is empty"))?;
    blocking(move || {
        let mine = handle.load();
        if update.cluster() != mine.cluster {
            return Err(Status::failed_precondition(format!(
                "this node belongs to another cluster, {}",
                mine.cluster
            )));
        }
        let Some(theirs) = update.apply_to(Some(&mine)) else {
            return Ok(OfferPlacementReply { needs_since: Some(mine.version) });
        };
        handle.adopt_placement(&theirs).map_err(|error| Status::failed_precondition(error.to_string()))?;
        Ok(OfferPlacementReply { needs_since: None })
    })
    .await
}
