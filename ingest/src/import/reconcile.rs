//! Removes from a batch what the replicas already have, and encodes the rest.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;

use bytes::Bytes;
use saturn_cluster::{HistoryClient, HistoryError, ShardCopy, per_shard_limit};
use saturn_model::{OverlapRule, SeriesColumns, ShardId, TimestampMs};
use saturn_proto::import::BatchReport;
use saturn_storage::{ColumnCodec, HistoryEncoder, HistoryKey, SourceResolution, StoredSeries};

use super::batch::{Batch, BatchSeries, reject};
use super::rounding::{self, Neighbors};
use crate::dedup::DedupInterval;
use crate::error::IngestError;

/// What the replicas have of one series.
#[derive(Default)]
struct Stored {
    samples: SeriesColumns,
    /// Whether they differ. An earlier attempt may have reached only one of them, so the samples are written again.
    needs_rewrite: bool,
    neighbors: Neighbors,
    is_live: bool,
}

impl Stored {
    /// Combines the copies of the series at a position in the lookup.
    fn of(copies: &[ShardCopy], at: usize, codec: &mut ColumnCodec) -> Result<Self, IngestError> {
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
        let mut versions =
            versions.ok_or_else(|| IngestError::unavailable("a replica has sent damaged samples"))?;

        if versions.iter().any(SeriesColumns::has_gaps) {
            // Downsampled data cannot be rewritten from its samples, so the batch must fill the poorest copy.
            let count = |series: &SeriesColumns| {
                series.len() + series.omitted.counts.iter().map(|count| *count as usize).sum::<usize>()
            };
            stored.samples = versions.into_iter().min_by_key(count).unwrap_or_default();
        } else {
            stored.samples = versions.pop().unwrap_or_default();
            stored.samples.omitted.clear();
            stored.samples.histograms.omitted.clear();
            stored.needs_rewrite = !versions.is_empty();
            versions.iter().for_each(|other| stored.samples.merge_raw(other));
        }
        Ok(stored)
    }
}

/// Reconciles the samples of a batch in one time range, shard by shard.
pub(super) struct Reconciler<'a> {
    batch: &'a Batch,
    times: RangeInclusive<i64>,
    codec: ColumnCodec,
    encoder: HistoryEncoder,
    pub(super) segments: BTreeMap<ShardId, Bytes>,
    pub(super) report: BatchReport,
}

impl<'a> Reconciler<'a> {
    pub(super) fn new(
        batch: &'a Batch,
        times: RangeInclusive<i64>,
        report: BatchReport,
    ) -> Result<Self, IngestError> {
        let writer = &batch.request.writer;
        let encoder = writer.serving.engine.history_encoder(&writer.tenant.id, TimestampMs(*times.start()));
        let encoder = encoder.map_err(IngestError::invalid)?;
        Ok(Self { batch, times, codec: ColumnCodec::default(), encoder, segments: BTreeMap::new(), report })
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

        let others: usize = self.segments.values().map(Bytes::len).sum();
        let mut reserved = 0;
        for (at, key) in keys.iter().enumerate() {
            let series = &batch.series[key];
            let stored = Stored::of(copies, at, &mut self.codec)?;
            let versions = batch.samples(series, &self.times, &mut self.codec, &mut self.report)?;
            let samples: usize = versions.values().map(SeriesColumns::len).sum();
            if samples == 0 {
                continue;
            }

            if stored.samples.is_empty() && series_of_day >= series_max {
                let reason = format!(
                    "the day has reached the limit of {limit} series (tenant setting import_series_per_day_max) (err-saturn-import-series-limit)"
                );
                reject(&mut self.report, &series.labels, samples, &reason);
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
            self.segments.insert(shard, encoded.into());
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
        self.keep_new(series, &mut raw, &stored, SourceResolution::Raw);
        if stored.needs_rewrite {
            raw.merge_raw(&stored.samples);
        }
        if is_written {
            self.encoder.push(key, &raw);
        }

        let Some(coarsest) = versions.keys().last().copied() else { return };
        let all: usize = versions.values().map(SeriesColumns::len).sum();
        if !self.encoder.accepts_downsampled() {
            let reason = "downsampled data needs a day that is over, and a retention of at least two days";
            return reject(&mut self.report, &series.labels, all, reason);
        }

        let mut downsampled = SeriesColumns::merge_replicas(versions.into_values().collect());
        self.report.samples.covered += (all - downsampled.len()) as u64;
        stored.samples.merge_downsampled(&raw);
        self.keep_new(series, &mut downsampled, &stored, coarsest);
        if is_written && !downsampled.is_empty() {
            self.encoder.push_downsampled(shard, &downsampled, coarsest);
        }
    }

    /// Removes the samples that must not be stored, and reports the outcome of all.
    fn keep_new(
        &mut self,
        series: &BatchSeries,
        new: &mut SeriesColumns,
        stored: &Stored,
        resolution: SourceResolution,
    ) {
        let writer = &self.batch.request.writer;
        let parameters = self.batch.request.parameters;
        let counts = &mut self.report.samples;
        let rule = match resolution {
            SourceResolution::Raw if series.has_replicas() => OverlapRule::Replica,
            SourceResolution::Raw if parameters.interleave => OverlapRule::Interleave,
            SourceResolution::Raw => OverlapRule::FillGaps,
            _ => OverlapRule::Downsampled { uncertainty_ms: resolution.ms() },
        };

        if resolution == SourceResolution::Raw {
            counts.dropped +=
                DedupInterval::of(&writer.tenant.limits).thin_history(new, &stored.samples) as u64;
        }
        let overlap = new.remove_overlap(&stored.samples, rule);
        if series.is_of_pair {
            counts.dropped += (overlap.present + overlap.covered) as u64;
        } else {
            counts.present += overlap.present as u64;
            counts.covered += overlap.covered as u64;
        }

        if parameters.rounded && stored.is_live {
            counts.awaited +=
                rounding::remove_awaited(new, &stored.samples, writer.ingest.clock.now_ms()) as u64;
        }
        if parameters.rounded {
            rounding::restore_values(new, &stored.samples, &stored.neighbors);
        }

        counts.stored += new.len() as u64;
        let of_metric = self.report.metrics.entry(series.labels.metric_name().to_owned()).or_default();
        of_metric.stored += new.len() as u64;
        of_metric.present += overlap.present as u64;
    }
}
