//! Peer health: the state that the members report in heartbeats, and whether this node can reach them.
//!
//! Every member exchanges a heartbeat with every other one every few seconds. Gossip cannot replace this: it
//! also learns about a node through others, so it does not notice when two nodes cannot reach each other.
//!
//! From heartbeats a node learns:
//! - which members do not respond, so that they are called last (`NodePeers::is_alive`);
//! - the time on the other members' clocks (`clock.rs`);
//! - whether it missed writes, so that it repairs its shards soon (`repair.rs`);
//! - which metadata version the members support.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use parking_lot::RwLock;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::registry::Registry;
use saturn_proto::peer;
use saturn_ring::{ClusterId, NodeId, PlacementMember};
use saturn_storage::Engine;

use crate::clock::{self, Clock, OtherClock};
use crate::membership::behind::Behind;
use crate::membership::identity::Role;
use crate::membership::levels::{LEVEL, Spoken};
use crate::membership::packets::Packets;
use crate::membership::pressure::Pressure;

/// A frontend without a heartbeat for this long is considered gone.
const FRONTEND_GONE: Duration = Duration::from_secs(15);

/// A setting as its flag name and its formatted value.
pub type SettingText = (String, String);

/// The last reported state of another node.
#[derive(Clone, Debug, Default)]
struct Neighbour {
    started: u64,
    clock: Option<OtherClock>,
    storage_problem: Option<String>,
    silence: Option<Silence>,
    /// Batches that this node missed, as reported by the member since its start.
    missed: u64,
    /// The highest metadata version that it supports.
    speaks: u32,
    /// Its release of Saturn.
    version: String,
    /// When it last reported that it is a frontend.
    frontend: Option<Instant>,
    /// When it last sent or answered a heartbeat.
    heard: Option<Instant>,
    /// Its samples before this time are still to be restored from the archive.
    restoring_before_ms: Option<i64>,
}

impl Neighbour {
    fn is_frontend(&self) -> bool {
        self.frontend.is_some_and(|heard| heard.elapsed() < FRONTEND_GONE)
    }
}

/// The failed heartbeats of a member that gossip reports alive.
#[derive(Clone, Debug)]
struct Silence {
    since_ms: i64,
    why: String,
    /// Number of consecutive failures. A single one may mean that the node has stopped, which gossip reports
    /// shortly after.
    greetings: u32,
}

/// The health of all peers, and the state that this node reports in its own heartbeats.
pub(crate) struct Neighbours {
    me: NodeId,
    role: Role,
    started: u64,
    /// Members from before metadata version 2 reject a node whose settings differ from theirs.
    settings: Vec<SettingText>,
    clock: Arc<Clock>,
    engine: Engine,
    behind: Arc<Behind>,
    packets: Packets,
    pressure: Pressure,
    spoken: Spoken,
    restoring_before_ms: RwLock<Option<i64>>,
    known: RwLock<BTreeMap<NodeId, Neighbour>>,
    unreachable: Gauge,
}

impl Neighbours {
    pub(crate) fn new(
        (me, role): (NodeId, Role),
        settings: Vec<SettingText>,
        clock: Arc<Clock>,
        engine: Engine,
        registry: &mut Registry,
    ) -> Self {
        let behind = Arc::new(Behind::new(registry));
        let neighbours = Self {
            me,
            role,
            started: u64::try_from(clock::unix_ms()).unwrap_or_default(),
            settings,
            clock,
            engine,
            behind,
            packets: Packets::new(registry),
            pressure: Pressure::default(),
            spoken: Spoken::default(),
            restoring_before_ms: RwLock::default(),
            known: RwLock::default(),
            unreachable: Gauge::default(),
        };
        let registry = registry.sub_registry_with_prefix("saturn_node");
        let help = "Members that are alive according to gossip but do not answer this node";
        registry.register("unreachable_members", help, neighbours.unreachable.clone());
        neighbours
    }

    pub(crate) fn role(&self) -> Role {
        self.role
    }

    pub(crate) fn behind(&self) -> &Arc<Behind> {
        &self.behind
    }

    pub(crate) fn packets(&self) -> &Packets {
        &self.packets
    }

    pub(crate) fn pressure(&self) -> &Pressure {
        &self.pressure
    }

    /// Returns why this node's storage rejects writes, if it does.
    pub(crate) fn storage_problem(&self) -> Option<String> {
        let refusal = self.engine.refusal()?;
        let cause = std::error::Error::source(&refusal).map(|cause| format!(": {cause}"));
        Some(format!("{refusal}{}", cause.unwrap_or_default()))
    }

    /// Whether the storage has stopped until the node restarts.
    pub(crate) fn has_storage_stopped(&self) -> bool {
        self.engine.has_stopped()
    }

    /// Returns the members that gossip reports alive but that do not respond, each with the start time and
    /// the reason.
    pub(crate) fn unreachable(&self) -> BTreeMap<String, String> {
        let known = self.known.read();
        let silent = |(id, neighbour): (&NodeId, &Neighbour)| {
            let Silence { since_ms, why, .. } = neighbour.silence.as_ref().filter(|s| s.greetings >= 2)?;
            Some((id.to_string(), format!("since {}: {why}", clock::rfc3339(*since_ms))))
        };
        known.iter().filter_map(silent).collect()
    }

    /// Returns whether the member answered the last heartbeat, or was not sent one yet.
    pub(crate) fn answers(&self, node: &NodeId) -> bool {
        self.known.read().get(node).is_none_or(|neighbour| neighbour.silence.is_none())
    }

    /// Returns the metadata version that all members support.
    pub(crate) fn spoken(&self) -> &Spoken {
        &self.spoken
    }

    /// Returns whether all of these members, and the frontends, support this release's metadata version.
    pub(crate) fn all_speak(&self, members: &[PlacementMember]) -> bool {
        let known = self.known.read();
        let speaks = |id| known.get(id).is_some_and(|other| other.silence.is_none() && other.speaks >= LEVEL);
        let frontends = known.iter().filter(|(_, other)| other.is_frontend()).map(|(id, _)| id);
        members.iter().map(|member| &member.id).chain(frontends).all(|id| *id == self.me || speaks(id))
    }

    pub(crate) fn note_restoring(&self, before_ms: Option<i64>) {
        *self.restoring_before_ms.write() = before_ms;
    }

    /// The time before which this node or another one is still restoring samples.
    pub(crate) fn restoring_before_ms(&self) -> Option<i64> {
        let others = self.known.read().values().filter_map(|other| other.restoring_before_ms).max();
        others.max(*self.restoring_before_ms.read())
    }

    /// Whether another member can take writes.
    pub(crate) fn has_healthy(&self) -> bool {
        let is_healthy = |other: &Neighbour| {
            other.silence.is_none() && other.storage_problem.is_none() && !other.is_frontend()
        };
        self.known.read().values().any(is_healthy)
    }

    /// Whether a node is a frontend.
    pub(crate) fn is_frontend(&self, node: &NodeId) -> bool {
        if *node == self.me {
            return self.role == Role::Frontend;
        }
        self.known.read().get(node).is_some_and(Neighbour::is_frontend)
    }

    /// All other frontends.
    pub(crate) fn frontends(&self) -> Vec<NodeId> {
        let known = self.known.read();
        known.iter().filter(|(_, other)| other.is_frontend()).map(|(id, _)| id.clone()).collect()
    }

    /// Returns whether this node has had no contact with a majority of the voters for `timeout`. It may then
    /// lack their latest decisions.
    pub(crate) fn is_cut_off(&self, voters: &[NodeId], for_long: Duration) -> bool {
        let known = self.known.read();
        let is_heard = |id: &NodeId| {
            let heard = known.get(id).and_then(|other| other.heard);
            *id == self.me || heard.is_some_and(|heard| heard.elapsed() < for_long)
        };
        2 * voters.iter().filter(|id| is_heard(id)).count() <= voters.len()
    }

    /// Returns a member's release of Saturn, if it is known.
    pub(crate) fn version(&self, node: &NodeId) -> Option<String> {
        if *node == self.me {
            return Some(env!("CARGO_PKG_VERSION").into());
        }
        Some(self.known.read().get(node)?.version.clone()).filter(|version| !version.is_empty())
    }

    /// The problems of a member that this node knows of.
    pub(crate) fn problems(&self, node: &NodeId) -> Vec<String> {
        let known = self.known.read();
        let Some(neighbour) = known.get(node) else { return Vec::new() };
        let mut problems = Vec::new();
        if let Some(Silence { since_ms, why, greetings: 2.. }) = &neighbour.silence {
            let since = clock::rfc3339(*since_ms);
            problems.push(format!("{} cannot reach it since {since}: {why}", self.me));
        }
        if let Some(problem) = &neighbour.storage_problem {
            problems.push(format!("its storage takes no writes: {problem}"));
        }
        if let Some(clock) = neighbour.clock.filter(|clock| clock.ahead_ms.abs() > clock::AGREE_MS) {
            let ahead = clock::describe_ms(clock.ahead_ms);
            problems.push(format!("its clock differs from that of {} by {ahead}", self.me));
        }
        problems
    }

    /// Builds this node's heartbeat message.
    pub(crate) fn greeting(&self, cluster: ClusterId, missed: u64) -> peer::Greeting {
        let setting = |(flag, text): &SettingText| peer::Setting { flag: flag.clone(), text: text.clone() };
        peer::Greeting {
            cluster: bytes::Bytes::copy_from_slice(cluster.0.as_bytes()),
            node: self.me.to_string(),
            started: self.started,
            unix_ms: clock::unix_ms(),
            clock_doubted: self.clock.jump().is_some(),
            settings: self.settings.iter().map(setting).collect(),
            missed,
            storage_problem: self.storage_problem().unwrap_or_default(),
            speaks: LEVEL,
            spoken: self.spoken.level(),
            stores_nothing: self.role == Role::Frontend,
            version: env!("CARGO_PKG_VERSION").into(),
            restoring_before_ms: *self.restoring_before_ms.read(),
        }
    }

    /// Records a peer's heartbeat, and returns this node's own.
    pub(crate) fn answer(&self, greeting: peer::Greeting, cluster: ClusterId) -> peer::Greeting {
        if let Ok(node) = NodeId::new(&greeting.node) {
            self.hear(&node, greeting, None);
        }
        self.greeting(cluster, 0)
    }

    pub(crate) fn hear(&self, node: &NodeId, greeting: peer::Greeting, clock: Option<OtherClock>) {
        let peer::Greeting {
            started,
            missed,
            storage_problem,
            speaks,
            spoken,
            stores_nothing,
            version,
            restoring_before_ms,
            ..
        } = greeting;
        self.spoken.raise(spoken.min(LEVEL));
        let mut known = self.known.write();
        let neighbour = known.entry(node.clone()).or_default();
        if neighbour.started != started {
            *neighbour = Neighbour { started, silence: neighbour.silence.take(), ..Neighbour::default() };
        }
        neighbour.heard = Some(Instant::now());
        neighbour.speaks = speaks;
        neighbour.version = version;
        neighbour.restoring_before_ms = restoring_before_ms;
        neighbour.frontend = stores_nothing.then(Instant::now);
        neighbour.storage_problem = Some(storage_problem).filter(|problem| !problem.is_empty());
        neighbour.clock = clock.or(neighbour.clock);
        if missed > neighbour.missed {
            neighbour.missed = missed;
            self.behind.missed(self.clock.now_ms());
        }
    }

    /// Forgets all peers except `members` and frontends.
    pub(crate) fn keep_only(&self, members: &[NodeId]) {
        self.known.write().retain(|id, other| members.contains(id) || other.is_frontend());
    }

    /// Records that gossip reports a node down. Such a node does not count as unreachable.
    pub(crate) fn note_down(&self, node: &NodeId) {
        if let Some(neighbour) = self.known.write().get_mut(node) {
            (neighbour.silence, neighbour.clock) = (None, None);
        }
    }

    /// Records that this node may have missed writes until now.
    pub(crate) fn note_missed(&self) {
        self.behind.missed(self.clock.now_ms());
    }

    /// Updates the metric and compares clocks, after a heartbeat round to all `count` members.
    pub(crate) fn sum_up(&self, count: usize) {
        let known = self.known.read();
        let clocks: Vec<OtherClock> = known.values().filter_map(|neighbour| neighbour.clock).collect();
        let silent = known.values().filter(|neighbour| neighbour.silence.is_some()).count();
        drop(known);
        self.unreachable.set(i64::try_from(silent).unwrap_or(i64::MAX));
        self.clock.compare(count, &clocks);
    }

    pub(crate) fn note_silence(&self, node: &NodeId, why: String) {
        let mut known = self.known.write();
        let neighbour = known.entry(node.clone()).or_default();
        neighbour.clock = None;
        let new = || Silence { since_ms: clock::unix_ms(), why: String::new(), greetings: 0 };
        let silence = neighbour.silence.get_or_insert_with(new);
        silence.greetings += 1;
        if silence.greetings == 2 {
            tracing::warn!(
                %node, why,
                "a member is alive according to gossip but does not answer this node; check the network \
                 between them"
            );
        }
        silence.why = why;
    }

    pub(crate) fn note_answer(&self, node: &NodeId) {
        let mut known = self.known.write();
        let silence = known.get_mut(node).and_then(|neighbour| neighbour.silence.take());
        if silence.is_some_and(|silence| silence.greetings >= 2) {
            tracing::info!(%node, "the member answers this node again");
        }
    }
}

#[cfg(test)]
mod tests {
    use saturn_storage::EngineOptions;

    use super::*;

    fn neighbours(folder: &std::path::Path) -> Neighbours {
        let registry = &mut Registry::default();
        let clock = Arc::new(Clock::open(folder.join("clock.json"), registry));
        let engine = Engine::open(EngineOptions::new(folder), registry).expect("opens");
        let me = NodeId::new("me").expect("valid");
        Neighbours::new((me, Role::Member), Vec::new(), clock, engine, registry)
    }

    #[test]
    fn a_node_is_cut_off_without_a_majority() {
        let folder = tempfile::tempdir().expect("temporary directory");
        let node = neighbours(folder.path());
        let voters = ["me", "b", "c"].map(|name| NodeId::new(name).expect("valid"));
        let is_cut_off = |for_long| node.is_cut_off(&voters, for_long);
        assert!(is_cut_off(Duration::from_secs(60)) && !node.is_cut_off(&voters[..1], Duration::ZERO));
        node.hear(&voters[1], peer::Greeting::default(), None);
        assert!(!is_cut_off(Duration::from_secs(60)) && is_cut_off(Duration::ZERO));
    }

    #[test]
    fn missed_writes_are_heard_of_once() {
        let folder = tempfile::tempdir().expect("temporary directory");
        let node = neighbours(folder.path());
        let other = NodeId::new("other").expect("valid");
        let greet = |started, missed| {
            node.hear(&other, peer::Greeting { started, missed, ..peer::Greeting::default() }, None);
            let heard = node.behind.since_ms().is_some();
            node.behind.caught_up(tokio::time::Instant::now());
            heard
        };
        assert_eq!([greet(1, 0), greet(1, 3), greet(1, 3), greet(1, 4)], [false, true, false, true]);
        assert_eq!([greet(2, 0), greet(2, 1)], [false, true], "it has started again");
    }
}
