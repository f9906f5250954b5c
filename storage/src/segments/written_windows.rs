//! Tracks which windows have received new segments lately, so that maintenance can wait until they are quiet.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use parking_lot::Mutex;

use crate::segments::keys::{CompactionScope, Window};

/// A window is quiet after this many maintenance intervals without a new segment.
const QUIET_INTERVALS: u32 = 5;
/// A window that is never quiet is treated as quiet once in this many quiet periods.
const BUSY_PERIODS_MAX: u32 = 72;

/// The windows in which new segments have begun lately.
#[derive(Debug)]
pub(crate) struct WrittenWindows {
    quiet_after: Duration,
    writes: Mutex<BTreeMap<Window, Writes>>,
}

#[derive(Debug)]
struct Writes {
    first: Instant,
    last: Instant,
}

impl WrittenWindows {
    pub(crate) fn new(maintenance_interval: Duration) -> Self {
        Self { quiet_after: maintenance_interval * QUIET_INTERVALS, writes: Mutex::default() }
    }

    pub(crate) fn record(&self, windows: impl IntoIterator<Item = Window>) {
        let now = Instant::now();
        let mut writes = self.writes.lock();
        for window in windows {
            writes.entry(window).or_insert(Writes { first: now, last: now }).last = now;
        }
    }

    /// The windows that were not quiet at the last call of [`Self::remove_quiet`], and those written since.
    pub(crate) fn busy(&self) -> BusyWindows {
        BusyWindows(self.writes.lock().keys().map(|window| window.start()).collect())
    }

    pub(crate) fn remove_quiet(&self) {
        let mut writes = self.writes.lock();
        writes.retain(|_, writes| writes.last.elapsed() < self.quiet_after);

        // The windows of a day must be quiet at the same time.
        if writes.values().any(|writes| writes.first.elapsed() >= self.quiet_after * BUSY_PERIODS_MAX) {
            writes.clear();
        }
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
