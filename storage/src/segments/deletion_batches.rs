//! Collects deletions, so that one rewrite of a day applies all those of an interval.

use std::sync::atomic::{AtomicI64, AtomicU64, Ordering};
use std::time::Duration;

use crate::segments::keys::Tombstone;

/// Decides which tombstones are due. Intervals are aligned to the Unix epoch, so all nodes end them together.
#[derive(Debug)]
pub(crate) struct DeletionBatches {
    interval_ms: i64,
    /// The start of the interval of the last call of [`Self::advance`].
    started_ms: AtomicI64,
    /// The number of the last tombstone before that interval.
    due_through: AtomicU64,
}

impl DeletionBatches {
    pub(crate) fn new(interval: Duration) -> Self {
        Self {
            interval_ms: i64::try_from(interval.as_millis()).unwrap_or(i64::MAX),
            started_ms: AtomicI64::new(i64::MIN),
            due_through: AtomicU64::new(0),
        }
    }

    /// The start of the interval that contains `now_ms`, or `None` if deletions are not batched.
    pub(crate) fn start_of(&self, now_ms: i64) -> Option<i64> {
        now_ms.checked_rem_euclid(self.interval_ms).map(|elapsed_ms| now_ms - elapsed_ms)
    }

    /// Makes the tombstones up to `last_number` due if an interval has ended. Tombstones do not record their time, so
    /// the first call also does.
    pub(crate) fn advance(&self, now_ms: i64, last_number: impl FnOnce() -> u64) {
        let Some(start_ms) = self.start_of(now_ms) else { return };
        if self.started_ms.swap(start_ms, Ordering::Relaxed) != start_ms {
            self.due_through.store(last_number(), Ordering::Relaxed);
        }
    }

    pub(crate) fn is_due(&self, tombstone: &Tombstone) -> bool {
        self.interval_ms == 0 || tombstone.number <= self.due_through.load(Ordering::Relaxed)
    }
}
