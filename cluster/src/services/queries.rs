//! The interface through which this node runs the queries that other nodes forward to it.

use std::sync::Arc;

use bytes::Bytes;
use futures::future::BoxFuture;
use futures::stream::BoxStream;
use futures::{StreamExt as _, TryStreamExt as _};
use saturn_proto::peer;
use tonic::Status;

/// Runs forwarded queries and the scans of other nodes.
pub trait PeerQueryHandler: Send + Sync + 'static {
    /// Returns the response, or `None` if the calling node must run the query itself.
    fn handle(self: Arc<Self>, query: peer::QueryRequest) -> BoxFuture<'static, Option<PeerResponse>>;
}

/// The HTTP response to a forwarded query.
pub struct PeerResponse {
    /// The HTTP status code.
    pub status: u16,
    /// The body, as a stream of chunks.
    pub body: BoxStream<'static, Result<Bytes, String>>,
}

impl PeerResponse {
    /// Converts the response to a gRPC stream.
    pub(crate) fn into_stream(self) -> BoxStream<'static, Result<peer::QueryPiece, Status>> {
        let status = self.status.into();
        self.body.map_ok(move |body| peer::QueryPiece { status, body }).map_err(Status::internal).boxed()
    }
}
