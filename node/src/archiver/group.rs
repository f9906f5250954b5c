//! Adapter that gives the archive crate access to a shard's Raft group and replicas, on the leader.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use saturn_archive::{
    ArchiveLeaderState, ArchiveRound, ArchiveSpan, ErasureStep, PREFIX, PendingObject, ShardDeletions,
    ShardGroup, StoreWrite, TenantRetention, read_index, with_deletions,
};
use saturn_cluster::families::Backup;
use saturn_cluster::{Cluster, ClusterError, ClusterSettings, Leadership, Serving, StoreEntry};
use saturn_model::{ShardId, TenantId, TimestampMs};
use saturn_ring::{
    ARCHIVE_RETENTION, ArchiveIndex, ArchivedObject, LossCause, PARQUET_EXPORT, TenantSetting,
};
use saturn_storage::KeyValue;

use super::Archiver;
use crate::archiver::restore::job::{self, RestoreJob};
use crate::archiver::schedule::RoundPlan;

/// Maximum size of the entries that are written at once.
const BATCH_BYTES: usize = 512 << 10;
/// How long a step of an erasure waits for a round. It is less than the timeout of the request.
const ROUND_WAIT_MAX: Duration = Duration::from_secs(5);

pub(super) struct LedShard<'a> {
    pub(super) archiver: &'a Archiver,
    pub(super) serving: &'a Serving,
    pub(super) lead: Leadership,
}

pub(super) fn deletions(cluster: &Cluster, shard: ShardId) -> Result<ShardDeletions, ClusterError> {
    cluster.deletions(shard).map(|(through, unsettled)| ShardDeletions { through, unsettled })
}

/// A shard's index with the deletions of its record, and the number of the last deletion.
pub(super) fn read_shard_index(
    cluster: &Cluster,
    shard: ShardId,
) -> Result<(ArchiveIndex, u64), ClusterError> {
    // A deletion leaves the record only after it is in the shard store, so this order misses none.
    let deletions = deletions(cluster, shard)?;
    let index = read_index(&cluster.read_entries(shard, PREFIX)?);
    Ok((with_deletions(index, &deletions), deletions.through))
}

fn store_entry(StoreWrite { key, value }: StoreWrite) -> StoreEntry {
    StoreEntry { key, value }
}

fn pending(key: &str, reason: String) -> PendingObject {
    PendingObject { key: key.to_owned(), reason, is_loss: false }
}

impl LedShard<'_> {
    /// Copies the writes that this node has missed, because a round considers only the days on this node.
    async fn gather(&self, state: &ArchiveLeaderState, plan: &RoundPlan) -> Option<PendingObject> {
        let cluster = &self.serving.cluster;
        if !plan.includes_open_windows && !state.is_listing_due() && !cluster.is_catching_up() {
            return None;
        }
        let until = if plan.includes_open_windows { i64::MAX } else { self.archiver.clock.now_ms() };
        let error = cluster.sync_missed_from_quorum(self.lead.shard, TimestampMs(until)).await.err()?;
        Some(pending("missed writes", format!("{error:#}")))
    }

    /// Runs one round of archiving for the shard. `owner` is this cluster's number as the owner of the bucket.
    pub(super) async fn archive(
        &self,
        state: &mut ArchiveLeaderState,
        plan: &RoundPlan,
        owner: u64,
    ) -> Result<Vec<PendingObject>> {
        let Self { archiver, serving, lead } = *self;
        let cluster = &serving.cluster;
        let _no_merge = archiver.index_locks.lock(lead.shard).await;
        cluster.confirm_leadership(lead).await?;
        if let Some(job) = RestoreJob::read(cluster, lead.shard)?.filter(|job| !job.is_merged) {
            return Ok(vec![pending(
                "catalogue",
                job.error.unwrap_or_else(|| "a restore is merging it".to_owned()),
            )]);
        }

        let gathered = self.gather(state, plan).await;
        let mut undone = self.round(plan, owner)?.run(self, state).await?;

        if gathered.is_some() {
            state.request_listing();
        }
        undone.extend(gathered);
        undone.extend(self.lost_samples());
        Ok(undone)
    }

    /// Runs a step of an erasure, unless a round or a restore is at work. Returns the revision of the latest catalogue.
    pub(super) async fn erase(&self, step: ErasureStep) -> Result<u64> {
        let Self { archiver, serving, lead } = *self;
        let cluster = &serving.cluster;
        let turn = tokio::time::timeout(ROUND_WAIT_MAX, archiver.index_locks.lock(lead.shard)).await;
        let _no_round = turn.ok().context("a round of archiving is running")?;
        cluster.confirm_leadership(lead).await?;

        ensure!(!job::is_drill(cluster, lead.shard), "this cluster was restored with --read-only");
        let is_merging = RestoreJob::read(cluster, lead.shard)?.is_some_and(|job| !job.is_merged);
        ensure!(!is_merging && cluster.restoring_ranges() == 0, "a restore is not finished");
        let owner = archiver.check_owner(cluster.settings()?.cluster).await?;
        self.round(&RoundPlan::default(), owner)?.erase(self, step).await
    }

    fn round(&self, plan: &RoundPlan, owner: u64) -> Result<ArchiveRound<'_>> {
        let Self { archiver, serving, lead } = *self;
        let settings = serving.cluster.settings()?;
        let now_ms = archiver.clock.now_ms();
        Ok(ArchiveRound {
            view: &archiver.view,
            engine: &serving.engine,
            shard: lead.shard,
            writer: (settings.cluster, lead.term()),
            now_ms,
            retention_ms: archiver.clock.retention_ms(),
            parquet_tenants: self.parquet_tenants(&settings),
            tenant_retentions: self.tenant_retentions(&settings),
            storage_class: archiver.config.storage_class.as_ref(),
            moves_old_day: !plan.is_requested,
            settings: (lead.shard == ShardId(0)).then(|| serde_json::to_vec(&settings)).transpose()?,
            accepts_loss: plan.accepts_loss,
            includes_open_windows: plan.includes_open_windows,
            includes_imports: plan.is_requested || plan.includes_open_windows,
            deletions_wait_from_ms: serving.engine.deletions_wait_from(now_ms).filter(|_| !plan.is_requested),
            scrubs: plan.scrubs,
            owner,
            shard_count: serving.cluster.shard_count()?,
        })
    }

    /// Nothing expires while the cluster can be rolled back to a release that keeps everything.
    fn tenant_retentions(
        &self,
        ClusterSettings { tenants, .. }: &ClusterSettings,
    ) -> BTreeMap<TenantId, TenantRetention> {
        let retentions =
            tenants.archive_retentions().into_iter().filter(|_| self.serving.engine.has_latest_format());
        let with_origin = |(tenant, period_ms): (TenantId, u64)| {
            let is_explicit = tenants.own_value(Some(&tenant), ARCHIVE_RETENTION).is_some();
            (tenant, TenantRetention { period_ms, is_explicit })
        };
        retentions.map(with_origin).collect()
    }

    /// A round does not notice a day that this node lacks altogether.
    fn lost_samples(&self) -> Option<PendingObject> {
        let mut ranges = self.serving.cluster.own_missing_ranges_of(self.lead.shard).into_iter();
        let has_lost =
            ranges.any(|range| !LossCause::from_name(&range.cause).is_some_and(LossCause::is_restore));
        has_lost.then(|| {
            pending("missing ranges", "this node lacks samples: see `saturnctl shard missing`".to_owned())
        })
    }

    /// Writes entries of any total size, in order.
    pub(super) async fn write_in_batches(&self, writes: Vec<StoreWrite>) -> Result<()> {
        let (mut batch, mut bytes) = (Vec::new(), 0);
        for write in writes {
            bytes += write.key.len() + write.value.as_ref().map_or(0, Vec::len);
            batch.push(write);
            if bytes >= BATCH_BYTES {
                self.write_entries(std::mem::take(&mut batch)).await?;
                bytes = 0;
            }
        }
        if batch.is_empty() { Ok(()) } else { self.write_entries(batch).await }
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

    fn report_importing(&self, days: Vec<String>) {
        self.archiver.progress.lock().importing.insert(self.lead.shard, days);
    }

    fn report_uploaded(&self, object: &ArchivedObject) {
        self.archiver.metrics.record_upload(object);
    }
}
