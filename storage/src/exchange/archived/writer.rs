//! Writes the rows of an archived object, and compares a shard's samples with existing objects.

use std::ops::RangeInclusive;

use saturn_model::{SeriesColumns, TenantId, TimestampMs};

use super::reader::names_in;
use super::union::{Union, UnionSeries};
use super::{ArchivedStats, corrupt, span_of};
use crate::auxiliary::put_string;
use crate::engine::archive::{ArchivedRow, DOWNSAMPLED, NAMES, ObjectRows, PAGE, StoredObject};
use crate::error::StorageError;
use crate::exchange::digest::series_hash;
use crate::exchange::export_format::EXPORT_CHUNK_BYTES_MAX;
use crate::exchange::snapshot::{ExportChunk, ExportCursor, ExportedSeries, ShardSnapshot};
use crate::segments::keys::{Span, Window};
use crate::segments::page::{FinishedPage, PageWriter};
use crate::segments::tiers::{DownsampledChunk, DownsampledDay};
use crate::segments::writer::{Samples, push_samples};

/// The number of series in one row of names.
const NAMES_PER_ROW: usize = if cfg!(test) { 3 } else { 1024 };

/// Generates consecutive keys for the rows of one kind.
#[derive(Default)]
struct RowCounter {
    next: u32,
}

impl RowCounter {
    fn key(&mut self, kind: u8) -> Vec<u8> {
        let key = [&[kind][..], &self.next.to_be_bytes()].concat();
        self.next += 1;
        key
    }
}

fn page_key(page: &FinishedPage) -> Vec<u8> {
    [&[PAGE][..], &page.series.0, &page.part.to_be_bytes()].concat()
}

impl<'a> ShardSnapshot<'a> {
    /// Passes the rows of a new object to `put`. The object is the union of this node's samples of a 2 h
    /// window or a day, and of the objects that it replaces. The object of a day also has its downsampled
    /// data.
    ///
    /// # Errors
    /// `Invalid` if the range is not a window or a day, or if an object is corrupt; `Corrupt` if stored data is
    /// corrupt; the errors of `put`.
    pub fn archive(
        &self,
        times: (TimestampMs, TimestampMs),
        replaced: &[StoredObject],
        put: impl FnMut(&[u8], &[u8]) -> Result<(), StorageError>,
    ) -> Result<ArchivedStats, StorageError> {
        self.archive_with(times, replaced, |_| Ok(()), put)
    }

    /// Like [`ShardSnapshot::archive`], but lets `reduce` remove samples from each series.
    pub(super) fn archive_with(
        &self,
        (start, end): (TimestampMs, TimestampMs),
        replaced: &[StoredObject],
        mut reduce: impl FnMut(&mut UnionSeries) -> Result<(), StorageError>,
        mut put: impl FnMut(&[u8], &[u8]) -> Result<(), StorageError>,
    ) -> Result<ArchivedStats, StorageError> {
        let (_, span) = span_of(start, end)?;
        let retention = self.store.retention();
        let mut union = self.union(start.0..=end.0 - 1, span == Span::Day, replaced)?;
        let mut pages =
            if span == Span::Day { PageWriter::with_whole_keys(start.0) } else { PageWriter::new(start.0) };
        let mut archived = ArchivedStats::default();
        let (mut name_rows, mut tier_rows) = (RowCounter::default(), RowCounter::default());
        let (mut labels, mut tenant, mut named) = (Vec::new(), None, 0);
        let (mut tier_data, mut tier_bytes): (Vec<ExportedSeries>, usize) = (Vec::new(), 0);
        while let Some(mut series) = union.next()? {
            reduce(&mut series)?;
            let UnionSeries { key, tenant: own, raw: columns, downsampled, stored, deleted, .. } = series;
            archived.deleted += deleted;
            archived.downsampled_series += u64::from(downsampled.is_some());
            let of_day = match downsampled {
                Some(downsampled) => downsampled.to_chunks().ok_or_else(|| corrupt("downsampled data"))?,
                None if span < Span::Day => Vec::new(),
                None => {
                    let mut plan = retention.tier_plan(&own, &columns.labels);
                    plan.add(stored);
                    DownsampledDay::chunks_of_raw(&columns, &plan)
                }
            };
            if !of_day.is_empty() {
                let size = |chunk: &DownsampledChunk| chunk.bytes.len() + 8 * chunk.timestamps.len();
                tier_bytes += columns.labels.as_encoded().len() + of_day.iter().map(size).sum::<usize>();
                let columns = SeriesColumns { labels: columns.labels.clone(), ..SeriesColumns::default() };
                tier_data.push(ExportedSeries { tenant: own.clone(), columns, tier_data: of_day });
                if tier_bytes >= EXPORT_CHUNK_BYTES_MAX {
                    put(
                        &tier_rows.key(DOWNSAMPLED),
                        &self.downsampled_row(start, std::mem::take(&mut tier_data)),
                    )?;
                    tier_bytes = 0;
                }
            }
            if columns.is_empty() {
                continue;
            }
            let hash = series_hash(key.fingerprint(), &columns);
            archived.add_raw(&columns, hash);
            put_string(&mut labels, if tenant.as_ref() == Some(&own) { "" } else { own.as_str() });
            put_string(&mut labels, columns.labels.as_encoded());
            labels.extend_from_slice(&hash.to_le_bytes());
            (tenant, named) = (Some(own), named + 1);
            if named == NAMES_PER_ROW {
                put(&name_rows.key(NAMES), &std::mem::take(&mut labels))?;
                (tenant, named) = (None, 0);
            }
            push_samples(&mut pages, key, Samples::of(&columns), |page| put(&page_key(&page), &page.bytes))?;
        }
        if let Some(page) = pages.finish(None) {
            put(&page_key(&page), &page.bytes)?;
        }
        if named > 0 {
            put(&name_rows.key(NAMES), &labels)?;
        }
        if !tier_data.is_empty() {
            put(&tier_rows.key(DOWNSAMPLED), &self.downsampled_row(start, tier_data))?;
        }
        Ok(archived)
    }

    /// Whether this node has samples in a time range that the objects lack.
    ///
    /// # Errors
    /// `Invalid` if an object is corrupt; `Corrupt` if stored data is corrupt.
    pub fn adds_to(
        &self,
        (start, end): (TimestampMs, TimestampMs),
        objects: &[StoredObject],
    ) -> Result<bool, StorageError> {
        let is_day = span_of(start, end).is_ok_and(|(_, span)| span == Span::Day);
        let mut union = self.union(start.0..=end.0 - 1, is_day, objects)?;
        while let Some(series) = union.next()? {
            if series.is_extended {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Whether each local raw series has exactly the same samples as in an object.
    /// This needs no samples from the archive, but `false` does not mean that the archive lacks any.
    ///
    /// # Errors
    /// As with [`ShardSnapshot::adds_to`].
    pub fn has_same_hashes(
        &self,
        (start, end): (TimestampMs, TimestampMs),
        object: &dyn ObjectRows,
    ) -> Result<bool, StorageError> {
        let mut names = names_in(object.read(ArchivedRow::Names))?;
        let mut union = self.union(start.0..=end.0 - 1, false, &[])?;
        while let Some(UnionSeries { key, raw, .. }) = union.next()? {
            while names.next_key().is_some_and(|next| next < key) {
                names.take()?;
            }

            let is_named = names.next_key() == Some(key);
            if !is_named || names.take()?.map(|name| name.hash) != Some(series_hash(key.fingerprint(), &raw))
            {
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// Calls `each` for every series that has raw samples in `range` (milliseconds), locally or in the
    /// objects.
    ///
    /// # Errors
    /// As with [`ShardSnapshot::adds_to`]; those of `each`.
    pub fn each_series(
        &self,
        range: RangeInclusive<i64>,
        objects: &[StoredObject],
        mut each: impl FnMut(&TenantId, &SeriesColumns) -> Result<(), StorageError>,
    ) -> Result<(), StorageError> {
        let mut union = self.union(range, false, objects)?;
        while let Some(series) = union.next()? {
            if !series.raw.is_empty() {
                each(&series.tenant, &series.raw)?;
            }
        }
        Ok(())
    }

    /// Opens a cursor over the union of local and archived samples.
    fn union<'o>(
        &self,
        range: RangeInclusive<i64>,
        is_day: bool,
        objects: &'o [StoredObject],
    ) -> Result<Union<'_, 'a, 'o>, StorageError> {
        let first = Window::of(*range.start()).ok_or_else(|| StorageError::Invalid {
            reason: format!("{} ms is out of range", range.start()),
        })?;
        let export = self.of_windows(Vec::new());
        let open = export.open_span(first, range.clone(), is_day)?;
        Union::new(export, open, (range, is_day), objects)
    }

    fn downsampled_row(&self, start: TimestampMs, series: Vec<ExportedSeries>) -> Vec<u8> {
        let next = ExportCursor::at(start).expect("a window begins there");
        ExportChunk { shard: self.shard, window_start: start, series, next }.to_bytes()
    }
}
