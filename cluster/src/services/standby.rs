//! Reads and stores the documents that follow a tenant to its standby region, as their families declare.

use std::collections::BTreeMap;

use saturn_model::{MemoryPool, SampleBudget, Selection, TenantId};
use saturn_replication::{Completeness, ListBounds};

use crate::metadata::raft::StoreEntry;
use crate::node_state::{NodeContext, Serving};
use crate::services::documents::key_prefix;
use crate::services::families::Standby;
use crate::services::registry::{DocumentChanges, StandbyService};
use crate::services::requests::ServiceResult;
use crate::services::store::ShardStore;

impl Serving {
    /// Whether a tenant has any series in this region. `None` while some shards have no quorum.
    pub async fn has_series(&self, tenant: &TenantId) -> Option<bool> {
        let budget = SampleBudget::new(usize::MAX, usize::MAX, &MemoryPool::unlimited()).into();
        let everything = Selection::whole_tenant(tenant.clone());
        let series =
            self.coordinator.series(&everything, ListBounds { limit: 1, budget: &budget }).await.ok()?;
        matches!(series.completeness, Completeness::Complete).then_some(!series.value.items.is_empty())
    }
}

impl NodeContext {
    /// Returns a tenant's replicated documents by their paths. `store` is that of the tenant's shard.
    ///
    /// # Errors
    ///
    /// If they cannot be read.
    pub async fn export_documents(
        &self,
        store: &ShardStore,
        tenant: &TenantId,
    ) -> ServiceResult<BTreeMap<String, String>> {
        let root = key_prefix(tenant);
        let mut documents = self.services.standby_documents(StandbyService::Alerting)?.export(tenant).await?;
        documents.retain(|path, _| self.standby_of(&root, path) == Some(Standby::Exported));

        for family in self.services.families().0.iter().filter(|family| family.standby == Standby::Copied) {
            for (key, value) in store.scan(&family.prefix(tenant))? {
                documents.insert(key[root.len()..].to_owned(), String::from_utf8_lossy(&value).into_owned());
            }
        }
        Ok(documents)
    }

    /// Stores what [`Self::export_documents`] has returned in the primary region.
    ///
    /// # Errors
    ///
    /// If this region is no longer the standby, or a document is rejected. The others are then stored anyway.
    pub async fn import_documents(
        &self,
        store: &ShardStore,
        tenant: &TenantId,
        changes: DocumentChanges,
    ) -> ServiceResult<()> {
        let root = key_prefix(tenant);
        let (copied, converted): (Vec<_>, Vec<_>) =
            changes.into_iter().partition(|(path, _)| self.standby_of(&root, path) == Some(Standby::Copied));

        // This comes first, because it fails if this region has been promoted meanwhile.
        let imported =
            self.services.standby_documents(StandbyService::Alerting)?.import(tenant, converted).await;
        if imported.is_ok() || self.state.serving()?.coordinator.tenant(tenant).standby_error().is_some() {
            let entries = copied.into_iter().map(|(path, content)| StoreEntry {
                key: format!("{root}{path}").into(),
                value: content.map(Into::into),
            });
            store.commit(entries.collect()).await?;
        }
        imported
    }

    fn standby_of(&self, root: &str, path: &str) -> Option<Standby> {
        self.services.families().of(format!("{root}{path}").as_bytes()).map(|family| family.standby)
    }
}
