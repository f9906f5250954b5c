//! Enforces retention: removes files once all their data has expired.
//!
//! Compaction writes series with different retention policies into different files (`compaction.rs`), so
//! nothing is rewritten to drop old samples. Data expires by whole days (UTC), or by whole 2 h windows if no
//! retention reaches two days.
//!
//! - If a day has expired in all tiers, its segment and its downsampled data are removed.
//! - If its downsampled data has a longer retention (`downsampling.rs`), the segment becomes a *downsampled*
//!   segment: its file is removed, and its row in `meta` stays, so that its series can be found. This waits
//!   until a compaction has written the day's downsampled data.
//! - If the retention changed since the compaction, only some series of a day may have expired. The day is
//!   then compacted again, which separates them.
//! - Neither raw samples nor a tier expire before the day has the tiers that replace them (`tier_coverage.rs`).
//! - A day is downsampled only once a quorum of its replicas agrees on it. If there is an archive, raw
//!   samples are dropped only after they were read back from it (`exchange/verification.rs`). If disks fill
//!   up, archived days can be evicted early.
//! - Nothing expires in a time range that a replica is still to fetch.
//! - A day that cannot be compacted, because it is corrupt or too dense, keeps its raw samples until all of
//!   its tiers have expired.
//!
//! One synced write to `meta` changes the rows; then reads see the change, and then the files are removed, as
//! in a compaction. After a crash in between, the next startup removes the files.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use saturn_model::ShardId;

use crate::engine::store::Store;
use crate::error::StorageError;
use crate::exchange::verification;
use crate::head::shard::Shard;
use crate::segments::days;
use crate::segments::keys::{CompactionScope, Segment, SegmentKey, Span, TierSegment};
use crate::segments::live::{
    Replacement, SegmentChange, apply, commit, prepare_change, remove_obsolete_files,
};
use crate::segments::retention::{Cutoffs, Retention, RetentionCheckpoint, RetentionPolicy};
use crate::segments::retention_classes::RetentionClasses;
use crate::segments::tier_coverage::TierCoverage;

/// The scopes of shards that are waiting for verification, and whether that includes the agreement of the
/// replicas.
type PendingChecks = BTreeMap<(ShardId, CompactionScope), bool>;

/// Drops the data that has expired at `now_ms`.
pub(crate) fn expire(store: &Store, now_ms: i64) -> Result<(), StorageError> {
    let mut pending = PendingChecks::new();
    drop_expired(store, now_ms, &mut pending)?;
    // Late samples are merged into a downsampled day once the archive has them.
    for shard in store.all_shards() {
        let ((segments, _), retained) = (shard.segments_and_tombstones(), shard.tier_segments());
        for (scope, _) in days::by_day(&segments).filter(|(_, day)| days::has_late_samples(day, &retained)) {
            pending.entry((shard.id, scope)).or_default();
        }
    }
    let mut has_passed = false;
    for ((shard, scope), needs_replicas) in pending {
        let Some(shard) = store.existing_shard(shard).filter(|_| !store.maintenance_stop.is_stopping())
        else {
            continue;
        };
        let is_agreed = !needs_replicas || verification::check_replicas(store, &shard, scope);
        has_passed |= is_agreed && verification::check_archive(store, &shard, scope)?;
    }
    if has_passed { drop_expired(store, now_ms, &mut PendingChecks::new()) } else { Ok(()) }
}

fn drop_expired(store: &Store, now_ms: i64, pending: &mut PendingChecks) -> Result<(), StorageError> {
    let retention = store.retention();
    let _no_commit = store.next_segment.lock();
    if retention.is_unlimited() && store.archive.get().is_none() {
        store.metrics.retention_waiting.set(0);
        return remove_obsolete_files(store);
    }
    let shards = shards_to_check(store, &retention, now_ms);
    let expired = drop_segments(store, &retention, &shards, (now_ms, pending));
    if expired.is_err() {
        store.retention_checked.lock().clear();
    }
    if !matches!(expired, Ok(0)) {
        store.changes.invalidate_all();
    }
    let dropped = expired?;
    if dropped > 0 {
        tracing::info!(segments = dropped, "retention deleted expired samples");
    }
    remove_obsolete_files(store)
}

/// The expiry cutoffs of a shard, for each retention policy.
fn all_cutoffs(store: &Store, shard: &Shard, retention: &Retention, now_ms: i64) -> Vec<Cutoffs> {
    let policies = retention.policies();
    policies.iter().map(|policy| cutoffs(store, shard, retention, (policy, now_ms))).collect()
}

/// The cutoffs of one policy in a shard. Early eviction applies only if the archive's retention is at least
/// as long as the local one.
fn cutoffs(
    store: &Store,
    shard: &Shard,
    retention: &Retention,
    (policy, now_ms): (&RetentionPolicy, i64),
) -> Cutoffs {
    let cutoffs = retention.cutoffs(policy, now_ms);
    let is_long_enough = |retained| policy.samples.is_some_and(|wanted| wanted <= retained);
    match store.archive.get().filter(|archive| archive.retention().is_none_or(is_long_enough)) {
        Some(archive) => {
            Cutoffs { samples: cutoffs.samples.max(archive.evict_before(shard.id).0), ..cutoffs }
        }
        None => cutoffs,
    }
}

/// The shards in which data may have expired since the last round.
pub(crate) fn shards_to_check(store: &Store, retention: &Retention, now_ms: i64) -> Vec<Arc<Shard>> {
    let policies = retention.policies();
    let cutoffs: BTreeSet<Cutoffs> =
        policies.iter().map(|policy| retention.cutoffs(policy, now_ms)).collect();
    let mut checked = store.retention_checked.lock();
    let mut shards = store.all_shards();
    shards.retain(|shard| {
        let segments = Arc::downgrade(&shard.segments_and_tombstones().0);
        let is_same = |was: &RetentionCheckpoint| was.cutoffs == cutoffs && was.segments.ptr_eq(&segments);
        let is_known = checked.get(&shard.id).is_some_and(is_same);
        checked.insert(shard.id, RetentionCheckpoint { segments, cutoffs: cutoffs.clone() });
        !is_known
    });
    shards
}

/// Removes expired segments. Returns how many were dropped or reduced to downsampled data.
fn drop_segments(
    store: &Store,
    retention: &Retention,
    shards: &[Arc<Shard>],
    (now_ms, pending): (i64, &mut PendingChecks),
) -> Result<u64, StorageError> {
    let _screening_waits = store.downsampling.lock();
    let (mut changes, mut waiting) = (Vec::new(), 0);
    for shard in shards {
        let (change, of_shard) = drop_of_shard(store, retention, shard, (now_ms, pending))?;
        changes.extend(change);
        if of_shard > 0 {
            // The next round must check this shard again.
            store.retention_checked.lock().remove(&shard.id);
            waiting += of_shard;
        }
    }
    store.metrics.retention_waiting.set(waiting);
    if changes.is_empty() {
        return Ok(0);
    }
    commit(store, &changes)?;
    store.failpoint("retention: committed")?;
    let dropped =
        changes.iter().map(|change| (change.removed.len() + change.tiers_removed.len()) as u64).sum();
    apply(store, changes);
    store.metrics.expired_segments.inc_by(dropped);
    Ok(dropped)
}

/// The times of the data that would have expired under the shortest retention policy.
fn expiring_times(
    segments: &[Arc<Segment>],
    retained: &[TierSegment],
    all_cutoffs: &[Cutoffs],
) -> Option<(i64, i64)> {
    let may_expire = |segment: &Segment, cutoff: &dyn Fn(&Cutoffs) -> i64| {
        all_cutoffs.iter().any(|cutoffs| segment.end() <= cutoff(cutoffs))
    };
    let old_samples = segments.iter().filter(|segment| {
        may_expire(segment, &|cutoffs| {
            if segment.is_downsampled { cutoffs.everything } else { cutoffs.samples }
        })
    });
    let old_tiers = retained
        .iter()
        .filter(|retained| may_expire(&retained.segment, &|cutoffs| cutoffs.of(retained.tier)));
    let mut times: Option<(i64, i64)> = None;
    for segment in old_samples.chain(old_tiers.map(|retained| &retained.segment)) {
        let (first, last) = times.unwrap_or((i64::MAX, i64::MIN));
        times = Some((first.min(segment.key.window.start()), last.max(segment.end())));
    }
    times
}

/// Plans the removals in one shard. Also returns how many expired segments must still wait for a compaction
/// or verification.
fn drop_of_shard(
    store: &Store,
    retention: &Retention,
    shard: &Arc<Shard>,
    (now_ms, pending): (i64, &mut PendingChecks),
) -> Result<(Option<SegmentChange>, i64), StorageError> {
    let (segments, tombstones) = shard.segments_and_tombstones();
    let retained = shard.tier_segments();
    let all_cutoffs = all_cutoffs(store, shard, retention, now_ms);
    let Some(times) = expiring_times(&segments, &retained, &all_cutoffs) else { return Ok((None, 0)) };
    let classes = RetentionClasses::of(store, shard, retention, times)?;
    let coverage = TierCoverage { tier_data: &retained, classes: &classes, retention, now_ms };
    let longest = retention.longest_span();
    let cutoffs_of = |policy: &RetentionPolicy| match longest {
        Span::Day => cutoffs(store, shard, retention, (policy, now_ms)),
        _ => retention.cutoffs(policy, now_ms),
    };
    let (mut removed, mut downsampled): (Vec<SegmentKey>, Vec<Arc<Segment>>) = (Vec::new(), Vec::new());
    let (mut waiting, mut to_recompact) = (Vec::new(), Vec::new());
    for (day, of_day) in days::by_day(&segments) {
        for segment in of_day.iter().filter(|segment| segment.end() <= times.1) {
            let scope = CompactionScope::of(longest.max(segment.span), segment);
            let cutoffs: Vec<Cutoffs> = classes.policies(&segment.ordinals).iter().map(cutoffs_of).collect();
            let expired = cutoffs.iter().filter(|cutoffs| segment.end() <= cutoffs.samples).count();
            let is_all_expired = cutoffs.iter().all(|cutoffs| segment.end() <= cutoffs.everything);
            if !is_all_expired && (segment.is_downsampled || expired == 0) {
                continue;
            }
            if store.replicas.get().is_some_and(|replicas| replicas.awaits_samples(shard.id, scope.range())) {
                waiting.push(segment.key.window.start());
                continue;
            }
            if segment.is_downsampled {
                removed.push(segment.key);
                continue;
            }
            let is_archived = || verification::is_archived(store, shard.id, scope, &segments);
            if is_all_expired || expired == cutoffs.len() && longest < Span::Day {
                if is_archived() {
                    removed.push(segment.key);
                    continue;
                }
                pending.entry((shard.id, scope)).or_default();
            } else if expired < cutoffs.len()
                || !days::is_compacted(of_day, &retained)
                || !coverage.is_complete(segment)
                || tombstones.iter().any(|tombstone| tombstone.affects(segment))
            {
                // A compaction separates the series by their retention. It also applies the late samples and the
                // deletions, which is exact only in raw samples.
                to_recompact.extend((segment.span == longest).then_some((shard.id, scope)));
            } else if !is_archived() || !verification::is_agreed(store, shard.id, day, &segments) {
                pending.insert((shard.id, day), true);
            } else if close_for_appends(store, shard, day) {
                removed.push(segment.key);
                downsampled.push(Arc::new(segment.without_raw_samples()));
                continue;
            }
            waiting.push(segment.key.window.start());
        }
    }
    store.needs_recompaction.lock().extend(to_recompact);
    let old = expired_tiers(&coverage, &segments, times.1, &waiting);
    let waiting = i64::try_from(waiting.len()).unwrap_or(i64::MAX);
    if removed.is_empty() && old.is_empty() {
        return Ok((None, waiting));
    }
    let replacement =
        Replacement { removed, added: downsampled, tiers_removed: old, tiers_added: Vec::new() };
    Ok((Some(prepare_change(store, Arc::clone(shard), replacement)), waiting))
}

/// The tier segments that have expired and end by `until_ms`. `waiting` has the starts of the segments whose expiry must
/// wait.
fn expired_tiers(
    coverage: &TierCoverage<'_>,
    segments: &[Arc<Segment>],
    until_ms: i64,
    waiting: &[i64],
) -> Vec<TierSegment> {
    let TierCoverage { tier_data, classes, retention, now_ms } = *coverage;
    let is_old = |retained: &&TierSegment| {
        let is_old = |policy: &RetentionPolicy| {
            retained.segment.end() <= retention.cutoffs(policy, now_ms).of(retained.tier)
        };
        // A waiting day needs its downsampled data: without it, the day would be compacted repeatedly and
        // never be archived.
        let span = retained.segment.key.window.start()..retained.segment.end();
        span.end <= until_ms
            && !waiting.iter().any(|start| span.contains(start))
            && !retained.segment.ordinals.is_empty()
            && classes.policies(&retained.segment.ordinals).iter().all(is_old)
            && !coverage.is_substitute(retained, segments)
    };
    tier_data.iter().filter(is_old).cloned().collect()
}

/// Starts screening appends into a day. Returns `false` if the day has samples in memory, which must be
/// flushed and compacted first.
fn close_for_appends(store: &Store, shard: &Shard, day: CompactionScope) -> bool {
    let mut head = shard.head.lock();
    if head.touches(&day.range()) {
        store.flush_signal.request();
        return false;
    }
    head.downsampling.extend(day.end());
    true
}

#[cfg(test)]
mod tests;
