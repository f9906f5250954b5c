//! Reuses gRPC streams for comparisons. Most queries make one, and opening a stream takes longer than the comparison.
//!
//! A stream carries one request at a time, so a slow comparison delays no other, and dropping its stream cancels it.

use std::collections::HashMap;
use std::time::Duration;

use parking_lot::Mutex;
use prost::Message as _;
use saturn_proto::peer;
use saturn_ring::NodeId;
use tokio::sync::mpsc;
use tokio::time::Instant;
use tokio_stream::wrappers::UnboundedReceiverStream;
use tonic::{Status, Streaming};

use crate::peers::rpc_auth::RpcClient;
use crate::peers::spans;

/// A replica ends a stream after this time, because it checks the caller's secret only at the beginning.
pub(crate) const SERVED_FOR: Duration = Duration::from_secs(15);
const REUSED_FOR: Duration = Duration::from_secs(10);
/// Maximum number of idle streams to one node.
const IDLE_MAX: usize = 16;
/// A stream keeps a buffer of the size of its largest message, so it is closed after a larger one.
const MESSAGE_BYTES_MAX: usize = 64 << 10;

/// The idle streams to each node.
#[derive(Default)]
pub(crate) struct ComparisonStreams(Mutex<HashMap<NodeId, Vec<Stream>>>);

struct Stream {
    opened: Instant,
    requests: mpsc::UnboundedSender<peer::CompareRequest>,
    replies: Streaming<peer::CompareReply>,
}

impl Stream {
    async fn open(mut client: RpcClient, first: peer::CompareRequest) -> Result<Self, Status> {
        let (requests, sent) = mpsc::unbounded_channel();
        requests.send(first).expect("the receiver exists");
        let opened = Instant::now();
        let replies = client.comparisons(UnboundedReceiverStream::new(sent)).await?.into_inner();
        Ok(Self { opened, requests, replies })
    }

    fn is_reusable(&self) -> bool {
        self.opened.elapsed() < REUSED_FOR
    }
}

impl ComparisonStreams {
    /// Sends a request on an idle stream, or on a new one.
    pub(crate) async fn call(
        &self,
        node: &NodeId,
        client: RpcClient,
        request: impl Fn() -> peer::CompareRequest,
    ) -> Result<peer::CompareReply, Status> {
        // The headers of a stream name its trace.
        let is_traced = spans::is_traced();
        // If the other node has restarted, an idle stream has ended.
        if !is_traced
            && let Some(mut stream) = self.take(node)
            && stream.requests.send(request()).is_ok()
            && let Ok(Some(reply)) = stream.replies.message().await
        {
            self.keep(node, stream, &reply);
            return Ok(reply);
        }

        self.0.lock().retain(|_, idle| {
            idle.retain(Stream::is_reusable);
            !idle.is_empty()
        });
        let mut stream = Box::pin(Stream::open(client, request())).await?;
        let reply =
            stream.replies.message().await?.ok_or_else(|| Status::unavailable("the node is stopping"))?;
        if !is_traced {
            self.keep(node, stream, &reply);
        }
        Ok(reply)
    }

    fn take(&self, node: &NodeId) -> Option<Stream> {
        self.0.lock().get_mut(node)?.pop().filter(Stream::is_reusable)
    }

    fn keep(&self, node: &NodeId, stream: Stream, reply: &peer::CompareReply) {
        if reply.encoded_len() > MESSAGE_BYTES_MAX {
            return;
        }
        let mut all = self.0.lock();
        let idle = all.entry(node.clone()).or_default();
        if idle.len() < IDLE_MAX {
            idle.push(stream);
        }
    }
}
