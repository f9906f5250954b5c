//! The disk index: finds series that are not in memory through the index rows of their days, and reads their
//! series rows.
//!
//! The rows of a day are intersected with the series in that day's live segments. So the rows may list too
//! much (after a crash between write and commit, or after a series lost its last samples of the day), but
//! never too little. Results are cached under the numbers of the day's segments, because a segment's
//! rows are written before it becomes live.

pub(crate) mod cache;
pub(crate) mod listed_labels;
pub(crate) mod matches;
pub(crate) mod postings;
pub(crate) mod tenants;
pub(crate) mod unmatched;

use std::cell::LazyCell;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use roaring::RoaringBitmap;
use saturn_model::{Labels, MatchOp, Matcher, Selection, ShardId, TenantId, work};

use crate::conflicts::Conflicts;
use crate::engine::store::Store;
use crate::error::{StorageError, check_cancelled};
use crate::exchange::hash::mix;
use crate::head::index::{Index, Projection};
use crate::head::shard::Shard;
use crate::rocks::{CacheHint, IndexWrite};
use crate::segments::day_rows::{self, ALL_SHARDS, Day, DayRows};
use crate::segments::days;
use crate::segments::disk_index::cache::{Lookup, touched};
use crate::segments::keys::{Segment, SegmentKey, SeriesKey, SeriesRow};

/// Up to this many candidate series are checked individually, instead of scanning all values of a label.
const CANDIDATES_MAX: u64 = 64;

/// The labels of a series, and its sort key in segments.
#[derive(Clone, Debug)]
pub(crate) struct SeriesLabels {
    pub(crate) ordinal: u32,
    pub(crate) key: SeriesKey,
    pub(crate) labels: Labels,
}

/// The series of one day that exist only on disk.
#[derive(Debug)]
pub(crate) struct DiskSeries {
    pub(crate) day: Day,
    version: u64,
    pub(crate) ordinals: RoaringBitmap,
}

/// The tenant's series that satisfy the matchers: all in-memory series, and the others that may have samples
/// in the range.
pub(crate) fn matching(
    store: &Store,
    shard: &Shard,
    selection: &Selection,
) -> Result<RoaringBitmap, StorageError> {
    matching_except(store, shard, selection, |_| Ok(false))
}

/// Like [`matching`], but does not read the rows of the days that `is_skipped` accepts.
pub(crate) fn matching_except(
    store: &Store,
    shard: &Shard,
    selection: &Selection,
    mut is_skipped: impl FnMut(Day) -> Result<bool, StorageError>,
) -> Result<RoaringBitmap, StorageError> {
    // The order matters: a series that is evicted in between is found twice, and one that was evicted before
    // is found through its rows.
    let mut found = Index::matching(&shard.index, &selection.tenant, &selection.matchers)?;
    for on_disk in disk_series(shard, selection.start.0, selection.end.0) {
        if !is_skipped(on_disk.day)? {
            found |= on_disk.matching(store, shard.id, &selection.tenant, &selection.matchers)?;
        }
    }
    Ok(found)
}

/// The shard's series with flushed samples from `start` to `end` that are not in memory, by day.
pub(crate) fn disk_series(shard: &Shard, start: i64, end: i64) -> Vec<DiskSeries> {
    let head = shard.head.lock();
    group_by_day(&head.segments, shard.index.read().ordinals(), start, end)
}

/// Whether [`disk_series`] would return any.
pub(crate) fn has_disk_series(shard: &Shard, selection: &Selection) -> bool {
    let head = shard.head.lock();
    let index = shard.index.read();
    touched(&head.segments, selection).any(|segment| !segment.ordinals.is_subset(index.ordinals()))
}

fn group_by_day(segments: &[Arc<Segment>], known: &RoaringBitmap, start: i64, end: i64) -> Vec<DiskSeries> {
    let known_plain = LazyCell::new(|| without_runs(known));
    let mut days: BTreeMap<Day, DiskSeries> = BTreeMap::new();
    for segment in segments.iter().filter(|segment| segment.touches(start, end)) {
        if !segment.ordinals.is_subset(known) {
            let day = Day::of(segment.key.window);
            let on_disk = DiskSeries { day, version: 0, ordinals: RoaringBitmap::new() };
            days.entry(day).or_insert(on_disk).ordinals |= without_runs(&segment.ordinals) - &*known_plain;
        }
    }
    for segment in segments {
        if let Some(on_disk) = days.get_mut(&Day::of(segment.key.window)) {
            // An import can commit after a segment with a higher number.
            on_disk.version = mix(on_disk.version ^ segment.key.segment);
        }
    }
    days.into_values().collect()
}

/// Subtracting and joining containers with many short runs takes quadratic time.
fn without_runs(series: &RoaringBitmap) -> RoaringBitmap {
    let mut copy = series.clone();
    copy.remove_run_compression();
    copy
}

impl DiskSeries {
    /// The series that satisfy all matchers.
    pub(crate) fn matching(
        &self,
        store: &Store,
        shard: ShardId,
        tenant: &TenantId,
        matchers: &[Matcher],
    ) -> Result<RoaringBitmap, StorageError> {
        let rows = DayRows::new(self.day, shard, tenant);
        let mut ordered: Vec<&Matcher> = matchers.iter().collect();
        ordered.sort_by_key(|matcher| (matcher.matches_empty(), matcher.literal_values().is_none()));
        let mut found = self.ordinals.clone();
        if ordered.first().is_none_or(|matcher| matcher.matches_empty()) {
            // No matcher excludes other tenants' series, so restrict the result to the tenant.
            found &= &*self.cached_selection(store, &rows, None)?;
        }
        for matcher in ordered {
            if found.is_empty() {
                break;
            }
            if matcher.literal_values().is_none() && found.len() <= CANDIDATES_MAX {
                found = filter(store, (shard, tenant), &found, matcher)?;
                continue;
            }
            let selected = self.cached_selection(store, &rows, Some(matcher))?;
            if matcher.matches_empty() {
                found -= &*selected;
            } else {
                found &= &*selected;
            }
        }
        Ok(found)
    }

    /// The series with a value that the matcher accepts, cached. For a matcher that also accepts series
    /// without the label, returns the series with a value that it rejects. Without a matcher, returns all
    /// series of the tenant.
    fn cached_selection(
        &self,
        store: &Store,
        rows: &DayRows,
        matcher: Option<&Matcher>,
    ) -> Result<Arc<RoaringBitmap>, StorageError> {
        let cache = &store.disk_index_cache;
        let key = cache.key(&Lookup::Matcher { rows, version: self.version, matcher });
        if let Some(known) = cache.get(key) {
            return Ok(known);
        }

        let mut found = match matcher {
            Some(matcher) => read_matcher(store, rows, matcher)?,
            None => store.rocks.day_row(&rows.all())?,
        };
        found.optimize();
        let found = Arc::new(found);
        cache.insert(key, &found, found.serialized_size());
        Ok(found)
    }
}

/// Reads the uncached result of [`DiskSeries::cached_selection`].
fn read_matcher(store: &Store, rows: &DayRows, matcher: &Matcher) -> Result<RoaringBitmap, StorageError> {
    let name = matcher.name();
    let wanted = !matcher.matches_empty();
    let mut found = RoaringBitmap::new();
    if !wanted && matcher.op() == MatchOp::NotEqual {
        return store.rocks.day_row(&rows.pair(name, matcher.value()));
    }
    if let (true, Some(values)) = (wanted, matcher.literal_values()) {
        for value in values {
            found |= store.rocks.day_row(&rows.pair(name, value))?;
        }
        return Ok(found);
    }
    let from = rows.pair(name, matcher.prefix().unwrap_or_default());
    let value_at = rows.pair(name, "").len();
    store.rocks.each_day_row(None, (&from, &day_rows::prefix_end(&from)), |key, ordinals| {
        let value = std::str::from_utf8(key.get(value_at..)?).ok()?;
        if matcher.matches(value) == wanted {
            found |= ordinals()?;
        }
        Some(!work::is_cancelled())
    })?;
    check_cancelled()?;
    Ok(found)
}

/// Returns the candidates that satisfy the matcher, using their series rows.
fn filter(
    store: &Store,
    (shard, tenant): (ShardId, &TenantId),
    candidates: &RoaringBitmap,
    matcher: &Matcher,
) -> Result<RoaringBitmap, StorageError> {
    let mut found = RoaringBitmap::new();
    store.rocks.series_rows(shard, candidates, CacheHint::ReadAgain, |row| {
        if row.tenant == *tenant
            && !work::is_cancelled()
            && matcher.matches(row.labels.get(matcher.name()).unwrap_or_default())
        {
            found.insert(row.ordinal);
        }
    })?;
    check_cancelled()?;
    Ok(found)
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

/// Like [`labels_of`] for series of one tenant, but may omit the labels that are not among `names`.
pub(crate) fn some_labels_of(
    store: &Store,
    shard: &Shard,
    ordinals: &RoaringBitmap,
    names: Option<&[&str]>,
    cache_hint: CacheHint,
) -> Result<Vec<SeriesLabels>, StorageError> {
    let mut series_labels = Vec::with_capacity(usize::try_from(ordinals.len()).unwrap_or(0));
    let missing = {
        let index = shard.index.read();
        let mut projection = Projection::new(names);
        index.each(ordinals, |series| {
            series_labels.push(SeriesLabels {
                ordinal: series.ordinal(),
                key: series.key(),
                labels: series.some_labels(&mut projection),
            });
        });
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
pub(crate) fn rows_added(shard: &Shard, written: &[Arc<Segment>]) -> Vec<IndexWrite> {
    let (live, _) = shard.segments_and_tombstones();
    let mut days: BTreeMap<Day, RoaringBitmap> = BTreeMap::new();
    for segment in written.iter().filter(|segment| segment.key.shard == shard.id) {
        *days.entry(Day::of(segment.key.window)).or_default() |= &segment.ordinals;
    }
    let mut rows = Vec::new();
    let index = shard.index.read();
    for (day, mut series) in days {
        for segment in live.iter().filter(|segment| Day::of(segment.key.window) == day) {
            series -= &segment.ordinals;
        }
        index.each_pair_of(&series, |tenant, pair, mut ordinals| {
            let keys = DayRows::new(day, shard.id, tenant);
            let key = pair.map_or_else(|| keys.all(), |(name, value)| keys.pair(name, value));
            ordinals.optimize();
            rows.push(IndexWrite::Add(key, ordinals));
        });
    }
    rows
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
