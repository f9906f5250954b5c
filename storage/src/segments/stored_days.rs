//! A summary of the segments of all shards by day, so that a read need not visit each shard to learn that it needs no
//! disk index, no archive and no tombstones.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use parking_lot::Mutex;

use crate::exchange::hash::mix;
use crate::segments::day_rows::Day;
use crate::segments::keys::{Segment, Tombstone};

/// The time range of some segments, both ends included.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Extent(Option<(i64, i64)>);

impl Extent {
    pub(crate) fn add(&mut self, segment: &Segment) {
        let (first_ms, last_ms) = self.0.unwrap_or((i64::MAX, i64::MIN));
        self.0 = Some((first_ms.min(segment.first_ms), last_ms.max(segment.last_ms)));
    }

    pub(crate) fn touches(self, start: i64, end: i64) -> bool {
        self.0.is_some_and(|(first_ms, last_ms)| first_ms <= end && start <= last_ms)
    }
}

#[derive(Debug, Default)]
pub(crate) struct StoredDay {
    /// Changes with the day's segments.
    pub(crate) version: u64,
    pub(crate) all: Extent,
    pub(crate) downsampled: Extent,
}

#[derive(Debug, Default)]
pub(crate) struct Summary {
    /// The value of [`StoredDays::changes`] before the shards were read.
    changes: u64,
    days: BTreeMap<Day, StoredDay>,
    pub(crate) has_tombstones: bool,
}

impl Summary {
    /// The days that may have samples from `start` to `end`, newest first.
    pub(crate) fn touching(&self, start: i64, end: i64) -> impl Iterator<Item = (Day, &StoredDay)> {
        let days = self.days.iter().rev().take_while(move |(_, stored)| stored.all.touches(start, i64::MAX));
        days.filter(move |(_, stored)| stored.all.touches(start, end)).map(|(day, stored)| (*day, stored))
    }

    fn add(&mut self, segments: &[Arc<Segment>]) {
        for segment in segments.iter().filter(|segment| segment.first_ms <= segment.last_ms) {
            let stored = self.days.entry(Day::of(segment.key.window)).or_default();
            // A downsampled segment keeps its key when it loses series.
            let numbers = [segment.key.window.0.into(), segment.key.segment, segment.ordinals.len()];
            let hash =
                numbers.into_iter().fold(mix(segment.key.shard.0.into()), |hash, number| mix(hash ^ number));
            stored.version = stored.version.wrapping_add(hash);
            stored.all.add(segment);
            if segment.is_downsampled {
                stored.downsampled.add(segment);
            }
        }
    }
}

/// Keeps the [`Summary`] until a shard changes.
#[derive(Debug, Default)]
pub(crate) struct StoredDays {
    changes: Arc<AtomicU64>,
    summary: Mutex<Arc<Summary>>,
}

/// The segments and tombstones of a shard.
type ShardData = (Arc<Vec<Arc<Segment>>>, Arc<Vec<Arc<Tombstone>>>);

impl StoredDays {
    /// The counter that shards increment.
    pub(crate) fn changes(&self) -> &Arc<AtomicU64> {
        &self.changes
    }

    pub(crate) fn summary(&self, shards: impl FnOnce() -> Vec<ShardData>) -> Arc<Summary> {
        let changes = self.changes.load(Ordering::SeqCst);
        let known = Arc::clone(&self.summary.lock());
        if known.changes == changes {
            return known;
        }

        let mut summary = Summary { changes, ..Summary::default() };
        for (segments, tombstones) in shards() {
            summary.add(&segments);
            summary.has_tombstones |= !tombstones.is_empty();
        }
        let summary = Arc::new(summary);
        *self.summary.lock() = Arc::clone(&summary);
        summary
    }
}
