//! The lifecycle of a node in its cluster: joining, opening the Raft groups, serving, and leaving.

use std::sync::Arc;
use std::time::Duration;

use anyhow::Context as _;
use saturn_proto::operator;
use saturn_replication::{PlacementHandle, Settings as ReplicationSettings};
use saturn_ring::{KeyRing, Membership, MembershipConfig, Placement};
use saturn_storage::GroupLog;
use tokio::net::{TcpListener, UdpSocket};
use tokio::runtime::Handle;
use tokio::signal::unix::Signal;
use tokio::sync::{mpsc, oneshot, watch};
use tokio::task::JoinHandle;

use crate::clock::{self};
use crate::core::{Cluster, Core};
use crate::joining::seeds::{Names, Seeds};
use crate::joining::{Joining, StartAgain, confirming, forming};
use crate::membership::durability::{LostShards, Positions};
use crate::membership::gossip::{self, GossipRequest, View};
use crate::membership::identity::Role;
use crate::membership::neighbours::Neighbours;
use crate::metadata::authority::Authority;
use crate::metadata::raft::{Control, Founding, Groups, Voter};
use crate::metadata::shepherd::{self, Shepherd};
use crate::metadata::tenants::{self, Keeper};
use crate::peers::clients::{Connections, Coordinator, NodePeers};
use crate::peers::greetings::Greeter;
use crate::peers::replica::{Admission, Replica};
use crate::peers::rpc_auth::Token;
use crate::peers::secrets;
use crate::recovery;
use crate::report::RingStatus;
use crate::service::{self, PeerService};
use crate::shards::agreement::Agreement;
use crate::shards::markers::Markers;
use crate::shards::moves::Mover;
use crate::shards::rebalance;
use crate::shards::repair::Repairer;
use crate::shards::transfer::Transfers;
use crate::shards::transfer::source::Streams;
use crate::stage::{Doors, LocalNode, Options, Serving, Sockets, Stage};
use crate::tasks::{Task, until_ended, until_true};

/// Time between two log lines that say why the node is not ready yet.
const LOG_WAITING_EVERY: Duration = Duration::from_secs(10);

/// The handle with which the node stops its cluster tasks, or waits for their failure.
pub struct Running {
    failure: oneshot::Receiver<anyhow::Error>,
    leave: watch::Sender<bool>,
    task: JoinHandle<()>,
}

impl Running {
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
type GossipEnds = (watch::Sender<View>, mpsc::Receiver<GossipRequest>);

impl Cluster {
    /// Starts to join a cluster, on the threads of `runtime`: otherwise a node whose threads are busy with
    /// queries would be suspected by the others. `hangup` is SIGHUP, which makes it read the secrets again.
    ///
    /// # Errors
    /// If the data directory is damaged, or the sockets cannot be used.
    pub fn start(
        node: LocalNode,
        sockets: Sockets,
        options: Options,
        runtime: &Handle,
        hangup: Signal,
    ) -> anyhow::Result<(Self, Running)> {
        recovery::apply(&node).context("cannot apply the recovery")?;
        let (gossip, inbox) = mpsc::channel(16);
        let (view_sender, view) = watch::channel(View::default());
        let core = Arc::new(Core::new(node, options, runtime, view, gossip)?);
        core.positions.load(&core.node.data.positions_path());
        core.node.engine.use_replicas(Arc::new(Agreement::new(&core, runtime)));
        let (leave, left) = watch::channel(false);
        let (failed, failure) = oneshot::channel();
        let running = Arc::clone(&core);
        let task = runtime.spawn(async move {
            running.run(sockets, (view_sender, inbox), hangup, (failed, left)).await;
        });
        Ok((Self(core), Running { failure, leave, task }))
    }

    /// Returns when the cluster has confirmed this node as a member.
    pub async fn joined(&self) -> Doors {
        let mut stage = self.0.stage.subscribe();
        let serving = stage.wait_for(|stage| stage.serving().is_some()).await;
        let serving = serving.expect("the sender lives as long as this");
        serving.serving().expect("it was waited for").doors.clone()
    }

    /// Whether the log of the metadata has failed and must be reopened.
    pub fn has_log_failed(&self) -> bool {
        self.0.stage.borrow().authority().is_some_and(|authority| authority.groups.has_log_failed())
    }

    /// Shuts down the Raft groups, which write metadata to the disk.
    pub async fn close(&self) {
        let authority = self.0.stage.borrow().authority().cloned();
        if let Some(authority) = authority {
            authority.groups.close().await;
        }
    }
}

impl Core {
    fn new(
        node: LocalNode,
        options: Options,
        runtime: &Handle,
        view: watch::Receiver<View>,
        gossip: mpsc::Sender<GossipRequest>,
    ) -> anyhow::Result<Self> {
        let losses = node.data.load_losses()?;
        let secrets =
            options.secret.as_ref().map_or(vec![operator::LOOPBACK_SECRET], |file| file.secrets.expose());
        let token = Token::derive(&secrets);
        let stage = watch::Sender::new(Stage::default());
        let mut registry = node.registry.lock();
        let (me, clock, engine) = (node.me.id.clone(), Arc::clone(&node.clock), node.engine.clone());
        let neighbours =
            Neighbours::new((me, options.role), options.tenant_texts.clone(), clock, engine, &mut registry);
        let neighbours = Arc::new(neighbours);
        let lost_shards = Arc::new(LostShards::new(losses, options.shards, &mut registry));
        let ring = RingStatus::new(view.clone(), stage.subscribe(), Arc::clone(&neighbours), &node, &options);
        registry.register_collector(Box::new(ring.clone()));
        drop(registry);
        Ok(Self {
            neighbours,
            lost_shards,
            ring,
            stage,
            waiting_for: watch::Sender::new("starting".to_owned()),
            losses,
            positions: Arc::new(Positions::new(node.engine.clone(), node.me.generation)),
            connections: Arc::new(Connections::new(token.clone(), options.tls.clone(), runtime.clone())),
            token,
            view,
            gossip,
            is_founder: Arc::default(),
            restart: Arc::default(),
            markers: Arc::new(Markers::open(node.data.markers_path(), node.data.was_member())),
            node,
            options,
        })
    }

    /// Runs until the node leaves. An earlier error goes to `failed`.
    async fn run(
        self: Arc<Self>,
        sockets: Sockets,
        ends: GossipEnds,
        hangup: Signal,
        (failed, left): (oneshot::Sender<anyhow::Error>, watch::Receiver<bool>),
    ) {
        let (gossip, grpc, names) = match self.open(sockets, ends, left.clone()).await {
            Ok(opened) => opened,
            Err(error) => {
                let _ = failed.send(error);
                return until_true(left).await;
            }
        };
        let (mut gossip, mut grpc) = (tokio::spawn(gossip), tokio::spawn(grpc));
        let (names, seeds, seeds_now) = names;
        let _names =
            Task::spawn("join list lookup", names.follow(seeds, self.view.clone(), self.gossip.clone()));
        let _waiting = Task::spawn("log of the start", Arc::clone(&self).log_waiting());
        let tls = self.options.tls.clone();
        let _tls = tls.map(|tls| {
            Task::spawn("certificate for other nodes", tls.follow(Arc::clone(&self.node.registry)))
        });
        let secrets =
            secrets::follow(self.options.secret.clone(), hangup, self.token.clone(), self.gossip.clone());
        let error = tokio::select! {
            () = until_true(left.clone()) => None,
            ended = &mut gossip => Some(why_ended(ended, "gossip")),
            ended = &mut grpc => Some(why_ended(ended, "the RPC server")),
            // Joining fails if gossip has stopped. In that case, gossip's error is the real cause.
            failed = self.join(seeds_now) => match failed {
                Err(_) if self.gossip.is_closed() => Some(why_ended((&mut gossip).await, "gossip")),
                failed => failed.err(),
            },
            () = self.restart.notified() => Some(StartAgain.into()),
            () = secrets => Some(anyhow::anyhow!("the task that handles SIGHUP stopped unexpectedly")),
        };
        if let Some(error) = error {
            let _ = failed.send(error);
            until_true(left).await;
        }
        let _ = self.gossip.send(GossipRequest::Leave).await;
        until_ended(grpc).await;
        until_ended(gossip).await;
        self.positions.save(&self.node.data.positions_path());
    }

    /// Prepares the gossip task, the gRPC server and the seed resolver.
    async fn open(
        &self,
        sockets: Sockets,
        (view, commands): GossipEnds,
        left: watch::Receiver<bool>,
    ) -> anyhow::Result<(
        impl Future<Output = anyhow::Result<()>> + Send + use<>,
        impl Future<Output = anyhow::Result<()>> + Send + use<>,
        (Names, watch::Sender<Seeds>, watch::Receiver<Seeds>),
    )> {
        // The sockets must be registered with the runtime that serves them.
        let (udp, tcp) = (UdpSocket::from_std(sockets.gossip)?, TcpListener::from_std(sockets.grpc)?);
        let mut names = Names::new(self.options.join.clone(), self.node.me.clone());
        let seeds = names.look_up().await;
        let membership = self.membership(&seeds)?;
        let outlets = (view, Arc::clone(&self.positions));
        let gossip = gossip::run(membership, udp, self.node.started, commands, outlets);
        let service = PeerService {
            me: self.node.me.clone(),
            view: self.view.clone(),
            is_founder: Arc::clone(&self.is_founder),
            stage: self.stage.subscribe(),
            streams: Streams::new(&self.node.memory),
            memory: self.node.memory.clone(),
            positions: Arc::clone(&self.positions),
            neighbours: Arc::clone(&self.neighbours),
            questions: self.node.questions.clone(),
            queries: self.node.queries.clone(),
            recovery: self.participant(),
        };
        let grpc =
            service::serve(service, (self.token.clone(), self.options.tls.clone()), tcp, until_true(left));
        let (seeds, seeds_now) = watch::channel(seeds);
        Ok((gossip, grpc, (names, seeds, seeds_now)))
    }

    fn membership(&self, seeds: &Seeds) -> anyhow::Result<Membership> {
        let mut boot_nonce = [0; saturn_ring::BOOT_NONCE_BYTES];
        let mut seed = [0; 8];
        getrandom::fill(&mut boot_nonce).context("cannot draw random bytes")?;
        getrandom::fill(&mut seed).context("cannot draw random bytes")?;
        let secrets = self.options.secret.as_ref();
        let secrets = secrets.map_or(vec![operator::LOOPBACK_SECRET], |file| file.secrets.expose());
        let placement = self.node.data.load_placement()?;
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
        let joining = &self.joining(seeds);
        let data = &self.node.data;
        let was_member = data.was_member();
        let (placement, admission) =
            forming::establish(joining, &self.node.engine, &self.lost_shards).await?;
        self.stage.send_replace(Stage::Placed(Arc::clone(&placement)));
        confirming::recall(&placement.load(), joining).await?;
        let authority = self.authority(&placement).await?;
        self.stage.send_replace(Stage::Deciding(authority.clone()));
        let founding = self.founding(&placement.load());
        let _shepherd = Task::spawn("shepherd", Shepherd::new(authority.clone(), founding).run());
        let following = shepherd::follow(authority.clone(), self.gossip.clone());
        let serving = async {
            match joining.role {
                Role::Member => confirming::become_member(&authority, joining, &self.lost_shards).await?,
                Role::Frontend => confirming::become_frontend(&authority, joining).await?,
            }
            let peers = self.peers(&authority, admission);
            // All nodes must use the same tenant settings before the first write or read.
            let greeter = Greeter { neighbours: Arc::clone(&self.neighbours), peers: Arc::clone(&peers) };
            greeter.greet_all(|_| 0).await;
            let (neighbours, clock) = (Arc::clone(&self.neighbours), Arc::clone(&self.node.clock));
            let (engine, own) = (self.node.engine.clone(), Arc::clone(&self.options.tenants));
            let selector = self.options.selector;
            let keeper = Keeper::new(authority.clone(), neighbours, clock, engine, own, selector);
            let _keeper = Task::spawn("tenant settings", keeper.run());
            tenants::decided(&placement).await;
            tenants::name_ignored(&self.options.tenant_flags, &placement.load().tenants);
            let behind = Arc::clone(self.neighbours.behind());
            if was_member && placement.load().replication_factor > 1 {
                behind.missed(self.node.clock.now_ms());
            }
            let (wanted, kept) = (self.options.replication_factor, placement.load().replication_factor);
            if wanted != kept {
                tracing::info!(
                    wanted,
                    kept,
                    "the cluster keeps another number of replicas than this node's settings name, which count only \
                     when a cluster forms: `saturnctl ring replication` changes it"
                );
            }
            let Serving { doors, mover, .. } = &*self.open_doors(&authority, &peers);
            tracing::info!(
                cluster = %placement.load().cluster,
                shards_owned = placement.load().slots_of(&self.node.me.id),
                ready_after_ms = u64::try_from(self.node.started.elapsed().as_millis()).unwrap_or(u64::MAX),
                "ready"
            );
            let repairer = Repairer::new(authority.clone(), mover.transfers(), Arc::clone(&self.node.clock));
            let repairing = repairer.with_markers(Arc::clone(&self.markers)).run(
                Arc::clone(&self.lost_shards),
                behind,
                data.clone(),
            );
            let _repairer = Task::spawn("repair", repairing);
            let _greeter = Task::spawn("greetings", greeter.run(doors.coordinator.clone()));
            let _mover = Task::spawn("moves", mover.clone().run());
            let _rebalancer =
                Task::spawn("rebalancing", rebalance::run(authority.clone(), self.node.started));
            std::future::pending::<anyhow::Result<()>>().await
        };
        let myself = (self.node.me.clone(), data.clone());
        let (started, view) = (self.node.started, self.view.clone());
        let watching = forming::watch_for_strangers(Arc::clone(&placement), myself, started, view);
        tokio::try_join!(following, serving, watching).map(|((), (), ())| ())
    }

    fn joining(&self, seeds: watch::Receiver<Seeds>) -> Joining {
        Joining {
            role: self.options.role,
            me: self.node.me.clone(),
            data: self.node.data.clone(),
            seeds,
            expected: self.options.expected,
            is_founder: Arc::clone(&self.is_founder),
            replication_factor: self.options.replication_factor,
            shards: self.options.shards,
            weight: self.options.weight,
            started: self.node.started,
            view: self.view.clone(),
            gossip: self.gossip.clone(),
            connections: Arc::clone(&self.connections),
            waiting_for: self.waiting_for.clone(),
            positions: Arc::clone(&self.positions),
        }
    }

    /// Whether this node may create Raft groups. A node that has lost its Raft log could create them a second
    /// time, and so could an empty data directory that replaces a lost one.
    fn founding(&self, placement: &Placement) -> Founding {
        let was_there = self.node.data.was_member() || placement.version == 1;
        if self.losses.noticed == 0 && was_there { Founding::Possible } else { Founding::Over }
    }

    /// Opens the Raft groups that this node is in.
    async fn authority(&self, placement: &Arc<PlacementHandle>) -> anyhow::Result<Authority> {
        let path = self.node.data.raft_path();
        let log = tokio::task::spawn_blocking(move || GroupLog::open(&path)).await?;
        let log = log.context("cannot open the log of the cluster metadata")?;
        let (id, voter) = (self.node.me.id.clone(), Voter::from(self.node.me.generation));
        let (cluster, view) = (placement.load().cluster, self.view.clone());
        let spoken = self.neighbours.spoken().clone();
        let control = Control::new(cluster, view, Arc::clone(&self.connections), spoken);
        let groups = Groups::open(voter, log, control).await?;
        Ok(Authority { me: id, voter, groups, placement: Arc::clone(placement) })
    }

    /// Creates the clients for all replicas, including the local one.
    fn peers(&self, authority: &Authority, admission: Admission) -> Arc<NodePeers> {
        let placement = &authority.placement;
        let (me, engine) = (self.node.me.id.clone(), self.node.engine.clone());
        let replica =
            Replica::new(me, engine, Arc::clone(placement), admission, Arc::clone(&self.lost_shards));
        Arc::new(NodePeers {
            replica,
            cluster: placement.load().cluster,
            view: self.view.clone(),
            connections: Arc::clone(&self.connections),
            positions: Arc::clone(&self.positions),
            neighbours: Arc::clone(&self.neighbours),
        })
    }

    /// Creates the coordinator and enters the serving stage.
    fn open_doors(&self, authority: &Authority, peers: &Arc<NodePeers>) -> Arc<Serving> {
        let mut registry = self.node.registry.lock();
        let transfers = Transfers::new(Arc::clone(peers), self.options.moves_rate.clone(), &mut registry);
        let coordinator = Coordinator::new(
            Arc::clone(peers),
            self.node.me.id.clone(),
            Arc::clone(&authority.placement),
            ReplicationSettings {
                tenants: Arc::clone(&self.options.tenants),
                ..ReplicationSettings::default()
            },
            &mut registry,
        );
        drop(registry);
        let mover = Mover::new(authority.clone(), Arc::new(transfers), self.node.engine.clone());
        let doors = Doors { coordinator, replica: peers.replica.clone() };
        let serving = Arc::new(Serving { authority: authority.clone(), doors, mover });
        self.stage.send_replace(Stage::Serving(Arc::clone(&serving)));
        serving
    }
}

fn why_ended(ended: Result<anyhow::Result<()>, tokio::task::JoinError>, what: &str) -> anyhow::Error {
    let error = ended.context("a background task panicked").and_then(|outcome| outcome).err();
    error.unwrap_or_else(|| anyhow::anyhow!("{what} stopped unexpectedly"))
}
