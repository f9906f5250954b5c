//! Passes queries that other nodes have forwarded to this node's query handler.

use bytes::Bytes;
use futures::stream::BoxStream;
use futures::{StreamExt as _, TryStreamExt as _};
use saturn_proto::peer;
use tokio::sync::{mpsc, oneshot};
use tonic::Status;
use tracing::Span;

/// A query that another node has forwarded.
pub struct PeerQuery {
    /// The query and its caller.
    pub query: peer::QueryRequest,
    /// The parent of the query's tracing spans.
    pub span: Span,
    /// Receives the response. Drop it if this node cannot serve the query. It closes when the caller stops
    /// waiting.
    pub response: oneshot::Sender<PeerResponse>,
}

/// The HTTP response to a forwarded query.
pub struct PeerResponse {
    /// The HTTP status code.
    pub status: u16,
    /// The body, as a stream of chunks.
    pub body: BoxStream<'static, Result<Bytes, String>>,
}

/// Passes a query to this node's handler, and returns its response stream.
pub(crate) async fn dispatch(
    queries: &mpsc::Sender<PeerQuery>,
    query: peer::QueryRequest,
) -> Result<BoxStream<'static, Result<peer::QueryPiece, Status>>, Status> {
    let (response, receiver) = oneshot::channel();
    let none = || Status::unavailable("this node cannot answer the query now");
    queries.send(PeerQuery { query, span: Span::current(), response }).await.map_err(|_| none())?;
    let PeerResponse { status, body } = receiver.await.map_err(|_| none())?;
    let pieces = body.map_ok(move |body| peer::QueryPiece { status: status.into(), body });
    Ok(pieces.map_err(Status::internal).boxed())
}
