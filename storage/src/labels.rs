//! Series and label listings with limits.

use std::collections::{BTreeSet, HashSet};
use std::sync::Arc;

use roaring::RoaringBitmap;
use saturn_model::{Labels, LimitedList, Selection, ShardId};

use crate::engine::parallel;
use crate::engine::store::Store;
use crate::error::StorageError;
use crate::head::index::Strings;
use crate::head::shard::Shard;
use crate::rocks::RowSnapshot;
use crate::segments::day_rows::{self, ALL_SHARDS, Day, DayRows};
use crate::segments::disk_index::{self, DiskSeries};
use crate::segments::label_lists::ListedDays;

/// A selection that ends at most this long ago reaches the present, and includes every series in memory.
const PRESENT_MS: i64 = 5 * 60_000;
/// Fewer label lists are not worth starting a thread.
const DAYS_PER_THREAD_MIN: usize = if cfg!(test) { 1 } else { 4 };
/// Reading the labels of one series takes about as long as testing this many values of a label.
const VALUES_PER_SERIES: u64 = if cfg!(test) { 1 } else { 4 };
/// The labels of at most this many series are read from disk for one shard.
const DISK_SERIES_MAX: u64 = 1 << 16;

/// The matching series of a shard that may have samples in the range. `days` groups those that are not in
/// memory by day.
struct MatchedSeries {
    shard: Arc<Shard>,
    ordinals: RoaringBitmap,
    days: Vec<DiskSeries>,
}

impl MatchedSeries {
    /// Omits the days that `is_listed` accepts.
    fn find(
        store: &Store,
        shard: ShardId,
        selection: &Selection,
        mut is_listed: impl FnMut(&Shard, Day) -> Result<bool, StorageError>,
    ) -> Result<Option<Self>, StorageError> {
        let Some(shard) = store.existing_shard(shard) else {
            return Ok(None);
        };
        let (start, end) = (selection.start.0, selection.end.0);
        let mut listed = BTreeSet::new();
        let matched = disk_index::matching_except(store, &shard, selection, |day| {
            Ok(is_listed(&shard, day)? && listed.insert(day))
        })?;
        if matched.is_empty() {
            return Ok(None);
        }
        let now = store.options.clock.now_ms();
        let ordinals = {
            let head = shard.head.lock();
            if start <= now && end >= now - PRESENT_MS && head.tombstones.is_empty() {
                matched
            } else {
                head.present(&matched, start, end)
            }
        };
        let mut days = disk_index::disk_series(&shard, start, end);
        days.retain(|on_disk| !listed.contains(&on_disk.day) && !on_disk.ordinals.is_disjoint(&ordinals));
        Ok((!ordinals.is_empty()).then_some(Self { shard, ordinals, days }))
    }
}

/// Whether all series of a shard that have samples in the range are in memory. Their labels are then in the
/// symbol table, so the shard adds nothing to a listing that already has all of those.
fn is_in_memory(store: &Store, shard: ShardId, selection: &Selection) -> bool {
    let (start, end) = (selection.start.0, selection.end.0);
    store.existing_shard(shard).is_none_or(|shard| disk_index::disk_series(&shard, start, end).is_empty())
}

/// The index rows of a day whose bitmaps have any of the `wanted` ordinals or shards.
struct WantedRows<'a> {
    store: &'a Store,
    snapshot: Option<&'a RowSnapshot<'a>>,
    rows: DayRows,
    wanted: &'a RoaringBitmap,
}

impl WantedRows<'_> {
    /// Adds their label names, until there are more than `max`.
    fn add_names(&self, max: usize, names: &mut Strings) -> Result<(), StorageError> {
        let mut next = Some(self.rows.pairs());
        let end = day_rows::prefix_end(&self.rows.pairs());
        while let Some(from) = next.take().filter(|_| names.len() <= max) {
            // Scan the values of one label until one occurs, then skip to the next label.
            self.store.rocks.each_day_row(self.snapshot, (&from, &end), |key, bitmap| {
                let (name, _) = self.rows.read_pair(key)?;
                if names.contains(&name) || !bitmap()?.is_disjoint(self.wanted) {
                    next = Some(day_rows::prefix_end(&self.rows.pair(&name, "")));
                    names.insert(name);
                }
                Some(next.is_none())
            })?;
        }
        Ok(())
    }

    /// Adds their values of label `name`, until there are more than `max` or no `tries` are left.
    fn add_values(
        &self,
        name: &str,
        max: usize,
        tries: &mut u64,
        values: &mut Strings,
    ) -> Result<(), StorageError> {
        if *tries == 0 {
            return Ok(());
        }

        let from = self.rows.pair(name, "");
        self.store.rocks.each_day_row(self.snapshot, (&from, &day_rows::prefix_end(&from)), |key, bitmap| {
            let value = std::str::from_utf8(key.get(from.len()..)?).ok()?;
            if !values.contains(value) && !bitmap()?.is_disjoint(self.wanted) {
                values.insert(value.to_owned());
            }
            *tries -= 1;
            Some(values.len() <= max && *tries > 0)
        })
    }
}

/// Finds the index rows that a listing must read for the series that are not in memory.
struct DiskRows<'a> {
    store: &'a Store,
    selection: &'a Selection,
    listed: ListedDays<'a>,
}

impl<'a> DiskRows<'a> {
    fn new(store: &'a Store, selection: &'a Selection) -> Self {
        Self { store, selection, listed: ListedDays::default() }
    }

    /// Finds a shard's series, except in the days that [`DiskRows::read_listed`] will cover.
    fn find_unlisted(&mut self, shard: ShardId) -> Result<Option<MatchedSeries>, StorageError> {
        let Self { store, selection, listed } = self;
        MatchedSeries::find(store, shard, selection, |shard, day| {
            listed.include(store, (shard, day), selection)
        })
    }

    /// Passes a shard's own rows to `read`.
    fn read_shard(
        &self,
        MatchedSeries { shard, ordinals, days }: &MatchedSeries,
        mut read: impl FnMut(WantedRows<'_>) -> Result<(), StorageError>,
    ) -> Result<(), StorageError> {
        days.iter().try_for_each(|DiskSeries { day, .. }| {
            let rows = DayRows::new(*day, shard.id, &self.selection.tenant);
            read(WantedRows { store: self.store, snapshot: None, rows, wanted: ordinals })
        })
    }

    /// Adds the values of label `name` of a shard's series on disk. The number of values is unknown, so they are tested
    /// until reading the series would have been faster.
    fn add_values(
        &self,
        matched: &MatchedSeries,
        name: &str,
        max: usize,
        values: &mut Strings,
    ) -> Result<(), StorageError> {
        let mut series = RoaringBitmap::new();
        for day in &matched.days {
            series |= &day.ordinals & &matched.ordinals;
        }

        let are_few = !self.selection.matchers.is_empty() && series.len() <= DISK_SERIES_MAX;
        let mut tries = if are_few { series.len() * VALUES_PER_SERIES } else { u64::MAX };
        self.read_shard(matched, |rows| rows.add_values(name, max, &mut tries, values))?;

        if tries == 0 && !series.is_empty() {
            let described = disk_index::labels_of(self.store, &matched.shard, &series)?;
            values.extend(described.iter().filter_map(|series| series.labels.get(name)).map(str::to_owned));
        }
        Ok(())
    }

    /// Returns the sorted union of `found` and of the strings that `read` takes from the label lists. Threads share
    /// the days of a long range.
    fn read_listed(
        self,
        mut found: Vec<String>,
        read: impl Fn(WantedRows<'_>, &mut Strings) -> Result<(), StorageError> + Sync,
    ) -> Result<Vec<String>, StorageError> {
        let (days, threads) = (Vec::from_iter(&self.listed.shards), self.store.options.threads);
        let parts = Vec::from_iter(days.chunks(days.len().div_ceil(threads.max(1)).max(DAYS_PER_THREAD_MIN)));
        let parts = parallel::try_map(&parts, threads, |days| {
            let mut strings = Strings::default();
            for (day, wanted) in *days {
                let (rows, snapshot) =
                    (DayRows::new(**day, ALL_SHARDS, &self.selection.tenant), self.listed.snapshot.as_ref());
                read(WantedRows { store: self.store, snapshot, rows, wanted }, &mut strings)?;
            }
            Ok::<_, StorageError>(strings)
        })?;
        found.extend(parts.into_iter().flatten());
        // The strings of each day are ascending, so this only merges.
        found.sort();
        found.dedup();
        Ok(found)
    }
}

/// See `Engine::series`.
pub(crate) fn series(
    store: &Store,
    shard: ShardId,
    selection: &Selection,
    limit: usize,
) -> Result<LimitedList<Labels>, StorageError> {
    let Some(matched_series) = MatchedSeries::find(store, shard, selection, |_, _| Ok(false))? else {
        return Ok(LimitedList::empty());
    };
    // A series that was evicted and came back has several ordinals, so a few more than the limit may be
    // needed.
    let mut seen = HashSet::new();
    let mut items = Vec::new();
    let mut left = matched_series.ordinals;
    while !left.is_empty() && items.len() <= limit {
        let count = (limit - items.len()).saturating_add(1).clamp(64, 1 << 16);
        let some: RoaringBitmap = left.iter().take(count).collect();
        left -= &some;
        for series in disk_index::labels_of(store, &matched_series.shard, &some)? {
            if seen.insert(series.key) {
                items.push(series.labels);
            }
        }
    }
    Ok(LimitedList::first_of(items, limit))
}

/// See `Engine::label_names`.
pub(crate) fn label_names(
    store: &Store,
    shards: &[ShardId],
    selection: &Selection,
    limit: usize,
) -> Result<LimitedList<String>, StorageError> {
    let mut open = store.dictionary.tenant(&selection.tenant).names();
    let (mut names, mut on_disk) = (Strings::default(), DiskRows::new(store, selection));
    for shard in shards {
        open.retain(|name| !names.contains(&**name));
        if open.is_empty() && is_in_memory(store, *shard, selection) {
            continue;
        }
        let Some(matched) = on_disk.find_unlisted(*shard)? else { continue };
        let MatchedSeries { shard, ordinals, .. } = &matched;
        let index = shard.index.read();
        match index.tenant(&selection.tenant) {
            // All series are selected, so the symbol table gives their names without a scan.
            Some(tenant) if selection.matchers.is_empty() && tenant.all().is_subset(ordinals) => {
                names.extend(open.iter().map(|name| String::from(&**name)));
            }
            _ => index.names_of(&selection.tenant, ordinals, &mut names),
        }
        drop(index);
        on_disk.read_shard(&matched, |rows| rows.add_names(limit, &mut names))?;
        if names.len() > limit {
            break;
        }
    }
    let names = on_disk.read_listed(Vec::from_iter(names), |rows, names| rows.add_names(limit, names))?;
    Ok(LimitedList::first_of(names, limit))
}

/// See `Engine::label_values`.
pub(crate) fn label_values(
    store: &Store,
    shards: &[ShardId],
    selection: &Selection,
    name: &str,
    limit: usize,
) -> Result<LimitedList<String>, StorageError> {
    let symbols = store.dictionary.tenant(&selection.tenant);
    let in_memory = symbols.value_count(name);
    // Most values occur in many shards, so each is only searched until one shard has it.
    let mut open: Option<Vec<_>> = None;
    let mut values = Strings::default();
    let mut on_disk = DiskRows::new(store, selection);

    for shard in shards {
        if open.as_ref().is_some_and(Vec::is_empty) && is_in_memory(store, *shard, selection) {
            continue;
        }
        let Some(matched) = on_disk.find_unlisted(*shard)? else { continue };
        let MatchedSeries { shard, ordinals, .. } = &matched;

        let untested = open.as_ref().map_or(in_memory.saturating_sub(values.len()), Vec::len);
        if ordinals.len() * VALUES_PER_SERIES < untested as u64 {
            shard.index.read().values_of(&selection.tenant, ordinals, name, &mut values);
        } else {
            let is_open = |(value, _): &(Arc<str>, _)| !values.contains(&**value);
            let open = open.get_or_insert_with(|| symbols.values(name).into_iter().filter(is_open).collect());
            if let Some(tenant) = shard.index.read().tenant(&selection.tenant) {
                tenant.move_values(ordinals, open, &mut values);
            }
        }

        on_disk.add_values(&matched, name, limit, &mut values)?;
        if values.len() > limit {
            break;
        }
    }
    let values = on_disk.read_listed(Vec::from_iter(values), |rows, values| {
        let mut tries = u64::MAX;
        rows.add_values(name, limit, &mut tries, values)
    })?;
    Ok(LimitedList::first_of(values, limit))
}
