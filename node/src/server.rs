//! The lifecycle of a node: bind the sockets, open the storage, join the cluster, serve, drain and close.

mod disk_recovery;
mod identity;

use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::Context as _;
use parking_lot::Mutex;
use prometheus_client::metrics::info::Info;
use prometheus_client::registry::Registry;
use saturn_api::{AuditLog, HttpListener};
use saturn_cluster::tasks::{TaskGuard, until_ended, until_true};
use saturn_cluster::{
    Clock, Cluster, ClusterOptions, ClusterSockets, ClusterTasks, DataDir, Intervals, Lifecycle, LocalNode,
    MovesRate, NodeContext, NodeState, RestartRequired, Services, Serving, ServingHandles,
};
use saturn_ingest::Sources;
use saturn_model::MemoryPool;
use saturn_ring::Member;
use saturn_storage::{Engine, EngineOpener, EngineOptions, OpenProgress, StorageClock};
use sd_notify::NotifyState;
use tokio::runtime::Handle;
use tokio::signal::unix::{Signal, SignalKind, signal};
use tokio::sync::watch;

use crate::config::Config;
use crate::process::logging::LogLevel;
use crate::process::memory::{self, MemoryMetrics};
use crate::process::metrics::ProcessMetrics;
use crate::process::signals::StopSignals;
use crate::reload::{ReadSettings, Reloader};
use crate::routes;
use crate::services::{Host, NodeServices};
use disk_recovery::restart_process;
use identity::{Listeners, identify};

/// How long requests in flight may take when the node stops.
const DRAIN_MAX: Duration = Duration::from_secs(10);
/// How long a stopping node waits for the threads of its work pool, before their work is cancelled.
const WORK_WAIT_MAX: Duration = Duration::from_secs(2);
/// Time between two warnings that the API needs no authentication.
const WARN_INTERVAL: Duration = Duration::from_secs(3600);
/// How often the text of `/-/ready` is updated while the storage opens.
const PROGRESS_INTERVAL: Duration = Duration::from_millis(200);

/// The state that lives as long as the node.
struct Node {
    me: Member,
    data: DataDir,
    clock: Arc<Clock>,
    registry: Arc<Mutex<Registry>>,
    /// The memory budget of all requests.
    memory: MemoryPool,
    audit: AuditLog,
    /// The registry through which the services receive requests from other nodes.
    services: Services,
    lifecycle: watch::Sender<Lifecycle>,
    started: Instant,
}

/// The thread pools besides the one that serves HTTP.
pub(crate) struct Runtimes {
    /// Runs gossip and Raft.
    pub(crate) control: Handle,
    /// Runs writes and other long work.
    pub(crate) workers: Handle,
}

/// Runs a node until a signal stops it, or one of its parts fails.
pub(crate) async fn serve(
    config: Config,
    read_settings: Box<ReadSettings>,
    log_level: LogLevel,
    runtimes: Runtimes,
    mut stop: StopSignals,
) -> anyhow::Result<()> {
    // This comes first: without a handler, SIGHUP kills the process.
    let hangup = || signal(SignalKind::hangup()).context("cannot handle SIGHUP");
    let (hangup, reload_signal) = (hangup()?, hangup()?);
    let listeners = Listeners::bind(&config).await?;
    let (data, me) = identify(&config, &listeners)?;
    let Listeners { http, grpc, gossip } = listeners;
    let sockets = ClusterSockets { grpc: grpc.into_std()?, gossip: gossip.into_std()? };
    let (node, opening) = Node::new(&config, me, data, runtimes.workers.clone());
    let (draining, drained) = watch::channel(false);
    let (web, memory) = (config.web.clone(), node.memory.clone());
    let listener = HttpListener::new(config.connections_max, memory, web.clone(), &mut node.registry.lock())
        .with_optional_tls(config.is_web_tls_optional);
    let reloader =
        Reloader::new(config.clone(), read_settings, log_level, listener.clone(), &mut node.registry.lock());
    let reloader = Arc::new(reloader);
    let services = node.create_services(&config, &reloader, runtimes.workers)?;
    let _tasks = services.start();
    let otlp = services.pipeline.untraced_router(services.ingest.otlp_routes());
    let sources = Sources::start(&config.sources, &services.ingest, &listener, otlp).await?;
    let router = services.pipeline.router(routes::groups(&services), config.tracing.one_in);
    let _reloading =
        TaskGuard::spawn("configuration reload", Arc::clone(&reloader).reload_on_hangup(reload_signal));
    let _open = TaskGuard::spawn("authentication warning", warn_if_unauthenticated(config.clone()));
    let watching = web.watch(Arc::clone(&node.registry), node.audit.clone(), node.data.clone());
    let _web = TaskGuard::spawn("web configuration", watching);
    let mut http = tokio::spawn(listener.serve(http, config.cors.apply(router), until_true(drained)));
    let watching = memory::watch(node.memory.clone(), reloader.memory_bytes_max());
    let _memory = TaskGuard::spawn("memory budget", watching);
    // Health, readiness and metrics work already. The other nodes do not know this node yet.
    let opened = tokio::select! {
        opened = node.open(opening, |engine| {
            // The archive must be attached before retention first runs.
            services.archiver.iter().for_each(|archiver| engine.set_archive(archiver.view()));
            let options = cluster_options(&config, reloader.moves_rate());
            node.start(engine, sockets, options, &runtimes.control, hangup)
        }) => opened,
        () = stop.next() => {
            tracing::info!("stopped before the storage was open");
            return Ok(());
        }
        ended = &mut http => return Err(http_exit_error(ended)),
    };
    let (engine, cluster, mut running) = match opened {
        Err(error) if error.is::<RestartRequired>() => return Err(restart_process()),
        opened => opened?,
    };
    services.archiver.iter().for_each(|archiver| cluster.set_archive(archiver.clone()));

    let outcome = tokio::select! {
        () = stop.next() => Ok(()),
        ended = &mut http => Err(http_exit_error(ended)),
        error = node.failed(&mut running) => Err(error),
        () = node.disk_recovered(&engine, &cluster) => Err(RestartRequired.into()),
        () = node.serve(&engine, &cluster) => unreachable!("it serves until it is dropped"),
    };
    tracing::info!("stopping");
    let drained = async {
        if outcome.is_ok() {
            node.mark_stopping();
            tokio::time::sleep(reloader.shutdown_delay()).await;
        }
        let _ = tokio::time::timeout(DRAIN_MAX, sources.stop()).await;
        if outcome.is_ok() {
            services.hand_over(&cluster).await;
        }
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
    if outcome.as_ref().is_err_and(|error| error.is::<RestartRequired>()) {
        return Err(close_and_restart(&engine, &cluster).await);
    }
    let outcome = outcome.and(close(&engine, &cluster).await);
    let _ = tokio::time::timeout(WORK_WAIT_MAX, services.pipeline.pool.stop()).await;
    outcome.inspect(|()| tracing::info!("stopped"))
}

/// Closing may hang forever on a failed disk. The new process then recovers as after a power cut.
async fn close_and_restart(engine: &Engine, cluster: &Cluster) -> anyhow::Error {
    let _ = tokio::time::timeout(DRAIN_MAX, close(engine, cluster)).await;
    restart_process()
}

fn cluster_options(config: &Config, moves_rate: MovesRate) -> ClusterOptions {
    ClusterOptions {
        role: config.role,
        join: config.join.clone(),
        expected: config.expected,
        replication_factor: config.replication_factor,
        has_replication_factor: config.has_replication_factor,
        rejoins: config.rejoins,
        shards: config.shards,
        weight: config.weight,
        secret: config.secret.clone(),
        tls: config.tls.clone(),
        moves_rate,
        prefers_own_zone: config.prefers_own_zone,
        references_max: config.fingerprints_max(),
        tenants: Arc::clone(&config.tenants.tenants),
        tenant_flags: config.tenants.flags.clone(),
        parsers: saturn_cluster::SettingParsers {
            selector: |text| saturn_promql::parse_selector(text).map_err(|error| error.to_string()),
            label_filter: |text| saturn_promql::parse_label_filter(text).map_err(|error| error.to_string()),
            retained_inputs: saturn_ingest::retained_inputs,
        },
    }
}

fn engine_options(config: &Config, data: &DataDir, clock: &Arc<Clock>) -> EngineOptions {
    let clock = Arc::clone(clock);
    let clock = StorageClock::new(move || clock.retention_ms());
    EngineOptions {
        clock,
        encryption: data.encryption.clone(),
        maintenance_interval: Intervals::get().maintenance,
        ..config.storage.engine_options(data.storage_path())
    }
}

/// Notifies systemd, which waits until a node is ready before it starts dependent units.
fn notify_service_manager(state: NotifyState<'_>) {
    if let Err(error) = sd_notify::notify(&[state]) {
        tracing::warn!(%error, "cannot notify the service manager of this node's state");
    }
}

/// Warns periodically while unauthenticated clients on other hosts can use the API.
async fn warn_if_unauthenticated(config: Config) {
    loop {
        if config.is_open() {
            let address = config.http_listen;
            tracing::warn!(%address, "authentication is disabled: any client that reaches this address can \
                 read and write all tenants (err-saturn-authentication-disabled)");
        }
        tokio::time::sleep(WARN_INTERVAL).await;
    }
}

fn http_exit_error(ended: Result<std::io::Result<()>, tokio::task::JoinError>) -> anyhow::Error {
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
    fn new(config: &Config, me: Member, data: DataDir, workers: Handle) -> (Self, EngineOpener) {
        let mut registry = Registry::default();
        let clock = Arc::new(Clock::open(data.clock_path(), &mut registry));
        let options = engine_options(config, &data, &clock);
        memory::register_limits(&mut registry, config.memory_bytes_max, &options);
        let opening = EngineOpener::new(options, &mut registry);
        let memory = MemoryPool::unlimited();
        registry.register_collector(Box::new(MemoryMetrics(memory.clone())));
        registry.register_collector(Box::new(ProcessMetrics));
        let version = Info::new([("version", env!("CARGO_PKG_VERSION"))]);
        registry.register("saturn_build", "Version of this node", version);
        let audit = AuditLog::start(
            config.data_dir.join("audit"),
            data.encryption.clone(),
            me.id.as_str(),
            &mut registry,
        );
        let services = Services::new(Handle::current(), workers);
        services.register_metrics(&mut registry);
        let node = Self {
            me,
            audit,
            data,
            clock,
            registry: Arc::new(Mutex::new(registry)),

            memory,
            services,
            lifecycle: watch::Sender::new(Lifecycle::Opening("starting".to_owned())),
            started: Instant::now(),
        };
        (node, opening)
    }

    /// Opens the storage and reports the progress, then calls `start` with it.
    async fn open(
        &self,
        opening: EngineOpener,
        start: impl FnOnce(Engine) -> anyhow::Result<(Cluster, ClusterTasks)>,
    ) -> anyhow::Result<(Engine, Cluster, ClusterTasks)> {
        let opened = async {
            let engine = self.open_engine(opening).await?;
            let (cluster, running) = start(engine.clone())?;
            anyhow::Ok((engine, cluster, running))
        };
        match opened.await {
            Ok(opened) => Ok(opened),
            Err(error) => Err(self.handle_disk_failure(error).await),
        }
    }

    async fn open_engine(&self, opening: EngineOpener) -> anyhow::Result<Engine> {
        let progress = CancelOnDrop(opening.progress());
        let data = self.data.clone();
        let mut open = tokio::task::spawn_blocking(move || data.open_storage(opening));
        let opened = loop {
            self.lifecycle.send_replace(Lifecycle::Opening(progress.0.to_string()));
            if let Ok(opened) = tokio::time::timeout(PROGRESS_INTERVAL, &mut open).await {
                break opened;
            }
        };
        opened.context("cannot open the storage")?.context("cannot open the storage")
    }

    /// Starts to join the cluster.
    fn start(
        &self,
        engine: Engine,
        sockets: ClusterSockets,
        options: ClusterOptions,
        control: &Handle,
        hangup: Signal,
    ) -> anyhow::Result<(Cluster, ClusterTasks)> {
        let node = LocalNode {
            me: self.me.clone(),
            data: self.data.clone(),
            clock: Arc::clone(&self.clock),
            engine: engine.clone(),
            memory: self.memory.clone(),
            registry: Arc::clone(&self.registry),
            started: self.started,
            services: self.services.clone(),
        };
        let (cluster, running) = Cluster::start(node, sockets, options, control, hangup)?;
        self.lifecycle.send_replace(Lifecycle::Joining { engine, cluster: cluster.clone() });
        Ok((cluster, running))
    }

    /// Creates the services, and registers them for requests from other nodes.
    fn create_services(
        &self,
        config: &Config,
        reloader: &Arc<Reloader>,
        workers: Handle,
    ) -> anyhow::Result<NodeServices> {
        let state = NodeState(self.lifecycle.subscribe());
        let context = NodeContext {
            state,
            clock: Arc::clone(&self.clock),
            memory: self.memory.clone(),
            services: self.services.clone(),
            encryption: self.data.encryption.clone(),
        };
        let host = Host {
            me: &self.me,
            data: &self.data,
            context,
            registry: &self.registry,
            audit: self.audit.clone(),
            reloader: Arc::clone(reloader),
            workers,
        };
        let services = NodeServices::new(config, host)?;
        services.register();
        Ok(services)
    }

    /// Serves clients once the node has joined the cluster. Never returns.
    async fn serve(&self, engine: &Engine, cluster: &Cluster) {
        let ServingHandles { coordinator, replica } = cluster.joined().await;
        let serving =
            Arc::new(Serving { engine: engine.clone(), cluster: cluster.clone(), coordinator, replica });
        self.lifecycle.send_replace(Lifecycle::Serving(Arc::clone(&serving)));
        while serving.cluster.check_ready().is_err() {
            tokio::time::sleep(PROGRESS_INTERVAL).await;
        }
        notify_service_manager(NotifyState::Ready);
        std::future::pending().await
    }

    /// Makes `/-/ready` report that this node will stop.
    fn mark_stopping(&self) {
        notify_service_manager(NotifyState::Stopping);
        self.lifecycle.send_if_modified(|phase| {
            let Lifecycle::Serving(serving) = phase else { return false };
            *phase = Lifecycle::Stopping(Arc::clone(serving));
            true
        });
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;
    use std::path::Path;

    use axum::body::Body;
    use axum::extract::Request;
    use saturn_cluster::families::{KeyFamily, Quota};
    use saturn_ring::{NodeId, Zone};
    use serde_json::Value;
    use tower::ServiceExt as _;

    use super::*;
    use crate::routes::reference::{self, Operation};

    fn idle_node(folder: &tempfile::TempDir) -> (Node, NodeServices) {
        let arguments = ["saturn".into(), "--data-dir".into(), folder.path().as_os_str().to_owned()];
        let matches = crate::config::command().try_get_matches_from(arguments).expect("valid");
        let config = Config::from_matches(&matches, &|_| None).expect("valid");
        let (id, zone) = (NodeId::new("n").expect("valid"), Zone::new("z").expect("valid"));
        let data = DataDir::open(folder.path(), &id, None).expect("opens");
        let [gossip_addr, grpc_addr, http_addr] =
            [config.gossip_listen, config.grpc_listen, config.http_listen];
        let me = Member { id, generation: data.generation, zone, gossip_addr, grpc_addr, http_addr };
        let (node, _opening) = Node::new(&config, me, data, Handle::current());
        let (_, log_level) = crate::process::logging::filtering("info").expect("a level");
        let (mut registry, again) = (Registry::default(), config.clone());
        let listener = HttpListener::new(1, node.memory.clone(), config.web.clone(), &mut registry);
        let read_settings = Box::new(move || Ok(again.clone()));
        let reloader =
            Arc::new(Reloader::new(config.clone(), read_settings, log_level, listener, &mut registry));
        let services = node.create_services(&config, &reloader, Handle::current()).expect("valid");
        (node, services)
    }

    /// `chaos-tests/tests/it/tenants/stored_entries.rs` reads this list and checks every family in it.
    #[tokio::test]
    async fn the_reference_has_every_stored_entry() {
        let (node, _) = idle_node(&tempfile::tempdir().expect("a folder"));
        let mut rows = String::new();
        for KeyFamily { pattern, quota, backup, standby } in &node.services.families().0 {
            let limit = match quota {
                Quota::Of(kind) => format!("{kind:?}"),
                Quota::ByValue(_) => "Depends on the value".to_owned(),
                Quota::BoundedBy(bound) => format!("None; bounded by {bound}"),
            };
            rows += &format!("| `{pattern}` | {limit} | {backup:?} | {standby:?} |\n");
        }

        expect_test::expect_file!["../../docs/internals/stored-entries.md"].assert_eq(&format!(
            "<!-- Generated by `make reference`. Do not edit. -->
# Stored entries

Services keep these entries in the Raft groups of shards. A key belongs to the first pattern that matches it.
`cluster/src/services/families.rs` explains the columns.

| Keys | Quota | Backup | Standby |
|---|---|---|---|
{rows}"
        ));
    }

    async fn openapi_document(router: axum::Router) -> Value {
        let request = Request::get("/api/v1/openapi.json").body(Body::empty()).expect("valid");
        let Ok(response) = router.oneshot(request).await;
        let body = axum::body::to_bytes(response.into_body(), usize::MAX).await.expect("a body");
        serde_json::from_slice(&body).expect("JSON")
    }

    /// The web UI's types come from this document, and several black-box tests call every endpoint in it.
    #[tokio::test(flavor = "multi_thread")]
    async fn the_reference_has_every_endpoint() {
        let folder = tempfile::tempdir().expect("a folder");
        let (_node, services) = idle_node(&folder);
        let router = services.pipeline.router(routes::groups(&services), 0);
        let document = openapi_document(router.clone()).await;

        // A router shows its paths only in its debug form.
        let shown = format!("{router:?}");
        let served = Vec::from_iter(shown.split('"').filter(|path| path.starts_with('/')));
        let mut routes = Vec::new();
        let mut ids = BTreeSet::new();
        for Operation { path, method, json } in reference::operations(&document) {
            let route = served.iter().find(|served| served.replace("{*", "{") == path).expect(path);
            routes.push(format!("{route} {method}"));
            assert!(ids.insert(json["operationId"].to_string()), "{method} {path} needs its own ID");

            let parameters = json["parameters"].as_array().into_iter().flatten();
            let in_path = parameters.filter(|parameter| parameter["in"] == "path");
            assert_eq!(in_path.count(), path.matches('{').count(), "the parameters of {path}");
        }
        saturn_test_support::interface::check("routes", routes);

        // `schemars` numbers types that have the same name.
        let mut names = document["components"]["schemas"].as_object().expect("schemas").keys();
        assert_eq!(names.find(|name| name.ends_with(char::is_numeric)), None);

        let json = reference::json_text(&document, 0) + "\n";
        expect_test::expect_file!["../../docs/reference/openapi.json"].assert_eq(&json);
        expect_test::expect_file!["../../docs/reference/endpoints.md"]
            .assert_eq(&reference::markdown(&document));
    }

    #[test]
    fn the_tests_that_the_security_page_names_exist() {
        let page = std::fs::read_to_string("../docs/internals/testing.md").expect("the page");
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
