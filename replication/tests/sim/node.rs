//! A simulated node: its durable state, its volatile state, and its timers. The submodules simulate the
//! drivers that `cluster/` has around the production state machines.

pub(crate) mod coordinator;
pub(crate) mod deletions;
pub(crate) mod growth;
pub(crate) mod liveness;
pub(crate) mod mover;
pub(crate) mod raft;
pub(crate) mod rebalance;
pub(crate) mod repair;
pub(crate) mod replica;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex};

use saturn_model::ShardId;
use saturn_replication::{MemberList, PlacementHandle};
use saturn_ring::{Epoch, Generation, NodeId, Placement, RaftReconciler, ShardRecord, Zone};
use uuid::Uuid;

use crate::bitset::BitSet;
use crate::coverage::Mark;
use crate::injected_bugs::Bug;
use crate::message::{Request, Response, Sample};
use crate::node::coordinator::{ReadOp, WriteOp};
use crate::node::deletions::DeletionState;
use crate::node::liveness::LivenessView;
use crate::node::mover::{CleanupPass, FenceJob, Mover};
use crate::node::raft::Proposal;
use crate::node::repair::Repair;
use crate::node::replica::{AdmittedAppend, CheckedShard, WaitingStream};
use crate::world::{CallId, Event, MS, Micros, World};

/// Interval between checks for moves to this node.
pub(crate) const MOVE_CHECK_EVERY: Micros = 250 * MS;
/// Interval between rebalancing passes of the member list's leader.
pub(crate) const REBALANCE_EVERY: Micros = 500 * MS;
/// Interval between reconciliation passes over a node's Raft groups.
const GROUPS_EVERY: Micros = 500 * MS;
/// Time between two rounds in which a node compares its shards with the others.
const REPAIR_EVERY: Micros = 8_000 * MS;
/// Time between two comparisons of the placement with some other node.
pub(crate) const COMPARE_EVERY: Micros = 3_000 * MS;
/// Timeout of calls between nodes.
pub(crate) const CALL_TIMEOUT: Micros = 2_000 * MS;

/// The continuation to run when a call returns or times out.
#[derive(Clone, Debug)]
pub(crate) enum Continuation {
    Append { write: u64, items: Vec<PendingBatch> },
    AppendAgain { write: u64, items: Vec<PendingBatch> },
    Select { read: u64, shards: Vec<(ShardId, Epoch)>, pushed: bool },
    SelectAgain { read: u64, shards: Vec<(ShardId, Epoch)> },
    Fence { job: u64 },
    Frame { shard: ShardId, serial: u64 },
    Digest { serial: u64 },
    Repair { shard: ShardId, serial: u64 },
    Pull,
    Propose { proposal: u64 },
}

/// One batch on its way to one replica.
#[derive(Clone, Debug)]
pub(crate) struct PendingBatch {
    pub(crate) index: usize,
    pub(crate) epoch: Epoch,
    pub(crate) pushed: bool,
}

/// A scheduled action of a node.
#[derive(Clone, Debug)]
pub(crate) enum Timer {
    CallTimeout(CallId),
    WriteTimeout(u64),
    ReadTimeout(u64),
    Hedge(u64),
    AppendVisible(u64),
    AppendDurable(u64),
    Adopt {
        from: usize,
        call: CallId,
        request: Request,
    },
    SelectDone {
        from: usize,
        call: CallId,
        shards: Vec<CheckedShard>,
    },
    CheckMoves,
    RetryMove(ShardId, u64),
    Rebalance,
    Clean,
    Drop(ShardId, Epoch),
    Compare,
    Probe,
    Gossip,
    ProposeAgain(u64),
    Apply(ShardId, ShardRecord),
    Members(MemberList),
    ReconcileGroups,
    /// Another node was elected.
    LeaderElected(ShardId, usize),
    Repair,
}

/// The state of one simulated node.
pub(crate) struct Node {
    pub(crate) id: NodeId,
    pub(crate) zone: Zone,
    pub(crate) up: bool,
    /// Whether its disk is gone for good.
    pub(crate) lost: bool,
    pub(crate) boot: u64,
    pub(crate) started: Micros,
    /// How far its clock is off, in milliseconds.
    pub(crate) clock_off_ms: i64,
    disk: Arc<Mutex<Placement>>,
    pub(crate) placement: PlacementHandle,
    /// By shard, the samples on its disk.
    pub(crate) durable: Vec<BitSet>,
    /// By shard, the samples that its reads return.
    pub(crate) visible: Vec<BitSet>,
    /// By shard, the last deletion that it has durably applied.
    pub(crate) deleted: Vec<Epoch>,
    /// The injected bug and the coverage marks of its deletion code.
    pub(crate) deleting: DeletionState,
    /// Shards for which it is dropping settled deletions from the record.
    pub(crate) forgetting: BTreeSet<ShardId>,
    /// The highest epochs that it acted under, for the check.
    pub(crate) acted: Vec<Epoch>,
    /// The last id that it gave to an operation.
    pub(crate) serial: u64,
    pub(crate) admitted: BTreeMap<u64, AdmittedAppend>,
    pub(crate) waiting_streams: Vec<WaitingStream>,
    pub(crate) streams: BTreeMap<u64, BitSet>,
    pub(crate) calls: BTreeMap<CallId, (usize, Continuation)>,
    pub(crate) writes: BTreeMap<u64, WriteOp>,
    pub(crate) reads: BTreeMap<u64, ReadOp>,
    pub(crate) movers: BTreeMap<ShardId, Mover>,
    pub(crate) fences: BTreeMap<u64, FenceJob>,
    pub(crate) proposals: BTreeMap<u64, Proposal>,
    pub(crate) rebalancing: usize,
    /// By shard, the oldest member list that its records in force accept, as far as this node has verified.
    pub(crate) announced: BTreeMap<ShardId, u64>,
    pub(crate) cleaning: Option<CleanupPass>,
    pub(crate) repairs: BTreeMap<ShardId, Repair>,
    pub(crate) reconciler: RaftReconciler,
    /// The groups in which it has campaigned.
    pub(crate) has_campaigned: BTreeSet<ShardId>,
    pub(crate) view: LivenessView,
}

fn open(disk: &Arc<Mutex<Placement>>) -> PlacementHandle {
    let placement = disk.lock().expect("no panic holds it").clone();
    let disk = Arc::clone(disk);
    PlacementHandle::new(placement, move |placement| {
        disk.lock().expect("no panic holds it").clone_from(placement);
        Ok(None)
    })
}

/// Returns the generation of a node's disk. Each node has only one.
pub(crate) fn generation(node: usize) -> Generation {
    Generation(Uuid::from_u128(node as u128 + 1))
}

pub(crate) fn node_id(node: usize) -> NodeId {
    NodeId::new(&format!("n{node}")).expect("valid")
}

impl Node {
    pub(crate) fn new(index: usize, zone: Zone, placement: Placement, shards_max: u16) -> Self {
        let shards = usize::from(shards_max);
        let disk = Arc::new(Mutex::new(placement));
        Self {
            id: node_id(index),
            zone,
            up: false,
            lost: false,
            boot: 0,
            started: 0,
            clock_off_ms: 0,
            placement: open(&disk),
            disk,
            durable: vec![BitSet::default(); shards],
            visible: vec![BitSet::default(); shards],
            deleted: vec![Epoch(0); shards],
            deleting: DeletionState::default(),
            forgetting: BTreeSet::new(),
            acted: vec![Epoch(0); shards],
            serial: 0,
            admitted: BTreeMap::new(),
            waiting_streams: Vec::new(),
            streams: BTreeMap::new(),
            calls: BTreeMap::new(),
            writes: BTreeMap::new(),
            reads: BTreeMap::new(),
            movers: BTreeMap::new(),
            fences: BTreeMap::new(),
            proposals: BTreeMap::new(),
            rebalancing: 0,
            announced: BTreeMap::new(),
            cleaning: None,
            repairs: BTreeMap::new(),
            reconciler: RaftReconciler::default(),
            has_campaigned: BTreeSet::new(),
            view: LivenessView::default(),
        }
    }

    pub(crate) fn next_serial(&mut self) -> u64 {
        self.serial += 1;
        self.serial
    }

    pub(crate) fn record(&self, shard: ShardId) -> ShardRecord {
        self.placement.load().shards[usize::from(shard.0)].clone()
    }

    /// Adopts a newer record, durably first. Ignores shards that the node does not know yet.
    pub(crate) fn adopt(&mut self, shard: ShardId, record: ShardRecord) {
        if self.placement.load().record(shard).is_none() {
            return;
        }
        self.placement.adopt(shard, record).expect("a decided record is valid");
        self.apply_pending_deletions();
    }

    /// Adopts a newer placement, durably first.
    pub(crate) fn adopt_placement(&mut self, theirs: &Placement) {
        self.placement.adopt_placement(theirs).expect("a placement of this cluster is valid");
        if self.deleting.bug == Some(Bug::DeletionMissed) {
            let placement = self.placement.load();
            self.deleted = placement.shards.iter().map(ShardRecord::deleted_through).collect();
        }
        self.apply_pending_deletions();
    }

    pub(crate) fn store(&mut self, shard: ShardId, sample: Sample) {
        self.visible[usize::from(shard.0)].insert(sample);
        self.durable[usize::from(shard.0)].insert(sample);
    }

    /// Discards the state that a crash loses.
    fn clear_volatile_state(&mut self) {
        self.admitted.clear();
        self.waiting_streams.clear();
        self.streams.clear();
        self.calls.clear();
        self.writes.clear();
        self.reads.clear();
        self.movers.clear();
        self.fences.clear();
        self.proposals.clear();
        self.forgetting.clear();
        self.rebalancing = 0;
        self.announced.clear();
        self.cleaning = None;
        self.repairs.clear();
        self.reconciler = RaftReconciler::default();
        self.visible.clone_from(&self.durable);
        self.placement = open(&self.disk);
    }
}

impl World {
    /// Starts a node, or starts it again.
    pub(crate) fn restart(&mut self, index: usize) {
        let (now, bug) = (self.now, self.bug);
        let node = &mut self.nodes[index];
        node.deleting.bug = bug;
        if node.up || node.lost {
            return;
        }
        node.up = true;
        node.boot += 1;
        node.started = now;
        node.clear_volatile_state();
        self.trace_action(index, "starts", 0, 0);
        self.start_view(index);
        let timers = [
            (MOVE_CHECK_EVERY, Timer::CheckMoves),
            (REBALANCE_EVERY, Timer::Rebalance),
            (self.params.clean_every, Timer::Clean),
            (COMPARE_EVERY, Timer::Compare),
            (GROUPS_EVERY, Timer::ReconcileGroups),
            (REPAIR_EVERY, Timer::Repair),
        ];
        for (every, timer) in timers {
            let delay = self.random.node.range(1, every);
            self.timer(index, delay, timer);
        }
        self.catch_up(index);
    }

    /// Stops a node at once. What was not synced is kept or lost.
    pub(crate) fn crash(&mut self, index: usize) {
        if !self.nodes[index].up {
            return;
        }
        self.trace_action(index, "crashes", 0, 0);
        self.cover(Mark::NodeCrashed);
        if !self.nodes[index].movers.is_empty() {
            self.cover(Mark::TargetCrashed);
        }
        if !self.nodes[index].streams.is_empty() {
            self.cover(Mark::SourceCrashed);
        }
        let unsynced: Vec<AdmittedAppend> =
            std::mem::take(&mut self.nodes[index].admitted).into_values().collect();
        for admitted in unsynced {
            if self.random.disk.percent(50) {
                self.cover(Mark::UnsyncedLost);
                continue;
            }
            for (shard, sample) in admitted.samples {
                self.nodes[index].durable[usize::from(shard.0)].insert(sample);
            }
        }
        let node = &mut self.nodes[index];
        node.up = false;
        node.clear_volatile_state();
        node.view.stop();
        self.forget_leaders(index);
    }

    /// Runs the action of a timer.
    pub(crate) fn fire(&mut self, node: usize, timer: Timer) {
        match timer {
            Timer::CallTimeout(call) => {
                if self.nodes[node].calls.contains_key(&call) {
                    self.trace_action(node, "waits no longer", call, 0);
                    self.resume(node, call, None);
                }
            }
            Timer::WriteTimeout(write) => self.end_write(node, write),
            Timer::ReadTimeout(read) => self.end_read(node, read),
            Timer::Hedge(read) => self.hedge(node, read),
            Timer::AppendVisible(append) => self.append_visible(node, append),
            Timer::AppendDurable(append) => self.append_durable(node, append),
            Timer::Adopt { from, call, request } => self.adopt_pushed(node, (from, call), request),
            Timer::SelectDone { from, call, shards } => self.select_done(node, (from, call), shards),
            Timer::CheckMoves => {
                self.check_moves(node);
                self.timer(node, MOVE_CHECK_EVERY, Timer::CheckMoves);
            }
            Timer::RetryMove(shard, serial) => self.retry_move(node, shard, serial),
            Timer::Rebalance => {
                self.rebalance(node);
                self.forget_deletions(node);
                self.timer(node, REBALANCE_EVERY, Timer::Rebalance);
            }
            Timer::Clean => {
                self.clean(node);
                self.timer(node, self.params.clean_every, Timer::Clean);
            }
            Timer::Drop(shard, epoch) => self.drop_copy(node, shard, epoch),
            Timer::Compare => {
                let others: Vec<usize> = (0..self.nodes.len()).filter(|other| *other != node).collect();
                let is_skipped = self.params.rare_comparisons && !self.healed && self.random.node.percent(80);
                if let Some(other) = self.random.node.pick(&others).copied().filter(|_| !is_skipped) {
                    self.call(node, other, Request::PullPlacement, Continuation::Pull, CALL_TIMEOUT);
                }
                self.timer(node, COMPARE_EVERY, Timer::Compare);
            }
            Timer::Probe => self.probe_nodes(node),
            Timer::Gossip => self.tick_gossip(node),
            Timer::ProposeAgain(proposal) => self.propose_again(node, proposal),
            // A node opens a shard's Raft group only once it knows the shard. Until then, the leader resends entries.
            Timer::Apply(shard, _) if self.nodes[node].placement.load().record(shard).is_none() => {
                self.timer(node, GROUPS_EVERY, timer);
            }
            Timer::Apply(shard, record) => {
                self.trace_action(node, "applies", u64::from(shard.0), record.epoch.0);
                self.nodes[node].adopt(shard, record);
            }
            Timer::ReconcileGroups => {
                self.reconcile_groups(node);
                self.timer(node, GROUPS_EVERY, Timer::ReconcileGroups);
            }
            Timer::LeaderElected(shard, leader) => self.observe_leader(node, shard, leader),
            Timer::Repair => {
                self.repair(node);
                self.timer(node, REPAIR_EVERY, Timer::Repair);
            }
            Timer::Members(list) => {
                let adopted = self.nodes[node].placement.adopt_all(&[], Some(&list));
                adopted.expect("a decided member list is valid");
            }
        }
    }

    /// Runs the continuation of a call that has returned or timed out.
    pub(crate) fn resume(&mut self, node: usize, call: CallId, response: Option<Response>) {
        let Some((peer, continuation)) = self.nodes[node].calls.remove(&call) else { return };
        match continuation {
            Continuation::Append { write, items } => self.appended(node, peer, (write, items), response),
            Continuation::AppendAgain { write, items } => {
                self.append_again(node, peer, (write, items), response)
            }
            Continuation::Select { read, shards, pushed } => {
                self.selected(node, peer, (read, shards, pushed), response);
            }
            Continuation::SelectAgain { read, shards } => {
                self.select_again(node, peer, (read, shards), response)
            }
            Continuation::Fence { job } => self.fenced(node, peer, job, response),
            Continuation::Frame { shard, serial } => self.handle_frame(node, (shard, serial), response),
            Continuation::Digest { serial } => self.compared(node, serial, response),
            Continuation::Repair { shard, serial } => {
                self.compared_for_repair(node, (shard, serial), response)
            }
            Continuation::Pull => {
                if let Some(Response::Placement(theirs)) = response {
                    self.nodes[node].adopt_placement(&theirs);
                }
            }
            Continuation::Propose { proposal } => self.proposed(node, proposal, response),
        }
    }

    /// Delivers a committed change to a node after a random delay.
    pub(crate) fn deliver_decision(&mut self, node: usize, timer: Timer) {
        if self.nodes[node].up {
            let longest = if self.healed { 1_000 * MS } else { self.params.apply_max };
            let delay = self.random.raft.scale(100, longest);
            let boot = self.nodes[node].boot;
            self.schedule(delay, Event::Timer { node, boot, timer });
        }
    }
}
