//! Changes the live segments of shards: a change is made durable first, then visible to reads, and finally
//! obsolete files are removed.

use std::collections::HashSet;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use crate::engine::store::Store;
use crate::error::StorageError;
use crate::exchange::verified;
use crate::head::shard::Shard;
use crate::rocks::IndexWrite;
use crate::segments::keys::{KeptSegment, Scope, Segment, SegmentKey, Span, Tombstone, Window};
use crate::segments::past;
use saturn_model::ShardId;

/// A change to one shard's live segments.
#[derive(Debug)]
pub(crate) struct SegmentChange {
    pub(crate) shard: Arc<Shard>,
    pub(crate) removed: Vec<SegmentKey>,
    pub(crate) added: Vec<Arc<Segment>>,
    /// Tier segments to remove, including those whose days are removed.
    pub(crate) kept_removed: Vec<KeptSegment>,
    pub(crate) kept_added: Vec<KeptSegment>,
    /// The tombstones that remain.
    pub(crate) tombstones: Vec<Arc<Tombstone>>,
    forgotten: Vec<Arc<Tombstone>>,
}

/// The segments to remove and add. Tier segments that no longer cover any day are removed too.
#[derive(Debug, Default)]
pub(crate) struct Replacement {
    pub(crate) removed: Vec<SegmentKey>,
    pub(crate) added: Vec<Arc<Segment>>,
    pub(crate) kept_removed: Vec<KeptSegment>,
    pub(crate) kept_added: Vec<KeptSegment>,
}

/// Computes the full change for a replacement. The shard's segments must not change meanwhile.
pub(crate) fn change(store: &Store, shard: Arc<Shard>, replacement: Replacement) -> SegmentChange {
    let Replacement { removed, added, mut kept_removed, kept_added } = replacement;
    let (segments, tombstones) = shard.segments_and_tombstones();
    let stays = |segment: &&Arc<Segment>| !removed.contains(&segment.key);
    let left: Vec<&Arc<Segment>> = segments.iter().filter(stays).chain(&added).collect();
    let kept = shard.kept_segments();
    let is_of_none = |kept: &&KeptSegment| !left.iter().any(|segment| kept.is_of(segment));
    for kept in kept.iter().filter(is_of_none) {
        if !kept_removed.contains(kept) {
            kept_removed.push(kept.clone());
        }
    }
    let kept_left: Vec<&KeptSegment> =
        kept.iter().filter(|kept| !kept_removed.contains(kept)).chain(&kept_added).collect();
    let (tombstones, forgotten) = tombstones.iter().cloned().partition(|tombstone| {
        left.iter().filter(|segment| tombstone.concerns(segment)).any(|segment| {
            !segment.is_thinned
                || kept_left.iter().any(|kept| kept.is_hidden_by(tombstone, segment))
                || verified::lacks_deletions(store, &shard)
        })
    });
    SegmentChange { shard, removed, added, kept_removed, kept_added, tombstones, forgotten }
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
        past::rows_removed(store, &change.shard, &change.removed, &change.added, &mut index)?;
    }
    let removed = changes.iter().flat_map(|change| {
        let kept = change.kept_removed.iter().map(KeptSegment::row_key);
        change.removed.iter().map(|key| key.to_row_key()).chain(kept)
    });
    let added = changes.iter().flat_map(|change| {
        let kept = change.kept_added.iter().map(KeptSegment::to_row);
        change.added.iter().map(|segment| segment.to_row()).chain(kept)
    });
    let forgotten = changes.iter().flat_map(|change| &change.forgotten).map(|tombstone| &**tombstone);
    store.rocks.replace_segments(removed, added, forgotten, index)
}

/// Makes committed changes visible to reads.
pub(crate) fn apply(store: &Store, changes: Vec<SegmentChange>) {
    let mut graveyard = store.graveyard.lock();
    for change in changes {
        let SegmentChange { shard, removed, added, kept_removed, kept_added, tombstones, .. } = change;
        let count = added.len() as u64;
        let kept = kept_removed.iter().map(|kept| Arc::clone(&kept.segment)).collect::<Vec<_>>();
        let gone = shard.replace_segments((&removed, added), (&kept_removed, kept_added), tombstones);
        store.disk_segments.fetch_add(count, Ordering::Relaxed);
        store.disk_segments.fetch_sub(gone.len() as u64, Ordering::Relaxed);
        graveyard.extend(gone.into_iter().chain(kept));
    }
}

/// Drops the corrupt tier segments with this number, if they can be rebuilt from raw samples. Returns whether
/// there were any.
pub(crate) fn forget_kept(store: &Store, shard: ShardId, number: u64) -> Result<bool, StorageError> {
    let _no_commit = store.next_segment.lock();
    let Some(shard) = store.known_shard(shard) else { return Ok(false) };
    let (segments, _) = shard.segments_and_tombstones();
    // A tier segment must stay if it is the only data left of a day.
    let is_needed = |kept: &KeptSegment| segments.iter().any(|day| day.is_thinned && kept.is_of(day));
    let damaged = shard
        .kept_segments()
        .iter()
        .filter(|kept| kept.segment.key.segment == number && !is_needed(kept))
        .cloned()
        .collect::<Vec<_>>();
    if damaged.is_empty() {
        return Ok(false);
    }
    for kept in &damaged {
        let scope = Scope::of(Span::Days32, &kept.segment);
        store.quarantine.lock().remove(&(shard.id, scope));
    }
    let change = change(store, shard, Replacement { kept_removed: damaged, ..Replacement::default() });
    commit(store, std::slice::from_ref(&change))?;
    apply(store, vec![change]);
    Ok(true)
}

/// Removes the table files that have neither a live segment nor a reader.
pub(crate) fn sweep(store: &Store) -> Result<(), StorageError> {
    let mut graveyard = store.graveyard.lock();
    if graveyard.is_empty() {
        return Ok(());
    }
    let mut needed: HashSet<(Window, u64)> = HashSet::new();
    for shard in store.all_shards() {
        let (segments, _) = shard.segments_and_tombstones();
        let with_file = segments.iter().filter(|segment| !segment.is_thinned);
        needed.extend(with_file.map(|segment| (segment.key.window, segment.key.segment)));
        let kept = shard.kept_segments();
        needed.extend(kept.iter().map(|kept| (kept.segment.key.window, kept.segment.key.segment)));
    }
    // No new reference to a segment can be taken once it is in no list of live segments.
    let read = graveyard.iter().filter(|segment| Arc::strong_count(segment) > 1);
    needed.extend(read.map(|segment| (segment.key.window, segment.key.segment)));
    let (kept, gone): (Vec<_>, Vec<_>) = std::mem::take(&mut *graveyard)
        .into_iter()
        .partition(|segment| needed.contains(&(segment.key.window, segment.key.segment)));
    *graveyard = kept;
    let tables: HashSet<(Window, u64)> =
        gone.iter().map(|segment| (segment.key.window, segment.key.segment)).collect();
    for (window, number) in tables {
        // Files that cannot be removed now are removed at the next startup.
        store.rocks.remove_table(window, number)?;
    }
    Ok(())
}
