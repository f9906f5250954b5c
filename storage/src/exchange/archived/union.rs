//! Merges a shard's local samples with those in archived objects, series by series.
//!
//! A series that this node lacks is never treated as deleted: only the deletions that come with an object
//! remove anything from it.

use std::ops::RangeInclusive;

use saturn_model::{Selection, SeriesColumns, TenantId};

use super::reader::{ArchivedSeries, SortedItems};
use super::{corrupt, is_selected, key_of};
use crate::engine::archive::{ArchivedRow, StoredObject};
use crate::error::StorageError;
use crate::exchange::digest::series_hash;
use crate::exchange::snapshot::{ExportChunk, ExportedSeries, OpenWindow, ShardExport};
use crate::segments::keys::SeriesKey;
use crate::segments::tiers::{CombinedDay, DownsampledDay, TierPlan};

/// A series of the union.
pub(super) struct UnionSeries {
    pub(super) key: SeriesKey,
    pub(super) tenant: TenantId,
    /// The labels and raw samples of the series.
    pub(super) raw: SeriesColumns,
    /// The downsampled data of the whole day, if some of its raw samples no longer exist anywhere.
    pub(super) downsampled: Option<DownsampledDay>,
    /// The tiers and sketches of the series in the objects, and in this node's downsampled day.
    pub(super) stored: TierPlan,
    /// Whether this node has samples that the objects lack.
    pub(super) is_extended: bool,
    /// Raw samples of the objects that their deletions remove.
    pub(super) deleted: u64,
}

/// A cursor over an object.
struct Source<'o> {
    raw: ArchivedSeries<'o>,
    downsampled: SortedItems<'o, ExportedSeries>,
    object: &'o StoredObject,
}

impl<'o> Source<'o> {
    fn new(object: &'o StoredObject, with_downsampled: bool) -> Result<Self, StorageError> {
        let rows = &object.rows;
        let raw =
            ArchivedSeries::new(object.start, rows.read(ArchivedRow::Names), rows.read(ArchivedRow::Page))?;

        let downsampled = SortedItems::new(
            if with_downsampled { rows.read(ArchivedRow::Downsampled) } else { Box::new(std::iter::empty()) },
            |row| Ok(ExportChunk::from_bytes(row)?.series),
            |series: &ExportedSeries| key_of(&series.tenant, &series.columns.labels),
        )?;
        Ok(Self { raw, downsampled, object })
    }

    fn next_key(&self) -> Option<SeriesKey> {
        self.raw.next_key().into_iter().chain(self.downsampled.next_key()).min()
    }

    /// Consumes and returns the series `key`, if it is the next one.
    fn take(&mut self, key: SeriesKey) -> Result<Option<ExportedSeries>, StorageError> {
        let downsampled =
            if self.downsampled.next_key() == Some(key) { self.downsampled.take()? } else { None };
        if self.raw.next_key() != Some(key) {
            return Ok(downsampled);
        }

        let mut columns = SeriesColumns::default();
        let name = self.raw.read(&mut columns)?.ok_or_else(|| corrupt("a series"))?;
        columns.labels = name.labels;
        let tier_data = downsampled.map(|series| series.tier_data).unwrap_or_default();
        Ok(Some(ExportedSeries { tenant: name.tenant, columns, tier_data }))
    }
}

/// A cursor over the union.
pub(super) struct Union<'s, 'a, 'o> {
    export: ShardExport<'s, 'a>,
    open: OpenWindow<'a>,
    next_local: Option<(SeriesKey, ExportedSeries)>,
    sources: Vec<Source<'o>>,
    range: RangeInclusive<i64>,
}

impl<'s, 'a, 'o> Union<'s, 'a, 'o> {
    /// Creates the cursor. `with_downsampled` says whether `range` is a day whose downsampled data is needed.
    pub(super) fn new(
        export: ShardExport<'s, 'a>,
        mut open: OpenWindow<'a>,
        (range, with_downsampled): (RangeInclusive<i64>, bool),
        objects: &'o [StoredObject],
    ) -> Result<Self, StorageError> {
        let sources =
            objects.iter().map(|object| Source::new(object, with_downsampled)).collect::<Result<_, _>>()?;
        let next_local = export.read(&mut open)?;
        Ok(Self { export, open, next_local, sources, range })
    }

    /// Returns the next series. It may have no samples left.
    pub(super) fn next(&mut self) -> Result<Option<UnionSeries>, StorageError> {
        let local_key = self.next_local.as_ref().map(|(key, _)| *key);
        let Some(key) = self.sources.iter().filter_map(Source::next_key).chain(local_key).min() else {
            return Ok(None);
        };
        let (mut raw, mut downsampled, mut deleted) =
            (SeriesColumns::default(), DownsampledDay::default(), 0);
        let decode = |series: &ExportedSeries| {
            DownsampledDay::from_chunks(&series.tier_data).ok_or_else(|| corrupt("downsampled data"))
        };
        let mut tenant = None;
        let mut stored = TierPlan::default();
        for source in &mut self.sources {
            let Some(mut series) = source.take(key)? else { continue };
            let mut tier_data = decode(&series)?;
            series.columns.retain(|time| self.range.contains(&time));
            let before = series.columns.len();
            for removed in removed_times(source.object, &series) {
                series.columns.retain(|time| !removed.contains(&time));
                tier_data.delete(*removed.start(), *removed.end());
            }
            deleted += (before - series.columns.len()) as u64;
            stored.add(tier_data.plan());
            downsampled.add(tier_data);
            add_raw(&mut raw, series.columns);
            tenant = Some(series.tenant);
        }
        let mut archived = combine(downsampled, &mut raw)?;
        let archived_hash = series_hash(key.fingerprint(), &raw);
        let mut is_extended = false;
        if let Some((_, local)) = self.next_local.take_if(|(own, _)| *own == key) {
            self.next_local = self.export.read(&mut self.open)?;
            let count_before = archived.as_ref().map_or(raw.len() as u64, DownsampledDay::count);
            let mut downsampled = archived.unwrap_or_default();
            let tier_data = decode(&local)?;
            stored.add(tier_data.plan());
            downsampled.add(tier_data);
            add_raw(&mut raw, local.columns);
            archived = combine(downsampled, &mut raw)?;
            is_extended = archived.as_ref().map_or(raw.len() as u64, DownsampledDay::count) > count_before
                || series_hash(key.fingerprint(), &raw) != archived_hash;
            tenant = Some(local.tenant);
        }
        let tenant = tenant.expect("the series is in an object or on this node");
        Ok(Some(UnionSeries { key, tenant, raw, downsampled: archived, stored, is_extended, deleted }))
    }
}

/// The times of a series that do not count in an object.
fn removed_times(object: &StoredObject, series: &ExportedSeries) -> Vec<RangeInclusive<i64>> {
    let selects = |selection: &&Selection| is_selected(selection, &series.tenant, &series.columns.labels);
    let deleted = object.deletions.iter().filter(selects);
    let mut removed: Vec<_> = deleted.map(|deletion| deletion.start.0..=deletion.end.0).collect();

    match &object.only {
        Some(only) if only.series.is_empty() || only.series.iter().any(|selection| selects(&selection)) => {
            removed.extend(only.times.start.checked_sub(1).map(|last| i64::MIN..=last));
            removed.push(only.times.end..=i64::MAX);
        }
        Some(_) => removed.push(i64::MIN..=i64::MAX),
        None => {}
    }
    removed
}

fn add_raw(raw: &mut SeriesColumns, other: SeriesColumns) {
    raw.merge(&other.timestamps, &other.values);
    raw.merge_histograms(&other.histograms.timestamps, &other.histograms.values);
    raw.labels = other.labels;
}

/// Combines downsampled data with raw samples. If no gaps remain, completes `raw` and returns `None`;
/// otherwise returns the downsampled data including the raw samples.
fn combine(
    downsampled: DownsampledDay,
    raw: &mut SeriesColumns,
) -> Result<Option<DownsampledDay>, StorageError> {
    if downsampled.count() == 0 {
        return Ok(None);
    }
    Ok(match downsampled.with_raw(raw).ok_or_else(|| corrupt("downsampled data"))? {
        CombinedDay::Raw(all) => {
            *raw = all;
            None
        }
        CombinedDay::Downsampled(downsampled) => Some(downsampled),
    })
}
