//! The delta totals and HA elections that this node holds in memory. All of them can be loaded again.

pub(crate) mod election;
pub(crate) mod total;

use std::collections::HashMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use saturn_cluster::Leadership;
use saturn_formats::decoders::Points;
use saturn_model::{Fingerprint, Labels, TenantId};

use crate::leader_state::election::Election;
use crate::leader_state::total::Total;

/// Entries that are unused for this long are evicted.
const IDLE_TIMEOUT: Duration = Duration::from_secs(600);

/// A tenant, and the fingerprint of one of its targets or HA pairs.
type TenantKey = (TenantId, Fingerprint);

/// The state that this node holds as a leader, and the elections that other leaders have reported.
#[derive(Default)]
pub(crate) struct LeaderCache {
    pub(crate) totals: Totals,
    pub(crate) elections: Elections,
}

impl LeaderCache {
    /// Drops everything of a tenant.
    pub(crate) fn forget(&self, tenant: &TenantId) {
        self.totals.0.lock().retain(|(owner, _), _| owner != tenant);
        self.elections.cached.lock().retain(|(owner, _), _| owner != tenant);
        self.elections.led.lock().retain(|(owner, _), _| owner != tenant);
    }

    /// Evicts idle entries. Never returns.
    pub(crate) async fn evict_idle(&self) {
        loop {
            tokio::time::sleep(IDLE_TIMEOUT).await;
            self.totals.evict_idle();
            self.elections.evict_idle();
        }
    }
}

/// The totals of the targets that this node leads.
#[derive(Default)]
pub(crate) struct Totals(pub(super) Mutex<HashMap<TenantKey, Arc<tokio::sync::Mutex<TargetTotals>>>>);

/// The totals of one target.
#[derive(Default)]
pub(crate) struct TargetTotals {
    /// The leadership term in which the totals were read. Other leaders may add to them between terms.
    pub(crate) lead: Option<Leadership>,
    /// The totals, each with the time of its last use.
    pub(crate) totals: HashMap<Labels, (Total, Instant)>,
    /// Totals whose write failed. Some replicas may have them, so they are written before anything else is added.
    pub(crate) unwritten: Option<Arc<Points>>,
}

impl Totals {
    fn evict_idle(&self) {
        self.0.lock().retain(|_, target| {
            Arc::get_mut(target).map(tokio::sync::Mutex::get_mut).is_none_or(|target| {
                target.totals.retain(|_, (_, used)| used.elapsed() < IDLE_TIMEOUT);
                !target.totals.is_empty()
            })
        });
    }
}

/// An election that this node decides, with its leadership term and the time of the last report.
type LedElection = Arc<tokio::sync::Mutex<Option<(Election, Leadership, Instant)>>>;

/// The elections, by tenant and cluster label.
#[derive(Default)]
pub(crate) struct Elections {
    /// The latest responses of their leaders.
    pub(crate) cached: Mutex<HashMap<TenantKey, Election>>,
    pub(crate) led: Mutex<HashMap<TenantKey, LedElection>>,
}

impl Elections {
    fn evict_idle(&self) {
        self.cached.lock().clear();
        self.led.lock().retain(|_, led| {
            Arc::get_mut(led).is_none_or(|led| {
                led.get_mut().as_ref().is_some_and(|(.., used)| used.elapsed() < IDLE_TIMEOUT)
            })
        });
    }
}
