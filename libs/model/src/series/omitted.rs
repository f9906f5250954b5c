//! Types for downsampled reads: the windows that a query evaluates, and the samples that were omitted because
//! it does not need them.

use std::ops::Range;

use serde::{Deserialize, Serialize};

use super::sketch::Sketch;
use crate::Days;

/// The time windows `(end - range, end]` in which a query evaluates a series.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct QueryWindows {
    /// End of the first window, in milliseconds.
    pub first_ms: i64,
    /// End of the last window.
    pub last_ms: i64,
    /// Distance between the window ends; 0 if there is one window.
    pub step_ms: i64,
    /// Length of each window; 0 if the query needs only the newest sample at each end.
    pub range_ms: i64,
    /// The aggregate that the query needs of the omitted samples.
    #[serde(rename = "figure")]
    pub aggregate: Option<GapAggregate>,
}

/// An aggregate of the omitted samples in a gap between two stored samples.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum GapAggregate {
    /// The sum of the values.
    Sum,
    /// The number of value changes, from the sample before the gap to the sample after it.
    Changes,
    /// The smallest value.
    Min,
    /// The largest value.
    Max,
    /// The amount that a counter lost through resets, from the sample before the gap to the sample after it.
    #[serde(rename = "Lost")]
    ResetCorrection,
    /// The number of counter resets, from the sample before the gap to the sample after it.
    Resets,
    /// Every value. A query that needs this reads the raw samples, or else the sketches of the gaps.
    Values,
}

impl GapAggregate {
    /// Marker for an aggregate that is not known. No sum produces this NaN.
    pub const UNKNOWN: f64 = f64::from_bits(0xfff8_5a70_0000_0001);

    /// Whether the aggregate is unknown and can only be computed from the raw samples.
    pub fn is_unknown(aggregate: f64) -> bool {
        aggregate.to_bits() == Self::UNKNOWN.to_bits()
    }
}

/// Describes the samples that were omitted between the returned samples of a series. Empty if none were
/// omitted.
#[derive(Clone, Debug, Default)]
pub struct OmittedSamples {
    /// The number of omitted samples before each returned sample, parallel to the timestamps.
    pub counts: Vec<u32>,
    /// The requested aggregate of each gap, parallel to `counts`. Empty if the query requested none.
    pub aggregates: Vec<f64>,
    /// The sketch of each gap, parallel to `counts`. Empty unless the query needs every value and a gap has one.
    pub sketches: Vec<Sketch>,
    /// Whether copies of the series differ in a range with omitted samples. The raw samples must then be
    /// read.
    pub differs: bool,
    /// The evaluated times at which the remaining data is too coarse to give the same result as the raw
    /// samples.
    pub resolutions: Resolutions,
    /// The samples that the query needs from the archive, and did not get.
    pub unread: UnreadRange,
    /// Whether the series has no downsampled data, and a cache has omitted only samples that its windows do not need.
    pub is_condensed: bool,
}

/// The archived samples that could not be read.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct UnreadRange {
    /// Their first and their last millisecond, if there are any.
    pub span: Option<(i64, i64)>,
    /// Those of their days that are in an offline storage class.
    pub offline: Days,
}

impl UnreadRange {
    /// Extends the range so that it covers another one.
    pub fn join(&mut self, other: &Self) {
        let Some((first, last)) = other.span else { return };
        self.span = Some(self.span.map_or((first, last), |own| (own.0.min(first), own.1.max(last))));
        self.offline.join(&other.offline);
    }
}

/// The resolution of the downsampled data that remains after retention has deleted the raw samples.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Resolution {
    /// The downsampling period in milliseconds. The samples at the period boundaries remain.
    pub period_ms: i64,
    /// The time up to which this resolution applies.
    pub until_ms: i64,
}

/// The resolutions of several time ranges, with at most one entry per period. The number of entries is
/// part of the protocol between nodes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Resolutions([Resolution; 3]);

impl Resolutions {
    /// No downsampling: all samples are available.
    pub const NONE: Self = Self([Resolution { period_ms: 0, until_ms: 0 }; 3]);

    /// Whether all samples that the query needs are available.
    pub fn is_empty(&self) -> bool {
        self.iter().next().is_none()
    }

    /// Iterates over the resolutions.
    pub fn iter(&self) -> impl Iterator<Item = Resolution> + use<> {
        self.0.into_iter().filter(|resolution| resolution.period_ms > 0)
    }

    /// Adds a resolution. For equal periods, the later end time wins.
    pub fn add(&mut self, new: Resolution) {
        let mut entries = self.0.iter_mut();
        let entry = entries.find(|existing| existing.period_ms == new.period_ms || existing.period_ms == 0);
        let Some(entry) = entry else { return self.add_to_full(new) };
        let until_ms = if entry.period_ms == 0 { new.until_ms } else { entry.until_ms.max(new.until_ms) };
        *entry = Resolution { until_ms, ..new };
    }

    /// Makes room by dropping an entry that a coarser one covers, or else by extending the coarsest over the next.
    fn add_to_full(&mut self, new: Resolution) {
        let mut all = Vec::from_iter(self.iter().chain([new]));
        all.sort_by_key(|resolution| std::cmp::Reverse(resolution.period_ms));

        let is_covered = |at: &usize| all[..*at].iter().any(|coarser| coarser.until_ms >= all[*at].until_ms);
        let dropped = match (1..all.len()).find(is_covered) {
            Some(at) => all.remove(at),
            None => {
                all[0].until_ms = all[1].until_ms;
                all.remove(1)
            }
        };

        // The order of the entries counts in comparisons, so it stays if the new entry changes nothing.
        if dropped != new || !self.0.contains(&all[0]) {
            self.0.copy_from_slice(&all);
        }
    }

    /// Adds all resolutions of `others`.
    pub fn join(&mut self, others: &Self) {
        others.iter().for_each(|resolution| self.add(resolution));
    }

    /// Removes the resolutions that end before `time`.
    pub(super) fn remove_before(&mut self, time: i64) {
        let later = self.iter().filter(|resolution| time <= resolution.until_ms);
        *self = Self::NONE;
        later.for_each(|resolution| self.add(resolution));
    }

    /// Whether `others` has no resolution that is coarser or that ends later.
    pub fn cover(&self, others: &Self) -> bool {
        if others == self {
            return true;
        }
        let mut joined = *self;
        joined.join(others);
        joined == *self
    }

    /// The length of the downsampling period around a time, in milliseconds. `None` if there are raw samples.
    pub fn period_at(&self, time: i64) -> Option<i64> {
        self.iter()
            .filter(|resolution| time <= resolution.until_ms)
            .map(|resolution| resolution.period_ms)
            .max()
    }

    /// The last period boundary up to this time, or the time itself if there are raw samples.
    pub fn floor(&self, time: i64) -> i64 {
        self.period_at(time).map_or(time, |period| time.div_euclid(period).saturating_mul(period))
    }

    /// The first period boundary from this time on, or the time itself if there are raw samples.
    pub fn ceil(&self, time: i64) -> i64 {
        self.period_at(time)
            .map_or(time, |period| time.saturating_add((period - time.rem_euclid(period)) % period))
    }
}

impl QueryWindows {
    /// Returns a single window that needs every sample from `first_ms` to `last_ms`.
    pub fn for_raw_samples(first_ms: i64, last_ms: i64) -> Self {
        let range_ms = last_ms.saturating_sub(first_ms).saturating_add(1);
        Self { first_ms: last_ms, last_ms, step_ms: 0, range_ms, aggregate: Some(GapAggregate::Values) }
    }

    /// The number of windows.
    pub fn count(&self) -> i64 {
        let span = self.last_ms.saturating_sub(self.first_ms);
        span.checked_div(self.step_ms).map_or(1, |steps| steps.saturating_add(1))
    }

    /// Iterates over the window ends from `from_ms` to `to_ms`, both inclusive.
    pub fn ends_between(&self, from_ms: i64, to_ms: i64) -> impl Iterator<Item = i64> + use<> {
        let (first, step) = (self.first_ms, self.step_ms.max(1));
        let before = from_ms.saturating_sub(first).max(0);
        let start = first.saturating_add((before / step + i64::from(before % step > 0)).saturating_mul(step));
        let last = if self.step_ms == 0 { first } else { self.last_ms };
        std::iter::successors(Some(start), move |end| end.checked_add(step))
            .take_while(move |end| *end <= to_ms.min(last))
    }
}

impl OmittedSamples {
    /// Whether no samples were omitted.
    pub fn is_empty(&self) -> bool {
        self.counts.is_empty()
    }

    /// Resets the description to no omitted samples.
    pub fn clear(&mut self) {
        self.counts.clear();
        self.aggregates.clear();
        self.sketches.clear();
        self.differs = false;
        self.is_condensed = false;
        self.resolutions = Resolutions::default();
        self.unread = UnreadRange::default();
    }

    /// Pads the columns with zeros to `len` samples, unless they are empty.
    pub fn extend_to(&mut self, len: usize) {
        if !self.is_empty() {
            self.counts.resize(len, 0);
            if !self.aggregates.is_empty() {
                self.aggregates.resize(len, 0.0);
            }
            self.pad_sketches();
        }
    }

    /// Appends the entries of `other` in `range`, after padding the columns to `len` samples.
    pub fn add(&mut self, len: usize, other: &Self, range: Range<usize>) {
        if range.is_empty() {
            return;
        }
        self.counts.resize(len, 0);
        self.counts.extend_from_slice(&other.counts[range.clone()]);
        if let Some(figures) = other.aggregates.get(range.clone()) {
            self.aggregates.resize(len, 0.0);
            self.aggregates.extend_from_slice(figures);
        }
        if let Some(sketches) = other.sketches.get(range) {
            self.sketches.resize(len, Sketch::default());
            self.sketches.extend_from_slice(sketches);
        }
        self.pad_sketches();
    }

    /// Makes the sketches as long as the counts, unless there are none.
    pub fn pad_sketches(&mut self) {
        if !self.sketches.is_empty() {
            self.sketches.resize(self.counts.len(), Sketch::default());
        }
    }

    /// Takes the sketches that only an otherwise equal copy has.
    fn complete_sketches(&mut self, other: &Self) {
        if other.sketches.is_empty() {
            return;
        }

        self.sketches.resize(self.counts.len(), Sketch::default());
        for (own, other) in self.sketches.iter_mut().zip(&other.sketches).filter(|(own, _)| own.is_empty()) {
            own.clone_from(other);
        }
    }

    /// The number of samples up to and including the last one that follows a gap.
    fn gapped_len(&self) -> usize {
        self.counts.iter().rposition(|count| *count > 0).map_or(0, |last| last + 1)
    }

    /// Combines the descriptions of two copies of a series, each given with its timestamps and values. Sets
    /// `differs` unless the copies are equal up to the last gap.
    pub(super) fn join<T: PartialEq>(
        &self,
        (times, values): (&[i64], impl Iterator<Item = T>),
        (other_times, other_values): (&[i64], impl Iterator<Item = T>),
        other: &Self,
    ) -> Self {
        let same = self.gapped_len().max(other.gapped_len());
        let bits = |omitted: &Self| -> Vec<u64> {
            omitted.aggregates.iter().take(same).map(|aggregate| aggregate.to_bits()).collect()
        };
        let is_same = same == 0
            || times.get(..same) == other_times.get(..same)
                && values.take(same).eq(other_values.take(same))
                && self.counts.get(..same) == other.counts.get(..same)
                && bits(self) == bits(other);
        let mut joined = self.clone();
        joined.counts.truncate(same);
        joined.aggregates.truncate(same);
        joined.sketches.truncate(same);
        if is_same {
            joined.complete_sketches(other);
        }
        joined.differs |= other.differs || !is_same;
        joined.resolutions.join(&other.resolutions);
        joined.unread.join(&other.unread);
        joined
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn resolutions_apply_to_old_timestamps() {
        let mut resolutions = Resolutions::default();
        assert_eq!((resolutions.is_empty(), resolutions.floor(17)), (true, 17));
        let finer = Resolution { period_ms: 10, until_ms: 100 };
        resolutions.add(finer);
        resolutions.add(Resolution { period_ms: 40, until_ms: 50 });
        resolutions.add(Resolution { until_ms: 90, ..finer });
        let floors = [17, 49, 51, 99, 100, 101].map(|time| resolutions.floor(time));
        assert_eq!(floors, [0, 40, 50, 90, 100, 101]);
        assert_eq!([17, 40, 49, 51, 100, 101].map(|time| resolutions.ceil(time)), [40, 40, 80, 60, 100, 101]);
        let mut others = resolutions;
        assert!(resolutions.cover(&others) && resolutions.cover(&Resolutions::default()));
        others.add(Resolution { until_ms: 101, ..finer });
        assert!(!resolutions.cover(&others) && others.cover(&resolutions));
    }

    #[test]
    fn more_resolutions_than_entries_never_claim_finer_data() {
        let all = [(1, 400), (5, 300), (30, 350), (60, 200), (360, 100)]
            .map(|(period_ms, until_ms)| Resolution { period_ms, until_ms });
        for first in 0..all.len() {
            let mut resolutions = Resolutions::default();
            all.iter().cycle().skip(first).take(all.len()).for_each(|new| resolutions.add(*new));

            for Resolution { period_ms, until_ms } in all {
                assert!(resolutions.period_at(until_ms) >= Some(period_ms), "{resolutions:?}");
                let mut one = Resolutions::default();
                one.add(Resolution { period_ms, until_ms });
                assert!(resolutions.cover(&one), "{resolutions:?} {one:?}");
            }
            assert_eq!([400, 401].map(|time| resolutions.period_at(time)), [Some(1), None]);
        }
    }

    #[test]
    fn windows_end_at_each_step() {
        let windows = QueryWindows { first_ms: 10, last_ms: 41, step_ms: 10, range_ms: 5, aggregate: None };
        let between = |from, to| windows.ends_between(from, to).collect::<Vec<_>>();
        assert_eq!(windows.count(), 4);
        assert_eq!(between(i64::MIN, i64::MAX), [10, 20, 30, 40]);
        assert_eq!(between(20, 39), [20, 30]);
        assert_eq!(between(21, 29), [0; 0]);
        let one = QueryWindows { last_ms: 10, step_ms: 0, ..windows };
        assert_eq!(one.count(), 1);
        assert_eq!(one.ends_between(3, 40).collect::<Vec<_>>(), [10]);
        assert_eq!(one.ends_between(11, 40).count(), 0);
    }
}
