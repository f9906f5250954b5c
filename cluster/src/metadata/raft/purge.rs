//! Removes old log entries and deleted store entries from the disk, for an erasure.

use std::sync::Arc;
use std::time::Duration;

use anyhow::Context as _;
use saturn_model::ShardId;
use saturn_storage::{GroupLogChange, SyncMode};

use super::{Group, GroupId, RaftGroups};

/// How long a group may take for a snapshot, and to drop the entries before it.
const PURGE_TIMEOUT: Duration = Duration::from_secs(10);

impl Group {
    /// Drops all applied entries. A member that lacks some of them gets a snapshot.
    async fn purge_log(&self) -> anyhow::Result<()> {
        let Some(applied) = self.stored.read().applied else { return Ok(()) };
        let (trigger, wait) = (self.raft.trigger(), self.raft.wait(Some(PURGE_TIMEOUT)));

        trigger.snapshot().await?;
        wait.metrics(|metrics| metrics.snapshot >= Some(applied), "snapshot").await?;
        trigger.purge_log(applied.index).await?;
        wait.metrics(|metrics| metrics.purged >= Some(applied), "purge").await?;
        // The metrics announce a purge before the entries are removed.
        self.raft.with_raft_state(|_| ()).await?;
        Ok(())
    }
}

impl RaftGroups {
    /// Removes entries from only this node's copy of a shard store.
    pub(crate) async fn remove_own_entries(
        &self,
        shard: ShardId,
        keys: impl Iterator<Item = Vec<u8>>,
    ) -> anyhow::Result<()> {
        let changes = Vec::from_iter(keys.map(|key| GroupLogChange::StoreEntry(key, None)));
        if !changes.is_empty() {
            self.log.write(GroupId::from(shard).0, changes, SyncMode::Later).await?;
        }
        Ok(())
    }

    /// Drops the applied entries of all groups, and rewrites the files.
    pub(crate) async fn purge_logs(&self) -> anyhow::Result<()> {
        let is_in_use = |id: &GroupId| id.shard().is_some() || self.group(*id).is_some();
        for id in self.log.groups()?.into_iter().map(GroupId).filter(is_in_use) {
            // The log of a shard's group that this node has left is still on its disk. It leaves the group again later.
            self.join(id).await?;
            let group = self.group(id).with_context(|| format!("it is leaving the Raft group of {id}"))?;
            group.purge_log().await.ok().with_context(|| format!("the Raft log of {id} is still in use"))?;
        }

        let log = Arc::clone(&self.log);
        Ok(tokio::task::spawn_blocking(move || log.purge()).await??)
    }
}
