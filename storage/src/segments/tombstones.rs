//! Deletes series with durable tombstones, which hide samples at once until compaction removes them
//! permanently.
//!
//! A tombstone is resolved when it is created: heads are flushed, so that all current samples are in segments
//! with lower numbers, and the matchers become a set of ordinals. Later samples are in segments with higher
//! numbers, so they stay, regardless of their timestamp. A tombstone is removed when it no longer affects any
//! live segment.
//!
//! After a crash, the WAL must not bring a deleted sample back into memory, where no tombstone hides it. A
//! flush leaves samples in the WAL that were appended after it began. So a deletion flushes twice, even if
//! nothing is in memory: the first flush moves the samples to disk, and the second one removes them from the
//! WAL. Samples that the second flush writes are newer than the tombstone and stay. Exemplars are deleted
//! from memory, and the first flush deletes their rows. If nothing matches, nothing is flushed.
//!
//! The replicas of a shard agree on deletions and number them. Each replica stores the number of the last one
//! that it has applied, in the same write as its tombstones. It imports samples from another replica
//! (`import.rs`) only if that replica has applied the same deletions; otherwise a deleted sample would come
//! back as a new one.

use std::sync::Arc;

use roaring::RoaringBitmap;
use saturn_model::{Selection, ShardId};

use crate::engine::store::Store;
use crate::error::StorageError;
use crate::head::shard::Shard;
use crate::rocks::CacheHint;
use crate::segments::keys::{Segment, Tombstone};
use crate::segments::mask::visible_ordinals;
use crate::segments::{disk_index, flush};

/// Deletions that the replicas of a shard have agreed on.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AgreedDeletions {
    /// The shard.
    pub shard: ShardId,
    /// The number of the last of these deletions. A shard's deletion numbers only increase.
    pub through: u64,
    /// The series and time ranges to delete.
    pub selections: Vec<Selection>,
}

/// The selections to delete in one shard.
struct ShardDeletion {
    shard: Arc<Shard>,
    selections: Vec<Selection>,
}

/// See `Engine::delete_series`.
pub(crate) fn delete(store: &Store, selection: &Selection) -> Result<u64, StorageError> {
    let shards = store.all_shards().into_iter();
    let deletions =
        shards.map(|shard| ShardDeletion { shard, selections: vec![selection.clone()] }).collect();
    apply_deletions(store, deletions, &[])
}

/// See `Engine::delete_agreed`.
pub(crate) fn delete_agreed(store: &Store, agreed: Vec<AgreedDeletions>) -> Result<u64, StorageError> {
    let deleted: Vec<(ShardId, u64)> =
        agreed.iter().map(|deletion| (deletion.shard, deletion.through)).collect();
    let deletion =
        |AgreedDeletions { shard, selections, .. }| ShardDeletion { shard: store.shard(shard), selections };
    apply_deletions(store, agreed.into_iter().map(deletion).collect(), &deleted)
}

/// Applies deletions. `deleted` lists the agreed deletions that this completes.
fn apply_deletions(
    store: &Store,
    deletions: Vec<ShardDeletion>,
    deleted: &[(ShardId, u64)],
) -> Result<u64, StorageError> {
    for Selection { start, end, .. } in deletions.iter().flat_map(|deletion| &deletion.selections) {
        if start > end {
            return Err(StorageError::Invalid { reason: format!("the range {start} to {end} is empty") });
        }
    }
    let mut next_segment = store.next_segment.lock();
    let mut matches_any = false;
    for ShardDeletion { shard, selections } in &deletions {
        for selection in selections {
            matches_any |= shard.auxiliary.lock().delete_exemplars(selection) > 0;
            if selection.is_whole_tenant() {
                matches_any |= shard.auxiliary.lock().delete_metadata(&selection.tenant) > 0;
                store.rejected.forget(&selection.tenant);
            }
            matches_any |= !disk_index::matching(store, shard, selection)?.is_empty();
        }
    }
    let mut created = Vec::new();
    if matches_any {
        flush::flush_locked(store, &mut next_segment)?;
        let number = *next_segment;
        // Each tombstone of a shard needs a number of its own.
        *next_segment +=
            deletions.iter().map(|deletion| deletion.selections.len() as u64).max().unwrap_or_default();
        flush::flush_locked(store, &mut next_segment)?;
        for ShardDeletion { shard, selections } in &deletions {
            for (number, selection) in (number..).zip(selections) {
                let tombstone = tombstone(store, shard, number, selection)?;
                created.extend(tombstone.map(|tombstone| (shard, Arc::new(tombstone))));
            }
        }
    }
    if created.is_empty() && deleted.is_empty() {
        return Ok(0);
    }
    store.rocks.write_tombstones(
        created.iter().map(|(_, tombstone)| &**tombstone),
        deleted,
        *next_segment,
    )?;
    store.failpoint("delete: tombstones written")?;
    let series = created.iter().map(|(_, tombstone)| tombstone.ordinals.len()).sum();
    for (shard, tombstone) in created {
        shard.add_tombstone(tombstone);
    }
    for (shard, through) in deleted {
        store.shard(*shard).set_deleted_through(*through);
    }
    if matches_any {
        evict_deleted(store, &deletions, &mut next_segment)?;
    }
    if !deleted.is_empty() && store.check_disk().is_ok() {
        store.rocks.start_flushing_rows()?;
    }
    Ok(series)
}

/// Removes series without samples from memory, so that they leave listings and no longer count against limits.
fn evict_deleted(
    store: &Store,
    deletions: &[ShardDeletion],
    next_segment: &mut u64,
) -> Result<(), StorageError> {
    let mut is_any = false;
    for ShardDeletion { shard, selections } in deletions {
        for selection in selections {
            is_any |= shard.evict_deleted(&disk_index::matching(store, shard, selection)?);
        }
    }
    store.count_series();
    // A flush records which series are in memory. If it fails, the next one does.
    if is_any && let Err(error) = flush::flush_locked(store, next_segment) {
        tracing::debug!(error = &error as &dyn std::error::Error, "cannot flush after a deletion");
    }
    Ok(())
}

/// The tombstone that hides the shard's matching samples in segments below `number`, if there are any.
fn tombstone(
    store: &Store,
    shard: &Shard,
    number: u64,
    selection: &Selection,
) -> Result<Option<Tombstone>, StorageError> {
    let matched = disk_index::matching(store, shard, selection)?;
    let (first_ms, last_ms) = (selection.start.0, selection.end.0);
    let (segments, tombstones) = shard.segments_and_tombstones();
    let mut ordinals = RoaringBitmap::new();
    let below = segments.iter().filter(|segment| segment.key.segment < number);
    for segment in below.filter(|segment| segment.touches(first_ms, last_ms)) {
        ordinals |= visible_ordinals(segment, &tombstones, first_ms, last_ms) & &matched;
    }
    ordinals.optimize();
    let tombstone = Tombstone { shard: shard.id, number, first_ms, last_ms, ordinals };
    Ok((!tombstone.ordinals.is_empty()).then_some(tombstone))
}

/// Extends the tombstones that were created during a compaction to all ordinals of their series.
///
/// A series that was evicted and came back has several ordinals, and a tombstone lists only those with samples
/// in its range. A compaction stores the samples of all of them together, and a read may then use any of them.
/// `number` is the compaction's number. The caller holds the `next_segment` lock.
pub(crate) fn extend_to_all_ordinals(
    store: &Store,
    shard: &Shard,
    inputs: &[&Segment],
    number: u64,
    next_segment: u64,
) -> Result<(), StorageError> {
    let (_, tombstones) = shard.segments_and_tombstones();
    let is_concurrent = |tombstone: &&Arc<Tombstone>| {
        tombstone.number > number && inputs.iter().any(|segment| tombstone.affects(segment))
    };
    let concurrent: Vec<_> = tombstones.iter().filter(is_concurrent).collect();
    if concurrent.is_empty() {
        return Ok(());
    }
    let ordinals = inputs.iter().fold(RoaringBitmap::new(), |all, segment| all | &segment.ordinals);
    let series = disk_index::in_key_order(store, shard, &ordinals, CacheHint::ReadOnce)?;
    for tombstone in concurrent {
        let mut ordinals = tombstone.ordinals.clone();
        for same in series.chunk_by(|a, b| a.0 == b.0) {
            if same.iter().any(|(_, ordinal)| tombstone.ordinals.contains(*ordinal)) {
                ordinals.extend(same.iter().map(|(_, ordinal)| *ordinal));
            }
        }
        if ordinals != tombstone.ordinals {
            let extended = Tombstone { ordinals, ..Tombstone::clone(tombstone) };
            store.rocks.write_tombstones(std::iter::once(&extended), &[], next_segment)?;
            shard.replace_tombstone(Arc::new(extended));
        }
    }
    Ok(())
}
