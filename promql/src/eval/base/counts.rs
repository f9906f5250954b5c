//! Counts the samples that an evaluation reads at each step, for query statistics.
//!
//! Source: `QuerySamples` in Prometheus's `util/stats`. A histogram counts as several samples, depending on
//! its size. A sample counts once for every step whose window contains it. Samples read inside a subquery are
//! not counted as queryable, but the subquery results in the outer window are.

use std::sync::{Mutex, PoisonError};

use crate::eval::base::params::SampleStats;
use serde::{Deserialize, Serialize};

/// Sample counts for one grid of steps, shared by all selectors on that grid.
#[derive(Debug)]
pub(crate) struct SampleCounts(Mutex<StepCounts>);

/// Sample counts of one selector, or of a subset of its series.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct StepCounts {
    queryable: Vec<u64>,
    read: Vec<u64>,
}

impl StepCounts {
    pub(crate) fn new(steps: usize) -> Self {
        Self { queryable: vec![0; steps], read: vec![0; steps] }
    }

    /// The number of steps.
    pub(crate) fn steps(&self) -> usize {
        self.queryable.len().min(self.read.len())
    }

    /// Records that a step looked at `queryable` samples, of which `read` were new.
    pub(crate) fn count(&mut self, step: usize, queryable: usize, read: usize) {
        self.queryable[step] += queryable as u64;
        self.read[step] += read as u64;
    }

    /// Adds the counts of `other` step by step. If this has only one step, it receives their total.
    pub(crate) fn add(&mut self, other: &StepCounts) {
        let sums = |sums: &mut [u64], counts: &[u64]| match sums {
            [total] => *total += counts.iter().sum::<u64>(),
            _ => sums.iter_mut().zip(counts).for_each(|(sum, count)| *sum += count),
        };
        sums(&mut self.queryable, &other.queryable);
        sums(&mut self.read, &other.read);
    }
}

impl SampleCounts {
    pub(crate) fn new(steps: usize) -> Self {
        Self(Mutex::new(StepCounts::new(steps)))
    }

    /// Creates a counter that sums all steps into one.
    pub(crate) fn total() -> Self {
        Self::new(1)
    }

    fn with<T>(&self, f: impl FnOnce(&mut StepCounts) -> T) -> T {
        f(&mut self.0.lock().unwrap_or_else(PoisonError::into_inner))
    }

    /// Adds counts of the same steps.
    pub(crate) fn add(&self, counts: &StepCounts) {
        self.with(|all| all.add(counts));
    }

    /// Adds the counts of an expression that was evaluated once for all steps. Its samples are queryable at
    /// every step, and read at the first.
    pub(crate) fn add_to_each(&self, once: &SampleCounts) {
        let (queryable, read): (u64, u64) =
            once.with(|once| (once.queryable.iter().sum(), once.read.iter().sum()));
        self.with(|all| all.queryable.iter_mut().for_each(|count| *count += queryable));
        self.add_read(read);
    }

    /// Adds the total number of samples that a subquery read.
    pub(crate) fn add_read_of(&self, subquery: &SampleCounts) {
        self.add_read(subquery.with(|counts| counts.read.iter().sum()));
    }

    fn add_read(&self, read: u64) {
        self.with(|all| all.read.first_mut().into_iter().for_each(|count| *count += read));
    }

    pub(crate) fn finish(self, times: impl Iterator<Item = i64>, peak: usize) -> SampleStats {
        let StepCounts { queryable, read } = self.0.into_inner().unwrap_or_else(PoisonError::into_inner);
        let times: Vec<i64> = times.collect();
        let with_times = |counts: Vec<u64>| times.iter().copied().zip(counts).collect();
        SampleStats { queryable_per_step: with_times(queryable), read_per_step: with_times(read), peak }
    }
}
