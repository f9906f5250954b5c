//! Caches the labels of the few series that a listing finds in a shard. Series of different days are far apart in the
//! database, so each costs a lookup.
//!
//! Entries never become outdated, because ordinals are not reused and the labels of a series do not change.

use std::sync::Arc;

use roaring::RoaringBitmap;

use crate::engine::store::Store;
use crate::error::StorageError;
use crate::head::shard::Shard;
use crate::head::table::Projection;
use crate::rocks::CacheHint;
use crate::segments::disk_index::cache::Lookup;
use crate::segments::disk_index::{SeriesLabels, labels_of, some_labels_of};

/// The labels of more series would displace too many other entries.
const SERIES_MAX: u64 = 128;

/// Like [`some_labels_of`], but may include series that have been removed since the caller found them.
pub(crate) fn of(
    store: &Store,
    shard: &Shard,
    series: &RoaringBitmap,
    projection: Option<&mut Projection>,
) -> Result<Arc<Vec<SeriesLabels>>, StorageError> {
    let is_in_memory = |ordinals: &RoaringBitmap| series.iter().all(|ordinal| ordinals.contains(ordinal));
    if series.len() > SERIES_MAX || is_in_memory(shard.index.read().ordinals()) {
        return some_labels_of(store, shard, series, projection, CacheHint::ReadAgain).map(Arc::new);
    }

    let cache = &store.disk_index_cache;
    let ordinals = Vec::from_iter(series);
    let key = cache.key(&Lookup::Labels(shard.id, &ordinals));
    if let Some(known) = cache.get(key) {
        return Ok(known);
    }

    let found = Arc::new(labels_of(store, shard, series)?);
    if found.len() == ordinals.len() {
        let text_bytes: usize = found.iter().map(|series| series.labels.as_encoded().len()).sum();
        cache.insert(key, &found, size_of_val(&found[..]) + text_bytes);
    }
    Ok(found)
}
