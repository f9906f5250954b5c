//! Validates batches, and appends them to the WAL and the head.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use roaring::RoaringBitmap;
use saturn_model::{BUCKETS_MAX, Fingerprint, Labels, LostSamples, ShardBatch, TenantId};

use crate::conflicts::losses;
use crate::engine::durability::Durability;
use crate::engine::options::PerTenant;
use crate::engine::store::Store;
use crate::error::StorageError;
use crate::head::late_writes::{self, ScreenedBatch};
use crate::head::series_quota::{SeriesLimit, SeriesLimits};
use crate::head::shard::append::{AppendRules, append_all};
use crate::head::shard::{Shard, ShardAppendResult};
use crate::head::usage_groups::UsageLabel;
use crate::segments::keys::Window;
use crate::wal::AckLevel;

/// A large append lets other tasks run on its thread after this many samples, such as the replies to health checks.
const SAMPLES_PER_TURN: usize = 16_384;
/// Batches share a pass up to this many samples, which bounds the time for which it locks their shards.
const SAMPLES_PER_PASS: usize = 128;

/// Larger appends are stored in parts of about this size. That bounds the copies for the WAL, and the time for which the
/// appends of other tenants wait for its queue and for the lock of a shard.
const PART_BYTES: usize = 2 << 20;

/// The series of one batch that an append did not store.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct AppendOutcome {
    /// Indexes of series that arrived without labels and that this node does not know. Their samples are not
    /// stored: the caller must send them again with labels (`ShardBatch::subset_with_labels`).
    pub unknown: Vec<u32>,
    /// Indexes of new series that a limit rejected. Their samples are not stored, and an early retry will not
    /// help.
    pub rejected: Vec<(u32, SeriesLimit)>,
    /// The samples whose timestamps keep another value.
    pub lost: Vec<LostSamples>,
}

impl AppendOutcome {
    /// Adds the outcome of the subset of its batch with these indexes.
    fn add_subset(&mut self, indexes: &[u32], Self { unknown, rejected, lost }: Self) {
        self.unknown.extend(unknown.into_iter().map(|at| indexes[at as usize]));
        self.rejected.extend(rejected.into_iter().map(|(at, limit)| (indexes[at as usize], limit)));
        self.lost.extend(
            lost.into_iter().map(|lost| LostSamples { series: indexes[lost.series as usize], ..lost }),
        );
    }
}

/// Implements [`crate::Engine::append`].
pub(super) async fn append(
    store: &Arc<Store>,
    batches: &[Arc<ShardBatch>],
) -> Result<Vec<AppendOutcome>, StorageError> {
    store.wal().check()?;
    store.check_disk()?;
    let mut bytes = 0;
    for batch in batches {
        store.check_load_of(&batch.tenant)?;
        validate_batch(batch)?;
        bytes += record_bytes_estimate(batch);
    }

    let mut append = Append::new(store);
    let (outcomes, room) = if bytes <= PART_BYTES {
        let room = store.wal().acquire_permit(bytes).await?;
        (append.store_all(batches).await?, room)
    } else {
        (append.store_in_parts(batches).await?, store.wal().acquire_permit(0).await?)
    };
    if let Some(ack) = append.wait_for {
        store.request_flush_if_due();
        store.wal().wait(ack, room).await?;
    }
    Ok(outcomes)
}

/// The first batch, and those that may share its pass.
fn first_pass(batches: &[Arc<ShardBatch>]) -> &[Arc<ShardBatch>] {
    let mut samples = 0;
    let may_share = |batch: &&Arc<ShardBatch>| {
        samples += batch.sample_count().max(1);
        samples <= SAMPLES_PER_PASS
            && batch.labels.is_empty()
            && !batch.is_shared()
            && batch.tenant == batches[0].tenant
    };
    &batches[..batches.iter().take_while(may_share).count().max(1)]
}

/// An append of several batches in progress.
struct Append<'a> {
    store: &'a Arc<Store>,
    durability: Arc<PerTenant<Durability>>,
    series_limits: Arc<PerTenant<SeriesLimits>>,
    usage_labels: Arc<PerTenant<Option<UsageLabel>>>,
    now_ms: i64,
    /// The level that the records so far must reach.
    wait_for: Option<AckLevel>,
    /// The earliest timestamp of each tenant's stored samples that the change tracker does not have yet.
    changes: foldhash::HashMap<TenantId, i64>,
    /// The samples since the task last yielded.
    samples_in_turn: usize,
}

impl<'a> Append<'a> {
    fn new(store: &'a Arc<Store>) -> Self {
        let durability = Arc::clone(&store.durability.read());
        let series_limits = Arc::clone(&store.series_limits.read());
        let now_ms = store.options.clock.now_ms();
        Self {
            store,
            durability,
            series_limits,
            usage_labels: Arc::clone(&store.usage_labels.read()),
            now_ms,
            wait_for: None,
            changes: foldhash::HashMap::default(),
            samples_in_turn: 0,
        }
    }

    async fn store_all(&mut self, batches: &[Arc<ShardBatch>]) -> Result<Vec<AppendOutcome>, StorageError> {
        let mut outcomes = Vec::with_capacity(batches.len());
        while let rest @ [batch, ..] = &batches[outcomes.len()..] {
            // A WAL record has one tenant for its new series and exemplars.
            if batch.is_shared() && !(batch.labels.is_empty() && batch.exemplars.is_empty()) {
                outcomes.push(self.store_by_tenant(batch).await?);
            } else {
                self.store(first_pass(rest), &mut outcomes).await?;
            }
            self.yield_if_due().await;
        }
        self.record_changes();
        Ok(outcomes)
    }

    async fn store_in_parts(
        &mut self,
        batches: &[Arc<ShardBatch>],
    ) -> Result<Vec<AppendOutcome>, StorageError> {
        let mut outcomes = Vec::with_capacity(batches.len());
        while let rest @ [batch, ..] = &batches[outcomes.len()..] {
            let mut bytes = 0;
            let fits = |batch: &&Arc<ShardBatch>| {
                bytes += record_bytes_estimate(batch);
                bytes <= PART_BYTES
            };
            match rest.iter().take_while(fits).count() {
                0 if batch.series_count() > 1 => outcomes.push(self.store_divided(batch).await?),
                count => outcomes.extend(self.store_part(&rest[..count.max(1)]).await?),
            }
        }
        Ok(outcomes)
    }

    async fn store_divided(&mut self, batch: &ShardBatch) -> Result<AppendOutcome, StorageError> {
        let all = Vec::from_iter((0..).take(batch.series_count()));
        let parts = record_bytes_estimate(batch).div_ceil(PART_BYTES);
        let mut metadata = batch.metadata.clone();
        let mut outcome = AppendOutcome::default();
        for indexes in all.chunks(all.len().div_ceil(parts)) {
            let part = ShardBatch { metadata: std::mem::take(&mut metadata), ..batch.subset(indexes) };
            let stored = self.store_part(&[Arc::new(part)]).await?.pop();
            outcome.add_subset(indexes, stored.expect("each batch has an outcome"));
        }
        Ok(outcome)
    }

    /// Stores some batches, and waits until their records have left the queue of the WAL.
    async fn store_part(&mut self, batches: &[Arc<ShardBatch>]) -> Result<Vec<AppendOutcome>, StorageError> {
        let store = self.store;
        batches.iter().try_for_each(|batch| store.check_load_of(&batch.tenant))?;
        let room = store
            .wal()
            .acquire_permit(batches.iter().map(|batch| record_bytes_estimate(batch)).sum())
            .await?;
        let outcomes = self.store_all(batches).await?;
        store.request_flush_if_due();
        store.wal().wait(AckLevel::Written, room).await?;
        Ok(outcomes)
    }

    async fn yield_if_due(&mut self) {
        if self.samples_in_turn < SAMPLES_PER_TURN {
            return;
        }

        // The append may be cancelled while it yields.
        self.record_changes();
        self.samples_in_turn = 0;
        tokio::task::yield_now().await;
    }

    async fn store_by_tenant(&mut self, batch: &ShardBatch) -> Result<AppendOutcome, StorageError> {
        let mut by_tenant: BTreeMap<&TenantId, Vec<u32>> = BTreeMap::new();
        for (index, tenant) in (0..).zip(&batch.series_tenants) {
            by_tenant.entry(tenant).or_default().push(index);
        }
        if !batch.metadata.is_empty() {
            by_tenant.entry(&batch.tenant).or_default();
        }

        let mut outcome = AppendOutcome::default();
        for (tenant, indexes) in by_tenant {
            let mut own =
                ShardBatch { tenant: tenant.clone(), series_tenants: Vec::new(), ..batch.subset(&indexes) };
            if *tenant == batch.tenant {
                own.metadata.clone_from(&batch.metadata);
            }

            let mut stored = Vec::new();
            self.store(&[Arc::new(own)], &mut stored).await?;
            outcome.add_subset(&indexes, stored.pop().expect("a pass stores its first batch"));
        }
        outcome.unknown.sort_unstable();
        Ok(outcome)
    }

    /// Stores the first of these batches, and the following ones whose shards are free. Adds their outcomes.
    async fn store(
        &mut self,
        batches: &[Arc<ShardBatch>],
        outcomes: &mut Vec<AppendOutcome>,
    ) -> Result<(), StorageError> {
        let shards = Vec::from_iter(batches.iter().map(|batch| self.store.shard(batch.shard)));
        let mut screened: Option<ScreenedBatch> = None;
        let all = loop {
            let appended = self.run_pass(&shards, batches, screened.as_ref());
            if let Ok(Some(appended)) = appended {
                break appended;
            }

            // Earlier batches stay stored after an error or a cancellation.
            self.record_changes();
            appended?;
            let store = Arc::clone(self.store);
            let shard = Arc::clone(&shards[0]);
            let batch = Arc::clone(&batches[0]);
            let screening = tokio::task::spawn_blocking(move || late_writes::screen(&store, &shard, batch));
            screened = Some(screening.await.map_err(|_| StorageError::Closed)??);
        };

        // The next loop may be cancelled, so this one comes first.
        for ((shard, batch), appended) in shards.iter().zip(batches).zip(&all) {
            self.account(shard, batch, appended);
        }
        for ((shard, batch), appended) in shards.into_iter().zip(batches).zip(all) {
            let lost = self.find_lost(shard, batch, appended.contested).await?;
            let mut outcome = AppendOutcome { unknown: appended.unknown, rejected: appended.rejected, lost };
            if let Some(ScreenedBatch { unknown, rejected, .. }) = screened.take() {
                outcome.unknown.extend(unknown);
                outcome.unknown.sort_unstable();
                outcome.unknown.dedup();
                outcome.rejected.extend(rejected.into_iter().map(|index| (index, SeriesLimit::Downsampled)));
            }
            outcomes.push(outcome);
        }
        Ok(())
    }

    /// Returns `None` if the first batch must be screened. `screened` replaces that batch.
    fn run_pass(
        &self,
        shards: &[Arc<Shard>],
        batches: &[Arc<ShardBatch>],
        screened: Option<&ScreenedBatch>,
    ) -> Result<Option<Vec<ShardAppendResult>>, StorageError> {
        let store = self.store;
        let first = &batches[0];
        let rules = AppendRules {
            limits: store.auxiliary_limits(),
            room: store.series_room(self.series_limits.of(&first.tenant), self.now_ms),
            usage_label: self.usage_labels.get(&first.tenant).as_ref(),
            lateness: store.watches.lateness(first, store.options.clock.now_ms()),
            logs_runs: store.has_latest_format.load(Ordering::Acquire),
        };

        let storable = screened.map_or(first, |screened| &screened.batch);
        let Some(locked) = shards[0].lock_for(storable, screened.map(|screened| screened.as_of)) else {
            return Ok(None);
        };
        let mut all = Vec::with_capacity(batches.len());
        all.push(locked);
        all.extend(shards.iter().zip(batches).skip(1).map_while(|(shard, batch)| shard.try_lock_for(batch)));
        append_all(all, store.wal(), rules).map(Some)
    }

    fn account(&mut self, shard: &Shard, batch: &ShardBatch, appended: &ShardAppendResult) {
        let store = self.store;
        self.samples_in_turn += batch.sample_count();
        self.add_changes(batch);
        if !appended.late.is_empty() {
            store.record_late(shard, &appended.late);
        }
        if appended.logged {
            self.require_durability(batch);
        }
        store.count_append(appended);
        store.head_pressure.add(&batch.tenant, appended.grown_bytes, store.head_load());
        for (ordinal, conflicts) in &appended.conflicts {
            store.report_conflicts(shard, *ordinal, *conflicts);
        }
        if !appended.rejected.is_empty() {
            store.rejected.add(&batch.tenant, labels_of(batch, &appended.rejected));
        }
    }

    async fn find_lost(
        &mut self,
        shard: Arc<Shard>,
        batch: &Arc<ShardBatch>,
        contested: RoaringBitmap,
    ) -> Result<Vec<LostSamples>, StorageError> {
        if contested.is_empty() || self.store.metrics.conflicts.are_expected_in(batch) {
            return Ok(Vec::new());
        }

        // The append may be cancelled while it waits.
        self.record_changes();
        let store = Arc::clone(self.store);
        let batch = Arc::clone(batch);
        let lookup = tokio::task::spawn_blocking(move || losses::find(&store, &shard, &batch, &contested));
        match lookup.await.map_err(|_| StorageError::Closed)? {
            // A sample that cannot be read wins no conflict. The replicas that can read it report the loss.
            Err(StorageError::Corrupt { .. }) => Ok(Vec::new()),
            lost => lost,
        }
    }

    fn require_durability(&mut self, batch: &ShardBatch) {
        let mut tenants = batch.series_tenants.iter().chain([&batch.tenant]);
        if tenants.any(|tenant| self.durability.of(tenant) == Durability::Fsync) {
            self.wait_for = Some(AckLevel::Durable);
        } else {
            self.wait_for.get_or_insert(AckLevel::Written);
        }
    }

    fn add_changes(&mut self, batch: &ShardBatch) {
        batch.visit_timestamps(|tenant, timestamps| {
            let Some(earliest) = timestamps.iter().copied().min() else { return };
            match self.changes.get_mut(tenant) {
                Some(known) => *known = earliest.min(*known),
                None => _ = self.changes.insert(tenant.clone(), earliest),
            }
        });
    }

    fn record_changes(&mut self) {
        for (tenant, earliest) in self.changes.drain() {
            self.store.changes.record(&tenant, earliest);
            self.store.recent_backfills.record(&tenant, earliest, self.now_ms);
        }
    }
}

/// Validates a batch on its own, without reference to stored data.
fn validate_batch(batch: &ShardBatch) -> Result<(), StorageError> {
    let invalid = |reason: String| Err(StorageError::Invalid { reason });
    if !batch.is_consistent() {
        return invalid(format!("the columns of a batch for shard {} have different lengths", batch.shard));
    }
    // Times from 1970 to 2109 are in range, and checking their bits is faster.
    let timestamps = || batch.timestamps.iter().chain(&batch.histograms.timestamps);
    if timestamps().fold(0, |bits, time| bits | time) >> 42 != 0
        && let Some(timestamp) = timestamps().find(|time| Window::of(**time).is_none())
    {
        return invalid(format!("timestamp {timestamp} ms is out of range"));
    }
    if let Some(histogram) = batch.histograms.values.iter().find(|h| h.is_too_large()) {
        let buckets = histogram.positive.counts().len() + histogram.negative.counts().len();
        return invalid(format!(
            "native histogram with {buckets} buckets exceeds the limit of {BUCKETS_MAX}"
        ));
    }
    for (index, labels) in &batch.labels {
        let announced = batch.fingerprints[*index as usize];
        let actual = Fingerprint::of(batch.tenant_of(*index as usize), labels.as_encoded());
        if actual != announced {
            return invalid(format!(
                "series {labels} has fingerprint {actual}, but the request specifies {announced}"
            ));
        }
    }
    Ok(())
}

/// The labels of the rejected series.
fn labels_of<'a>(
    batch: &'a ShardBatch,
    rejected: &'a [(u32, SeriesLimit)],
) -> impl Iterator<Item = &'a Labels> {
    let mut labels = batch.labels.iter();
    rejected.iter().filter_map(move |(index, _)| {
        labels.by_ref().find(|(labelled, _)| labelled == index).map(|(_, labels)| labels)
    })
}

/// Approximate WAL size of the series that an exemplar belongs to.
const EXEMPLAR_SERIES_BYTES: usize = 200;

/// Estimates the size of the batch's WAL record.
fn record_bytes_estimate(batch: &ShardBatch) -> usize {
    let labels: usize = batch.labels.iter().map(|(_, labels)| labels.as_encoded().len() + 24).sum();
    let auxiliary = batch.auxiliary_bytes() + batch.exemplars.len() * EXEMPLAR_SERIES_BYTES;
    96 + auxiliary
        + batch.histograms.size_bytes()
        + batch.sample_count() * 10
        + batch.series_count() * 4
        + labels
}
