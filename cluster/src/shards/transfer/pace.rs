//! Rate limit for incoming shard transfers, as a token bucket of bytes.
//!
//! A transfer that has received bytes waits until the bucket has refilled, and reads nothing meanwhile. The
//! flow control of the stream then pauses the source. All transfers of a node share one bucket.

use std::num::NonZeroU64;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use parking_lot::Mutex;

/// Capacity of the bucket, as a duration: an idle node receives at full speed for this long.
const BURST: Duration = Duration::from_millis(200);

/// Bytes per second of all incoming shards together. Clones share it.
#[derive(Clone, Debug, Default)]
pub struct MovesRate(Arc<AtomicU64>);

impl MovesRate {
    /// Creates a rate. `None` means no limit.
    pub fn new(bytes_per_second: Option<NonZeroU64>) -> Self {
        let rate = Self::default();
        rate.set(bytes_per_second);
        rate
    }

    /// Changes the rate. `None` means no limit.
    pub fn set(&self, bytes_per_second: Option<NonZeroU64>) {
        self.0.store(bytes_per_second.map_or(0, NonZeroU64::get), Ordering::Relaxed);
    }

    /// Returns the current rate, or `None` if there is no limit.
    pub fn get(&self) -> Option<NonZeroU64> {
        NonZeroU64::new(self.0.load(Ordering::Relaxed))
    }
}

/// The token bucket that all transfers share.
#[derive(Debug)]
pub(crate) struct Pace {
    rate: MovesRate,
    /// The time at which the bucket is full again.
    even_at: Mutex<Option<Instant>>,
}

impl Pace {
    pub(crate) fn new(rate: MovesRate) -> Self {
        Self { rate, even_at: Mutex::new(None) }
    }

    /// Consumes received bytes, and waits until more may be received.
    pub(super) async fn took(&self, bytes: usize) {
        let wait = self.wait(Instant::now(), bytes);
        if !wait.is_zero() {
            tokio::time::sleep(wait).await;
        }
    }

    /// Consumes bytes at `now`, and returns how long to wait.
    fn wait(&self, now: Instant, bytes: usize) -> Duration {
        let Some(rate) = self.rate.get() else { return Duration::ZERO };
        let cost = Duration::from_secs_f64(bytes as f64 / rate.get() as f64);
        let mut even_at = self.even_at.lock();
        let even = even_at.filter(|even| *even > now).unwrap_or(now) + cost;
        *even_at = Some(even);
        (even - now).saturating_sub(BURST)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_rate_holds_over_time_whoever_takes() {
        let pace = Pace::new(MovesRate::new(NonZeroU64::new(1000)));
        let start = Instant::now();
        let mut now = start;
        for bytes in [1, 250, 10, 5000, 700, 39].into_iter().cycle().take(600) {
            now += pace.wait(now, bytes);
        }
        // 100 rounds of 6,000 bytes at 1,000 bytes a second, less what an idle bucket holds.
        let took = (now - start).as_secs_f64();
        assert!((599.7..=600.0).contains(&took), "{took} s");
        // Idle time fills the bucket only up to its capacity.
        now += Duration::from_secs(60);
        assert_eq!(pace.wait(now, 200), Duration::ZERO);
        assert_eq!(pace.wait(now, 100), Duration::from_millis(100));
    }

    #[test]
    fn without_a_rate_nobody_waits() {
        let pace = Pace::new(MovesRate::default());
        assert_eq!(pace.wait(Instant::now(), usize::MAX), Duration::ZERO);
    }
}
