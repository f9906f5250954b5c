//! Changes of the registered regions, of replicated tenants, and of the source tenants of rules.

use std::collections::BTreeSet;

use saturn_model::{TenantId, TenantSelector};
use saturn_ring::{ClusterId, MemberChange, Region, RegionChange, Replication, TenantConfigs};
use uuid::Uuid;

use crate::handle::{Cluster, ClusterError};

/// Number of attempts to update a state that others change concurrently.
const ATTEMPTS: usize = 10;

impl Cluster {
    /// The id of the cluster.
    ///
    /// # Errors
    ///
    /// If this node has not joined a cluster yet.
    pub fn cluster_id(&self) -> Result<ClusterId, ClusterError> {
        Ok(self.leader_client()?.placement.load().cluster)
    }

    /// A short form of the cluster's id, by which other regions notice that it was rebuilt. It is 0 until this node
    /// has joined.
    pub fn region_mark(&self) -> u64 {
        self.cluster_id().map_or(0, |id| id.0.as_u64_pair().1 | 1)
    }

    /// Adds, replaces or removes a region. Returns when that is in force.
    ///
    /// # Errors
    ///
    /// If the change is not in force yet.
    pub async fn set_region(&self, name: &str, region: Option<Region>) -> Result<(), ClusterError> {
        let change = RegionChange::SetRegion(name.to_owned(), region.clone());
        self.change_regions(change, |tenants| tenants.regions.get(name) == region.as_ref()).await
    }

    /// Sets the other tenants that a tenant's rules may query. Returns when that is in force.
    ///
    /// # Errors
    ///
    /// If the change is not in force yet.
    pub async fn set_rule_sources(
        &self,
        tenant: &TenantId,
        sources: BTreeSet<TenantSelector>,
    ) -> Result<(), ClusterError> {
        self.ensure_not_deleting(Some(tenant))?;
        let change = RegionChange::SetRuleSources(tenant.clone(), sources.clone());
        self.change_regions(change, |tenants| tenants.rule_sources(tenant).eq(&sources)).await
    }

    /// Updates the state of a tenant's replication, and returns the new one when it is in force. `update` is
    /// called again if another change came first, and may then see its own result.
    ///
    /// # Errors
    ///
    /// If `update` fails, or the change is not in force yet.
    pub async fn update_replication(
        &self,
        tenant: &TenantId,
        update: impl Fn(Option<&Replication>) -> Result<Option<Replication>, ClusterError>,
    ) -> Result<Option<Replication>, ClusterError> {
        self.ensure_not_deleting(Some(tenant))?;
        let placement = self.leader_client()?.placement;
        let revision_in = |tenants: &TenantConfigs| tenants.replication(tenant).map(|state| state.revision);
        for _ in 0..ATTEMPTS {
            let before = placement.load();
            let next = update(before.tenants.replication(tenant))?;
            if next.as_ref() == before.tenants.replication(tenant) {
                return Ok(next);
            }
            let next = next.map(|next| Replication { revision: Uuid::new_v4().as_u64_pair().0, ..next });
            let expected = revision_in(&before.tenants);
            let change = RegionChange::SetReplication(tenant.clone(), expected, next.clone().map(Box::new));
            self.change_regions(change, |tenants| revision_in(tenants) != expected).await?;
            if placement.load().tenants.replication(tenant) == next.as_ref() {
                return Ok(next);
            }
        }
        Err(ClusterError::Unavailable(format!(
            "the replication of tenant {tenant} keeps changing: try again"
        )))
    }

    async fn change_regions(
        &self,
        change: RegionChange,
        is_done: impl Fn(&TenantConfigs) -> bool,
    ) -> Result<(), ClusterError> {
        self.commit_and_wait(MemberChange::ChangeRegions(change), is_done).await
    }
}
