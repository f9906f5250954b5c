//! The lifecycle of a node in its cluster: joining, opening the Raft groups, serving, and leaving.

use std::sync::Arc;
use std::time::Duration;

use anyhow::Context as _;
use saturn_model::ShardId;
use saturn_proto::operator;
use saturn_replication::{CoordinatorSettings as ReplicationSettings, PlacementHandle};
use saturn_ring::{KeyRing, Membership, MembershipConfig, Placement};
use saturn_storage::GroupLog;
use tokio::net::{TcpListener, UdpSocket};
use tokio::runtime::Handle;
use tokio::signal::unix::Signal;
use tokio::sync::{mpsc, oneshot, watch};
use tokio::task::JoinHandle;

use crate::handle::{Cluster, ClusterInner};
use crate::joining::disk_check::DiskCheck;
use crate::joining::seeds::{SeedResolver, Seeds};
use crate::joining::stage::{
    ClusterOptions, ClusterSockets, JoinStage, LocalNode, ServingHandles, ServingState,
};
use crate::joining::{
    JoinContext, RestartRequired, changed_flags, formation, recovery, registration, salvage,
};
use crate::membership::data_dir::{NodeRemoved, NodeRole};
use crate::membership::durability::DurablePositions;
use crate::membership::gossip::{self, GossipRequest, GossipView};
use crate::membership::metadata_version::{OLDEST_VERSION, OUTDATED_CLUSTER, SUPPORTED_VERSION};
use crate::membership::peer_health::PeerHealth;
use crate::membership::progress::ProgressRecorder;
use crate::metadata::leader_client::LeaderClient;
use crate::metadata::raft::starting_log::StartingLog;
use crate::metadata::raft::{BootstrapPhase, ControlClient, RaftGroups, Voter};
use crate::metadata::reconciler::{self, Reconciler};
use crate::metadata::stalled_voters;
use crate::metadata::tenant_sync::{self, TenantSync};
use crate::operator::blocked::BlockedLog;
use crate::operator::ignored_flags::IgnoredFlag;
use crate::operator::ring_status::RingStatus;
use crate::peer_service::{self, PeerService};
use crate::peers::appends::references::SeriesReferences;
use crate::peers::clients::{Connections, NodePeers};
use crate::peers::coordinator::Coordinator;
use crate::peers::heartbeat::HeartbeatSender;
use crate::peers::replica::{AppendLocks, Replica};
use crate::peers::rpc_auth::ClusterToken;
use crate::peers::secrets;
use crate::runtime::clock;
use crate::runtime::intervals::Intervals;
use crate::runtime::tasks::{TaskGuard, until_ended, until_true};
use crate::services::quota::StoreUsage;
use crate::services::tenant_cache::TenantCache;
use crate::shards::growth;
use crate::shards::healing::filler::Filler;
use crate::shards::healing::metrics::HealingMetrics;
use crate::shards::healing::recorder::LossRecorder;
use crate::shards::healing::state::HealingState;
use crate::shards::history::HistoryClient;
use crate::shards::markers::RepairMarkers;
use crate::shards::moves::Mover;
use crate::shards::quorum_sync::QuorumChecker;
use crate::shards::rebalance;
use crate::shards::transfer::Transfers;
use crate::shards::transfer::source::TransferSource;

/// Time between two log lines that say why the node is not ready yet.
const LOG_WAITING_EVERY: Duration = Duration::from_secs(10);

/// The handle with which the node stops its cluster tasks, or waits for their failure.
pub struct ClusterTasks {
    failure: oneshot::Receiver<anyhow::Error>,
    leave: watch::Sender<bool>,
    task: JoinHandle<()>,
}

impl ClusterTasks {
    /// Waits for a failure that requires the node to stop, and returns it.
    pub async fn failed(&mut self) -> anyhow::Error {
        let failure = (&mut self.failure).await;
        failure.unwrap_or_else(|_| anyhow::anyhow!("the cluster tasks of this node stopped unexpectedly"))
    }

    /// Leaves the cluster. Returns when the calls in progress from other nodes have completed.
    pub async fn leave(self) {
        self.leave.send_replace(true);
        // This does not panic: a panic in a background task ends the process.
        let _ = self.task.await;
    }
}

/// The gossip task's ends of its channels.
type GossipChannels = (watch::Sender<GossipView>, mpsc::Receiver<GossipRequest>);

impl Cluster {
    /// Starts to join a cluster, on the threads of `runtime`: otherwise a node whose threads are busy with
    /// queries would be suspected by the others. `hangup` is SIGHUP, which makes it read the secrets again.
    ///
    /// # Errors
    /// If the data directory is damaged, or the sockets cannot be used.
    pub fn start(
        node: LocalNode,
        sockets: ClusterSockets,
        options: ClusterOptions,
        runtime: &Handle,
        hangup: Signal,
    ) -> anyhow::Result<(Self, ClusterTasks)> {
        recovery::apply(&node).context("cannot apply the recovery")?;
        let (gossip, inbox) = mpsc::channel(16);
        let (view_sender, view) = watch::channel(GossipView::default());
        let inner = Arc::new(ClusterInner::new(node, options, runtime, view, gossip));
        inner.positions.load(&inner.node.data.positions_path());
        inner.node.engine.set_replicas(Arc::new(QuorumChecker::new(&inner, runtime)));
        let (leave, left) = watch::channel(false);
        let (failed, failure) = oneshot::channel();
        let running = Arc::clone(&inner);
        let task = runtime.spawn(async move {
            running.run(sockets, (view_sender, inbox), hangup, (failed, left)).await;
        });
        Ok((Self(inner), ClusterTasks { failure, leave, task }))
    }

    /// Returns when the cluster has confirmed this node as a member.
    pub async fn joined(&self) -> ServingHandles {
        let mut stage = self.0.stage.subscribe();
        let serving = stage.wait_for(|stage| stage.serving().is_some()).await;
        let serving = serving.expect("the sender lives as long as this");
        serving.serving().expect("it was waited for").handles.clone()
    }

    /// Whether the log of the metadata has failed and must be reopened.
    pub fn has_log_failed(&self) -> bool {
        self.0
            .stage
            .borrow()
            .leader_client()
            .is_some_and(|leader_client| leader_client.groups.has_log_failed())
    }

    /// Whether the storage has found damage that this node removes by itself at its next start.
    pub fn needs_salvage(&self) -> bool {
        let is_replicated = || {
            self.0
                .stage
                .borrow()
                .placement()
                .is_some_and(|placement| salvage::is_replicated(&placement.load()))
        };
        self.0.node.engine.database_damage().is_some() && is_replicated()
    }

    /// Shuts down the Raft groups, which write metadata to the disk.
    pub async fn close(&self) {
        let leader_client = self.0.stage.borrow().leader_client().cloned();
        if let Some(leader_client) = leader_client {
            leader_client.groups.close().await;
            self.0.progress_recorder(&leader_client).save().await;
        }
    }
}

impl ClusterInner {
    fn new(
        node: LocalNode,
        options: ClusterOptions,
        runtime: &Handle,
        view: watch::Receiver<GossipView>,
        gossip: mpsc::Sender<GossipRequest>,
    ) -> Self {
        let secrets =
            options.secret.as_ref().map_or(vec![operator::LOOPBACK_SECRET], |file| file.secrets.expose());
        let token = ClusterToken::derive(&secrets);
        let stage = watch::Sender::new(JoinStage::default());
        let mut registry = node.registry.lock();
        let (me, clock, engine) = (node.me.id.clone(), Arc::clone(&node.clock), node.engine.clone());
        let peer_health = PeerHealth::new(me, options.role, clock, engine, &mut registry);
        let peer_health = Arc::new(peer_health);
        let healing = Arc::new(HealingState::new(node.me.id.clone(), Arc::clone(&node.data.losses)));
        registry.register_collector(Box::new(HealingMetrics(Arc::clone(&healing))));
        let ring =
            RingStatus::new(view.clone(), stage.subscribe(), Arc::clone(&peer_health), &node, &options);
        registry.register_collector(Box::new(ring.clone()));
        let blocked = BlockedLog::new(&mut registry);
        drop(registry);
        Self {
            blocked,
            store_usage: StoreUsage::default(),
            tenant_cache: TenantCache::default(),
            peer_health,
            healing,
            ring,
            stage,
            waiting_for: watch::Sender::new("starting".to_owned()),
            starting_log: Arc::default(),
            positions: Arc::new(DurablePositions::new(node.engine.clone(), node.me.generation)),
            connections: Arc::new(Connections::new(
                token.clone(),
                options.tls.clone(),
                runtime.clone(),
                node.services.runtime().clone(),
            )),
            token,
            view,
            gossip,
            is_initial_member: Arc::default(),
            restart: Arc::default(),
            markers: Arc::new(RepairMarkers::open(node.data.markers_path(), node.data.was_member())),
            node,
            options,
        }
    }

    /// Runs until the node leaves. An earlier error goes to `failed`.
    async fn run(
        self: Arc<Self>,
        sockets: ClusterSockets,
        channels: GossipChannels,
        hangup: Signal,
        (failed, left): (oneshot::Sender<anyhow::Error>, watch::Receiver<bool>),
    ) {
        let (gossip, grpc, resolver) = match self.open(sockets, channels, left.clone()).await {
            Ok(opened) => opened,
            Err(error) => {
                let _ = failed.send(error);
                return until_true(left).await;
            }
        };
        let (mut gossip, mut grpc) = (tokio::spawn(gossip), tokio::spawn(grpc));
        let (resolver, seeds, seeds_now) = resolver;
        let _resolver =
            TaskGuard::spawn("join list lookup", resolver.run(seeds, self.view.clone(), self.gossip.clone()));
        let _waiting = TaskGuard::spawn("startup progress log", Arc::clone(&self).log_waiting());
        let this = Arc::clone(&self);
        let _disk =
            TaskGuard::spawn(
                "disk probes",
                async move { this.peer_health.disk().run(&this.node.data).await },
            );
        let saving = Arc::clone(&self.positions).keep_saving(self.node.data.positions_path());
        let _positions = TaskGuard::spawn("log positions", saving);
        let tls = self.options.tls.clone();
        let _tls = tls.map(|tls| {
            TaskGuard::spawn("node certificate reload", tls.watch_files(Arc::clone(&self.node.registry)))
        });
        let secrets =
            secrets::watch_file(self.options.secret.clone(), hangup, self.token.clone(), self.gossip.clone());
        let error = tokio::select! {
            () = until_true(left.clone()) => None,
            ended = &mut gossip => Some(exit_error(ended, "gossip")),
            ended = &mut grpc => Some(exit_error(ended, "the RPC server")),
            // Joining fails if gossip has stopped. In that case, gossip's error is the real cause.
            failed = self.join(seeds_now) => match failed {
                Err(_) if self.gossip.is_closed() => Some(exit_error((&mut gossip).await, "gossip")),
                Err(error) if self.options.rejoins && error.is::<NodeRemoved>() => Some(self.rejoin()),
                failed => failed.err(),
            },
            () = self.restart.notified() => Some(RestartRequired.into()),
            () = secrets => Some(anyhow::anyhow!("the task that handles SIGHUP stopped unexpectedly")),
        };
        if let Some(error) = error {
            let _ = failed.send(error);
            until_true(left).await;
        }
        let _ = self.gossip.send(GossipRequest::Leave).await;
        until_ended(grpc).await;
        until_ended(gossip).await;
        self.positions.remember(&self.node.data.positions_path());
    }

    /// Prepares a removed node to join as a new one, and returns the error that restarts it.
    fn rejoin(&self) -> anyhow::Error {
        tracing::warn!("this node was removed from the cluster; restarting to join it as a new node");
        let engine = &self.node.engine;
        let has_samples = engine.stats().head_samples > 0
            || (0..saturn_ring::SHARDS_MAX).any(|shard| !engine.windows_on_disk(ShardId(shard)).is_empty());
        self.node.data.record_removal(has_samples).err().unwrap_or_else(|| RestartRequired.into())
    }

    /// Prepares the gossip task, the gRPC server and the seed resolver.
    async fn open(
        &self,
        sockets: ClusterSockets,
        (view, commands): GossipChannels,
        left: watch::Receiver<bool>,
    ) -> anyhow::Result<(
        impl Future<Output = anyhow::Result<()>> + Send + use<>,
        impl Future<Output = anyhow::Result<()>> + Send + use<>,
        (SeedResolver, watch::Sender<Seeds>, watch::Receiver<Seeds>),
    )> {
        // The sockets must be registered with the runtime that serves them.
        let (udp, tcp) = (UdpSocket::from_std(sockets.gossip)?, TcpListener::from_std(sockets.grpc)?);
        let mut resolver = SeedResolver::new(self.options.join.clone(), self.node.me.clone());
        let seeds = resolver.resolve().await;
        let membership = self.membership(&seeds)?;
        let outputs = (view, Arc::clone(&self.positions));
        let gossip = gossip::run(membership, udp, self.node.started, commands, outputs);
        let service = PeerService {
            me: self.node.me.clone(),
            view: self.view.clone(),
            is_initial_member: Arc::clone(&self.is_initial_member),
            stage: self.stage.subscribe(),
            streams: TransferSource::new(&self.node.memory),
            memory: self.node.memory.clone(),
            positions: Arc::clone(&self.positions),
            starting_log: Arc::clone(&self.starting_log),
            peer_health: Arc::clone(&self.peer_health),
            services: self.node.services.clone(),
            recovery: self.participant(),
            left: left.clone(),
        };
        let grpc = peer_service::serve(
            service,
            (self.token.clone(), self.options.tls.clone()),
            tcp,
            until_true(left),
        );
        let (seeds, seeds_now) = watch::channel(seeds);
        Ok((gossip, grpc, (resolver, seeds, seeds_now)))
    }

    fn membership(&self, seeds: &Seeds) -> anyhow::Result<Membership> {
        let mut boot_nonce = [0; saturn_ring::BOOT_NONCE_BYTES];
        let mut seed = [0; 8];
        getrandom::fill(&mut boot_nonce).context("cannot generate random bytes")?;
        getrandom::fill(&mut seed).context("cannot generate random bytes")?;
        let secrets = self.options.secret.as_ref();
        let secrets = secrets.map_or(vec![operator::LOOPBACK_SECRET], |file| file.secrets.expose());
        let placement = self.node.data.placement_file().load()?;
        let config = MembershipConfig {
            me: self.node.me.clone(),
            boot: u64::try_from(clock::unix_ms()).unwrap_or_default(),
            keys: KeyRing::new(&secrets)?,
            seeds: seeds.addresses.clone(),
            boot_nonce,
            rng_seed: u64::from_le_bytes(seed),
            cluster: placement.as_ref().map(|p| p.cluster),
            placement_version: placement.as_ref().map_or(0, |p| p.version),
        };
        Ok(Membership::new(config, self.node.started.elapsed()))
    }

    /// Logs periodically why the node is not ready, until it is.
    async fn log_waiting(self: Arc<Self>) {
        loop {
            tokio::time::sleep(LOG_WAITING_EVERY).await;
            if self.stage.borrow().serving().is_some() {
                return;
            }
            tracing::info!(reason = self.waiting_for.borrow().as_str(), "this node is not ready yet");
        }
    }

    /// Joins the cluster, starts to serve, and runs the background tasks. Returns only when the node must
    /// stop.
    async fn join(&self, seeds: watch::Receiver<Seeds>) -> anyhow::Result<()> {
        let context = &self.join_context(seeds);
        let mut disk_check = DiskCheck::new(context);
        let (placement, append_locks) = formation::establish(context, &self.node.engine).await?;
        self.healing.placement.get_or_init(|| Arc::clone(&placement));
        let log = tokio::task::block_in_place(|| self.open_raft_log(&placement.load()))?;
        self.stage.send_replace(JoinStage::Placed(Arc::clone(&placement)));

        disk_check.begin(&placement.load(), &self.node.engine, &log).await?;
        let leader_client = self.open_raft_groups(&placement, log).await?;
        self.stage.send_replace(JoinStage::Registering(leader_client.clone()));

        let following = reconciler::sync_placement(leader_client.clone(), self.gossip.clone());
        let serving = async {
            disk_check.finish(&leader_client).await?;
            let serving = self.serve(context, &leader_client, append_locks);
            tokio::try_join!(serving, disk_check.ask_latecomers(&leader_client)).map(|((), ())| ())
        };
        let myself = (self.node.me.clone(), self.node.data.clone());
        let (started, view) = (self.node.started, self.view.clone());
        let watching = formation::watch_for_foreign_cluster(Arc::clone(&placement), myself, started, view);
        tokio::try_join!(following, serving, watching).map(|((), (), ())| ())
    }

    /// Registers with the cluster, and serves. Returns only if the cluster rejects this node.
    async fn serve(
        &self,
        context: &JoinContext,
        leader_client: &LeaderClient,
        append_locks: AppendLocks,
    ) -> anyhow::Result<()> {
        let placement = &leader_client.placement;
        let was_member = self.node.data.was_member();
        let bootstrap_phase = self.bootstrap_phase(&placement.load());
        let _reconciler =
            TaskGuard::spawn("shepherd", Reconciler::new(leader_client.clone(), bootstrap_phase).run());
        match context.role {
            NodeRole::Member => registration::become_member(leader_client, context).await?,
            NodeRole::Frontend => registration::become_frontend(leader_client, context).await?,
        }

        let peers = self.peers(leader_client, append_locks);
        // All nodes must use the same tenant settings before the first write or read.
        let heartbeats =
            HeartbeatSender { peer_health: Arc::clone(&self.peer_health), peers: Arc::clone(&peers) };
        heartbeats.send_all(|_| 0).await;
        self.peer_health.check_peer_versions()?;
        // Nothing expires before the storage gets the settings.
        changed_flags::apply(leader_client, &self.node.data, &self.options.tenant_flags).await?;
        let (peer_health, clock) = (Arc::clone(&self.peer_health), Arc::clone(&self.node.clock));
        let (engine, own) = (self.node.engine.clone(), Arc::clone(&self.options.tenants));
        let parsers = self.options.parsers;
        let tenant_sync = TenantSync::new(leader_client.clone(), peer_health, clock, engine, own, parsers);
        let _tenant_sync = TaskGuard::spawn("tenant settings", tenant_sync.run());
        tenant_sync::wait_until_initialized(placement).await;
        // A new cluster has set its metadata version by now. Only heartbeats tell it to the nodes that
        // are not in group 0.
        if self.peer_health.metadata_version().get() < SUPPORTED_VERSION {
            heartbeats.send_all(|_| 0).await;
        }
        while self.peer_health.metadata_version().get() < OLDEST_VERSION {
            self.peer_health.check_peer_versions()?;
            self.waiting_for.send_replace(OUTDATED_CLUSTER.to_owned());
            tokio::time::sleep(tenant_sync::POLL_EVERY).await;
            heartbeats.send_all(|_| 0).await;
        }
        self.ring.ignored_flags().iter().for_each(IgnoredFlag::log);
        if was_member && placement.load().replication_factor > 1 {
            self.peer_health.record_missed_writes();
        }

        tokio::time::sleep(Intervals::get().serving_delay).await;
        let ServingState { handles, mover, .. } = &*self.start_serving(leader_client, &peers);
        tracing::info!(
            cluster = %placement.load().cluster,
            shards_owned = placement.load().slots_of(&self.node.me.id),
            ready_after_ms = u64::try_from(self.node.started.elapsed().as_millis()).unwrap_or(u64::MAX),
            "ready"
        );

        let groups = Arc::clone(&leader_client.groups);
        let sending = heartbeats.run(handles.coordinator.clone(), move || groups.has_log_failed());
        let _heartbeats = TaskGuard::spawn("heartbeats", sending);
        let _shard_tasks = self.start_shard_tasks(leader_client, mover);
        std::future::pending().await
    }

    /// Starts the tasks that keep the shards complete and in their places.
    fn start_shard_tasks(&self, leader_client: &LeaderClient, mover: &Mover) -> Vec<TaskGuard> {
        let LocalNode { engine, clock, data, started, .. } = &self.node;
        let repairer =
            self.repairer(leader_client, mover.transfers()).with_markers(Arc::clone(&self.markers));
        let recorder = LossRecorder {
            state: Arc::clone(&self.healing),
            leader_client: leader_client.clone(),
            engine: engine.clone(),
            data: data.clone(),
            clock: Arc::clone(clock),
            attempted: watch::Sender::default(),
        };
        let filler = Filler {
            state: Arc::clone(&self.healing),
            leader_client: leader_client.clone(),
            transfers: mover.transfers(),
            engine: engine.clone(),
            clock: Arc::clone(clock),
            catch_up: Arc::clone(self.peer_health.catch_up()),
            attempted: recorder.attempted.subscribe(),
        };

        let peer_health = || Arc::clone(&self.peer_health);
        vec![
            TaskGuard::spawn("repair", repairer.run()),
            TaskGuard::spawn("progress", self.progress_recorder(leader_client).run()),
            TaskGuard::spawn("lost samples", recorder.run()),
            TaskGuard::spawn("missing ranges", filler.run()),
            TaskGuard::spawn("stalled voters", stalled_voters::watch(leader_client.clone(), peer_health())),
            TaskGuard::spawn("moves", mover.clone().run()),
            TaskGuard::spawn(
                "new shards",
                growth::run(leader_client.clone(), peer_health(), Arc::clone(clock)),
            ),
            TaskGuard::spawn("rebalancing", rebalance::run(leader_client.clone(), *started)),
        ]
    }

    fn progress_recorder(&self, leader_client: &LeaderClient) -> Arc<ProgressRecorder> {
        let LocalNode { data, engine, .. } = &self.node;
        Arc::new(ProgressRecorder {
            data: data.clone(),
            engine: engine.clone(),
            leader_client: leader_client.clone(),
        })
    }

    fn join_context(&self, seeds: watch::Receiver<Seeds>) -> JoinContext {
        JoinContext {
            role: self.options.role,
            me: self.node.me.clone(),
            data: self.node.data.clone(),
            seeds,
            expected: self.options.expected,
            is_initial_member: Arc::clone(&self.is_initial_member),
            replication_factor: self.options.replication_factor,
            shards: self.options.shards,
            weight: self.options.weight,
            started: self.node.started,
            view: self.view.clone(),
            gossip: self.gossip.clone(),
            connections: Arc::clone(&self.connections),
            waiting_for: self.waiting_for.clone(),
            positions: Arc::clone(&self.positions),
            starting_log: Arc::clone(&self.starting_log),
        }
    }

    /// Whether this node may create Raft groups. A node that has lost its Raft log could create them a second
    /// time, and so could an empty data directory that replaces a lost one.
    fn bootstrap_phase(&self, placement: &Placement) -> BootstrapPhase {
        let was_there = self.node.data.was_member() || placement.version == 1;
        if self.node.data.losses.noticed() == 0 && was_there {
            BootstrapPhase::Possible
        } else {
            BootstrapPhase::Over
        }
    }

    /// Blocks.
    fn open_raft_log(&self, placement: &Placement) -> anyhow::Result<Arc<GroupLog>> {
        let log = Arc::new(salvage::open_raft_log(&self.node.data, &self.node.me.id, placement)?);
        let starting =
            StartingLog::read(&log, self.node.me.generation.into()).context("cannot read the Raft log")?;
        self.starting_log.get_or_init(|| starting);
        Ok(log)
    }

    /// Opens the Raft groups that this node is in.
    async fn open_raft_groups(
        &self,
        placement: &Arc<PlacementHandle>,
        log: Arc<GroupLog>,
    ) -> anyhow::Result<LeaderClient> {
        let (id, voter) = (self.node.me.id.clone(), Voter::from(self.node.me.generation));
        let (cluster, view) = (placement.load().cluster, self.view.clone());
        let metadata_version = self.peer_health.metadata_version().clone();
        let control = ControlClient::new(
            cluster,
            view,
            Arc::clone(&self.connections),
            metadata_version,
            self.peer_health.impairments(),
        );
        let control = control.enabled_by(self.positions.is_verified());
        let groups = RaftGroups::open(voter, log, Arc::clone(&self.starting_log), control).await?;
        Ok(LeaderClient { me: id, voter, groups, placement: Arc::clone(placement) })
    }

    /// Creates the clients for all replicas, including the local one.
    fn peers(&self, leader_client: &LeaderClient, append_locks: AppendLocks) -> Arc<NodePeers> {
        let placement = &leader_client.placement;
        let (me, engine) = (self.node.me.id.clone(), self.node.engine.clone());
        let replica =
            Replica::new(me, engine, Arc::clone(placement), append_locks, Arc::clone(&self.node.data.losses));
        Arc::new(NodePeers {
            replica,
            cluster: placement.load().cluster,
            view: self.view.clone(),
            connections: Arc::clone(&self.connections),
            positions: Arc::clone(&self.positions),
            peer_health: Arc::clone(&self.peer_health),
            preferred_zone: self.options.prefers_own_zone.then(|| self.node.me.zone.clone()),
            references: SeriesReferences::new(self.options.references_max, &mut self.node.registry.lock()),
        })
    }

    /// Creates the coordinator and enters the serving stage.
    fn start_serving(&self, leader_client: &LeaderClient, peers: &Arc<NodePeers>) -> Arc<ServingState> {
        let mut registry = self.node.registry.lock();
        let transfers = Transfers::new(Arc::clone(peers), self.options.moves_rate.clone(), &mut registry);
        let coordinator = Coordinator(saturn_replication::Coordinator::new(
            Arc::clone(peers),
            self.node.me.id.clone(),
            Arc::clone(&leader_client.placement),
            ReplicationSettings {
                tenants: Arc::clone(&self.options.tenants),
                ..ReplicationSettings::default()
            },
            &mut registry,
        ));
        drop(registry);
        let mover = Mover::new(leader_client.clone(), Arc::new(transfers), self.node.engine.clone());
        let history = HistoryClient { peers: Arc::clone(peers), coordinator: coordinator.clone() };
        let handles = ServingHandles { coordinator, replica: peers.replica.clone() };
        let serving =
            Arc::new(ServingState { leader_client: leader_client.clone(), handles, mover, history });
        self.stage.send_replace(JoinStage::Serving(Arc::clone(&serving)));
        serving
    }
}

fn exit_error(ended: Result<anyhow::Result<()>, tokio::task::JoinError>, what: &str) -> anyhow::Error {
    let error = ended.context("a background task panicked").and_then(|outcome| outcome).err();
    error.unwrap_or_else(|| anyhow::anyhow!("{what} stopped unexpectedly"))
}
