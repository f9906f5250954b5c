//! Finds out whether this is a new cluster that has yet to restore its archive, and with it the senders' API keys.

use std::sync::Arc;
use std::time::Duration;

use saturn_api::PendingRestore;
use saturn_archive::{Owner, PREFIX};
use saturn_cluster::Cluster;

use super::{Archiver, STARTUP_POLL_INTERVAL};

/// Time between two checks, each of which lists the bucket.
const CHECK_INTERVAL: Duration = Duration::from_secs(5);

impl Archiver {
    /// Clears `pending` once the archive cannot have keys that the cluster never had. Never returns.
    pub(crate) async fn watch_pending_restore(self: Arc<Self>, pending: PendingRestore) {
        loop {
            let Ok(serving) = self.state.serving() else {
                tokio::time::sleep(STARTUP_POLL_INTERVAL).await;
                continue;
            };
            // The rounds of archiving report the errors of the store.
            if let Ok(false) = self.awaits_restore(&serving.cluster).await {
                break;
            }
            tokio::time::sleep(CHECK_INTERVAL).await;
        }

        pending.set(false);
        std::future::pending().await
    }

    /// A restore imports the keys before it claims the archive, and before it writes an index.
    async fn awaits_restore(&self, cluster: &Cluster) -> anyhow::Result<bool> {
        let has_index = |shard| cluster.read_entries(shard, PREFIX).is_ok_and(|entries| !entries.is_empty());
        if cluster.held_shards()?.into_iter().any(has_index) {
            return Ok(false);
        }

        let bucket = self.view.bucket();
        Ok(Owner::read(bucket).await?.is_some()
            && !Owner::has_been(bucket, cluster.settings()?.cluster).await?)
    }
}
