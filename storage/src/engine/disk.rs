//! Monitors free disk space, so that appends stop before the disk is full.
//!
//! Rejecting a write early is better than failing in the middle of it. Below the reserve, appends get a typed
//! error, while reads, flushes and compactions continue; flushes and compactions free space. Appends resume
//! automatically.

use std::collections::VecDeque;
use std::path::PathBuf;
use std::time::{Duration, Instant};

use parking_lot::Mutex;

use crate::engine::metrics::Metrics;
use crate::error::StorageError;

/// How often the file system is queried.
const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// How often the free space is recorded for the forecast.
const RECORD_INTERVAL: Duration = Duration::from_secs(600);
/// How far the forecast looks back: retention frees space once a day.
const TREND: Duration = Duration::from_secs(24 * 3600);

/// Free-space monitor for the file system of a data directory.
#[derive(Debug)]
pub(crate) struct DiskMonitor {
    dir: PathBuf,
    reserve: u64,
    last: Mutex<Option<FreeSpace>>,
    trend: Mutex<Trend>,
}

#[derive(Clone, Copy, Debug)]
struct FreeSpace {
    at: Instant,
    /// `u64::MAX` if unknown.
    free: u64,
}

/// The free space over the last day, oldest first.
#[derive(Debug, Default)]
struct Trend(VecDeque<FreeSpace>);

impl Trend {
    /// Seconds until only `reserve` is free, at the rate of the last day. Infinite if the disk is not filling
    /// up, and during the first day.
    #[expect(clippy::cast_precision_loss, reason = "a forecast")]
    fn seconds_left(&mut self, now: FreeSpace, reserve: u64) -> f64 {
        if self.0.back().is_none_or(|last| now.at - last.at >= RECORD_INTERVAL) {
            self.0.push_back(now);
        }
        while self.0.get(1).is_some_and(|next| now.at - next.at >= TREND) {
            self.0.pop_front();
        }
        let then = self.0.front().filter(|then| now.at - then.at >= TREND && then.free > now.free);
        then.map_or(f64::INFINITY, |then| {
            now.free.saturating_sub(reserve) as f64 / (then.free - now.free) as f64
                * (now.at - then.at).as_secs_f64()
        })
    }
}

impl DiskMonitor {
    /// Creates a monitor that keeps `reserve` bytes free.
    pub(crate) fn new(dir: PathBuf, reserve: u64) -> Self {
        Self { dir, reserve, last: Mutex::new(None), trend: Mutex::default() }
    }

    /// Returns `DiskFull` if less than the reserve is free.
    pub(crate) fn check(&self, metrics: &Metrics) -> Result<(), StorageError> {
        if self.reserve == 0 {
            return Ok(());
        }
        let free = self.free(metrics);
        if free >= self.reserve {
            return Ok(());
        }
        Err(StorageError::DiskFull { dir: self.dir.clone(), free, reserve: self.reserve })
    }

    /// The used percentage of the disk, as `df` reports it. Returns 0 if the file system cannot be queried.
    pub(crate) fn used_percent(&self) -> u64 {
        rustix::fs::statvfs(&self.dir).map_or(0, |stats| {
            let used = stats.f_blocks.saturating_sub(stats.f_bfree);
            used.saturating_mul(100).div_ceil(used.saturating_add(stats.f_bavail).max(1))
        })
    }

    /// Free bytes, cached for `POLL_INTERVAL`.
    pub(crate) fn free(&self, metrics: &Metrics) -> u64 {
        let mut last = self.last.lock();
        if let Some(reading) = last.filter(|reading| reading.at.elapsed() < POLL_INTERVAL) {
            return reading.free;
        }
        // If the file system cannot be queried, it does not count as full.
        let free = rustix::fs::statvfs(&self.dir)
            .map_or(u64::MAX, |stats| stats.f_bavail.saturating_mul(stats.f_frsize));
        let was_full = last.is_some_and(|reading| reading.free < self.reserve);
        let is_full = free < self.reserve;
        let (dir, reserve) = (self.dir.display(), self.reserve);
        match (was_full, is_full) {
            (false, true) => {
                tracing::warn!(%dir, free, reserve, "disk is almost full; rejecting writes")
            }
            (true, false) => tracing::info!(%dir, free, "disk space is available again; accepting writes"),
            _ => {}
        }
        metrics.disk_full.set(i64::from(is_full));
        metrics.disk_free_bytes.set(i64::try_from(free).unwrap_or(i64::MAX));
        let reading = FreeSpace { at: Instant::now(), free };
        if free != u64::MAX {
            metrics.disk_until_full.set(self.trend.lock().seconds_left(reading, self.reserve));
        }
        *last = Some(reading);
        free
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn forecast_ignores_the_daily_retention_cycle() {
        let days_left = |free: fn(u64) -> u64, hours: u64| {
            let (mut trend, start) = (Trend::default(), Instant::now());
            let answers = (0..=hours)
                .map(|hour| FreeSpace { at: start + Duration::from_hours(hour), free: free(hour) });
            answers.fold(0.0, |_, reading| trend.seconds_left(reading, 40)) / 86_400.0
        };
        assert_eq!(days_left(|hour| 1000 - 10 * hour, 48), 2.0);
        for hours in [12, 47, 60] {
            assert_eq!(days_left(|hour| 1000 - 10 * (hour % 24), hours), f64::INFINITY);
        }
    }
}
