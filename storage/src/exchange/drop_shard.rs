//! Drops shards: deletes a node's copies once other nodes own them.
//!
//! 1. One flush covers all of these shards, so the WAL before it, with everything that was appended to them,
//!    is never replayed.
//! 2. One synced write removes the rows of segments and tombstones from `meta`, those of series and days from
//!    `index`, and those of exemplars and metadata from `notes`. It also records that no series is in memory.
//! 3. The shard is cleared in memory, and files are removed as after a compaction (`compaction.rs`).
//!
//! A crash before step 2 leaves everything, and the caller retries; a crash after step 2 leaves nothing. The
//! shard's ordinals are not reused, so WAL records with these ordinals find no series and restore nothing.
//! Samples that are appended meanwhile may or may not survive; the epoch check above the engine keeps out
//! writers of a shard that this node does not own.
//!
//! Table files hold segments of many shards. If a dropped shard was a large part of a table, the next
//! compactions rewrite the table without it. Other space is freed when its window or day is compacted anyway,
//! or by retention. The same holds for shards that were dropped before a restart.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use roaring::RoaringBitmap;
use saturn_model::ShardId;

use crate::checkpoint;
use crate::engine::store::Store;
use crate::error::StorageError;
use crate::head::shard::Shard;
use crate::rocks::{DroppedRows, IndexWrite, ResidentSeries};
use crate::segments::compaction;
use crate::segments::day_rows::{self, ALL_SHARDS, Day};
use crate::segments::flush;
use crate::segments::keys::{SeriesRow, TierSegment};
use crate::segments::live;

/// See `Engine::drop_shards`.
pub(crate) fn drop_shards(store: &Store, ids: &[ShardId]) -> Result<(), StorageError> {
    let shards: Vec<Arc<Shard>> = ids.iter().filter_map(|id| store.existing_shard(*id)).collect();
    if shards.is_empty() {
        return Ok(());
    }
    let mut next_segment = store.next_segment.lock();
    flush::flush_locked(store, &mut next_segment)?;
    for shard in shards {
        drop_shard(store, &shard)?;
    }
    // Too few series may be left for a new checkpoint to replace the one that has theirs.
    checkpoint::outdate(store);
    live::remove_obsolete_files(store)
}

/// Drops one shard. Call this after a flush, while still holding the flush's lock.
fn drop_shard(store: &Store, shard: &Shard) -> Result<(), StorageError> {
    let id = shard.id;
    let (segments, tombstones) = shard.segments_and_tombstones();
    let tier_data = shard.tier_segments();
    let days: BTreeSet<Day> = segments.iter().map(|segment| Day::of(segment.key.window)).collect();
    let series = (SeriesRow::key(id, 0), day_rows::prefix_end(&SeriesRow::key(id, u32::MAX)));
    let mut only_here = days.clone();
    for other in store.all_shards().iter().filter(|other| other.id != id) {
        other
            .segments_and_tombstones()
            .0
            .iter()
            .for_each(|segment| _ = only_here.remove(&Day::of(segment.key.window)));
    }
    let label_lists = only_here.into_iter().map(|day| day.range(ALL_SHARDS));
    let ranges = days.into_iter().map(|day| day.range(id)).chain(label_lists).chain([series]);
    let rows = DroppedRows {
        index: ranges.map(|(from, to)| IndexWrite::DeleteRange(from, to)).collect(),
        segments: segments
            .iter()
            .map(|segment| segment.key.to_row_key())
            .chain(tier_data.iter().map(TierSegment::row_key))
            .collect(),
        tombstones: &tombstones,
        resident: ResidentSeries { shard: id, ordinals: shard.next_ordinal(), series: RoaringBitmap::new() },
    };
    store.rocks.commit_drop(rows)?;
    store.failpoint("drop: committed")?;
    let cleared = shard.clear();
    store.release_head(cleared.samples, cleared.bytes);
    store.count_series();
    store.listed_days.lock().clear();
    store.quarantine.lock().retain(|(shard, _)| *shard != id);
    store.disk_segments.fetch_sub(segments.len() as u64, Ordering::Relaxed);
    compaction::record_dropped(store, &segments);
    // Apart from reads, only these lists and the cleared shard's lists still refer to the segments.
    drop((segments, tier_data));
    let tier_data = Arc::unwrap_or_clone(cleared.tier_data).into_iter().map(|tier_data| tier_data.segment);
    store
        .obsolete_segments
        .lock()
        .extend(Arc::unwrap_or_clone(cleared.segments).into_iter().chain(tier_data));
    Ok(())
}
