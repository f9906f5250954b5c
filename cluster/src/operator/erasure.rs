//! Removes the remains of erased series from the shard stores, and from this node's storage and Raft log.

use anyhow::{Context as _, bail, ensure};
use saturn_model::{ErasedSeries, ShardId};
use saturn_ring::{Epoch, NodeId, Placement, SAFE_DEFAULTS_VERSION, TenantConfigs, conceal_erased};
use serde::{Deserialize, Serialize};

use crate::handle::{Cluster, ClusterError};
use crate::metadata::raft::{Leadership, StoreEntry};
use crate::operator::deletions::check_size;
use crate::services::erasure::EntryErasure;
use crate::services::store::{ShardStore, StoreError};

/// How far a shard has come on its leader. A node that has come as far knows of every step of an erasure.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub struct ShardPosition {
    log_index: u64,
    epoch: Epoch,
}

impl Cluster {
    /// Checks that all members can erase these series.
    ///
    /// # Errors
    /// During an upgrade, or if the selectors are too large.
    pub fn check_erasure(&self, series: &ErasedSeries) -> Result<(), ClusterError> {
        check_size(&series.selections(), self.shard_count()?)?;
        self.require_version(SAFE_DEFAULTS_VERSION, "cannot erase series")
    }

    /// All members, each with whether it is alive.
    ///
    /// # Errors
    /// If this node has not joined a cluster yet.
    pub fn member_liveness(&self) -> Result<Vec<(NodeId, bool)>, ClusterError> {
        let (placement, view) = (self.leader_client()?.placement.load(), self.0.view.borrow());
        let ids = placement.members.iter().map(|member| &member.id);
        Ok(ids.map(|id| (id.clone(), id == self.id() || view.is_alive(id))).collect())
    }

    /// Erases series from the entries of a shard that this node leads. Returns what must happen before none has them.
    ///
    /// # Errors
    /// If this node is no longer the leader, or there is no majority.
    pub async fn erase_entries(
        &self,
        lead: Leadership,
        series: &ErasedSeries,
    ) -> Result<Option<String>, StoreError> {
        let store = ShardStore::open(self.clone(), lead).await?;
        let entries = self.tenant_entries(lead.shard, &series.tenant)?;
        // No service of a standby runs, so none would ever finish with an entry.
        let configs = self.leader_client()?.placement.load().tenants.clone();
        let is_standby = configs.replication(&series.tenant).is_some_and(|state| !state.is_primary());

        let mut outstanding = None;
        for service in self.0.node.services.erasable_entries() {
            let (mut keys, mut writes, mut awaited) = (Vec::new(), Vec::new(), None);
            for (key, value) in &entries {
                let name = String::from_utf8_lossy(key);
                let value = match service.erase(&name, value, series) {
                    None => continue,
                    Some(EntryErasure::Replace(value)) => value,
                    Some(EntryErasure::WaitFor(event)) => {
                        awaited = (!is_standby).then_some(event);
                        None
                    }
                };
                keys.push(name.into_owned());
                writes.push(StoreEntry { key: key.clone(), value });
            }

            // A service's entries refer to each other, so they go together.
            if awaited.is_none() && !writes.is_empty() {
                store.commit(writes).await?;
                service.reload(lead.shard, &keys);
                outstanding.get_or_insert_with(|| "a check that no entry has come back".to_owned());
            }
            outstanding = awaited.or(outstanding);
        }
        Ok(outstanding)
    }

    /// The position of a shard that this node leads.
    ///
    /// # Errors
    /// If no majority confirms the leadership.
    pub async fn shard_position(&self, lead: Leadership) -> Result<ShardPosition, ClusterError> {
        self.confirm_leadership(lead).await?;
        let groups = self.leader_client()?.groups;
        let record = groups.shard_meta(lead.shard).and_then(|meta| meta.record);
        let position = record.zip(groups.applied().remove(&lead.shard.0));
        let position =
            position.map(|(record, (_, log_index))| ShardPosition { log_index, epoch: record.epoch });
        position.ok_or_else(|| ClusterError::Unavailable(format!("shard {} has no record yet", lead.shard)))
    }

    /// Rewrites all files of this node that may still have the series. `positions` has an entry for each shard.
    ///
    /// # Errors
    /// With the reason why some remain. A retry may succeed.
    pub async fn purge_files(
        &self,
        series: &ErasedSeries,
        positions: &[ShardPosition],
    ) -> anyhow::Result<()> {
        let leader_client = self.leader_client()?;
        let engine = self.serving()?.handles.replica.engine.clone();
        let (placement, groups) = (leader_client.placement.load(), &leader_client.groups);

        let erasures = series.selections();
        let is_concealed = |tenants: &TenantConfigs| {
            tenants.replication(&series.tenant).is_none_or(|state| state.concealing(&erasures) == *state)
        };
        let is_voter = Placement::metadata_voters(&placement.members).contains(self.id());
        let own_meta = groups.cluster_meta().filter(|_| is_voter);
        ensure!(
            is_concealed(&placement.tenants) && own_meta.is_none_or(|meta| meta.version >= placement.version),
            "it has not learned that earlier deletions are concealed"
        );

        let applied = groups.applied();
        let mut abandoned = Vec::new();
        for (shard, position) in (0..).map(ShardId).zip(positions) {
            let record = placement.record(shard).filter(|record| record.epoch >= position.epoch);
            let record =
                record.with_context(|| format!("it has not learned of the deletion in shard {shard}"))?;
            ensure!(
                !record
                    .deletions
                    .iter()
                    .any(|deletion| conceal_erased(&mut deletion.selections.clone(), &erasures)),
                "an earlier deletion of the series waits for a replica of shard {shard}"
            );
            ensure!(
                record.is_writer(self.id()) || !engine.holds_shard(shard),
                "it has not dropped its former copy of shard {shard}"
            );
            if applied.get(&shard.0).is_none_or(|(_, index)| *index < position.log_index) {
                ensure!(!record.voters().contains(self.id()), "its Raft log of shard {shard} is behind");
                abandoned.push(shard);
            }
        }

        // The leader of such a group has made the same changes in entries that this node does not get.
        let services = self.0.node.services.erasable_entries();
        for shard in abandoned {
            let mut entries = self.tenant_entries(shard, &series.tenant)?;
            entries.retain(|(key, value)| {
                services
                    .iter()
                    .any(|service| service.erase(&String::from_utf8_lossy(key), value, series).is_some())
            });
            groups.remove_own_entries(shard, entries.into_iter().map(|(key, _)| key)).await?;
        }
        groups.purge_logs().await?;

        let data = self.0.node.data.clone();
        let cleaning = tokio::task::spawn_blocking(move || {
            data.placement_writer.lock().compact()?;
            engine.clean_tombstones()?;
            ensure!(!engine.has_tombstones(), "some deleted samples cannot be compacted yet");
            match data.set_aside_paths()?.first() {
                Some(path) => {
                    bail!("it keeps damaged files, which may have the series: remove {}", path.display())
                }
                None => Ok(()),
            }
        });
        cleaning.await?
    }
}
