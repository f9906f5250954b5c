//! A consistent hash ring with bounded loads. It assigns shards to the nodes of a zone, or to cells.
//!
//! A shard walks the ring and takes the first owners that have room. Room is limited to an owner's fair share,
//! rounded up, because a plain ring spreads a few dozen shards unevenly.

use std::hash::{BuildHasher, Hash, Hasher};

use consistent_hash_ring::{Ring, RingBuilder};
use xxhash_rust::xxh3::xxh3_64_with_seed;

/// Number of virtual nodes of an owner with the weight [`DEFAULT_WEIGHT`].
const VNODES: usize = 256;
/// The weight of a node unless the operator sets another.
pub(super) const DEFAULT_WEIGHT: u32 = 100;

/// A ring whose owners are identified by their index.
pub(super) struct BoundedRing {
    ring: Ring<RingNode, StableHasher>,
    weights: Vec<usize>,
    total_weight: usize,
    /// The number of slots that all owners fill together in the end.
    pub(super) slots: usize,
    /// The number of slots that each owner fills already.
    pub(super) load: Vec<usize>,
}

impl BoundedRing {
    /// Takes the name and the weight of each owner. The name decides its positions on the ring.
    pub(super) fn new(owners: impl Iterator<Item = (impl AsRef<str>, u32)>) -> Self {
        let (mut builder, mut weights) =
            (RingBuilder::new(StableHasher::default()).vnodes(VNODES), Vec::new());
        for (index, (name, weight)) in owners.enumerate() {
            let token = xxh3_64_with_seed(name.as_ref().as_bytes(), RING_SEED);
            let vnodes = VNODES * weight as usize / DEFAULT_WEIGHT as usize;
            builder = builder.weighted_node(RingNode { token, index }, vnodes.max(1));
            weights.push(weight as usize);
        }
        let (total_weight, load) = (weights.iter().sum(), vec![0; weights.len()]);
        Self { ring: builder.build(), weights, total_weight, slots: 0, load }
    }

    /// An owner's fair share of the slots, rounded down and up.
    pub(super) fn share(&self, owner: usize) -> (usize, usize) {
        self.share_of(self.slots, 1, owner)
    }

    /// An owner's fair share of `slots / divisor`, rounded down and up.
    pub(super) fn share_of(&self, slots: usize, divisor: usize, owner: usize) -> (usize, usize) {
        let (weighted, divisor) = (slots * self.weights[owner], divisor * self.total_weight);
        (weighted / divisor, weighted.div_ceil(divisor))
    }

    /// Adds owners for `shard` until there are `count`: in the ring's order those below the fair share, then
    /// those that reach it at most when it is rounded up, then the least loaded.
    pub(super) fn pick(&mut self, shard: u16, count: usize, chosen: &mut Vec<usize>) {
        if chosen.len() >= count {
            return;
        }
        let owners = self.load.len();
        let mut candidates: Vec<usize> =
            self.ring.replicas(u64::from(shard)).map(|point| point.index).take(owners).collect();
        // Two nodes have the same ring position if a replaced node holds shards again. The ring then yields
        // only one of them.
        if candidates.len() < owners {
            let missing_from_ring = (0..owners).filter(|index| !candidates.contains(index));
            candidates.extend(missing_from_ring.collect::<Vec<_>>());
        }
        while chosen.len() < count {
            let free = || candidates.iter().copied().filter(|index| !chosen.contains(index));
            let index = free()
                .find(|index| self.load[*index] < self.share(*index).0)
                .or_else(|| free().find(|index| self.load[*index] < self.share(*index).1))
                .or_else(|| free().min_by_key(|index| self.load[*index]))
                .expect("a ring is asked for at most as many owners as it has");
            self.load[index] += 1;
            chosen.push(index);
        }
    }
}

/// An owner on the hash ring. Its token is derived from its name, so that the placement does not depend on how
/// Rust hashes strings.
#[derive(Clone, PartialEq, Eq)]
struct RingNode {
    token: u64,
    index: usize,
}

impl Hash for RingNode {
    fn hash<H: Hasher>(&self, state: &mut H) {
        state.write_u64(self.token);
    }
}

/// Part of the placement's definition: with another seed shards go elsewhere.
pub(super) const RING_SEED: u64 = 0x5361_7475_726e_2052; // "Saturn R"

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
