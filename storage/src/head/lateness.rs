//! Decides which samples of an append may change the results of rules that have already been evaluated.

use saturn_model::GAP_MS_MAX;

/// The definition of late samples.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Lateness {
    /// Samples before this time are late.
    pub(crate) before_ms: i64,
    /// So are those that are this far from their neighbor, because a regular evaluation does not look back that far.
    pub(crate) gap_ms: i64,
}

/// The time range of some late samples.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct LateRun {
    pub(crate) first_ms: i64,
    pub(crate) last_ms: i64,
    pub(crate) has_gap: bool,
}

impl LateRun {
    pub(crate) fn join(self, other: Self) -> Self {
        Self {
            first_ms: self.first_ms.min(other.first_ms),
            last_ms: self.last_ms.max(other.last_ms),
            has_gap: self.has_gap || other.has_gap,
        }
    }

    /// The time between two ranges. It is negative if they overlap.
    pub(crate) fn distance_ms(self, other: Self) -> i64 {
        self.first_ms.max(other.first_ms).saturating_sub(self.last_ms.min(other.last_ms))
    }
}

impl Lateness {
    pub(crate) fn strictest(self, other: Self) -> Self {
        Self { before_ms: self.before_ms.max(other.before_ms), gap_ms: self.gap_ms.min(other.gap_ms) }
    }

    /// The late ones among the samples of a series, whose newest sample so far is at `newest_ms`.
    #[inline]
    pub(crate) fn of(self, timestamps: &[i64], mut newest_ms: Option<i64>) -> Option<LateRun> {
        let mut all: Option<LateRun> = None;
        for time_ms in timestamps.iter().copied() {
            let previous_ms = newest_ms.unwrap_or(time_ms);
            newest_ms = Some(previous_ms.max(time_ms));
            let has_gap = time_ms.abs_diff(previous_ms) > self.gap_ms.unsigned_abs();
            if has_gap || time_ms < self.before_ms {
                // A sample out of order also changes the increase of the next one.
                let last_ms = previous_ms.clamp(time_ms, time_ms.saturating_add(GAP_MS_MAX));
                let run = LateRun { first_ms: time_ms, last_ms, has_gap };
                all = Some(all.map_or(run, |all| all.join(run)));
            }
        }
        all
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn old_samples_and_those_after_a_gap_are_late() {
        let lateness = Lateness { before_ms: 1000, gap_ms: 300 };
        let run = |first_ms, last_ms, has_gap| Some(LateRun { first_ms, last_ms, has_gap });

        assert_eq!(lateness.of(&[1000, 1100], Some(900)), None);
        assert_eq!(lateness.of(&[1000], None), None);
        assert_eq!(lateness.of(&[800, 900, 1000], Some(700)), run(800, 900, false));
        assert_eq!(lateness.of(&[1000, 1100], Some(600)), run(1000, 1000, true));
        assert_eq!(lateness.of(&[500], Some(1200)), run(500, 1200, true));
    }
}
