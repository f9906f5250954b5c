//! Sets of times, and runs of steps.

use serde::{Deserialize, Serialize};

/// With more ranges, the two nearest are joined.
const RANGES_MAX: usize = 64;

/// Consecutive steps. Both ends are included.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Steps {
    /// The first step.
    pub first_ms: i64,
    /// The last step.
    pub last_ms: i64,
    /// The time between two steps.
    pub interval_ms: i64,
}

impl Steps {
    /// The number of steps.
    pub fn count(self) -> usize {
        usize::try_from((self.last_ms - self.first_ms) / self.interval_ms + 1).unwrap_or(0)
    }

    /// The step before the first.
    pub fn previous_ms(self) -> i64 {
        self.first_ms - self.interval_ms
    }

    /// The times of the steps.
    pub fn iter(self) -> impl Iterator<Item = i64> {
        (0..).map(move |index| self.first_ms + index * self.interval_ms).take(self.count())
    }
}

/// Disjoint ranges of milliseconds in ascending order. Both ends of each are included.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct TimeRanges(Vec<(i64, i64)>);

impl TimeRanges {
    /// Whether there is no range.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// The first and the last millisecond of each range.
    pub fn iter(&self) -> impl DoubleEndedIterator<Item = (i64, i64)> {
        self.0.iter().copied()
    }

    /// Adds a range. If there are too many, this may also add the time between two of them.
    pub fn add(&mut self, first_ms: i64, last_ms: i64) {
        if first_ms > last_ms {
            return;
        }

        let from = self.0.partition_point(|(_, last)| last.saturating_add(1) < first_ms);
        let to = self.0.partition_point(|(first, _)| *first <= last_ms.saturating_add(1));
        let joined = self.0.drain(from..to).fold((first_ms, last_ms), |a, b| (a.0.min(b.0), a.1.max(b.1)));
        self.0.insert(from, joined);

        while self.0.len() > RANGES_MAX {
            let gap = |at: &usize| self.0[*at].0.saturating_sub(self.0[at - 1].1);
            let nearest = (1..self.0.len()).min_by_key(gap).expect("there are several ranges");
            self.0[nearest - 1].1 = self.0.remove(nearest).1;
        }
    }

    /// Removes a range.
    pub fn remove(&mut self, first_ms: i64, last_ms: i64) {
        let rest = self.iter().flat_map(|(first, last)| {
            let before = (first < first_ms).then(|| (first, last.min(first_ms - 1)));
            let after = (last > last_ms).then(|| (first.max(last_ms + 1), last));
            before.into_iter().chain(after)
        });
        self.0 = rest.collect();
    }

    /// The smallest range that covers all times between these two.
    pub(super) fn hull_within(&self, first_ms: i64, last_ms: i64) -> Option<(i64, i64)> {
        let within = self.iter().map(|(first, last)| (first.max(first_ms), last.min(last_ms)));
        within.filter(|(first, last)| first <= last).reduce(|a, b| (a.0, b.1))
    }
}
