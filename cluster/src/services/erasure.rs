//! Removes erased series from the entries that services keep in the shard stores.

use saturn_model::{ErasedSeries, ShardId};

use crate::handle::Cluster;
use crate::metadata::raft::{Leadership, StoreEntry};
use crate::services::store::{ShardStore, StoreError};

/// The effect of an erasure on an entry that has some of its series.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum EntryErasure {
    /// The entry gets this value, or is removed.
    Replace(Option<Vec<u8>>),
    /// The service still needs the series, and removes them itself once this has happened.
    WaitFor(String),
}

/// A service whose entries have the labels of series.
pub trait ErasableEntries: Send + Sync + 'static {
    /// Returns `None` if an entry of the series' tenant is not this service's, or has none of them.
    fn erase(&self, key: &str, value: &[u8], series: &ErasedSeries) -> Option<EntryErasure>;

    /// Drops what this node has loaded from these entries of a shard.
    fn reload(&self, shard: ShardId, keys: &[String]);
}

impl Cluster {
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
}
