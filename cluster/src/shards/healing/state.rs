//! This node's missing ranges, and how far it has filled them.

use std::collections::{BTreeSet, HashMap};
use std::ops::Range;
use std::sync::{Arc, OnceLock};

use parking_lot::Mutex;
use prometheus_client::metrics::counter::Counter;
use saturn_model::{ShardId, WINDOW_MS};
use saturn_proto::report::{MissingRangeReport, MissingState};
use saturn_replication::PlacementHandle;
use saturn_ring::{LossCause, MissingChange, MissingRange, NodeId, TimeRanges};

use crate::membership::losses::LocalLosses;
use crate::metadata::leader_client::LeaderClient;
use crate::shards::healing::archive::ArchiveSource;

/// A missing range of this node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct OwnRange {
    pub(crate) missing: MissingRange,
    /// Whether it is in the shard's record. Otherwise it is a pending loss.
    pub(crate) is_recorded: bool,
}

impl OwnRange {
    pub(super) fn part(&self, range: Range<i64>) -> Self {
        Self { missing: MissingRange { range, ..self.missing.clone() }, is_recorded: self.is_recorded }
    }

    /// The times of `other` that this range stands for. There are none if `other` has grown since.
    fn overlap(&self, other: &Self) -> Option<Range<i64>> {
        let (this, that) = (&self.missing, &other.missing);
        let is_same =
            self.is_recorded == other.is_recorded && this.cause == that.cause && this.since >= that.since;
        let overlap = this.range.start.max(that.range.start)..this.range.end.min(that.range.end);
        Some(overlap).filter(|overlap| is_same && !overlap.is_empty())
    }
}

/// A part of a missing range that the last attempt could not fill.
#[derive(Clone, Debug)]
pub(super) struct Obstacle {
    pub(super) part: OwnRange,
    pub(super) reason: String,
    /// Whether waiting is unlikely to help.
    pub(super) has_no_source: bool,
}

#[derive(Debug, Default)]
struct ShardProgress {
    obstacles: Vec<Obstacle>,
    /// The windows in which the sources have had samples for this node.
    windows: BTreeSet<i64>,
}

/// The state that healing shares with the rest of the node.
pub(crate) struct HealingState {
    me: NodeId,
    pub(crate) losses: Arc<LocalLosses>,
    /// Set once the node has one.
    pub(crate) placement: OnceLock<Arc<PlacementHandle>>,
    pub(crate) archive: OnceLock<Arc<dyn ArchiveSource>>,
    progress: Mutex<HashMap<ShardId, ShardProgress>>,
    pub(super) possible_losses: Counter,
}

impl HealingState {
    pub(crate) fn new(me: NodeId, losses: Arc<LocalLosses>) -> Self {
        Self {
            me,
            losses,
            placement: OnceLock::new(),
            archive: OnceLock::new(),
            progress: Mutex::default(),
            possible_losses: Counter::default(),
        }
    }

    fn all_shards(&self) -> impl Iterator<Item = ShardId> + use<> {
        (0..self.placement.get().map_or(0, |placement| placement.load().shard_count())).map(ShardId)
    }

    /// This node's missing ranges of a shard that it stores.
    pub(crate) fn own_ranges(&self, shard: ShardId) -> Vec<OwnRange> {
        // In this order, a loss that is being recorded appears at least once.
        let pending = self.losses.pending(shard);
        let Some(placement) = self.placement.get().map(|placement| placement.load()) else {
            return Vec::new();
        };
        let Some(record) = placement.record(shard).filter(|record| record.is_writer(&self.me)) else {
            return Vec::new();
        };

        let recorded = record
            .missing
            .of(&self.me)
            .map(|missing| OwnRange { missing: missing.clone(), is_recorded: true });
        let pending = pending.iter().map(|missing| OwnRange { missing: missing.clone(), is_recorded: false });
        recorded.chain(pending).collect()
    }

    /// The shards in which this node has missing ranges.
    pub(crate) fn incomplete_shards(&self) -> Vec<ShardId> {
        self.all_shards().filter(|shard| !self.own_ranges(*shard).is_empty()).collect()
    }

    /// Whether this node, or another one that `counts`, has a missing range within `times`.
    pub(crate) fn is_awaited(
        &self,
        shard: ShardId,
        times: &Range<i64>,
        counts: impl Fn(&NodeId) -> bool,
    ) -> bool {
        let is_pending = self.losses.lacks(shard, times);
        let Some(placement) = self.placement.get().map(|placement| placement.load()) else { return true };
        placement.record(shard).is_some_and(|record| {
            is_pending && record.is_writer(&self.me)
                || record
                    .missing
                    .within(times)
                    .any(|missing| missing.node == self.me || counts(&missing.node))
        })
    }

    /// Whether this node has missing ranges of a shard that nothing keeps it from filling.
    pub(crate) fn is_fetching(&self, shard: ShardId) -> bool {
        self.losses.affects_all_shards()
            || self.reports_of(shard).iter().any(|report| report.state == MissingState::Fetching)
    }

    /// The number of shards that this node expects to repair from the other replicas.
    pub(crate) fn lost_shards(&self) -> usize {
        self.count_shards(|cause| !cause.is_restore())
    }

    /// Whether this node is copying back the data of a whole disk.
    pub(crate) fn is_refilling_disk(&self) -> bool {
        self.count_shards(|cause| matches!(cause, LossCause::NewDisk | LossCause::RolledBack)) > 0
    }

    fn count_shards(&self, counts: impl Fn(LossCause) -> bool) -> usize {
        if self.losses.affects_all_shards() {
            return self.all_shards().count().max(1);
        }
        let is_fillable = |shard, own: &OwnRange| {
            counts(own.missing.cause) && self.status(shard, own).0 != MissingState::NoSource
        };
        self.all_shards()
            .filter(|shard| self.own_ranges(*shard).iter().any(|own| is_fillable(*shard, own)))
            .count()
    }

    /// The state of a range, and the reason unless it is being fetched.
    fn status(&self, shard: ShardId, own: &OwnRange) -> (MissingState, Option<String>) {
        let progress = self.progress.lock();
        let obstacles = progress.get(&shard).map_or(&[][..], |progress| &progress.obstacles);
        let mut obstacles: Vec<&Obstacle> =
            obstacles.iter().filter(|obstacle| obstacle.part.overlap(own).is_some()).collect();
        obstacles.sort_by_key(|obstacle| obstacle.has_no_source);

        let blocked: TimeRanges =
            obstacles.iter().filter_map(|obstacle| obstacle.part.overlap(own)).collect();
        match obstacles.first() {
            Some(first) if blocked.gaps(&own.missing.range).next().is_none() => {
                let state = if first.has_no_source { MissingState::NoSource } else { MissingState::Waiting };
                (state, Some(first.reason.clone()))
            }
            _ => (MissingState::Fetching, None),
        }
    }

    /// This node's missing ranges of all shards.
    pub(crate) fn reports(&self) -> Vec<MissingRangeReport> {
        self.all_shards().flat_map(|shard| self.reports_of(shard)).collect()
    }

    pub(crate) fn reports_of(&self, shard: ShardId) -> Vec<MissingRangeReport> {
        let report = |own: OwnRange| {
            let (state, reason) = self.status(shard, &own);
            let Range { start, end } = own.missing.range;
            let progress = self.progress.lock();
            let windows = progress
                .get(&shard)
                .map(|progress| progress.windows.range(start.saturating_sub(WINDOW_MS - 1)..end));
            let windows_left = windows.map(Iterator::count).filter(|count| *count > 0);
            MissingRangeReport { state, reason, windows_left, ..report_of(shard, &own.missing) }
        };
        self.own_ranges(shard).into_iter().map(report).collect()
    }

    pub(super) fn set_windows(&self, shard: ShardId, windows: BTreeSet<i64>) {
        self.progress.lock().entry(shard).or_default().windows = windows;
    }

    pub(super) fn set_obstacles(&self, shard: ShardId, obstacles: Vec<Obstacle>) {
        self.progress.lock().entry(shard).or_default().obstacles = obstacles;
    }

    pub(super) fn retain(&self, shards: &[ShardId]) {
        self.progress.lock().retain(|shard, _| shards.contains(shard));
    }

    /// The parts of a shard's missing ranges that have no source.
    pub(crate) fn without_source(&self, shard: ShardId) -> Vec<OwnRange> {
        let own = self.own_ranges(shard);
        let progress = self.progress.lock();
        let obstacles = progress.get(&shard).into_iter().flat_map(|progress| &progress.obstacles);
        let parts = obstacles.filter(|obstacle| obstacle.has_no_source).map(|obstacle| &obstacle.part);
        parts.flat_map(|part| own.iter().filter_map(|own| Some(own.part(part.overlap(own)?)))).collect()
    }

    /// Removes ranges that are filled, or whose loss is accepted.
    pub(crate) async fn clear(
        &self,
        leader_client: &LeaderClient,
        shard: ShardId,
        ranges: &[OwnRange],
    ) -> anyhow::Result<()> {
        let select = |is_recorded| -> Vec<MissingRange> {
            ranges
                .iter()
                .filter(|own| own.is_recorded == is_recorded)
                .map(|own| own.missing.clone())
                .collect()
        };

        let (losses, pending) = (Arc::clone(&self.losses), select(false));
        tokio::task::spawn_blocking(move || losses.remove(vec![(shard, pending)])).await??;

        let recorded = select(true);
        if !recorded.is_empty() {
            leader_client.change_missing(shard, MissingChange::Clear(recorded)).await?;
        }
        Ok(())
    }
}

/// The report of a range whose progress is not known.
pub(crate) fn report_of(shard: ShardId, missing: &MissingRange) -> MissingRangeReport {
    MissingRangeReport {
        shard: shard.0,
        node: missing.node.to_string(),
        start_ms: Some(missing.range.start).filter(|start| *start > i64::MIN),
        end_ms: Some(missing.range.end).filter(|end| *end < i64::MAX),
        cause: missing.cause.name().to_owned(),
        state: MissingState::Waiting,
        reason: None,
        windows_left: None,
    }
}
