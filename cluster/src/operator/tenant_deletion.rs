//! The steps of a tenant's deletion that change the cluster's metadata and shard stores. Each can be
//! repeated.

use saturn_model::TenantId;
use saturn_ring::{TenantConfigs, TenantControl};

use crate::handle::{Cluster, ClusterError};
use crate::metadata::raft::{GroupId, Leadership};
use crate::services::store::{ShardStore, StoreError, remove};

impl Cluster {
    /// Checks that a deletion can complete now.
    ///
    /// # Errors
    ///
    /// If a shard has no quorum, or a restore is in progress.
    pub fn check_tenant_deletion(&self) -> Result<(), ClusterError> {
        let obstacle = match self.report().shards_without_quorum {
            0 if self.restoring_ranges() == 0 => return Ok(()),
            0 => "a restore from the archive is in progress".to_owned(),
            count => format!("{count} shards have no quorum"),
        };
        Err(ClusterError::Unavailable(format!(
            "nothing was deleted, because {obstacle}: see `saturnctl doctor`"
        )))
    }

    /// Suspends a tenant, resets its settings, removes it from all API keys, and marks it as being deleted.
    ///
    /// # Errors
    ///
    /// If the change is not in force yet.
    pub async fn begin_tenant_deletion(&self, tenant: &TenantId) -> Result<(), ClusterError> {
        let before = self.leader_client()?.placement.load().tenants.deleted_at_ms(tenant);
        // A small tenant may be gone before this node has seen the mark.
        let has_begun =
            |tenants: &TenantConfigs| tenants.is_deleting(tenant) || tenants.deleted_at_ms(tenant) != before;
        self.control_tenant(TenantControl::BeginDeletion(tenant.clone()), has_begun).await
    }

    /// Records that all data of a tenant is gone.
    ///
    /// # Errors
    ///
    /// If the change is not in force yet.
    pub async fn finish_tenant_deletion(&self, tenant: &TenantId) -> Result<(), ClusterError> {
        self.control_tenant(TenantControl::FinishDeletion(tenant.clone()), |tenants| {
            !tenants.is_deleting(tenant)
        })
        .await
    }

    /// Whether a tenant's deletion has begun and is not finished.
    pub fn is_deleting(&self, tenant: &TenantId) -> bool {
        self.leader_client().is_ok_and(|client| client.placement.load().tenants.is_deleting(tenant))
    }

    /// The tenants whose deletion has begun and is not finished.
    pub fn deleting_tenants(&self) -> Vec<TenantId> {
        let Ok(leader_client) = self.leader_client() else { return Vec::new() };
        let tenants = &leader_client.placement.load().tenants;
        tenants.records.keys().filter(|tenant| tenants.is_deleting(tenant)).cloned().collect()
    }

    /// Whether this node leads the Raft group of the member list.
    pub fn leads_metadata(&self) -> bool {
        let status = self.leader_client().ok().and_then(|client| client.groups.status(GroupId::CLUSTER));
        status.is_some_and(|status| status.is_leader)
    }

    /// Deletes all entries of a tenant from a shard that this node leads, and stops its work on this node.
    ///
    /// # Errors
    ///
    /// If this node does not know of the deletion yet, or the write fails.
    pub async fn purge_tenant(&self, leadership: Leadership, tenant: &TenantId) -> Result<(), StoreError> {
        // Only a node that knows of the deletion drops new entries of the tenant.
        if !self.is_deleting(tenant) {
            let text = format!("{} has no deletion of tenant {tenant} in progress", self.id());
            return Err(ClusterError::Unavailable(text).into());
        }
        loop {
            let store = ShardStore::open(self.clone(), leadership).await?;
            self.0.node.services.tenant_deleted(tenant);
            let entries = self.tenant_entries(leadership.shard, tenant)?;
            if entries.is_empty() {
                return Ok(());
            }
            store.commit(entries.into_iter().map(|(key, _)| remove(key)).collect()).await?;
        }
    }
}
