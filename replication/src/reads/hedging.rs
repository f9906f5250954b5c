//! Tracks the read latency of replicas, to decide when a read is hedged.

use std::collections::VecDeque;
use std::time::Duration;

use parking_lot::Mutex;

/// Number of latencies that are kept.
const LATENCIES_MAX: usize = 100;
/// Minimum number of latencies for a meaningful estimate.
const LATENCIES_MIN: usize = 20;
/// Below this delay, a hedged request costs more than it saves.
const HEDGE_MIN: Duration = Duration::from_millis(50);

/// The latencies of the most recent replica reads.
#[derive(Debug, Default)]
pub(crate) struct ReadLatency(Mutex<VecDeque<Duration>>);

impl ReadLatency {
    /// Records the latency of a complete response.
    pub(crate) fn observe(&self, took: Duration) {
        let mut times = self.0.lock();
        if times.len() == LATENCIES_MAX {
            times.pop_front();
        }
        times.push_back(took);
    }

    /// Returns how long a read waits before it is hedged: twice the 98th percentile of recent latencies, and
    /// at most `at_most`.
    pub(crate) fn hedge_after(&self, at_most: Duration) -> Duration {
        let mut times: Vec<Duration> = self.0.lock().iter().copied().collect();
        if times.len() < LATENCIES_MIN {
            return at_most;
        }
        let rank = times.len() - 1 - times.len() / 50;
        let slow = *times.select_nth_unstable(rank).1;
        (2 * slow).clamp(HEDGE_MIN.min(at_most), at_most)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn latency_outliers_are_ignored() {
        let (pace, at_most) = (ReadLatency::default(), Duration::from_secs(1));
        assert_eq!(pace.hedge_after(at_most), at_most);
        (0..200).for_each(|_| pace.observe(Duration::from_millis(40)));
        assert_eq!(pace.hedge_after(at_most), Duration::from_millis(80));
        (0..2).for_each(|_| pace.observe(Duration::from_secs(9)));
        assert_eq!(pace.hedge_after(at_most), Duration::from_millis(80));
        (0..9).for_each(|_| pace.observe(Duration::from_secs(9)));
        assert_eq!(pace.hedge_after(at_most), at_most);
        (0..100).for_each(|_| pace.observe(Duration::from_millis(1)));
        assert_eq!(pace.hedge_after(at_most), HEDGE_MIN);
    }
}
