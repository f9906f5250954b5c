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
pub(crate) struct TransferLimiter {
    rate: MovesRate,
    /// The time at which the bucket is full again.
    full_at: Mutex<Option<Instant>>,
}

impl TransferLimiter {
    pub(crate) fn new(rate: MovesRate) -> Self {
        Self { rate, full_at: Mutex::new(None) }
    }

    /// Consumes received bytes, and waits until more may be received.
    pub(super) async fn consume(&self, bytes: usize) {
        let wait = self.reserve(Instant::now(), bytes);
        if !wait.is_zero() {
            tokio::time::sleep(wait).await;
        }
    }

    /// Consumes bytes at `now`, and returns how long to wait.
    fn reserve(&self, now: Instant, bytes: usize) -> Duration {
        let Some(rate) = self.rate.get() else { return Duration::ZERO };
        let cost = Duration::from_secs_f64(bytes as f64 / rate.get() as f64);
        let mut full_at = self.full_at.lock();
        let full = full_at.filter(|full| *full > now).unwrap_or(now) + cost;
        *full_at = Some(full);
        (full - now).saturating_sub(BURST)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rate_holds_across_concurrent_transfers() {
        let limiter = TransferLimiter::new(MovesRate::new(NonZeroU64::new(1000)));
        let start = Instant::now();
        let mut now = start;
        for bytes in [1, 250, 10, 5000, 700, 39].into_iter().cycle().take(600) {
            now += limiter.reserve(now, bytes);
        }
        // 100 rounds of 6,000 bytes at 1,000 bytes a second, less what an idle bucket holds.
        let took = (now - start).as_secs_f64();
        assert!((599.7..=600.0).contains(&took), "{took} s");
        // Idle time fills the bucket only up to its capacity.
        now += Duration::from_secs(60);
        assert_eq!(limiter.reserve(now, 200), Duration::ZERO);
        assert_eq!(limiter.reserve(now, 100), Duration::from_millis(100));
    }

    #[test]
    fn unlimited_rate_never_waits() {
        let limiter = TransferLimiter::new(MovesRate::default());
        assert_eq!(limiter.reserve(Instant::now(), usize::MAX), Duration::ZERO);
    }
}
