//! Cardinality statistics: a tenant's series counts per label on one node, and the merging of several nodes'
//! counts.
//!
//! Exactly one node counts each series, so series counts can be summed. A label value, however, may occur on
//! several nodes. The number of distinct values is exact if one node counted all of them or if there are few;
//! otherwise it is estimated from their smallest hashes ([`DistinctCounter`]).

use std::cmp::Reverse;
use std::collections::HashMap;

use xxhash_rust::xxh3::xxh3_64;

use crate::{Matcher, TimestampMs};

/// Number of hashes that a [`DistinctCounter`] keeps. The standard error of the estimate is 1/sqrt of this
/// number, 3 %.
const HASHES_MAX: usize = 1024;

/// Selects the in-memory series and the labels that a cardinality request counts.
#[derive(Clone, Debug, Default)]
pub struct CardinalityFilter {
    /// Only series that satisfy all of these matchers are counted.
    pub matchers: Vec<Matcher>,
    /// Only series that were created after this time are counted. The time is approximate and at most one day
    /// ago.
    pub since: Option<TimestampMs>,
    /// The labels whose pairs are counted. Empty means all labels.
    pub labels: Vec<String>,
}

/// Cardinality statistics of a tenant's in-memory series.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Cardinality {
    /// The number of series.
    pub series: u64,
    /// The number of chunks: runs of one series' samples that are compressed together.
    pub chunks: u64,
    /// Timestamps of the first and the last sample in milliseconds, or `None` if there are no samples.
    pub times: Option<(i64, i64)>,
    /// Distinct label pairs.
    pub label_pairs: DistinctCounter,
    /// The metric names with the most series, and their series counts.
    pub series_by_metric: Vec<(String, u64)>,
    /// The label pairs (`name=value`) with the most series, and their series counts.
    pub series_by_pair: Vec<(String, u64)>,
    /// The label names with the most distinct values.
    pub labels: Vec<LabelCardinality>,
    /// Series that are not in memory because a limit rejected them.
    pub rejected: RejectedSeries,
}

/// Distinct new series that were rejected recently.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RejectedSeries {
    /// The number of rejected series per metric.
    pub metrics: Vec<LabelCardinality>,
    /// The number of distinct values per label of the rejected series.
    pub labels: Vec<LabelCardinality>,
}

/// The values of one label.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LabelCardinality {
    /// The label name.
    pub name: String,
    /// The distinct values of the label.
    pub values: DistinctCounter,
    /// Bytes of these values, each counted once per node.
    pub value_bytes: u64,
}

/// Distinct-count sketch (k minimum values) for items that may be counted on several nodes.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct DistinctCounter {
    /// Lower bound: the highest count of any single node.
    pub at_least: u64,
    /// Upper bound: the sum of the counts of all nodes.
    pub at_most: u64,
    /// The smallest hashes, ascending, at most [`HASHES_MAX`].
    pub smallest: Vec<u64>,
}

impl DistinctCounter {
    /// Counts an item that this counter has not counted before.
    pub fn add(&mut self, hash: u64) {
        self.at_least += 1;
        self.at_most += 1;
        self.smallest.push(hash);
        if self.smallest.len() >= 2 * HASHES_MAX {
            self.normalize();
        }
    }

    /// Counts an item that may have been counted before.
    pub fn observe(&mut self, hash: u64) {
        self.at_most += 1;
        self.smallest.push(hash);
        if self.smallest.len() >= 2 * HASHES_MAX {
            self.normalize();
        }
    }

    /// Returns the finished counter. Must be called after the last [`DistinctCounter::observe`].
    #[must_use]
    pub fn finish_observing(mut self) -> Self {
        self.normalize();
        let count = self.count();
        Self { at_least: count, at_most: count, smallest: self.smallest }
    }

    /// Sorts, deduplicates and truncates the hashes. Must be called after the last [`DistinctCounter::add`].
    pub fn normalize(&mut self) {
        self.smallest.sort_unstable();
        self.smallest.dedup();
        self.smallest.truncate(HASHES_MAX);
    }

    /// Merges another counter into this one. Both must be normalized.
    pub fn merge(&mut self, other: &Self) {
        self.at_least = self.at_least.max(other.at_least);
        self.at_most += other.at_most;
        self.smallest.extend_from_slice(&other.smallest);
        self.normalize();
    }

    /// The number of distinct items, exact or estimated.
    pub fn count(&self) -> u64 {
        let (known, Some(largest)) = (self.smallest.len() as u64, self.smallest.last()) else { return 0 };
        let estimate = if known < HASHES_MAX as u64 {
            known
        } else {
            // Hashes are evenly distributed, so the total follows from the share of the range that the kept ones
            // cover.
            u64::try_from(u128::from(known - 1) * (1 << 64) / u128::from((*largest).max(1)))
                .unwrap_or(u64::MAX)
        };
        estimate.clamp(self.at_least, self.at_most.max(self.at_least))
    }
}

impl LabelCardinality {
    /// Size of the distinct values in bytes, estimated from the mean length of the counted values.
    pub fn bytes(&self) -> u64 {
        let bytes = u128::from(self.value_bytes) * u128::from(self.values.count());
        u64::try_from(bytes / u128::from(self.values.at_most.max(1))).unwrap_or(u64::MAX)
    }
}

impl Cardinality {
    /// The hash of a label pair, for [`DistinctCounter`].
    pub fn pair_hash(name: &str, value: &str) -> u64 {
        // 0xff never occurs in UTF-8, so name and value cannot run into each other.
        xxh3_64(&[name.as_bytes(), &[0xff], value.as_bytes()].concat())
    }

    /// Adds the counts of another node for other series. Keeps the `top` entries of each list.
    pub fn merge(&mut self, other: Self, top: usize) {
        self.series += other.series;
        self.chunks += other.chunks;
        self.times = match (self.times, other.times) {
            (Some(a), Some(b)) => Some((a.0.min(b.0), a.1.max(b.1))),
            (a, b) => a.or(b),
        };
        self.label_pairs.merge(&other.label_pairs);
        merge_counts(&mut self.series_by_metric, other.series_by_metric, top);
        merge_counts(&mut self.series_by_pair, other.series_by_pair, top);
        merge_labels(&mut self.labels, other.labels, top);
        self.rejected.merge(other.rejected, top);
    }
}

impl RejectedSeries {
    /// Merges the rejected series of another node, which may overlap with these. Keeps the `top` entries of
    /// each list.
    pub fn merge(&mut self, other: Self, top: usize) {
        merge_labels(&mut self.metrics, other.metrics, top);
        merge_labels(&mut self.labels, other.labels, top);
    }
}

fn merge_labels(labels: &mut Vec<LabelCardinality>, others: Vec<LabelCardinality>, top: usize) {
    for label in others {
        match labels.iter_mut().find(|known| known.name == label.name) {
            Some(known) => {
                known.values.merge(&label.values);
                known.value_bytes += label.value_bytes;
            }
            None => labels.push(label),
        }
    }
    labels.sort_by_cached_key(|label| (Reverse(label.values.count()), label.name.clone()));
    labels.truncate(top);
}

fn merge_counts(counts: &mut Vec<(String, u64)>, others: Vec<(String, u64)>, top: usize) {
    let mut sums: HashMap<String, u64> = counts.drain(..).collect();
    for (name, count) in others {
        *sums.entry(name).or_default() += count;
    }
    *counts = top_counts(sums, top);
}

/// Returns the `top` entries with the highest counts, in descending order. Ties are sorted by name.
pub fn top_counts(all: impl IntoIterator<Item = (String, u64)>, top: usize) -> Vec<(String, u64)> {
    let mut all: Vec<(String, u64)> = all.into_iter().collect();
    all.sort_unstable_by(|a, b| (Reverse(a.1), &a.0).cmp(&(Reverse(b.1), &b.0)));
    all.truncate(top);
    all
}

#[cfg(test)]
mod tests {
    use super::*;

    fn distinct(values: std::ops::Range<u32>) -> DistinctCounter {
        let mut distinct = DistinctCounter::default();
        values.for_each(|value| distinct.add(Cardinality::pair_hash("pod", &value.to_string())));
        distinct.normalize();
        distinct
    }

    #[test]
    fn single_node_counts_and_small_counts_are_exact() {
        assert_eq!(DistinctCounter::default().count(), 0);
        assert_eq!(distinct(0..100_000).count(), 100_000);
        let mut few = distinct(0..600);
        few.merge(&distinct(300..900));
        assert_eq!(few.count(), 900);
    }

    #[test]
    fn counts_merged_from_several_nodes_are_estimated() {
        for (other, want) in [(20_000..60_000, 60_000_u64), (0..40_000, 40_000), (40_000..90_000, 90_000)] {
            let mut both = distinct(0..40_000);
            both.merge(&distinct(other));
            // Five standard errors.
            assert!(both.count().abs_diff(want) < want / 6, "{} for {want}", both.count());
            assert!(both.smallest.len() <= HASHES_MAX);
        }
    }

    #[test]
    fn repeatedly_observed_items_count_once() {
        let mut distinct = DistinctCounter::default();
        for _ in 0..10 {
            (0..900_u32)
                .for_each(|value| distinct.observe(Cardinality::pair_hash("pod", &value.to_string())));
        }
        let noted = distinct.finish_observing();
        assert_eq!(noted.count(), 900);
        let mut both = noted.clone();
        both.merge(&noted);
        assert_eq!(both.count(), 900);
    }

    #[test]
    fn statistics_of_nodes_are_summed() {
        let one = |series, pod: &str, times| Cardinality {
            series,
            chunks: series,
            times,
            label_pairs: distinct(0..2),
            series_by_metric: vec![("up".into(), series)],
            series_by_pair: vec![(format!("pod={pod}"), series)],
            labels: vec![LabelCardinality { name: "pod".into(), values: distinct(0..2), value_bytes: 10 }],
            ..Cardinality::default()
        };
        let mut sum = Cardinality::default();
        for counted in [one(3, "a", Some((5, 9))), one(4, "b", None), one(1, "a", Some((2, 3)))] {
            sum.merge(counted, 2);
        }
        assert_eq!((sum.series, sum.chunks, sum.times), (8, 8, Some((2, 9))));
        assert_eq!(sum.series_by_metric, [("up".to_owned(), 8)]);
        assert_eq!(sum.series_by_pair, [("pod=a".to_owned(), 4), ("pod=b".to_owned(), 4)]);
        assert_eq!(
            (sum.label_pairs.count(), sum.labels[0].values.count(), sum.labels[0].bytes()),
            (2, 2, 10)
        );
    }
}
