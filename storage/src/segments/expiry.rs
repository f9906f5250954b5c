//! Retention: files go when all that they have is too old.
//!
//! Merges write series that are kept for different times into different files (`merge.rs`). So nothing is rewritten to drop old
//! samples. Time is kept by whole days (UTC); by whole 2 h windows if nothing is kept for two days.
//!
//! * If nothing of a day is kept any more, its segment goes, and what was kept of it.
//! * If a few of its samples are kept for longer (`kept.rs`), the segment becomes *thinned*: its file goes, and its row in `meta`
//!   stays, so that its series are found. That waits until a merge has made the day's kept samples.
//! * If times were changed since the merge, a day can have series of which only some are too old. It is merged again, which
//!   parts them.
//!
//! * If there is an archive, samples go only once it has them (`exchange/released.rs`). If disks get full, it can ask for days earlier.
//!
//! One synced write to `meta` changes the rows; then reads see it, and then the files go, as in a merge. After a crash in between, the
//! next start removes the files.

use std::collections::BTreeSet;
use std::sync::Arc;

use crate::engine::store::Store;
use crate::error::StorageError;
use crate::exchange::released;
use crate::head::shard::Shard;
use crate::segments::classes::Classes;
use crate::segments::keys::{KeptSegment, Scope, Segment, SegmentKey, Span, Window};
use crate::segments::live::{Replacement, SegmentChange, apply, change, commit, sweep};
use crate::segments::retention::{Cutoffs, Ladder, Retention, Settled};

/// Drops what is not kept any more at `now_ms`.
pub(crate) fn expire(store: &Store, now_ms: i64) -> Result<(), StorageError> {
    let retention = store.retention();
    compare_with_archive(store, &retention, now_ms)?;
    let _no_commit = store.next_segment.lock();
    if retention.is_for_ever() && store.archive.get().is_none() {
        store.metrics.retention_waiting.set(0);
        return sweep(store);
    }
    let shards = unsettled(store, &retention, now_ms);
    let expired = drop_segments(store, &retention, &shards, now_ms);
    if expired.is_err() {
        store.settled.lock().clear();
    }
    if !matches!(expired, Ok(0)) {
        store.changes.note_everything();
        store.known_windows.forget_all();
    }
    let dropped = expired?;
    if dropped > 0 {
        tracing::info!(segments = dropped, "retention dropped old samples");
    }
    sweep(store)
}

/// Reads days whose samples may go, while others can write.
fn compare_with_archive(store: &Store, retention: &Retention, now_ms: i64) -> Result<(), StorageError> {
    if store.archive.get().is_none() || retention.longest_span() < Span::Day {
        return Ok(());
    }
    for shard in store.all_shards() {
        let (segments, _) = shard.segments_and_tombstones();
        let all = all_cutoffs(store, &shard, retention, now_ms);
        let latest = all.iter().map(|cutoffs| cutoffs.samples).max();
        let due = segments.iter().filter(|segment| !segment.is_thinned && latest >= Some(segment.end()));
        let days: BTreeSet<Window> = due.map(|segment| Span::Day.first_window(segment.key.window)).collect();
        for day in days {
            if store.maintenance_stop.is_stopping() {
                return Ok(());
            }
            released::compare(store, shard.id, day)?;
        }
    }
    Ok(())
}

/// From when on which samples of a shard are kept, for each ladder.
fn all_cutoffs(store: &Store, shard: &Shard, retention: &Retention, now_ms: i64) -> Vec<Cutoffs> {
    let ladders = retention.ladders();
    ladders.iter().map(|ladder| cutoffs(store, shard, retention, (ladder, now_ms))).collect()
}

/// Samples go early only into an archive that keeps them as long as they would be kept here.
fn cutoffs(store: &Store, shard: &Shard, retention: &Retention, (ladder, now_ms): (&Ladder, i64)) -> Cutoffs {
    let cutoffs = retention.cutoffs(ladder, now_ms);
    let is_long_enough = |kept| ladder.samples.is_some_and(|wanted| wanted <= kept);
    match store.archive.get().filter(|archive| archive.kept().is_none_or(is_long_enough)) {
        Some(archive) => {
            Cutoffs { samples: cutoffs.samples.max(archive.release_before(shard.id).0), ..cutoffs }
        }
        None => cutoffs,
    }
}

/// Shards in which something may have become too old since the last round.
pub(crate) fn unsettled(store: &Store, retention: &Retention, now_ms: i64) -> Vec<Arc<Shard>> {
    let ladders = retention.ladders();
    let cutoffs: BTreeSet<Cutoffs> = ladders.iter().map(|ladder| retention.cutoffs(ladder, now_ms)).collect();
    let mut settled = store.settled.lock();
    let mut shards = store.all_shards();
    shards.retain(|shard| {
        let segments = Arc::downgrade(&shard.segments_and_tombstones().0);
        let is_same = |was: &Settled| was.cutoffs == cutoffs && was.segments.ptr_eq(&segments);
        let is_known = settled.get(&shard.id).is_some_and(is_same);
        settled.insert(shard.id, Settled { segments, cutoffs: cutoffs.clone() });
        !is_known
    });
    shards
}

/// Takes out what is too old. Returns how many segments were dropped, or thinned.
fn drop_segments(
    store: &Store,
    retention: &Retention,
    shards: &[Arc<Shard>],
    now_ms: i64,
) -> Result<u64, StorageError> {
    let (mut changes, mut waiting) = (Vec::new(), 0);
    for shard in shards {
        let (change, of_shard) = drop_of_shard(store, retention, shard, now_ms)?;
        changes.extend(change);
        if of_shard > 0 {
            // The next round looks again.
            store.settled.lock().remove(&shard.id);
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
        changes.iter().map(|change| (change.removed.len() + change.kept_removed.len()) as u64).sum();
    store.metrics.expired_series.inc_by(changes.iter().map(series_that_leave_early).sum());
    apply(store, changes);
    store.metrics.expired_segments.inc_by(dropped);
    Ok(dropped)
}

/// Counts the series of the removed segments whose window keeps the samples of other series.
fn series_that_leave_early(change: &SegmentChange) -> u64 {
    let (segments, _) = change.shard.segments_and_tombstones();
    let removed: BTreeSet<&SegmentKey> = change.removed.iter().collect();
    let (gone, kept): (Vec<_>, Vec<_>) = segments
        .iter()
        .filter(|segment| !segment.is_thinned)
        .partition(|segment| removed.contains(&segment.key));
    let windows: BTreeSet<Window> = kept.iter().map(|segment| segment.key.window).collect();
    gone.iter()
        .filter(|segment| windows.contains(&segment.key.window))
        .map(|segment| segment.ordinals.len())
        .sum()
}

/// Also returns how many segments must be merged before their samples may go.
fn drop_of_shard(
    store: &Store,
    retention: &Retention,
    shard: &Arc<Shard>,
    now_ms: i64,
) -> Result<(Option<SegmentChange>, i64), StorageError> {
    let (segments, _) = shard.segments_and_tombstones();
    let kept = shard.kept_segments();
    // What may be too old, if it is of those series that are kept for the shortest time.
    let all_cutoffs = all_cutoffs(store, shard, retention, now_ms);
    let may_go = |segment: &Segment, cutoff: &dyn Fn(&Cutoffs) -> i64| {
        all_cutoffs.iter().any(|cutoffs| segment.end() <= cutoff(cutoffs))
    };
    let old_samples = segments.iter().filter(|segment| {
        may_go(segment, &|cutoffs| if segment.is_thinned { cutoffs.everything } else { cutoffs.samples })
    });
    let old_kept = kept.iter().filter(|kept| may_go(&kept.segment, &|cutoffs| cutoffs.of(kept.kind)));
    let mut times: Option<(i64, i64)> = None;
    for segment in old_samples.chain(old_kept.map(|kept| &kept.segment)) {
        let (first, last) = times.unwrap_or((i64::MAX, i64::MIN));
        times = Some((first.min(segment.key.window.start()), last.max(segment.end())));
    }
    let Some(times) = times else { return Ok((None, 0)) };
    let classes = Classes::of(store, shard, retention, times)?;
    let cutoffs_of = |segment: &Segment, is_alone: bool| -> Vec<Cutoffs> {
        let of = |ladder: &Ladder| {
            if is_alone {
                retention.cutoffs(ladder, now_ms)
            } else {
                cutoffs(store, shard, retention, (ladder, now_ms))
            }
        };
        classes.ladders(&segment.ordinals).iter().map(of).collect()
    };
    let (mut removed, mut thinned): (Vec<SegmentKey>, Vec<Arc<Segment>>) = (Vec::new(), Vec::new());
    let (mut waiting, mut divided) = (Vec::new(), Vec::new());
    let longest = retention.longest_span();
    for segment in segments.iter().filter(|segment| segment.end() <= times.1) {
        let scope = Scope::of(longest, segment);
        // No merge will keep samples of it, and no archive takes it.
        let is_alone = longest < Span::Day || store.quarantine.lock().contains(&(shard.id, scope));
        let cutoffs = cutoffs_of(segment, is_alone);
        let is_old = |cutoff: i64| segment.end() <= cutoff;
        let count = cutoffs.iter().filter(|cutoffs| is_old(cutoffs.samples)).count();
        if count > 0 && !segment.is_thinned && !is_alone && released::must_wait(store, segment, now_ms) {
            waiting.push(segment.key.window.start());
        } else if cutoffs.iter().all(|cutoffs| is_old(cutoffs.everything)) {
            removed.push(segment.key);
        } else if segment.is_thinned || count == 0 {
            // It stays as it is.
        } else if count < cutoffs.len() {
            waiting.push(segment.key.window.start());
            if segment.span == longest {
                divided.push((shard.id, scope));
            }
        } else if is_alone {
            removed.push(segment.key);
        } else if KeptSegment::are_there(&kept, segment) {
            removed.push(segment.key);
            thinned.push(Arc::new(Segment { is_thinned: true, samples: 0, ..Segment::clone(segment) }));
        } else {
            waiting.push(segment.key.window.start());
        }
    }
    store.divided.lock().extend(divided);
    let is_old = |kept: &&KeptSegment| {
        let is_old = |ladder: &Ladder| kept.segment.end() <= retention.cutoffs(ladder, now_ms).of(kept.kind);
        // A day that waits needs its kept samples: without them it would be merged again and again, and never be archived.
        let span = kept.segment.key.window.start()..kept.segment.end();
        span.end <= times.1
            && !waiting.iter().any(|start| span.contains(start))
            && !kept.segment.ordinals.is_empty()
            && classes.ladders(&kept.segment.ordinals).iter().all(is_old)
    };
    let old: Vec<KeptSegment> = kept.iter().filter(is_old).cloned().collect();
    let waiting = i64::try_from(waiting.len()).unwrap_or(i64::MAX);
    if removed.is_empty() && old.is_empty() {
        return Ok((None, waiting));
    }
    let replacement = Replacement { removed, added: thinned, kept_removed: old, kept_added: Vec::new() };
    Ok((Some(change(store, Arc::clone(shard), replacement)), waiting))
}

#[cfg(test)]
mod tests;
