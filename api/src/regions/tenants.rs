//! The replicated tenants of one region.

use std::collections::HashMap;

use saturn_model::TenantId;
use saturn_proto::region::ReplicatedTenant;
use saturn_ring::Replication;

/// Indexed by their names in their home regions, which queries across regions use.
#[derive(Default)]
pub(super) struct ReplicatedTenants(HashMap<String, Vec<ReplicatedTenant>>);

impl ReplicatedTenants {
    pub(super) fn new(region: &str, all: impl Iterator<Item = ReplicatedTenant>) -> Self {
        let mut by_name: HashMap<String, Vec<ReplicatedTenant>> = HashMap::new();
        for state in all {
            let name = if state.home == region { &state.tenant } else { name_in_peer(&state) };
            by_name.entry(name.to_owned()).or_default().push(state);
        }
        Self(by_name)
    }

    pub(super) fn of(&self, tenant: &TenantId) -> Vec<ReplicatedTenant> {
        self.0.get(tenant.as_str()).cloned().unwrap_or_default()
    }
}

pub(super) fn name_in_peer(state: &ReplicatedTenant) -> &str {
    if state.peer_tenant.is_empty() { &state.tenant } else { &state.peer_tenant }
}

/// The entry of a replicated tenant in a region's status.
pub fn describe_replication(tenant: &TenantId, state: &Replication) -> ReplicatedTenant {
    ReplicatedTenant {
        tenant: tenant.to_string(),
        home: state.home.clone(),
        peer: state.peer.clone(),
        is_primary: state.is_primary(),
        term: state.term,
        peer_cluster: state.peer_cluster,
        peer_tenant: state.copy.peer_tenant.as_ref().map(ToString::to_string).unwrap_or_default(),
    }
}
