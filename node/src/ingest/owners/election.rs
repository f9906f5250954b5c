//! Which replica of an HA pair counts at which time.

use serde::{Deserialize, Serialize};

/// Terms that are remembered. The first one of them also stands for all time before.
const TERMS_MAX: usize = 16;
/// The owner hears of the elected replica so many times within a timeout.
const REPORTS_PER_TIMEOUT: i64 = 10;

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(super) struct Election {
    /// From when on which replica counts, ascending.
    pub(super) terms: Vec<(i64, String)>,
    /// The newest sample that the owner knows of the last term.
    pub(super) newest_ms: i64,
}

impl Election {
    pub(super) fn counts(&self, replica: &str, time_ms: i64) -> bool {
        self.terms
            .iter()
            .rfind(|(from_ms, _)| *from_ms <= time_ms)
            .or(self.terms.first())
            .is_some_and(|(_, elected)| elected == replica)
    }

    /// Whether the owner must hear of a replica's newest sample. If not, nothing that the owner has decided since concerns that sample.
    pub(super) fn is_news(&self, replica: &str, newest_ms: i64, timeout_ms: i64) -> bool {
        let is_elected = self.counts(replica, i64::MAX);
        newest_ms > self.newest_ms + if is_elected { timeout_ms / REPORTS_PER_TIMEOUT } else { timeout_ms }
    }

    pub(super) fn hear(&mut self, replica: &str, newest_ms: i64, timeout_ms: i64) {
        if self.counts(replica, i64::MAX) {
            self.newest_ms = self.newest_ms.max(newest_ms);
        } else if self.terms.is_empty() || self.is_news(replica, newest_ms, timeout_ms) {
            self.terms.push((self.newest_ms + timeout_ms + 1, replica.to_owned()));
            self.terms.drain(..self.terms.len().saturating_sub(TERMS_MAX));
            self.newest_ms = newest_ms;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_moment_belongs_to_one_replica() {
        let mut election = Election::default();
        for (replica, newest_ms) in [("a", 100), ("b", 130), ("a", 110), ("b", 140), ("b", 150), ("a", 160)] {
            election.hear(replica, newest_ms, 30);
        }
        let counted = |time_ms| ["a", "b"].map(|replica| election.counts(replica, time_ms));
        assert_eq!(
            [0, 140, 141, 160].map(counted),
            [[true, false], [true, false], [false, true], [false, true]]
        );
    }
}
