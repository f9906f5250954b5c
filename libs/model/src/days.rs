//! Sets of calendar days, for messages that name them.

use std::fmt;

use jiff::Timestamp;
use rangemap::RangeSet;

const DAY_MS: i64 = 24 * 3_600_000;

/// A set of days in UTC. It prints as `2026-01-03 to 2026-01-05, 2026-01-09`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Days(RangeSet<i64>);

impl Days {
    /// Adds the day of a time.
    pub fn insert(&mut self, time_ms: i64) {
        let day = time_ms.div_euclid(DAY_MS);
        self.0.insert(day..day + 1);
    }

    /// Adds the days of another set.
    pub fn join(&mut self, other: &Self) {
        self.0.extend(other.0.iter().cloned());
    }

    /// Whether there is no day.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// For each run of days, the numbers of its first day and of the day after it, counted from 1970-01-01.
    pub fn to_bounds(&self) -> Vec<i64> {
        self.0.iter().flat_map(|run| [run.start, run.end]).collect()
    }

    /// The reverse of [`Days::to_bounds`].
    pub fn from_bounds(bounds: &[i64]) -> Self {
        let runs = bounds.as_chunks().0.iter().map(|[start, end]| *start..*end);
        Self(runs.filter(|run| !run.is_empty()).collect())
    }
}

impl FromIterator<i64> for Days {
    /// The days of some times, in Unix milliseconds.
    fn from_iter<I: IntoIterator<Item = i64>>(times_ms: I) -> Self {
        let mut days = Self::default();
        times_ms.into_iter().for_each(|time_ms| days.insert(time_ms));
        days
    }
}

impl fmt::Display for Days {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let date = |day: i64| {
            Timestamp::from_millisecond(day.saturating_mul(DAY_MS)).unwrap_or_default().strftime("%F")
        };
        for (at, run) in self.0.iter().enumerate() {
            write!(f, "{}{}", if at == 0 { "" } else { ", " }, date(run.start))?;
            if run.start < run.end - 1 {
                write!(f, " to {}", date(run.end - 1))?;
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn consecutive_days_print_as_one_run() {
        let days = Days::from_iter([8, 2, 4, 3, 3].map(|day| day * DAY_MS + 7));
        assert_eq!(days.to_string(), "1970-01-03 to 1970-01-05, 1970-01-09");
        assert_eq!(Days::from_bounds(&days.to_bounds()), days);
        assert!(Days::from_bounds(&[5, 5, 9, 1, 3]).is_empty());
    }
}
