//! Counts the samples that an evaluation reads at each step, for query statistics.
//!
//! Source: `QuerySamples` in Prometheus's `util/stats`. A histogram counts as several samples, depending on
//! its size. A sample counts once for every step whose window contains it. Samples read inside a subquery are
//! not counted as queryable, but the subquery results in the outer window are.

use serde::{Deserialize, Serialize};

use crate::eval::base::params::SampleStats;
use crate::eval::base::vectors::vectorized;

/// The samples that a step looked at, and how many of them no earlier step had.
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
pub(crate) struct StepCount {
    pub(crate) queryable: u64,
    pub(crate) read: u64,
}

impl StepCount {
    pub(crate) fn of(queryable: usize, read: usize) -> Self {
        Self { queryable: queryable as u64, read: read as u64 }
    }

    #[inline]
    fn add(&mut self, other: Self) {
        // Overflow checks would prevent vector instructions.
        self.queryable = self.queryable.wrapping_add(other.queryable);
        self.read = self.read.wrapping_add(other.read);
    }
}

/// The counts of each step of a grid, or else one total for all steps.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct SampleCounts(Vec<StepCount>);

impl SampleCounts {
    pub(crate) fn new(steps: usize) -> Self {
        Self(vec![StepCount::default(); steps])
    }

    /// Creates a counter that sums all steps into one.
    pub(crate) fn total() -> Self {
        Self::new(1)
    }

    /// Adds the counts of consecutive steps, from `first` on.
    pub(crate) fn add_from(&mut self, first: usize, counts: impl IntoIterator<Item = StepCount>) {
        if let [total] = &mut self.0[..] {
            for count in counts {
                total.add(count);
            }
            return;
        }

        let pairs = self.0.get_mut(first..).unwrap_or_default().iter_mut().zip(counts);
        vectorized!(pairs.for_each(|(sum, count)| sum.add(count)));
    }

    /// Adds counts of the same grid.
    pub(crate) fn add(&mut self, other: &Self) {
        self.add_from(0, other.0.iter().copied());
    }

    /// Adds the counts of an expression that was evaluated once for all steps. Its samples are queryable at
    /// every step, and read at the first.
    pub(crate) fn add_to_each(&mut self, once: &Self) {
        let queryable = once.0.iter().map(|count| count.queryable).sum();
        for count in &mut self.0 {
            count.add(StepCount { queryable, read: 0 });
        }
        self.add_read_of(once);
    }

    /// Adds the total number of samples that a subquery read.
    pub(crate) fn add_read_of(&mut self, subquery: &Self) {
        let read = subquery.0.iter().map(|count| count.read).sum();
        self.add_from(0, [StepCount { queryable: 0, read }]);
    }

    pub(crate) fn finish(self, times: impl Iterator<Item = i64>, peak: usize) -> SampleStats {
        let steps = times.zip(self.0).map(|(time, count)| ((time, count.queryable), (time, count.read)));
        let (queryable_per_step, read_per_step) = steps.unzip();
        SampleStats { queryable_per_step, read_per_step, peak }
    }
}
