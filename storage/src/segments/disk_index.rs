//! The disk index: finds series that are not in memory through the index rows of their days, and reads their
//! series rows.
//!
//! The result is intersected with the series in live segments. So the rows may list too
//! much (after a crash between write and commit, or after a series lost its last samples of the day), but
//! never too little. Results are cached under the numbers of the day's segments, because a segment's
//! rows are written before it becomes live.

pub(crate) mod cache;
pub(crate) mod found;
pub(crate) mod listed_labels;
pub(crate) mod postings;
pub(crate) mod search;
pub(crate) mod tenants;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use roaring::RoaringBitmap;
use saturn_model::{Labels, Selection, TenantId};

use crate::conflicts::Conflicts;
use crate::engine::store::Store;
use crate::error::StorageError;
use crate::head::shard::Shard;
use crate::head::table::Projection;
use crate::rocks::{CacheHint, IndexWrite};
use crate::segments::day_rows::{self, ALL_SHARDS, Day, DayRows};
use crate::segments::days;
use crate::segments::disk_index::cache::touched;
use crate::segments::disk_index::found::FoundSeries;
use crate::segments::disk_index::search::without_runs;
use crate::segments::keys::{Segment, SegmentKey, SeriesKey, SeriesRow};

/// The labels of a series, and its sort key in segments.
#[derive(Clone, Debug)]
pub(crate) struct SeriesLabels {
    pub(crate) ordinal: u32,
    pub(crate) key: SeriesKey,
    pub(crate) labels: Labels,
}

/// The tenant's series of one shard that satisfy the matchers: all in-memory series, and the others that may have samples
/// in the range.
pub(crate) fn matching(
    store: &Store,
    shard: &Shard,
    selection: &Selection,
) -> Result<RoaringBitmap, StorageError> {
    let found = FoundSeries::search(store, &[shard.id], selection)?;
    let mut series = found.in_memory(shard.id).cloned().unwrap_or_default();
    if let Some(on_disk) = found.on_disk(shard.id) {
        let (segments, _) = shard.segments_and_tombstones();
        touched(&segments, selection)
            .for_each(|segment| series |= without_runs(&(on_disk & &segment.ordinals)));
    }
    Ok(series)
}

/// The labels of these series, from memory or disk, ascending by ordinal. Series that retention or a
/// compaction has removed meanwhile are omitted.
pub(crate) fn labels_of(
    store: &Store,
    shard: &Shard,
    ordinals: &RoaringBitmap,
) -> Result<Vec<SeriesLabels>, StorageError> {
    some_labels_of(store, shard, ordinals, None, CacheHint::ReadAgain)
}

/// Like [`labels_of`], but with the projection of their tenant's table, it may omit the labels that this omits.
pub(crate) fn some_labels_of(
    store: &Store,
    shard: &Shard,
    ordinals: &RoaringBitmap,
    projection: Option<&mut Projection>,
    cache_hint: CacheHint,
) -> Result<Vec<SeriesLabels>, StorageError> {
    let mut series_labels = Vec::with_capacity(usize::try_from(ordinals.len()).unwrap_or(0));
    let missing = {
        let index = shard.index.read();
        let mut add = |ordinal, key, labels| series_labels.push(SeriesLabels { ordinal, key, labels });
        match projection {
            Some(projection) => projection.describe(index.slots(ordinals), add),
            None => index.each(ordinals, |series| add(series.ordinal(), series.key(), series.labels())),
        }
        if series_labels.len() as u64 == ordinals.len() {
            return Ok(series_labels);
        }
        ordinals - index.ordinals()
    };
    each_row(store, shard, &missing, cache_hint, |row| {
        series_labels.push(SeriesLabels {
            ordinal: row.ordinal,
            key: row.key_in_segments(),
            labels: row.labels,
        });
    })?;
    series_labels.sort_unstable_by_key(|series| series.ordinal);
    Ok(series_labels)
}

/// Reports the conflicts of a series that is in memory or on disk.
pub(crate) fn report_conflicts(
    store: &Store,
    shard: &Shard,
    ordinal: u32,
    conflicts: Conflicts,
) -> Result<(), StorageError> {
    if store.report_conflicts(shard, ordinal, conflicts) {
        return Ok(());
    }
    each_row(store, shard, &RoaringBitmap::from_iter([ordinal]), CacheHint::ReadOnce, |row| {
        if !store.watches.is_recomputed(&row.tenant, row.labels.metric_name()) {
            store.metrics.conflicts.report(&row.tenant, conflicts, || row.labels);
        }
    })
}

/// The keys and ordinals of these series in segment order. A series that was evicted and came back has one
/// entry per ordinal.
pub(crate) fn in_key_order(
    store: &Store,
    shard: &Shard,
    ordinals: &RoaringBitmap,
    cache_hint: CacheHint,
) -> Result<Vec<(SeriesKey, u32)>, StorageError> {
    let (mut keys, missing) = {
        let index = shard.index.read();
        (index.in_key_order(ordinals.iter()), ordinals - index.ordinals())
    };
    if !missing.is_empty() {
        each_row(store, shard, &missing, cache_hint, |row| keys.push((row.key_in_segments(), row.ordinal)))?;
        keys.sort_unstable();
    }
    Ok(keys)
}

/// Calls `each` with the rows of these series. A missing row of a live segment's series is corruption.
fn each_row(
    store: &Store,
    shard: &Shard,
    ordinals: &RoaringBitmap,
    cache_hint: CacheHint,
    mut each: impl FnMut(SeriesRow),
) -> Result<(), StorageError> {
    let mut found = RoaringBitmap::new();
    store.rocks.series_rows(shard.id, ordinals, cache_hint, |row| {
        found.insert(row.ordinal);
        each(row);
    })?;
    let mut missing = ordinals - found;
    if missing.is_empty() {
        return Ok(());
    }
    let (segments, _) = shard.segments_and_tombstones();
    missing.retain(|ordinal| segments.iter().any(|segment| segment.ordinals.contains(ordinal)));
    match missing.min() {
        Some(ordinal) => {
            Err(store.rocks.inconsistent(format!("series {ordinal} of shard {} is missing", shard.id)))
        }
        None => Ok(()),
    }
}

/// The index writes that must precede making new segments live: they add series to the days on which they are
/// new.
pub(crate) fn rows_added(shard: &Shard, written: &[Arc<Segment>]) -> impl Iterator<Item = IndexWrite> {
    let (live, _) = shard.segments_and_tombstones();
    let mut days: BTreeMap<Day, RoaringBitmap> = BTreeMap::new();
    for segment in written.iter().filter(|segment| segment.key.shard == shard.id) {
        *days.entry(Day::of(segment.key.window)).or_default() |= &segment.ordinals;
    }
    days.into_iter().flat_map(move |(day, mut series)| {
        for segment in live.iter().filter(|segment| Day::of(segment.key.window) == day) {
            series -= &segment.ordinals;
        }
        // The keys repeat the text of the labels, so they are built one at a time.
        let mut pairs = Vec::new();
        shard.index.read().each_pair_of(&series, |tenant, pair, ordinals| {
            pairs.push((
                tenant.clone(),
                pair.map(|(name, value)| (Arc::clone(name), Arc::clone(value))),
                ordinals,
            ));
        });
        pairs.into_iter().map(move |(tenant, pair, mut ordinals)| {
            let keys = DayRows::new(day, shard.id, &tenant);
            ordinals.optimize();
            IndexWrite::Add(
                pair.map_or_else(|| keys.all(), |(name, value)| keys.pair(&name, &value)),
                ordinals,
            )
        })
    })
}

/// The index deletions for evicted series: the rows of those without samples.
pub(crate) fn rows_evicted(shard: &Shard, evicted: &RoaringBitmap) -> Vec<IndexWrite> {
    let mut gone = evicted.clone();
    for segment in shard.segments_and_tombstones().0.iter() {
        gone -= &segment.ordinals;
    }
    gone.iter().map(|ordinal| IndexWrite::Delete(SeriesRow::key(shard.id, ordinal))).collect()
}

/// The index writes for removing segments of the shard, which may be replaced by others. A day without
/// segments is deleted as a range. Otherwise, series without samples on the day are removed from the day's
/// rows.
pub(crate) fn rows_removed(
    store: &Store,
    shard: &Shard,
    removed: &[SegmentKey],
    added: &[Arc<Segment>],
    rows: &mut Vec<IndexWrite>,
) -> Result<(), StorageError> {
    let (live, _) = shard.segments_and_tombstones();
    let removed: BTreeSet<SegmentKey> = removed.iter().copied().collect();
    let mut gone = RoaringBitmap::new();
    for segment in removed.iter().filter_map(|key| days::find(&live, *key)) {
        gone |= &segment.ordinals;
    }
    let left = live.iter().filter(|segment| !removed.contains(&segment.key));
    days::subtract_series(&mut gone, added.iter().chain(left));
    gone -= shard.needs_rows();
    rows.extend(gone.iter().map(|ordinal| IndexWrite::Delete(SeriesRow::key(shard.id, ordinal))));
    let days: BTreeSet<Day> = removed.iter().map(|key| Day::of(key.window)).collect();
    for day in days {
        let of_day = |segment: &&Arc<Segment>| Day::of(segment.key.window) == day;
        let (mut gone, mut left) = (RoaringBitmap::new(), RoaringBitmap::new());
        for segment in live.iter().filter(of_day) {
            let is_removed = removed.contains(&segment.key);
            *if is_removed { &mut gone } else { &mut left } |= &segment.ordinals;
        }
        for segment in added.iter().filter(of_day) {
            left |= &segment.ordinals;
        }
        if !gone.is_subset(&left) {
            // The label values of deleted series must not stay on disk. Maintenance lists the day again.
            let (from, to) = day.range(ALL_SHARDS);
            rows.push(IndexWrite::DeleteRange(from, to));
        }
        if left.is_empty() {
            let (from, to) = day.range(shard.id);
            rows.push(IndexWrite::DeleteRange(from, to));
        } else {
            gone -= &left;
            subtract(store, shard, day, &gone, rows)?;
        }
    }
    Ok(())
}

/// Removes series from a day's rows.
fn subtract(
    store: &Store,
    shard: &Shard,
    day: Day,
    gone: &RoaringBitmap,
    rows: &mut Vec<IndexWrite>,
) -> Result<(), StorageError> {
    let mut affected: BTreeMap<Vec<u8>, RoaringBitmap> = BTreeMap::new();
    let mut add = |ordinal, tenant: &TenantId, labels: &Labels| {
        let keys = DayRows::new(day, shard.id, tenant);
        let pairs = labels.iter().map(|(name, value)| keys.pair(name, value));
        for key in pairs.chain([keys.all()]) {
            affected.entry(key).or_default().insert(ordinal);
        }
    };
    let missing = {
        let index = shard.index.read();
        index.each(gone, |series| add(series.ordinal(), series.tenant(), &series.labels()));
        gone - index.ordinals()
    };
    each_row(store, shard, &missing, CacheHint::ReadOnce, |row| add(row.ordinal, &row.tenant, &row.labels))?;
    for (key, gone) in affected {
        let left = store.rocks.day_row(&key)? - gone;
        let empty = left.is_empty();
        rows.push(if empty {
            IndexWrite::Delete(key)
        } else {
            IndexWrite::Put(key, day_rows::encode(&left))
        });
    }
    Ok(())
}

#[cfg(test)]
pub(crate) use verify::verify;

#[cfg(test)]
mod verify {
    use super::*;

    /// Panics unless the index lists the series of every live segment, and no others. To be called right after a
    /// flush.
    pub(crate) fn verify(store: &Store) {
        for shard in store.all_shards() {
            let (segments, _) = shard.segments_and_tombstones();
            let mut days: BTreeMap<Day, RoaringBitmap> = BTreeMap::new();
            for segment in segments.iter() {
                *days.entry(Day::of(segment.key.window)).or_default() |= &segment.ordinals;
            }
            let mut live = RoaringBitmap::new();
            for (day, series) in &days {
                live |= series;
                store
                    .rocks
                    .series_rows(shard.id, series, CacheHint::ReadOnce, |row| {
                        let keys = DayRows::new(*day, shard.id, &row.tenant);
                        for key in row.labels.iter().map(|(n, v)| keys.pair(n, v)).chain([keys.all()]) {
                            assert!(
                                store.rocks.day_row(&key).expect("read").contains(row.ordinal),
                                "{row:?}"
                            );
                        }
                    })
                    .expect("read");
            }
            let mut rows = RoaringBitmap::new();
            let everything = RoaringBitmap::from_iter(0..100_000);
            store
                .rocks
                .series_rows(shard.id, &everything, CacheHint::ReadOnce, |row| {
                    rows.insert(row.ordinal);
                })
                .expect("read");
            assert!(live.is_subset(&rows), "a segment's series without a row");
            let kept = shard.needs_rows() | live;
            assert!(rows.is_subset(&kept), "rows of series that are gone: {:?}", rows - kept);
            for day in store.rocks.days(shard.id) {
                assert!(days.contains_key(&day), "rows of a day without segments");
            }
        }
    }
}
