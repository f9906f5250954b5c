//! Lists the label names and values of the series that are not in memory.

use std::collections::BTreeSet;
use std::sync::Arc;

use roaring::RoaringBitmap;
use saturn_model::Selection;

use crate::engine::parallel;
use crate::engine::store::Store;
use crate::error::{StorageError, check_may_block};
use crate::head::shard::Shard;
use crate::head::table::Listed;
use crate::rocks::RowSnapshot;
use crate::segments::day_rows::{self, ALL_SHARDS, Day, DayRows};
use crate::segments::disk_index::search::EvictedDays;
use crate::segments::disk_index::{listed_labels, postings};
use crate::segments::keys::touching;
use crate::segments::label_lists::ListedDays;

/// Fewer label lists are not worth starting a thread.
const DAYS_PER_THREAD_MIN: usize = if cfg!(test) { 1 } else { 4 };
/// Reading the labels of one series takes about as long as testing this many values of a label.
const VALUES_PER_SERIES: u64 = if cfg!(test) { 1 } else { 4 };
/// The labels of this many series are read from disk without trying the postings first.
const FEW_SERIES: u64 = if cfg!(test) { 1 } else { 96 };
/// The labels of at most this many series are read from disk for one shard.
const DISK_SERIES_MAX: u64 = 1 << 16;

/// Distinct label names or values, in the order in which they were found.
type Strings = indexmap::IndexSet<String, foldhash::fast::RandomState>;

/// Adds the strings of the selected series of these days to `found`. It may stop after more than `limit`.
pub(super) fn add_strings(
    store: &Store,
    (mut evicted, selection): (EvictedDays, &Selection),
    (listed, limit): (Listed<'_>, usize),
    found: Vec<String>,
) -> Result<Vec<String>, StorageError> {
    let mut listing =
        DiskListing { store, selection, listed, limit, lists: ListedDays::default(), has_many_values: false };
    if selection.matchers.is_empty() {
        listing.leave_to_lists(&mut evicted)?;
    }

    let mut strings = Strings::from_iter(found);
    for (shard, series) in &*evicted.search(store, selection)? {
        let Some(shard) = store.existing_shard(*shard).filter(|_| strings.len() <= limit) else { continue };
        let series = shard.head.lock().present(series, selection.start.0, selection.end.0);
        if !series.is_empty() {
            listing.add_shard(&shard, &series, &mut strings)?;
        }
    }
    listing.add_lists(Vec::from_iter(strings))
}

struct DiskListing<'a> {
    store: &'a Store,
    selection: &'a Selection,
    listed: Listed<'a>,
    limit: usize,
    lists: ListedDays<'a>,
    /// Whether an earlier shard had too many values for its postings to be useful.
    has_many_values: bool,
}

impl DiskListing<'_> {
    /// Takes the shards out of the days whose label lists cover them.
    fn leave_to_lists(&mut self, evicted: &mut EvictedDays) -> Result<(), StorageError> {
        for day in evicted.days.iter_mut().map(Arc::make_mut) {
            for shard in
                std::mem::take(&mut day.shards).into_iter().filter_map(|id| self.store.existing_shard(id))
            {
                if !self.lists.include(self.store, (&shard, day.day), self.selection)? {
                    day.shards.push(shard.id);
                }
            }
        }
        evicted.days.retain(|day| !day.shards.is_empty());
        Ok(())
    }

    /// The number of values is unknown, so postings are read until reading the series would have been faster.
    fn add_shard(
        &mut self,
        shard: &Shard,
        series: &RoaringBitmap,
        strings: &mut Strings,
    ) -> Result<(), StorageError> {
        let is_many = self.selection.matchers.is_empty() || series.len() > DISK_SERIES_MAX;
        let name = match self.listed {
            Listed::ValuesOf(name) if !is_many => name,
            Listed::Names if series.len() <= FEW_SERIES => {
                for series in &*listed_labels::of(self.store, shard, series, None)? {
                    series.labels.iter().for_each(|(name, _)| add(strings, name));
                }
                return Ok(());
            }
            _ => return self.add_rows(shard, series, strings),
        };

        if series.len() > FEW_SERIES && !self.has_many_values {
            let rows_max = series.len() * VALUES_PER_SERIES;
            if let Some(postings) = postings::of_label(self.store, shard, self.selection, name, rows_max)? {
                for (value, own) in &*postings {
                    if !strings.contains(value) && !own.is_disjoint(series) {
                        strings.insert(value.clone());
                    }
                }
                return Ok(());
            }
            self.has_many_values = true;
        }

        let described = listed_labels::of(self.store, shard, series, None)?;
        described.iter().filter_map(|series| series.labels.get(name)).for_each(|value| add(strings, value));
        Ok(())
    }

    /// Reads a shard's own rows of the days on which it has any of these series.
    fn add_rows(
        &self,
        shard: &Shard,
        series: &RoaringBitmap,
        strings: &mut Strings,
    ) -> Result<(), StorageError> {
        let (segments, _) = shard.segments_and_tombstones();
        let touched =
            touching(&segments, self.selection.start.0, self.selection.end.0).map(|(_, segment)| segment);
        let with_series = touched.filter(|segment| !segment.ordinals.is_disjoint(series));
        for day in BTreeSet::from_iter(with_series.map(|segment| Day::of(segment.key.window))) {
            if !self.lists.shards.get(&day).is_some_and(|shards| shards.contains(shard.id.0.into())) {
                let rows = DayRows::new(day, shard.id, &self.selection.tenant);
                WantedRows { store: self.store, snapshot: None, rows, wanted: series }.add(
                    self.listed,
                    self.limit,
                    strings,
                )?;
            }
        }
        Ok(())
    }

    /// Adds the strings of the label lists. Threads share the days of a long range.
    fn add_lists(self, mut found: Vec<String>) -> Result<Vec<String>, StorageError> {
        let days = Vec::from_iter(&self.lists.shards);
        let threads = self.store.options.threads;
        if days.is_empty() {
            return Ok(found);
        }

        check_may_block()?;
        let parts = Vec::from_iter(days.chunks(days.len().div_ceil(threads.max(1)).max(DAYS_PER_THREAD_MIN)));
        let parts = parallel::try_map(&parts, threads, |days| {
            let mut strings = Strings::default();
            for (day, wanted) in *days {
                let rows = DayRows::new(**day, ALL_SHARDS, &self.selection.tenant);
                let snapshot = self.lists.snapshot.as_ref();
                WantedRows { store: self.store, snapshot, rows, wanted }.add(
                    self.listed,
                    self.limit,
                    &mut strings,
                )?;
            }
            Ok::<_, StorageError>(strings)
        })?;
        found.extend(parts.into_iter().flatten());
        Ok(found)
    }
}

fn add(strings: &mut Strings, new: &str) {
    if !strings.contains(new) {
        strings.insert(new.to_owned());
    }
}

/// The index rows of a day whose bitmaps have any of the `wanted` ordinals or shards.
struct WantedRows<'a> {
    store: &'a Store,
    snapshot: Option<&'a RowSnapshot<'a>>,
    rows: DayRows,
    wanted: &'a RoaringBitmap,
}

impl WantedRows<'_> {
    fn add(&self, listed: Listed<'_>, max: usize, strings: &mut Strings) -> Result<(), StorageError> {
        match listed {
            Listed::Names => self.add_names(max, strings),
            Listed::ValuesOf(name) => self.add_values(name, max, strings),
        }
    }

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
