//! Tracks which windows have received new segments lately, so that maintenance can wait until they are quiet.
//!
//! The wait grows with the time for which a window has been written. So a day that arrives at once is compacted within seconds,
//! and one that arrives in many parts is compacted only a few times.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use parking_lot::Mutex;

use crate::segments::keys::{CompactionScope, Window};

/// The shortest wait is one of this many parts of a maintenance interval.
const SHORTEST_WAIT_SHARE: u32 = 12;
/// The longest wait, in maintenance intervals.
const LONGEST_WAIT_INTERVALS: u32 = 5;
/// A window that is never quiet is treated as quiet once in this many of the longest waits.
const BUSY_PERIODS_MAX: u32 = 72;

/// The windows in which new segments have begun lately.
#[derive(Debug)]
pub(crate) struct WrittenWindows {
    pub(crate) shortest_wait: Duration,
    longest_wait: Duration,
    writes: Mutex<BTreeMap<Window, Writes>>,
}

#[derive(Debug)]
struct Writes {
    first: Instant,
    last: Instant,
    is_quiet: bool,
}

impl WrittenWindows {
    pub(crate) fn new(maintenance_interval: Duration) -> Self {
        Self {
            shortest_wait: maintenance_interval / SHORTEST_WAIT_SHARE,
            longest_wait: maintenance_interval * LONGEST_WAIT_INTERVALS,
            writes: Mutex::default(),
        }
    }

    pub(crate) fn record(&self, windows: impl IntoIterator<Item = Window>) {
        self.record_at(windows, Instant::now());
    }

    fn record_at(&self, windows: impl IntoIterator<Item = Window>, now: Instant) {
        let mut writes = self.writes.lock();
        for window in windows {
            let first = writes.get(&window).map_or(now, |writes| writes.first);
            writes.insert(window, Writes { first, last: now, is_quiet: false });
        }
    }

    /// The windows that were not quiet at the last call of [`Self::find_quiet`], and those written since.
    pub(crate) fn busy(&self) -> BusyWindows {
        let writes = self.writes.lock();
        let busy = writes.iter().filter(|(_, writes)| !writes.is_quiet);
        BusyWindows(busy.map(|(window, _)| window.start()).collect())
    }

    /// Returns whether a window has become quiet. Those before `expired_ms` get the longest wait, because they lose their raw
    /// samples after their compaction.
    pub(crate) fn find_quiet(&self, expired_ms: i64, now: Instant) -> bool {
        let mut all = self.writes.lock();
        let mut has_found = false;
        for (window, writes) in all.iter_mut().filter(|(_, writes)| !writes.is_quiet) {
            let shortest = if window.start() < expired_ms { self.longest_wait } else { self.shortest_wait };
            let wait = (2 * (writes.last - writes.first)).clamp(shortest, self.longest_wait);
            writes.is_quiet = now - writes.last >= wait;
            has_found |= writes.is_quiet;
        }
        all.retain(|_, writes| now - writes.last < self.longest_wait);

        // The windows of a day must be quiet at the same time.
        if all.values().any(|writes| now - writes.first >= self.longest_wait * BUSY_PERIODS_MAX) {
            all.clear();
        }
        has_found
    }
}

/// The start times of the windows that are not quiet.
#[derive(Debug, Default)]
pub(crate) struct BusyWindows(BTreeSet<i64>);

impl BusyWindows {
    /// Whether any of them lies in the scope.
    pub(crate) fn contains(&self, scope: CompactionScope) -> bool {
        self.0.range(scope.range()).next().is_some()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The seconds at which a window becomes quiet, if it is written at these seconds.
    fn quiet_at(writes: &[u64], expired_ms: i64) -> Vec<u64> {
        let (windows, start) = (WrittenWindows::new(Duration::from_secs(60)), Instant::now());
        let becomes_quiet = |second: &u64| {
            let now = start + Duration::from_secs(*second);
            windows.record_at(Window::of(0).filter(|_| writes.contains(second)), now);
            windows.find_quiet(expired_ms, now)
        };
        (0..2000).filter(becomes_quiet).collect()
    }

    #[test]
    fn the_wait_grows_with_the_duration_of_the_writes() {
        assert_eq!(quiet_at(&[0], i64::MIN), [5]);
        assert_eq!(quiet_at(&[0, 4], i64::MIN), [12]);
        assert_eq!(quiet_at(&[0, 120, 240, 360, 480], i64::MIN), [5, 780]);
        assert_eq!(quiet_at(&[0, 1000], i64::MIN), [5, 1005]);
    }

    #[test]
    fn expired_windows_get_the_longest_wait() {
        assert_eq!(quiet_at(&[0], 1), [300]);
    }
}
