//! Samples of a shard for an archive: as rows that stand alone, of a window or of a day.
//!
//! Rows have keys, and the archive finds them by these:
//!
//! | key | value |
//! |---|---|
//! | `n`, number (4, big-endian) | up to 1,024 series in the order of segments: length and name of the tenant (0: as the series before), length and encoded labels, sum of the hashes of its samples (8) |
//! | `k`, number (4, big-endian) | what is kept of the day's series: an export (`exported.rs`) |
//! | `p`, series and part of the last chunk, as in `data` | a page of samples (`page.rs`), its times relative to the beginning of the span |
//!
//! Equal samples give equal rows `n` and `p`, on all replicas. Which segments they came from does not matter.

use std::collections::{BTreeMap, BTreeSet, HashSet};
use std::ops::RangeInclusive;
use std::sync::Arc;

use roaring::RoaringBitmap;
use saturn_model::{Fingerprint, Labels, SeriesColumns, ShardId, TenantId, TimestampMs};

use crate::engine::archive::{ArchivedPages, PAGE, Rows};
use crate::engine::store::Store;
use crate::error::StorageError;
use crate::exchange::digest::{self, series_hash};
use crate::exchange::exported::EXPORT_CHUNK_BYTES_MAX;
use crate::exchange::snapshot::{ExportChunk, ExportCursor, ExportedSeries, ShardSnapshot};
use crate::notes::put_text;
use crate::segments::keys::{KeptSegment, Segment, SeriesKey, Span, Window};
use crate::segments::page::{FinishedPage, Page, PageWriter};
use crate::segments::writer::{Samples, push_samples};
use crate::wire::Reader;

/// Series of one row of names.
const NAMES_TOGETHER: usize = if cfg!(test) { 3 } else { 1024 };
/// What rows of names and of kept samples begin with.
const NAMES: u8 = b'n';
const KEPT: u8 = b'k';

/// What kind of row an archive has.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ArchivedRow {
    /// Names of series.
    Names,
    /// What is kept of a day.
    Kept,
    /// Samples.
    Page,
}

impl ArchivedRow {
    /// By its key. `None` if there is no such kind.
    pub fn of(key: &[u8]) -> Option<Self> {
        match *key.first()? {
            NAMES => Some(Self::Names),
            KEPT => Some(Self::Kept),
            PAGE => Some(Self::Page),
            _ => None,
        }
    }
}

/// What rows were made of.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ArchivedSpan {
    /// Series with samples.
    pub series: u64,
    /// Their samples.
    pub samples: u64,
    /// The digests of the samples that were here, by the first milliseconds of their 2 h windows: see `Engine::digest`.
    pub windows: BTreeMap<TimestampMs, [u64; 256]>,
}

/// Numbers the rows of a kind.
#[derive(Default)]
struct Numbered {
    next: u32,
}

impl Numbered {
    fn key(&mut self, kind: u8) -> Vec<u8> {
        let key = [&[kind][..], &self.next.to_be_bytes()].concat();
        self.next += 1;
        key
    }
}

fn page_key(page: &FinishedPage) -> Vec<u8> {
    [&[PAGE][..], &page.series.0, &page.part.to_be_bytes()].concat()
}

impl ShardSnapshot<'_> {
    /// Gives all samples of a 2 h window or of a day to `put`, row by row. Of a merged day, what is kept of it comes, too. `before`: the pages
    /// that the archive has of the day, from which series come whose samples are gone here.
    ///
    /// # Errors
    /// `Invalid` if no window or day begins and ends there; `Corrupt` if stored data is damaged; those of `put`.
    pub fn archive(
        &self,
        (start, end): (TimestampMs, TimestampMs),
        before: Option<Arc<Rows>>,
        mut put: impl FnMut(&[u8], &[u8]) -> Result<(), StorageError>,
    ) -> Result<ArchivedSpan, StorageError> {
        let (window, span) = span_of(start, end)?;
        let is_day = |segment: &Segment| {
            span == Span::Day && segment.span == Span::Day && KeptSegment::are_there(&self.kept, segment)
        };
        let export = self.of_windows(Vec::new());
        let before = before.into_iter().map(|pages| (start, pages)).collect();
        let mut open = export.open_span(window, start.0..=end.0 - 1, is_day, &before)?;
        let gone = self.segments.iter().filter(|day| day.is_thinned && day.key.window == window);
        let gone = gone.fold(RoaringBitmap::new(), |all, day| all | &day.ordinals);
        let gone: HashSet<SeriesKey> = open.keys_of(&gone);
        let (mut pages, mut archived) = (PageWriter::new(start.0), ArchivedSpan::default());
        let (mut name_rows, mut kept_rows) = (Numbered::default(), Numbered::default());
        let (mut labels, mut tenant, mut named) = (Vec::new(), None, 0);
        let (mut kept, mut kept_bytes): (Vec<ExportedSeries>, usize) = (Vec::new(), 0);
        while let Some((key, series)) = export.read(&mut open)? {
            let ExportedSeries { tenant: own, columns, kept: of_day } = series;
            if !of_day.is_empty() {
                let size =
                    |chunk: &super::kept_chunks::KeptChunk| chunk.bytes.len() + 8 * chunk.timestamps.len();
                kept_bytes += columns.labels.as_encoded().len() + of_day.iter().map(size).sum::<usize>();
                let columns = SeriesColumns { labels: columns.labels.clone(), ..SeriesColumns::default() };
                kept.push(ExportedSeries { tenant: own.clone(), columns, kept: of_day });
                if kept_bytes >= EXPORT_CHUNK_BYTES_MAX {
                    put(&kept_rows.key(KEPT), &self.kept_row(start, std::mem::take(&mut kept)))?;
                    kept_bytes = 0;
                }
            }
            if columns.is_empty() {
                continue;
            }
            archived.series += 1;
            archived.samples += (columns.timestamps.len() + columns.histograms.timestamps.len()) as u64;
            let hash = if gone.contains(&key) {
                series_hash(key.fingerprint(), &columns)
            } else {
                digest::add_to(&mut archived.windows, key.fingerprint(), &columns)
            };
            put_text(&mut labels, if tenant.as_ref() == Some(&own) { "" } else { own.as_str() });
            put_text(&mut labels, columns.labels.as_encoded());
            labels.extend_from_slice(&hash.to_le_bytes());
            (tenant, named) = (Some(own), named + 1);
            if named == NAMES_TOGETHER {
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
        if !kept.is_empty() {
            put(&kept_rows.key(KEPT), &self.kept_row(start, kept))?;
        }
        Ok(archived)
    }

    /// The days in `range` (milliseconds) whose raw samples, or some of them, are no longer stored on this node.
    pub fn downsampled_days(&self, range: &RangeInclusive<i64>) -> BTreeSet<TimestampMs> {
        let days =
            self.segments.iter().filter(|day| day.is_thinned && day.touches(*range.start(), *range.end()));
        days.map(|day| TimestampMs(day.key.window.start())).collect()
    }

    /// Gives each series that has samples in `range` (milliseconds) to `each`. The samples of [`Self::downsampled_days`] are read from
    /// `archived`.
    ///
    /// # Errors
    /// `Invalid` if the range begins at a time that cannot be stored; `Corrupt` if stored data is damaged; those of `each`.
    pub fn each_series(
        &self,
        range: RangeInclusive<i64>,
        archived: &ArchivedPages,
        mut each: impl FnMut(&TenantId, &SeriesColumns) -> Result<(), StorageError>,
    ) -> Result<(), StorageError> {
        let first = Window::of(*range.start()).ok_or_else(|| StorageError::Invalid {
            reason: format!("{} ms is out of range", range.start()),
        })?;
        let export = self.of_windows(Vec::new());
        let mut open = export.open_span(first, range, |_| false, archived)?;
        while let Some((_, series)) = export.read(&mut open)? {
            each(&series.tenant, &series.columns)?;
        }
        Ok(())
    }

    fn kept_row(&self, start: TimestampMs, series: Vec<ExportedSeries>) -> Vec<u8> {
        let next = ExportCursor::at(start).expect("a window begins there");
        ExportChunk { shard: self.shard, window_start: start, series, next }.to_bytes()
    }
}

/// The window with which a span of time begins.
pub(crate) fn span_of(start: TimestampMs, end: TimestampMs) -> Result<(Window, Span), StorageError> {
    let window = Window::of(start.0).filter(|window| window.start() == start.0);
    let of_length = |span: &Span| end.0.checked_sub(start.0) == Some(span.ms());
    let span = [Span::Window, Span::Day].into_iter().find(of_length);
    let found = window.zip(span).filter(|(window, span)| span.first_window(*window) == *window);
    found.ok_or_else(|| StorageError::Invalid {
        reason: format!("neither a window of 2 h nor a day goes from {start} to {end} ms"),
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

/// Reads samples back, series by series, in the order in which they were archived.
pub(crate) struct ArchivedSeries<'r> {
    names: Vec<ArchivedName>,
    next: usize,
    pages: &'r mut dyn Iterator<Item = Result<Vec<u8>, StorageError>>,
    page: Page,
    /// The next chunk of the page.
    at: usize,
    /// Whether that one is of the same series as the chunk before.
    continues: bool,
}

impl<'r> ArchivedSeries<'r> {
    /// `names` and `pages`: all rows of their kind, by their keys.
    pub(crate) fn new(
        start: TimestampMs,
        names: &[Vec<u8>],
        pages: &'r mut dyn Iterator<Item = Result<Vec<u8>, StorageError>>,
    ) -> Result<Self, StorageError> {
        let names: Result<Vec<_>, _> = names.iter().map(|row| read_names(row)).collect();
        let names = names?.into_iter().flatten().collect();
        Ok(Self { names, next: 0, pages, page: Page::new(start.0), at: 0, continues: false })
    }

    pub(crate) fn names(&self) -> &[ArchivedName] {
        &self.names
    }

    /// The next series, by its place among [`ArchivedSeries::names`].
    pub(crate) fn read(&mut self, columns: &mut SeriesColumns) -> Result<Option<usize>, StorageError> {
        columns.clear_samples();
        loop {
            if self.at == self.page.len() {
                let Some(bytes) = self.pages.next().transpose()? else { break };
                self.continues = self.page.len() > 0 && self.page.goes_on();
                self.page.parse(&bytes).ok_or_else(|| damaged("a page of samples"))?;
                self.at = 0;
            } else {
                self.continues = self.at > 0 && self.page.continues(self.at);
            }
            if !self.continues && !columns.is_empty() {
                break;
            }
            self.add(columns).ok_or_else(|| damaged("samples"))?;
            self.at += 1;
        }
        let Some(ArchivedName { tenant, labels, hash }) = self.names.get(self.next) else {
            return if columns.is_empty() { Ok(None) } else { Err(damaged("the names of its series")) };
        };
        if series_hash(Fingerprint::of(tenant, labels.as_encoded()), columns) != *hash {
            return Err(damaged(&format!("the samples of {labels}")));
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
        let name = read_name(&mut reader, names.last()).ok_or_else(|| damaged("the names of its series"))?;
        names.push(name);
    }
    Ok(names)
}

fn read_name(reader: &mut Reader<'_>, before: Option<&ArchivedName>) -> Option<ArchivedName> {
    let tenant = match reader.text()? {
        "" => before?.tenant.clone(),
        name => TenantId::new(name).ok()?,
    };
    Some(ArchivedName { tenant, labels: Labels::from_encoded(reader.text()?).ok()?, hash: reader.u64()? })
}

fn damaged(what: &str) -> StorageError {
    StorageError::Invalid { reason: format!("the archived object is damaged: cannot read {what}") }
}

/// Reads all samples of an archived object, and compares them with the hashes of its series. `names` and `pages`: all rows of their kind, by
/// their keys. Returns how many series and samples there are.
///
/// # Errors
/// `Invalid` names what is damaged; those of `pages`.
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

/// Whether a day has what its archived form needs: one merge has made all of it, and what is kept of it.
pub(crate) fn is_merged(store: &Store, shard: ShardId, day: TimestampMs) -> bool {
    let Some(shard) = store.known_shard(shard) else { return false };
    let (segments, _) = shard.segments_and_tombstones();
    let kept = shard.kept_segments();
    let range = day.0..day.0 + Span::Day.ms();
    let is_here =
        |segment: &&Arc<Segment>| !segment.is_thinned && range.contains(&segment.key.window.start());
    let of_day: Vec<&Arc<Segment>> = segments.iter().filter(is_here).collect();
    let is_merged =
        |segment: &&Arc<Segment>| segment.span == Span::Day && KeptSegment::are_there(&kept, segment);
    !of_day.is_empty() && of_day.iter().all(is_merged)
}

#[cfg(test)]
mod tests;
