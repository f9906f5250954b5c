//! Cluster operations for backup and restore: exporting and importing settings.

use std::collections::{BTreeMap, BTreeSet};

use saturn_model::ShardId;
use saturn_ring::{
    ApiKeys, ClusterId, Deletion, KeyChange, MemberChange, SHARDS, TenantChanges, TenantConfigs,
    TenantControl, TenantRecord,
};
use serde::{Deserialize, Serialize};

use crate::handle::{Cluster, ClusterError};

/// The cluster-wide tenant settings and API keys, as stored in a backup.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct ClusterSettings {
    /// The cluster that the settings come from.
    pub cluster: ClusterId,
    /// The number of shards with which the cluster was formed. `tenants` has the later generations.
    pub shards: u16,
    /// Settings of tenants.
    pub tenants: TenantConfigs,
    /// API keys, without their secrets.
    pub keys: ApiKeys,
}

impl ClusterSettings {
    /// Leaves out the tenants and keys that are the same in `earlier`.
    #[must_use]
    pub fn changed_since(mut self, earlier: &Self) -> Self {
        let records = self.tenants.records.into_iter();
        self.tenants.records =
            records.filter(|(tenant, record)| earlier.tenants.records.get(tenant) != Some(record)).collect();
        self.keys = self.keys.into_iter().filter(|(id, key)| earlier.keys.get(id) != Some(key)).collect();
        if self.tenants.default == earlier.tenants.default {
            self.tenants.default = TenantRecord::default();
        }
        self
    }

    /// Takes the secrets of the keys from `later`, so that a return to these settings undoes no rotation or revocation.
    #[must_use]
    pub fn with_secrets_of(mut self, later: &Self) -> Self {
        self.tenants.copy_retired_secrets(&later.tenants);
        for (id, current) in &later.keys {
            if let Some(key) = self.keys.get_mut(id) {
                key.digest = current.digest;
                key.former = current.former;
            }
        }
        self
    }
}

impl Cluster {
    /// Returns the cluster's tenant settings and API keys.
    ///
    /// # Errors
    ///
    /// If this node has not joined a cluster yet.
    pub fn settings(&self) -> Result<ClusterSettings, ClusterError> {
        let placement = self.leader_client()?.placement.load();
        Ok(ClusterSettings {
            cluster: placement.cluster,
            shards: placement.initial_shard_count(),
            // The keys of other regions are secrets, and a restored cluster must not act as this region.
            tenants: TenantConfigs { regions: BTreeMap::new(), ..(*placement.tenants).clone() },
            keys: (*placement.keys).clone(),
        })
    }

    /// Makes queries read all shards in which an archive may have samples of a tenant, and warn where its deletions were
    /// widened. With `takes_history`, late samples go to the shards that have their series in the archive.
    ///
    /// # Errors
    ///
    /// If the cluster cannot commit the changes now. The call can be repeated.
    pub async fn import_sample_layout(
        &self,
        archived: &TenantConfigs,
        takes_history: bool,
    ) -> Result<(), ClusterError> {
        let leader_client = self.leader_client()?;
        let own = leader_client.placement.load();
        let control =
            async |control| leader_client.change_members(MemberChange::ControlTenant(control)).await;

        let records = own.tenants.records.iter().chain(&archived.records);
        let sized: BTreeSet<_> =
            records.filter(|(_, record)| record.shard_size.is_some()).map(|(tenant, _)| tenant).collect();
        for tenant in [None].into_iter().chain(sized.into_iter().map(Some)) {
            let TenantRecord { shard_size, earlier_shard_sizes, .. } =
                archived.shard_size_record(tenant).clone();
            let archived =
                Box::new(TenantRecord { shard_size, earlier_shard_sizes, ..TenantRecord::default() });
            control(TenantControl::AdoptShardSizes { tenant: tenant.cloned(), archived, takes_history })
                .await?;
        }

        for (tenant, record) in &archived.records {
            for deletion in &record.widened_deletions {
                control(TenantControl::WidenDeletion(tenant.clone(), deletion.clone())).await?;
            }
        }
        Ok(())
    }

    /// Imports the settings of another cluster. Settings and keys that only this cluster has are kept. No secret that
    /// either cluster has replaced or revoked is valid afterwards.
    ///
    /// # Errors
    ///
    /// If the cluster cannot commit the changes now. Some of them may have been applied.
    pub async fn import_settings(&self, settings: &ClusterSettings) -> Result<(), ClusterError> {
        let leader_client = self.leader_client()?;
        let changes = |record: &TenantRecord| -> TenantChanges {
            let shards =
                record.shard_size.and_then(|size| size.desired).map(|shards| (SHARDS, u64::from(shards)));
            let values = record.settings.iter().map(|(name, value)| (name.as_str(), *value));
            values.chain(shards).map(|(name, value)| (name.to_owned(), Some(value))).collect()
        };
        let tenants = &settings.tenants;
        let default = std::iter::once((None, &tenants.default));
        let records = tenants.records.iter().map(|(tenant, record)| (Some(tenant.clone()), record));
        for (tenant, record) in default.chain(records) {
            if !record.ingest.is_empty() {
                leader_client
                    .change_members(MemberChange::SetIngest(tenant.clone(), record.ingest.clone()))
                    .await?;
            }
            for rule in &record.blocked_queries {
                let control = TenantControl::BlockQuery(tenant.clone(), rule.clone());
                leader_client.change_members(MemberChange::ControlTenant(control)).await?;
            }
            if let Some(tenant) = tenant.as_ref().filter(|_| !record.rule_sources.is_empty()) {
                self.set_rule_sources(tenant, record.rule_sources.clone()).await?;
            }
            let changes = changes(record);
            if !changes.is_empty() {
                leader_client.change_members(MemberChange::SetTenant { tenant, changes }).await?;
            }
        }
        self.import_keys(settings).await
    }

    async fn import_keys(&self, settings: &ClusterSettings) -> Result<(), ClusterError> {
        let leader_client = self.leader_client()?;
        let own = leader_client.placement.load();
        for (id, change) in key_changes(&own.tenants, &own.keys, settings) {
            if let KeyChange::Create(key) = &change {
                self.require_scopes(&key.grant)?;
            }
            leader_client.change_members(MemberChange::ChangeKey(id, change)).await?;
        }
        Ok(())
    }

    /// The shards of which this node has a replica.
    ///
    /// # Errors
    /// If this node has not joined a cluster yet.
    pub fn held_shards(&self) -> Result<Vec<ShardId>, ClusterError> {
        let leader_client = self.leader_client()?;
        let placement = leader_client.placement.load();
        let held = (0..).map(ShardId).zip(&placement.shards);
        let held = held.filter(|(_, record)| record.slots.contains(&leader_client.me));
        Ok(held.map(|(shard, _)| shard).collect())
    }

    /// The number of a shard's last deletion, and the deletions that its record still lists.
    ///
    /// # Errors
    /// If this node has not joined a cluster yet.
    pub fn deletions(&self, shard: ShardId) -> Result<(u64, Vec<Deletion>), ClusterError> {
        let placement = self.leader_client()?.placement.load();
        Ok(placement
            .record(shard)
            .map(|record| (record.deleted_through().0, record.deletions.clone()))
            .unwrap_or_default())
    }
}

/// The changes that add the imported keys to a cluster, and revoke its own ones whose secret is known to be retired.
fn key_changes(
    tenants: &TenantConfigs,
    keys: &ApiKeys,
    imported: &ClusterSettings,
) -> BTreeMap<String, KeyChange> {
    let mut changes = BTreeMap::new();
    for (id, key) in keys {
        if imported.tenants.revives_secret(None, &key.digest) {
            changes.insert(id.clone(), KeyChange::Revoke);
        }
    }
    for (id, key) in &imported.keys {
        if !tenants.revives_secret(keys.get(id), &key.digest)
            && !imported.tenants.revives_secret(None, &key.digest)
        {
            changes.insert(id.clone(), KeyChange::Create(key.clone()));
        }
    }
    changes
}

#[cfg(test)]
mod tests {
    use saturn_ring::{ApiKey, ClusterCommand, ClusterMeta, Grant, SAFE_DEFAULTS_VERSION};

    use super::*;

    fn apply(meta: &mut ClusterMeta, id: &str, change: KeyChange) {
        meta.apply(ClusterCommand { at_ms: 1, change: MemberChange::ChangeKey(id.into(), change) }).unwrap();
    }

    fn backup_of(meta: &ClusterMeta) -> ClusterSettings {
        let cluster = ClusterId(uuid::Uuid::nil());
        ClusterSettings { cluster, shards: 1, tenants: (*meta.tenants).clone(), keys: (*meta.keys).clone() }
    }

    /// The first byte of each key's digest after an import.
    fn restored(mut meta: ClusterMeta, imported: &ClusterSettings) -> Vec<u8> {
        for (id, change) in key_changes(&meta.tenants, &meta.keys, imported) {
            apply(&mut meta, &id, change);
        }
        meta.keys.values().map(|key| key.digest[0]).collect()
    }

    #[test]
    fn a_restore_undoes_no_rotation_or_revocation() {
        let empty = ClusterMeta { metadata_version: SAFE_DEFAULTS_VERSION, ..ClusterMeta::default() };
        let mut early = empty.clone();
        for (id, secret) in [("kept", 1), ("revoked", 2), ("rotated", 3)] {
            let key = ApiKey {
                name: id.into(),
                grant: Grant::everything(),
                created_ms: 0,
                expires_ms: None,
                digest: [secret; 32],
                former: None,
                settings: BTreeMap::new(),
            };
            apply(&mut early, id, KeyChange::Create(key));
        }
        let mut late = early.clone();
        apply(&mut late, "revoked", KeyChange::Revoke);
        apply(&mut late, "rotated", KeyChange::Rotate { digest: [4; 32], former_until_ms: 0 });

        assert_eq!(restored(empty, &backup_of(&early).with_secrets_of(&backup_of(&late))), [1, 4]);
        assert_eq!(restored(late.clone(), &backup_of(&early)), [1, 4]);
        assert_eq!(restored(early, &backup_of(&late)), [1, 4]);
    }
}
