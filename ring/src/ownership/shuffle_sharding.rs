//! Shuffle sharding: each tenant uses its own few shards, so that its load affects only few other tenants.
//!
//! Every tenant has its own order of all shards (rendezvous hashing of its name and the shard's number), and its
//! series go to the first N of them. So the set for a number contains the sets for all smaller numbers, the sets
//! of two tenants have little in common, and nothing needs to be stored. The placement already spreads shards
//! over nodes and zones.
//!
//! Pure, and all nodes must agree on it: the same tenant, number and fingerprint give the same shard in every
//! version of Saturn. For tenants that use all shards, this changes nothing.

use std::ops::RangeInclusive;

use saturn_model::{Fingerprint, ShardId, TenantId};
use serde::{Deserialize, Serialize};
use xxhash_rust::xxh3::xxh3_64_with_seed;

/// Hash seed for the per-tenant order of shards.
const ORDER_SEED: u64 = 0x5361_7475_726e_2053; // "Saturn S"

/// A tenant's shuffle shard size: the number of shards that it uses. 0 means all shards, which is the
/// default.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ShuffleShardSize {
    /// The number of shards that receive writes.
    pub written: u16,
    /// The number of shards that queries read: at least as many as were ever written to, until those samples have
    /// expired.
    pub read: u16,
}

/// The set of shards that a tenant uses.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ShuffleShard {
    /// Number of shards in the cluster.
    shards: u16,
    /// The selected shards in the tenant's order, or `None` for all shards.
    selected: Option<Vec<ShardId>>,
}

/// The series that go to one shard, in terms that do not depend on the cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SeriesClass {
    /// The number of shards over which the series are spread. At least 1.
    pub shards: u16,
    /// The position of the shard among them.
    pub position: u16,
    /// Whether these are only some of the cluster's shards.
    pub is_subset: bool,
}

impl SeriesClass {
    /// The class of all series.
    pub const ALL: Self = Self { shards: 1, position: 0, is_subset: false };

    /// Whether a series belongs to the class.
    pub fn contains(self, fingerprint: Fingerprint) -> bool {
        if self.is_subset {
            jump_hash(low_half(fingerprint), self.shards.into()) == usize::from(self.position)
        } else {
            fingerprint.shard(self.shards).0 == self.position
        }
    }
}

/// The shards to which a tenant's samples go, by sample time.
#[derive(Clone, Debug)]
pub struct WriteShards(Vec<(RangeInclusive<i64>, ShuffleShard)>);

impl From<ShuffleShard> for WriteShards {
    fn from(shards: ShuffleShard) -> Self {
        Self(vec![(i64::MIN..=i64::MAX, shards)])
    }
}

impl WriteShards {
    /// Adds a generation that starts at `from_ms`, which is not before the last one.
    pub fn push(&mut self, from_ms: i64, shards: ShuffleShard) {
        if let Some((times, _)) = self.0.last_mut() {
            *times = *times.start()..=from_ms.saturating_sub(1);
        }
        self.0.push((from_ms..=i64::MAX, shards));
    }

    /// The generation of a sample time: its time range and its shards.
    #[inline]
    pub fn generation_at(&self, time_ms: i64) -> &(RangeInclusive<i64>, ShuffleShard) {
        self.0.iter().rfind(|(times, _)| *times.start() <= time_ms).unwrap_or(&self.0[0])
    }

    /// The shards for samples with this timestamp.
    pub fn at(&self, time_ms: i64) -> &ShuffleShard {
        &self.generation_at(time_ms).1
    }

    /// The number of shards with which the cluster was formed.
    pub fn initial_cluster_shards(&self) -> u16 {
        self.0[0].1.shards
    }

    /// Whether any generation writes to `shard`.
    pub fn contains(&self, shard: ShardId) -> bool {
        self.0.iter().any(|(_, shards)| shards.contains(shard))
    }
}

impl ShuffleShardSize {
    /// Whether queries read at least the shards that writes use.
    pub fn is_valid(self) -> bool {
        self.read == 0 || (self.written != 0 && self.written <= self.read)
    }
}

impl ShuffleShard {
    /// Selects the tenant's first `size` shards in a cluster of `shards`. Selects all shards if `size` is 0
    /// or at least `shards`.
    pub fn for_tenant(tenant: &TenantId, size: u16, shards: u16) -> Self {
        if size == 0 || size >= shards {
            return Self { shards, selected: None };
        }
        let mut order: Vec<(u64, ShardId)> =
            (0..shards).map(ShardId).map(|shard| (score(tenant, shard), shard)).collect();
        order.sort_unstable();
        Self {
            shards,
            selected: Some(order.into_iter().take(usize::from(size)).map(|(_, shard)| shard).collect()),
        }
    }

    /// Adds the shards of an earlier generation.
    #[must_use]
    pub fn with_earlier(mut self, earlier: &Self) -> Self {
        if let Some(selected) = &mut self.selected {
            selected.extend(earlier.ids());
            selected.sort_unstable();
            selected.dedup();
        }
        self
    }

    /// The shard of a series. If a subset grows by one shard, a fair share of the series moves to it, and the
    /// others stay. All series may move if the subset becomes, or was, all shards.
    #[inline]
    pub fn shard_of(&self, fingerprint: Fingerprint) -> ShardId {
        match &self.selected {
            None => fingerprint.shard(self.shards),
            Some(selected) => selected[jump_hash(low_half(fingerprint), selected.len())],
        }
    }

    /// The series that go to a shard. `None` if it is not in the set.
    pub fn class_of(&self, shard: ShardId) -> Option<SeriesClass> {
        let Some(selected) = &self.selected else {
            let class = SeriesClass { shards: self.shards, position: shard.0, is_subset: false };
            return self.contains(shard).then_some(class);
        };

        let position = selected.iter().position(|own| *own == shard)?;
        let shards = u16::try_from(selected.len()).ok()?;
        Some(SeriesClass { shards, position: u16::try_from(position).ok()?, is_subset: true })
    }

    /// The shards that may get series of a class.
    pub fn shards_with(&self, class: SeriesClass) -> Vec<ShardId> {
        let overlaps = |own: SeriesClass| match (own.is_subset, class.is_subset) {
            (false, false) => {
                own.position.abs_diff(class.position).is_multiple_of(gcd(own.shards, class.shards))
            }
            (true, true) if own.shards == class.shards => own.position == class.position,
            _ => true,
        };
        self.ids().into_iter().filter(|shard| self.class_of(*shard).is_some_and(overlaps)).collect()
    }

    /// Returns the number of shards in the cluster.
    pub fn cluster_shards(&self) -> u16 {
        self.shards
    }

    /// Returns the number of shards in the set.
    pub fn len(&self) -> usize {
        self.selected.as_ref().map_or(usize::from(self.shards), Vec::len)
    }

    /// Returns whether the set is empty, which happens only in a cluster without shards.
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Returns whether the set contains `shard`.
    pub fn contains(&self, shard: ShardId) -> bool {
        self.selected.as_ref().map_or(shard.0 < self.shards, |selected| selected.contains(&shard))
    }

    /// Returns the shard ids in ascending order.
    pub fn ids(&self) -> Vec<ShardId> {
        let mut ids = self.selected.clone().unwrap_or_else(|| (0..self.shards).map(ShardId).collect());
        ids.sort_unstable();
        ids
    }
}

/// Returns the shard's rendezvous score for the tenant. Lower scores come first.
fn score(tenant: &TenantId, shard: ShardId) -> u64 {
    let mut key = tenant.as_str().as_bytes().to_vec();
    // A separator that no tenant name contains.
    key.push(0);
    key.extend_from_slice(&shard.0.to_be_bytes());
    xxh3_64_with_seed(&key, ORDER_SEED)
}

fn low_half(fingerprint: Fingerprint) -> u64 {
    let bytes = fingerprint.to_bytes();
    u64::from_le_bytes(*bytes.first_chunk().expect("a fingerprint has 16 bytes"))
}

/// Jump consistent hash (Lamping and Veach, 2014): a bucket below `buckets`, which is not 0.
fn jump_hash(mut key: u64, buckets: usize) -> usize {
    let (mut bucket, mut next) = (0_u64, 0_u64);
    while next < buckets as u64 {
        bucket = next;
        key = key.wrapping_mul(2_862_933_555_777_941_757).wrapping_add(1);
        next = ((bucket + 1) as f64 * ((1_u64 << 31) as f64 / ((key >> 33) + 1) as f64)) as u64;
    }
    usize::try_from(bucket).expect("it is below a usize")
}

fn gcd(one: u16, other: u16) -> u16 {
    if other == 0 { one } else { gcd(other, one % other) }
}

#[cfg(test)]
mod tests {
    use std::collections::{BTreeMap, BTreeSet};

    use proptest::prelude::*;

    use super::*;

    fn tenant(name: &str) -> TenantId {
        TenantId::new(name).expect("valid")
    }

    proptest! {
        #[test]
        fn a_series_is_found_in_any_other_cluster(sizes in [0_u16..6, 0..6], shards in [1_u16..70, 1..70], series: u128) {
            let series = Fingerprint(series);
            let [own, other] = [0, 1].map(|at| ShuffleShard::for_tenant(&tenant("a"), sizes[at], shards[at]));
            for shard in own.ids() {
                let class = own.class_of(shard).expect("it is in the set");
                prop_assert_eq!(class.contains(series), own.shard_of(series) == shard);
                prop_assert!(!class.contains(series) || other.shards_with(class).contains(&other.shard_of(series)));
            }
        }
    }

    fn ids(subset: &ShuffleShard) -> BTreeSet<u16> {
        subset.ids().into_iter().map(|shard| shard.0).collect()
    }

    proptest! {
        #[test]
        fn a_larger_subset_contains_a_smaller_one(name in "[a-z0-9]{1,9}", shards in 1_u16..300, size in 1_u16..310) {
            let of = |size| ShuffleShard::for_tenant(&tenant(&name), size, shards);
            let (small, large) = (of(size), of(size + 1));
            prop_assert!(ids(&small).is_subset(&ids(&large)));
            prop_assert_eq!(small.len(), usize::from(size.min(shards)));
            prop_assert_eq!(ids(&small).len(), small.len());
            prop_assert!(ids(&small).iter().all(|shard| *shard < shards && small.contains(ShardId(*shard))));
            prop_assert_eq!((0..shards).filter(|s| small.contains(ShardId(*s))).count(), small.len());
            prop_assert_eq!(of(0), of(shards));
        }

        #[test]
        fn series_go_to_shards_of_the_subset(name in "[a-z0-9]{1,9}", fingerprint in any::<u128>(), size in 0_u16..20) {
            let subset = ShuffleShard::for_tenant(&tenant(&name), size, 16);
            let fingerprint = Fingerprint(fingerprint);
            prop_assert!(subset.contains(subset.shard_of(fingerprint)));
            // A subset that grows moves series to its new shard only.
            let grown = ShuffleShard::for_tenant(&tenant(&name), size + 1, 16);
            if (1..15).contains(&size) && subset.shard_of(fingerprint) != grown.shard_of(fingerprint) {
                prop_assert!(!subset.contains(grown.shard_of(fingerprint)));
            }
            if size == 0 {
                prop_assert_eq!(subset.shard_of(fingerprint), fingerprint.shard(16));
            }
        }
    }

    #[test]
    fn tenants_are_balanced_over_shards_and_series_over_a_subset() {
        let (shards, size, tenants) = (64, 8, 4000);
        let mut load = vec![0_usize; usize::from(shards)];
        for number in 0..tenants {
            for shard in ShuffleShard::for_tenant(&tenant(&format!("tenant-{number}")), size, shards).ids() {
                load[usize::from(shard.0)] += 1;
            }
        }
        // 500 each; the standard deviation is 21.
        assert!(load.iter().all(|count| (400..=600).contains(count)), "{load:?}");

        let subset = ShuffleShard::for_tenant(&tenant("demo"), size, shards);
        let mut series = BTreeMap::<ShardId, usize>::new();
        for number in 0..8000 {
            let fingerprint = Fingerprint::of(&tenant("demo"), &number.to_string());
            *series.entry(subset.shard_of(fingerprint)).or_default() += 1;
        }
        // 1,000 each; the standard deviation is 30.
        assert_eq!(series.len(), 8);
        assert!(series.values().all(|count| (850..=1150).contains(count)), "{series:?}");
    }

    #[test]
    fn two_tenants_seldom_share_most_of_their_shards() {
        let subsets: Vec<BTreeSet<u16>> =
            (0..100).map(|n| ids(&ShuffleShard::for_tenant(&tenant(&format!("t{n}")), 4, 64))).collect();
        let shared = |a: &BTreeSet<u16>, b: &BTreeSet<u16>| a.intersection(b).count();
        let pairs = (0..100).flat_map(|a| (0..a).map(move |b| (a, b)));
        let much = pairs.filter(|(a, b)| shared(&subsets[*a], &subsets[*b]) >= 3).count();
        // One pair in 2,600 shares three of four shards, and there are 4,950 pairs.
        assert!(much <= 10, "{much} pairs");
    }

    #[test]
    fn shard_order_and_series_assignment_are_pinned() {
        // Series that were written must be found by every later version.
        let of = |size| ShuffleShard::for_tenant(&tenant("demo"), size, 64);
        let order: Vec<u16> = of(6).selected.expect("not all").iter().map(|shard| shard.0).collect();
        assert_eq!(order, PINNED_ORDER);
        let fingerprints = [0, 1, u128::MAX, 0x0123_4567_89ab_cdef << 3].map(Fingerprint);
        assert_eq!(fingerprints.map(|fingerprint| of(6).shard_of(fingerprint).0), PINNED_SHARDS);
    }

    const PINNED_ORDER: [u16; 6] = [52, 25, 40, 23, 20, 60];
    const PINNED_SHARDS: [u16; 4] = [52, 52, 40, 40];

    #[test]
    fn reads_cover_writes() {
        let spread = |written, read| ShuffleShardSize { written, read };
        for valid in [(0, 0), (5, 0), (5, 5), (5, 9)] {
            assert!(spread(valid.0, valid.1).is_valid(), "{valid:?}");
        }
        for wrong in [(0, 5), (6, 5)] {
            assert!(!spread(wrong.0, wrong.1).is_valid(), "{wrong:?}");
        }
    }
}
