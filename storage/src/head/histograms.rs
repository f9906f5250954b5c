//! The in-memory native histograms of one shard, which are stored separately from the floats.
//!
//! A histogram is about thirty times as large as a float. Where memory is counted in samples, it therefore
//! counts as the number of floats that fit into its bytes ([`weight`]). This module does not resolve
//! conflicts between a float and a histogram with the same timestamp: the code that merges them does, by the
//! rule of [`saturn_model::resolve`].

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;

use saturn_model::{Histogram, SeriesColumns, merge_histograms, resolve_histograms};

use crate::conflicts::Conflicts;

/// Bytes of a float sample in memory, time included.
const SAMPLE_BYTES: usize = 16;

/// The number of samples that a histogram counts as in memory accounting.
fn weight(histogram: &Histogram) -> usize {
    histogram.size_bytes().div_ceil(SAMPLE_BYTES)
}

/// The histograms of a batch by ordinal. `series` has the range of each entry in the columns. Inserting the entries of one
/// series separately would take quadratic time if they are out of order.
pub(crate) fn by_series(
    series: &[(u32, Range<usize>)],
    timestamps: &[i64],
    values: &[Arc<Histogram>],
) -> Vec<(u32, Vec<i64>, Vec<Arc<Histogram>>)> {
    let mut entries = series.to_vec();
    entries.sort_by_key(|(ordinal, _)| *ordinal);
    let join = |entries: &[(u32, Range<usize>)]| {
        let positions = entries.iter().flat_map(|(_, range)| range.clone());
        let (timestamps, values) = positions.map(|at| (timestamps[at], Arc::clone(&values[at]))).unzip();
        (entries[0].0, timestamps, values)
    };
    entries.chunk_by(|a, b| a.0 == b.0).map(join).collect()
}

/// The histograms of one series: strictly ascending timestamps, and parallel values.
#[derive(Clone, Debug, Default)]
struct HistogramBuffer {
    timestamps: Vec<i64>,
    values: Vec<Arc<Histogram>>,
}

/// Histograms by ordinal of their series.
#[derive(Clone, Debug, Default)]
pub(crate) struct HistogramBuffers {
    buffers: BTreeMap<u32, HistogramBuffer>,
    /// The keys of `buffers`. Each appended float looks up its series here.
    ordinals: foldhash::HashSet<u32>,
    /// Sum of the weights of all histograms.
    weight: usize,
}

/// The histograms in memory: those that a flush is writing, and newer ones.
#[derive(Debug, Default)]
pub(crate) struct HistogramHead {
    current: HistogramBuffers,
    flushing: Option<Arc<HistogramBuffers>>,
}

impl HistogramBuffer {
    fn weight(&self) -> usize {
        self.values.iter().map(|histogram| weight(histogram)).sum()
    }

    /// Adds a histogram.
    fn insert(&mut self, timestamp: i64, value: &Arc<Histogram>) {
        if self.timestamps.last().is_none_or(|last| *last < timestamp) {
            self.timestamps.push(timestamp);
            self.values.push(Arc::clone(value));
            return;
        }
        match self.timestamps.binary_search(&timestamp) {
            Ok(at) => self.values[at] = Arc::clone(resolve_histograms(&self.values[at], value)),
            Err(at) => {
                self.timestamps.insert(at, timestamp);
                self.values.insert(at, Arc::clone(value));
            }
        }
    }

    fn merge(&mut self, other: &Self) {
        let own = (self.timestamps.as_slice(), self.values.as_slice());
        (self.timestamps, self.values) = merge_histograms(own, (&other.timestamps, &other.values));
    }

    fn range(&self, start: i64, end: i64) -> (&[i64], &[Arc<Histogram>]) {
        let from = self.timestamps.partition_point(|t| *t < start);
        let to = self.timestamps.partition_point(|t| *t <= end).max(from);
        (&self.timestamps[from..to], &self.values[from..to])
    }
}

impl HistogramBuffers {
    /// Adds histograms of a series, in any order. Returns the number of new timestamps.
    fn append(&mut self, ordinal: u32, timestamps: &[i64], values: &[Arc<Histogram>]) -> usize {
        if timestamps.is_empty() {
            return 0;
        }
        self.ordinals.insert(ordinal);
        let buffer = self.buffers.entry(ordinal).or_default();
        let before = buffer.timestamps.len();
        let newer = timestamps.is_sorted_by(|a, b| a < b) && buffer.timestamps.last() < timestamps.first();
        if newer {
            buffer.timestamps.extend_from_slice(timestamps);
            buffer.values.extend_from_slice(values);
            self.weight += values.iter().map(|histogram| weight(histogram)).sum::<usize>();
        } else {
            self.weight -= buffer.weight();
            let mut order: Vec<usize> = (0..timestamps.len()).collect();
            order.sort_by_key(|at| timestamps[*at]);
            let mut sorted = HistogramBuffer::default();
            for at in order {
                sorted.insert(timestamps[at], &values[at]);
            }
            buffer.merge(&sorted);
            self.weight += buffer.weight();
        }
        buffer.timestamps.len() - before
    }

    fn merge(&mut self, other: &Self) {
        for (ordinal, buffer) in &other.buffers {
            self.append(*ordinal, &buffer.timestamps, &buffer.values);
        }
    }

    /// The number of samples that the histograms count as in memory accounting.
    pub(crate) fn weight(&self) -> usize {
        self.weight
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.buffers.is_empty()
    }

    /// The histograms of a series from `start` to `end`, both inclusive.
    pub(crate) fn range(&self, ordinal: u32, start: i64, end: i64) -> (&[i64], &[Arc<Histogram>]) {
        self.buffers.get(&ordinal).map_or((&[], &[]), |buffer| buffer.range(start, end))
    }

    /// The series, and the times of their histograms.
    pub(crate) fn times(&self) -> impl Iterator<Item = (u32, &[i64])> {
        self.buffers.iter().map(|(ordinal, buffer)| (*ordinal, buffer.timestamps.as_slice()))
    }
}

impl HistogramHead {
    /// Adds histograms of a series. Returns the number of new timestamps.
    pub(crate) fn append(&mut self, ordinal: u32, timestamps: &[i64], values: &[Arc<Histogram>]) -> usize {
        self.current.append(ordinal, timestamps, values)
    }

    /// The conflicts that appending these histograms would resolve.
    pub(crate) fn conflicts(&self, ordinal: u32, timestamps: &[i64], values: &[Arc<Histogram>]) -> Conflicts {
        let mut conflicts = Conflicts::default();
        let mut order: Vec<usize> = (0..timestamps.len()).collect();
        order.sort_by_key(|at| timestamps[*at]);
        for same in order.chunk_by(|a, b| timestamps[*a] == timestamps[*b]) {
            let timestamp = timestamps[same[0]];
            let known = self.current.range(ordinal, timestamp, timestamp).1.first();
            let first = known.unwrap_or(&values[same[0]]);
            let others = &same[usize::from(known.is_none())..];
            others.iter().for_each(|at| conflicts.compare_histograms(timestamp, first, &values[*at]));
        }
        conflicts
    }

    /// See [`HistogramBuffers::weight`]. Excludes histograms that are being flushed.
    pub(crate) fn weight(&self) -> usize {
        self.current.weight
    }

    /// Whether no histograms are waiting for a flush.
    pub(crate) fn is_empty(&self) -> bool {
        self.current.is_empty()
    }

    /// Whether there are histograms, including those being flushed.
    pub(crate) fn has_any(&self) -> bool {
        self.parts().any(|buffers| !buffers.is_empty())
    }

    /// Whether the series has no histograms waiting for a flush.
    pub(crate) fn lacks(&self, ordinal: u32) -> bool {
        !self.current.ordinals.contains(&ordinal)
    }

    /// The series with histograms waiting for a flush, each with its latest timestamp.
    pub(crate) fn latest(&self) -> impl Iterator<Item = (u32, i64)> {
        self.current.times().filter_map(|(ordinal, times)| Some((ordinal, *times.last()?)))
    }

    /// Copies the histograms that are waiting for a flush.
    pub(crate) fn copy(&self) -> HistogramBuffers {
        self.current.clone()
    }

    /// Sets all histograms aside for a flush.
    pub(crate) fn begin_flush(&mut self) -> Arc<HistogramBuffers> {
        let taken = Arc::new(std::mem::take(&mut self.current));
        self.flushing = Some(Arc::clone(&taken));
        taken
    }

    /// Drops the histograms that were set aside, once they are on disk.
    pub(crate) fn finish_flush(&mut self) {
        self.flushing = None;
    }

    /// Restores the histograms that were set aside, after a failed flush.
    pub(crate) fn abort_flush(&mut self) {
        if let Some(taken) = self.flushing.take() {
            self.current.merge(&taken);
        }
    }

    fn parts(&self) -> impl Iterator<Item = &HistogramBuffers> {
        self.flushing.as_deref().into_iter().chain([&self.current])
    }

    /// Whether the series has a histogram from `start` to `end`, both inclusive.
    pub(crate) fn touches(&self, ordinal: u32, start: i64, end: i64) -> bool {
        self.parts().any(|buffers| !buffers.range(ordinal, start, end).0.is_empty())
    }

    /// The first and last timestamp of a series, separately for the histograms being flushed and for newer
    /// ones.
    pub(crate) fn bounds(&self, ordinal: u32) -> impl Iterator<Item = (i64, i64)> {
        self.parts().filter_map(move |buffers| {
            let timestamps = buffers.range(ordinal, i64::MIN, i64::MAX).0;
            Some((*timestamps.first()?, *timestamps.last()?))
        })
    }

    /// Adds the histograms of a series from `start` to `end`, both inclusive.
    pub(crate) fn add_range(&self, ordinal: u32, start: i64, end: i64, columns: &mut SeriesColumns) {
        for buffers in self.parts() {
            let (timestamps, values) = buffers.range(ordinal, start, end);
            columns.merge_histograms(timestamps, values);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn histogram(count: u8) -> Arc<Histogram> {
        let buckets = (0..i32::from(count % 4)).map(|index| (index, 1.0));
        let positive = saturn_model::Buckets::from_indexed(buckets);
        Arc::new(Histogram { count: f64::from(count), positive, ..Histogram::default() })
    }

    proptest! {
        #[test]
        fn head_behaves_like_a_map_across_flushes(
            steps in proptest::collection::vec(
                (proptest::collection::vec((0_i64..40, any::<u8>()), 0..9), 0_u8..6), 1..12,
            ),
        ) {
            let mut model: BTreeMap<i64, u8> = BTreeMap::new();
            let (mut head, mut flushing) = (HistogramHead::default(), false);
            let mut new = 0;
            for (batch, step) in steps {
                for (time, count) in &batch {
                    let best = model.entry(*time).or_insert(*count);
                    *best = (*best).max(*count);
                }
                let times: Vec<i64> = batch.iter().map(|(time, _)| *time).collect();
                let values: Vec<_> = batch.iter().map(|(_, count)| histogram(*count)).collect();
                new += head.append(3, &times, &values);
                if step == 0 && !flushing {
                    head.begin_flush();
                } else if step == 1 {
                    head.abort_flush();
                }
                flushing = head.flushing.is_some();
                let mut columns = SeriesColumns::default();
                head.add_range(3, 5, 30, &mut columns);
                let got: BTreeMap<i64, f64> = columns.histograms.timestamps.iter().copied()
                    .zip(columns.histograms.values.iter().map(|h| h.count)).collect();
                let want: BTreeMap<i64, f64> =
                    model.range(5..=30).map(|(time, count)| (*time, f64::from(*count))).collect();
                prop_assert_eq!(got, want);
                prop_assert_eq!(head.touches(3, 5, 30), model.range(5..=30).next().is_some());
                let weights: usize = head.current.buffers.values().map(HistogramBuffer::weight).sum();
                prop_assert_eq!(head.weight(), weights);
            }
            prop_assert!(new >= model.len());
            prop_assert!(!head.touches(4, 0, 100));
        }
    }
}
