//! Compares a batch with what the replicas already have, and encodes the difference.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;
use std::sync::Arc;

use bytes::Bytes;
use saturn_cluster::imports::protocol::BatchReport;
use saturn_cluster::imports::{ColumnCodec, HistoryEncoder, HistoryKey, SourceResolution, StoredSeries};
use saturn_cluster::{HistoryClient, HistoryError, ShardCopy, per_shard_limit};
use saturn_model::{Histogram, Labels, OverlapRule, SeriesColumns, ShardId, TimestampMs, is_retraction};

use super::batch::{Batch, BatchSeries, reject};
use super::replace::{Replacement, avoid_markers, replace};
use super::rounding::{self, Neighbors};
use crate::dedup::DedupInterval;
use crate::error::IngestError;

/// The stored samples of one series, from all replicas.
#[derive(Default)]
pub(super) struct Stored {
    samples: SeriesColumns,
    /// If they differ, the copy with the fewest samples. An earlier attempt may have reached only one replica.
    poorest: Option<SeriesColumns>,
    neighbors: Neighbors,
    is_live: bool,
}

impl Stored {
    /// Combines the copies of the series at a position in the lookup.
    pub(super) fn of(copies: &[ShardCopy], at: usize, codec: &mut ColumnCodec) -> Result<Self, IngestError> {
        let mut stored = Self::default();
        for series in copies.iter().filter_map(|copy| copy.series.get(at)) {
            stored.neighbors.before.extend(series.before.map(f64::from_bits));
            stored.neighbors.after.extend(series.after.map(f64::from_bits));
            stored.is_live |= series.is_live;
        }

        let mut encoded: Vec<&[u8]> =
            copies.iter().map(|copy| copy.series.get(at).map_or(&[][..], |series| &series.samples)).collect();
        encoded.dedup();
        let versions: Option<Vec<_>> =
            encoded.iter().map(|bytes| StoredSeries::decode(codec, bytes)).collect();
        let versions =
            versions.ok_or_else(|| IngestError::unavailable("a replica has sent damaged samples"))?;

        stored.combine(versions);
        Ok(stored)
    }

    fn combine(&mut self, mut versions: Vec<SeriesColumns>) {
        let count = |series: &&SeriesColumns| {
            series.len() + series.omitted.counts.iter().map(|count| *count as usize).sum::<usize>()
        };
        if versions.len() > 1 {
            self.poorest = versions.iter().min_by_key(count).cloned();
        }

        self.samples = versions.pop().unwrap_or_default();
        versions.iter().for_each(|other| self.samples.merge_downsampled(other));
    }

    /// The stored samples at the times of `raw`, if some replicas may lack them.
    fn to_rewrite(&self, raw: &SeriesColumns) -> SeriesColumns {
        let mut samples = SeriesColumns::default();
        if self.poorest.is_some() {
            samples.merge_raw(&self.samples);
            samples.retain(|time| {
                raw.timestamps.binary_search(&time).is_ok()
                    || raw.histograms.timestamps.binary_search(&time).is_ok()
            });
        }
        samples
    }
}

/// Reconciles the samples of a batch in one time range, shard by shard.
pub(super) struct Reconciler<'a> {
    batch: &'a Batch,
    times: RangeInclusive<i64>,
    codec: ColumnCodec,
    encoder: HistoryEncoder,
    /// The samples that series have just before `times`, where a replacement may have moved their first ones.
    earlier: BTreeMap<HistoryKey, Stored>,
    pub(super) result: Reconciled,
}

#[derive(Default)]
pub(super) struct Reconciled {
    pub(super) segments: BTreeMap<ShardId, Bytes>,
    /// The shards that get downsampled data, or may have got it from an earlier attempt.
    pub(super) with_tiers: BTreeSet<ShardId>,
    /// The samples whose slots lie before the time range.
    pub(super) moved: BTreeMap<HistoryKey, SeriesColumns>,
    pub(super) report: BatchReport,
}

impl<'a> Reconciler<'a> {
    pub(super) fn new(
        batch: &'a Batch,
        times: RangeInclusive<i64>,
        earlier: BTreeMap<HistoryKey, Stored>,
        report: BatchReport,
    ) -> Result<Self, IngestError> {
        let writer = &batch.request.writer;
        let encoder = writer.serving.engine.history_encoder(&writer.tenant.id, TimestampMs(*times.start()));
        let encoder = encoder.map_err(IngestError::invalid)?;
        Ok(Self {
            batch,
            times,
            codec: ColumnCodec::default(),
            encoder,
            earlier,
            result: Reconciled { report, ..Reconciled::default() },
        })
    }

    /// `copies` are the results of the lookup of `keys`.
    pub(super) fn add_shard(
        &mut self,
        shard: ShardId,
        keys: &[HistoryKey],
        copies: &[ShardCopy],
    ) -> Result<(), IngestError> {
        let batch = self.batch;
        let tenant = &batch.request.writer.tenant;
        let limit = tenant.limits.import_series_per_day_max;
        let series_max = per_shard_limit(limit, tenant.write_shards.at(*self.times.start()).len() as u64);
        let mut series_of_day = copies.iter().map(|copy| copy.series_of_day).max().unwrap_or(0);

        let others: usize = self.result.segments.values().map(Bytes::len).sum();
        let mut reserved = 0;
        for (at, key) in keys.iter().enumerate() {
            let series = &batch.series[key];
            let stored = Stored::of(copies, at, &mut self.codec)?;
            let versions = batch.samples(series, &self.times, &mut self.codec, &mut self.result.report)?;
            let samples: usize = versions.values().map(SeriesColumns::len).sum();
            if samples == 0 {
                continue;
            }

            if stored.samples.is_empty() && series_of_day >= series_max {
                let reason = format!(
                    "the day has reached the limit of {limit} series (tenant setting import_series_per_day_max) (err-saturn-import-series-limit)"
                );
                reject(&mut self.result.report, &series.labels, samples, &reason);
                continue;
            }
            series_of_day += u64::from(stored.samples.is_empty());
            self.add_series(shard, *key, versions, stored);

            if others + self.encoder.bytes() > HistoryClient::BYTES_MAX {
                return Err(HistoryError::TooLarge.into());
            }
            batch.request.reserve(2 * (self.encoder.bytes() - reserved))?;
            reserved = self.encoder.bytes();
        }

        let encoded = self.encoder.finish_shard();
        if !encoded.is_empty() {
            self.result.segments.insert(shard, encoded.into());
        }
        Ok(())
    }

    fn add_series(
        &mut self,
        shard: ShardId,
        key: HistoryKey,
        mut versions: BTreeMap<SourceResolution, SeriesColumns>,
        mut stored: Stored,
    ) {
        let series = &self.batch.series[&key];
        let is_written = !self.batch.request.parameters.dry_run;

        let mut raw = versions.remove(&SourceResolution::Raw).unwrap_or_default();
        raw.labels = series.labels.clone();
        let earlier = self.earlier.remove(&key).unwrap_or_default();
        if self.batch.request.parameters.replace {
            raw = self.replace_stored(raw, &stored, &earlier);
        } else {
            self.align(&mut raw, &stored.samples);
            if !stored.samples.has_gaps() && stored.samples.values.iter().any(|value| is_retraction(*value)) {
                stored.samples.merge_raw(&earlier.samples);
                avoid_markers(&mut raw, &mut stored.samples);
            }
            let rewritten = stored.to_rewrite(&raw);
            self.keep_new(series, &mut raw, &stored, SourceResolution::Raw);
            raw.merge_raw(&rewritten);
        }
        if is_written {
            if raw.time_bounds().is_some_and(|(first_ms, _)| first_ms < *self.times.start()) {
                self.result.moved.insert(key, raw.between(i64::MIN, self.times.start() - 1));
                raw.clip(*self.times.start(), *self.times.end(), false);
            }
            self.encoder.push(key, &raw);
        }

        let Some(coarsest) = versions.keys().last().copied() else { return };
        let all: usize = versions.values().map(SeriesColumns::len).sum();
        if !self.encoder.accepts_downsampled() {
            let reason = "downsampled data needs a day that is over, and a retention of at least two days";
            return reject(&mut self.result.report, &series.labels, all, reason);
        }

        let mut downsampled = SeriesColumns::merge_replicas(versions.into_values().collect());
        self.result.report.samples.covered += (all - downsampled.len()) as u64;

        // Downsampled data cannot be rewritten from what is stored, so a repeated batch must fill the poorest copy.
        if let Some(poorest) = stored.poorest.take().filter(|_| downsampled.is_original_of(&stored.samples)) {
            stored.samples = poorest;
        }
        stored.samples.merge_downsampled(&raw);
        self.keep_new(series, &mut downsampled, &stored, coarsest);
        if !is_written {
            return;
        }

        self.result.with_tiers.insert(shard);
        if !downsampled.is_empty() {
            self.encoder.push_downsampled(shard, &downsampled, coarsest);
        }
    }

    fn align(&mut self, raw: &mut SeriesColumns, stored: &SeriesColumns) {
        let dedup = DedupInterval::of(&self.batch.request.writer.tenant.limits);
        self.result.report.samples.dropped += dedup.align_history(raw, stored, *self.times.end()) as u64;
    }

    /// Returns the samples and markers that replace the stored ones, and reports the outcome.
    fn replace_stored(&mut self, mut new: SeriesColumns, stored: &Stored, earlier: &Stored) -> SeriesColumns {
        let labels = new.labels.clone();
        let parameters = self.batch.request.parameters;
        if stored.samples.has_gaps() && !new.is_empty() {
            let reason = "downsampled samples cannot be replaced: delete them first";
            reject(&mut self.result.report, &labels, new.len(), reason);
            return SeriesColumns::default();
        }

        self.align(&mut new, &SeriesColumns::default());
        self.restore_rounded(&mut new, stored);
        if stored.samples.is_empty() || new.is_empty() {
            self.count(&labels, new.len(), 0);
            return new;
        }

        let mut all = SeriesColumns::default();
        all.merge_raw(&earlier.samples);
        all.merge_raw(&stored.samples);
        let may_be_incomplete = stored.poorest.is_some() || earlier.poorest.is_some();
        let rewritten = if may_be_incomplete { all.clone() } else { SeriesColumns::default() };

        let (start, end) = (*self.times.start(), *self.times.end());
        let covered = parameters.start.unwrap_or(start).max(start)..=parameters.end.unwrap_or(end).min(end);
        let samples = new.len();
        let Replacement { mut changes, present, displaced, replaced } =
            replace(all, new, &covered, &self.times);
        if displaced > 0 {
            let reason = "no millisecond is free for a smaller value: delete the stored samples first";
            reject(&mut self.result.report, &labels, displaced, reason);
        }
        self.result.report.samples.present += present as u64;
        self.count(&labels, samples - present - displaced, present);
        *self.result.report.replaced.get_or_insert_default() += replaced as u64;

        changes.merge_raw(&rewritten);
        changes
    }

    /// If the source rounds values, leaves the latest ones to a live writer, and gives the others their exact stored values.
    fn restore_rounded(&mut self, new: &mut SeriesColumns, stored: &Stored) {
        if !self.batch.request.parameters.rounded {
            return;
        }
        if stored.is_live {
            let now_ms = self.batch.request.writer.ingest.clock.now_ms();
            self.result.report.samples.awaited +=
                rounding::remove_awaited(new, &stored.samples, now_ms) as u64;
        }
        rounding::restore_values(new, &stored.samples, &stored.neighbors);
    }

    /// Reports the new samples of a series, and the number with which verification must compare its metric.
    fn count(&mut self, labels: &Labels, stored: usize, present: usize) {
        let report = &mut self.result.report;
        report.samples.stored += stored as u64;
        let of_metric = report.metrics.entry(labels.metric_name().to_owned()).or_default();
        of_metric.stored += stored as u64;
        of_metric.present += present as u64;
    }

    /// If the stored data was downsampled from these samples, returns all of them, so that they replace it. The samples that it
    /// has kept must be equal, which excludes rounded values between exact ones.
    fn restore_omitted(&self, raw: &SeriesColumns, stored: &SeriesColumns) -> Option<SeriesColumns> {
        let is_thinned = !self.batch.request.writer.tenant.limits.dedup_interval.is_zero();
        if is_thinned || !stored.has_gaps() || !raw.is_original_of(stored) {
            return None;
        }

        let is_equal = |(time, kept): (&i64, &f64)| {
            raw.timestamps
                .binary_search(time)
                .ok()
                .is_none_or(|at| raw.values[at].to_bits() == kept.to_bits())
        };
        let is_equal_histogram = |(time, kept): (&i64, &Arc<Histogram>)| {
            let own = &raw.histograms;
            own.timestamps
                .binary_search(time)
                .ok()
                .is_none_or(|at| own.values[at].sum.to_bits() == kept.sum.to_bits())
        };
        let is_same = stored.timestamps.iter().zip(&stored.values).all(is_equal)
            && stored.histograms.timestamps.iter().zip(&stored.histograms.values).all(is_equal_histogram);
        is_same.then(|| raw.clone())
    }

    /// Removes the samples that must not be stored, and reports the outcome of all.
    fn keep_new(
        &mut self,
        series: &BatchSeries,
        new: &mut SeriesColumns,
        stored: &Stored,
        resolution: SourceResolution,
    ) {
        let parameters = self.batch.request.parameters;
        let is_raw = resolution == SourceResolution::Raw;
        let restored = is_raw.then(|| self.restore_omitted(new, &stored.samples)).flatten();
        let counts = &mut self.result.report.samples;
        let rule = match resolution {
            SourceResolution::Raw if series.has_replicas() => OverlapRule::Replica,
            SourceResolution::Raw if parameters.interleave => OverlapRule::Interleave,
            SourceResolution::Raw => OverlapRule::FillGaps,
            _ => OverlapRule::Downsampled { uncertainty_ms: resolution.ms() },
        };

        let is_displaced = is_raw && stored.samples.has_gaps() && !new.is_original_of(&stored.samples);
        let surplus = new.surplus_over(&stored.samples);
        let mut overlap = new.remove_overlap(&stored.samples, rule);

        // Downsampled data does not represent every sample that lies among its omitted ones.
        let absent = if is_displaced { overlap.present } else { surplus };
        let refilled = if restored.is_some() { absent } else { 0 };
        overlap.present -= absent;
        overlap.covered += absent - refilled;
        if series.is_of_pair && !parameters.dry_run {
            counts.dropped += (overlap.present + overlap.covered) as u64;
        } else {
            counts.present += overlap.present as u64;
            counts.covered += overlap.covered as u64;
        }

        self.restore_rounded(new, stored);
        self.count(&series.labels, new.len() + refilled, overlap.present);

        if let Some(restored) = restored {
            new.merge_raw(&restored);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_sample_beside_downsampled_data_stays_although_a_replica_lacks_it() {
        let version = |times: &[i64], value| {
            SeriesColumns::floats(Labels::empty(), times.to_vec(), vec![value; times.len()])
        };
        let mut versions = vec![version(&[0, 10, 50], 1.0), version(&[0, 10], 1.0)];
        versions[0].omitted.counts = vec![0, 9, 0];
        versions[1].omitted.counts = vec![0, 9];

        let mut stored = Stored::default();
        stored.combine(versions);
        assert_eq!(stored.samples.timestamps, [0, 10, 50]);
        assert_eq!(stored.to_rewrite(&version(&[50, 60], 5.0)).values, [1.0]);
    }
}
