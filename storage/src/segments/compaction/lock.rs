//! Decides which compactions run at the same time: only those of raw segments of different days.

use std::ops::Range;
use std::time::{Duration, Instant};

use parking_lot::{Condvar, Mutex};

use crate::segments::keys::CompactionScope;

#[derive(Debug, Default)]
pub(crate) struct CompactionLock {
    /// The time ranges that are held, each with the time since when.
    held: Mutex<Vec<(Range<i64>, Instant)>>,
    released: Condvar,
}

/// Held by a compaction from planning to completion.
#[derive(Debug)]
pub(crate) struct CompactionGuard<'a> {
    lock: &'a CompactionLock,
    times: Range<i64>,
}

fn day_of(scope: CompactionScope) -> Range<i64> {
    CompactionScope::day_of(scope.window).range()
}

fn overlaps(held: &[(Range<i64>, Instant)], times: &Range<i64>) -> bool {
    held.iter().any(|(other, _)| other.start < times.end && times.start < other.end)
}

impl CompactionLock {
    /// Waits for the day of a scope.
    pub(crate) fn lock(&self, scope: CompactionScope) -> CompactionGuard<'_> {
        self.wait_for(day_of(scope))
    }

    /// Waits until no compaction runs.
    pub(crate) fn lock_all(&self) -> CompactionGuard<'_> {
        self.wait_for(i64::MIN..i64::MAX)
    }

    pub(crate) fn try_lock(&self, scope: CompactionScope) -> Option<CompactionGuard<'_>> {
        let times = day_of(scope);
        let mut held = self.held.lock();
        if overlaps(&held, &times) {
            return None;
        }

        held.push((times.clone(), Instant::now()));
        Some(CompactionGuard { lock: self, times })
    }

    /// For how long the oldest current guard has existed.
    pub(crate) fn longest_held(&self) -> Duration {
        self.held.lock().first().map_or(Duration::ZERO, |(_, since)| since.elapsed())
    }

    fn wait_for(&self, times: Range<i64>) -> CompactionGuard<'_> {
        let mut held = self.held.lock();
        self.released.wait_while(&mut held, |held| overlaps(held, &times));
        held.push((times.clone(), Instant::now()));
        CompactionGuard { lock: self, times }
    }
}

impl Drop for CompactionGuard<'_> {
    fn drop(&mut self) {
        self.lock.held.lock().retain(|(times, _)| *times != self.times);
        self.lock.released.notify_all();
    }
}
