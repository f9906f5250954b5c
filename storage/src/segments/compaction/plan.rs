//! Plans compactions: finds all scopes that are due, in one pass over the segments of each shard.
//!
//! A past day that is still being filled would be rewritten again and again. So it is compacted only once it is quiet,
//! or has doubled, or has too many segments.

use std::cmp::Reverse;
use std::collections::{BTreeMap, HashMap, HashSet};
use std::sync::Arc;

use saturn_model::ShardId;

use crate::engine::store::Store;
use crate::exchange::verification;
use crate::head::shard::Shard;
use crate::segments::days;
use crate::segments::keys::{CompactionScope, Segment, Span, TierSegment, Tombstone, WINDOW_MS};
use crate::segments::retention_classes::RetentionClasses;
use crate::segments::written_windows::BusyWindows;

/// A window with more than this many segments in one shard is compacted even while it is open. A compacted
/// half day with more than this many later segments is compacted again.
pub(super) const SEGMENTS_MAX: usize = 4;
/// How long after its end a window or day still counts as open, in milliseconds. Late samples are common in
/// this time.
pub(super) const GRACE_MS: i64 = WINDOW_MS / 2;
/// Late samples are compacted into their day once they reach one in this many of the day's samples.
pub(crate) const LATE_SHARE: u64 = 20;
/// Tables are rewritten without dropped shards once those hold one sample for this many other samples.
const DROPPED_SHARE: u64 = 4;
/// A day with more imported segments in one shard is compacted even while the import continues.
const IMPORTED_SEGMENTS_MAX: usize = 512;
/// Bulk imports wait while a shard has more segments that are still to be compacted.
const BACKLOG_SEGMENTS_MAX: usize = 4096;
/// Replaces [`IMPORTED_SEGMENTS_MAX`] in a shard that has reached half of that backlog.
const BACKLOGGED_DAY_SEGMENTS_MAX: usize = 64;
/// A downsampled segment with fewer series is a fragment.
const FRAGMENT_SERIES: u64 = 2048;
/// Maximum number of series in the fragments of one compaction, which holds their data in memory.
const COMBINED_SERIES_MAX: u64 = 4 * FRAGMENT_SERIES;

/// A scope, and the shards in which to compact it.
#[derive(Debug)]
pub(crate) struct PlannedCompaction {
    pub(super) scope: CompactionScope,
    pub(super) shards: Vec<ShardId>,
    /// The number of samples in these shards.
    pub(crate) samples: u64,
}

/// The criterion that selects scopes for compaction.
#[derive(Clone, Copy, Debug)]
pub(crate) enum CompactionTrigger<'a> {
    /// Scopes that are closed and have several segments, and windows with too many segments.
    Due { now_ms: i64, busy: &'a BusyWindows },
    /// Scopes in which tombstones hide samples.
    Tombstones,
}

impl CompactionTrigger<'_> {
    fn includes(self, scope: CompactionScope) -> bool {
        match self {
            Self::Due { now_ms, .. } => is_closed(scope, now_ms),
            Self::Tombstones => true,
        }
    }

    /// Whether a tombstone is a reason to rewrite the segments in which it hides samples.
    pub(crate) fn applies(self, store: &Store, tombstone: &Tombstone) -> bool {
        matches!(self, Self::Tombstones) || store.deletion_batches.is_due(tombstone)
    }
}

/// Whether the scope has ended and its grace period has passed, so that only a few late samples are still
/// expected.
pub(crate) fn is_closed(scope: CompactionScope, now_ms: i64) -> bool {
    scope.end().saturating_add(GRACE_MS) <= now_ms
}

/// The compactions that are due. Windows come first, so that a backlog of days does not slow queries of recent
/// samples. Otherwise those with the most segments in one shard do.
pub(crate) fn plan(store: &Store, trigger: CompactionTrigger<'_>) -> Vec<PlannedCompaction> {
    let shards = store.all_shards();
    let quarantine = store.quarantine.lock().clone();
    let hidden = scopes_with_hidden_samples(store, &shards, trigger);

    let mut inputs: BTreeMap<CompactionScope, BTreeMap<ShardId, (usize, u64)>> = BTreeMap::new();
    for shard in &shards {
        // A table is removed once no shard needs it. So if it has hidden samples, all of its shards are rewritten;
        // otherwise the space would not be freed.
        let mut scopes = Vec::from_iter(hidden.iter().copied());
        if let CompactionTrigger::Due { now_ms, busy } = trigger {
            scopes.extend(ShardPlanner::new(store, shard, now_ms, busy).due_scopes());
        }

        let (segments, _) = shard.segments_and_tombstones();
        for scope in scopes.into_iter().filter(|scope| !quarantine.contains(&(shard.id, *scope))) {
            let own = days::within(&segments, scope);
            let samples = own.iter().map(|segment| segment.samples).sum();
            inputs.entry(scope).or_default().insert(shard.id, (own.len(), samples));
        }
    }

    let mut inputs = Vec::from_iter(inputs.into_iter().rev());
    inputs.sort_by_cached_key(|(scope, segments)| {
        (scope.span != Span::Window, Reverse(segments.values().map(|(count, _)| *count).max()))
    });
    inputs
        .into_iter()
        .map(|(scope, segments)| PlannedCompaction {
            scope,
            samples: segments.values().map(|(_, samples)| samples).sum(),
            shards: segments.into_keys().collect(),
        })
        .collect()
}

/// The scopes whose tables have deleted samples, or many samples of dropped shards.
fn scopes_with_hidden_samples(
    store: &Store,
    shards: &[Arc<Shard>],
    trigger: CompactionTrigger<'_>,
) -> HashSet<CompactionScope> {
    let mut dropped = store.dropped.lock();
    let mut beside_dropped: HashMap<CompactionScope, u64> = HashMap::new();
    let mut hidden = HashSet::new();
    for shard in shards {
        let (segments, tombstones) = shard.segments_and_tombstones();
        for segment in segments.iter().filter(|segment| !segment.is_downsampled) {
            let scope = CompactionScope::of(segment.span, segment);
            if dropped.contains_key(&scope) {
                *beside_dropped.entry(scope).or_default() += segment.samples;
            }
            let is_applied =
                |tombstone: &Arc<Tombstone>| tombstone.affects(segment) && trigger.applies(store, tombstone);
            if tombstones.iter().any(is_applied) && is_eligible(store, shard, scope) {
                hidden.insert(scope);
            }
        }
    }

    // If no shard has other segments in a scope, its tables are removed as a whole or compacted in a larger scope.
    dropped.retain(|scope, _| beside_dropped.contains_key(scope));
    for (scope, samples) in dropped.iter() {
        if matches!(trigger, CompactionTrigger::Tombstones)
            || *samples >= beside_dropped[scope] / DROPPED_SHARE
        {
            hidden.insert(*scope);
        }
    }

    hidden.retain(|scope| trigger.includes(*scope));
    hidden
}

fn is_eligible(store: &Store, shard: &Shard, scope: CompactionScope) -> bool {
    let is_quarantined = store.quarantine.lock().contains(&(shard.id, scope));
    !is_quarantined && !awaits_archive(store, shard, scope)
}

/// Whether a downsampled day has late samples that the archive lacks. It gets them only as long as they are raw.
pub(super) fn awaits_archive(store: &Store, shard: &Shard, scope: CompactionScope) -> bool {
    let (segments, _) = shard.segments_and_tombstones();
    scope.span == Span::Day
        && days::has_late_samples(days::within(&segments, scope), &shard.tier_segments())
        && !verification::is_archived(store, shard.id, scope, &segments)
}

/// Whether compaction is so far behind in a shard that bulk imports must wait.
pub(crate) fn is_backlogged(store: &Store, shard: &Shard) -> bool {
    has_backlog(store, shard, BACKLOG_SEGMENTS_MAX)
}

fn has_backlog(store: &Store, shard: &Shard, segments_max: usize) -> bool {
    let (segments, _) = shard.segments_and_tombstones();
    if segments.len() <= segments_max {
        return false;
    }

    let tier_data = shard.tier_segments();
    let quarantine = store.quarantine.lock().clone();
    let is_waiting = |segment: &&Arc<Segment>| {
        !segment.is_downsampled
            && !TierSegment::has_standard_tiers(&tier_data, segment)
            && !quarantine.contains(&(shard.id, CompactionScope::of(Span::Day, segment)))
    };
    segments.iter().filter(is_waiting).count() > segments_max
}

/// The small downsampled segments of a day that should become one. Each request of an import leaves such a segment.
/// They have the same retention, so that they can expire together.
pub(super) fn fragments(store: &Store, shard: &Shard, day: &[Arc<Segment>]) -> Vec<Arc<Segment>> {
    let (_, tombstones) = shard.segments_and_tombstones();
    let is_fragment = |segment: &&Arc<Segment>| {
        segment.is_downsampled
            && segment.ordinals.len() < FRAGMENT_SERIES
            && !tombstones.iter().any(|tombstone| tombstone.affects(segment))
    };
    let all: Vec<_> = day.iter().filter(is_fragment).collect();
    if all.len() <= SEGMENTS_MAX {
        return Vec::new();
    }

    // The scrub reports a damaged index.
    let times = (all[0].key.window.start(), all[0].end());
    let Ok(classes) = RetentionClasses::of(store, shard, &store.retention(), times) else {
        return Vec::new();
    };
    let mut by_retention: BTreeMap<_, Vec<Arc<Segment>>> = BTreeMap::new();
    for fragment in all {
        by_retention.entry(classes.policies(&fragment.ordinals)).or_default().push(Arc::clone(fragment));
    }

    let mut chosen = by_retention.into_values().find(|same| same.len() > SEGMENTS_MAX).unwrap_or_default();
    let mut series = 0;
    chosen.retain(|fragment| {
        series += fragment.ordinals.len();
        series <= COMBINED_SERIES_MAX
    });
    chosen
}

/// Finds the due scopes of one shard.
struct ShardPlanner<'a> {
    store: &'a Store,
    shard: &'a Shard,
    now_ms: i64,
    busy: &'a BusyWindows,
    segments: Arc<Vec<Arc<Segment>>>,
    tier_data: Arc<Vec<TierSegment>>,
    /// The span of the largest segments, and their number after a compaction.
    longest: Span,
    policies: usize,
    imported_segments_max: usize,
}

impl<'a> ShardPlanner<'a> {
    fn new(store: &'a Store, shard: &'a Shard, now_ms: i64, busy: &'a BusyWindows) -> Self {
        let retention = store.retention();
        let is_behind = has_backlog(store, shard, BACKLOG_SEGMENTS_MAX / 2);

        // The lock keeps the two lists consistent.
        let _no_commit = store.next_segment.lock();
        Self {
            store,
            shard,
            now_ms,
            busy,
            segments: shard.segments_and_tombstones().0,
            tier_data: shard.tier_segments(),
            longest: retention.longest_span(),
            policies: retention.policies().len(),
            imported_segments_max: if is_behind {
                BACKLOGGED_DAY_SEGMENTS_MAX
            } else {
                IMPORTED_SEGMENTS_MAX
            },
        }
    }

    /// The largest scopes that are due, and smaller ones elsewhere.
    fn due_scopes(&self) -> Vec<CompactionScope> {
        let mut due = Vec::new();
        for (day, segments) in days::by_day(&self.segments) {
            self.add_due(day, segments, &mut due);
        }
        due
    }

    fn add_due(&self, scope: CompactionScope, segments: &[Arc<Segment>], due: &mut Vec<CompactionScope>) {
        if scope.span <= self.longest
            && self.is_due(scope, segments)
            && is_eligible(self.store, self.shard, scope)
        {
            return due.push(scope);
        }

        let smaller = match scope.span {
            Span::Day => Span::HalfDay,
            Span::HalfDay => Span::Window,
            Span::Window | Span::Days32 => return,
        };
        let scope_of = |segment: &Segment| CompactionScope::of(smaller, segment);
        for part in segments.chunk_by(|a, b| scope_of(a) == scope_of(b)) {
            self.add_due(scope_of(&part[0]), part, due);
        }
    }

    /// `segments` are those that begin in the scope.
    fn is_due(&self, scope: CompactionScope, segments: &[Arc<Segment>]) -> bool {
        let raw = segments.iter().filter(|segment| !segment.is_downsampled && scope.contains(segment));
        let raw: Vec<&Segment> = raw.map(|segment| &**segment).collect();
        if !is_closed(scope, self.now_ms) {
            return scope.span == Span::Window && raw.len() > SEGMENTS_MAX;
        }
        if self.busy.contains(scope) && !self.is_urgent(scope.span, &raw) {
            return false;
        }

        let needs_recompaction = self.store.needs_recompaction.lock().contains(&(self.shard.id, scope));
        if !raw.is_empty() && (needs_recompaction || self.is_worth_compacting(scope.span, &raw)) {
            return true;
        }
        scope.span == Span::Day
            && (days::has_uncompacted_imports(segments, &self.tier_data)
                || !fragments(self.store, self.shard, segments).is_empty())
    }

    /// Whether a closed scope should not wait until it is quiet.
    fn is_urgent(&self, span: Span, raw: &[&Segment]) -> bool {
        if span == Span::Window {
            return raw.len() > SEGMENTS_MAX;
        }

        let (whole, late): (Vec<&Segment>, Vec<&Segment>) =
            raw.iter().partition(|segment| segment.span == span);
        let has_doubled = !late.is_empty() && samples(&late) >= samples(&whole);
        has_doubled || whole.len() > self.imported_segments_max
    }

    /// Whether the segments of a closed scope should be compacted into one, or one per retention policy.
    fn is_worth_compacting(&self, span: Span, raw: &[&Segment]) -> bool {
        match span {
            Span::Window if span == self.longest => return raw.len() > self.policies,
            Span::Window => return raw.len() > 1,
            // The compaction of the day will follow.
            Span::HalfDay if raw.len() == 1 => return false,
            Span::HalfDay | Span::Day | Span::Days32 => {}
        }

        let (compacted, late): (Vec<&Segment>, Vec<&Segment>) =
            raw.iter().partition(|segment| segment.span == span);
        // Beside a day, the late samples are combined into half days instead.
        compacted.is_empty()
            || span == Span::HalfDay && late.len() > SEGMENTS_MAX
            || !late.is_empty() && samples(&late) >= samples(&compacted) / LATE_SHARE
    }
}

fn samples(segments: &[&Segment]) -> u64 {
    segments.iter().map(|segment| segment.samples).sum()
}
