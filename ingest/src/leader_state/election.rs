//! The election state of an HA pair: which replica's samples are preferred, and since when.

use serde::{Deserialize, Serialize};

/// Number of terms that are remembered. The first one also covers all earlier time.
const TERMS_MAX: usize = 16;

/// The terms of an HA pair's replicas.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct Election {
    /// The start of each term and its elected replica, in ascending order.
    pub(crate) terms: Vec<(i64, String)>,
    /// The newest sample of the last term that the leader knows of.
    pub(crate) newest_ms: i64,
}

impl Election {
    /// Whether `replica` is elected at this time.
    pub(crate) fn is_elected(&self, replica: &str, time_ms: i64) -> bool {
        self.terms
            .iter()
            .rfind(|(from_ms, _)| *from_ms <= time_ms)
            .or(self.terms.first())
            .is_some_and(|(_, elected)| elected == replica)
    }

    /// The replica that is elected now.
    pub(crate) fn elected(&self) -> &str {
        self.terms.last().map_or("", |(_, replica)| replica)
    }

    /// Records a replica's newest sample, and fails over if the elected replica is behind by the timeout.
    pub(crate) fn observe(&mut self, replica: &str, newest_ms: i64, timeout_ms: i64) {
        if self.is_elected(replica, i64::MAX) {
            self.newest_ms = self.newest_ms.max(newest_ms);
        } else if self.terms.is_empty() || newest_ms > self.newest_ms + timeout_ms {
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
    fn each_timestamp_belongs_to_one_replica() {
        let mut election = Election::default();
        for (replica, newest_ms) in [("a", 100), ("b", 130), ("a", 110), ("b", 140), ("b", 150), ("a", 160)] {
            election.observe(replica, newest_ms, 30);
        }
        let counted = |time_ms| ["a", "b"].map(|replica| election.is_elected(replica, time_ms));
        assert_eq!(
            [0, 140, 141, 160].map(counted),
            [[true, false], [true, false], [false, true], [false, true]]
        );
    }
}
