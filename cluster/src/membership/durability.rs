//! Detects disks that lost acknowledged data, by comparing the WAL position that a node reported as durable
//! with the one it finds at startup.
//!
//! Every node reports its durable WAL position in each gossip packet, and in each response to a write, so
//! that a coordinator knows the positions of the replicas that acknowledged. The others remember the highest
//! position of each data directory for as long as they run, and across a clean stop. A starting node requests
//! it before it does anything else (`check_for_data_loss` in `joining/registration.rs`). If its disk has
//! less, the disk lost acknowledged data: either it did not honour fdatasync, or an older copy replaced the
//! data directory.
//!
//! The node may also have lost Raft votes and entries, and a voter that forgets is worse than one that is
//! gone. So it continues under a new generation with an empty Raft log (`data_dir.rs`), which the cluster
//! accepts once (`MemberChange::Renew`). It keeps its samples and stores new writes, but serves no reads of a
//! shard until it has copied everything that the shard's other nodes have (`repair.rs`).
//!
//! If a directory is lost altogether, the operator replaces it with an empty one under the same name
//! (`saturnctl ring replace NODE NODE`). It is filled in the same way.
//!
//! Two kinds of loss stay undetected. One is a loss after which every node that knew the position was killed.
//! The other affects the last writes that a node coordinated itself before it stopped, because its peers
//! learn of those only with its next packet.

use std::collections::{BTreeSet, HashMap};
use std::path::Path;
use std::sync::atomic::{AtomicBool, AtomicU16, Ordering};

use parking_lot::{Mutex, RwLock};
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::registry::Registry;
use saturn_model::ShardId;
use saturn_proto::peer;
use saturn_ring::{DurablePosition, Generation, NodeId};
use saturn_storage::{Engine, LogPosition};
use uuid::Uuid;

use crate::membership::data_dir::DiskLosses;
use crate::runtime::files::replace_file;

/// Maximum number of data directories whose positions are remembered. It is more than a cluster has members.
const POSITIONS_MAX: usize = 10_000;

/// A position in `positions.json`: node, generation, segment and offset.
type SavedPosition = (NodeId, Uuid, u64, u64);

/// The durable WAL positions of this node and of its peers.
pub(crate) struct DurablePositions {
    engine: Engine,
    generation: Generation,
    /// Whether the startup check has passed, so that the own position may be reported.
    is_verified: AtomicBool,
    peers: Mutex<HashMap<(NodeId, Generation), DurablePosition>>,
}

impl DurablePositions {
    pub(crate) fn new(engine: Engine, generation: Generation) -> Self {
        Self { engine, generation, is_verified: AtomicBool::new(false), peers: Mutex::default() }
    }

    /// Returns the durable position of this node's WAL. It is the lowest possible one until
    /// [`DurablePositions::mark_verified`] is called. Otherwise the peers would return a position of this run
    /// when the startup check requests those of earlier runs.
    pub(crate) fn own(&self) -> DurablePosition {
        if !self.is_verified.load(Ordering::Acquire) {
            return DurablePosition::default();
        }
        position(self.engine.durable_position())
    }

    /// Returns the WAL position that was found at startup.
    pub(crate) fn recovered(&self) -> DurablePosition {
        position(self.engine.recovered_position())
    }

    /// Call this once the peers have reported their positions and nothing was lost.
    pub(crate) fn mark_verified(&self) {
        self.is_verified.store(true, Ordering::Release);
    }

    /// Stores a position that a node reported for itself, or that another one reported for it.
    pub(crate) fn observe(&self, node: &NodeId, generation: Generation, position: DurablePosition) {
        let mut peers = self.peers.lock();
        let key = (node.clone(), generation);
        if peers.len() < POSITIONS_MAX || peers.contains_key(&key) {
            let known = peers.entry(key).or_default();
            *known = position.max(*known);
        }
    }

    /// Saves the peers' positions for the next start. This is done only at shutdown: disk snapshots of a
    /// running cluster are never simultaneous, and if all of them were restored, the later ones would report
    /// the earlier ones as having lost data.
    pub(crate) fn save(&self, file: &Path) {
        let peers = self.peers.lock().clone();
        let saved: Vec<SavedPosition> = peers
            .into_iter()
            .map(|((node, generation), at)| (node, generation.0, at.segment, at.offset))
            .collect();
        if let Err(error) =
            replace_file(file, &serde_json::to_vec(&saved).expect("plain data can be written"))
        {
            tracing::warn!(error = format!("{error:#}"), "cannot store the log positions of the other nodes");
        }
    }

    /// Loads the positions that the last clean stop saved.
    pub(crate) fn load(&self, file: &Path) {
        let saved: Vec<SavedPosition> = std::fs::read(file)
            .ok()
            .and_then(|bytes| serde_json::from_slice(&bytes).ok())
            .unwrap_or_default();
        for (node, generation, segment, offset) in saved {
            self.observe(&node, Generation(generation), DurablePosition { segment, offset });
        }
    }

    /// The highest known position of a data directory.
    pub(crate) fn remembered(&self, node: &NodeId, generation: Generation) -> Option<DurablePosition> {
        self.peers.lock().get(&(node.clone(), generation)).copied()
    }

    /// Returns the position to attach to a write response.
    pub(crate) fn own_message(&self) -> peer::DurablePosition {
        message(self.generation, self.own())
    }

    /// Records the position from a peer's write response.
    pub(crate) fn observe_message(&self, node: &NodeId, message: &peer::DurablePosition) {
        if let Ok(generation) = Uuid::from_slice(&message.generation) {
            self.observe(node, Generation(generation), position_from(message));
        }
    }

    /// The remembered position of another node, to be sent with its confirmation.
    pub(crate) fn remembered_message(
        &self,
        node: &NodeId,
        generation: Generation,
    ) -> Option<peer::DurablePosition> {
        Some(message(generation, self.remembered(node, generation)?))
    }
}

fn position(LogPosition { log_file, offset }: LogPosition) -> DurablePosition {
    DurablePosition { segment: log_file, offset }
}

fn message(generation: Generation, position: DurablePosition) -> peer::DurablePosition {
    let DurablePosition { segment, offset } = position;
    let generation = bytes::Bytes::copy_from_slice(generation.0.as_bytes());
    peer::DurablePosition { generation, segment, offset }
}

/// A position as another node sent it.
pub(crate) fn position_from(message: &peer::DurablePosition) -> DurablePosition {
    let peer::DurablePosition { segment, offset, .. } = *message;
    DurablePosition { segment, offset }
}

/// The shards in which this node may lack acknowledged data. It serves no reads of them.
#[derive(Debug, Default)]
pub(crate) struct LostShards {
    /// Number of shards in the cluster.
    shard_count: AtomicU16,
    shards: RwLock<BTreeSet<ShardId>>,
    left: Gauge,
    losses: Counter,
    possible: Counter,
}

impl LostShards {
    /// Creates the set for a node with these disk losses, in a cluster of `shards` shards.
    pub(crate) fn new(losses: DiskLosses, shards: u16, registry: &mut Registry) -> Self {
        let lost_shards = Self { shard_count: shards.into(), ..Self::default() };
        lost_shards.losses.inc_by(u64::from(losses.noticed));
        if losses.needs_repair {
            lost_shards.add_all();
        }
        let registry = registry.sub_registry_with_prefix("saturn_node");
        let help = "Startups at which this node detected that its disk had lost acknowledged data";
        registry.register("disk_losses", help, lost_shards.losses.clone());
        let help = "Shards that lost data on too many replicas to be repaired";
        registry.register("possible_losses", help, lost_shards.possible.clone());
        let help = "Shards that this node does not serve reads for until their lost data is repaired from \
             the other replicas";
        registry.register("lost_shards", help, lost_shards.left.clone());
        registry.register(
            "lacking_shards",
            "Deprecated name of saturn_node_lost_shards",
            lost_shards.left.clone(),
        );
        lost_shards
    }

    /// Marks all shards as lost, because this directory has replaced a lost one.
    pub(crate) fn mark_replacement(&self) {
        self.losses.inc();
        self.add_all();
    }

    /// Counts a shard that lost data on more replicas than can be repaired.
    pub(crate) fn count_possible_loss(&self) {
        self.possible.inc();
    }

    fn add_all(&self) {
        self.add((0..self.shard_count.load(Ordering::Acquire)).map(ShardId));
    }

    /// Takes note of added shards. During a repair they count as lost too, because the disk may have had them.
    pub(crate) fn grow_to(&self, shards: u16) {
        let mut lost_shards = self.shards.write();
        let before = self.shard_count.fetch_max(shards, Ordering::AcqRel);
        if !lost_shards.is_empty() {
            lost_shards.extend((before..shards).map(ShardId));
            self.left.set(i64::try_from(lost_shards.len()).unwrap_or(i64::MAX));
        }
    }

    /// Stops reads of these shards from this node.
    pub(crate) fn add(&self, shards: impl Iterator<Item = ShardId>) {
        let mut lost_shards = self.shards.write();
        lost_shards.extend(shards);
        self.left.set(i64::try_from(lost_shards.len()).unwrap_or(i64::MAX));
    }

    /// Allows reads of a shard again once it is repaired.
    pub(crate) fn remove(&self, shard: ShardId) {
        let mut lost_shards = self.shards.write();
        lost_shards.remove(&shard);
        self.left.set(i64::try_from(lost_shards.len()).unwrap_or(i64::MAX));
    }

    pub(crate) fn contains(&self, shard: ShardId) -> bool {
        self.shards.read().contains(&shard)
    }

    /// The shards, ascending.
    pub(crate) fn shards(&self) -> Vec<ShardId> {
        self.shards.read().iter().copied().collect()
    }
}

#[cfg(test)]
mod tests {
    use saturn_storage::EngineOptions;

    use super::*;

    #[test]
    fn the_highest_position_of_each_disk_is_remembered() {
        let dir = tempfile::tempdir().expect("temporary directory");
        let engine = Engine::open(EngineOptions::new(dir.path()), &mut Registry::default()).expect("opened");
        let (mine, disk, other_disk) =
            (Generation(Uuid::from_u128(1)), Generation(Uuid::from_u128(2)), Generation(Uuid::from_u128(3)));
        let node = NodeId::new("b").expect("valid");
        let positions = DurablePositions::new(engine, mine);
        let at = |segment, offset| DurablePosition { segment, offset };
        assert_eq!(positions.remembered(&node, disk), None);
        for position in [at(3, 40), at(2, 900), at(3, 41)] {
            positions.observe(&node, disk, position);
        }
        positions.observe_message(&node, &message(other_disk, at(9, 9)));
        assert_eq!(positions.remembered(&node, disk), Some(at(3, 41)));
        assert_eq!(positions.remembered(&node, other_disk), Some(at(9, 9)));
        let told = positions.remembered_message(&node, disk).expect("it is remembered");
        assert_eq!(position_from(&told), at(3, 41));

        assert_eq!(positions.own(), DurablePosition::default());
        positions.mark_verified();
        assert!(positions.recovered() < positions.own());
    }
}
