//! The lifecycle of a node: bind the sockets, open the storage, join the cluster, serve, drain and close.

use std::cell::LazyCell;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, ToSocketAddrs as _};
use std::os::unix::process::CommandExt as _;
use std::process;
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::Context as _;
use parking_lot::Mutex;
use prometheus_client::metrics::info::Info;
use prometheus_client::registry::Registry;
use saturn_cluster::tasks::{Task, until_ended, until_true};
use saturn_cluster::{
    Clock, Cluster, DataDir, Doors, Intervals, LocalNode, MovesRate, Options, PeerQuery, Question, Running,
    Sockets, StartAgain,
};
use saturn_model::Memory;
use saturn_query_frontend::{Frontend, Settings as FrontendSettings};
use saturn_ring::{Member, NodeId, Zone};
use saturn_storage::{Engine, EngineOptions, OpenProgress, Opening, StorageClock};
use sd_notify::NotifyState;
use tokio::net::{TcpListener, UdpSocket};
use tokio::runtime::Handle;
use tokio::signal::unix::{Signal, SignalKind, signal};
use tokio::sync::{mpsc, watch};

use crate::StopSignals;
use crate::access::Access;
use crate::access::audit::Audit;
use crate::access::credentials::Credentials;
use crate::access::door::Door;
use crate::alerting::{Alerting, questions};
use crate::archiving::Archiving;
use crate::config::Config;
use crate::http::{self, Endpoints};
use crate::ingest::delays::Delays;
use crate::ingest::dictionaries::Dictionaries;
use crate::ingest::gate::Gate;
use crate::ingest::intake::KnownSeries;
use crate::ingest::metrics::WriteMetrics;
use crate::ingest::own::canary::Canary;
use crate::ingest::sources::Sources;
use crate::ingest::{self, Ingest};
use crate::life::{Life, Now, Serving};
use crate::operator::status::DiskProbe;
use crate::operator::{About, Operator};
use crate::process::logging::LogLevel;
use crate::process::memory;
use crate::process::memory::MemoryMetrics;
use crate::process::metrics::ProcessMetrics;
use crate::prometheus::{Queries, home};
use crate::quotas::Quotas;
use crate::quotas::reads::Reads;
use crate::read_path::QuorumSource;
use crate::reload::{ReadSettings, Reloader};

/// How long requests in flight may take when the node stops.
const DRAIN_MAX: Duration = Duration::from_secs(10);
/// Pause between two attempts to write to a disk that failed; it doubles up to the largest.
const DISK_PROBE_MIN: Duration = Duration::from_millis(500);
/// Maximum pause between two such attempts.
const DISK_PROBE_MAX: Duration = Duration::from_secs(5);
/// A node runs at least this long before it restarts itself.
const STEADY_AFTER: Duration = Duration::from_secs(10);
/// Number of consecutive writes that must succeed.
const DISK_PROBES: u32 = 3;
/// Questions of other nodes that may wait.
const QUESTIONS_MAX: usize = 1024;
/// Time between two warnings that the API needs no authentication.
const WARN_EVERY: Duration = Duration::from_secs(3600);
/// A documentation address (RFC 5737), for finding the default route.
const SOMEWHERE: SocketAddr = SocketAddr::new(IpAddr::V4(Ipv4Addr::new(192, 0, 2, 1)), 9);
/// How often the text of `/-/ready` is updated while the storage opens.
const PROGRESS_EVERY: Duration = Duration::from_millis(200);

/// The sockets of a node, bound before anything else happens.
struct Listeners {
    http: TcpListener,
    grpc: TcpListener,
    gossip: UdpSocket,
}

impl Listeners {
    async fn bind(config: &Config) -> anyhow::Result<Self> {
        let in_use = |flag: &str, address| format!("cannot listen on {address} (--{flag})");
        Ok(Self {
            http: TcpListener::bind(config.http_listen)
                .await
                .with_context(|| in_use("http.listen", config.http_listen))?,
            grpc: TcpListener::bind(config.grpc_listen)
                .await
                .with_context(|| in_use("grpc.listen", config.grpc_listen))?,
            gossip: UdpSocket::bind(config.gossip_listen)
                .await
                .with_context(|| in_use("gossip.listen", config.gossip_listen))?,
        })
    }
}

/// The local address from which this host reaches the other nodes. No packet is sent to find it.
fn own_address(join: &[String]) -> IpAddr {
    let others = join.iter().filter_map(|other| other.to_socket_addrs().ok()).flatten();
    let from = |to: SocketAddr| {
        let any: IpAddr =
            if to.is_ipv4() { Ipv4Addr::UNSPECIFIED.into() } else { Ipv6Addr::UNSPECIFIED.into() };
        let socket = std::net::UdpSocket::bind((any, 0)).ok()?;
        socket.connect(to).ok()?;
        Some(socket.local_addr().ok()?.ip())
    };
    others.chain([SOMEWHERE]).find_map(from).unwrap_or(Ipv4Addr::LOCALHOST.into())
}

/// Opens the data directory, and builds the member record that this node presents to the others.
fn identify(config: &Config, listeners: &Listeners) -> anyhow::Result<(DataDir, Member)> {
    let (id, zone) = (NodeId::new(&config.node_id)?, Zone::new(&config.zone)?);
    let data = DataDir::open(&config.data_dir, &id)?;
    let own_address = LazyCell::new(|| own_address(&config.join));
    // The address at which other nodes reach a socket.
    let advertised = |socket: SocketAddr| {
        let address = match config.advertise {
            _ if socket.ip().is_loopback() => socket.ip(),
            Some(address) => address,
            None if socket.ip().is_unspecified() => *own_address,
            None => socket.ip(),
        };
        SocketAddr::new(address, socket.port())
    };
    let me = Member {
        id,
        generation: data.generation,
        zone,
        gossip_addr: advertised(listeners.gossip.local_addr()?),
        grpc_addr: advertised(listeners.grpc.local_addr()?),
        http_addr: advertised(listeners.http.local_addr()?),
    };
    tracing::info!(
        node = %me.id, zone = %me.zone, http = %me.http_addr, grpc = %me.grpc_addr, gossip = %me.gossip_addr,
        data = %config.data_dir.display(), "starting"
    );
    Ok((data, me))
}

/// The state that lives as long as the node.
struct Node {
    me: Member,
    data: DataDir,
    clock: Arc<Clock>,
    registry: Arc<Mutex<Registry>>,
    /// The memory budget of all requests.
    memory: Memory,
    audit: Audit,
    known: Arc<KnownSeries>,
    answers_bytes_max: usize,
    reads: Arc<Reads>,
    /// Where other nodes' questions about alerts go, and their queries.
    questions: mpsc::Sender<Question>,
    peer_queries: mpsc::Sender<PeerQuery>,
    life: watch::Sender<Life>,
    started: Instant,
}

/// Runs a node until a signal tells it to stop or a part of it fails. The cluster tasks run on the threads of `control`, and
/// what takes long on those of `work`.
pub(crate) async fn serve(
    config: Config,
    reading: (Box<ReadSettings>, LogLevel),
    (control, work): (Handle, Handle),
    mut stop: StopSignals,
) -> anyhow::Result<()> {
    // This comes first: without a handler, SIGHUP kills the process.
    let hangup = || signal(SignalKind::hangup()).context("cannot handle SIGHUP");
    let (hangup, reload_asked) = (hangup()?, hangup()?);
    let listeners = Listeners::bind(&config).await?;
    let (data, me) = identify(&config, &listeners)?;
    let Listeners { http, grpc, gossip } = listeners;
    let sockets = Sockets { grpc: grpc.into_std()?, gossip: gossip.into_std()? };
    let (questions, asked) = mpsc::channel(QUESTIONS_MAX);
    let (peer_queries, queried) = mpsc::channel(QUESTIONS_MAX);
    let (node, opening) = Node::new(&config, me, data, (questions, peer_queries));
    let (draining, drained) = watch::channel(false);
    let web = config.web.clone();
    let door = Door::new(config.connections_max, node.memory.clone(), web.clone(), &mut node.registry.lock());
    let reloader = Reloader::new(config.clone(), reading, door.clone(), &mut node.registry.lock());
    let reloader = Arc::new(reloader);
    let endpoints = node.endpoints(&config, &reloader, &work)?;
    let archive = endpoints.operator.archiving.clone().map(|archive| archive.start(questions::release));
    let _alerting = Task::spawn("rules and alerts", Arc::clone(&endpoints.alerting).run(asked));
    let _canary = node.canary(&config, &endpoints.ingest);
    let _ingest = Task::spawn("writes", ingest::look_after(endpoints.ingest.clone()));
    let _queries = Task::spawn("others' queries", home::answer_all(endpoints.queries.clone(), queried));
    let sources =
        Sources::start(&config.sources, &endpoints.ingest, (&door, http::otlp_router(&endpoints))).await?;
    let router = http::router(endpoints, config.tracing.one_in);
    let _reloading = Task::spawn("reload of settings", Arc::clone(&reloader).follow(reload_asked));
    let _open = Task::spawn("warning about strangers", warn_of_strangers(config.clone()));
    let _web = Task::spawn("web configuration", web.follow(Arc::clone(&node.registry), node.audit.clone()));
    let mut http = tokio::spawn(door.serve(http, router, until_true(drained)));
    let watching = memory::watch(node.memory.clone(), reloader.memory_bytes_max());
    let _memory = Task::spawn("memory budget", watching);
    // Health, readiness and metrics work already. The other nodes do not know this node yet.
    let opened = tokio::select! {
        opened = node.open(opening, |engine| {
            // The archive must be attached before retention first runs.
            archive.iter().for_each(|(view, _)| engine.use_archive(Arc::clone(view) as _));
            node.start(engine, sockets, &config, reloader.moves_rate(), (&control, hangup))
        }) => opened,
        () = stop.next() => {
            tracing::info!("stopped before the storage was open");
            return Ok(());
        }
        ended = &mut http => return Err(why_http_ended(ended)),
    };
    let (engine, cluster, mut running) = match opened {
        Err(error) if error.is::<StartAgain>() => return Err(start_again()),
        opened => opened?,
    };

    let outcome = tokio::select! {
        () = stop.next() => Ok(()),
        ended = &mut http => Err(why_http_ended(ended)),
        error = node.failed(&mut running) => Err(error),
        () = node.can_go_on(&engine, &cluster) => Err(StartAgain.into()),
        () = node.serve(&engine, &cluster) => unreachable!("it serves until it is dropped"),
    };
    tracing::info!("stopping");
    let drained = async {
        if outcome.is_ok() {
            node.turn_away();
            tokio::time::sleep(reloader.shutdown_delay()).await;
        }
        let _ = tokio::time::timeout(DRAIN_MAX, sources.stop()).await;
        draining.send_replace(true);
        let drained = async { tokio::join!(until_ended(http), running.leave()) };
        tokio::time::timeout(DRAIN_MAX, drained).await.is_ok()
    };
    let is_drained = tokio::select! {
        is_drained = drained => is_drained,
        () = stop.next() => false,
    };
    if !is_drained {
        tracing::info!("aborted the requests still in flight");
    }
    if outcome.as_ref().is_err_and(|error| error.is::<StartAgain>()) {
        // Closing may hang for ever on a failed disk. The new process then finds the same as after a power cut.
        let _ = tokio::time::timeout(DRAIN_MAX, close(&engine, &cluster)).await;
        return Err(start_again());
    }
    outcome.and(close(&engine, &cluster).await)?;
    tracing::info!("stopped");
    Ok(())
}

fn engine_options(config: &Config, data: &DataDir, clock: &Arc<Clock>) -> EngineOptions {
    let clock = Arc::clone(clock);
    let clock = StorageClock::new(move || clock.retention_ms());
    EngineOptions {
        clock,
        maintenance_interval: Intervals::get().maintenance,
        ..config.storage.engine_options(data.storage_path())
    }
}

/// Notifies systemd, which waits until a node is ready before it starts dependent units.
fn tell_service_manager(state: NotifyState<'_>) {
    if let Err(error) = sd_notify::notify(&[state]) {
        tracing::warn!(%error, "cannot tell the service manager about this node's state");
    }
}

/// Warns periodically while unauthenticated clients on other hosts can use the API.
async fn warn_of_strangers(config: Config) {
    loop {
        if config.is_open() {
            let address = config.http_listen;
            tracing::warn!(%address, "everybody who reaches this address can read and write all tenants");
        }
        tokio::time::sleep(WARN_EVERY).await;
    }
}

/// Replaces this process with a new one that has the same id and arguments. Returns only if that fails.
fn start_again() -> anyhow::Error {
    // This runs the same program even if its file has been replaced.
    let error = process::Command::new("/proc/self/exe").args(std::env::args_os().skip(1)).exec();
    anyhow::Error::new(error).context("cannot restart this process")
}

/// Whether a possibly temporary disk error caused this error. RocksDB reports the reason only as text.
fn is_disk_failure(error: &anyhow::Error) -> bool {
    let text = format!("{error:#}");
    ["Input/output error", "No space left on device", "Disk quota exceeded"]
        .iter()
        .any(|why| text.contains(why))
}

fn why_http_ended(ended: Result<std::io::Result<()>, tokio::task::JoinError>) -> anyhow::Error {
    match ended {
        Ok(Ok(())) => anyhow::anyhow!("the HTTP server stopped unexpectedly"),
        Ok(Err(error)) => anyhow::Error::new(error).context("the HTTP server failed"),
        Err(panic) => anyhow::Error::new(panic).context("the HTTP server panicked"),
    }
}

/// Cancels the opening of the storage when it is no longer needed.
struct CancelOnDrop(OpenProgress);

impl Drop for CancelOnDrop {
    fn drop(&mut self) {
        self.0.cancel();
    }
}

/// Closes everything that writes to the disk.
async fn close(engine: &Engine, cluster: &Cluster) -> anyhow::Result<()> {
    cluster.close().await;
    let engine = engine.clone();
    let closed = tokio::task::spawn_blocking(move || engine.close()).await;
    closed.context("cannot close the storage")?.context("cannot close the storage")
}

impl Node {
    /// Creates a node whose storage is still closed, and the handle that opens it.
    fn new(
        config: &Config,
        me: Member,
        data: DataDir,
        (questions, peer_queries): (mpsc::Sender<Question>, mpsc::Sender<PeerQuery>),
    ) -> (Self, Opening) {
        let mut registry = Registry::default();
        let clock = Arc::new(Clock::open(data.clock_path(), &mut registry));
        let opening = Opening::new(engine_options(config, &data, &clock), &mut registry);
        let memory = Memory::unlimited();
        registry.register_collector(Box::new(MemoryMetrics(memory.clone())));
        registry.register_collector(Box::new(ProcessMetrics));
        let version = Info::new([("version", env!("CARGO_PKG_VERSION"))]);
        registry.register("saturn_build", "Version of this node", version);
        let audit = Audit::start(config.data_dir.join("audit"), me.id.as_str(), &mut registry);
        let node = Self {
            me,
            audit,
            data,
            clock,
            registry: Arc::new(Mutex::new(registry)),
            known: Arc::new(KnownSeries::new(config.fingerprints_max())),
            answers_bytes_max: config.answers_bytes_max(),
            reads: Arc::default(),
            memory,
            questions,
            peer_queries,
            life: watch::Sender::new(Life::Opening("starting".to_owned())),
            started: Instant::now(),
        };
        (node, opening)
    }

    /// Starts the canary, if it is configured.
    fn canary(&self, config: &Config, ingest: &Ingest) -> Option<Task> {
        let tenant = config.canary.clone()?;
        let canary = Canary::new(tenant, self.me.id.clone(), ingest.clone(), &mut self.registry.lock());
        Some(Task::spawn("test samples", canary.run()))
    }

    /// Opens the storage and reports the progress, then calls `start` with it.
    async fn open(
        &self,
        opening: Opening,
        start: impl FnOnce(Engine) -> anyhow::Result<(Cluster, Running)>,
    ) -> anyhow::Result<(Engine, Cluster, Running)> {
        let opened = async {
            let engine = self.open_engine(opening).await?;
            let (cluster, running) = start(engine.clone())?;
            anyhow::Ok((engine, cluster, running))
        };
        match opened.await {
            Ok(opened) => Ok(opened),
            Err(error) => Err(self.outlast_disk(error).await),
        }
    }

    async fn open_engine(&self, opening: Opening) -> anyhow::Result<Engine> {
        let progress = CancelOnDrop(opening.progress());
        let mut open = tokio::task::spawn_blocking(move || opening.open());
        let opened = loop {
            self.life.send_replace(Life::Opening(progress.0.to_string()));
            if let Ok(opened) = tokio::time::timeout(PROGRESS_EVERY, &mut open).await {
                break opened;
            }
        };
        opened.context("cannot open the storage")?.context("cannot open the storage")
    }

    /// Starts to join the cluster.
    fn start(
        &self,
        engine: Engine,
        sockets: Sockets,
        config: &Config,
        moves_rate: MovesRate,
        (control, hangup): (&Handle, Signal),
    ) -> anyhow::Result<(Cluster, Running)> {
        let node = LocalNode {
            me: self.me.clone(),
            data: self.data.clone(),
            clock: Arc::clone(&self.clock),
            engine: engine.clone(),
            memory: self.memory.clone(),
            registry: Arc::clone(&self.registry),
            started: self.started,
            questions: self.questions.clone(),
            queries: self.peer_queries.clone(),
        };
        let options = Options {
            role: config.role,
            join: config.join.clone(),
            expected: config.expected,
            replication_factor: config.replication_factor,
            shards: config.shards,
            weight: config.weight,
            secret: config.secret.clone(),
            tls: config.tls.clone(),
            moves_rate,
            tenants: Arc::clone(&config.tenants.tenants),
            tenant_flags: config.tenants.flags.clone(),
            selector: |text| saturn_promql::parse_selector(text).map_err(|error| error.to_string()),
            tenant_texts: config.listing.about_tenants(),
        };
        let (cluster, running) = Cluster::start(node, sockets, options, control, hangup)?;
        self.life.send_replace(Life::Joining { engine, cluster: cluster.clone() });
        Ok((cluster, running))
    }

    /// What the endpoints need.
    fn endpoints(
        &self,
        config: &Config,
        reloader: &Arc<Reloader>,
        work: &Handle,
    ) -> anyhow::Result<Endpoints> {
        let now = Now(self.life.subscribe());
        let (has_secret, web) = (config.secret.is_some(), config.web.clone());
        let credentials =
            Credentials::new(now.clone(), has_secret, config.allows_anonymous, web, self.audit.clone());
        let access = Access { admin: config.admin, credentials: Arc::new(credentials) };
        let metrics = Arc::new(WriteMetrics::new(&mut self.registry.lock()));
        let delays = Arc::new(Delays::new(&mut self.registry.lock()));
        let quotas = Arc::new(Quotas::new(&mut self.registry.lock()));
        let gate = Arc::new(Gate::new(&mut self.registry.lock()));
        let ingest = Ingest {
            now: now.clone(),
            clock: Arc::clone(&self.clock),
            memory: self.memory.clone(),
            known: Arc::clone(&self.known),
            metrics,
            delays,
            quotas: Arc::clone(&quotas),
            gate,
            settings: Arc::default(),
            owners: Arc::default(),
            dictionaries: Arc::new(Dictionaries::new(self.memory.bytes_max() / 4)),
            work: work.clone(),
            reads: Arc::clone(&self.reads),
        };
        let archiving = config.archive.clone().map(|archive| {
            let (state, runtime) = ((now.clone(), Arc::clone(&self.clock)), work.clone());
            Archiving::new(state, archive, &config.data_dir, runtime, &mut self.registry.lock())
        });
        let archiving = archiving.transpose()?;
        let alerting = Alerting::new(
            now.clone(),
            ingest.clone(),
            (config.alerting.clone(), archiving.clone()),
            &mut self.registry.lock(),
        )?;
        let (clock, memory) = (Arc::clone(&self.clock), self.memory.clone());
        let queries = Queries { now: now.clone(), clock, memory, quotas };
        let about = About {
            node_id: self.me.id.clone(),
            zone: self.me.zone.clone(),
            started: jiff::Timestamp::now(),
        };
        let operator = Operator {
            now,
            access: access.clone(),
            clock: Arc::clone(&self.clock),
            registry: Arc::clone(&self.registry),
            disk: DiskProbe::default(),
            about: Arc::new(about),
            reloader: Arc::clone(reloader),
            archiving,
        };
        Ok(Endpoints { access, ingest, queries, alerting, operator })
    }

    /// Serves clients once the node has joined the cluster. Never returns.
    async fn serve(&self, engine: &Engine, cluster: &Cluster) {
        let Doors { coordinator, replica } = cluster.joined().await;
        let reads = Arc::clone(&self.reads);
        let (engine, cluster) = (engine.clone(), cluster.clone());
        let source =
            QuorumSource { coordinator: coordinator.clone(), replica, cluster: cluster.clone(), reads };
        let source = Arc::new(source);
        let settings =
            FrontendSettings { answers_bytes_max: self.answers_bytes_max, ..FrontendSettings::default() };
        let frontend = Frontend::new(Arc::clone(&source), settings, &self.memory, &mut self.registry.lock());
        let serving = Arc::new(Serving { engine, cluster, coordinator, frontend, source });
        self.life.send_replace(Life::Serving(Arc::clone(&serving)));
        while serving.cluster.check_ready().is_err() {
            tokio::time::sleep(PROGRESS_EVERY).await;
        }
        tell_service_manager(NotifyState::Ready);
        std::future::pending().await
    }

    /// Makes `/-/ready` report that this node will stop.
    fn turn_away(&self) {
        tell_service_manager(NotifyState::Stopping);
        self.life.send_if_modified(|life| {
            let Life::Serving(serving) = life else { return false };
            *life = Life::Stopping(Arc::clone(serving));
            true
        });
    }

    /// Waits until the storage has stopped because of a disk error and the disk works again. The storage must
    /// then be reopened.
    async fn can_go_on(&self, engine: &Engine, cluster: &Cluster) {
        let has_stopped = || engine.has_stopped() || cluster.has_log_failed();
        // If a disk fails repeatedly, the node must still serve queries in between.
        while !has_stopped() || self.started.elapsed() < STEADY_AFTER {
            tokio::time::sleep(DISK_PROBE_MIN).await;
        }
        self.disk_works().await;
    }

    /// Waits until several consecutive durable writes succeed.
    async fn disk_works(&self) {
        let (mut pause, mut good) = (DISK_PROBE_MIN, 0);
        while good < DISK_PROBES {
            tokio::time::sleep(pause).await;
            let data = self.data.clone();
            if matches!(tokio::task::spawn_blocking(move || data.probe()).await, Ok(Ok(()))) {
                (pause, good) = (DISK_PROBE_MIN, good + 1);
            } else {
                (pause, good) = ((pause * 2).min(DISK_PROBE_MAX), 0);
            }
        }
        tracing::warn!("the disk accepts writes again; restarting this node to reopen its storage");
    }

    /// Waits until the node's cluster tasks fail, and returns the reason.
    async fn failed(&self, running: &mut Running) -> anyhow::Error {
        let error = running.failed().await;
        self.outlast_disk(error).await
    }

    /// Returns the error that ends the node. If the disk is the cause, this waits until the disk works and asks
    /// for a restart instead: a disk may fail again during the restart that followed its recovery.
    async fn outlast_disk(&self, error: anyhow::Error) -> anyhow::Error {
        if !is_disk_failure(&error) {
            return error;
        }
        let error = format!("{error:#}");
        tracing::error!(error, "the disk failed; this node restarts once the disk accepts writes again");
        self.life.send_if_modified(|life| {
            // A serving node keeps serving queries.
            let is_waiting = !matches!(life, Life::Serving(_) | Life::Stopping(_));
            if is_waiting {
                *life = Life::Opening(format!("the disk failed: {error}"));
            }
            is_waiting
        });
        self.disk_works().await;
        StartAgain.into()
    }
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use super::*;

    /// `chaos-tests/tests/it/access/isolation.rs` reads this list and calls every endpoint in it.
    #[test]
    fn the_reference_has_every_endpoint() {
        let folder = tempfile::tempdir().expect("a folder");
        let arguments = ["saturn".into(), "--data-dir".into(), folder.path().as_os_str().to_owned()];
        let matches = crate::config::command().try_get_matches_from(arguments).expect("valid");
        let config = Config::from_matches(&matches, &|_| None).expect("valid");
        let (id, zone) = (NodeId::new("n").expect("valid"), Zone::new("z").expect("valid"));
        let data = DataDir::open(folder.path(), &id).expect("opens");
        let [gossip_addr, grpc_addr, http_addr] =
            [config.gossip_listen, config.grpc_listen, config.http_listen];
        let me = Member { id, generation: data.generation, zone, gossip_addr, grpc_addr, http_addr };
        let (node, _opening) = Node::new(&config, me, data, (mpsc::channel(1).0, mpsc::channel(1).0));
        let (_, log_level) = crate::process::logging::filtering("info").expect("a level");
        let (mut registry, again) = (Registry::default(), config.clone());
        let door = Door::new(1, node.memory.clone(), config.web.clone(), &mut registry);
        let reading: (Box<ReadSettings>, _) = (Box::new(move || Ok(again.clone())), log_level);
        let reloader = Arc::new(Reloader::new(config.clone(), reading, door, &mut registry));
        let work = tokio::runtime::Runtime::new().expect("threads");
        let rows =
            work.block_on(http::table(node.endpoints(&config, &reloader, work.handle()).expect("valid")));
        let routes = rows.lines().flat_map(|row| {
            let cells: Vec<&str> = row.split('|').map(|cell| cell.trim_matches([' ', '`'])).collect();
            cells[2].split(", ").map(|method| format!("{} {method}", cells[1])).collect::<Vec<_>>()
        });
        saturn_test_support::interface::check("routes", routes);
        expect_test::expect_file!["../../docs/reference/endpoints.md"].assert_eq(&format!(
            "<!-- Written by `make reference`. -->
# Endpoints

[HTTP API](../api.md) says what they do, and [security](../security.md#api-keys) what the scopes are. All but the pages for browsers, `/metrics` and those below `/-/` also exist below
`/t/TENANT`, `/prometheus` and `/api/prom`.

| endpoint | methods | needs |
|---|---|---|
{rows}"));
    }

    #[test]
    fn the_tests_that_the_security_page_names_exist() {
        let page = std::fs::read_to_string("../docs/security.md").expect("the page");
        let spans: Vec<&str> = page.split('`').collect();
        let links =
            spans.windows(3).filter(|spans| spans[2].ends_with(".rs")).map(|spans| (spans[0], spans[2]));
        let mut count = 0;
        for (name, file) in links {
            let source = std::fs::read_to_string(Path::new("..").join(file)).expect(file);
            assert!(source.contains(&format!("fn {name}(")), "{file} has no test {name}");
            count += 1;
        }
        assert!(count > 20, "only {count} tests are named");
    }
}
