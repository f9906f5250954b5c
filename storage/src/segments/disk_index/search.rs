//! Searches the index rows of a day for several shards at once. The result of each matcher is cached, so selectors that
//! share matchers share their lookups.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use roaring::RoaringBitmap;
use saturn_model::{MatchOp, Matcher, Selection, ShardId, TenantId};

use crate::engine::store::Store;
use crate::error::{StorageError, check_cancelled, check_may_block, is_cancelled};
use crate::head::table::SeriesByShard;
use crate::rocks::{CacheHint, RowSnapshot};
use crate::segments::day_rows::{self, Day, DayRows};
use crate::segments::disk_index::cache::Lookup;
use crate::segments::stored_days::Extent;

/// Up to this many candidates in one shard are checked individually, instead of scanning all values of a label. The
/// limit grows more slowly than the shards, because only a scan is cached.
const CANDIDATES_MAX: u64 = 64;
/// Approximate memory of a shard's entry in a result besides its ordinals, in bytes.
const SHARD_BYTES: usize = 96;

/// A day on which some shards have series that are not in memory.
#[derive(Clone, Debug)]
pub(crate) struct EvictedDay {
    pub(crate) day: Day,
    version: u64,
    /// Ascending.
    pub(crate) shards: Vec<ShardId>,
    /// Covers the segments with such series.
    extent: Extent,
}

/// The days on which these shards may have selected series that are not in memory. It includes those that had left
/// memory before the call.
pub(crate) struct EvictedDays {
    removals: u64,
    pub(crate) days: Vec<Arc<EvictedDay>>,
}

impl EvictedDays {
    pub(crate) fn of(store: &Store, shards: &[ShardId], selection: &Selection) -> Result<Self, StorageError> {
        let (start, end) = (selection.start.0, selection.end.0);
        let removals = store.tables.removals.load(Ordering::SeqCst);
        let mut days = Vec::new();
        for (day, stored) in store.days().touching(start, end) {
            let version = stored.version;
            let evicted = store.disk_index_cache.get_or_compute(
                &Lookup::Evicted { day, version, removals, shards },
                || {
                    let evicted = EvictedDay::find(store, day, version, shards)?;
                    Ok((size_of_val(&evicted.shards[..]), evicted))
                },
            )?;
            if evicted.extent.touches(start, end) {
                days.push(evicted);
            }
        }
        Ok(Self { removals, days })
    }

    /// At least those selected series of the days that are not in memory. They may lack samples in the time range.
    pub(crate) fn search(
        &self,
        store: &Store,
        selection: &Selection,
    ) -> Result<Arc<SeriesByShard>, StorageError> {
        let Selection { tenant, matchers, .. } = selection;
        let days = Vec::from_iter(self.days.iter().map(|day| (day.version, &day.shards[..])));
        let lookup = Lookup::Selector { tenant, matchers, days: &days, removals: self.removals };
        store.disk_index_cache.get_or_compute(&lookup, || {
            let mut found = SeriesByShard::new();
            for day in &self.days {
                for (shard, series) in day.search(store, tenant, matchers)? {
                    *found.entry(shard).or_default() |= series;
                }
            }
            Ok((bytes_of(&found), found))
        })
    }
}

impl EvictedDay {
    fn find(store: &Store, day: Day, version: u64, shards: &[ShardId]) -> Result<Self, StorageError> {
        let mut found = Self { day, version, shards: Vec::new(), extent: Extent::default() };
        for shard in shards.iter().filter_map(|shard| store.existing_shard(*shard)) {
            check_cancelled()?;
            let (segments, _) = shard.segments_and_tombstones();
            let index = shard.index.read();
            let first = segments.partition_point(|segment| Day::of(segment.key.window) < day);
            let of_day = segments[first..].iter().take_while(|segment| Day::of(segment.key.window) == day);

            let evicted = of_day.filter(|segment| !segment.ordinals.is_subset(index.ordinals()));
            if evicted.inspect(|segment| found.extent.add(segment)).count() > 0 {
                found.shards.push(shard.id);
            }
        }
        Ok(found)
    }

    fn search(
        &self,
        store: &Store,
        tenant: &TenantId,
        matchers: &[Matcher],
    ) -> Result<SeriesByShard, StorageError> {
        let mut ordered = Vec::from_iter(matchers);
        ordered.sort_by_key(|matcher| (matcher.matches_empty(), matcher.literal_values().is_none()));
        let literals =
            ordered.partition_point(|matcher| !matcher.matches_empty() && matcher.literal_values().is_some());

        // Without a matcher that lists values, the search begins with all series of the tenant.
        let mut required = Vec::new();
        for matcher in ordered[..literals].iter().copied().map(Some).chain((literals == 0).then_some(None)) {
            let series = self.selected(store, tenant, matcher)?;
            if series.is_empty() {
                return Ok(SeriesByShard::new());
            }
            required.push(series);
        }
        required.sort_by_cached_key(|series| count(series));
        let mut found: SeriesByShard =
            required[0].iter().map(|(shard, own)| (*shard, without_runs(own))).collect();
        required[1..].iter().for_each(|other| retain(&mut found, other));

        found.retain(|shard, series| {
            store.existing_shard(*shard).inspect(|shard| *series -= shard.index.read().ordinals());
            !series.is_empty()
        });
        for matcher in &ordered[literals..] {
            if found.is_empty() {
                break;
            }
            let is_few = count(&found) <= CANDIDATES_MAX * self.shards.len().isqrt() as u64;
            if is_few && matcher.literal_values().is_none() {
                for (shard, series) in &mut found {
                    *series = filter(store, (*shard, tenant), series, matcher)?;
                }
                found.retain(|_, series| !series.is_empty());
            } else {
                retain(&mut found, &*self.selected(store, tenant, Some(matcher))?);
            }
        }
        Ok(found)
    }

    /// The series that satisfy the matcher. Without one, all series of the tenant.
    ///
    /// The rows change before the day's version does, so cached results may be from different states of them. That is
    /// harmless only because results are intersected: one that lists excluded series could lack a new one.
    fn selected(
        &self,
        store: &Store,
        tenant: &TenantId,
        matcher: Option<&Matcher>,
    ) -> Result<Arc<SeriesByShard>, StorageError> {
        let lookup = Lookup::Matcher { tenant, version: self.version, shards: &self.shards, matcher };
        store.disk_index_cache.get_or_compute(&lookup, || {
            check_may_block()?;
            let snapshot = store.rocks.row_snapshot();
            let mut found = SeriesByShard::new();
            for shard in &self.shards {
                let rows = DayRows::new(self.day, *shard, tenant);
                let all = || store.rocks.day_row_at(Some(&snapshot), &rows.all());
                let read = |matcher| read_matcher(store, (&snapshot, &rows), matcher);
                let mut series = match matcher {
                    Some(matcher) if matcher.matches_empty() => {
                        without_runs(&all()?) - without_runs(&read(matcher)?)
                    }
                    Some(matcher) => read(matcher)?,
                    None => all()?,
                };
                if !series.is_empty() {
                    series.optimize();
                    found.insert(*shard, series);
                }
            }
            Ok((bytes_of(&found), found))
        })
    }
}

/// Subtracting and joining containers with many short runs takes quadratic time.
pub(super) fn without_runs(series: &RoaringBitmap) -> RoaringBitmap {
    let mut copy = series.clone();
    copy.remove_run_compression();
    copy
}

fn count(series: &SeriesByShard) -> u64 {
    series.values().map(RoaringBitmap::len).sum()
}

fn bytes_of(series: &SeriesByShard) -> usize {
    series.values().map(|own| SHARD_BYTES + own.serialized_size()).sum()
}

/// Keeps the series that are in `other`.
fn retain(found: &mut SeriesByShard, other: &SeriesByShard) {
    found.retain(|shard, series| {
        other.get(shard).is_some_and(|other| {
            *series &= other;
            !series.is_empty()
        })
    });
}

/// The series of one shard with a value that the matcher accepts. For a matcher that also accepts series without the
/// label, those with a value that it rejects.
fn read_matcher(
    store: &Store,
    (snapshot, rows): (&RowSnapshot<'_>, &DayRows),
    matcher: &Matcher,
) -> Result<RoaringBitmap, StorageError> {
    let name = matcher.name();
    let wanted = !matcher.matches_empty();
    let mut found = RoaringBitmap::new();
    if !wanted && matcher.op() == MatchOp::NotEqual {
        return store.rocks.day_row_at(Some(snapshot), &rows.pair(name, matcher.value()));
    }
    if let (true, Some(values)) = (wanted, matcher.literal_values()) {
        for value in values {
            found |= store.rocks.day_row_at(Some(snapshot), &rows.pair(name, value))?;
        }
        return Ok(found);
    }
    let from = rows.pair(name, matcher.prefix().unwrap_or_default());
    let value_at = rows.pair(name, "").len();
    store.rocks.each_day_row(Some(snapshot), (&from, &day_rows::prefix_end(&from)), |key, ordinals| {
        let value = std::str::from_utf8(key.get(value_at..)?).ok()?;
        if matcher.matches(value) == wanted {
            found |= ordinals()?;
        }
        Some(!is_cancelled())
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
            && !is_cancelled()
            && matcher.matches(row.labels.get(matcher.name()).unwrap_or_default())
        {
            found.insert(row.ordinal);
        }
    })?;
    check_cancelled()?;
    Ok(found)
}
