//! Plans an append: determines which series of a batch are new and which are rejected.

use std::collections::HashMap;

use saturn_model::{Fingerprint, ShardBatch};

use super::Head;
use crate::error::StorageError;
use crate::exchange::hash::SeriesHash;
use crate::head::index::Index;
use crate::head::recent_writes::BatchSums;
use crate::head::series_quota::{SeriesQuota, UnstoredSeries};
use crate::wal::AppendPlan;

/// A series with this many old samples in one batch is summed as a backfill.
const BACKFILL_SAMPLES_MIN: usize = 120;

impl Head {
    /// Decides which parts of the batch to store, and sums the hashes of their samples. Does not modify the
    /// head.
    pub(super) fn plan<'a>(
        &self,
        batch: &'a ShardBatch,
        known_series: &Index,
        quota: &mut SeriesQuota<'_, 'a>,
    ) -> Result<(AppendPlan<'a>, UnstoredSeries, BatchSums), StorageError> {
        let tenant = known_series.position_of(&batch.tenant);
        let belongs_to = |series: u32, position: u32| match batch.series_tenants.get(series as usize) {
            Some(own) => own == known_series.tenant_at(position),
            None => tenant == Some(position),
        };

        let first_new = self.next_ordinal;
        let mut unstored = UnstoredSeries::default();
        let mut sums = BatchSums::default();
        let mut plan = AppendPlan {
            shard: batch.shard,
            tenant: &batch.tenant,
            first_new,
            new_series: Vec::new(),
            series: Vec::with_capacity(batch.series_count()),
            timestamps: &batch.timestamps,
            values: &batch.values,
            runs: Vec::new(),
            histograms: Vec::with_capacity(batch.histograms.series.len()),
            histogram_columns: &batch.histograms,
            exemplars: Vec::new(),
            metadata: Vec::new(),
        };
        let mut histograms = batch.histograms.series.iter().peekable();
        let mut histograms_at = 0;
        let mut new_ordinals: HashMap<Fingerprint, u32> = HashMap::new();
        let mut labels = batch.labels.iter().peekable();
        let (mut at, mut next) = (0, 0);
        for (index, (fingerprint, count)) in
            (0_u32..).zip(batch.fingerprints.iter().zip(&batch.sample_counts))
        {
            let range = at..at + *count as usize;
            at = range.end;
            let own_histograms =
                histograms.next_if(|(i, _)| *i == index).map_or(0, |(_, count)| *count as usize);
            let histogram_range = histograms_at..histograms_at + own_histograms;
            histograms_at = histogram_range.end;
            let own_labels = labels.next_if(|(i, _)| *i == index).map(|(_, labels)| labels);
            let newest_ms = || {
                let histogram_times = &batch.histograms.timestamps[histogram_range.clone()];
                batch.timestamps[range.clone()].iter().chain(histogram_times).max().copied()
            };
            let ordinal = match self.series_refs.get_next(fingerprint.0, &mut next) {
                Some(known) if belongs_to(index, known.tenant) => {
                    if self.backfill.contains(known.ordinal)
                        && newest_ms().is_some_and(|newest_ms| quota.is_live(newest_ms))
                        && let Some(series) = known_series.get(known.ordinal)
                        && let Err(limit) = quota.admit_as_live(&series.labels())
                    {
                        unstored.rejected.push((index, limit));
                        continue;
                    }
                    known.ordinal
                }
                Some(_) => {
                    let tenant = batch.tenant_of(index as usize);
                    let reason = format!("series {fingerprint} does not belong to tenant {tenant}");
                    return Err(StorageError::Invalid { reason });
                }
                None => match (new_ordinals.get(fingerprint), own_labels) {
                    (Some(ordinal), _) => *ordinal,
                    (None, Some(labels)) => {
                        if let Err(limit) = quota.admit(labels, newest_ms()) {
                            unstored.rejected.push((index, limit));
                            continue;
                        }
                        let offset =
                            u32::try_from(plan.new_series.len()).map_err(|_| too_many_series(batch))?;
                        let ordinal = first_new.checked_add(offset).ok_or_else(|| too_many_series(batch))?;
                        plan.new_series.push((*fingerprint, labels));
                        new_ordinals.insert(*fingerprint, ordinal);
                        ordinal
                    }
                    (None, None) => {
                        unstored.unknown.push(index);
                        continue;
                    }
                },
            };
            let series = SeriesHash::of(*fingerprint);
            if !range.is_empty() {
                let hashes = series.floats((&batch.timestamps[range.clone()], &batch.values[range.clone()]));
                if range.len() >= BACKFILL_SAMPLES_MIN && !newest_ms().is_some_and(|time| quota.is_live(time))
                {
                    sums.extend_by_backfill(hashes);
                } else {
                    sums.extend(hashes);
                }
                plan.series.push((ordinal, range));
            }
            if !histogram_range.is_empty() {
                let (columns, range) = (&batch.histograms, histogram_range.clone());
                sums.extend(series.histograms((&columns.timestamps[range.clone()], &columns.values[range])));
                plan.histograms.push((ordinal, histogram_range));
            }
        }
        sums.combine();
        Ok((plan, unstored, sums))
    }

    /// Marks the plan's new series as backfilled if they have only old samples, and series with recent ones as live. Returns
    /// the existing series that have become live.
    pub(super) fn track_backfill(&mut self, plan: &AppendPlan<'_>, live_from_ms: i64) -> Vec<u32> {
        let mut now_live = Vec::new();
        if self.backfill.is_empty() && plan.new_series.is_empty() {
            return now_live;
        }

        for (series, timestamps) in
            [(&plan.series, plan.timestamps), (&plan.histograms, &plan.histogram_columns.timestamps[..])]
        {
            for (ordinal, range) in series {
                if timestamps[range.clone()].iter().any(|time| *time >= live_from_ms) {
                    if self.backfill.remove(*ordinal) && *ordinal < plan.first_new {
                        now_live.push(*ordinal);
                    }
                } else if *ordinal >= plan.first_new {
                    self.backfill.insert(*ordinal);
                }
            }
        }
        now_live
    }
}

fn too_many_series(batch: &ShardBatch) -> StorageError {
    StorageError::Invalid {
        reason: format!("shard {} cannot accept new series: all series IDs are in use", batch.shard),
    }
}
