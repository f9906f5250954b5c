//! Write batches: the samples of a request for one shard, in columns.
//!
//! The node that receives a write builds each batch once. The requests to all three replicas share it, and
//! storage appends it unchanged. A batch normally carries no labels: a replica that does not know a
//! fingerprint requests the labels of only that series (`docs/internals/data-format.md`, "append batch").

use std::collections::BTreeSet;
use std::sync::Arc;

use crate::{
    Exemplar, Fingerprint, Histogram, Labels, METRIC_NAME, MetricMetadata, Sample, ShardId, TenantId,
    TimestampMs, append_label_pair,
};

/// Samples of one shard. `sample_counts` says how many of the concatenated samples belong to
/// each series; within a series samples may come in any order.
#[derive(Clone, Debug)]
pub struct ShardBatch {
    /// The tenant that owns the metadata, and the series unless the batch is shared.
    pub tenant: TenantId,
    /// The tenant of each series if several tenants share the batch, and otherwise empty.
    pub series_tenants: Vec<TenantId>,
    /// The shard that every fingerprint of the batch belongs to.
    pub shard: ShardId,
    /// The fingerprint of each series.
    pub fingerprints: Vec<Fingerprint>,
    /// The number of float samples of each series in this batch.
    pub sample_counts: Vec<u32>,
    /// Timestamps of all float samples in milliseconds, grouped by series.
    pub timestamps: Vec<i64>,
    /// Values of all float samples, parallel to `timestamps`.
    pub values: Vec<f64>,
    /// The samples that are native histograms.
    pub histograms: BatchHistograms,
    /// Exemplars, each with the index of its series. Sorted by index, so those of one series are adjacent.
    pub exemplars: Vec<(u32, Exemplar)>,
    /// Metadata of metrics that belong to the shard (see [`ShardBatch::fingerprint_of_metric`]).
    pub metadata: Vec<MetricMetadata>,
    /// Labels of series that the receiver is not expected to know: (index of the series, labels),
    /// ascending by index.
    pub labels: Vec<(u32, Labels)>,
}

/// The native histograms of a batch. They have separate columns because few series have any.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct BatchHistograms {
    /// The index of each series that has histograms, ascending, and its number of histograms.
    pub series: Vec<(u32, u32)>,
    /// Timestamps of all histograms in milliseconds, grouped by series and in any order within a series.
    pub timestamps: Vec<i64>,
    /// Parallel to `timestamps`.
    pub values: Vec<Arc<Histogram>>,
}

/// The samples of one series of a batch that have lost a conflict: their timestamps keep another value.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LostSamples {
    /// The index of the series in the batch.
    pub series: u32,
    /// The number of lost samples.
    pub samples: u32,
    /// The timestamp of one of them.
    pub timestamp_ms: i64,
}

impl BatchHistograms {
    /// Adds a histogram to the series at `index`, which must not be below the index of any earlier call.
    pub fn push(&mut self, index: u32, timestamp: TimestampMs, histogram: Arc<Histogram>) {
        match self.series.last_mut() {
            Some((last, count)) if *last == index => *count += 1,
            _ => self.series.push((index, 1)),
        }
        self.timestamps.push(timestamp.0);
        self.values.push(histogram);
    }

    /// Iterates over the series that have histograms, in order: index, timestamps, histograms.
    pub fn iter(&self) -> impl Iterator<Item = (u32, &[i64], &[Arc<Histogram>])> {
        let mut at = 0;
        self.series.iter().map(move |(index, count)| {
            let range = at..at + *count as usize;
            at = range.end;
            (*index, &self.timestamps[range.clone()], &self.values[range])
        })
    }

    /// The number of histograms.
    pub fn len(&self) -> usize {
        self.timestamps.len()
    }

    /// Whether the batch has no histograms.
    pub fn is_empty(&self) -> bool {
        self.timestamps.is_empty()
    }

    /// Approximate size of the histograms in bytes.
    pub fn size_bytes(&self) -> usize {
        self.values.iter().map(|histogram| histogram.size_bytes()).sum()
    }

    fn is_consistent(&self, series: usize) -> bool {
        let counted: u64 = self.series.iter().map(|(_, count)| u64::from(*count)).sum();
        self.values.len() == self.timestamps.len()
            && counted == self.timestamps.len() as u64
            && self.series.last().is_none_or(|(index, _)| (*index as usize) < series)
            && self.series.is_sorted_by(|a, b| a.0 < b.0)
    }
}

impl ShardBatch {
    /// A batch without samples.
    pub fn new(tenant: TenantId, shard: ShardId) -> Self {
        Self {
            tenant,
            series_tenants: Vec::new(),
            shard,
            fingerprints: Vec::new(),
            sample_counts: Vec::new(),
            timestamps: Vec::new(),
            values: Vec::new(),
            histograms: BatchHistograms::default(),
            exemplars: Vec::new(),
            metadata: Vec::new(),
            labels: Vec::new(),
        }
    }

    /// The fingerprint that decides the shard of a metric's metadata: that of a series with this name and no
    /// other labels.
    pub fn fingerprint_of_metric(tenant: &TenantId, metric: &str) -> Fingerprint {
        let mut encoded = String::with_capacity(metric.len() + 16);
        append_label_pair(&mut encoded, METRIC_NAME, metric);
        Fingerprint::of(tenant, &encoded)
    }

    /// Reserves capacity for `series` more series with one sample each.
    pub fn reserve(&mut self, series: usize) {
        self.fingerprints.reserve(series);
        self.sample_counts.reserve(series);
        self.timestamps.reserve(series);
        self.values.reserve(series);
    }

    /// Starts the next series.
    pub fn push_series(&mut self, fingerprint: Fingerprint) {
        self.fingerprints.push(fingerprint);
        self.sample_counts.push(0);
    }

    /// Adds a sample to the series started last.
    ///
    /// # Panics
    /// If no series was started.
    #[inline]
    pub fn push_sample(&mut self, sample: Sample) {
        let count = self.sample_counts.last_mut();
        *count.expect("a series was started before its samples") += 1;
        self.timestamps.push(sample.timestamp.0);
        self.values.push(sample.value);
    }

    /// Adds a native histogram to the series started last.
    ///
    /// # Panics
    /// If no series was started.
    pub fn push_histogram(&mut self, timestamp: TimestampMs, histogram: Arc<Histogram>) {
        self.histograms.push(self.last_series(), timestamp, histogram);
    }

    /// Adds an exemplar to the series started last.
    ///
    /// # Panics
    /// If no series was started.
    pub fn push_exemplar(&mut self, exemplar: Exemplar) {
        self.exemplars.push((self.last_series(), exemplar));
    }

    fn last_series(&self) -> u32 {
        let last = self.series_count().checked_sub(1).expect("a series was started before what it has");
        u32::try_from(last).expect("a batch has fewer than 2^32 series")
    }

    /// The number of series in the batch.
    pub fn series_count(&self) -> usize {
        self.fingerprints.len()
    }

    /// Whether each series has its own tenant.
    pub fn is_shared(&self) -> bool {
        !self.series_tenants.is_empty()
    }

    /// The tenant of the series at an index.
    pub fn tenant_of(&self, series: usize) -> &TenantId {
        self.series_tenants.get(series).unwrap_or(&self.tenant)
    }

    /// Calls `visit` with the timestamps of all samples, in runs that each belong to one tenant.
    pub fn visit_timestamps<'a>(&'a self, mut visit: impl FnMut(&'a TenantId, &[i64])) {
        if !self.is_shared() {
            visit(&self.tenant, &self.timestamps);
            return visit(&self.tenant, &self.histograms.timestamps);
        }

        let mut start = 0;
        let mut end = 0;
        for (index, tenant) in self.series_tenants.iter().enumerate() {
            end += self.sample_counts[index] as usize;
            if self.series_tenants.get(index + 1) != Some(tenant) {
                visit(tenant, &self.timestamps[start..end]);
                start = end;
            }
        }
        for (index, timestamps, _) in self.histograms.iter() {
            visit(self.tenant_of(index as usize), timestamps);
        }
    }

    /// The timestamp of the earliest sample.
    pub fn earliest_ms(&self) -> Option<i64> {
        self.timestamps.iter().chain(&self.histograms.timestamps).min().copied()
    }

    /// The number of samples in the batch, floats and histograms together.
    pub fn sample_count(&self) -> usize {
        self.timestamps.len() + self.histograms.len()
    }

    /// The number of samples of the series at these indexes, floats and histograms together.
    pub fn samples_of(&self, series: &[u32]) -> usize {
        let floats = series.iter().filter_map(|index| self.sample_counts.get(*index as usize));
        let wanted: BTreeSet<&u32> = series.iter().collect();
        let histograms = self.histograms.series.iter().filter(|(index, _)| wanted.contains(index));
        floats.chain(histograms.map(|(_, count)| count)).map(|count| *count as usize).sum()
    }

    /// Whether the batch has exemplars or metadata.
    pub fn has_auxiliary_data(&self) -> bool {
        !self.exemplars.is_empty() || !self.metadata.is_empty()
    }

    /// Approximate size of the exemplars and metadata in bytes.
    pub fn auxiliary_bytes(&self) -> usize {
        let exemplars: usize = self.exemplars.iter().map(|(_, exemplar)| exemplar.size_bytes()).sum();
        exemplars + self.metadata.iter().map(MetricMetadata::size_bytes).sum::<usize>()
    }

    /// Iterates over the series in order: index, fingerprint, and the timestamps and values of the floats.
    pub fn series(&self) -> impl Iterator<Item = (usize, Fingerprint, &[i64], &[f64])> {
        let mut at = 0;
        self.fingerprints.iter().zip(&self.sample_counts).enumerate().map(
            move |(index, (fingerprint, count))| {
                let range = at..at + *count as usize;
                at = range.end;
                (index, *fingerprint, &self.timestamps[range.clone()], &self.values[range])
            },
        )
    }

    /// Adds everything in `other`, which must have the same tenant and shard. A series may then occur twice.
    ///
    /// # Panics
    /// If the batch has 2^32 series.
    pub fn append(&mut self, other: &Self) {
        fn moved<T: Clone>(first: u32) -> impl Fn(&(u32, T)) -> (u32, T) {
            move |(index, item)| (first + index, item.clone())
        }
        let first = u32::try_from(self.series_count()).expect("a batch has fewer than 2^32 series");
        if self.is_shared() || other.is_shared() {
            self.series_tenants.resize(self.series_count(), self.tenant.clone());
            self.series_tenants.extend((0..other.series_count()).map(|index| other.tenant_of(index).clone()));
        }

        self.fingerprints.extend_from_slice(&other.fingerprints);
        self.sample_counts.extend_from_slice(&other.sample_counts);
        self.timestamps.extend_from_slice(&other.timestamps);
        self.values.extend_from_slice(&other.values);
        self.histograms.series.extend(other.histograms.series.iter().map(moved(first)));
        self.histograms.timestamps.extend_from_slice(&other.histograms.timestamps);
        self.histograms.values.extend_from_slice(&other.histograms.values);
        self.exemplars.extend(other.exemplars.iter().map(moved(first)));
        self.metadata.extend_from_slice(&other.metadata);
        self.labels.extend(other.labels.iter().map(moved(first)));
    }

    /// Like [`Self::subset`], but each series carries the labels that `labels_of` returns for it.
    pub fn subset_with_labels(&self, indexes: &[u32], labels_of: impl FnMut(u32) -> Labels) -> Self {
        let mut subset = self.subset(indexes);
        subset.labels =
            (0..).zip(indexes.iter().copied().map(labels_of)).take(subset.series_count()).collect();
        subset
    }

    /// Returns a batch with only the series at `indexes` (ascending) and without metadata.
    pub fn subset(&self, indexes: &[u32]) -> Self {
        let mut subset = Self::new(self.tenant.clone(), self.shard);
        let mut wanted = indexes.iter().copied().peekable();
        let mut histograms = self.histograms.iter().peekable();
        let mut exemplars = self.exemplars.iter().peekable();
        for (index, fingerprint, timestamps, values) in self.series() {
            let Some(next) = wanted.next_if(|next| *next as usize == index) else {
                continue;
            };
            let position = subset.fingerprints.len();
            subset.push_series(fingerprint);
            subset.series_tenants.extend(self.series_tenants.get(index).cloned());
            for (timestamp, value) in timestamps.iter().zip(values) {
                subset.push_sample(Sample { timestamp: TimestampMs(*timestamp), value: *value });
            }
            let position = u32::try_from(position).expect("a batch has fewer than 2^32 series");
            while histograms.next_if(|(index, ..)| *index < next).is_some() {}
            if let Some((_, timestamps, values)) = histograms.next_if(|(index, ..)| *index == next) {
                for (timestamp, value) in timestamps.iter().zip(values) {
                    subset.push_histogram(TimestampMs(*timestamp), Arc::clone(value));
                }
            }
            while exemplars.next_if(|(index, _)| *index < next).is_some() {}
            while let Some((_, exemplar)) = exemplars.next_if(|(index, _)| *index == next) {
                subset.push_exemplar(exemplar.clone());
            }
            if let Ok(at) = self.labels.binary_search_by_key(&next, |(index, _)| *index) {
                subset.labels.push((position, self.labels[at].1.clone()));
            }
        }
        subset
    }

    /// Whether the columns are consistent: the counts add up, and labels refer to series in ascending order.
    pub fn is_consistent(&self) -> bool {
        let counted: u64 = self.sample_counts.iter().map(|n| u64::from(*n)).sum();
        let series = self.fingerprints.len();
        self.sample_counts.len() == series
            && (!self.is_shared() || self.series_tenants.len() == series)
            && self.values.len() == self.timestamps.len()
            && counted == self.timestamps.len() as u64
            && self.histograms.is_consistent(series)
            && self.exemplars.last().is_none_or(|(index, _)| (*index as usize) < series)
            && self.exemplars.is_sorted_by_key(|(index, _)| *index)
            && self.labels.iter().all(|(index, _)| (*index as usize) < series)
            && self.labels.windows(2).all(|pair| pair[0].0 < pair[1].0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn sample(timestamp: i64, value: f64) -> Sample {
        Sample { timestamp: TimestampMs(timestamp), value }
    }

    #[test]
    fn a_subset_keeps_samples_and_gains_labels() {
        let mut batch = ShardBatch::new(TenantId::new("t").expect("valid"), ShardId(3));
        for series in 0..4_u32 {
            batch.push_series(Fingerprint(u128::from(series)));
            for i in 0..series {
                batch.push_sample(sample(i64::from(i), f64::from(series)));
            }
            if series % 3 == 0 {
                let histogram = Histogram { count: f64::from(series), ..Histogram::default() };
                batch.push_histogram(TimestampMs(9), histogram.into());
            }
            for second in 0..series {
                let (timestamp, labels) = (TimestampMs(i64::from(second)), Labels::empty());
                batch.push_exemplar(Exemplar { timestamp, value: f64::from(series), labels });
            }
        }
        assert!(batch.is_consistent());
        let labels = |i: u32| Labels::from_pairs([("i", i.to_string().as_str())]).expect("valid");
        let subset = batch.subset_with_labels(&[1, 3], labels);
        assert!(subset.is_consistent());
        assert_eq!(subset.fingerprints, [Fingerprint(1), Fingerprint(3)]);
        assert_eq!(subset.sample_counts, [1, 3]);
        assert_eq!(subset.values, [1.0, 3.0, 3.0, 3.0]);
        assert_eq!(subset.histograms.series, [(1, 1)]);
        assert_eq!(subset.histograms.values[0].count, 3.0);
        let exemplars = subset.exemplars.iter().map(|(index, exemplar)| (*index, exemplar.value));
        assert_eq!(exemplars.collect::<Vec<_>>(), [(0, 1.0), (1, 3.0), (1, 3.0), (1, 3.0)]);
        assert_eq!((batch.sample_count(), subset.sample_count()), (8, 5));
        assert_eq!(subset.labels, [(0, labels(1)), (1, labels(3))]);

        batch.append(&subset);
        assert!(batch.is_consistent());
        assert_eq!(batch.labels, [(4, labels(1)), (5, labels(3))]);
        assert_eq!(
            format!("{:?}", batch.subset_with_labels(&[4, 5], |i| labels(2 * i - 7))),
            format!("{subset:?}")
        );
    }
}
