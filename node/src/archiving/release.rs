//! Early eviction: a node whose disk is filling up drops its oldest archived day before retention ends, and
//! asks the other replicas of its shards to do the same.
//!
//! This cannot lose samples, because each replica compares a day with the archive before it drops it.

use std::time::{Duration, Instant};

use saturn_archive::{DAY_MS, Span};
use saturn_model::{ShardId, TimestampMs};
use saturn_storage::Archive as _;
use serde::{Deserialize, Serialize};

use super::Archiving;
use crate::life::Serving;

/// Minimum time between two evictions, so that retention has freed the space of one before the next is
/// requested.
const RELEASE_EVERY: Duration = Duration::from_secs(600);
/// Younger days are not evicted: late samples still arrive for them, and rules read them.
const YOUNG_MS: i64 = 2 * DAY_MS;

/// A request to evict the archived days of some shards before a time.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Release {
    shards: Vec<ShardId>,
    before: TimestampMs,
}

impl Archiving {
    /// The eviction to request from all members, if this node's disk is too full.
    pub(super) fn next_release(&self, serving: &Serving) -> Option<Release> {
        let used_percent = serving.engine.disk_used_percent();
        let is_paused = self.progress.lock().released.is_some_and(|at| at.elapsed() < RELEASE_EVERY);
        if used_percent <= self.config.release_above_percent || is_paused {
            return None;
        }
        let shards = serving.cluster.held_shards().ok()?;
        let next_day = |shard: &ShardId| {
            let whole_from = |from| serving.engine.first_whole_day(*shard, from);
            let first = whole_from(self.view.release_before(*shard));
            let mut days = std::iter::successors(first, |day| whole_from(Span::day(day.0).end));
            days.find(|day| self.view.has_day(*shard, *day))
        };
        let day = Span::day(shards.iter().filter_map(next_day).min()?.0);
        if day.end.0 > self.clock.retention_ms() - YOUNG_MS {
            return None;
        }
        tracing::warn!(
            used_percent,
            day = day.key(),
            "the disk is fuller than --archive.release-above; leaving the samples of the oldest day to the archive"
        );
        self.metrics.released_days.inc();
        self.progress.lock().released = Some(Instant::now());
        Some(Release { shards, before: day.end })
    }

    /// Applies an eviction that a member requested.
    pub(crate) fn release(&self, release: &Release) {
        release.shards.iter().for_each(|shard| self.view.release(*shard, release.before));
        if let Ok(serving) = self.now.serving() {
            serving.engine.look_at_retention();
        }
    }
}
