//! Combines two versions of a series that different writers may have produced, such as the replicas of an HA pair.
//!
//! Their timestamps differ, so a plain union would double the samples. One version is kept, and the other fills its gaps.

use std::cmp::Reverse;

use crate::{SeriesColumns, is_stale_nan};

/// The interval of a series with too few samples to tell.
const DEFAULT_INTERVAL_MS: i64 = 60_000;
/// Queries see gaps between samples that are further apart than this.
const FOREIGN_INTERVAL_MS_MAX: i64 = 5 * 60_000;
/// The period of the finest downsampling tier that all imports write. Coarser tiers are completed from it.
const PERIOD_MS: i64 = 30 * 60_000;

/// The rule for a sample whose timestamp the kept version lacks.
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
            merged.remove_markers_within(&other.value_times());
            other.remove_markers_within(&merged.value_times());
            other.remove_overlap(&merged, OverlapRule::Replica);
            merged.merge_raw(&other);
            merged
        });
        merged.unwrap_or_default()
    }

    /// Removes the stale markers between two consecutive scrapes of another replica, which still had the series.
    fn remove_markers_within(&mut self, scrapes: &[i64]) {
        let values = self.value_times();
        if values.len() == self.len() {
            return;
        }

        let interval_ms = median_interval(scrapes).unwrap_or(0);
        let is_within = |time: i64| {
            let (before, after) = scrapes.split_at(scrapes.partition_point(|scrape| *scrape <= time));
            before
                .last()
                .zip(after.first())
                .is_some_and(|(before, after)| 2 * (after - before) <= 3 * interval_ms)
        };
        self.retain(|time| values.binary_search(&time).is_ok() || !is_within(time));
    }

    /// Whether these samples have the timestamps of all that a downsampled version has kept of their time range, as they do if it
    /// was made from them.
    pub fn is_original_of(&self, downsampled: &Self) -> bool {
        let Some((first, last)) = self.time_bounds() else { return false };
        let kept = downsampled.timestamps.iter().chain(&downsampled.histograms.timestamps);
        kept.filter(|time| (first..=last).contains(time)).all(|time| self.accounts_for(*time))
    }

    /// By how many these samples outnumber those that a downsampled version has omitted in their place.
    pub fn surplus_over(&self, downsampled: &Self) -> usize {
        let histograms = &downsampled.histograms;
        surplus(&self.timestamps, &downsampled.timestamps, &downsampled.omitted.counts)
            + surplus(&self.histograms.timestamps, &histograms.timestamps, &histograms.omitted.counts)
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

    /// The usual time between two samples, in milliseconds.
    pub fn interval_ms(&self) -> i64 {
        median_interval(&self.value_times()).unwrap_or(DEFAULT_INTERVAL_MS)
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
    /// The kept samples that the own version lacks, and that therefore come from another writer. Only they cover others, so
    /// that the result stays the same once the own samples are kept too.
    foreign: Vec<i64>,
    /// That of the sparser version.
    interval_ms: i64,
}

impl Coverage {
    fn new(own: Vec<i64>, kept: Vec<i64>) -> Self {
        let foreign = Vec::from_iter(kept.iter().copied().filter(|time| own.binary_search(time).is_err()));
        let foreign_ms =
            median_interval(&foreign).filter(|interval_ms| *interval_ms <= FOREIGN_INTERVAL_MS_MAX);
        let interval_ms = median_interval(&own).max(foreign_ms).or_else(|| median_interval(&kept));
        Self { own, kept, foreign, interval_ms: interval_ms.unwrap_or(DEFAULT_INTERVAL_MS) }
    }

    fn is_interleaved(&self) -> bool {
        let Some((first, last)) = self.own.first().zip(self.own.last()) else { return false };
        self.foreign.iter().any(|time| first < time && time < last)
    }

    fn covers(&self, time: i64) -> bool {
        let (before, after) = self.foreign.split_at(self.foreign.partition_point(|foreign| *foreign < time));
        let (before, after) = (before.last(), after.first());

        let reach_ms = match before.zip(after) {
            // No scrape is missing in between.
            Some((before, after)) if 2 * (after - before) <= 3 * self.interval_ms => i64::MAX,
            Some(_) => self.interval_ms / 2,
            // The writer may continue on the adjacent day. Only a sample that is about an interval away is another scrape.
            None => self.interval_ms - self.interval_ms / 50,
        };
        before.into_iter().chain(after).any(|foreign| (foreign - time).abs() <= reach_ms)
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

fn surplus(own: &[i64], kept: &[i64], omitted: &[u32]) -> usize {
    let before = |end: i64| own.partition_point(|time| *time < end);
    let gaps = kept.windows(2).zip(omitted.iter().skip(1)).filter(|(_, count)| **count > 0);
    gaps.map(|(gap, count)| (before(gap[1]) - before(gap[0] + 1)).saturating_sub(*count as usize)).sum()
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
    fn a_sparser_writer_has_no_gaps_to_fill() {
        let own = at((0..100).map(|n| 60 * n + 7));
        assert!(added(own.clone(), &at((0..=20).map(|n| 300 * n)), OverlapRule::FillGaps).is_empty());

        let mut hourly = at([1850, 5450]);
        hourly.merge_raw(&at(added(own.clone(), &hourly, OverlapRule::FillGaps)));
        assert!(hourly.len() > 90 && added(own, &hourly, OverlapRule::FillGaps).is_empty());
    }

    #[test]
    fn a_stale_marker_stays_only_if_no_replica_continues() {
        let mut failing = at((0..=10).chain(15..=100).map(|n| 15 * n));
        for at in [10, failing.len() - 1] {
            failing.values[at] = f64::from_bits(crate::STALE_NAN_BITS);
        }

        let merged = SeriesColumns::merge_replicas(vec![failing, at((5..100).map(|n| 15 * n + 7))]);
        assert_eq!([merged.value_times().len(), merged.len()], [100, 101]);
        assert_eq!(SeriesColumns::merge_replicas(vec![at([0]), at([40])]).len(), 1);
    }

    #[test]
    fn a_hole_in_downsampled_data_is_found() {
        let mut kept = at([0, 10, 20]);
        kept.omitted.counts = vec![0, 9, 4];
        assert_eq!(at(0..30).surplus_over(&kept), 5);
        assert!(at(5..30).is_original_of(&kept) && !at([9, 11]).is_original_of(&kept));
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
        assert_eq!(added(at([7000]), &at([300, 20_000]), rule), [7000]);
    }
}
