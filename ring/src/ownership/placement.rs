//! The placement: for every shard, the nodes that hold it and the epoch of that decision.
//!
//! [`Placement::form`] is a pure function of the member list (in any order), the number of shards and the
//! replication factor. Each zone has a consistent hash ring. A shard walks the ring of each of its zones and
//! takes the first nodes that have room. Room is limited to the zone's fair share, rounded up, because a plain
//! ring spreads a few dozen shards unevenly.
//!
//! A formed placement has `replication_factor` slots for every shard, each on another node, and spreads them: with at
//! least `replication_factor` zones no zone fills two of them, and with fewer every zone fills one. While the
//! replication factor changes, shards follow one by one, and a node may fill several slots of a shard.
//!
//! A placement is this node's knowledge, record by record. A record may name a node that is not in the member
//! list, because the two arrive separately.

use std::collections::{BTreeMap, BTreeSet};
use std::hash::{BuildHasher, Hash, Hasher};
use std::sync::Arc;

use consistent_hash_ring::{Ring, RingBuilder};
use saturn_model::ShardId;
use serde::{Deserialize, Serialize};
use xxhash_rust::xxh3::xxh3_64_with_seed;

use crate::records::record::SLOTS_MAX;
use crate::{ApiKeys, ClusterId, Epoch, Generation, Member, NodeId, ShardRecord, TenantConfigs, Zone};

/// Number of virtual nodes that each node has on its zone's ring.
const VNODES: usize = 256;

/// A node that takes part in the placement.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct PlacementMember {
    /// Node id.
    pub id: NodeId,
    /// The generation of its data directory: another directory under the same name has none of the data.
    pub generation: Generation,
    /// Availability zone.
    pub zone: Zone,
    /// The node's share of data relative to the other nodes of its zone. The default is
    /// [`PlacementMember::WEIGHT`]; with 0 the node holds no shards.
    #[serde(default = "default_weight")]
    pub weight: u32,
    /// Whether the node is active or draining.
    #[serde(default)]
    pub standing: MemberStatus,
    /// The node that this one replaces, and whose position on the zone's ring it takes.
    #[serde(default)]
    #[serde(rename = "stands_for")]
    pub replaces: Option<NodeId>,
}

/// The status of a member, as set by the operator.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum MemberStatus {
    /// The member holds its share of the shards.
    #[default]
    Active,
    /// The member hands over its shards and receives no new ones.
    Draining,
}

fn default_weight() -> u32 {
    PlacementMember::WEIGHT
}

impl PlacementMember {
    /// The default weight.
    pub const WEIGHT: u32 = 100;

    /// Returns whether the member should hold any shards.
    pub fn holds_shards(&self) -> bool {
        self.standing == MemberStatus::Active && self.weight > 0
    }

    /// Creates an active member with the default weight.
    pub fn new(id: NodeId, generation: Generation, zone: Zone) -> Self {
        Self { id, generation, zone, weight: Self::WEIGHT, standing: MemberStatus::Active, replaces: None }
    }
}

/// The assignment of all shards to nodes, with the member list, tenant settings and API keys.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Placement {
    /// The cluster id.
    pub cluster: ClusterId,
    /// Starts at 1 and grows with every change.
    pub version: u64,
    /// Number of slots of each shard.
    pub replication_factor: u8,
    /// The members, sorted by id.
    pub members: Vec<PlacementMember>,
    /// The record of each shard, indexed by shard number.
    pub shards: Vec<ShardRecord>,
    /// The tenant settings, from the same version as the member list.
    #[serde(default, with = "shared")]
    pub tenants: Arc<TenantConfigs>,
    /// The API keys, from the same version.
    #[serde(default, with = "shared")]
    pub keys: Arc<ApiKeys>,
}

/// Serde adapter that serialises an `Arc<T>` as a `T`.
mod shared {
    use std::sync::Arc;

    use serde::{Deserialize, Deserializer, Serialize, Serializer};

    pub(super) fn serialize<T: Serialize, S: Serializer>(value: &Arc<T>, to: S) -> Result<S::Ok, S::Error> {
        value.as_ref().serialize(to)
    }

    pub(super) fn deserialize<'a, T: Deserialize<'a>, D: Deserializer<'a>>(
        from: D,
    ) -> Result<Arc<T>, D::Error> {
        T::deserialize(from).map(Arc::new)
    }
}

/// Error for a placement that cannot be formed or is invalid.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum PlacementError {
    /// There are fewer nodes than replicas.
    #[error("cannot place {replication_factor} replicas on only {nodes} nodes")]
    TooFewNodes {
        /// Number of nodes that can hold shards.
        nodes: usize,
        /// Number of replicas of each shard.
        replication_factor: u8,
    },
    /// The number of shards or the replication factor is zero.
    #[error("a placement needs at least one shard and one replica")]
    Empty,
    /// Two members have the same id.
    #[error("two nodes have the ID {id}")]
    DuplicateMember {
        /// The duplicate id.
        id: NodeId,
    },
    /// The placement is damaged or was not written by Saturn.
    #[error("shard {shard}: {problem}")]
    InvalidShard {
        /// The shard with the invalid record.
        shard: ShardId,
        /// Description of the problem.
        problem: &'static str,
    },
}

impl From<&Member> for PlacementMember {
    fn from(member: &Member) -> Self {
        Self::new(member.id.clone(), member.generation, member.zone.clone())
    }
}

impl Placement {
    /// Computes the placement for a member list: the first placement of a cluster, and later the target of
    /// all moves. The result does not depend on the order of `members`. Draining members get no shards.
    pub fn form(
        cluster: ClusterId,
        members: &[PlacementMember],
        shards: u16,
        replication_factor: u8,
    ) -> Result<Self, PlacementError> {
        let mut members = members.to_vec();
        members.sort();
        if let Some(pair) = members.windows(2).find(|pair| pair[0].id == pair[1].id) {
            return Err(PlacementError::DuplicateMember { id: pair[0].id.clone() });
        }
        if shards == 0 || replication_factor == 0 {
            return Err(PlacementError::Empty);
        }
        let active: Vec<&PlacementMember> = members.iter().filter(|member| member.holds_shards()).collect();
        if active.len() < usize::from(replication_factor) {
            return Err(PlacementError::TooFewNodes { nodes: active.len(), replication_factor });
        }
        let mut zones = zone_rings(&active);
        let counts: Vec<Vec<usize>> =
            (0..shards).map(|_| allocate_zone_slots(&mut zones, replication_factor)).collect();
        let shards = (0..shards).zip(&counts).map(|(shard, counts)| {
            let slots = zones.iter_mut().zip(counts).flat_map(|(zone, count)| zone.pick_nodes(shard, *count));
            ShardRecord::stable(Epoch::FIRST, slots.collect())
        });
        let shards = shards.collect();
        let (tenants, keys) = (Arc::default(), Arc::default());
        Ok(Self { cluster, version: 1, replication_factor, members, shards, tenants, keys })
    }

    /// The record of one shard.
    pub fn record(&self, shard: ShardId) -> Option<&ShardRecord> {
        self.shards.get(usize::from(shard.0))
    }

    /// A hash of the content: two different placements almost always have different ones.
    pub fn fingerprint(&self) -> u64 {
        let epochs = self.shards.iter().flat_map(|record| record.epoch.0.to_le_bytes());
        let bytes: Vec<u8> = self.version.to_le_bytes().into_iter().chain(epochs).collect();
        xxh3_64_with_seed(&bytes, RING_SEED)
    }

    /// Returns the number of shards.
    pub fn shard_count(&self) -> u16 {
        u16::try_from(self.shards.len()).unwrap_or(u16::MAX)
    }

    /// Returns the number of shards that `node` holds.
    pub fn slots_of(&self, node: &NodeId) -> usize {
        self.shards.iter().filter(|record| record.is_writer(node)).count()
    }

    /// Checks the invariants of a placement, which may come from another node.
    pub fn validate(&self) -> Result<(), PlacementError> {
        if self.shards.is_empty() || self.replication_factor == 0 || self.shards.len() > usize::from(u16::MAX)
        {
            return Err(PlacementError::Empty);
        }
        let mut ids = BTreeSet::new();
        if let Some(duplicate) = self.members.iter().find(|member| !ids.insert(&member.id)) {
            return Err(PlacementError::DuplicateMember { id: duplicate.id.clone() });
        }
        for (shard, record) in (0_u16..).map(ShardId).zip(&self.shards) {
            self.validate_record(shard, record)?;
        }
        Ok(())
    }

    /// Validates a new record for a shard of this placement.
    ///
    /// # Errors
    ///
    /// If the record has epoch 0, an invalid number of slots, or a move of a slot that does not exist.
    pub fn validate_record(&self, shard: ShardId, record: &ShardRecord) -> Result<(), PlacementError> {
        check_record(record).map_err(|problem| PlacementError::InvalidShard { shard, problem })
    }
}

fn check_record(record: &ShardRecord) -> Result<(), &'static str> {
    if record.epoch < Epoch::FIRST {
        return Err("epoch 0");
    }
    if record.slots.is_empty() || record.slots.len() > SLOTS_MAX {
        return Err("it has no slots, or too many");
    }
    if record.moving.as_ref().is_some_and(|moving| usize::from(moving.slot) >= record.slots.len()) {
        return Err("the moving slot does not exist");
    }
    Ok(())
}

/// One zone while a placement is being formed.
struct ZoneRing {
    nodes: Vec<NodeId>,
    weights: Vec<usize>,
    ring: Ring<RingNode, StableHasher>,
    /// Slots that the zone has to fill over all shards.
    slots: usize,
    /// Slots that each node fills already.
    load: Vec<usize>,
}

fn zone_rings(members: &[&PlacementMember]) -> Vec<ZoneRing> {
    let mut zones: BTreeMap<&Zone, Vec<&PlacementMember>> = BTreeMap::new();
    for member in members {
        zones.entry(&member.zone).or_default().push(member);
    }
    let rings = zones.into_values().map(|members| {
        let mut builder = RingBuilder::new(StableHasher::default()).vnodes(VNODES);
        for (index, member) in members.iter().enumerate() {
            let point = RingNode::new(member.replaces.as_ref().unwrap_or(&member.id), index);
            let vnodes = VNODES * member.weight as usize / PlacementMember::WEIGHT as usize;
            builder = builder.weighted_node(point, vnodes.max(1));
        }
        ZoneRing {
            nodes: members.iter().map(|member| member.id.clone()).collect(),
            weights: members.iter().map(|member| member.weight as usize).collect(),
            ring: builder.build(),
            slots: 0,
            load: vec![0; members.len()],
        }
    });
    rings.collect()
}

/// Returns how many slots of the next shard each zone fills. Zones with the fewest slots per node go first.
/// No zone gets a second slot before every zone has its first.
fn allocate_zone_slots(zones: &mut [ZoneRing], replication_factor: u8) -> Vec<usize> {
    let mut counts = vec![0; zones.len()];
    for _ in 0..replication_factor {
        let with_room = (0..zones.len()).filter(|i| counts[*i] < zones[*i].nodes.len());
        let chosen = with_room.min_by(|a, b| {
            let (x, y) = (&zones[*a], &zones[*b]);
            // slots / nodes, without the division
            let by_load = (x.slots * y.nodes.len()).cmp(&(y.slots * x.nodes.len()));
            counts[*a].cmp(&counts[*b]).then(by_load)
        });
        let chosen = chosen.expect("there are at least as many nodes as replicas");
        counts[chosen] += 1;
        zones[chosen].slots += 1;
    }
    counts
}

impl ZoneRing {
    /// Chooses `count` nodes for `shard`: in the ring's order those below the fair share, then those
    /// that reach it at most when it is rounded up, then the least loaded.
    fn pick_nodes(&mut self, shard: u16, count: usize) -> Vec<NodeId> {
        let weight: usize = self.weights.iter().sum();
        let shares: Vec<usize> = self.weights.iter().map(|own| self.slots * own).collect();
        let mut candidates: Vec<usize> =
            self.ring.replicas(u64::from(shard)).map(|point| point.index).take(self.nodes.len()).collect();
        // Two nodes have the same ring position if a replaced node holds shards again. The ring then yields
        // only one of them.
        let missing_from_ring = (0..self.nodes.len()).filter(|index| !candidates.contains(index));
        candidates.extend(missing_from_ring.collect::<Vec<_>>());
        let mut chosen: Vec<usize> = Vec::with_capacity(count);
        while chosen.len() < count {
            let free = || candidates.iter().copied().filter(|index| !chosen.contains(index));
            let index = free()
                .find(|index| self.load[*index] < shares[*index] / weight)
                .or_else(|| free().find(|index| self.load[*index] < shares[*index].div_ceil(weight)))
                .or_else(|| free().min_by_key(|index| self.load[*index]))
                .expect("a zone is asked for at most as many nodes as it has");
            self.load[index] += 1;
            chosen.push(index);
        }
        chosen.into_iter().map(|index| self.nodes[index].clone()).collect()
    }
}

/// A node on the hash ring. Its token is derived from the node id, so that the placement does not depend on
/// how Rust hashes strings.
#[derive(Clone, PartialEq, Eq)]
struct RingNode {
    token: u64,
    index: usize,
}

impl RingNode {
    fn new(id: &NodeId, index: usize) -> Self {
        Self { token: xxh3_64_with_seed(id.as_str().as_bytes(), RING_SEED), index }
    }
}

impl Hash for RingNode {
    fn hash<H: Hasher>(&self, state: &mut H) {
        state.write_u64(self.token);
    }
}

/// Part of the placement's definition: with another seed shards go elsewhere.
const RING_SEED: u64 = 0x5361_7475_726e_2052; // "Saturn R"

/// XXH3 over little-endian numbers: the same on every machine and in every release.
#[derive(Clone, Default)]
struct StableHasher(u64);

impl BuildHasher for StableHasher {
    type Hasher = Self;

    fn build_hasher(&self) -> Self {
        Self(RING_SEED)
    }
}

impl Hasher for StableHasher {
    fn write(&mut self, bytes: &[u8]) {
        self.0 = xxh3_64_with_seed(bytes, self.0);
    }

    fn write_u64(&mut self, number: u64) {
        self.write(&number.to_le_bytes());
    }

    fn finish(&self) -> u64 {
        self.0
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use uuid::Uuid;

    use super::*;
    use crate::testing::member;

    const CLUSTER: ClusterId = ClusterId(Uuid::nil());

    /// Returns `nodes` nodes, assigned round-robin to `zones` zones.
    fn nodes(nodes: usize, zones: usize) -> Vec<PlacementMember> {
        (0..nodes).map(|i| member(&format!("node-{i}"), &format!("zone-{}", i % zones))).collect()
    }

    fn form(members: &[PlacementMember], shards: u16, rf: u8) -> Placement {
        let placement = Placement::form(CLUSTER, members, shards, rf).expect("enough nodes");
        placement.validate().expect("a formed placement is valid");
        placement
    }

    #[test]
    fn three_nodes_in_three_zones_hold_everything() {
        let members = nodes(3, 3);
        let placement = form(&members, 64, 3);
        for member in &members {
            assert_eq!(placement.slots_of(&member.id), 64);
        }
        let slots = &placement.record(ShardId(9)).expect("exists").slots;
        let ids: Vec<_> = members.iter().map(|member| member.id.clone()).collect();
        assert_eq!(*slots, ids, "slot i comes from zone i");
        assert_eq!(placement.record(ShardId(64)), None);
    }

    #[test]
    fn the_result_is_pinned() {
        // Changing how shards are placed is allowed (placements are stored), but must be noticed.
        let placement = form(&nodes(9, 3), 8, 3);
        let text: Vec<String> = placement
            .shards
            .iter()
            .map(|record| record.slots.iter().map(|n| &n.as_str()[5..]).collect::<String>())
            .collect();
        assert_eq!(text, PINNED);
    }

    const PINNED: [&str; 8] = ["645", "378", "618", "042", "375", "012", "672", "045"];

    #[test]
    fn fewer_zones_than_replicas() {
        form(&nodes(3, 1), 16, 3);
        let lopsided =
            [member("a1", "a"), member("b1", "b"), member("b2", "b"), member("b3", "b"), member("b4", "b")];
        let placement = form(&lopsided, 64, 3);
        assert_eq!(placement.slots_of(&lopsided[0].id), 64, "the only node of its zone");
        for member in &lopsided[1..] {
            assert!((30..=34).contains(&placement.slots_of(&member.id)), "about half");
        }
    }

    #[test]
    fn weights_and_status_are_respected() {
        let mut members = nodes(9, 3);
        members[0].weight = 200;
        members[1].standing = MemberStatus::Draining;
        let placement = form(&members, 120, 3);
        let held: Vec<usize> = members.iter().map(|member| placement.slots_of(&member.id)).collect();
        assert_eq!(held, [60, 0, 40, 30, 60, 40, 30, 60, 40]);
    }

    #[test]
    fn replacement_node_gets_exactly_the_replaced_nodes_shards() {
        let mut members = nodes(9, 3);
        let before = form(&members, 120, 3);
        let mut new = member("fresh", "zone-1");
        new.replaces = Some(members[4].id.clone());
        members[4].standing = MemberStatus::Draining;
        members.push(new.clone());
        let after = form(&members, 120, 3);
        for (old, new_record) in before.shards.iter().zip(&after.shards) {
            let renamed = old.slots.iter().map(|id| if *id == members[4].id { &new.id } else { id });
            assert!(renamed.eq(&new_record.slots));
        }
    }

    #[test]
    fn impossible_placements_are_rejected() {
        let form = |members: &[PlacementMember], shards, rf| Placement::form(CLUSTER, members, shards, rf);
        let error = form(&nodes(2, 2), 8, 3).expect_err("two nodes");
        assert_eq!(error, PlacementError::TooFewNodes { nodes: 2, replication_factor: 3 });
        assert_eq!(form(&nodes(3, 3), 0, 3), Err(PlacementError::Empty));
        assert_eq!(form(&nodes(3, 3), 8, 0), Err(PlacementError::Empty));
        let twins = [member("a", "x"), member("a", "y"), member("b", "z")];
        assert!(matches!(form(&twins, 8, 2), Err(PlacementError::DuplicateMember { .. })));
    }

    #[test]
    fn validation_detects_damage() {
        let damaged = |change: fn(&mut Placement)| {
            let members = nodes(6, 3);
            let mut placement = form(&members, 8, 3);
            change(&mut placement);
            placement.validate().expect_err("damaged")
        };
        damaged(|p| p.shards[3].epoch = Epoch(0));
        damaged(|p| p.shards[3].slots.clear());
        damaged(|p| p.members.push(p.members[0].clone()));
        damaged(|p| p.shards.clear());
    }

    #[test]
    fn placement_round_trips() {
        let placement = form(&nodes(5, 3), 16, 3);
        let bytes = postcard::to_allocvec(&placement).expect("serialises");
        assert_eq!(postcard::from_bytes::<Placement>(&bytes).expect("deserialises"), placement);
    }

    #[test]
    fn a_joining_node_moves_little() {
        for zone_nodes in 1..10 {
            let before = form(&nodes(3 * zone_nodes, 3), 1024, 3);
            let mut members = nodes(3 * zone_nodes, 3);
            members.push(member("joiner", "zone-0"));
            let after = form(&members, 1024, 3);
            let moved =
                before.shards.iter().zip(&after.shards).filter(|(b, a)| b.slots[0] != a.slots[0]).count();
            let ideal = 1024 / (zone_nodes + 1);
            for (b, a) in before.shards.iter().zip(&after.shards) {
                assert_eq!(b.slots[1..], a.slots[1..], "other zones are not touched");
            }
            assert!(moved <= ideal * 3 / 2, "{zone_nodes} nodes in the zone: {moved} moved, ideal {ideal}");
        }
    }

    proptest! {
        #[test]
        fn placements_are_valid_balanced_and_independent_of_order(
            count in 3_usize..=30, zones in 1_usize..=6, rf in 1_u8..=3, shards in 1_u16..=256, turn in 0_usize..30,
        ) {
            let mut members = nodes(count, zones.min(count));
            let placement = form(&members, shards, rf);
            let loads: Vec<usize> = members.iter().map(|m| placement.slots_of(&m.id)).collect();
            let (least, most) = (loads.iter().min().copied(), loads.iter().max().copied());
            let fair = usize::from(shards) * usize::from(rf) / count;
            if count % zones.min(count) == 0 {
                // With zones of equal size, all nodes get equal shares, except for rounding and for the last
                // shards, which need distinct nodes regardless of their load.
                prop_assert!(most <= Some(fair + fair / 8 + 3), "{loads:?}");
                prop_assert!(least >= Some(fair.saturating_sub(fair / 4 + 3)), "{loads:?}");
            }
            members.rotate_left(turn % count);
            prop_assert_eq!(&form(&members, shards, rf), &placement);
            members.reverse();
            prop_assert_eq!(&form(&members, shards, rf), &placement);
        }
    }
}
