//! The postings of a label with few values, merged over all days of a time range. Listings with any selector share
//! them.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use roaring::RoaringBitmap;
use saturn_model::Selection;

use crate::engine::store::Store;
use crate::error::StorageError;
use crate::head::shard::Shard;
use crate::segments::day_rows::{self, Day, DayRows};
use crate::segments::disk_index::cache::{Lookup, Scope, touched};

const VALUES_MAX: usize = if cfg!(test) { 3 } else { 512 };
/// Approximate memory of a value besides its text and its ordinals, in bytes.
const VALUE_BYTES: usize = 200;

/// The series with each value. They include all that have flushed samples in the time range.
type Postings = BTreeMap<String, RoaringBitmap>;

/// Returns `None` if label `name` has too many values, or if more than `rows_max` rows would have to be read.
pub(crate) fn of_label(
    store: &Store,
    shard: &Shard,
    selection: &Selection,
    name: &str,
    rows_max: u64,
) -> Result<Option<Arc<Postings>>, StorageError> {
    let cache = &store.disk_index_cache;
    let (segments, _) = shard.segments_and_tombstones();
    let Some(scope) = Scope::of(&segments, selection) else { return Ok(Some(Arc::default())) };
    let key = cache.key(&Lookup::Postings(scope, name));
    if let Some(known) = cache.get(key) {
        return Ok(Some(known));
    }

    let days: BTreeSet<Day> =
        touched(&segments, selection).map(|segment| Day::of(segment.key.window)).collect();
    let mut postings = Postings::new();
    let mut rows = 0;
    let mut fits = true;
    for day in days {
        let from = DayRows::new(day, shard.id, &selection.tenant).pair(name, "");
        store.rocks.each_day_row(None, (&from, &day_rows::prefix_end(&from)), |key, ordinals| {
            let value = std::str::from_utf8(key.get(from.len()..)?).ok()?;
            *postings.entry(value.to_owned()).or_default() |= ordinals()?;
            rows += 1;
            fits = rows <= rows_max && postings.len() <= VALUES_MAX;
            Some(fits)
        })?;
        if !fits {
            return Ok(None);
        }
    }

    let bytes =
        postings.iter().map(|(value, series)| VALUE_BYTES + value.len() + series.serialized_size()).sum();
    let postings = Arc::new(postings);
    cache.insert(key, &postings, bytes);
    Ok(Some(postings))
}
