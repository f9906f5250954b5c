//! Streams the selected series of one shard after another, within the limits of a read.

use std::borrow::Cow;
use std::collections::HashSet;
use std::ops::ControlFlow;
use std::sync::Arc;

use roaring::RoaringBitmap;
use saturn_model::{Fingerprint, Selection, SeriesColumns, ShardId};

use super::{SERIES_PER_LOOKUP, Scan};
use crate::engine::options::ReadLimits;
use crate::engine::store::Store;
use crate::error::{StorageError, check_cancelled};
use crate::head::shard::Shard;
use crate::head::table::Projection;
use crate::rocks::CacheHint;
use crate::segments::disk_index;
use crate::segments::disk_index::found::FoundSeries;
use crate::segments::keys::SeriesKey;

/// Up to this many in-memory series of a shard are read without first testing them for samples.
const UNTESTED_SERIES_MAX: u64 = 16;
/// A selection with more than this many ordinals per allowed series is rejected without an exact count.
const ORDINALS_PER_SERIES: usize = 16;
/// Reads of up to this time range always fill the block cache.
const CACHED_MS_MAX: i64 = 6 * 3_600_000;
/// For each of its series in one shard, a longer read loads about this many bytes in all shards of a node.
const LONG_READ_BYTES: u64 = 512 << 10;
/// Bytes of one sample in columns.
const SAMPLE_BYTES: u64 = 16;

/// The part of each series that a read needs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum NeededSamples {
    /// All that its selection asks for. Only these can be compared with another replica's.
    Selected,
    /// At least the newest of them that is not retracted.
    Newest,
}

/// Reads the series that a search has found: see `Engine::reader`. All shards use the same buffers.
///
/// Until it is dropped, it keeps files that compaction and retention would remove.
#[derive(derive_more::Debug)]
#[debug("SeriesReader({bytes} bytes)")]
pub struct SeriesReader<'a> {
    store: &'a Store,
    selection: &'a Selection,
    label_names: Option<&'a [&'a str]>,
    limits: ReadLimits,
    /// Created for the first shard with series.
    scan: Option<Scan<'a>>,
    columns: Option<SeriesColumns>,
    /// The bytes that the current shard has returned.
    bytes: u64,
}

impl<'a> SeriesReader<'a> {
    pub(crate) fn new(
        store: &'a Store,
        selection: &'a Selection,
        label_names: Option<&'a [&'a str]>,
        limits: ReadLimits,
    ) -> Self {
        Self { store, selection, label_names, limits, scan: None, columns: None, bytes: 0 }
    }

    /// Passes each series of a shard with its fingerprint to `each`, until that breaks. Only one series is in memory at a
    /// time. It contains all samples that were acknowledged before the search, and possibly later ones. Blocks.
    ///
    /// # Errors
    /// `TooManySeries`, `TooManyBytes` or `Corrupt`. The caller must then discard the series that it has received.
    pub fn for_each(
        &mut self,
        (found, shard): (&FoundSeries, ShardId),
        needed: NeededSamples,
        mut each: impl FnMut(Fingerprint, &SeriesColumns) -> ControlFlow<()>,
    ) -> Result<(), StorageError> {
        if !self.open(found, shard, None)? {
            return Ok(());
        }
        if let Some(scan) = &mut self.scan {
            scan.only_newest = needed == NeededSamples::Newest;
        }

        let mut columns = self.columns.take().unwrap_or_default();
        while let Some(series) = self.next_into(&mut columns)? {
            if each(series, &columns).is_break() {
                break;
            }
        }
        self.columns = Some(columns);
        Ok(())
    }

    /// The fingerprint of each series of a shard, with the [`SeriesColumns::digest`] of its samples. Blocks.
    ///
    /// # Errors
    /// As with [`SeriesReader::for_each`].
    pub fn digests(
        &mut self,
        found: &FoundSeries,
        shard: ShardId,
    ) -> Result<Vec<(Fingerprint, u64)>, StorageError> {
        let mut digests = Vec::new();
        self.for_each((found, shard), NeededSamples::Selected, |series, columns| {
            digests.push((series, columns.digest(i64::MIN)));
            ControlFlow::Continue(())
        })?;
        Ok(digests)
    }

    /// Moves to a shard, and reads `only` these series of it, if given. Returns whether it may have any.
    fn open(
        &mut self,
        found: &FoundSeries,
        shard: ShardId,
        only: Option<&HashSet<Fingerprint>>,
    ) -> Result<bool, StorageError> {
        let Self { store, selection, limits, .. } = *self;
        let (start, end) = (selection.start.0, selection.end.0);
        let mut present = found.of(shard);
        let Some(shard) = store.existing_shard(shard).filter(|_| !present.is_empty()) else {
            return Ok(false);
        };
        if found.on_disk(shard.id).is_some()
            || present.len() > UNTESTED_SERIES_MAX.min(limits.series_max as u64)
        {
            present = Cow::Owned(shard.head.lock().present(&present, start, end));
        }

        let blocks = cache_hint(store, selection, present.len());
        let scan = self.scan.get_or_insert_with(|| {
            let table = store.tables.get(&selection.tenant);
            let projection = table.map(|table| Projection::new(table.reading(), self.label_names));
            let scan = Scan::new(store, Arc::clone(&shard), Vec::new(), start..=end, blocks);
            Scan { projection, ..scan.with_windows(selection.windows) }
        });
        scan.restart(Arc::clone(&shard), blocks);
        self.bytes = 0;

        let is_wanted = |key: &SeriesKey| only.is_none_or(|some| some.contains(&key.fingerprint()));
        if present.len() <= SERIES_PER_LOOKUP as u64 {
            // With few series, one lookup gives both the key and the labels.
            let mut described =
                disk_index::some_labels_of(store, &shard, &present, scan.projection.as_mut(), blocks)?;
            described.sort_unstable_by_key(|series| (series.key, series.ordinal));
            check_series_limit(limits.series_max, described.iter().map(|series| series.key))?;
            for series in described.into_iter().filter(|series| is_wanted(&series.key)) {
                scan.series.push((series.key, series.ordinal));
                scan.labels.push(Some(series.labels));
            }
        } else {
            scan.series = in_key_order(store, &shard, &present, limits.series_max)?;
            scan.series.retain(|(key, _)| is_wanted(key));
        }
        Ok(true)
    }

    /// Replaces `columns` with the next series of the current shard.
    fn next_into(&mut self, columns: &mut SeriesColumns) -> Result<Option<Fingerprint>, StorageError> {
        check_cancelled()?;
        let Some(scan) = &mut self.scan else { return Ok(None) };
        let Some(series) = scan.next_into(columns)? else { return Ok(None) };

        self.bytes += columns.weight() as u64 * SAMPLE_BYTES + columns.labels.as_encoded().len() as u64;
        if self.bytes > self.limits.bytes_max {
            return Err(StorageError::TooManyBytes { max: self.limits.bytes_max });
        }
        Ok(Some(series))
    }
}

/// Iterator over the matching series of one shard: see `Engine::select_stream`. After an error, it is finished.
#[derive(Debug)]
pub struct SeriesStream<'a> {
    reader: SeriesReader<'a>,
    /// The sample count of the previous series.
    capacity_hint: usize,
}

impl<'a> SeriesStream<'a> {
    pub(crate) fn open(
        mut reader: SeriesReader<'a>,
        shard: ShardId,
        only: Option<&HashSet<Fingerprint>>,
    ) -> Result<Self, StorageError> {
        reader.open(&FoundSeries::search(reader.store, &[shard], reader.selection)?, shard, only)?;
        Ok(Self { reader, capacity_hint: 0 })
    }

    /// Like [`SeriesReader::for_each`], for the remaining series.
    ///
    /// # Errors
    /// As there.
    pub fn for_each(
        mut self,
        mut each: impl FnMut(Fingerprint, &SeriesColumns) -> ControlFlow<()>,
    ) -> Result<(), StorageError> {
        let mut columns = SeriesColumns::default();
        while let Some(series) = self.reader.next_into(&mut columns)?
            && each(series, &columns).is_continue()
        {}
        Ok(())
    }
}

impl Iterator for SeriesStream<'_> {
    type Item = Result<SeriesColumns, StorageError>;

    fn next(&mut self) -> Option<Self::Item> {
        let mut columns = SeriesColumns {
            timestamps: Vec::with_capacity(self.capacity_hint),
            values: Vec::with_capacity(self.capacity_hint),
            ..SeriesColumns::default()
        };
        let next = self.reader.next_into(&mut columns);
        if !matches!(next, Ok(Some(_))) {
            self.reader.scan = None;
        }
        self.capacity_hint = columns.timestamps.len();
        Some(next.transpose()?.map(|_| columns))
    }
}

/// A read that does not fit into the block cache would only displace the blocks of other reads.
fn cache_hint(store: &Store, selection: &Selection, series: u64) -> CacheHint {
    let is_long = selection.end.0.saturating_sub(selection.start.0) > CACHED_MS_MAX;
    let fits = !is_long || series * LONG_READ_BYTES < store.options.block_cache_bytes as u64;
    if fits { CacheHint::ReadAgain } else { CacheHint::ReadOnce }
}

/// Sorts the series into segment order, and rejects more than `max` series. A series with several ordinals
/// counts once.
fn in_key_order(
    store: &Store,
    shard: &Shard,
    present: &RoaringBitmap,
    max: usize,
) -> Result<Vec<(SeriesKey, u32)>, StorageError> {
    let ordinals_max = max.saturating_mul(ORDINALS_PER_SERIES) as u64;
    if present.len() > ordinals_max {
        return Err(StorageError::TooManySeries { matched: present.len(), max });
    }
    let series = disk_index::in_key_order(store, shard, present, CacheHint::ReadAgain)?;
    check_series_limit(max, series.iter().map(|(key, _)| *key))?;
    Ok(series)
}

/// Rejects more than `max` distinct keys. Equal keys must be adjacent.
fn check_series_limit(max: usize, keys: impl Iterator<Item = SeriesKey>) -> Result<(), StorageError> {
    let mut matched = 0;
    let mut last = None;
    for key in keys {
        matched += usize::from(last.replace(key) != Some(key));
    }
    if matched > max {
        return Err(StorageError::TooManySeries { matched: matched as u64, max });
    }
    Ok(())
}
