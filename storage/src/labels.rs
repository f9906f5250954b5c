//! Series and label listings with limits.

use std::collections::BTreeSet;
use std::sync::Arc;

use roaring::RoaringBitmap;
use saturn_model::{Labels, LimitedList, Selection, ShardId};

use crate::engine::parallel;
use crate::engine::store::Store;
use crate::error::StorageError;
use crate::head::index::Strings;
use crate::head::shard::{Head, Shard};
use crate::rocks::RowSnapshot;
use crate::segments::day_rows::{self, ALL_SHARDS, Day, DayRows};
use crate::segments::disk_index::matches::Matches;
use crate::segments::disk_index::{self, listed_labels, postings};
use crate::segments::label_lists::ListedDays;

/// A selection that ends at most this long ago reaches the present, and includes every series in memory.
const PRESENT_MS: i64 = 5 * 60_000;
/// Fewer label lists are not worth starting a thread.
const DAYS_PER_THREAD_MIN: usize = if cfg!(test) { 1 } else { 4 };
/// Reading the labels of one series takes about as long as testing this many values of a label.
const VALUES_PER_SERIES: u64 = if cfg!(test) { 1 } else { 4 };
/// The labels of this many series are read from disk without trying the postings first.
const FEW_SERIES: u64 = if cfg!(test) { 1 } else { 96 };
/// The labels of at most this many series are read from disk for one shard.
const DISK_SERIES_MAX: u64 = 1 << 16;

/// The matching series of a shard that may have samples in the range.
struct MatchedSeries {
    shard: Arc<Shard>,
    ordinals: RoaringBitmap,
    /// The days that the label lists cover. Their series on disk are omitted.
    listed: BTreeSet<Day>,
}

/// The series of a listing in one shard.
fn listed_series(store: &Store, shard: &Shard, selection: &Selection) -> Result<RoaringBitmap, StorageError> {
    let matches = Matches::find(store, shard, selection)?;
    if matches.is_empty() {
        return Ok(RoaringBitmap::new());
    }

    let head = shard.head.lock();
    Ok(if includes_all(store, &head, selection) { matches.all() } else { matches.present(&head, selection) })
}

/// Whether a listing includes the matching series without a test for samples.
fn includes_all(store: &Store, head: &Head, selection: &Selection) -> bool {
    let now = store.options.clock.now_ms();
    selection.start.0 <= now && selection.end.0 >= now - PRESENT_MS && head.tombstones.is_empty()
}

/// Whether all series of a shard that have samples in the range are in memory. Their labels are then in the
/// symbol table, so the shard adds nothing to a listing that already has all of those.
fn is_in_memory(store: &Store, shard: ShardId, selection: &Selection) -> bool {
    store.existing_shard(shard).is_none_or(|shard| !disk_index::has_disk_series(&shard, selection))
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

    /// Adds their values of label `name`, until there are more than `max`.
    fn add_values(&self, name: &str, max: usize, values: &mut Strings) -> Result<(), StorageError> {
        let from = self.rows.pair(name, "");
        self.store.rocks.each_day_row(self.snapshot, (&from, &day_rows::prefix_end(&from)), |key, bitmap| {
            let value = std::str::from_utf8(key.get(from.len()..)?).ok()?;
            if !values.contains(value) && !bitmap()?.is_disjoint(self.wanted) {
                values.insert(value.to_owned());
            }
            Some(values.len() <= max)
        })
    }
}

/// Finds the index rows that a listing must read for the series that are not in memory.
struct DiskRows<'a> {
    store: &'a Store,
    selection: &'a Selection,
    listed: ListedDays<'a>,
    /// Whether an earlier shard had too many values for its postings to be useful.
    has_many_values: bool,
}

impl<'a> DiskRows<'a> {
    fn new(store: &'a Store, selection: &'a Selection) -> Self {
        Self { store, selection, listed: ListedDays::default(), has_many_values: false }
    }

    /// Finds a shard's series, except in the days that [`DiskRows::read_listed`] will cover.
    fn find_unlisted(&mut self, shard: ShardId) -> Result<Option<MatchedSeries>, StorageError> {
        let Self { store, selection, .. } = *self;
        let Some(shard) = store.existing_shard(shard) else { return Ok(None) };

        let mut listed = BTreeSet::new();
        let ordinals = if selection.matchers.is_empty() {
            let is_listed =
                |day| Ok(self.listed.include(store, (&shard, day), selection)? && listed.insert(day));
            let matched = disk_index::matching_except(store, &shard, selection, is_listed)?;
            let head = shard.head.lock();
            if includes_all(store, &head, selection) {
                matched
            } else {
                head.present(&matched, selection.start.0, selection.end.0)
            }
        } else {
            listed_series(store, &shard, selection)?
        };
        Ok((!ordinals.is_empty()).then_some(MatchedSeries { shard, ordinals, listed }))
    }

    /// Passes a shard's own rows to `read`.
    fn read_shard(
        &self,
        MatchedSeries { shard, ordinals, listed }: &MatchedSeries,
        mut read: impl FnMut(WantedRows<'_>) -> Result<(), StorageError>,
    ) -> Result<(), StorageError> {
        for on_disk in disk_index::disk_series(shard, self.selection.start.0, self.selection.end.0) {
            if !listed.contains(&on_disk.day) && !on_disk.ordinals.is_disjoint(ordinals) {
                let rows = DayRows::new(on_disk.day, shard.id, &self.selection.tenant);
                read(WantedRows { store: self.store, snapshot: None, rows, wanted: ordinals })?;
            }
        }
        Ok(())
    }

    /// Adds the values of label `name` of a shard's series on disk. The number of values is unknown, so postings are
    /// read until reading the series would have been faster.
    fn add_values(
        &mut self,
        matched: &MatchedSeries,
        name: &str,
        max: usize,
        values: &mut Strings,
    ) -> Result<(), StorageError> {
        let series = &matched.ordinals - matched.shard.index.read().ordinals();
        if series.is_empty() {
            return Ok(());
        }
        if self.selection.matchers.is_empty() || series.len() > DISK_SERIES_MAX {
            return self.read_shard(matched, |rows| rows.add_values(name, max, values));
        }

        if series.len() > FEW_SERIES && !self.has_many_values {
            let rows_max = series.len() * VALUES_PER_SERIES;
            if let Some(postings) =
                postings::of_label(self.store, &matched.shard, self.selection, name, rows_max)?
            {
                for (value, own) in &*postings {
                    if !values.contains(value) && !own.is_disjoint(&series) {
                        values.insert(value.clone());
                    }
                }
                return Ok(());
            }
            self.has_many_values = true;
        }

        let described = listed_labels::of(self.store, &matched.shard, &series)?;
        values.extend(described.iter().filter_map(|series| series.labels.get(name)).map(str::to_owned));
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
    let Some(shard) = store.existing_shard(shard) else {
        return Ok(LimitedList::empty());
    };
    // A series that was evicted and came back has several ordinals, so a few more than the limit may be
    // needed.
    let mut seen = foldhash::HashSet::default();
    let mut items = Vec::new();
    let mut left = listed_series(store, &shard, selection)?;
    while !left.is_empty() && items.len() <= limit {
        let count = (limit - items.len()).saturating_add(1).clamp(64, 1 << 16);
        let some: RoaringBitmap = left.iter().take(count).collect();
        left -= &some;
        for series in &*listed_labels::of(store, &shard, &some)? {
            if seen.insert(series.key) {
                items.push(series.labels.clone());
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
    let values =
        on_disk.read_listed(Vec::from_iter(values), |rows, values| rows.add_values(name, limit, values))?;
    Ok(LimitedList::first_of(values, limit))
}
