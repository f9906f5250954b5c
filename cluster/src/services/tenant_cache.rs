//! A node's copy of the tenant directory.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use saturn_model::TenantId;

pub(crate) type Tenants = Arc<BTreeSet<TenantId>>;

#[derive(Default)]
pub(crate) struct TenantCache {
    /// The last response, and when the leader was last asked.
    copy: Mutex<Option<(Tenants, Instant)>>,
    /// The tenants that this node has admitted since the leader last responded.
    pub(super) unconfirmed: Mutex<BTreeSet<TenantId>>,
    /// When the leader last failed to admit tenants in time.
    failed: Mutex<Option<Instant>>,
    /// Held while this node asks the leader.
    pub(super) asking: tokio::sync::Mutex<()>,
    /// Held while this node adds tenants as the leader.
    pub(super) adding: tokio::sync::Mutex<()>,
}

impl TenantCache {
    pub(super) fn copy(&self, age_max: Duration) -> Option<Tenants> {
        let copy = self.copy.lock();
        copy.as_ref().filter(|(_, asked)| asked.elapsed() < age_max).map(|(tenants, _)| Arc::clone(tenants))
    }

    /// The tenants that are neither listed nor admitted.
    pub(super) fn unknown(&self, tenants: &[&TenantId]) -> BTreeSet<TenantId> {
        let listed = self.copy(Duration::MAX).unwrap_or_default();
        let is_unknown =
            |tenant: &&TenantId| !listed.contains(tenant) && !self.unconfirmed.lock().contains(tenant);
        tenants.iter().copied().filter(is_unknown).cloned().collect()
    }

    pub(super) fn record_failure(&self) {
        *self.failed.lock() = Some(Instant::now());
    }

    pub(super) fn has_failed_within(&self, period: Duration) -> bool {
        self.failed.lock().is_some_and(|failed| failed.elapsed() < period)
    }

    pub(super) fn keep(&self, tenants: Tenants) -> Tenants {
        *self.copy.lock() = Some((Arc::clone(&tenants), Instant::now()));
        tenants
    }
}
