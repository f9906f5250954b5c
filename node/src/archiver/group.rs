//! Adapter that gives the archive crate access to a shard's Raft group and replicas, on the leader.

use std::collections::BTreeSet;

use anyhow::Result;
use saturn_archive::{
    ArchiveLeaderState, ArchiveRound, ArchiveSpan, PendingObject, ShardDeletions, ShardGroup, StoreWrite,
};
use saturn_cluster::families::Backup;
use saturn_cluster::{Cluster, ClusterError, ClusterSettings, Leadership, Serving, StoreEntry};
use saturn_model::{ShardId, TenantId, TimestampMs};
use saturn_ring::{ArchivedObject, PARQUET_EXPORT, TenantSetting};
use saturn_storage::KeyValue;

use super::Archiver;

pub(super) struct LedShard<'a> {
    pub(super) archiver: &'a Archiver,
    pub(super) serving: &'a Serving,
    pub(super) lead: Leadership,
}

pub(super) fn deletions(cluster: &Cluster, shard: ShardId) -> Result<ShardDeletions, ClusterError> {
    cluster.deletions(shard).map(|(through, unsettled)| ShardDeletions { through, unsettled })
}

pub(super) fn store_entry(StoreWrite { key, value }: StoreWrite) -> StoreEntry {
    StoreEntry { key, value }
}

impl LedShard<'_> {
    /// Runs one round of archiving for the shard.
    pub(super) async fn archive(
        &self,
        state: &mut ArchiveLeaderState,
        accepts_loss: bool,
    ) -> Result<Vec<PendingObject>> {
        let Self { archiver, serving, lead } = *self;
        serving.cluster.confirm_leadership(lead).await?;
        let settings = serving.cluster.settings()?;
        // A round considers only the days on this node, so the node must first fetch any that it missed.
        let mut gathered = Ok(());
        if state.is_listing_due() || serving.cluster.is_catching_up() {
            gathered = serving
                .cluster
                .sync_missed_from_quorum(lead.shard, TimestampMs(archiver.clock.now_ms()))
                .await;
        }
        let round = ArchiveRound {
            view: &archiver.view,
            engine: &serving.engine,
            shard: lead.shard,
            writer: (settings.cluster, lead.term()),
            now_ms: archiver.clock.now_ms(),
            retention_ms: archiver.clock.retention_ms(),
            parquet_tenants: self.parquet_tenants(&settings),
            settings: (lead.shard == ShardId(0)).then(|| serde_json::to_vec(&settings)).transpose()?,
            accepts_loss,
        };
        let mut pending = round.run(self, state).await?;
        if let Err(error) = gathered {
            pending.push(PendingObject {
                key: "missed writes".into(),
                reason: format!("{error:#}"),
                is_loss: false,
            });
            state.request_listing();
        }
        Ok(pending)
    }

    /// The tenants that have the Parquet export enabled.
    fn parquet_tenants(&self, ClusterSettings { tenants, .. }: &ClusterSettings) -> BTreeSet<TenantId> {
        let setting = TenantSetting::by_name(PARQUET_EXPORT).expect("it is in the table");
        let here =
            self.serving.engine.series_by_tenant(self.lead.shard).into_iter().map(|(tenant, _)| tenant);
        here.chain(tenants.records.keys().cloned())
            .filter(|tenant| tenants.value(Some(tenant), setting) == 1)
            .collect()
    }
}

impl ShardGroup for LedShard<'_> {
    fn entries(&self, prefix: &str) -> Result<Vec<KeyValue>> {
        Ok(self.serving.cluster.read_entries(self.lead.shard, prefix)?)
    }

    fn deletions(&self) -> Result<ShardDeletions> {
        Ok(deletions(&self.serving.cluster, self.lead.shard)?)
    }

    fn changes_often(&self, key: &[u8]) -> bool {
        self.archiver.services.families().backup_of(key) == Backup::Deferred
    }

    async fn write_entries(&self, writes: Vec<StoreWrite>) -> Result<()> {
        Ok(self
            .serving
            .cluster
            .write_entries(self.lead, writes.into_iter().map(store_entry).collect())
            .await?)
    }

    async fn fetch_missing_samples(&self, span: ArchiveSpan) -> Result<()> {
        self.serving.cluster.sync_from_quorum(self.lead.shard, (span.start, span.end)).await
    }

    fn reach(&self, step: &str) {
        saturn_cluster::failpoints::hit(step);
    }

    fn report_waiting(&self, objects: usize) {
        self.archiver.progress.lock().waiting.insert(self.lead.shard, objects);
    }

    fn report_uploaded(&self, object: &ArchivedObject) {
        self.archiver.metrics.record_upload(object);
    }
}
