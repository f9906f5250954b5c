//! The totals and elections that this node has in memory. All of them can be read again.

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

/// What is not used for so long leaves memory.
const UNUSED_FOR: Duration = Duration::from_secs(600);

/// What this node knows, as an owner and of other owners.
#[derive(Default)]
pub(crate) struct Owners {
    pub(super) totals: Totals,
    pub(super) elections: Elections,
    pub(super) fleets: Mutex<HashMap<TenantId, Arc<tokio::sync::Mutex<Option<Fleet>>>>>,
}

/// The agents of a tenant.
pub(super) struct Fleet {
    pub(super) lead: Lead,
    pub(super) inventory: Inventory,
    /// When their series were last written.
    pub(super) written_at: Option<Instant>,
}

impl Owners {
    /// Runs for ever.
    pub(crate) async fn forget_unused(&self) {
        loop {
            tokio::time::sleep(UNUSED_FOR).await;
            self.totals.forget_unused();
            self.elections.forget_unused();
        }
    }
}

/// The totals that this node owns, by target.
#[derive(Default)]
pub(super) struct Totals(pub(super) Mutex<HashMap<Fingerprint, Arc<tokio::sync::Mutex<Target>>>>);

#[derive(Default)]
pub(super) struct Target {
    /// In which term of office the totals were read. Others may have added to them before the next one.
    pub(super) lead: Option<Lead>,
    /// Each with its last use.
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

/// An election that this node decides: in which term of office, and when it heard of it last.
type Owned = Arc<tokio::sync::Mutex<Option<(Election, Lead, Instant)>>>;

/// By tenant and cluster.
#[derive(Default)]
pub(super) struct Elections {
    /// What owners have said last.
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
