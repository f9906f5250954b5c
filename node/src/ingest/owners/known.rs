//! The delta totals and HA elections that this node holds in memory. All of them can be loaded again.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use saturn_cluster::Lead;
use saturn_model::{Fingerprint, Labels, TenantId};
use saturn_proto::senders::Points;

use super::election::Election;
use super::inventory::Inventory;
use super::total::Total;

/// Entries that are unused for this long are evicted.
const UNUSED_FOR: Duration = Duration::from_secs(600);

/// The state that this node holds as a leader, and the elections that other leaders have reported.
#[derive(Default)]
pub(crate) struct Owners {
    pub(super) totals: Totals,
    pub(super) elections: Elections,
    pub(super) fleets: Mutex<HashMap<TenantId, Arc<tokio::sync::Mutex<Option<Fleet>>>>>,
}

/// The loaded inventory of a tenant.
pub(super) struct Fleet {
    pub(super) lead: Lead,
    pub(super) inventory: Inventory,
    /// When the agents' series were last written.
    pub(super) written_at: Option<Instant>,
}

impl Owners {
    /// Evicts idle entries. Never returns.
    pub(crate) async fn forget_unused(&self) {
        loop {
            tokio::time::sleep(UNUSED_FOR).await;
            self.totals.forget_unused();
            self.elections.forget_unused();
        }
    }
}

/// The totals of the targets that this node leads.
#[derive(Default)]
pub(super) struct Totals(pub(super) Mutex<HashMap<Fingerprint, Arc<tokio::sync::Mutex<Target>>>>);

/// The totals of one target.
#[derive(Default)]
pub(super) struct Target {
    /// The leadership term in which the totals were read. Other leaders may add to them between terms.
    pub(super) lead: Option<Lead>,
    /// The totals, each with the time of its last use.
    pub(super) totals: HashMap<Labels, (Total, Instant)>,
    /// Totals whose write failed. Some replicas may have them, so they are written before anything else is added.
    pub(super) unwritten: Option<Arc<Points>>,
}

impl Totals {
    fn forget_unused(&self) {
        self.0.lock().retain(|_, target| {
            Arc::get_mut(target).map(tokio::sync::Mutex::get_mut).is_none_or(|target| {
                target.totals.retain(|_, (_, used)| used.elapsed() < UNUSED_FOR);
                !target.totals.is_empty()
            })
        });
    }
}

/// An election that this node decides, with its leadership term and the time of the last report.
type Owned = Arc<tokio::sync::Mutex<Option<(Election, Lead, Instant)>>>;

/// The elections, by tenant and cluster label.
#[derive(Default)]
pub(super) struct Elections {
    /// The latest responses of their leaders.
    pub(super) heard: Mutex<HashMap<Fingerprint, Election>>,
    pub(super) owned: Mutex<HashMap<Fingerprint, Owned>>,
}

impl Elections {
    fn forget_unused(&self) {
        self.heard.lock().clear();
        self.owned.lock().retain(|_, owned| {
            Arc::get_mut(owned).is_none_or(|owned| {
                owned.get_mut().as_ref().is_some_and(|(.., used)| used.elapsed() < UNUSED_FOR)
            })
        });
    }
}
