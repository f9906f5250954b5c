//! Series and label listings with limits.

mod on_disk;

use std::sync::Arc;

use roaring::RoaringBitmap;
use saturn_model::{Labels, LimitedList, Selection, ShardId};

use crate::engine::store::Store;
use crate::error::{StorageError, check_cancelled};
use crate::head::shard::Shard;
use crate::head::table::{Listed, Projection, Reading, SeriesByShard};
use crate::segments::disk_index::found::{FoundSeries, ascending};
use crate::segments::disk_index::listed_labels;
use crate::segments::disk_index::search::EvictedDays;

/// A selection that ends at most this long ago reaches the present, and includes every series in memory.
const PRESENT_MS: i64 = 5 * 60_000;

/// Decides which of the matching in-memory series a listing includes.
struct Presence<'a> {
    store: &'a Store,
    selection: &'a Selection,
    reaches_present: bool,
}

impl<'a> Presence<'a> {
    fn new(store: &'a Store, selection: &'a Selection) -> Self {
        let now = store.options.clock.now_ms();
        Self {
            store,
            selection,
            reaches_present: selection.start.0 <= now && selection.end.0 >= now - PRESENT_MS,
        }
    }

    fn includes_all(&self) -> bool {
        self.reaches_present && !self.store.days().has_tombstones
    }

    fn retain_in(&self, shard: &Shard, series: &mut RoaringBitmap) {
        let head = shard.head.lock();
        if !self.reaches_present || !head.tombstones.is_empty() {
            *series = head.present(series, self.selection.start.0, self.selection.end.0);
        }
    }

    /// Those of these slots that are included.
    fn among(&self, reading: &Reading, slots: &RoaringBitmap) -> Result<SeriesByShard, StorageError> {
        let mut located = reading.locate(slots)?;
        for (shard, series) in &mut located {
            check_cancelled()?;
            self.store.existing_shard(*shard).inspect(|shard| self.retain_in(shard, series));
        }
        Ok(located)
    }
}

/// See `Engine::series_of`.
pub(crate) fn series(
    store: &Store,
    (found, shard): (&FoundSeries, ShardId),
    selection: &Selection,
    limit: usize,
) -> Result<LimitedList<Labels>, StorageError> {
    let Some(shard) = found.has_shard(shard).then(|| store.existing_shard(shard)).flatten() else {
        return Ok(LimitedList::empty());
    };
    let mut left = found.in_memory(shard.id).cloned().unwrap_or_default();
    Presence::new(store, selection).retain_in(&shard, &mut left);
    if let Some(on_disk) = found.on_disk(shard.id) {
        left |= shard.head.lock().present(on_disk, selection.start.0, selection.end.0);
    }

    let mut projection =
        store.tables.get(&selection.tenant).map(|table| Projection::new(table.reading(), None));
    // A series that was evicted and came back has several ordinals, so a few more than the limit may be needed.
    let mut seen = foldhash::HashSet::default();
    let mut items = Vec::new();
    while !left.is_empty() && items.len() <= limit {
        check_cancelled()?;
        let count =
            u32::try_from(limit - items.len()).unwrap_or(u32::MAX).saturating_add(1).clamp(64, 1 << 12);
        let end = left.select(count).unwrap_or(u32::MAX);
        let some = if end == u32::MAX { std::mem::take(&mut left) } else { left.range(..end).collect() };
        left.remove_range(..end);

        let described = Arc::unwrap_or_clone(listed_labels::of(store, &shard, &some, projection.as_mut())?);
        seen.reserve(described.len());
        items.reserve(described.len());
        for series in described {
            if seen.insert(series.key) {
                items.push(series.labels);
            }
        }
    }
    Ok(LimitedList::first_of(items, limit))
}

/// See `Engine::label_names` and `Engine::label_values`.
pub(crate) fn strings(
    store: &Store,
    shards: &[ShardId],
    selection: &Selection,
    listed: Listed<'_>,
    limit: usize,
) -> Result<LimitedList<String>, StorageError> {
    let shards = &*ascending(shards);
    // In this order, a series that is evicted in between is not missed.
    let in_memory = strings_in_memory(store, shards, selection, listed, limit)?;
    let mut found = Vec::from_iter(in_memory.iter().map(|string| String::from(&**string)));
    let evicted = EvictedDays::of(store, shards, selection)?;
    if !evicted.days.is_empty() {
        found = on_disk::add_strings(store, (evicted, selection), (listed, limit), found)?;
    }

    // Most parts are ascending, so this only merges.
    found.sort();
    found.dedup();
    Ok(LimitedList::first_of(found, limit))
}

/// Tests one series of each string for samples, and the others only if that has none.
fn strings_in_memory(
    store: &Store,
    shards: &[ShardId],
    selection: &Selection,
    listed: Listed<'_>,
    limit: usize,
) -> Result<Vec<Arc<str>>, StorageError> {
    let Some(reading) = store.tables.get(&selection.tenant).map(|table| table.reading()) else {
        return Ok(Vec::new());
    };
    let matching = reading.search(shards, &selection.matchers)?;
    let presence = Presence::new(store, selection);
    let strings_of =
        |examples: Vec<(Arc<str>, _)>| Vec::from_iter(examples.into_iter().map(|(string, _)| string));
    if presence.includes_all() {
        return reading.examples(listed, &matching, limit).map(strings_of);
    }

    let examples = reading.examples(listed, &matching, usize::MAX)?;
    let slots = || examples.iter().map(|(_, slot)| *slot);
    let included = presence.among(&reading, &slots().collect())?;
    let places = reading.places(slots());
    let mut strings = Vec::with_capacity(examples.len());
    let mut doubtful = Vec::new();
    for ((string, _), (shard, ordinal)) in examples.into_iter().zip(places) {
        let is_included = included.get(&shard).is_some_and(|series| series.contains(ordinal));
        if is_included { &mut strings } else { &mut doubtful }.push(string);
    }
    if doubtful.is_empty() {
        return Ok(strings);
    }

    let mut slots = RoaringBitmap::new();
    for (shard, series) in presence.among(&reading, &reading.with_any(listed, &doubtful, &matching)?)? {
        store.existing_shard(shard).inspect(|shard| slots.extend(shard.index.read().slots(&series)));
    }
    strings.extend(strings_of(reading.examples(listed, &slots, limit)?));
    Ok(strings)
}
