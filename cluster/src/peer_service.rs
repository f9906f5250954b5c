//! The gRPC service for calls from other nodes.

use std::ops::ControlFlow;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use anyhow::Context as _;
use futures::StreamExt as _;
use futures::stream::{self, BoxStream};
use prost::Message as _;
use saturn_model::is_simple_regex;
use saturn_model::work::CancelOnDrop;
use saturn_model::{MemoryPool, OutOfMemory, TenantId, WireError};
use saturn_proto::peer::peer_server::{Peer, PeerServer};
use saturn_proto::{convert, peer};
use saturn_replication::{LabelsResponse, PlacementHandle, ReplicaChanges, Replies, SelectRequest};
use saturn_ring::{ClusterId, Epoch, Generation, Member, NodeId, Placement};
use tokio::net::TcpListener;
use tokio::sync::{mpsc, watch};
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Request, Response, Status, Streaming};
use tracing::{Instrument as _, Span};
use uuid::Uuid;

use crate::joining::recovery::RecoveryParticipant;
use crate::joining::stage::JoinStage;
use crate::joining::{formation, registration};
use crate::membership::durability::DurablePositions;
use crate::membership::gossip::GossipView;
use crate::membership::metadata_version::SUPPORTED_VERSION;
use crate::membership::peer_health::PeerHealth;
use crate::metadata::raft::starting_log::StartingLog;
use crate::metadata::raft::{BootstrapPhase, GroupId, ProposeError, RaftGroups, Voter};
use crate::operator::canary;
use crate::peers::appends::messages;
use crate::peers::relay::Route;
use crate::peers::replica::Replica;
use crate::peers::rpc_auth::ClusterToken;
use crate::peers::tls::NodeTls;
use crate::peers::{clients, comparison, listener, placements, spans, wire};
use crate::runtime::failpoints;
use crate::runtime::tasks;
use crate::services::registry::Services;
use crate::shards::history;
use crate::shards::transfer::source;

/// The most and the longest regular expressions that are compiled on the async threads.
const SIMPLE_REGEXES_MAX: usize = 4;
const SIMPLE_REGEX_BYTES_MAX: usize = 512;
/// Size at which a frame of a response is sent.
const FRAME_BYTES: usize = 1 << 20;
/// Frames that may wait for the network before reading pauses.
const FRAMES_WAITING_MAX: usize = 2;
/// Maximum number of queued batches of label responses.
const LABELS_WAITING_MAX: usize = 16;
/// How long an append waits for a new member to start serving. Well below the timeout of a write.
const NEW_MEMBER_WAIT: Duration = Duration::from_secs(5);

/// Handles the RPCs of other nodes.
pub(crate) struct PeerService {
    pub(crate) me: Member,
    pub(crate) view: watch::Receiver<GossipView>,
    /// Set when this node has agreed that another one forms the cluster with it.
    pub(crate) is_initial_member: Arc<AtomicBool>,
    pub(crate) stage: watch::Receiver<JoinStage>,
    pub(crate) streams: source::TransferSource,
    /// The memory budget of all requests.
    pub(crate) memory: MemoryPool,
    pub(crate) positions: Arc<DurablePositions>,
    /// Set before the node has a placement to answer with.
    pub(crate) starting_log: Arc<OnceLock<StartingLog>>,
    pub(crate) peer_health: Arc<PeerHealth>,
    /// The services that handle requests and queries from other nodes.
    pub(crate) services: Services,
    pub(crate) recovery: RecoveryParticipant,
    /// Set when this node stops serving.
    pub(crate) left: watch::Receiver<bool>,
}

type ComparisonStream = BoxStream<'static, Result<peer::CompareReply, Status>>;
type LabelsStream = BoxStream<'static, Result<peer::ShardLabels, Status>>;
type FrameStream = BoxStream<'static, Result<peer::SelectFrame, Status>>;
type PieceStream = BoxStream<'static, Result<peer::QueryPiece, Status>>;

impl PeerService {
    /// This node's replica, if the caller belongs to the same cluster.
    fn replica(&self, cluster: &[u8]) -> Result<Replica, Status> {
        replica_of(&self.stage, cluster)
    }

    /// Waits for this node to serve, if it is registering and holds no shard yet.
    ///
    /// A shard can start moving to a new member as soon as it is in the member list, shortly before it serves.
    /// With one replica, writes to that shard need the new member, so rejecting them would fail them.
    async fn wait_if_new_member(&self) {
        let is_new_member = |stage: &JoinStage| match stage {
            JoinStage::Registering(client) => {
                !client.placement.load().shards.iter().any(|record| record.slots.contains(&self.me.id))
            }
            JoinStage::Joining | JoinStage::Placed(_) | JoinStage::Serving(_) => false,
        };
        if is_new_member(&self.stage.borrow()) {
            let mut stage = self.stage.clone();
            // After a timeout, the caller rejects the append.
            let _ =
                tokio::time::timeout(NEW_MEMBER_WAIT, stage.wait_for(|stage| !is_new_member(stage))).await;
        }
    }
}

impl PeerService {
    /// This node's metadata, if the caller belongs to the same cluster.
    fn metadata(&self, cluster: &[u8]) -> Result<(Arc<PlacementHandle>, Arc<RaftGroups>), Status> {
        let leader_client = self.stage.borrow().leader_client().cloned().ok_or_else(not_joined)?;
        check_cluster(cluster, &leader_client.placement)?;
        Ok((leader_client.placement, leader_client.groups))
    }

    /// Returns whether this node has its disk's data and sees the node alive with this generation. See
    /// `ConfirmReply`.
    fn vouches_for(&self, id: &NodeId, generation: Generation) -> bool {
        let view = self.view.borrow();
        let is_seen = view.is_alive(id) && view.member(id).is_some_and(|s| s.member.generation == generation);
        is_seen && self.stage.borrow().serving().is_some() && !self.recovery.healing.is_refilling_disk()
    }

    /// This node's placement, once it has one.
    fn placement(&self) -> Option<Arc<PlacementHandle>> {
        self.stage.borrow().placement().cloned()
    }

    /// This node's placement, if it differs from the caller's.
    fn placement_unlike(
        &self,
        caller: &peer::PullPlacementRequest,
    ) -> Result<Option<Arc<Placement>>, Status> {
        let Some(handle) = self.placement() else { return Ok(None) };
        if !caller.cluster.is_empty() {
            check_cluster(&caller.cluster, &handle)?;
            // It may have changes that a majority has lost, and that this node is about to give up.
            if !self.positions.is_verified().load(Ordering::Acquire) {
                return Err(Status::unavailable("this node is still checking its disk"));
            }
        }
        Ok(Some(handle.load()).filter(|placement| placement.fingerprint() != caller.fingerprint))
    }
}

fn replica_of(stage: &watch::Receiver<JoinStage>, cluster: &[u8]) -> Result<Replica, Status> {
    let replica = stage.borrow().serving().map(|serving| serving.handles.replica.clone());
    let replica = replica.ok_or_else(not_joined)?;
    check_cluster(cluster, &replica.placement)?;
    Ok(replica)
}

fn not_joined() -> Status {
    Status::unavailable("this node has not joined a cluster yet")
}

fn check_cluster(theirs: &[u8], placement: &PlacementHandle) -> Result<(), Status> {
    let mine = placement.load().cluster;
    if cluster_from(theirs)? == mine {
        Ok(())
    } else {
        Err(Status::failed_precondition(format!("this node belongs to another cluster, {mine}")))
    }
}

/// Serves other nodes until `stop` resolves, and then completes the calls in progress.
pub(crate) fn serve(
    service: PeerService,
    (token, tls): (ClusterToken, Option<NodeTls>),
    listener: TcpListener,
    stop: impl Future<Output = ()> + Send + 'static,
) -> impl Future<Output = anyhow::Result<()>> + Send + 'static {
    let service = PeerServer::new(service)
        .max_decoding_message_size(wire::MESSAGE_BYTES_MAX)
        .max_encoding_message_size(wire::MESSAGE_BYTES_MAX);
    let check = move |request| token.check(request);
    let service = tonic::service::interceptor::InterceptedService::new(service, check);
    let server = tonic::transport::Server::builder()
        .initial_stream_window_size(clients::STREAM_WINDOW_BYTES)
        .initial_connection_window_size(clients::CONNECTION_WINDOW_BYTES)
        .http2_keepalive_interval(Some(clients::SERVER_PING_AFTER))
        .http2_keepalive_timeout(Some(clients::KEEP_ALIVE_TIMEOUT))
        .trace_fn(|request| spans::from_headers(request.headers(), || method(request.uri())))
        .add_service(service)
        .serve_with_incoming_shutdown(listener::connections(listener, tls), stop);
    async move { server.await.context("the RPC server failed") }
}

/// Returns the method name of a gRPC path, such as `Select` for `/saturn.Peer/Select`.
fn method(uri: &http::Uri) -> String {
    uri.path().rsplit('/').next().unwrap_or_default().to_owned()
}

/// Returns whether a group may still need to be created, which is the case until it commits its first change.
/// Returns `None` if there is no such group.
fn bootstrap_phase_of(placement: &Placement, group: GroupId) -> Option<BootstrapPhase> {
    let is_first = match group.shard() {
        Some(shard) => placement.record(shard)?.epoch == Epoch::FIRST,
        None if group == GroupId::CLUSTER => placement.version <= 1,
        None => return None,
    };
    Some(if is_first { BootstrapPhase::Possible } else { BootstrapPhase::Over })
}

fn cluster_from(bytes: &[u8]) -> Result<ClusterId, Status> {
    let id = Uuid::from_slice(bytes).map(ClusterId);
    id.map_err(|_| Status::invalid_argument("the cluster id is not 16 bytes"))
}

fn invalid(error: WireError) -> Status {
    Status::invalid_argument(error.to_string())
}

fn out_of_memory(error: OutOfMemory) -> Status {
    Status::resource_exhausted(error.to_string())
}

/// Whether the matchers may take long to compile.
fn is_costly(matchers: &[peer::Matcher]) -> bool {
    use peer::matcher::Op;
    let patterns = matchers.iter().filter(|matcher| matches!(matcher.op(), Op::Regex | Op::NotRegex));
    let patterns = Vec::from_iter(patterns.map(|matcher| &matcher.value[..]));
    patterns.len() > SIMPLE_REGEXES_MAX
        || patterns.iter().any(|pattern| pattern.len() > SIMPLE_REGEX_BYTES_MAX || !is_simple_regex(pattern))
}

/// Decodes a read request. A tenant's regular expressions can take long to compile, so that happens off the
/// async threads, which also serve Raft.
async fn decode_read<T: Send + 'static>(
    is_costly: bool,
    decode: impl FnOnce() -> Result<T, WireError> + Send + 'static,
) -> Result<T, Status> {
    if !is_costly {
        return decode().map_err(invalid);
    }
    tokio::task::spawn_blocking(decode).await.map_err(|e| Status::internal(e.to_string()))?.map_err(invalid)
}

async fn compare(replica: Replica, message: peer::CompareRequest) -> Result<peer::CompareReply, Status> {
    let read = message.read.unwrap_or_default();
    let is_costly = read.selection.as_ref().is_some_and(|selection| is_costly(&selection.matchers));
    let request = decode_read(is_costly, move || comparison::request_from(&read, message.basis)).await?;
    let reply = comparison::compare(replica, request).await.map_err(|e| Status::internal(e.to_string()))?;
    Ok(comparison::reply_message(reply))
}

/// Reads shard after shard, no faster than the caller takes the frames, and stops when it is gone.
fn send_series(
    replica: &Replica,
    request: &SelectRequest,
    frames: &mpsc::Sender<Result<peer::SelectFrame, Status>>,
) {
    for (shard, epoch) in &request.shards {
        let mut writer = wire::FrameWriter::new(*shard, FRAME_BYTES);
        let read = replica.read_shard((*shard, *epoch), request, |_, series| {
            let sent = writer.push(series).is_none_or(|frame| frames.blocking_send(Ok(frame)).is_ok());
            if sent { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
        });
        if frames.blocking_send(Ok(writer.finish(read))).is_err() {
            return;
        }
    }
}

#[tonic::async_trait]
impl Peer for PeerService {
    type SelectStream = FrameStream;
    type ComparisonsStream = ComparisonStream;
    type LabelsStream = LabelsStream;
    type StreamShardStream = source::FrameStream;
    type QueryStream = PieceStream;
    type FetchPlacementStream = placements::PieceStream;

    async fn append(
        &self,
        request: Request<peer::AppendRequest>,
    ) -> Result<Response<peer::AppendReply>, Status> {
        let message = request.into_inner();
        // The batches take about as much memory as the message.
        let held = self.memory.reserve(2 * messages::decompressed_bytes(&message)).map_err(out_of_memory)?;
        self.wait_if_new_member().await;
        let replica = self.replica(&message.cluster)?;

        let message = messages::decompress(message).map_err(invalid)?;
        let expanded = self.memory.reserve(messages::expanded_bytes(&message)).map_err(out_of_memory)?;
        let Some(received) = messages::decode(&message, &replica.engine).map_err(invalid)? else {
            return Ok(Response::new(peer::AppendReply::default()));
        };
        drop(message);

        // The append runs in its own task, so that it is completed even if the caller hangs up.
        let engine = replica.engine.clone();
        let placement = Arc::clone(&replica.placement);
        let appending = async move {
            let _held = [held, expanded];
            replica.append(received.request).await
        };
        let append = tokio::spawn(appending.in_current_span());
        let replies = append.await.map_err(|e| Status::internal(e.to_string()))?;

        let is_overloaded =
            self.peer_health.backpressure().is_overloaded(placement.idle_time(), engine.last_sync_time());
        let mut reply =
            wire::append_reply_message(replies, Some(self.positions.own_message()), is_overloaded);
        received.wanted.add_to(&mut reply, &engine);
        Ok(Response::new(reply))
    }

    async fn comparisons(
        &self,
        request: Request<Streaming<peer::CompareRequest>>,
    ) -> Result<Response<ComparisonStream>, Status> {
        // The server waits for open streams before it stops.
        let ended =
            tokio::time::timeout(comparison::streams::SERVED_FOR, tasks::until_true(self.left.clone()));
        let stage = self.stage.clone();
        let span = Span::current();
        let answer = move |message: Result<peer::CompareRequest, Status>| {
            let request = message.and_then(|message| {
                let cluster = message.read.as_ref().map_or(&[][..], |read| &read.cluster);
                Ok((replica_of(&stage, cluster)?, message))
            });
            let comparing = async move {
                let (replica, message) = request?;
                compare(replica, message).await
            };
            comparing.instrument(span.clone())
        };
        Ok(Response::new(request.into_inner().take_until(ended).then(answer).boxed()))
    }

    async fn history(
        &self,
        request: Request<peer::HistoryRequest>,
    ) -> Result<Response<peer::HistoryReply>, Status> {
        let message = request.into_inner();
        // The index rows of the series take several times the size of their labels.
        let held = self.memory.low_priority().reserve(3 * message.encoded_len()).map_err(out_of_memory)?;
        let replica = self.replica(&message.cluster)?;
        history::replica::handle(replica, message, held).await.map(Response::new)
    }

    async fn find(&self, request: Request<peer::FindRequest>) -> Result<Response<peer::FindReply>, Status> {
        let message = request.into_inner();
        self.replica(&message.cluster)?;
        let serving = self.stage.borrow().serving().cloned().ok_or_else(not_joined)?;
        let selection =
            message.selection.ok_or_else(|| Status::invalid_argument("the selection is missing"))?;
        let selection = convert::selection_from_message(&selection).map_err(invalid)?;
        let found = canary::find(&serving.handles.coordinator, &selection, &self.memory).await;
        Ok(Response::new(peer::FindReply { found: found.map_err(Status::unavailable)? }))
    }

    async fn select(&self, request: Request<peer::SelectRequest>) -> Result<Response<FrameStream>, Status> {
        let message = request.into_inner();
        let replica = self.replica(&message.cluster)?;
        let is_costly = message.selection.as_ref().is_some_and(|selection| is_costly(&selection.matchers));
        let request = decode_read(is_costly, move || wire::select_request_from(&message)).await?;
        let memory = self.memory.low_priority();
        let held = memory.reserve(FRAME_BYTES * (FRAMES_WAITING_MAX + 1)).map_err(out_of_memory)?;
        let (frames, response) = mpsc::channel(FRAMES_WAITING_MAX);
        let (span, cancel) = (Span::current(), CancelOnDrop::default());
        let (token, position) = (cancel.token(), replica.position());
        tokio::task::spawn_blocking(move || {
            let _held = held;
            span.in_scope(|| token.run(|| send_series(&replica, &request, &frames)));
        });
        // The stream is dropped when the caller hangs up.
        Ok(wire::response_at(position, ReceiverStream::new(response).inspect(move |_| _ = &cancel).boxed()))
    }

    async fn labels(&self, request: Request<peer::LabelsRequest>) -> Result<Response<LabelsStream>, Status> {
        let message = request.into_inner();
        let replica = self.replica(&message.cluster)?;
        let is_together = message.together;
        let is_costly = message.selection.as_ref().is_some_and(|selection| is_costly(&selection.matchers));
        let request = decode_read(is_costly, move || wire::labels_request_from(&message)).await?;
        let position = replica.position();
        let encode = move |replies: Replies<LabelsResponse>| {
            let mut responses: Vec<_> = replies.into_iter().map(wire::shard_labels_message).collect();
            if is_together && let Some(last) = responses.pop() {
                responses = vec![peer::ShardLabels { others: responses, ..last }];
            }
            stream::iter(responses.into_iter().map(Ok))
        };
        // A response that is complete before its headers are sent takes one packet.
        if let Some(compared) = replica.labels_inline(&request) {
            return Ok(wire::response_at(position, encode(compared).boxed()));
        }
        let (replies, responses) = mpsc::channel(LABELS_WAITING_MAX);
        let responding = async move {
            let outcome = tokio::select! {
                outcome = replica.labels(request, replies.clone()) => outcome,
                () = replies.closed() => Ok(()),
            };
            // The caller notices that shards are missing.
            if let Err(error) = outcome {
                tracing::warn!(%error, "cannot serve a label query from another node");
            }
        };
        tokio::spawn(responding.in_current_span());
        Ok(wire::response_at(position, ReceiverStream::new(responses).flat_map(encode).boxed()))
    }

    async fn count(
        &self,
        request: Request<peer::CountRequest>,
    ) -> Result<Response<peer::CountReply>, Status> {
        let message = request.into_inner();
        let replica = self.replica(&message.cluster)?;
        let request =
            decode_read(is_costly(&message.matchers), move || wire::count_request_from(&message)).await?;
        Ok(Response::new(wire::count_reply_message(replica.cardinality(request).await)))
    }

    async fn clean_tombstones(
        &self,
        request: Request<peer::CleanTombstonesRequest>,
    ) -> Result<Response<peer::CleanTombstonesReply>, Status> {
        let replica = self.replica(&request.into_inner().cluster)?;
        replica.clean_tombstones().await.map_err(|e| Status::unavailable(e.to_string()))?;
        Ok(Response::new(peer::CleanTombstonesReply {}))
    }

    async fn stream_shard(
        &self,
        request: Request<peer::StreamShardRequest>,
    ) -> Result<Response<source::FrameStream>, Status> {
        let message = request.into_inner();
        let replica = self.replica(&message.cluster)?;
        let request = source::stream_request_from(&message).map_err(invalid)?;
        Ok(Response::new(self.streams.start(replica, request)?))
    }

    async fn shard_digest(
        &self,
        request: Request<peer::ShardDigestRequest>,
    ) -> Result<Response<peer::ShardDigestReply>, Status> {
        let message = request.into_inner();
        let replica = self.replica(&message.cluster)?;
        let (shard, windows) = source::digest_request_from(&message).map_err(invalid)?;
        Ok(Response::new(self.streams.digest(replica, shard, windows).await?))
    }

    async fn shard_checksums(
        &self,
        request: Request<peer::ShardChecksumsRequest>,
    ) -> Result<Response<peer::ShardChecksumsReply>, Status> {
        let message = request.into_inner();
        let replica = self.replica(&message.cluster)?;
        let catch_up = Arc::clone(self.peer_health.catch_up());
        let reply =
            tasks::spawn_low_priority(move || source::checksums_reply(&replica, &catch_up, &message)).await;
        Ok(Response::new(reply.map_err(|error| Status::internal(error.to_string()))?.map_err(invalid)?))
    }

    async fn list_windows(
        &self,
        request: Request<peer::ListWindowsRequest>,
    ) -> Result<Response<peer::ListWindowsReply>, Status> {
        let message = request.into_inner();
        let replica = self.replica(&message.cluster)?;
        let listed = tokio::task::spawn_blocking(move || source::list_windows(&replica, &message)).await;
        Ok(Response::new(listed.map_err(|error| Status::internal(error.to_string()))?.map_err(invalid)?))
    }

    async fn fetch_placement(
        &self,
        request: Request<peer::PullPlacementRequest>,
    ) -> Result<Response<placements::PieceStream>, Status> {
        let placement = self.placement_unlike(request.get_ref())?;
        Ok(Response::new(placements::respond_to_fetch(placement, request.get_ref().version)))
    }

    async fn offer_placement(
        &self,
        request: Request<Streaming<peer::PlacementPiece>>,
    ) -> Result<Response<peer::OfferPlacementReply>, Status> {
        let leader_client = self.stage.borrow().leader_client().cloned().ok_or_else(not_joined)?;
        placements::accept_offer(leader_client.placement, request.into_inner()).await.map(Response::new)
    }

    async fn push_record(
        &self,
        request: Request<peer::PushRecordRequest>,
    ) -> Result<Response<peer::PushRecordReply>, Status> {
        let message = request.into_inner();
        let (handle, _) = self.metadata(&message.cluster)?;
        let shard = saturn_proto::convert::shard_from_number(message.shard).map_err(invalid)?;
        let record = message.record.ok_or_else(|| Status::invalid_argument("the request has no record"))?;
        let record = wire::record_from(record).map_err(|e| Status::invalid_argument(e.to_string()))?;
        let adopt = tokio::task::spawn_blocking(move || handle.adopt(shard, record));
        let adopted = adopt.await.map_err(|e| Status::internal(e.to_string()))?;
        adopted.map_err(|e| Status::failed_precondition(e.to_string()))?;
        failpoints::hit("source: record adopted");
        Ok(Response::new(peer::PushRecordReply {}))
    }

    async fn raft(&self, request: Request<peer::RaftRequest>) -> Result<Response<peer::RaftReply>, Status> {
        let message = request.into_inner();
        let (placement, groups) = self.metadata(&message.cluster)?;
        let bootstrap_phase = bootstrap_phase_of(&placement.load(), GroupId(message.group))
            .ok_or_else(|| Status::invalid_argument(format!("there is no Raft group {}", message.group)))?;
        let is_disk_hung = self.peer_health.disk().probes().is_hung();
        // The handler runs in its own task, so that a caller that hangs up does not cancel it.
        let response =
            tokio::spawn(async move { groups.handle_message(&message, bootstrap_phase, is_disk_hung).await });
        let payload = response.await.map_err(|e| Status::internal(e.to_string()))?;
        let payload = payload.map_err(|e| Status::failed_precondition(format!("{e:#}")))?;
        Ok(Response::new(peer::RaftReply { payload: payload.into() }))
    }

    async fn propose(
        &self,
        request: Request<peer::ProposeRequest>,
    ) -> Result<Response<peer::ProposeReply>, Status> {
        let message = request.into_inner();
        let (_, groups) = self.metadata(&message.cluster)?;
        Ok(Response::new(groups.handle_proposal(&message).await))
    }

    async fn confirm(
        &self,
        request: Request<peer::ConfirmRequest>,
    ) -> Result<Response<peer::ConfirmReply>, Status> {
        let message = request.into_inner();
        let (placement, leader_client) = {
            let stage = self.stage.borrow();
            (stage.placement().cloned().ok_or_else(not_joined)?, stage.leader_client().cloned())
        };
        check_cluster(&message.cluster, &placement)?;
        let id = NodeId::new(&message.node).map_err(|e| Status::invalid_argument(e.to_string()))?;
        let generation = Uuid::from_slice(&message.generation);
        let generation =
            generation.map_err(|_| Status::invalid_argument("the generation is not 16 bytes"))?;
        // A node can report remembered positions before it takes part in Raft groups.
        let mut reply = match leader_client.filter(|_| !message.position_only) {
            Some(leader_client) => {
                registration::check_member(&leader_client, &id, (Voter(generation), message.speaks)).await
            }
            None => peer::ConfirmReply::default(),
        };
        reply.remembered = self.positions.remembered_message(&id, Generation(generation));
        reply.saved = self.positions.saved_message(&id, Generation(generation));
        if let Some(log) = self.starting_log.get().filter(|_| message.position_only) {
            log.add_new_terms(&message.new_terms);
            reply.new_terms = log.new_terms();
            reply.may_drop_log = log.is_kept.get().is_none();
            let has_served = self.peer_health.has_served(&id);
            let compare = || log.lacking_groups(Voter(generation), &message.committed, has_served);
            reply.lacking_groups = tokio::task::block_in_place(compare)
                .map_err(|error| Status::unavailable(format!("cannot read the Raft log: {error:#}")))?;
        }
        reply.vouches = self.vouches_for(&id, Generation(generation));
        Ok(Response::new(reply))
    }

    async fn agree_on_founder(
        &self,
        request: Request<peer::FounderRequest>,
    ) -> Result<Response<peer::FounderReply>, Status> {
        let version = self.placement().map_or(0, |placement| placement.load().version);
        let view = self.view.borrow().clone();
        let response = formation::handle_formation_proposal(&self.me, &view, version, request.get_ref());
        if response.is_ok() {
            self.is_initial_member.store(true, Ordering::Release);
        }
        let (objection, stores_nothing) =
            (response.err().unwrap_or_default(), self.peer_health.is_frontend(&self.me.id));
        Ok(Response::new(peer::FounderReply { objection, stores_nothing, speaks: SUPPORTED_VERSION }))
    }

    async fn ask(&self, request: Request<peer::AskRequest>) -> Result<Response<peer::AskReply>, Status> {
        use peer::ask_reply::Outcome;
        let message = request.into_inner();
        let leader_client = self.stage.borrow().leader_client().cloned().ok_or_else(not_joined)?;
        check_cluster(&message.cluster, &leader_client.placement)?;
        let shard = message.shard.map(convert::shard_from_number).transpose().map_err(invalid)?;

        let outcome =
            self.services.dispatch(&leader_client.groups, &message.service, shard, message.question).await;
        let rejection_status = match &outcome {
            Err(ProposeError::Service(rejection)) => rejection.status.into(),
            _ => 0,
        };
        let outcome = match outcome {
            Ok(response) => Outcome::Answer(response),
            Err(ProposeError::NotLeader(leader)) => {
                Outcome::Leader(leader.map(|id| id.to_string()).unwrap_or_default())
            }
            Err(error) => Outcome::Unavailable(error.to_string()),
        };
        Ok(Response::new(peer::AskReply { outcome: Some(outcome), rejection_status }))
    }

    async fn relay(
        &self,
        request: Request<peer::RelayRequest>,
    ) -> Result<Response<peer::RelayReply>, Status> {
        let peer::RelayRequest { cluster, target, call } = request.into_inner();
        let (_, groups) = self.metadata(&cluster)?;
        let target = NodeId::new(&target).map_err(|e| Status::invalid_argument(e.to_string()))?;
        let call = call.ok_or_else(|| Status::invalid_argument("the request has no call"))?;

        let client = groups.control().client(&target).map_err(Status::unavailable)?;
        Route::Direct(client).send(call).await.map(Response::new)
    }

    async fn changes(
        &self,
        request: Request<peer::ChangesRequest>,
    ) -> Result<Response<peer::ChangesReply>, Status> {
        let peer::ChangesRequest { cluster, tenants, since } = request.into_inner();
        let replica = self.replica(&cluster)?;
        let tenants: Result<Vec<TenantId>, _> = tenants.iter().map(|tenant| TenantId::new(tenant)).collect();
        let tenants = tenants.map_err(|e| Status::invalid_argument(e.to_string()))?;
        let ReplicaChanges { now, from } = replica.changes(&tenants, since.map(wire::position_from));
        let is_disk_stalled = self.peer_health.disk().probes().is_stalled();
        Ok(Response::new(peer::ChangesReply {
            now: Some(wire::position(now)),
            from_ms: from.0,
            is_disk_stalled,
        }))
    }

    async fn query(&self, request: Request<peer::QueryRequest>) -> Result<Response<PieceStream>, Status> {
        let query = request.into_inner();
        self.replica(&query.cluster)?;
        let response = self.services.dispatch_query(query).await;
        let response = response.ok_or_else(|| Status::unavailable("this node cannot serve the query now"))?;
        Ok(Response::new(response.into_stream()))
    }

    async fn spans(
        &self,
        request: Request<peer::SpansRequest>,
    ) -> Result<Response<peer::SpansReply>, Status> {
        let peer::SpansRequest { cluster, trace } = request.into_inner();
        self.metadata(&cluster)?;
        Ok(Response::new(peer::SpansReply { spans: spans::buffered(&trace) }))
    }

    async fn recover(
        &self,
        request: Request<peer::RecoverRequest>,
    ) -> Result<Response<peer::RecoverReply>, Status> {
        let peer::RecoverRequest { cluster, step } = request.into_inner();
        let leader_client = self.stage.borrow().leader_client().cloned().ok_or_else(not_joined)?;
        check_cluster(&cluster, &leader_client.placement)?;
        let take = || {
            anyhow::Ok(serde_json::to_vec(
                &self.recovery.run_step(&leader_client, &serde_json::from_slice(&step)?)?,
            )?)
        };
        let state = take().map_err(|error| Status::unavailable(format!("{error:#}")))?;
        Ok(Response::new(peer::RecoverReply { state: state.into() }))
    }

    async fn greet(&self, request: Request<peer::Greeting>) -> Result<Response<peer::Greeting>, Status> {
        let heartbeat = request.into_inner();
        let cluster = cluster_from(&heartbeat.cluster)?;
        // A node without a placement can report its health, too.
        if let Some(placement) = self.placement() {
            check_cluster(&heartbeat.cluster, &placement)?;
        }
        Ok(Response::new(self.peer_health.handle_heartbeat(heartbeat, cluster)))
    }
}
