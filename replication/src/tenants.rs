//! Cache of tenant handles. A handle carries the tenant's resolved settings, so its holder need not look them
//! up again.

use std::collections::HashMap;
use std::sync::Arc;

use parking_lot::Mutex;
use saturn_model::{Limits, TenantId};
use saturn_ring::{DELAY_WRITES, Placement, SUSPENDED, Subset, Tenants};

/// Maximum number of cached handles.
const KEPT_MAX: usize = 10_000;

/// A tenant, and its settings when the handle was created.
#[derive(Debug)]
pub struct Tenant {
    /// The tenant's id.
    pub id: TenantId,
    /// The tenant's write and query limits.
    pub limits: Limits,
    /// Whether its requests are rejected.
    pub is_suspended: bool,
    /// Whether clients over their rate limit are told to retry, instead of being rejected.
    pub delays_writes: bool,
    /// The shards that its series go to.
    pub written: Subset,
    /// The shards that may have series of the tenant. Reads cover all of them.
    pub read: Subset,
}

/// Creates and caches [`Tenant`] handles.
#[derive(Debug)]
pub(crate) struct Handles {
    /// The settings to use until the cluster has initialised its own.
    own: Arc<Tenants>,
    kept: Mutex<Kept>,
}

/// Cached handles, and the settings from which they were built.
#[derive(Debug, Default)]
struct Kept {
    of: Arc<Tenants>,
    handles: HashMap<TenantId, Arc<Tenant>>,
}

impl Handles {
    pub(crate) fn new(own: Arc<Tenants>) -> Self {
        Self { own, kept: Mutex::default() }
    }

    /// Returns the tenant settings that are in effect.
    pub(crate) fn now<'a>(&'a self, placement: &'a Placement) -> &'a Arc<Tenants> {
        if placement.tenants.is_decided() { &placement.tenants } else { &self.own }
    }

    pub(crate) fn of(&self, placement: &Placement, id: &TenantId) -> Arc<Tenant> {
        let now = self.now(placement);
        let mut kept = self.kept.lock();
        if !Arc::ptr_eq(&kept.of, now) || kept.handles.len() >= KEPT_MAX {
            *kept = Kept { of: Arc::clone(now), handles: HashMap::new() };
        }
        if let Some(tenant) = kept.handles.get(id) {
            return Arc::clone(tenant);
        }
        let (spread, shards) = (now.spread(id), placement.shard_count());
        let tenant = Arc::new(Tenant {
            id: id.clone(),
            limits: now.limits(id),
            is_suspended: now.is_on(id, SUSPENDED),
            delays_writes: now.is_on(id, DELAY_WRITES),
            written: Subset::of(id, spread.written, shards),
            read: Subset::of(id, spread.read, shards),
        });
        kept.handles.insert(id.clone(), Arc::clone(&tenant));
        tenant
    }
}

#[cfg(test)]
mod tests {
    use saturn_ring::{
        ClusterCommand, ClusterId, ClusterMeta, Generation, MemberChange, NodeId, PlacementMember, SHARDS,
        Zone,
    };
    use uuid::Uuid;

    use super::*;

    #[test]
    fn a_handle_is_given_again_until_something_changes() {
        let (node, zone) = (NodeId::new("a").expect("valid"), Zone::new("a").expect("valid"));
        let members = [PlacementMember::new(node, Generation(Uuid::nil()), zone)];
        let mut placement = Placement::form(ClusterId(Uuid::nil()), &members, 16, 1).expect("formed");
        let tenant = TenantId::new("demo").expect("valid");
        let own = Tenants { unnamed: Some(tenant.clone()), ..Tenants::default() };
        let handles = Handles::new(Arc::new(own.clone()));
        let first = handles.of(&placement, &tenant);
        assert!(Arc::ptr_eq(&first, &handles.of(&placement.clone(), &tenant)));
        assert_eq!((first.written.len(), first.read.len()), (16, 16));

        let mut meta = ClusterMeta::default();
        let changes = [(SHARDS.to_owned(), Some(4))].into();
        let change = MemberChange::SetTenant { tenant: Some(tenant.clone()), changes };
        for change in [MemberChange::DecideTenants(own), change, MemberChange::UseSpreads(0)] {
            meta.apply(ClusterCommand { at_ms: 0, change }).expect("applied");
        }
        placement.tenants = meta.tenants;
        let second = handles.of(&placement, &tenant);
        assert_eq!((second.written.len(), second.read.len()), (4, 16));
    }
}
