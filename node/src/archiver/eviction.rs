//! Early eviction: a node whose disk is filling up drops its oldest archived day before retention ends, and
//! asks the other replicas of its shards to do the same.
//!
//! This cannot lose samples, because each replica compares a day with the archive before it drops it.

use std::time::{Duration, Instant};

use saturn_archive::{ArchiveSpan, DAY_MS};
use saturn_cluster::Serving;
use saturn_model::{ShardId, TimestampMs};
use saturn_storage::ArchiveBackend as _;
use serde::{Deserialize, Serialize};

use super::Archiver;

/// Minimum time between two evictions, so that retention has freed the space of one before the next is
/// requested.
const EVICTION_INTERVAL: Duration = Duration::from_secs(600);
/// Younger days are not evicted: late samples still arrive for them, and rules read them.
const AGE_MIN_MS: i64 = 2 * DAY_MS;

/// A request to evict the archived days of some shards before a time.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Eviction {
    shards: Vec<ShardId>,
    before: TimestampMs,
}

impl Archiver {
    /// The eviction to request from all members, if this node's disk is too full.
    pub(super) fn next_eviction(&self, serving: &Serving) -> Option<Eviction> {
        let used_percent = serving.engine.disk_used_percent();
        let is_paused = self.progress.lock().last_eviction.is_some_and(|at| at.elapsed() < EVICTION_INTERVAL);
        if used_percent <= self.config.evict_above_percent || is_paused {
            return None;
        }
        let shards = serving.cluster.held_shards().ok()?;
        let next_day = |shard: &ShardId| {
            let whole_from = |from| serving.engine.first_raw_day(*shard, from);
            let first = whole_from(self.view.evict_before(*shard));
            let mut days = std::iter::successors(first, |day| whole_from(ArchiveSpan::day(day.0).end));
            days.find(|day| self.view.has_day(*shard, *day))
        };
        let day = ArchiveSpan::day(shards.iter().filter_map(next_day).min()?.0);
        if day.end.0 > self.clock.retention_ms() - AGE_MIN_MS {
            return None;
        }
        tracing::warn!(
            used_percent,
            day = day.key(),
            "disk usage is above --archive.release-above; evicting the oldest archived day from local \
             storage"
        );
        self.metrics.evicted_days.inc();
        self.progress.lock().last_eviction = Some(Instant::now());
        Some(Eviction { shards, before: day.end })
    }

    /// Applies an eviction that a member requested.
    pub(crate) fn evict(&self, eviction: &Eviction) {
        eviction.shards.iter().for_each(|shard| self.view.evict(*shard, eviction.before));
        if let Ok(serving) = self.state.serving() {
            serving.engine.recheck_retention();
        }
    }
}
