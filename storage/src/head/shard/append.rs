//! Appends batches to their shards in one pass. Each step runs for all batches before the next one begins, so the cache
//! misses of small batches overlap, and their records enter the WAL together.

use std::collections::HashMap;
use std::ops::Range;

use parking_lot::MutexGuard;
use saturn_model::ShardBatch;

use super::{Head, Shard, ShardAppendResult};
use crate::auxiliary::AuxiliaryLimits;
use crate::codec::Run;
use crate::error::StorageError;
use crate::head::downsampling_watermark::DownsamplingWatermark;
use crate::head::lateness::Lateness;
use crate::head::memory_quota::MemoryQuota;
use crate::head::recent_writes::BatchSums;
use crate::head::series_quota::{SeriesQuota, SeriesRoom, UnstoredSeries};
use crate::head::usage_groups::UsageLabel;
use crate::wal::{AppendPlan, Wal};

/// A validated batch, and the locked head of its shard. A shared batch must have no labels or exemplars.
pub(crate) struct LockedBatch<'a> {
    shard: &'a Shard,
    head: MutexGuard<'a, Head>,
    batch: &'a ShardBatch,
}

/// The conditions that the batches of a pass share.
#[derive(Clone, Copy)]
pub(crate) struct AppendRules<'a> {
    pub(crate) limits: AuxiliaryLimits,
    /// Each batch may use all of it, so only one may have labels.
    pub(crate) room: SeriesRoom,
    /// That of the batches' tenant.
    pub(crate) usage_label: Option<&'a UsageLabel>,
    pub(crate) lateness: Option<Lateness>,
    /// Whether the format of the data directory allows runs in the WAL.
    pub(crate) logs_runs: bool,
}

struct PlannedBatch<'a> {
    plan: AppendPlan<'a>,
    unstored: UnstoredSeries,
    sums: BatchSums,
}

impl Shard {
    /// Begins a pass. Returns `None` if the batch must be screened first (`late_writes.rs`).
    pub(crate) fn lock_for<'a>(
        &'a self,
        batch: &'a ShardBatch,
        screened: Option<DownsamplingWatermark>,
    ) -> Option<LockedBatch<'a>> {
        let head = self.head.lock();
        let is_storable = !head.downsampling.affects(batch) || screened == Some(head.downsampling);
        is_storable.then_some(LockedBatch { shard: self, head, batch })
    }

    /// Extends a pass. It never waits, so passes may take their shards in any order.
    pub(crate) fn try_lock_for<'a>(&'a self, batch: &'a ShardBatch) -> Option<LockedBatch<'a>> {
        let head = self.head.try_lock().filter(|head| !head.downsampling.affects(batch))?;
        Some(LockedBatch { shard: self, head, batch })
    }
}

/// Enqueues the WAL records of the batches and inserts their samples. After an error, none of them is stored.
pub(crate) fn append_all(
    mut batches: Vec<LockedBatch<'_>>,
    wal: &Wal,
    rules: AppendRules<'_>,
) -> Result<Vec<ShardAppendResult>, StorageError> {
    // The first series of a batch is found by its hash, and the others mostly follow it.
    let first_ordinals = batches.iter().filter_map(|locked| {
        Some(locked.head.series_refs.get(locked.batch.fingerprints.first()?.0)?.ordinal)
    });
    std::hint::black_box(first_ordinals.max());

    let mut planned = Vec::with_capacity(batches.len());
    let mut records = Vec::with_capacity(batches.len());
    for locked in &mut batches {
        locked.shard.follow_usage_label(&mut locked.head, &locked.batch.tenant, rules.usage_label);
        let one = locked.plan(rules)?;
        if !one.plan.is_empty() {
            records.push(one.plan.encode().ok_or_else(|| StorageError::Invalid {
                reason: format!("batch of {} samples is too large for the WAL", locked.batch.sample_count()),
            })?);
        }
        planned.push(one);
    }
    wal.enqueue(records)?;

    for (locked, planned) in batches.iter().zip(&planned) {
        locked.head.samples.prefetch(planned.plan.series.iter().map(|(ordinal, _)| *ordinal));
    }
    Ok(batches.into_iter().zip(planned).map(|(locked, planned)| locked.insert(planned, rules)).collect())
}

impl<'a> LockedBatch<'a> {
    fn plan(&self, rules: AppendRules<'_>) -> Result<PlannedBatch<'a>, StorageError> {
        let index = self.shard.index.read();
        let ShardBatch { tenant, labels, .. } = self.batch;
        let table = if labels.is_empty() { None } else { index.table_of(tenant) };
        let memory = MemoryQuota::new(rules.room.node, rules.room.memory, table.as_deref(), labels);
        let mut quota = SeriesQuota::new(rules.room, index.tenant(tenant), &self.head.backfill, memory);
        if let Some(label) = rules.usage_label {
            quota.limit_groups(label, &self.head.groups);
        }
        let (mut plan, unstored, sums) = self.head.plan(self.batch, &index, &mut quota)?;
        drop(index);

        if rules.logs_runs && plan.timestamps.len() > plan.series.len() {
            let run = |(position, (_, range)): (usize, &(u32, Range<usize>))| {
                Some((position, Run::of(&plan.timestamps[range.clone()], &plan.values[range.clone()])?))
            };
            plan.runs = plan.series.iter().enumerate().filter_map(run).collect();
        }
        if self.batch.has_auxiliary_data() {
            self.plan_auxiliary(rules.limits, &mut plan);
        }
        Ok(PlannedBatch { plan, unstored, sums })
    }

    /// Adds the batch's new exemplars and metadata to the plan. Exemplars are only added for series that
    /// exist or that the plan creates.
    fn plan_auxiliary(&self, limits: AuxiliaryLimits, plan: &mut AppendPlan<'a>) {
        let batch = self.batch;
        let index = self.shard.index.read();
        let auxiliary = self.shard.auxiliary.lock();
        let mut labels = HashMap::new();
        if !batch.exemplars.is_empty() {
            labels.extend(plan.new_series.iter().map(|(series, labels)| (*series, Some((*labels).clone()))));
        }
        for (at, exemplar) in batch.exemplars.iter().filter(|_| limits.exemplars > 0) {
            let series = batch.fingerprints[*at as usize];
            if auxiliary.has_exemplar(&batch.tenant, series, exemplar) {
                continue;
            }
            let stored = || Some(index.get(self.head.series_refs.get(series.0)?.ordinal)?.labels());
            let labels = labels.entry(series).or_insert_with(stored);
            plan.exemplars.extend(labels.clone().map(|labels| (series, labels, exemplar)));
        }
        // The WAL repeats the labels wherever the series changes.
        plan.exemplars.sort_by_key(|(series, ..)| *series);
        let new = batch.metadata.iter().filter(|metadata| !auxiliary.has_metadata(&batch.tenant, metadata));
        plan.metadata.extend(new);
    }

    fn insert(self, planned: PlannedBatch<'a>, rules: AppendRules<'_>) -> ShardAppendResult {
        let Self { shard, mut head, batch } = self;
        let PlannedBatch { mut plan, unstored: UnstoredSeries { unknown, rejected }, sums } = planned;
        // Exemplars or metadata that are already in memory may not be durable in the WAL yet.
        let logged = !plan.is_empty() || batch.has_auxiliary_data();
        let mut appended = ShardAppendResult { unknown, rejected, logged, ..ShardAppendResult::default() };
        if plan.is_empty() {
            return appended;
        }

        let before = head.bytes();
        let now_live = head.track_backfill(&plan, rules.room.live_from_ms);
        if !now_live.is_empty() {
            shard.index.read().set_backfilled(now_live, false);
        }
        if !plan.new_series.is_empty() {
            appended.new_series = shard.add_series(&mut head, &batch.tenant, plan.new_series.iter().copied());
        }
        head.insert_samples(&mut plan, rules.lateness, &mut appended);
        head.find_contested(batch, &plan, &mut appended);
        head.samples.sums.extend(sums.iter());
        head.recent_writes.add(&sums);
        appended.grown_bytes = head.bytes() - before;

        if batch.has_auxiliary_data() {
            let mut auxiliary = shard.auxiliary.lock();
            let dropped = &mut appended.dropped;
            for (series, labels, exemplar) in plan.exemplars {
                auxiliary.add_exemplar(
                    &batch.tenant,
                    (series, &labels),
                    exemplar.clone(),
                    rules.limits,
                    dropped,
                );
            }
            for metadata in plan.metadata {
                auxiliary.add_metadata(&batch.tenant, metadata.clone(), rules.limits, dropped);
            }
        }
        appended
    }
}
