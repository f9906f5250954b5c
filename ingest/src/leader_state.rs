//! The delta totals, HA pairs and Pushgateway groups that this node holds in memory as a shard leader. All of
//! them can be loaded again.

pub(crate) mod coverage;
pub(crate) mod election;
pub(crate) mod groups;
pub(crate) mod pair;
pub(crate) mod total;

use std::sync::Arc;
use std::time::{Duration, Instant};

use foldhash::HashMap;
use parking_lot::Mutex;
use saturn_cluster::Leadership;
use saturn_formats::decoders::Points;
use saturn_model::{Fingerprint, MemoryPool, TenantId};

use crate::leader_state::groups::Groups;
use crate::leader_state::pair::Pair;
use crate::leader_state::total::Total;

/// Entries that are unused for this long are evicted.
const IDLE_TIMEOUT: Duration = Duration::from_secs(600);

/// Entries by tenant and by the fingerprint of a target or an HA pair. Each is locked during a request.
type ByKey<T> = Mutex<HashMap<(TenantId, Fingerprint), Arc<tokio::sync::Mutex<T>>>>;

/// The state that this node holds as a leader.
pub(crate) struct LeaderCache {
    pub(crate) totals: Totals,
    pub(crate) pairs: Pairs,
    pub(crate) groups: Groups,
}

impl LeaderCache {
    /// Creates a cache that tracks at most `ha_series_max` series of HA pairs.
    pub(crate) fn new(ha_series_max: usize) -> Self {
        let pairs = Pairs { led: ByKey::default(), series: MemoryPool::new(ha_series_max) };
        Self { totals: Totals::default(), pairs, groups: Groups::default() }
    }

    /// Drops everything of a tenant.
    pub(crate) fn forget(&self, tenant: &TenantId) {
        self.totals.0.lock().retain(|(owner, _), _| owner != tenant);
        self.pairs.led.lock().retain(|(owner, _), _| owner != tenant);
        self.groups.reload();
    }

    /// Evicts idle entries. Never returns.
    pub(crate) async fn evict_idle(&self) {
        loop {
            tokio::time::sleep(IDLE_TIMEOUT).await;
            evict(&self.totals.0, |target| {
                target.totals.retain(|_, (_, used)| used.elapsed() < IDLE_TIMEOUT);
                !target.totals.is_empty()
            })
            .await;
            evict(&self.pairs.led, |led| {
                led.take_if(|led| led.used.elapsed() >= IDLE_TIMEOUT);
                led.as_mut().map(|led| led.pair.evict_idle()).is_some()
            })
            .await;
        }
    }
}

/// Calls `evict_within` for each entry, and removes the entry if that returns `false` and no request uses it.
async fn evict<T>(entries: &ByKey<T>, evict_within: impl Fn(&mut T) -> bool) {
    let all: Vec<_> = entries.lock().iter().map(|(key, entry)| (key.clone(), Arc::clone(entry))).collect();
    for (key, entry) in all {
        let mut locked = entry.lock().await;
        if !evict_within(&mut locked) {
            let mut entries = entries.lock();
            if entries.get(&key).is_some_and(|known| Arc::ptr_eq(known, &entry))
                && Arc::strong_count(&entry) == 2
            {
                entries.remove(&key);
            }
        }
    }
}

/// The totals of the targets that this node leads.
#[derive(Default)]
pub(crate) struct Totals(pub(super) ByKey<TargetTotals>);

/// The conditions under which totals were read. If one of them changes, the stored totals may differ.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) struct TotalsVersion {
    pub(crate) lead: Leadership,
    /// See `Cluster::deletion_stamp`.
    pub(crate) deletions: u64,
    /// See [`total::DeltaContext::is_exact`].
    pub(crate) is_exact: bool,
}

/// The totals of one target.
#[derive(Default)]
pub(crate) struct TargetTotals {
    pub(crate) version: Option<TotalsVersion>,
    /// The totals by fingerprint, each with the time of its last use.
    pub(crate) totals: HashMap<u128, (Total, Instant)>,
    /// Totals whose write failed. Some replicas may have them, so they are written before anything else is added.
    pub(crate) unwritten: Option<Arc<Points>>,
    /// The totals that were written during a deletion, each with the timestamp of its previous sample.
    pub(crate) raced: HashMap<u128, i64>,
    /// The number of the next journal entry.
    pub(crate) next_entry: u64,
}

/// The HA pairs that this node leads, by tenant and cluster label.
pub(crate) struct Pairs {
    pub(crate) led: ByKey<Option<LedPair>>,
    /// Limits the series of all pairs together. Each counts as one byte.
    pub(crate) series: MemoryPool,
}

/// An HA pair in one leadership term.
pub(crate) struct LedPair {
    pub(crate) pair: Pair,
    pub(crate) lead: Leadership,
    /// When a majority last confirmed the leadership.
    pub(crate) confirmed: Instant,
    pub(crate) used: Instant,
}
