//! What an archive asks of the cluster, and what a restored cluster takes back.

use std::collections::BTreeMap;

use saturn_model::{ShardId, TimestampMs};
use saturn_ring::{ClusterId, KeyChange, Keys, MemberChange, SHARDS, TenantChanges, TenantRecord, Tenants};
use serde::{Deserialize, Serialize};

use crate::core::{Cluster, Refusal};
use crate::shards::transfer::{WindowDigests, Windows, hash_of};

/// Digests of a shard's samples, by the first milliseconds of their 2 h windows.
type Digests = BTreeMap<TimestampMs, [u64; 256]>;

/// What the cluster has decided about tenants and API keys.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct ClusterSettings {
    /// Whose these are.
    pub cluster: ClusterId,
    /// Parts that its data is divided into.
    pub shards: u16,
    /// Settings of tenants.
    pub tenants: Tenants,
    /// API keys, without their secrets.
    pub keys: Keys,
}

impl Cluster {
    /// What the cluster has decided.
    ///
    /// # Errors
    /// If this node has not joined a cluster yet.
    pub fn settings(&self) -> Result<ClusterSettings, Refusal> {
        let placement = self.authority()?.placement.load();
        Ok(ClusterSettings {
            cluster: placement.cluster,
            shards: u16::try_from(placement.shards.len()).unwrap_or(u16::MAX),
            tenants: (*placement.tenants).clone(),
            keys: (*placement.keys).clone(),
        })
    }

    /// Takes the settings of another cluster. Settings and keys that only this one has stay.
    ///
    /// # Errors
    /// If the cluster cannot decide about them now. Some may be taken.
    pub async fn take_settings(&self, settings: &ClusterSettings) -> Result<(), Refusal> {
        let authority = self.authority()?;
        let changes = |record: &TenantRecord| -> TenantChanges {
            let shards =
                record.spread.and_then(|spread| spread.wanted).map(|shards| (SHARDS, u64::from(shards)));
            let values = record.settings.iter().map(|(name, value)| (name.as_str(), *value));
            values.chain(shards).map(|(name, value)| (name.to_owned(), Some(value))).collect()
        };
        let tenants = &settings.tenants;
        let default = std::iter::once((None, &tenants.default));
        let records = tenants.records.iter().map(|(tenant, record)| (Some(tenant.clone()), record));
        for (tenant, record) in default.chain(records) {
            if !record.ingest.is_empty() {
                authority
                    .change_members(MemberChange::SetIngest(tenant.clone(), record.ingest.clone()))
                    .await?;
            }
            let changes = changes(record);
            if !changes.is_empty() {
                authority.change_members(MemberChange::SetTenant { tenant, changes }).await?;
            }
        }
        for (id, key) in &settings.keys {
            let change = KeyChange::Create(key.clone());
            authority.change_members(MemberChange::ChangeKey(id.clone(), change)).await?;
        }
        Ok(())
    }

    /// The shards of which this node has a replica.
    ///
    /// # Errors
    /// If this node has not joined a cluster yet.
    pub fn held_shards(&self) -> Result<Vec<ShardId>, Refusal> {
        let authority = self.authority()?;
        let placement = authority.placement.load();
        let held = (0..).map(ShardId).zip(&placement.shards);
        let held = held.filter(|(_, record)| record.slots.contains(&authority.me));
        Ok(held.map(|(shard, _)| shard).collect())
    }

    /// Whether all replicas of a shard have these samples, and no others in these windows. The manifest knows that of recent windows. About
    /// others, such as imported history, the replicas are asked.
    pub async fn is_alike(&self, shard: ShardId, digests: &Digests) -> bool {
        let (Ok(authority), Ok(serving)) = (self.authority(), self.serving()) else { return false };
        let placement = authority.placement.load();
        let Some(record) = placement.record(shard).filter(|record| record.moving.is_none()) else {
            return false;
        };
        let meta = authority.groups.shard_meta(shard).unwrap_or_default();
        let hashes = digests.iter().map(|(window, digest)| (*window, hash_of(digest)));
        let open: WindowDigests =
            hashes.filter(|(window, hash)| !meta.is_sealed_as(window.0, hash)).collect();
        if open.is_empty() {
            return true;
        }
        let (transfers, windows) =
            (serving.mover.transfers(), Windows { starts: open.keys().copied().collect(), ..Windows::all() });
        for node in record.slots.iter().filter(|node| **node != authority.me) {
            let theirs = transfers.remote_digests((shard, record.epoch), node, &windows).await;
            if !theirs.is_ok_and(|theirs| theirs.windows == open) {
                return false;
            }
        }
        true
    }
}
