//! The simulation core: an event queue in virtual time, and the network with its partitions.
//!
//! This module knows nothing about shards. A run is a function of its seed: the trace hash covers every event
//! and every action, and two runs of a seed must have the same hash.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet, BinaryHeap};

use saturn_ring::{ClusterMeta, NodeId};

use crate::client::Clients;
use crate::coverage::{Coverage, Mark};
use crate::injected_bugs::Bug;
use crate::invariants::FinalReads;
use crate::message::{Request, Response};
use crate::node::raft::{Commit, Raft};
use crate::node::rebalance::PlanCache;
use crate::node::{Continuation, Node, Timer};
use crate::random::{Params, Random, mix};

/// Virtual time, in microseconds.
pub(crate) type Micros = u64;
pub(crate) const MS: Micros = 1_000;
pub(crate) const SECOND: Micros = 1_000_000;
/// A call's number.
pub(crate) type CallId = u64;

/// When faults and changes end.
pub(crate) const HEAL_AT: Micros = 45 * SECOND;
/// Minimum duration of a run.
pub(crate) const END_AT: Micros = 60 * SECOND;
/// The deadline for the cluster to converge.
pub(crate) const CONVERGE_BY: Micros = HEAL_AT + 120 * SECOND;
/// How long messages of a slow node take at most.
const SLOW_MAX: Micros = 1_500 * MS;
/// More events than any run has: a run that does not end is a failure.
const EVENTS_MAX: u64 = 5_000_000;

/// A scheduled event.
#[derive(Clone, Debug)]
pub(crate) enum Event {
    Request {
        from: usize,
        to: usize,
        call: CallId,
        request: Request,
    },
    Response {
        to: usize,
        call: CallId,
        response: Response,
    },
    Gossip {
        from: usize,
        to: usize,
        bytes: Vec<u8>,
    },
    /// A timer of one boot of a node. A restart cancels it.
    Timer {
        node: usize,
        boot: u64,
        timer: Timer,
    },
    Commit(Box<Commit>),
    /// A client sends a write.
    Write,
    Read,
    Retry(usize),
    Delete,
    Fault,
    Change,
    /// The operator doubles the number of shards.
    AddShards,
    Restart(usize),
    Replace(usize),
    Heal,
    /// A network partition ends.
    Reconnect(Vec<(usize, usize)>),
    /// Checks whether the cluster has converged.
    CheckConvergence,
}

/// The streams of randomness.
pub(crate) struct Streams {
    pub(crate) network: Random,
    pub(crate) disk: Random,
    pub(crate) client: Random,
    pub(crate) nemesis: Random,
    pub(crate) raft: Random,
    pub(crate) node: Random,
    pub(crate) gossip: Random,
    pub(crate) deletion: Random,
}

/// The whole state of one simulation run.
pub(crate) struct World {
    pub(crate) params: Params,
    pub(crate) bug: Option<Bug>,
    pub(crate) now: Micros,
    /// Due time, sequence number as a tie-breaker, and index into `pending`.
    queue: BinaryHeap<Reverse<(Micros, u64, usize)>>,
    scheduled: u64,
    /// The queued events. `free` lists the unused indexes.
    pending: Vec<Option<Event>>,
    free: Vec<usize>,
    pub(crate) random: Streams,
    pub(crate) nodes: Vec<Node>,
    /// Directions in which nothing arrives.
    pub(crate) cut: BTreeSet<(usize, usize)>,
    /// Until when a node's messages take long.
    pub(crate) slow: BTreeMap<usize, Micros>,
    pub(crate) raft: Raft,
    pub(crate) cluster: ClusterMeta,
    pub(crate) plans: PlanCache,
    pub(crate) clients: Clients,
    pub(crate) marks: Coverage,
    pub(crate) calls: u64,
    pub(crate) healed: bool,
    pub(crate) converged: bool,
    pub(crate) final_reads: FinalReads,
    /// The first violation, which ends the run.
    pub(crate) violation: Option<String>,
    pub(crate) hash: u64,
    pub(crate) events: u64,
    /// The trace, if tracing is enabled.
    pub(crate) trace: Option<Vec<String>>,
}

/// How a run ended.
pub(crate) struct RunOutcome {
    pub(crate) violation: Option<String>,
    pub(crate) hash: u64,
    pub(crate) events: u64,
    pub(crate) marks: Coverage,
    pub(crate) trace: Vec<String>,
}

/// Runs a seed.
pub(crate) fn run(seed: u64, bug: Option<Bug>, traced: bool) -> RunOutcome {
    let mut world = World::new(seed, bug, traced);
    let ran = std::panic::catch_unwind(std::panic::AssertUnwindSafe(|| world.run()));
    if ran.is_err() {
        world.fail("a panic: see above".into());
    }
    let params = format!("{:?}", world.params);
    let of_nodes: Vec<Mark> = world.nodes.iter_mut().flat_map(|node| node.deleting.marks.drain(..)).collect();
    of_nodes.into_iter().for_each(|mark| world.cover(mark));
    RunOutcome {
        violation: world.violation.map(|text| format!("{text}\nat {} us, {params}", world.now)),
        hash: world.hash,
        events: world.events,
        marks: world.marks,
        trace: world.trace.unwrap_or_default(),
    }
}

impl World {
    fn new(seed: u64, bug: Option<Bug>, traced: bool) -> Self {
        let mut params = Params::draw(seed);
        // The other bugs are found without deletions, which only make runs longer.
        if bug.is_some_and(|bug| {
            !matches!(bug, Bug::DeletionMissed | Bug::UndrainedDeletion | Bug::RepairWithoutEpochCheck)
        }) {
            params.delete_every = None;
        }
        match bug {
            Some(Bug::UnannouncedShards | Bug::OutdatedReaderServed) => {
                params.shards = params.shards.min(2);
                (params.shards_max, params.rare_comparisons) = (4 * params.shards, true);
            }
            Some(_) => (params.shards_max, params.rare_comparisons) = (params.shards, false),
            None => {}
        }
        let stream = |name| Random::stream(seed, name);
        let random = Streams {
            network: stream("network"),
            disk: stream("disk"),
            client: stream("client"),
            nemesis: stream("nemesis"),
            raft: stream("raft"),
            node: stream("node"),
            gossip: stream("gossip"),
            deletion: stream("deletion"),
        };
        let shards = usize::from(params.shards_max);
        let mut world = Self {
            params,
            bug,
            now: 0,
            queue: BinaryHeap::new(),
            scheduled: 0,
            pending: Vec::new(),
            free: Vec::new(),
            random,
            nodes: Vec::new(),
            cut: BTreeSet::new(),
            slow: BTreeMap::new(),
            raft: Raft::default(),
            cluster: ClusterMeta::default(),
            plans: PlanCache::default(),
            clients: Clients::new(shards),
            marks: Coverage::default(),
            calls: 0,
            healed: false,
            converged: false,
            final_reads: FinalReads::default(),
            violation: None,
            hash: mix(seed),
            events: 0,
            trace: traced.then(Vec::new),
        };
        world.form();
        world
    }

    fn run(&mut self) {
        while let Some(Reverse((at, _, index))) = self.queue.pop() {
            let event = self.pending[index].take().expect("an event is there until it is due");
            self.free.push(index);
            self.now = at;
            self.events += 1;
            if self.events > EVENTS_MAX {
                self.fail("the run does not end".into());
            }
            self.handle(event);
            if self.violation.is_some() || (self.converged && self.now >= END_AT) {
                return;
            }
        }
    }

    fn handle(&mut self, event: Event) {
        match event {
            Event::Request { from, to, call, request } => {
                if self.nodes[to].up {
                    self.trace_action(to, "gets", call, request.code());
                    self.serve(from, to, call, request);
                }
            }
            Event::Response { to, call, response } => {
                if self.nodes[to].up && self.nodes[to].calls.contains_key(&call) {
                    self.trace_action(to, "hears", call, 0);
                    self.resume(to, call, Some(response));
                }
            }
            Event::Gossip { from, to, bytes } => self.receive_gossip(from, to, &bytes),
            Event::Timer { node, boot, timer } => {
                if self.nodes[node].up && self.nodes[node].boot == boot {
                    self.fire(node, timer);
                }
            }
            Event::Commit(commit) => self.commit(*commit),
            Event::Write => self.client_write(),
            Event::Read => self.client_read(),
            Event::Retry(write) => self.client_retry(write),
            Event::Delete => self.client_delete(),
            Event::Fault => self.fault(),
            Event::Change => self.change_members(),
            Event::AddShards => self.add_shards(),
            Event::Restart(node) => self.restart(node),
            Event::Replace(node) => self.replace_lost(node),
            Event::Heal => self.heal(),
            Event::Reconnect(pairs) => self.reconnect(&pairs),
            Event::CheckConvergence => self.poll_convergence(),
        }
    }

    pub(crate) fn schedule(&mut self, delay: Micros, event: Event) {
        self.scheduled += 1;
        let index = self.free.pop().unwrap_or(self.pending.len());
        if index == self.pending.len() {
            self.pending.push(None);
        }
        self.pending[index] = Some(event);
        self.queue.push(Reverse((self.now + delay, self.scheduled, index)));
    }

    /// Schedules a timer for the current boot of a node.
    pub(crate) fn timer(&mut self, node: usize, delay: Micros, timer: Timer) {
        let boot = self.nodes[node].boot;
        self.schedule(delay, Event::Timer { node, boot, timer });
    }

    /// Adds an action to the trace and its hash.
    pub(crate) fn trace_action(&mut self, node: usize, what: &str, a: u64, b: u64) {
        let what_hash =
            what.bytes().fold(0_u64, |hash, byte| hash.wrapping_mul(31).wrapping_add(u64::from(byte)));
        let event = mix(self.now ^ (node as u64) << 48 ^ what_hash << 20).wrapping_add(mix(a) ^ b);
        self.hash = mix(self.hash ^ event);
        if let Some(trace) = &mut self.trace {
            trace.push(format!("{:>11} n{node} {what} {a} {b}", self.now));
        }
    }

    /// Adds a message to the trace. The message is built only if tracing is enabled.
    pub(crate) fn trace_message(&mut self, text: impl FnOnce() -> String) {
        let now = self.now;
        if let Some(trace) = &mut self.trace {
            trace.push(format!("{now:>11} {}", text()));
        }
    }

    pub(crate) fn cover(&mut self, mark: Mark) {
        self.marks.hit(mark);
    }

    pub(crate) fn fail(&mut self, text: String) {
        self.trace_message(|| format!("VIOLATION: {text}"));
        self.violation.get_or_insert(text);
    }

    pub(crate) fn id(&self, node: usize) -> NodeId {
        self.nodes[node].id.clone()
    }

    /// The node of this id.
    pub(crate) fn index(&self, id: &NodeId) -> usize {
        index_of(id)
    }

    /// Returns whether messages from one node reach another, apart from random loss.
    pub(crate) fn reaches(&self, from: usize, to: usize) -> bool {
        self.nodes[to].up && (from == to || !self.cut.contains(&(from, to)))
    }

    /// Returns whether two nodes can reach each other in both directions.
    pub(crate) fn are_connected(&self, a: usize, b: usize) -> bool {
        self.nodes[a].up && self.reaches(a, b) && self.reaches(b, a)
    }

    /// Sends a message, which may be delayed, lost or duplicated.
    fn transmit(&mut self, from: usize, to: usize, event: Event) {
        if from == to {
            let delay = self.random.network.range(5, 50);
            return self.schedule(delay, event);
        }
        if self.cut.contains(&(from, to)) {
            return;
        }
        let (loss, duplicates) =
            if self.healed { (0, 0) } else { (self.params.loss_percent, self.params.duplicate_percent) };
        if self.random.network.percent(loss) {
            return;
        }
        let copies = if self.random.network.percent(duplicates) {
            self.cover(Mark::PacketDuplicated);
            2
        } else {
            1
        };
        for _ in 0..copies {
            let (min, max) = (self.params.delay_min, self.params.delay_max);
            let max = if self.healed { max.min(20 * MS) } else { max };
            let is_slow = |node| self.slow.get(node).is_some_and(|until| *until > self.now);
            let more = if is_slow(&from) || is_slow(&to) { SLOW_MAX } else { 0 };
            let delay = self.random.network.range(min.min(max), max + more);
            self.schedule(delay, event.clone());
        }
    }

    /// Calls another node, or this one. The response or the timeout goes to [`World::resume`].
    pub(crate) fn call(
        &mut self,
        from: usize,
        to: usize,
        request: Request,
        continuation: Continuation,
        limit: Micros,
    ) {
        self.calls += 1;
        let call = self.calls;
        self.trace_action(from, "calls", call, to as u64);
        self.nodes[from].calls.insert(call, (to, continuation));
        self.timer(from, limit, Timer::CallTimeout(call));
        self.transmit(from, to, Event::Request { from, to, call, request });
    }

    /// Sends a request and ignores its response.
    pub(crate) fn notify(&mut self, from: usize, to: usize, request: Request) {
        self.calls += 1;
        let call = self.calls;
        self.transmit(from, to, Event::Request { from, to, call, request });
    }

    pub(crate) fn reply(&mut self, from: usize, to: usize, call: CallId, response: Response) {
        self.transmit(from, to, Event::Response { to, call, response });
    }

    pub(crate) fn send_gossip(&mut self, from: usize, to: usize, bytes: Vec<u8>) {
        self.transmit(from, to, Event::Gossip { from, to, bytes });
    }
}

/// The number in a node's name.
pub(crate) fn index_of(id: &NodeId) -> usize {
    id.as_str()[1..].parse().expect("nodes are called n0, n1 and so on")
}
