//! Tests of shard transfers between two engines on loopback, with connections that break.

use std::net::SocketAddr;
use std::num::NonZeroU64;
use std::path::Path;
use std::sync::atomic::{AtomicUsize, Ordering};

use saturn_model::{
    Buckets, Exemplar, Fingerprint, Histogram, Labels, MemoryPool, MetricMetadata, MetricType, Sample,
    Selection, ShardBatch, TenantId, WINDOW_MS,
};
use saturn_proto::peer::peer_server::PeerServer;
use saturn_replication::PlacementHandle;
use saturn_ring::{
    ClusterId, Generation, Liveness, Member, MemberState, Placement, PlacementMember, ShardRecord, Zone,
};
use saturn_storage::{EXPORT_BYTES_MAX, EngineOptions, GroupLog};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpStream};
use tokio::runtime::Handle;
use tokio_stream::wrappers::TcpListenerStream;
use uuid::Uuid;

use super::*;
use crate::joining::recovery::RecoveryParticipant;
use crate::joining::stage::{JoinStage, ServingState};
use crate::membership::data_dir::{DataDir, NodeRole};
use crate::membership::durability::DurablePositions;
use crate::membership::gossip::GossipView;
use crate::membership::losses::LocalLosses;
use crate::membership::metadata_version::MetadataVersion;
use crate::membership::peer_health::PeerHealth;
use crate::metadata::leader_client::LeaderClient;
use crate::metadata::raft::{ControlClient, RaftGroups, Voter};
use crate::peer_service::PeerService;
use crate::peers::clients::Connections;
use crate::peers::replica::{AppendLocks, Replica};
use crate::peers::rpc_auth::ClusterToken;
use crate::runtime::clock::Clock;
use crate::shards::healing::state::HealingState;
use crate::shards::moves::Mover;
use crate::{Coordinator, ServingHandles};

const SHARD: ShardId = ShardId(2);

fn node_id(name: &str) -> NodeId {
    NodeId::new(name).expect("valid")
}

/// Returns a placement of three members, of which `a` and `b` run in the test.
fn placement() -> Placement {
    let member = |name: &str| {
        PlacementMember::new(node_id(name), Generation(Uuid::nil()), Zone::new(name).expect("valid"))
    };
    let members = ["a", "b", "c"].map(member);
    Placement::form(ClusterId(Uuid::nil()), &members, 4, 3).expect("enough nodes")
}

fn replica(name: &str, dir: &Path) -> Replica {
    let engine = Engine::open(EngineOptions::new(dir.join(name)), &mut Registry::default()).expect("opened");
    let placement = Arc::new(PlacementHandle::new(placement(), |_| Ok(None)));
    let losses = LocalLosses::open(&dir.join(name), &node_id(name), Default::default()).expect("opened");
    Replica::new(node_id(name), engine, placement, AppendLocks::new(), Arc::new(losses))
}

fn positions(replica: &Replica) -> Arc<DurablePositions> {
    Arc::new(DurablePositions::new(replica.engine.clone(), Generation(Uuid::nil())))
}

fn peer_health(name: &str, engine: Engine) -> Arc<PeerHealth> {
    let mut registry = Registry::default();
    let clock = Arc::new(Clock::open("/nonexistent/clock.json".into(), &mut registry));
    Arc::new(PeerHealth::new(node_id(name), NodeRole::Member, clock, engine, &mut registry))
}

/// Serves the replica on loopback.
async fn serve(replica: Replica) -> SocketAddr {
    let (positions, neighbours) = (positions(&replica), peer_health("a", replica.engine.clone()));
    let dir = tempfile::tempdir().expect("temporary directory");
    let healing = Arc::new(HealingState::new(replica.id.clone(), Arc::clone(&replica.losses)));
    let stage = watch::channel(serving(replica, dir.path()).await).1;
    let me = member(([127, 0, 0, 1], 1).into());
    let recovery = RecoveryParticipant {
        me: me.clone(),
        data: DataDir::open(&dir.path().join("node"), &me.id, None).expect("opened"),
        peer_health: Arc::clone(&neighbours),
        healing,
        restart: Arc::default(),
    };
    let service = PeerService {
        starting_log: Arc::default(),
        left: watch::channel(false).1,
        me,
        recovery,
        view: watch::channel(GossipView::default()).1,
        is_initial_member: Arc::default(),
        stage,
        streams: source::TransferSource::new(&MemoryPool::unlimited()),
        memory: MemoryPool::unlimited(),
        positions,
        peer_health: neighbours,
        services: crate::Services::new(tokio::runtime::Handle::current(), tokio::runtime::Handle::current()),
    };
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("bound");
    let address = listener.local_addr().expect("bound");
    let server = tonic::transport::Server::builder().add_service(PeerServer::new(service));
    tokio::spawn(server.serve_with_incoming(TcpListenerStream::new(listener)));
    address
}

/// The stage of a node with this replica.
async fn serving(replica: Replica, dir: &Path) -> JoinStage {
    let peers = Arc::new(peers(&replica, GossipView::default()));
    let (me, placement) = (replica.id.clone(), Arc::clone(&replica.placement));
    let view = watch::channel(GossipView::default()).1;
    let control = ControlClient::new(
        peers.cluster,
        view,
        Arc::clone(&peers.connections),
        MetadataVersion::default(),
        peers.peer_health.impairments(),
    );
    let log = GroupLog::open(dir, &Default::default()).expect("opened");
    let groups = RaftGroups::open(Voter::default(), log, Arc::default(), control).await.expect("opened");
    let leader_client = LeaderClient { me: me.clone(), voter: Voter::default(), groups, placement };
    let (settings, registry) = (saturn_replication::CoordinatorSettings::default(), &mut Registry::default());
    let transfers = Arc::new(Transfers::new(Arc::clone(&peers), MovesRate::default(), registry));
    let coordinator = Coordinator(saturn_replication::Coordinator::new(
        Arc::clone(&peers),
        me,
        Arc::clone(&replica.placement),
        settings,
        registry,
    ));
    let mover = Mover::new(leader_client.clone(), transfers, replica.engine.clone());
    JoinStage::Serving(Arc::new(ServingState {
        leader_client,
        history: crate::HistoryClient { peers, coordinator: coordinator.clone() },
        handles: ServingHandles { coordinator, replica },
        mover,
    }))
}

/// Starts a proxy to `to`. Its n-th connection breaks after `after[n]` response bytes, and the last number
/// applies to all further connections.
async fn flaky_proxy(to: SocketAddr, after: [usize; 4]) -> (SocketAddr, Arc<AtomicUsize>) {
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("bound");
    let address = listener.local_addr().expect("bound");
    let count = Arc::new(AtomicUsize::new(0));
    let connections = Arc::clone(&count);
    tokio::spawn(async move {
        while let Ok((client, _)) = listener.accept().await {
            let number = connections.fetch_add(1, Ordering::SeqCst);
            let server = TcpStream::connect(to).await.expect("the server listens");
            let left = after[number.min(after.len() - 1)];
            tokio::spawn(forward(client, server, left));
        }
    });
    (address, count)
}

async fn forward(mut client: TcpStream, mut server: TcpStream, mut left: usize) {
    let (mut up, mut down) = (vec![0; 16 << 10], vec![0; 16 << 10]);
    while left > 0 {
        let passed = tokio::select! {
            read = client.read(&mut up) => match read {
                Ok(len @ 1..) => server.write_all(&up[..len]).await,
                _ => return,
            },
            read = server.read(&mut down) => match read {
                Ok(len @ 1..) => {
                    let len = len.min(left);
                    left -= len;
                    client.write_all(&down[..len]).await
                }
                _ => return,
            },
        };
        if passed.is_err() {
            return;
        }
    }
}

/// Member `a` at an address.
fn member(address: SocketAddr) -> Member {
    Member {
        id: node_id("a"),
        generation: Generation(Uuid::nil()),
        zone: Zone::new("a").expect("valid"),
        gossip_addr: address,
        grpc_addr: address,
        http_addr: address,
    }
}

/// Returns the transfer client of `b`, which reaches `a` at `source`.
fn transfers(replica: &Replica, source: SocketAddr, bytes_per_second: Option<u64>) -> Transfers {
    let member = member(source);
    let (liveness, since) = (Liveness::Alive, Duration::ZERO);
    let state = MemberState { member, liveness, since, placement_version: None };
    let view = GossipView { members: Arc::from([state]), ..GossipView::default() };
    let moves_rate = MovesRate::new(bytes_per_second.and_then(NonZeroU64::new));
    Transfers::new(Arc::new(peers(replica, view)), moves_rate, &mut Registry::default())
}

fn peers(replica: &Replica, view: GossipView) -> NodePeers {
    NodePeers {
        replica: replica.clone(),
        cluster: replica.placement.load().cluster,
        view: watch::channel(view).1,
        connections: Arc::new(Connections::new(
            ClusterToken::derive(&[b"a secret of sixteen bytes"]),
            None,
            Handle::current(),
            Handle::current(),
        )),
        positions: positions(replica),
        peer_health: peer_health("b", replica.engine.clone()),
        preferred_zone: None,
        references: crate::peers::appends::references::SeriesReferences::new(0, &mut Registry::default()),
    }
}

/// 300 series over `windows` windows, every tenth of them with native histograms, with exemplars and metadata.
async fn fill(engine: &Engine, windows: i64) {
    for name in ["alpha", "beta"] {
        let mut batch = ShardBatch::new(TenantId::new(name).expect("valid"), SHARD);
        for number in 0..300_u32 {
            let labels = Labels::from_pairs([("__name__", "m"), ("n", &number.to_string())]).expect("valid");
            batch.push_series(Fingerprint::of(&batch.tenant, labels.as_encoded()));
            for at in 0..windows * 8 {
                let timestamp = TimestampMs(at * WINDOW_MS / 8 + i64::from(number));
                let seed = u64::from(number) << 32 | at.cast_unsigned();
                let value = f64::from_bits(seed.wrapping_mul(0x9e37_79b9_7f4a_7c15).wrapping_pow(3));
                if number % 10 == 0 {
                    let positive = Buckets::from_indexed([(-3, value), (2, 1.0)]);
                    let histogram = Histogram { sum: value, positive, ..Histogram::default() };
                    batch.push_histogram(timestamp, Arc::new(histogram));
                } else {
                    batch.push_sample(Sample { timestamp, value });
                }
            }
            if number % 7 == 0 {
                let (timestamp, value, labels) = (TimestampMs(i64::from(number)), 0.5, labels.clone());
                batch.push_exemplar(Exemplar { timestamp, value, labels });
            }
            batch.labels.push((number, labels));
        }
        let (metric, help, unit) = ("m".to_owned(), "what it is".to_owned(), "s".to_owned());
        batch.metadata.push(MetricMetadata { metric, kind: MetricType::Gauge, help, unit });
        engine.append(vec![Arc::new(batch)]).await.expect("appended");
    }
}

fn everything(tenant: &str) -> Selection {
    let (start, end) = (TimestampMs(i64::MIN), TimestampMs(i64::MAX));
    Selection {
        tenant: TenantId::new(tenant).expect("valid"),
        matchers: Vec::new(),
        start,
        end,
        windows: None,
    }
}

/// Samples that queries see, and exemplars and metadata.
fn read(engine: &Engine) -> Vec<String> {
    let mut all = Vec::new();
    for tenant in ["alpha", "beta"] {
        let selection = everything(tenant);
        for columns in engine.select(SHARD, &selection, 1000).expect("selected") {
            let values: Vec<u64> = columns.values.iter().map(|value| value.to_bits()).collect();
            let histograms = &columns.histograms;
            all.push(format!(
                "{tenant} {} {:?} {values:?} {histograms:?}",
                columns.labels, columns.timestamps
            ));
        }
        all.extend(
            engine
                .exemplars(SHARD, &selection)
                .expect("reads")
                .iter()
                .map(|exemplars| format!("{exemplars:?}")),
        );
        let metadata = engine.metadata(SHARD, &selection.tenant, None, 10).items;
        all.extend(metadata.iter().map(|metadata| format!("{metadata:?}")));
    }
    all.sort();
    all
}

struct TwoReplicas {
    _dir: tempfile::TempDir,
    a: Replica,
    b: Replica,
    address: SocketAddr,
}

async fn two_replicas(windows: i64) -> TwoReplicas {
    let dir = tempfile::tempdir().expect("temporary directory");
    let (a, b) = (replica("a", dir.path()), replica("b", dir.path()));
    fill(&a.engine, windows).await;
    let address = serve(a.clone()).await;
    TwoReplicas { _dir: dir, a, b, address }
}

/// Pulls the shard under the first epoch, which all nodes have.
async fn pull(transfers: &Transfers) -> Result<PullResult, TransferError> {
    let progress = watch::Sender::new(PullProgress::default());
    let (_keep, cancel) = watch::channel(false);
    transfers.pull_shard((SHARD, Epoch::FIRST), &node_id("a"), &progress, cancel).await
}

/// A node that loses a shard deletes its copy, so a long read that overlaps the change may be incomplete.
#[tokio::test(flavor = "multi_thread")]
async fn a_read_during_which_the_record_changes_does_not_count() {
    use std::ops::ControlFlow;

    use saturn_replication::SelectRequest;

    let TwoReplicas { a, .. } = &two_replicas(1).await;
    let shards = vec![(SHARD, Epoch::FIRST)];
    let request = SelectRequest {
        selection: everything("alpha"),
        shards,
        members_version: 0,
        series_max: 1000,
        only: None,
    };
    let mut series = 0;
    let read = a.read_shard((SHARD, Epoch::FIRST), &request, |_, _| {
        series += 1;
        ControlFlow::Continue(())
    });
    assert_eq!((read, series), (Ok(()), 300));
    let mut series = 0;
    let read = a.read_shard((SHARD, Epoch::FIRST), &request, |_, _| {
        if series == 0 {
            let mut record = a.placement.load().record(SHARD).expect("there").clone();
            record.slots = ["b", "c", "d"].map(node_id).to_vec();
            record.epoch = Epoch(5);
            a.placement.adopt(SHARD, record).expect("adopted");
            a.engine.drop_shards(&[SHARD]).expect("dropped");
        }
        series += 1;
        ControlFlow::Continue(())
    });
    assert!(series < 300, "the copy is gone");
    assert!(matches!(read, Err(ShardRejection::Stale(record)) if record.epoch == Epoch(5)));
}

#[tokio::test(flavor = "multi_thread")]
async fn shard_transfer_completes_although_connections_break() {
    let TwoReplicas { a, b, address, .. } = &two_replicas(6).await;
    let (proxy, connections) = flaky_proxy(*address, [60_000, 60_000, 60_000, usize::MAX]).await;
    let transfers = transfers(b, proxy, None);
    let pulled = pull(&transfers).await.expect("pulled");
    assert!(connections.load(Ordering::SeqCst) >= 4, "{connections:?}");
    assert_eq!(transfers.retries.get() as usize, connections.load(Ordering::SeqCst) - 1);
    assert_eq!(pulled.new_series, 600);
    let PullProgress { samples, windows_done, windows_total, .. } = pulled.progress;
    assert_eq!((samples, windows_done, windows_total), (600 * 48, 6, 6));
    assert_eq!(read(&b.engine), read(&a.engine));
    let local = transfers.local_digests(SHARD, &DigestScope::all()).await.expect("digests");
    let remote = transfers
        .remote_digests((SHARD, Epoch::FIRST), &node_id("a"), &DigestScope::all())
        .await
        .expect("digests")
        .windows;
    assert_eq!((local.len(), differing_windows(&local, &remote)), (6, vec![]));

    // Matching windows are not sent again. Differing windows are detected.
    let again = pull(&transfers).await.expect("pulled");
    assert_eq!((again.new_series, again.progress.samples), (0, 0));
    fill(&a.engine, 7).await;
    let remote = transfers
        .remote_digests((SHARD, Epoch::FIRST), &node_id("a"), &DigestScope::all())
        .await
        .expect("digests")
        .windows;
    assert_eq!(differing_windows(&local, &remote), [TimestampMs(6 * WINDOW_MS)]);
    let one = [TimestampMs(WINDOW_MS)];
    let remote = transfers
        .remote_digests(
            (SHARD, Epoch::FIRST),
            &node_id("a"),
            &DigestScope { starts: one.to_vec(), ..DigestScope::all() },
        )
        .await
        .expect("digests")
        .windows;
    assert_eq!((remote.len(), remote.get(&one[0])), (1, local.get(&one[0])));
    let rest = pull(&transfers).await.expect("pulled");
    assert_eq!((rest.progress.samples, rest.progress.windows_total), (samples / 6, 1));
    assert_eq!(read(&b.engine), read(&a.engine));
}

#[tokio::test(flavor = "multi_thread")]
async fn single_windows_are_transferred_and_listed() {
    let TwoReplicas { a, b, address, .. } = &two_replicas(6).await;
    let (proxy, connections) = flaky_proxy(*address, [60_000, usize::MAX, usize::MAX, usize::MAX]).await;
    let transfers = transfers(b, proxy, None);
    let progress = watch::Sender::new(PullProgress::default());
    let (_keep, cancel) = watch::channel(false);
    let wanted = [1, 4].map(|number| TimestampMs(number * WINDOW_MS));
    let source = node_id("a");
    let pulled = transfers
        .pull_windows(
            (SHARD, Epoch::FIRST),
            &source,
            (wanted.to_vec(), i64::MIN..i64::MAX),
            &progress,
            cancel,
        )
        .await
        .expect("pulled");
    assert!(connections.load(Ordering::SeqCst) >= 2, "{connections:?}");
    assert_eq!((pulled.progress.samples, pulled.progress.windows_total), (600 * 8 * 2, 2));
    let local = transfers.local_digests(SHARD, &DigestScope::all()).await.expect("digests");
    assert!(local.keys().copied().eq(wanted), "{local:?}");

    a.engine.flush().expect("flushed");
    let listed = transfers.remote_windows((SHARD, Epoch::FIRST), &source, 0).await.expect("listed");
    assert_eq!(listed.all, (0..6).map(|number| TimestampMs(number * WINDOW_MS)).collect::<Vec<_>>());
    assert_eq!(listed.changed, listed.all);
    let again =
        transfers.remote_windows((SHARD, Epoch::FIRST), &source, listed.marker).await.expect("listed");
    assert_eq!((again.all, again.changed), (listed.all, Vec::new()));
    let behind = transfers.remote_windows((SHARD, Epoch(9)), &source, 0).await;
    assert!(matches!(behind, Err(TransferError::Behind)), "{behind:?}");
}

/// A node whose disk has lost data serves no reads and is no source of a move, but helps others to repair.
#[tokio::test(flavor = "multi_thread")]
async fn incomplete_replica_is_no_move_source_and_repairs_from_others() {
    use std::ops::ControlFlow;

    use crate::shards::comparison::{ComparisonResult, ShardComparison};

    let TwoReplicas { a, b, address, .. } = &two_replicas(6).await;
    let transfers = transfers(b, *address, None);
    let request = saturn_replication::SelectRequest {
        selection: everything("alpha"),
        shards: vec![(SHARD, Epoch::FIRST)],
        members_version: 0,
        series_max: 1000,
        only: None,
    };
    let read_a = || a.read_shard((SHARD, Epoch::FIRST), &request, |_, _| ControlFlow::Continue(()));
    a.losses.add(SHARD, 0..1, saturn_ring::LossCause::DamagedStorage).expect("stored");
    let refused = read_a().expect_err("it may miss data");
    assert!(matches!(&refused, ShardRejection::Failed(text) if text.contains("being repaired")), "{refused}");
    let refused = pull(&transfers).await.expect_err("it may miss data");
    assert!(matches!(&refused, TransferError::Source(text) if text.contains("being repaired")), "{refused}");
    assert_eq!(read(&b.engine), Vec::<String>::new());

    // Age does not matter: the windows are from 1970.
    let compared = ShardComparison::new(&transfers, (SHARD, Epoch::FIRST), DigestScope::all()).await;
    let mut comparison = compared.expect("digests");
    let compared = comparison.compare_with(&node_id("a")).await.expect("taken");
    assert_eq!(compared, ComparisonResult { differs: true, is_incomplete: true });
    assert_eq!(read(&b.engine), read(&a.engine));
    a.losses.remove(vec![(SHARD, a.losses.pending(SHARD).iter().cloned().collect())]).expect("stored");
    let compared = comparison.compare_with(&node_id("a")).await.expect("the same now");
    assert_eq!(compared, ComparisonResult { differs: false, is_incomplete: false });
    read_a().expect("it has all again");
    assert_eq!(pull(&transfers).await.expect("pulled").new_series, 0);
}

#[tokio::test(flavor = "multi_thread")]
async fn source_serves_only_its_exact_epoch() {
    let TwoReplicas { a, b, address, .. } = &two_replicas(1).await;
    let transfers = transfers(b, *address, None);
    let progress = watch::Sender::new(PullProgress::default());
    let (_keep, cancel) = watch::channel(false);
    let first = a.placement.load().shards[usize::from(SHARD.0)].clone();
    let at = |epoch: u64| ShardRecord { epoch: Epoch(epoch), ..first.clone() };
    let with = async |epoch: u64| {
        let shard = (SHARD, Epoch(epoch));
        b.placement.adopt(SHARD, at(epoch)).expect("stored");
        let pulled = transfers.pull_shard(shard, &node_id("a"), &progress, cancel.clone()).await;
        (pulled, transfers.remote_digests(shard, &node_id("a"), &DigestScope::all()).await)
    };
    let (pulled, digests) = with(2).await;
    assert!(matches!(pulled, Err(TransferError::Behind)), "{pulled:?}");
    assert!(matches!(digests, Err(TransferError::Behind)), "{digests:?}");
    let record = at(3);
    a.placement.adopt(SHARD, record.clone()).expect("stored");
    let (pulled, digests) = with(2).await;
    assert!(matches!(&pulled, Err(TransferError::Stale(newer)) if *newer == record), "{pulled:?}");
    assert!(matches!(&digests, Err(TransferError::Stale(newer)) if *newer == record), "{digests:?}");
    assert_eq!(read(&b.engine).len(), 0);
    assert!(with(3).await.0.is_ok());
    let past = transfers.pull_shard((SHARD, Epoch(2)), &node_id("a"), &progress, cancel.clone()).await;
    assert!(matches!(past, Err(TransferError::Changed)), "{past:?}");
    // A source that gossip does not know fails the call.
    let nobody = transfers
        .remote_digests((SHARD, Epoch(3)), &node_id("c"), &DigestScope::all())
        .await
        .expect_err("unknown");
    assert!(nobody.to_string().contains("gossip has not reported c yet"), "{nobody}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_pull_can_be_cancelled_and_gives_up_on_a_source_that_is_gone() {
    let TwoReplicas { b, address, .. } = &two_replicas(6).await;
    let slow = transfers(b, *address, Some(1));
    let progress = watch::Sender::new(PullProgress::default());
    let mut seen = progress.subscribe();
    let (cancel, cancelled) = watch::channel(false);
    let stop = async {
        seen.wait_for(|progress| progress.samples > 0).await.expect("the pull is there");
        cancel.send_replace(true);
    };
    let source = node_id("a");
    let pull_slowly = slow.pull_shard((SHARD, Epoch::FIRST), &source, &progress, cancelled);
    let (pulled, ()) = tokio::join!(pull_slowly, stop);
    assert!(matches!(pulled, Err(TransferError::Cancelled)), "{pulled:?}");
    assert_eq!(read(&b.engine).len(), 0, "what waited for the importer is not stored any more");
    let nobody = TcpListener::bind("127.0.0.1:0").await.expect("bound").local_addr().expect("bound");
    let gone = pull(&transfers(b, nobody, None)).await.expect_err("nobody is there");
    let text = gone.to_string();
    assert!(text.starts_with("gave up after 8 consecutive attempts without any data: "), "{text}");
}

#[tokio::test(flavor = "multi_thread")]
async fn damaged_oversized_or_missing_frames_are_rejected() {
    let TwoReplicas { a, b, address, .. } = &two_replicas(1).await;
    let good = {
        let snapshot = a.engine.snapshot(SHARD);
        let mut chunks = snapshot.export(saturn_storage::ExportScope::Shard, None, 10_000).expect("valid");
        chunks.next().expect("a chunk").expect("readable")
    };
    let of_another = ExportChunk { shard: ShardId(3), ..good.clone() };
    let mut damaged = good.to_bytes();
    let middle = damaged.len() / 2;
    damaged[middle] ^= 1;
    let samples = |bytes: Vec<u8>| Part::Samples(bytes.into());
    let cases = [
        (vec![samples(damaged)], "chunk checksum mismatch"),
        (
            vec![samples(vec![0; EXPORT_BYTES_MAX + 1])],
            "chunk of 25165825 bytes exceeds the limit of 25165824",
        ),
        (vec![Part::Notes(bytes::Bytes::from_static(b"?"))], "chunk is truncated at 1 bytes"),
        (vec![samples(of_another.to_bytes())], "a frame is not at the requested position"),
        (
            vec![samples(good.to_bytes()), samples(good.to_bytes())],
            "a frame is not at the requested position",
        ),
        (vec![samples(good.to_bytes())], "the stream ended before its last frame"),
        (vec![samples(good.to_bytes()), Part::End(peer::ShardEnd::default())], "the source reports"),
    ];
    let transfers = transfers(b, *address, None);
    let (source, progress) = (node_id("a"), watch::Sender::new(PullProgress::default()));
    for (parts, text) in cases {
        let (work, mut inbox) = mpsc::channel(10);
        let mut pull = Pull {
            transfers: &transfers,
            shard: SHARD,
            epoch: Epoch::FIRST,
            source: &source,
            progress: &progress,
            work,
            cursor: None,
            scope: PullScope { windows: Vec::new(), times: None, series: Vec::new(), require_complete: true },
        };
        let frames = parts.into_iter().map(|part| Ok(peer::ShardFrame { part: Some(part) }));
        let ended = pull.receive_frames(tokio_stream::iter(frames)).await;
        assert!(
            matches!(&ended, Err(StreamError::Retryable(got)) if got.contains(text)),
            "{text}: {ended:?}"
        );
        drop(pull);
        while let Some(work) = inbox.recv().await {
            assert!(!matches!(work, ImportTask::Finish), "{text}: it was not the whole shard");
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn replica_fetches_only_the_time_range_that_it_missed() {
    let TwoReplicas { a, b, address, .. } = &two_replicas(3).await;
    let transfers = transfers(b, *address, None);
    let source = node_id("a");
    let compare = || async {
        let before = transfers.received_samples.get();
        let shard = (SHARD, Epoch::FIRST);
        let mut comparison =
            crate::shards::comparison::ShardComparison::new(&transfers, shard, DigestScope::all())
                .await
                .expect("compared");
        let differs = comparison.compare_with(&source).await.expect("taken").differs;
        (differs, transfers.received_samples.get() - before)
    };
    assert!(compare().await.0);
    assert_eq!(compare().await, (false, 0));
    // The sample is seven minutes after the samples of all series, and eight before the next.
    let mut batch = ShardBatch::new(TenantId::new("alpha").expect("valid"), SHARD);
    let labels = Labels::from_pairs([("__name__", "m"), ("n", "1")]).expect("valid");
    batch.push_series(Fingerprint::of(&batch.tenant, labels.as_encoded()));
    batch.push_sample(Sample { timestamp: TimestampMs(WINDOW_MS + 7 * 60_000), value: 1.0 });
    batch.labels.push((0, labels));
    a.engine.append(vec![Arc::new(batch)]).await.expect("appended");
    assert_eq!(compare().await, (true, 1));
    assert_eq!(read(&b.engine), read(&a.engine));
}

/// Appends samples of one series at these timestamps.
async fn append_at(engine: &Engine, times: impl Iterator<Item = i64>) {
    let mut batch = ShardBatch::new(TenantId::new("alpha").expect("valid"), SHARD);
    let labels = Labels::from_pairs([("__name__", "dense")]).expect("valid");
    batch.push_series(Fingerprint::of(&batch.tenant, labels.as_encoded()));
    times.for_each(|time| {
        batch.push_sample(Sample { timestamp: TimestampMs(time), value: (time % 977) as f64 })
    });
    batch.labels.push((0, labels));
    engine.append(vec![Arc::new(batch)]).await.expect("appended");
}

#[tokio::test(flavor = "multi_thread")]
async fn catch_up_copies_only_the_minutes_whose_checksums_differ() {
    let TwoReplicas { a, b, address, .. } = &two_replicas(0).await;
    let transfers = transfers(b, *address, None);
    for replica in [a, b] {
        append_at(&replica.engine, (0..2 * WINDOW_MS).step_by(1000)).await;
    }
    b.engine.flush().expect("flushed");
    append_at(&a.engine, [61_500, WINDOW_MS - 500].into_iter()).await;
    // A repeated sample is no difference.
    append_at(&b.engine, [WINDOW_MS].into_iter()).await;
    let (shard, source, all) = ((SHARD, Epoch::FIRST), node_id("a"), DigestScope::all());
    let result =
        crate::shards::comparison::catch_up(&transfers, shard, &source, &all).await.expect("compared");
    assert_eq!((result.differs, transfers.received_samples.get()), (true, 2 * 61));
    assert_eq!(read(&b.engine), read(&a.engine));
    let own = transfers.local_checksums(SHARD, &all).await.expect("summed");
    let theirs = transfers.remote_checksums(shard, &source, &all).await.expect("summed");
    assert_eq!(unconfirmed_ranges(&own, &theirs.windows), [], "the next round reads nothing");
}

#[tokio::test(flavor = "multi_thread")]
async fn move_copies_compacted_days_as_they_are_and_late_samples_by_window() {
    let TwoReplicas { a, b, address, .. } = &two_replicas(1).await;
    let samples = 36 * WINDOW_MS / 500;
    append_at(&a.engine, (0..36 * WINDOW_MS).step_by(500)).await;
    a.engine.flush().expect("flushed");
    a.engine.maintain(TimestampMs(48 * WINDOW_MS)).expect("compacted");
    append_at(&a.engine, [30 * WINDOW_MS + 1].into_iter()).await;
    let (proxy, connections) = flaky_proxy(*address, [20_000, usize::MAX, usize::MAX, usize::MAX]).await;
    let pulled = pull(&transfers(b, proxy, None)).await.expect("pulled");
    assert_eq!((connections.load(Ordering::SeqCst), pulled.new_series), (2, 601));
    assert_eq!(read(&b.engine), read(&a.engine));
    assert_eq!(b.engine.exportable_days(SHARD).len(), 3);
    assert!(pulled.progress.bytes < 2 * samples.unsigned_abs(), "{pulled:?}");
}
