//! Combines two versions of a series that different writers may have produced, such as the replicas of an HA pair.
//!
//! Their timestamps differ, so a plain union would double the samples. One version is kept, and the other fills its gaps.

use std::cmp::Reverse;

use crate::{SeriesColumns, is_stale_nan};

/// The interval of a series with too few samples to tell.
const DEFAULT_INTERVAL_MS: i64 = 15_000;
/// The longest downsampling period.
const PERIOD_MS: i64 = 6 * 3_600_000;

/// What happens to a sample whose timestamp the kept version lacks.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OverlapRule {
    /// It is added.
    Interleave,
    /// Like `Replica` if the kept version has other timestamps among those of this one, and otherwise like `Interleave`.
    FillGaps,
    /// It is added unless another writer has a sample at about that time.
    Replica,
    /// It is going to be downsampled, which must not span any kept sample. So in each period, only the samples before or
    /// after those are added.
    Downsampled {
        /// How far its timestamp may be from the true one.
        uncertainty_ms: i64,
    },
}

/// The numbers of samples that were removed from a version.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Overlap {
    /// The kept version has their timestamps, or has downsampled that time.
    pub present: usize,
    /// The kept version has other samples in their place.
    pub covered: usize,
}

impl SeriesColumns {
    /// Removes the samples that `kept` has or covers.
    pub fn remove_overlap(&mut self, kept: &Self, rule: OverlapRule) -> Overlap {
        if kept.is_empty() || self.is_empty() {
            return Overlap::default();
        }

        let all = self.len();
        if self.timestamps == kept.timestamps && self.histograms.timestamps == kept.histograms.timestamps {
            self.clear_samples();
            return Overlap { present: all, covered: 0 };
        }

        let coverage = Coverage::new(self.value_times(), kept.value_times());
        self.retain(|time| !kept.accounts_for(time));
        let absent = self.len();

        match rule {
            OverlapRule::Interleave => {}
            OverlapRule::FillGaps if !coverage.is_interleaved() => {}
            OverlapRule::FillGaps | OverlapRule::Replica => self.retain(|time| !coverage.covers(time)),
            OverlapRule::Downsampled { uncertainty_ms } => {
                let margin_ms = if coverage.is_interleaved() { uncertainty_ms } else { 0 };
                self.retain(|time| coverage.is_beside_kept(time, margin_ms));
            }
        }
        Overlap { present: all - absent, covered: absent - self.len() }
    }

    /// Combines the versions of HA replicas. The others fill the gaps of the one with the most samples.
    pub fn merge_replicas(mut replicas: Vec<Self>) -> Self {
        replicas.sort_by_key(|replica| Reverse(replica.len()));
        let merged = replicas.into_iter().reduce(|mut merged, mut other| {
            other.remove_overlap(&merged, OverlapRule::Replica);
            merged.merge_raw(&other);
            merged
        });
        merged.unwrap_or_default()
    }

    /// Adds all floats and histograms of another version. Neither may have omitted samples.
    pub fn merge_raw(&mut self, other: &Self) {
        self.merge(&other.timestamps, &other.values);
        self.merge_histograms(&other.histograms.timestamps, &other.histograms.values);
    }

    /// The first and the last timestamp.
    pub fn time_bounds(&self) -> Option<(i64, i64)> {
        let first = self.timestamps.first().into_iter().chain(self.histograms.timestamps.first()).min()?;
        let last = self.timestamps.last().max(self.histograms.timestamps.last())?;
        Some((*first, *last))
    }

    /// The timestamps of all samples except stale markers, ascending.
    pub fn value_times(&self) -> Vec<i64> {
        let floats = self.timestamps.iter().zip(&self.values).filter(|(_, value)| !is_stale_nan(**value));
        let histograms = self
            .histograms
            .timestamps
            .iter()
            .zip(&self.histograms.values)
            .filter(|(_, value)| !value.is_stale());

        let mut times: Vec<i64> =
            floats.map(|(time, _)| *time).chain(histograms.map(|(time, _)| *time)).collect();
        times.sort_unstable();
        times
    }

    /// Whether there is a sample at this time, or it lies among omitted ones.
    fn accounts_for(&self, time: i64) -> bool {
        let columns =
            [(&self.timestamps, &self.omitted), (&self.histograms.timestamps, &self.histograms.omitted)];
        columns.into_iter().any(|(times, omitted)| match times.binary_search(&time) {
            Ok(_) => true,
            Err(next) => omitted.counts.get(next).is_some_and(|count| *count > 0),
        })
    }
}

/// The timestamps of both versions.
struct Coverage {
    own: Vec<i64>,
    kept: Vec<i64>,
    /// Whether each kept sample is absent from the own version, and so comes from another writer.
    is_foreign: Vec<bool>,
    interval_ms: i64,
}

impl Coverage {
    fn new(own: Vec<i64>, kept: Vec<i64>) -> Self {
        let is_foreign = kept.iter().map(|time| own.binary_search(time).is_err()).collect();
        let interval_ms =
            median_interval(&own).or_else(|| median_interval(&kept)).unwrap_or(DEFAULT_INTERVAL_MS);
        Self { own, kept, is_foreign, interval_ms }
    }

    fn is_interleaved(&self) -> bool {
        let Some((first, last)) = self.own.first().zip(self.own.last()) else { return false };
        self.kept
            .iter()
            .zip(&self.is_foreign)
            .any(|(time, is_foreign)| *is_foreign && first < time && time < last)
    }

    fn covers(&self, time: i64) -> bool {
        let at = self.kept.partition_point(|kept| *kept < time);
        let before = at.checked_sub(1);
        let after = (at < self.kept.len()).then_some(at);

        let reach_ms = match before.zip(after) {
            // No scrape is missing in between.
            Some((before, after)) if 2 * (self.kept[after] - self.kept[before]) <= 3 * self.interval_ms => {
                i64::MAX
            }
            Some(_) => self.interval_ms / 2,
            // The writer may continue on the adjacent day. Only a sample that is about an interval away is another scrape.
            None => self.interval_ms - self.interval_ms / 50,
        };
        before
            .into_iter()
            .chain(after)
            .any(|at| self.is_foreign[at] && (self.kept[at] - time).abs() <= reach_ms)
    }

    /// Whether a time lies on the longer side of the kept samples of its period.
    fn is_beside_kept(&self, time: i64, margin_ms: i64) -> bool {
        let until = |end: i64| self.kept.partition_point(|kept| *kept <= end);
        if until(time - margin_ms) < until(time + margin_ms) {
            return false;
        }

        let start = (time - 1).div_euclid(PERIOD_MS) * PERIOD_MS;
        let end = start + PERIOD_MS;
        let kept = &self.kept[until(start)..until(end)];
        let Some((first, last)) = kept.first().zip(kept.last()) else { return true };

        let own_until = |end: i64| self.own.partition_point(|own| *own <= end);
        let is_earlier_longer = own_until(first - 1) - own_until(start) >= own_until(end) - own_until(*last);
        if is_earlier_longer { time < *first } else { time > *last }
    }
}

fn median_interval(times: &[i64]) -> Option<i64> {
    let mut intervals: Vec<i64> = times.windows(2).map(|pair| pair[1] - pair[0]).collect();
    let middle = intervals.len().checked_sub(1)? / 2;
    Some(*intervals.select_nth_unstable(middle).1)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Labels;

    fn at(seconds: impl IntoIterator<Item = i64>) -> SeriesColumns {
        let times: Vec<i64> = seconds.into_iter().map(|second| second * 1000).collect();
        let values = vec![1.0; times.len()];
        SeriesColumns::floats(Labels::empty(), times, values)
    }

    fn added(mut own: SeriesColumns, kept: &SeriesColumns, rule: OverlapRule) -> Vec<i64> {
        own.remove_overlap(kept, rule);
        own.timestamps.iter().map(|time| time / 1000).collect()
    }

    #[test]
    fn a_replica_fills_only_the_gaps_and_does_so_once() {
        for offset in 1..15 {
            let mut kept = at((0..100).filter(|n| *n != 20 && !(50..60).contains(n)).map(|n| 15 * n));
            let other = at((0..100).map(|n| 15 * n + offset));

            kept.merge_raw(&at(added(other.clone(), &kept, OverlapRule::FillGaps)));
            assert_eq!(kept.len(), 100, "{offset}");
            assert!(added(other, &kept, OverlapRule::FillGaps).is_empty(), "{offset}");
        }
    }

    #[test]
    fn irregular_samples_of_the_same_writer_are_all_added() {
        let own = at([0, 1, 100, 101, 200, 300, 400]);
        assert_eq!(added(own.clone(), &at([0, 100, 401]), OverlapRule::FillGaps), [1, 101, 200, 300, 400]);
        assert_eq!(added(own, &at([2, 102, 200]), OverlapRule::Interleave), [0, 1, 100, 101, 300, 400]);
    }

    #[test]
    fn downsampled_samples_never_surround_a_kept_one_within_a_period() {
        let rule = OverlapRule::Downsampled { uncertainty_ms: 60_000 };
        let own = at([100, 200, 290, 400, 30_000]);
        assert_eq!(added(own, &at([300]), rule), [100, 200, 30_000]);
    }
}
