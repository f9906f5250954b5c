//! Archive format of a shard's samples: the self-contained rows of one window or one day.
//!
//! The archive looks rows up by their keys:
//!
//! | key | value |
//! |---|---|
//! | `n`, number (4, big-endian) | up to 1,024 series in the order of segments: length and name of the tenant (0: as the series before), length and encoded labels, sum of the hashes of its samples (8) |
//! | `k`, number (4, big-endian) | the downsampled data of the day's series: an export (`export_format.rs`) |
//! | `p`, series and part of the last chunk, as in `data` | a page of samples (`page.rs`), its times relative to the beginning of the span |
//!
//! Equal samples give equal `n` and `p` rows on all replicas, regardless of the segments that held them.

mod union;

use std::collections::{HashMap, HashSet};
use std::ops::RangeInclusive;

use roaring::RoaringBitmap;
use saturn_model::{Fingerprint, Labels, Selection, SeriesColumns, TenantId, TimestampMs};

use crate::auxiliary::put_string;
use crate::engine::archive::{NAMES, PAGE, StoredObject};
use crate::error::StorageError;
use crate::exchange::digest::series_hash;
use crate::exchange::export_format::EXPORT_CHUNK_BYTES_MAX;
use crate::exchange::snapshot::{ExportChunk, ExportCursor, ExportedSeries, ShardSnapshot};
use crate::segments::downsampling::Tier;
use crate::segments::keys::{SeriesKey, Span, Window};
use crate::segments::page::{FinishedPage, Page, PageWriter};
use crate::segments::tiers::{DownsampledChunk, DownsampledDay};
use crate::segments::writer::{Samples, push_samples};
use crate::wire::Reader;
use union::{Union, UnionSeries, is_selected, key_of};

/// The number of series in one row of names.
const NAMES_PER_ROW: usize = if cfg!(test) { 3 } else { 1024 };
/// The first byte of the key of a row of downsampled data.
const DOWNSAMPLED: u8 = b'k';

/// The kind of a row in an archived object.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ArchivedRow {
    /// Names of series.
    Names,
    /// Downsampled data of a day.
    Downsampled,
    /// A page of raw samples.
    Page,
}

impl ArchivedRow {
    /// Determines the kind of a row from its key. Returns `None` for an unknown kind.
    pub fn of(key: &[u8]) -> Option<Self> {
        match *key.first()? {
            NAMES => Some(Self::Names),
            DOWNSAMPLED => Some(Self::Downsampled),
            PAGE => Some(Self::Page),
            _ => None,
        }
    }
}

/// Statistics of the data that was written to an archived object.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ArchivedStats {
    /// Series with samples.
    pub series: u64,
    /// The number of raw samples.
    pub samples: u64,
    /// Series of which some samples exist only as downsampled data.
    pub downsampled_series: u64,
    /// Samples of the replaced objects that their deletions removed.
    pub deleted: u64,
}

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
        (start, end): (TimestampMs, TimestampMs),
        replaced: &[StoredObject],
        mut put: impl FnMut(&[u8], &[u8]) -> Result<(), StorageError>,
    ) -> Result<ArchivedStats, StorageError> {
        let (_, span) = span_of(start, end)?;
        let (mut union, with_five_minutes) = self.union(start.0..=end.0 - 1, span == Span::Day, replaced)?;
        let mut pages =
            if span == Span::Day { PageWriter::with_whole_keys(start.0) } else { PageWriter::new(start.0) };
        let mut archived = ArchivedStats::default();
        let (mut name_rows, mut tier_rows) = (RowCounter::default(), RowCounter::default());
        let (mut labels, mut tenant, mut named) = (Vec::new(), None, 0);
        let (mut tier_data, mut tier_bytes): (Vec<ExportedSeries>, usize) = (Vec::new(), 0);
        while let Some(UnionSeries {
            key,
            tenant: own,
            raw: columns,
            downsampled,
            has_five_minutes,
            deleted,
            ..
        }) = union.next()?
        {
            archived.deleted += deleted;
            archived.downsampled_series += u64::from(downsampled.is_some());
            let of_day = match downsampled {
                Some(downsampled) => downsampled.to_chunks().ok_or_else(|| corrupt("downsampled data"))?,
                None if span < Span::Day => Vec::new(),
                None if has_five_minutes || with_five_minutes.contains(&key) => {
                    DownsampledDay::chunks_of_raw(&columns, &Tier::ALL)
                }
                None => DownsampledDay::chunks_of_raw(&columns, &Tier::STANDARD),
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
            archived.series += 1;
            archived.samples += columns.len() as u64;
            put_string(&mut labels, if tenant.as_ref() == Some(&own) { "" } else { own.as_str() });
            put_string(&mut labels, columns.labels.as_encoded());
            labels.extend_from_slice(&series_hash(key.fingerprint(), &columns).to_le_bytes());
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
        let (mut union, _) = self.union(start.0..=end.0 - 1, is_day, objects)?;
        while let Some(series) = union.next()? {
            if series.is_extended {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Whether each local raw series has exactly the same samples as in an object, given the object's rows of
    /// `names`. This needs no samples from the archive, but `false` does not mean that the archive lacks any.
    ///
    /// # Errors
    /// As with [`ShardSnapshot::adds_to`].
    pub fn has_same_hashes(
        &self,
        (start, end): (TimestampMs, TimestampMs),
        names: &[Vec<u8>],
    ) -> Result<bool, StorageError> {
        let mut hashes = HashMap::new();
        for row in names {
            hashes.extend(read_names(row)?.iter().map(|name| (name.key(), name.hash)));
        }
        let (mut union, _) = self.union(start.0..=end.0 - 1, false, &[])?;
        while let Some(UnionSeries { key, raw, .. }) = union.next()? {
            if hashes.get(&key) != Some(&series_hash(key.fingerprint(), &raw)) {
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
        let (mut union, _) = self.union(range, false, objects)?;
        while let Some(series) = union.next()? {
            if !series.raw.is_empty() {
                each(&series.tenant, &series.raw)?;
            }
        }
        Ok(())
    }

    /// Opens a cursor over the union of local and archived samples. Also returns the series for which this
    /// node stores the five-minute tier.
    fn union<'o>(
        &self,
        range: RangeInclusive<i64>,
        is_day: bool,
        objects: &'o [StoredObject],
    ) -> Result<(Union<'_, 'a, 'o>, HashSet<SeriesKey>), StorageError> {
        let first = Window::of(*range.start()).ok_or_else(|| StorageError::Invalid {
            reason: format!("{} ms is out of range", range.start()),
        })?;
        let export = self.of_windows(Vec::new());
        let open = export.open_span(first, range.clone(), is_day)?;
        let finest = self.tier_data.iter().filter(|tier_data| {
            tier_data.tier == Tier::FiveMinutes && tier_data.segment.touches(*range.start(), *range.end())
        });
        let with_five_minutes = open
            .keys_of(&finest.fold(RoaringBitmap::new(), |all, tier_data| all | &tier_data.segment.ordinals));
        Ok((Union::new(export, open, (range, is_day), objects)?, with_five_minutes))
    }

    fn downsampled_row(&self, start: TimestampMs, series: Vec<ExportedSeries>) -> Vec<u8> {
        let next = ExportCursor::at(start).expect("a window begins there");
        ExportChunk { shard: self.shard, window_start: start, series, next }.to_bytes()
    }
}

/// Returns the first window and the span of a time range, which must be a whole window or day.
pub(crate) fn span_of(start: TimestampMs, end: TimestampMs) -> Result<(Window, Span), StorageError> {
    let window = Window::of(start.0).filter(|window| window.start() == start.0);
    let of_length = |span: &Span| end.0.checked_sub(start.0) == Some(span.ms());
    let span = [Span::Window, Span::Day].into_iter().find(of_length);
    let found = window.zip(span).filter(|(window, span)| span.first_window(*window) == *window);
    found.ok_or_else(|| StorageError::Invalid {
        reason: format!("range {start} to {end} ms is neither a 2h window nor a day"),
    })
}

/// A series of an archived object.
#[derive(Clone, Debug)]
pub(crate) struct ArchivedName {
    pub(crate) tenant: TenantId,
    pub(crate) labels: Labels,
    /// The sum of the hashes of its samples.
    pub(crate) hash: u64,
}

impl ArchivedName {
    pub(crate) fn key(&self) -> SeriesKey {
        key_of(&self.tenant, &self.labels)
    }
}

/// Reads archived samples series by series, in the order in which they were archived.
pub(crate) struct ArchivedSeries<'r> {
    names: Vec<ArchivedName>,
    next: usize,
    pages: Box<dyn Iterator<Item = Result<Vec<u8>, StorageError>> + 'r>,
    page: Page,
    /// The next chunk of the page.
    at: usize,
    /// Whether the next chunk continues the series of the previous chunk.
    continues: bool,
}

impl<'r> ArchivedSeries<'r> {
    /// Creates a reader. `names` and `pages` are all rows of their kind, in key order.
    pub(crate) fn new(
        start: TimestampMs,
        names: &[Vec<u8>],
        pages: impl Iterator<Item = Result<Vec<u8>, StorageError>> + 'r,
    ) -> Result<Self, StorageError> {
        let names: Result<Vec<_>, _> = names.iter().map(|row| read_names(row)).collect();
        let names = names?.into_iter().flatten().collect();
        Ok(Self { names, next: 0, pages: Box::new(pages), page: Page::new(start.0), at: 0, continues: false })
    }

    pub(crate) fn names(&self) -> &[ArchivedName] {
        &self.names
    }

    /// Reads the next series into `columns`, and returns its index in [`ArchivedSeries::names`].
    pub(crate) fn read(&mut self, columns: &mut SeriesColumns) -> Result<Option<usize>, StorageError> {
        columns.clear_samples();
        loop {
            if self.at == self.page.len() {
                let Some(bytes) = self.pages.next().transpose()? else { break };
                self.continues = self.page.len() > 0 && self.page.continues_in_next();
                self.page.parse(&bytes).ok_or_else(|| corrupt("a page of samples"))?;
                self.at = 0;
            } else {
                self.continues = self.at > 0 && self.page.continues(self.at);
            }
            if !self.continues && !columns.is_empty() {
                break;
            }
            self.add(columns).ok_or_else(|| corrupt("samples"))?;
            self.at += 1;
        }
        let Some(ArchivedName { tenant, labels, hash }) = self.names.get(self.next) else {
            return if columns.is_empty() { Ok(None) } else { Err(corrupt("the series labels")) };
        };
        if series_hash(Fingerprint::of(tenant, labels.as_encoded()), columns) != *hash {
            return Err(corrupt(&format!("the samples of {labels}")));
        }
        self.next += 1;
        Ok(Some(self.next - 1))
    }

    fn add(&mut self, columns: &mut SeriesColumns) -> Option<()> {
        let times = self.page.times(self.at)?.to_vec();
        if self.page.has_histograms(self.at) {
            self.page.decode_histograms(self.at, &mut columns.histograms.values)?;
            columns.histograms.timestamps.extend(times);
            return (columns.histograms.timestamps.len() == columns.histograms.values.len()).then_some(());
        }
        self.page.decode_values(self.at, 0..times.len(), &mut columns.values)?;
        columns.timestamps.extend(times);
        (columns.timestamps.len() == columns.values.len()).then_some(())
    }
}

/// Reads a row of names.
pub(crate) fn read_names(row: &[u8]) -> Result<Vec<ArchivedName>, StorageError> {
    let (mut reader, mut names): (_, Vec<ArchivedName>) = (Reader::new(row), Vec::new());
    while !reader.is_empty() {
        let name = read_name(&mut reader, names.last()).ok_or_else(|| corrupt("the series labels"))?;
        names.push(name);
    }
    Ok(names)
}

fn read_name(reader: &mut Reader<'_>, before: Option<&ArchivedName>) -> Option<ArchivedName> {
    let tenant = match reader.string()? {
        "" => before?.tenant.clone(),
        name => TenantId::new(name).ok()?,
    };
    Some(ArchivedName { tenant, labels: Labels::from_encoded(reader.string()?).ok()?, hash: reader.u64()? })
}

fn corrupt(what: &str) -> StorageError {
    StorageError::Invalid { reason: format!("the archived object is damaged: cannot read {what}") }
}

/// Reads all samples of an archived object and compares them with the hashes of its series. `names` and
/// `pages` are all rows of their kind, in key order. Returns the number of series and samples.
///
/// # Errors
/// `Invalid` describes the corruption; the errors of `pages`.
pub fn check_archived(
    start: TimestampMs,
    names: &[Vec<u8>],
    pages: &mut dyn Iterator<Item = Result<Vec<u8>, StorageError>>,
) -> Result<(u64, u64), StorageError> {
    let mut archived = ArchivedSeries::new(start, names, pages)?;
    let (mut columns, mut series, mut samples) = (SeriesColumns::default(), 0, 0);
    while archived.read(&mut columns)?.is_some() {
        series += 1;
        samples += columns.len() as u64;
    }
    Ok((series, samples))
}

/// Whether the rows of an object contain a series that one of the selections matches.
///
/// # Errors
/// `Invalid` if a row is corrupt.
pub fn has_selected_series(
    rows: &[(Vec<u8>, Vec<u8>)],
    selections: &[Selection],
) -> Result<bool, StorageError> {
    let is_wanted = |tenant: &TenantId, labels: &Labels| {
        selections.iter().any(|selection| is_selected(selection, tenant, labels))
    };
    for (key, row) in rows {
        let has_one = match ArchivedRow::of(key) {
            Some(ArchivedRow::Names) => {
                read_names(row)?.iter().any(|name| is_wanted(&name.tenant, &name.labels))
            }
            Some(ArchivedRow::Downsampled) => ExportChunk::from_bytes(row)?
                .series
                .iter()
                .any(|series| is_wanted(&series.tenant, &series.columns.labels)),
            _ => false,
        };
        if has_one {
            return Ok(true);
        }
    }
    Ok(false)
}

#[cfg(test)]
mod tests;
