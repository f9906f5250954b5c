//! An HA pair on its shard leader: the election, and the coverage of each series. This module does no I/O.

use foldhash::HashMap;
use prost::Message;
use saturn_model::MemoryReservation;
use xxhash_rust::xxh3::xxh3_64;

use super::coverage::{Coverage, History, Offer, Verdict};
use super::election::Election;

/// Samples of one replica that need a decision. The three lists are parallel.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct Candidates {
    /// The low half of each sample's fingerprint.
    #[prost(fixed64, repeated, tag = "1")]
    pub(crate) series: Vec<u64>,
    #[prost(sfixed64, repeated, tag = "2")]
    pub(crate) times_ms: Vec<i64>,
    /// A histogram is represented by its count.
    #[prost(double, repeated, tag = "3")]
    pub(crate) values: Vec<f64>,
    /// The time since the samples were first offered.
    #[prost(int64, tag = "4")]
    pub(crate) waited_ms: i64,
    /// The time from which the sender has read the stored samples of these series, if it has.
    #[prost(int64, optional, tag = "5")]
    pub(crate) history_from_ms: Option<i64>,
    #[prost(map = "fixed64, message", tag = "6")]
    pub(crate) histories: std::collections::HashMap<u64, History>,
}

impl Candidates {
    pub(crate) fn reserve(&mut self, samples: usize) {
        self.series.reserve(samples);
        self.times_ms.reserve(samples);
        self.values.reserve(samples);
    }

    pub(crate) fn push(&mut self, series: u64, time_ms: i64, value: f64) {
        self.series.push(series);
        self.times_ms.push(time_ms);
        self.values.push(value);
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = (u64, i64, f64)> {
        self.series
            .iter()
            .zip(&self.times_ms)
            .zip(&self.values)
            .map(|((series, time), value)| (*series, *time, *value))
    }
}

/// The state of an HA pair.
pub(crate) struct Pair {
    pub(crate) election: Election,
    /// In the order of their first samples. Senders mostly repeat that order, which avoids cache misses.
    series: Vec<(u64, Coverage)>,
    /// The index of each series.
    indexes: HashMap<u64, usize>,
    /// One byte for each series.
    reservation: MemoryReservation,
    /// Series that are not in memory may have stored samples before this time.
    pub(crate) horizon_ms: i64,
    /// The number of samples that were decided by the election alone, because too many series are in memory.
    pub(crate) unchecked: u64,
}

fn replica_number(name: &str) -> u32 {
    (xxh3_64(name.as_bytes()) as u32).max(1)
}

impl Pair {
    pub(crate) fn new(election: Election, horizon_ms: i64, reservation: MemoryReservation) -> Self {
        Self {
            election,
            series: Vec::new(),
            indexes: HashMap::default(),
            reservation,
            horizon_ms,
            unchecked: 0,
        }
    }

    /// Decides about the samples of a replica.
    pub(crate) fn judge(
        &mut self,
        replica: &str,
        mut candidates: Candidates,
        timeout_ms: i64,
    ) -> Vec<Verdict> {
        let offer = Offer {
            replica: replica_number(replica),
            elected: replica_number(self.election.elected()),
            timeout_ms,
            waited_ms: candidates.waited_ms,
            has_history: candidates.history_from_ms.is_some(),
        };
        let mut histories = std::mem::take(&mut candidates.histories);
        let mut next = 0;
        let judge = |(series, time_ms, value)| {
            let is_next = self.series.get(next).is_some_and(|(known, _)| *known == series);
            let at = match if is_next { Some(next) } else { self.indexes.get(&series).copied() } {
                Some(at) => at,
                None if self.reservation.grow(1).is_ok() => {
                    self.indexes.insert(series, self.series.len());
                    self.series.push((series, Coverage::new(self.horizon_ms, time_ms)));
                    self.series.len() - 1
                }
                None => {
                    (self.horizon_ms, self.unchecked) =
                        (self.horizon_ms.max(time_ms + 1), self.unchecked + 1);
                    return if self.election.is_elected(replica, time_ms) {
                        Verdict::Store
                    } else {
                        Verdict::Drop
                    };
                }
            };
            next = at + 1;
            let coverage = &mut self.series[at].1;
            match candidates.history_from_ms {
                Some(from_ms) => coverage.load(from_ms, histories.remove(&series).unwrap_or_default()),
                None => coverage.trim(),
            }
            coverage.judge(time_ms, value, &offer)
        };
        candidates.iter().map(judge).collect()
    }

    /// Forgets all series, so that their coverage before `horizon_ms` is read from the stored samples.
    pub(crate) fn forget_series(&mut self, horizon_ms: i64) {
        self.series.clear();
        self.indexes.clear();
        self.reservation.resize(0);
        self.horizon_ms = horizon_ms;
    }

    /// Forgets the series that had no sample since the last call.
    pub(crate) fn evict_idle(&mut self) {
        let before = self.series.len();
        for (_, idle) in self.series.extract_if(.., |(_, coverage)| !std::mem::take(&mut coverage.is_used)) {
            self.horizon_ms = self.horizon_ms.max(idle.newest_ms() + 1);
        }
        if self.series.len() < before {
            self.series.shrink_to(2 * self.series.len());
            self.indexes = self.series.iter().enumerate().map(|(at, (series, _))| (*series, at)).collect();
        }
        self.reservation.resize(self.series.len());
    }
}

#[cfg(test)]
mod tests;
