//! A node's copy of the tenant directory.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use saturn_model::TenantId;

pub(super) type Tenants = Arc<BTreeSet<TenantId>>;

#[derive(Default)]
pub(crate) struct TenantCache {
    /// The last response, and when the leader was last asked.
    copy: Mutex<Option<(Tenants, Instant)>>,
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

    pub(super) fn keep(&self, tenants: Tenants) -> Tenants {
        *self.copy.lock() = Some((Arc::clone(&tenants), Instant::now()));
        tenants
    }
}
