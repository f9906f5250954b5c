//! Decides whose appends are rejected while samples arrive faster than flushes write them.

use std::collections::HashMap;
use std::sync::atomic::{AtomicBool, Ordering};

use parking_lot::Mutex;
use saturn_model::TenantId;

use crate::engine::fair_limit;

/// The size of the head, and its limits.
#[derive(Clone, Copy, Debug)]
pub(crate) struct HeadLoad {
    pub(crate) bytes: u64,
    /// A flush starts at this size.
    pub(crate) full: u64,
    /// The tenants that have filled the head are rejected at this size.
    pub(crate) max: u64,
}

/// The bytes that each tenant has added since the head became full.
#[derive(Debug, Default)]
pub(crate) struct HeadPressure {
    added: Mutex<HashMap<TenantId, u64>>,
    /// Spares the usual append the lock.
    is_used: AtomicBool,
}

impl HeadPressure {
    /// Records an append. `load` includes it.
    pub(crate) fn add(&self, tenant: &TenantId, bytes: i64, load: HeadLoad) {
        if load.bytes >= load.full {
            *self.added.lock().entry(tenant.clone()).or_default() += u64::try_from(bytes).unwrap_or(0);
            self.is_used.store(true, Ordering::Relaxed);
        } else if self.is_used.load(Ordering::Relaxed) {
            self.is_used.store(false, Ordering::Relaxed);
            self.added.lock().clear();
        }
    }

    pub(crate) fn rejects(&self, tenant: &TenantId, HeadLoad { bytes, full, max }: HeadLoad) -> bool {
        let own = || self.added.lock().get(tenant).copied().unwrap_or(0);
        bytes >= max && fair_limit::is_reached(own(), bytes - full, max - full)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_tenant_that_has_filled_the_head_is_rejected() {
        let [large, small] = ["large", "small"].map(|name| TenantId::new(name).expect("valid"));
        let load = |bytes| HeadLoad { bytes, full: 800, max: 1600 };
        let pressure = HeadPressure::default();
        pressure.add(&large, 800, load(1600));

        let rejected = |bytes| [&large, &small].map(|tenant| pressure.rejects(tenant, load(bytes)));
        assert_eq!(
            [1599, 1600, 1999, 2000].map(rejected),
            [[false; 2], [true, false], [true, false], [true; 2]]
        );
        pressure.add(&small, 1, load(799));
        assert_eq!(rejected(1600), [false; 2]);
    }
}
