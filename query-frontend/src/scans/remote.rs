//! Scans shards on another node, which streams its results to the node with the query.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::{StreamExt as _, stream};
use prost::Message as _;
use saturn_cluster::PeerResponse;
use saturn_cluster::tasks::read_blocking;
use saturn_model::ShardId;
use saturn_proto::peer::{self, ScanPiece};
use saturn_replication::ReadPosition;
use saturn_ring::NodeId;
use tokio::sync::mpsc;
use tracing::Instrument as _;

pub(crate) use super::wire::decode_request;
use super::wire::{decode_end, encode_end, encode_request};
use crate::admission::QueryPermit;
use crate::error::QueryError;
use crate::scans::job::ScanError;
use crate::scans::local;
use crate::scans::part::{EncodedResult, Part, ScanContext};

/// Maximum size of a piece of a result.
const PIECE_BYTES_MAX: usize = 1 << 20;
/// Merging a result of this size takes less time than waking a thread.
const INLINE_BYTES_MAX: usize = 32 << 10;
/// A node that has no result yet reports its progress at this interval.
const PROGRESS_INTERVAL: Duration = Duration::from_millis(200);

/// Has `node` scan a part, whose scan is `encoded`.
pub(crate) async fn scan(
    part: &Arc<Part>,
    node: &NodeId,
    encoded: &Bytes,
    position: Option<&ReadPosition>,
) -> Result<(), ScanError> {
    let ScanContext { serving, .. } = &*part.context;
    let request = encode_request(part, encoded.clone()).encode_to_vec();
    let query = peer::QueryRequest { part: request.into(), ..Default::default() };
    part.set_may_hang(true);
    let mut pieces = serving.cluster.forward_query(node, query).await.ok_or(ScanError::Declined)?.body;

    let mut result = Vec::new();
    let memory = part.context.memory().empty_reservation();
    loop {
        let piece = pieces.next().await.and_then(|piece| ScanPiece::decode(piece.ok()?).ok());
        let piece = piece.ok_or(ScanError::Declined)?;
        part.record_progress();
        memory.grow(piece.result.len()).map_err(QueryError::from)?;
        result.extend_from_slice(&piece.result);

        if piece.ends_result {
            let bytes = std::mem::take(&mut result);
            if bytes.len() <= INLINE_BYTES_MAX {
                part.add_encoded(&bytes)?;
            } else {
                let part = Arc::clone(part);
                read_blocking(move || part.add_encoded(&bytes)).await.map_err(QueryError::from)??;
            }
            memory.resize(0);
        }
        if let Some(end) = piece.end {
            // Dropping a stream before its end resets it, and HTTP/2 limits the rate of resets.
            pieces.next().await;
            return decode_end(end, part, position);
        }
    }
}

/// Scans shards for another node, once `admission` allows it. The scan stops at its deadline, or when the response
/// is dropped.
pub(crate) fn serve(
    context: ScanContext,
    shards: Vec<ShardId>,
    admission: impl Future<Output = Result<QueryPermit, QueryError>> + Send + 'static,
) -> PeerResponse {
    let (pieces, mut receiver) = mpsc::channel::<ScanPiece>(2);
    let serving = async move {
        let deadline = context.job.deadline;
        tokio::select! {
            _ = scan_and_send(Arc::new(context), &shards, admission, &pieces) => {}
            () = pieces.closed() => {}
            () = tokio::time::sleep_until(deadline) => {}
        }
    };
    // A task of its own also ends if the other node stops reading.
    tokio::spawn(serving.in_current_span());

    let body = stream::poll_fn(move |context| receiver.poll_recv(context));
    PeerResponse { status: 200, body: body.map(|piece| Ok(piece.encode_to_vec().into())).boxed() }
}

/// Returns `None` if the response ends early. The other node then reads the samples from a quorum.
async fn scan_and_send(
    context: Arc<ScanContext>,
    shards: &[ShardId],
    admission: impl Future<Output = Result<QueryPermit, QueryError>>,
    pieces: &mpsc::Sender<ScanPiece>,
) -> Option<()> {
    let (sender, mut results) = mpsc::channel(1);
    let part = Part::new(&context, shards, Some(sender));
    let position = ReadPosition::default();
    let mut scanning = Box::pin(async {
        let _permit = admission.await?;
        local::scan(&part, Some(&position)).await
    });

    let outcome = loop {
        tokio::select! {
            outcome = &mut scanning => break outcome,
            Some(result) = results.recv() => send_result(result, pieces).await?,
            () = tokio::time::sleep(PROGRESS_INTERVAL) => {
                if !part.is_stalled() {
                    pieces.send(ScanPiece::default()).await.ok()?;
                }
            }
        }
    };
    while outcome.is_ok()
        && let Ok(result) = results.try_recv()
    {
        send_result(result, pieces).await?;
    }

    let end = encode_end(outcome, &part, &position)?;
    pieces.send(ScanPiece { end: Some(end), ..ScanPiece::default() }).await.ok()
}

async fn send_result(
    EncodedResult { bytes, memory }: EncodedResult,
    pieces: &mpsc::Sender<ScanPiece>,
) -> Option<()> {
    memory.resize(bytes.len());
    let mut rest = Bytes::from(bytes);
    while !rest.is_empty() {
        let result = rest.split_to(rest.len().min(PIECE_BYTES_MAX));
        pieces.send(ScanPiece { result, ends_result: rest.is_empty(), end: None }).await.ok()?;
    }
    Some(())
}
