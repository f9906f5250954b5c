//! The series that a selection finds on this node, in memory and on disk.

use std::borrow::Cow;
use std::sync::Arc;

use roaring::RoaringBitmap;
use saturn_model::{Selection, ShardId};

use crate::engine::store::Store;
use crate::error::StorageError;
use crate::head::table::SeriesByShard;
use crate::segments::disk_index::search::EvictedDays;

/// The series of some shards that satisfy the matchers of a selection: see `Engine::search`. Some may have no samples in
/// its time range.
#[derive(Debug)]
pub struct FoundSeries {
    in_memory: SeriesByShard,
    on_disk: Option<Arc<SeriesByShard>>,
}

impl FoundSeries {
    pub(crate) fn search(
        store: &Store,
        shards: &[ShardId],
        selection: &Selection,
    ) -> Result<Self, StorageError> {
        let shards = &*ascending(shards);
        // The order matters: a series that is evicted in between is found twice, and one that was evicted before is
        // found through its rows.
        let in_memory = in_memory(store, shards, selection)?;
        let evicted = EvictedDays::of(store, shards, selection)?;
        let on_disk = if evicted.days.is_empty() { None } else { Some(evicted.search(store, selection)?) };
        Ok(Self { in_memory, on_disk })
    }

    /// Whether the shard has any of the series.
    pub fn has_shard(&self, shard: ShardId) -> bool {
        self.in_memory(shard).is_some() || self.on_disk(shard).is_some()
    }

    /// At least the number of series.
    pub fn count(&self) -> u64 {
        let on_disk = self.on_disk.iter().flat_map(|series| series.values());
        self.in_memory.values().chain(on_disk).map(RoaringBitmap::len).sum()
    }

    pub(crate) fn in_memory(&self, shard: ShardId) -> Option<&RoaringBitmap> {
        self.in_memory.get(&shard)
    }

    pub(crate) fn on_disk(&self, shard: ShardId) -> Option<&RoaringBitmap> {
        self.on_disk.as_ref()?.get(&shard)
    }

    /// All series of a shard.
    pub(crate) fn of(&self, shard: ShardId) -> Cow<'_, RoaringBitmap> {
        match (self.in_memory(shard), self.on_disk(shard)) {
            (Some(in_memory), Some(on_disk)) => Cow::Owned(in_memory | on_disk),
            (Some(series), None) | (None, Some(series)) => Cow::Borrowed(series),
            (None, None) => Cow::Owned(RoaringBitmap::new()),
        }
    }
}

pub(crate) fn ascending(shards: &[ShardId]) -> Cow<'_, [ShardId]> {
    let mut shards = Cow::Borrowed(shards);
    if !shards.is_sorted() {
        shards.to_mut().sort_unstable();
    }
    shards
}

fn in_memory(
    store: &Store,
    shards: &[ShardId],
    selection: &Selection,
) -> Result<SeriesByShard, StorageError> {
    let Some(table) = store.tables.get(&selection.tenant) else { return Ok(SeriesByShard::new()) };
    if !selection.matchers.is_empty() {
        let reading = table.reading();
        return reading.locate(&reading.search(shards, &selection.matchers)?);
    }

    let of_shard = |id: &ShardId| {
        let series = store.existing_shard(*id)?.index.read().tenant(&selection.tenant)?.all().clone();
        (!series.is_empty()).then_some((*id, series))
    };
    Ok(shards.iter().filter_map(of_shard).collect())
}
