//! The replica clients of the replication layer: it calls this node's own replica directly, and the others
//! over gRPC.
//!
//! Writes and reads use separate connections, so that a large response never delays an acknowledgement.

use std::collections::HashMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use hyper_util::rt::TokioIo;
use parking_lot::Mutex;
use saturn_model::{Selection, ShardHashes, ShardId, TenantId, TimestampMs};
use saturn_proto::peer;
use saturn_proto::peer::peer_client::PeerClient;
use saturn_replication::{
    AppendRequest, BatchReply, CardinalityReply, CardinalityRequest, CompareReply, CompareRequest,
    LabelsRequest, LabelsResponse, PeerError, Peers, PositionRecorder, ReplicaChanges, ReplicaPosition,
    Replies, SelectRequest, SelectSink,
};
use saturn_ring::{ClusterId, NodeId, Placement, Zone};
use tokio::runtime::Handle;
use tokio::sync::{mpsc, watch};
use tonic::transport::{Channel, Endpoint};

use crate::membership::durability::DurablePositions;
use crate::membership::gossip::GossipView;
use crate::membership::peer_health::{HEARTBEAT_EVERY, PeerHealth};
use crate::peers::appends::references::SeriesReferences;
use crate::peers::comparison::streams::ComparisonStreams;
use crate::peers::replica::Replica;
use crate::peers::rpc_auth::{ClusterToken, RpcClient};
use crate::peers::tls::{self, NodeTls};
use crate::peers::{appends, comparison, placements, wire};

/// Flow-control windows: the defaults of 64 KiB cost four fifths of the throughput.
pub(crate) const STREAM_WINDOW_BYTES: u32 = 4 << 20;
pub(crate) const CONNECTION_WINDOW_BYTES: u32 = 16 << 20;
/// A server pings a silent connection after this time, to release the streams of a dead client. Clients ping sooner.
pub(crate) const SERVER_PING_AFTER: Duration = Duration::from_secs(10);
/// A peer that does not answer a ping within this time is disconnected.
pub(crate) const KEEP_ALIVE_TIMEOUT: Duration = Duration::from_secs(3);

/// The purpose of a connection. Each purpose has its own connection to a peer.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
enum ConnectionKind {
    Append,
    Read,
    /// For whole shards: a waiting stream must not fill the flow-control windows of the others.
    Transfer,
    /// For metadata: small messages that must not wait behind large ones.
    Control,
}

impl ConnectionKind {
    /// How long the connection may be silent before the client pings the peer.
    fn ping_after(self) -> Duration {
        match self {
            // Every pair of nodes has such a connection. Heartbeats keep it active, so it needs no pings.
            Self::Control => HEARTBEAT_EVERY + Duration::from_secs(1),
            Self::Append | Self::Read | Self::Transfer => Duration::from_secs(2),
        }
    }
}

/// Connections to peers by address, opened when first used.
pub(crate) struct Connections {
    token: ClusterToken,
    tls: Option<NodeTls>,
    control_runtime: Handle,
    query_runtime: Handle,
    channels: Mutex<HashMap<(SocketAddr, ConnectionKind), Channel>>,
    comparisons: ComparisonStreams,
}

impl Connections {
    /// Creates the pool. Connections for reads run on the runtime of the queries that use them, so that a call
    /// wakes no thread of another runtime. The others run on `control_runtime`, whichever thread calls.
    pub(crate) fn new(
        token: ClusterToken,
        tls: Option<NodeTls>,
        control_runtime: Handle,
        query_runtime: Handle,
    ) -> Self {
        Self {
            token,
            tls,
            control_runtime,
            query_runtime,
            channels: Mutex::default(),
            comparisons: ComparisonStreams::default(),
        }
    }

    /// A client for requests that read.
    pub(crate) fn reader(&self, address: SocketAddr) -> RpcClient {
        self.client(address, ConnectionKind::Read)
    }

    /// A client for requests about metadata.
    pub(crate) fn control(&self, address: SocketAddr) -> RpcClient {
        self.client(address, ConnectionKind::Control)
    }

    fn client(&self, address: SocketAddr, kind: ConnectionKind) -> RpcClient {
        let mut channels = self.channels.lock();
        let channel = channels.entry((address, kind)).or_insert_with(|| {
            let runtime =
                if kind == ConnectionKind::Read { &self.query_runtime } else { &self.control_runtime };
            connect_lazily(address, kind, self.tls.clone(), RuntimeExecutor(runtime.clone()))
        });
        PeerClient::with_interceptor(channel.clone(), self.token.clone())
            .max_decoding_message_size(wire::MESSAGE_BYTES_MAX)
            .max_encoding_message_size(wire::MESSAGE_BYTES_MAX)
    }
}

/// Runs connection tasks on a given runtime.
#[derive(Clone)]
struct RuntimeExecutor(Handle);

impl<F: Future<Output = ()> + Send + 'static> hyper::rt::Executor<F> for RuntimeExecutor {
    fn execute(&self, connection: F) {
        self.0.spawn(connection);
    }
}

fn connect_lazily(
    address: SocketAddr,
    kind: ConnectionKind,
    tls: Option<NodeTls>,
    executor: RuntimeExecutor,
) -> Channel {
    let connect = tower::service_fn(move |_| {
        let tls = tls.clone();
        async move { tls::connect(address, tls.as_ref()).await.map(TokioIo::new) }
    });
    Endpoint::from_shared(format!("http://{address}"))
        .expect("a socket address makes a valid URI")
        .executor(executor)
        .connect_timeout(Duration::from_secs(1))
        .http2_keep_alive_interval(kind.ping_after())
        .keep_alive_timeout(KEEP_ALIVE_TIMEOUT)
        .keep_alive_while_idle(true)
        .initial_stream_window_size(STREAM_WINDOW_BYTES)
        .initial_connection_window_size(CONNECTION_WINDOW_BYTES)
        .connect_with_connector_lazy(connect)
}

/// The transport to all replicas of the cluster, including the local one.
pub struct NodePeers {
    pub(crate) replica: Replica,
    pub(crate) cluster: ClusterId,
    pub(crate) view: watch::Receiver<GossipView>,
    pub(crate) connections: Arc<Connections>,
    pub(crate) positions: Arc<DurablePositions>,
    pub(crate) peer_health: Arc<PeerHealth>,
    pub(crate) preferred_zone: Option<Zone>,
    pub(crate) references: SeriesReferences,
}

impl NodePeers {
    /// A client for `node`, if gossip knows its address and it has the data directory of the placement.
    fn client(&self, node: &NodeId, kind: ConnectionKind) -> Result<RpcClient, PeerError> {
        let unknown = || PeerError::Unreachable(format!("gossip has not reported {node} yet"));
        let member = self.view.borrow().member(node).ok_or_else(unknown)?.member.clone();
        let placement = self.replica.placement.load();
        let registered = placement.members.iter().find(|m| m.id == *node);
        // Nodes outside the member list receive heartbeats, but samples go only to members.
        let is_known =
            registered.map_or(kind == ConnectionKind::Control, |r| r.generation == member.generation);
        if !is_known {
            let text = format!("{node} runs with a different data directory from the one in the member list");
            return Err(PeerError::Unreachable(text));
        }
        Ok(self.connections.client(member.grpc_addr, kind))
    }

    /// Returns a client for heartbeats.
    pub(crate) fn control_client(&self, node: &NodeId) -> Result<RpcClient, PeerError> {
        self.client(node, ConnectionKind::Control)
    }

    /// A client for whole shards.
    pub(crate) fn transfer_client(&self, node: &NodeId) -> Result<RpcClient, PeerError> {
        Ok(self.client(node, ConnectionKind::Transfer)?.max_decoding_message_size(wire::FRAME_BYTES_MAX))
    }

    pub(crate) fn cluster_bytes(&self) -> bytes::Bytes {
        bytes::Bytes::copy_from_slice(self.cluster.0.as_bytes())
    }
}

impl Peers for NodePeers {
    async fn append(&self, to: &NodeId, request: AppendRequest) -> Result<Vec<BatchReply>, PeerError> {
        if *to == self.replica.id {
            return Ok(self.replica.append(request).await);
        }
        let client = self.client(to, ConnectionKind::Append)?;
        let call = |message| {
            let message = peer::AppendRequest { cluster: self.cluster_bytes(), ..message };
            let mut client = client.clone();
            async move { Ok(client.append(message).await.map_err(|e| wire::peer_error(&e))?.into_inner()) }
        };
        let reply = appends::send(&self.references, to, &request, call).await?;

        self.peer_health.backpressure().observe(to, reply.held_up);
        if let Some(durable) = &reply.durable {
            self.positions.observe_message(to, durable);
        }
        wire::append_reply(&request, reply)
    }

    async fn select(
        &self,
        to: &NodeId,
        request: SelectRequest,
        sink: SelectSink,
        positions: &PositionRecorder,
    ) -> Result<(), PeerError> {
        if *to == self.replica.id {
            positions.record(to, self.replica.position());
            return self.replica.select(request, sink).await;
        }
        let mut client = self.client(to, ConnectionKind::Read)?;
        let message = wire::select_request(self.cluster_bytes(), &request);
        let response = client.select(message).await.map_err(|e| wire::peer_error(&e))?;
        wire::position_of(&response).into_iter().for_each(|position| positions.record(to, position));
        let mut frames = response.into_inner();
        let mut collector = wire::SelectCollector::new(&request);
        while let Some(frame) = frames.message().await.map_err(|e| wire::peer_error(&e))? {
            if let Some(reply) = collector.add(frame, |shard, samples| sink.charge(shard, samples))? {
                sink.reply(vec![reply]).await;
            }
        }
        collector.finish()
    }

    async fn labels(
        &self,
        to: &NodeId,
        request: LabelsRequest,
        replies: mpsc::Sender<Replies<LabelsResponse>>,
        positions: &PositionRecorder,
    ) -> Result<(), PeerError> {
        if *to == self.replica.id {
            positions.record(to, self.replica.position());
            let Some(all) = self.replica.labels_inline(&request) else {
                return self.replica.labels(request, replies).await;
            };
            // The receiver is dropped once the read has enough responses.
            let _ = replies.send(all).await;
            return Ok(());
        }
        let mut client = self.client(to, ConnectionKind::Read)?;
        let message = wire::labels_request(self.cluster_bytes(), &request);
        let response = client.labels(message).await.map_err(|e| wire::peer_error(&e))?;
        wire::position_of(&response).into_iter().for_each(|position| positions.record(to, position));
        let mut responses = response.into_inner();
        while let Some(response) = responses.message().await.map_err(|e| wire::peer_error(&e))? {
            let responses = wire::shards_labels(&request, response)?;
            // The receiver is dropped once the read has enough responses.
            let _ = replies.send(responses).await;
        }
        Ok(())
    }

    async fn compare(&self, to: &NodeId, request: &CompareRequest) -> Result<CompareReply, PeerError> {
        let client = self.client(to, ConnectionKind::Read)?;
        let message = || comparison::request_message(self.cluster_bytes(), request);
        let reply = self.connections.comparisons.call(to, client, message).await;
        comparison::reply_from(&request.read, reply.map_err(|e| wire::peer_error(&e))?)
    }

    async fn cardinality(
        &self,
        to: &NodeId,
        request: CardinalityRequest,
    ) -> Result<CardinalityReply, PeerError> {
        if *to == self.replica.id {
            return Ok(self.replica.cardinality(request).await);
        }
        let mut client = self.client(to, ConnectionKind::Read)?;
        let message = wire::count_request(self.cluster_bytes(), &request);
        let reply = client.count(message).await.map_err(|e| wire::peer_error(&e))?;
        wire::count_reply(reply.into_inner())
    }

    async fn changes(
        &self,
        to: &NodeId,
        tenants: &[TenantId],
        since: Option<ReplicaPosition>,
    ) -> Result<ReplicaChanges, PeerError> {
        if *to == self.replica.id {
            return Ok(self.replica.changes(tenants, since));
        }
        let mut client = self.client(to, ConnectionKind::Read)?;
        let (cluster, tenants) = (self.cluster_bytes(), tenants.iter().map(ToString::to_string).collect());
        let message = peer::ChangesRequest { cluster, tenants, since: since.map(wire::position) };
        let reply = client.changes(message).await.map_err(|e| wire::peer_error(&e))?.into_inner();
        let now = wire::position_from(reply.now.unwrap_or_default());
        Ok(ReplicaChanges { now, from: TimestampMs(reply.from_ms) })
    }

    async fn clean_tombstones(&self, to: &NodeId) -> Result<(), PeerError> {
        if *to == self.replica.id {
            return self.replica.clean_tombstones().await;
        }
        let mut client = self.client(to, ConnectionKind::Read)?;
        let message = peer::CleanTombstonesRequest { cluster: self.cluster_bytes() };
        client.clean_tombstones(message).await.map_err(|e| wire::peer_error(&e))?;
        Ok(())
    }

    async fn push_placement(&self, to: &NodeId, placement: &Placement) -> Result<(), PeerError> {
        placements::offer(self.client(to, ConnectionKind::Append)?, placement)
            .await
            .map_err(|e| wire::peer_error(&e))
    }

    fn local_hashes(&self, shard: ShardId, selection: &Selection) -> ShardHashes {
        self.replica.engine.shard_hashes(shard, selection.start, selection.end)
    }

    fn local_summed_hashes(&self, shards: &[ShardId], selection: &Selection) -> ShardHashes {
        self.replica.engine.summed_hashes(shards, selection.start, selection.end)
    }

    fn is_in_same_zone(&self, node: &NodeId) -> bool {
        self.view
            .borrow()
            .member(node)
            .is_some_and(|state| self.preferred_zone.as_ref() == Some(&state.member.zone))
    }

    fn is_alive(&self, node: &NodeId) -> bool {
        *node == self.replica.id || (self.view.borrow().is_alive(node) && self.peer_health.is_healthy(node))
    }

    fn is_overloaded(&self, node: &NodeId) -> bool {
        self.peer_health.backpressure().is_peer_overloaded(node)
    }
}

#[cfg(test)]
mod tests {
    use tokio::net::TcpListener;
    use tokio::time::timeout;

    use super::*;

    fn connections(control_runtime: Handle) -> Connections {
        let token = ClusterToken::derive(&[b"a secret of sixteen bytes"]);
        Connections::new(token, None, control_runtime, Handle::current())
    }

    #[tokio::test]
    async fn reads_do_not_use_the_control_runtime() {
        // No thread runs the tasks of this runtime.
        let stalled = tokio::runtime::Builder::new_current_thread().build().unwrap();
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let mut client = connections(stalled.handle().clone()).reader(listener.local_addr().unwrap());
        tokio::spawn(async move { client.changes(peer::ChangesRequest::default()).await });
        let accepted = timeout(Duration::from_secs(30), listener.accept()).await;
        stalled.shutdown_background();
        assert!(accepted.is_ok());
    }

    #[tokio::test]
    async fn calls_to_a_silent_peer_fail_on_every_kind_of_connection() {
        use ConnectionKind::{Append, Control, Read, Transfer};
        // The kernel accepts the connections, but nothing responds.
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let (address, connections) = (listener.local_addr().unwrap(), connections(Handle::current()));
        let calls = [Append, Read, Transfer, Control].map(async |kind| {
            let mut client = connections.client(address, kind);
            let outcome = timeout(Duration::from_secs(20), client.changes(peer::ChangesRequest::default()));
            assert!(matches!(outcome.await, Ok(Err(_))), "{kind:?}");
        });
        futures::future::join_all(calls).await;
    }
}
