//! The delta totals, HA pairs, Pushgateway groups and import leases that this node holds in memory as a shard leader. A new
//! leader loads them again, or waits for the leases to be renewed.

pub(crate) mod coverage;
pub(crate) mod day_leases;
pub(crate) mod election;
pub(crate) mod groups;
pub(crate) mod pair;
pub(crate) mod total;

use std::sync::Arc;
use std::time::{Duration, Instant};

use foldhash::HashMap;
use saturn_cluster::{LeaderMap, Services};
use saturn_formats::decoders::Points;
use saturn_model::{Fingerprint, MemoryPool, TenantId};

use crate::leader_state::day_leases::DayLeases;
use crate::leader_state::groups::ShardGroups;
use crate::leader_state::pair::Pair;
use crate::leader_state::total::Total;

/// Entries that are unused for this long are evicted.
const IDLE_TIMEOUT: Duration = Duration::from_secs(600);

/// The state that this node holds as a leader.
pub(crate) struct LeaderCache {
    /// By the fingerprint of the target.
    pub(crate) totals: LeaderMap<(TenantId, Fingerprint), TargetTotals>,
    /// By the fingerprint of the cluster label.
    pub(crate) pairs: LeaderMap<(TenantId, Fingerprint), LedPair>,
    /// Limits the series of all pairs together. Each counts as one byte.
    pub(crate) pair_series: MemoryPool,
    pub(crate) groups: LeaderMap<(), ShardGroups>,
    pub(crate) day_leases: LeaderMap<TenantId, DayLeases>,
}

impl LeaderCache {
    /// Creates a cache that tracks at most `ha_series_max` series of HA pairs.
    pub(crate) fn new(services: &Services, ha_series_max: usize) -> Self {
        Self {
            totals: services.leader_map(),
            pairs: services.leader_map(),
            pair_series: MemoryPool::new(ha_series_max),
            groups: services.leader_map(),
            day_leases: services.leader_map(),
        }
    }

    /// Evicts idle entries. Never returns.
    pub(crate) async fn evict_idle(&self) {
        loop {
            tokio::time::sleep(IDLE_TIMEOUT).await;
            let has_totals = |target: &mut TargetTotals| {
                target.totals.retain(|_, (_, used)| used.elapsed() < IDLE_TIMEOUT);
                !target.totals.is_empty()
            };
            let is_used = |led: &mut LedPair| {
                led.pair.evict_idle();
                led.confirmed.elapsed() < IDLE_TIMEOUT
            };
            self.totals.retain(has_totals).await;
            self.pairs.retain(is_used).await;
        }
    }
}

/// The conditions under which totals were read. If one of them changes, the stored totals may differ.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) struct TotalsVersion {
    /// See `Cluster::deletion_stamp`.
    pub(crate) deletions: u64,
    /// The term of the tenant's replication. In other terms, another region may have continued the totals.
    pub(crate) term: u64,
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

/// An HA pair in one leadership term.
pub(crate) struct LedPair {
    pub(crate) pair: Pair,
    /// When a majority last confirmed the leadership.
    pub(crate) confirmed: Instant,
    /// The term of the tenant's replication. In other terms, another region may have stored samples of the pair.
    pub(crate) replication_term: u64,
}
