//! Changes the live segments of shards: a change is made durable first, then visible to reads, and finally
//! obsolete files are removed.

use std::cell::LazyCell;
use std::collections::HashSet;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use saturn_model::Tier;

use crate::engine::store::Store;
use crate::error::StorageError;
use crate::exchange::verification;
use crate::head::shard::Shard;
use crate::rocks::IndexWrite;
use crate::segments::keys::{CompactionScope, Segment, SegmentKey, TierSegment, Tombstone, Window};
use crate::segments::{days, disk_index};

/// A change to one shard's live segments.
#[derive(Debug)]
pub(crate) struct SegmentChange {
    pub(crate) shard: Arc<Shard>,
    pub(crate) removed: Vec<SegmentKey>,
    pub(crate) added: Vec<Arc<Segment>>,
    /// Tier segments to remove, including those whose days are removed.
    pub(crate) tiers_removed: Vec<TierSegment>,
    pub(crate) tiers_added: Vec<TierSegment>,
    /// The tombstones that remain.
    pub(crate) tombstones: Vec<Arc<Tombstone>>,
    obsolete_tombstones: Vec<Arc<Tombstone>>,
}

/// The segments to remove and add. Tier segments that no longer cover any day are removed too.
#[derive(Debug, Default)]
pub(crate) struct Replacement {
    pub(crate) removed: Vec<SegmentKey>,
    pub(crate) added: Vec<Arc<Segment>>,
    pub(crate) tiers_removed: Vec<TierSegment>,
    pub(crate) tiers_added: Vec<TierSegment>,
}

/// Computes the full change for a replacement. The shard's segments must not change meanwhile.
pub(crate) fn prepare_change(store: &Store, shard: Arc<Shard>, replacement: Replacement) -> SegmentChange {
    let Replacement { removed, added, mut tiers_removed, tiers_added } = replacement;
    let (segments, tombstones) = shard.segments_and_tombstones();
    let removed_keys: HashSet<&SegmentKey> = removed.iter().collect();
    let stays = |segment: &&Arc<Segment>| !removed_keys.contains(&segment.key);

    let retained = shard.tier_segments();
    for day in removed.iter().filter_map(|key| days::find(&segments, *key)) {
        for covering in Tier::ALL.into_iter().flat_map(|tier| TierSegment::of_day(&retained, tier, day)) {
            let scope = CompactionScope::of(covering.segment.span, day);
            let mut left = days::within(&segments, scope).iter().filter(stays).chain(&added);
            if !left.any(|segment| covering.covers(segment)) && !tiers_removed.contains(covering) {
                tiers_removed.push(covering.clone());
            }
        }
    }

    let left = || segments.iter().filter(stays).chain(&added);
    let tiers_left = LazyCell::new(|| {
        Vec::from_iter(
            retained.iter().filter(|retained| !tiers_removed.contains(retained)).chain(&tiers_added),
        )
    });
    let (tombstones, obsolete_tombstones) = tombstones.iter().cloned().partition(|tombstone| {
        left().filter(|segment| tombstone.affects(segment)).any(|segment| {
            !segment.is_downsampled
                || tiers_left.iter().any(|retained| retained.is_hidden_by(tombstone, segment))
                || verification::lacks_deletions(store, &shard)
        })
    });
    drop(tiers_left);
    SegmentChange { shard, removed, added, tiers_removed, tiers_added, tombstones, obsolete_tombstones }
}

/// Makes changes durable, atomically.
pub(crate) fn commit(store: &Store, changes: &[SegmentChange]) -> Result<(), StorageError> {
    commit_with(store, changes, Vec::new())
}

/// [`commit`] with additions to the index.
pub(crate) fn commit_with(
    store: &Store,
    changes: &[SegmentChange],
    mut index: Vec<IndexWrite>,
) -> Result<(), StorageError> {
    for change in changes {
        disk_index::rows_removed(store, &change.shard, &change.removed, &change.added, &mut index)?;
    }
    let removed = changes.iter().flat_map(|change| {
        let retained = change.tiers_removed.iter().map(TierSegment::row_key);
        change.removed.iter().map(|key| key.to_row_key()).chain(retained)
    });
    let added = changes.iter().flat_map(|change| &change.added).map(|segment| &**segment);
    let tiers_added = changes.iter().flat_map(|change| &change.tiers_added);
    let obsolete_tombstones =
        changes.iter().flat_map(|change| &change.obsolete_tombstones).map(|tombstone| &**tombstone);
    store.rocks.replace_segments(removed, (added, tiers_added), obsolete_tombstones, index)
}

/// Commits changes, passes the failpoint `step`, and applies them. They are applied even if that fails, because the next
/// commit of a parallel job builds on what is visible.
pub(crate) fn commit_and_apply(
    store: &Store,
    changes: Vec<SegmentChange>,
    step: &'static str,
) -> Result<(), StorageError> {
    commit(store, &changes)?;
    let passed = store.failpoint(step);
    apply(store, changes);
    passed
}

/// Makes committed changes visible to reads.
pub(crate) fn apply(store: &Store, changes: Vec<SegmentChange>) {
    let mut obsolete = store.obsolete_segments.lock();
    for change in changes {
        let SegmentChange { shard, removed, added, tiers_removed, tiers_added, tombstones, .. } = change;
        let count = added.len() as u64;
        let retained = tiers_removed.iter().map(|retained| Arc::clone(&retained.segment)).collect::<Vec<_>>();
        let gone = shard.replace_segments((&removed, added), (&tiers_removed, tiers_added), tombstones);
        store.disk_segments.fetch_add(count, Ordering::Relaxed);
        store.disk_segments.fetch_sub(gone.len() as u64, Ordering::Relaxed);
        obsolete.extend(gone.into_iter().chain(retained));
    }
}

/// Removes the table files that have neither a live segment nor a reader.
pub(crate) fn remove_obsolete_files(store: &Store) -> Result<(), StorageError> {
    let mut obsolete = store.obsolete_segments.lock();
    if obsolete.is_empty() {
        return Ok(());
    }

    let mut needed: HashSet<(Window, u64)> = HashSet::new();
    let candidates: HashSet<_> =
        obsolete.iter().map(|segment| (segment.key.window, segment.key.segment)).collect();
    for shard in store.all_shards() {
        let (segments, _) = shard.segments_and_tombstones();
        let retained = shard.tier_segments();
        needed.extend(candidates.iter().filter(|(window, number)| {
            let key = SegmentKey { window: *window, segment: *number, shard: shard.id };
            let has_tier =
                |tier| retained.binary_search_by_key(&(tier, *window, *number), TierSegment::order).is_ok();
            days::find(&segments, key).is_some_and(|segment| !segment.is_downsampled)
                || Tier::ALL.into_iter().any(has_tier)
        }));
    }

    // No new reference to a segment can be taken once it is in no list of live segments.
    let read = obsolete.iter().filter(|segment| Arc::strong_count(segment) > 1);
    needed.extend(read.map(|segment| (segment.key.window, segment.key.segment)));
    let (retained, gone): (Vec<_>, Vec<_>) = std::mem::take(&mut *obsolete)
        .into_iter()
        .partition(|segment| needed.contains(&(segment.key.window, segment.key.segment)));
    *obsolete = retained;
    let tables: HashSet<(Window, u64)> =
        gone.iter().map(|segment| (segment.key.window, segment.key.segment)).collect();
    for (window, number) in tables {
        // Files that cannot be removed now are removed at the next startup.
        store.rocks.remove_table(window, number)?;
    }
    Ok(())
}
