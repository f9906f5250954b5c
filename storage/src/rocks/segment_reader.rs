//! Reads the pages of one segment, in ascending order of series.

use std::cmp::Ordering;
use std::ops::RangeInclusive;
use std::sync::Arc;

use rocksdb::{DBRawIterator, ErrorKind, ReadTier};
use saturn_model::{GapAggregate, Histogram, SeriesColumns};

use super::{DATA, Rocks, is_damage, read_options};
use crate::codec::{self, DownsampledPart};
use crate::conflicts::Conflicts;
use crate::engine::archive::ArchiveRows as ArchivedRows;
use crate::error::StorageError;
use crate::inline;
use crate::segments::keys::{Segment, SegmentKey, SeriesKey, Span};
use crate::segments::mask::TombstoneMask;
use crate::segments::page::{EncodedValues, Page};

/// Maximum number of pages to step over before seeking. A step costs a fraction of a seek.
const STEPS_MAX: usize = 2;

/// A cursor over one segment's pages.
pub(crate) struct SegmentReader<'a> {
    rocks: &'a Rocks,
    segment: SegmentKey,
    /// The first millisecond after the segment's span.
    end: i64,
    rows: PageSource<'a>,
    position: CursorPosition,
    page: Page,
    values: Vec<f64>,
    histograms: Vec<Arc<Histogram>>,
    bytes_read: u64,
    /// If set, reads record the samples that conflict with those already in the columns.
    pub(crate) conflicts: Option<Conflicts>,
}

/// The source of a reader's pages.
enum PageSource<'a> {
    Table(DBRawIterator<'a>),
    Archive(ArchivedPages),
}

/// Pages of a day that is no longer on this disk, by their keys in the archive.
struct ArchivedPages {
    pages: Arc<ArchivedRows>,
    at: usize,
}

/// Length of the key suffix that `data` and the archive have in common: series and part.
const KEY_SUFFIX_BYTES: usize = SeriesKey::BYTES + 2;

impl PageSource<'_> {
    fn seek(&mut self, key: &[u8]) {
        match self {
            Self::Table(rows) => rows.seek(key),
            Self::Archive(rows) => {
                let wanted = &key[key.len() - KEY_SUFFIX_BYTES..];
                rows.at =
                    rows.pages.partition_point(|(page, _)| &page[page.len() - KEY_SUFFIX_BYTES..] < wanted);
            }
        }
    }

    fn next(&mut self) {
        match self {
            Self::Table(rows) => rows.next(),
            Self::Archive(rows) => rows.at += 1,
        }
    }

    fn key(&self) -> Option<&[u8]> {
        match self {
            Self::Table(rows) => rows.key(),
            Self::Archive(rows) => rows.pages.get(rows.at).map(|(key, _)| key.as_slice()),
        }
    }

    fn value(&self) -> Option<&[u8]> {
        match self {
            Self::Table(rows) => rows.value(),
            Self::Archive(rows) => rows.pages.get(rows.at).map(|(_, page)| page.as_slice()),
        }
    }

    fn status(&self) -> Result<(), rocksdb::Error> {
        match self {
            Self::Table(rows) => rows.status(),
            Self::Archive(_) => Ok(()),
        }
    }
}

/// One chunk of a series on disk.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ChunkInfo {
    /// The encoding of the values: the class in `docs/internals/codec-format.md`, or `histograms`.
    pub codec: &'static str,
    /// Number of samples.
    pub samples: usize,
    /// Timestamp of the first sample, in milliseconds.
    pub first_ms: i64,
    /// Timestamp of the last sample, in milliseconds.
    pub last_ms: i64,
    /// Bytes of the values; the times are shared between series.
    pub value_bytes: usize,
}

/// Whether the blocks that a read loads go into the block cache.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) enum CacheHint {
    /// The blocks are likely to be read again soon, so they are cached.
    ReadAgain,
    /// The blocks are not cached, so they displace nothing.
    ReadOnce,
}

/// The position of the cursor.
#[derive(Clone, Copy, PartialEq)]
enum CursorPosition {
    BeforeFirst,
    /// At this chunk of the parsed page; may be one past the last.
    Chunk(usize),
    End,
}

impl Rocks {
    /// A reader of one segment.
    pub(crate) fn segment_reader(&self, segment: &Segment, cache_hint: CacheHint) -> SegmentReader<'_> {
        let mut options = read_options();
        options.fill_cache(cache_hint == CacheHint::ReadAgain);
        if inline::is_attempt() {
            options.set_read_tier(ReadTier::BlockCache);
            options.set_background_purge_on_iterator_cleanup(true);
        }
        options.set_iterate_lower_bound(segment.key.data_prefix());
        options.set_iterate_upper_bound(segment.key.data_end());
        self.reader_of(segment, PageSource::Table(self.db.raw_iterator_cf_opt(self.family(DATA), options)))
    }

    /// Passes the pages of a segment to `each`, in order.
    pub(crate) fn each_page<E: From<StorageError>>(
        &self,
        segment: &Segment,
        mut each: impl FnMut(&[u8]) -> Result<(), E>,
    ) -> Result<(), E> {
        let mut reader = self.segment_reader(segment, CacheHint::ReadOnce);
        reader.rows.seek(&segment.key.data_prefix());
        while let Some(page) = reader.rows.value() {
            each(page)?;
            reader.rows.next();
        }
        Ok(reader.check_status()?)
    }

    /// A reader of some archived pages of a segment (`exchange/archived.rs`). The pages must be ascending, and
    /// from an object that begins at `start_ms`.
    pub(crate) fn archived_reader(
        &self,
        segment: &Segment,
        start_ms: i64,
        pages: Arc<ArchivedRows>,
    ) -> SegmentReader<'_> {
        let mut reader = self.reader_of(segment, PageSource::Archive(ArchivedPages { pages, at: 0 }));
        reader.page = Page::new(start_ms);
        reader
    }

    fn reader_of<'a>(&'a self, segment: &Segment, rows: PageSource<'a>) -> SegmentReader<'a> {
        SegmentReader {
            rocks: self,
            segment: segment.key,
            end: segment.end(),
            rows,
            position: CursorPosition::BeforeFirst,
            page: Page::new(segment.key.window.start()),
            values: Vec::new(),
            histograms: Vec::new(),
            bytes_read: 0,
            conflicts: None,
        }
    }
}

impl SegmentReader<'_> {
    /// Adds the samples of `series` in `range` (milliseconds) that `mask` does not hide to `columns`. Series
    /// must be read in ascending order, and the segment's row must list them.
    pub(crate) fn read(
        &mut self,
        series: &SeriesKey,
        ordinal: u32,
        range: &RangeInclusive<i64>,
        mask: &TombstoneMask,
        columns: &mut SeriesColumns,
    ) -> Result<(), StorageError> {
        let masked = mask.hides_some_of(ordinal).then_some((mask, ordinal));
        self.each_chunk(series, |reader, at| reader.add(at, range, masked, columns))
    }

    /// Like [`SegmentReader::read`], for all samples of a series. Also returns the values of its chunks as they are stored.
    pub(crate) fn read_encoded(
        &mut self,
        series: &SeriesKey,
        columns: &mut SeriesColumns,
    ) -> Result<Vec<EncodedValues>, StorageError> {
        let mut chunks = Vec::new();
        self.each_chunk(series, |reader, at| {
            reader.add(at, &(i64::MIN..=i64::MAX), None, columns)?;
            let len = reader.page.times(at).map_or(0, <[i64]>::len);
            chunks.push(EncodedValues { len, bytes: reader.page.value_bytes(at).to_vec() });
            Ok(())
        })?;
        Ok(chunks)
    }

    /// Whether a page has `series`, or one with the same shortened key. Series must be looked up in ascending
    /// order.
    pub(crate) fn contains(&mut self, series: &SeriesKey) -> Result<bool, StorageError> {
        Ok(self.find(series)?.is_some())
    }

    /// Adds the downsampled data of `series` for at least the days of `range`, with the requested aggregate.
    /// Has the same preconditions as [`SegmentReader::read`].
    pub(crate) fn read_downsampled(
        &mut self,
        (series, range): (&SeriesKey, &RangeInclusive<i64>),
        aggregate: Option<GapAggregate>,
        columns: &mut SeriesColumns,
    ) -> Result<(), StorageError> {
        let day = Span::Day.ms();
        let (from, to) = (range.start().saturating_sub(day), range.end().saturating_add(day));
        self.each_chunk(series, |reader, at| {
            let corrupt = |reader: &Self| reader.corrupt("downsampled data is damaged");
            let (first, last) = reader.page.bounds(at).ok_or_else(|| corrupt(reader))?;
            if last < from || to < first {
                return Ok(());
            }
            reader.page.decode_downsampled(at, aggregate, columns).ok_or_else(|| corrupt(reader))
        })
    }

    /// Passes the downsampled chunks of `series` to `each`. Has the same preconditions as
    /// [`SegmentReader::read`].
    pub(crate) fn copy_chunks(
        &mut self,
        series: &SeriesKey,
        mut each: impl FnMut(DownsampledPart),
    ) -> Result<(), StorageError> {
        self.each_chunk(series, |reader, at| {
            let timestamps: Option<Arc<[i64]>> = reader.page.times(at).map(Into::into);
            let timestamps = timestamps.ok_or_else(|| reader.corrupt("timestamps are damaged"))?;
            let range = 0..timestamps.len();
            each(DownsampledPart { timestamps, bytes: reader.page.value_bytes(at).into(), range });
            Ok(())
        })
    }

    /// Calls `each` for every chunk of `series`.
    fn each_chunk(
        &mut self,
        series: &SeriesKey,
        mut each: impl FnMut(&mut Self, usize) -> Result<(), StorageError>,
    ) -> Result<(), StorageError> {
        let Some(mut at) = self.find(series)? else {
            // Skipping the series would lose data silently.
            return Err(self.corrupt("a series is missing"));
        };
        loop {
            self.page.load(at, self.rows.value().expect("the cursor is at the parsed page"));
            each(self, at)?;
            at += 1;
            self.position = CursorPosition::Chunk(at);
            if at < self.page.len() {
                if !self.page.continues(at) {
                    return Ok(());
                }
                continue;
            }
            if !self.page.continues_in_next() {
                return Ok(());
            }
            if !self.step()? || self.page.compare(0, series) != Ordering::Equal {
                return Err(self.corrupt("a part of a series is missing"));
            }
            at = 0;
        }
    }

    /// Bytes of the pages read so far.
    pub(crate) fn bytes_read(&self) -> u64 {
        self.bytes_read
    }

    /// Describes each chunk of `series`. Has the same preconditions as [`SegmentReader::read`].
    pub(crate) fn describe(
        &mut self,
        series: &SeriesKey,
        mut each: impl FnMut(ChunkInfo),
    ) -> Result<(), StorageError> {
        self.each_chunk(series, |reader, at| {
            each(reader.describe_chunk(at)?);
            Ok(())
        })
    }

    fn describe_chunk(&mut self, at: usize) -> Result<ChunkInfo, StorageError> {
        let bytes = self.page.value_bytes(at);
        let value_bytes = bytes.len();
        let codec = if self.page.has_histograms(at) { Some("histograms") } else { codec::class_name(bytes) };
        let codec = codec.ok_or_else(|| self.corrupt("values are damaged"))?;
        let times =
            self.page.times(at).map(|times| (times.len(), times.first().copied(), times.last().copied()));
        let Some((samples, Some(first), Some(last))) = times else {
            return Err(self.corrupt("timestamps are damaged"));
        };
        Ok(ChunkInfo { codec, samples, first_ms: first, last_ms: last, value_bytes })
    }

    /// Adds the visible samples of chunk `at` that lie in `range`.
    fn add(
        &mut self,
        at: usize,
        range: &RangeInclusive<i64>,
        mask: Option<(&TombstoneMask, u32)>,
        columns: &mut SeriesColumns,
    ) -> Result<(), StorageError> {
        match self.page.bounds(at) {
            Some((first, last)) if last < *range.start() || *range.end() < first => return Ok(()),
            Some(_) => {}
            None => return Err(self.corrupt("timestamps are damaged")),
        }
        let Some(times) = self.page.times(at) else {
            return Err(self.corrupt("timestamps are damaged"));
        };
        let from = times.partition_point(|t| t < range.start());
        let to = times.partition_point(|t| t <= range.end()).max(from);
        if from == to {
            return Ok(());
        }
        let is_next = columns.timestamps.last().is_none_or(|last| *last < times[from]);
        let count = times.len();
        if self.page.has_histograms(at) {
            self.histograms.clear();
            let decoded = self.page.decode_histograms(at, &mut self.histograms);
            if decoded.is_none() || self.histograms.len() != count {
                return Err(self.corrupt("histograms are damaged"));
            }
            let times = &self.page.times(at).expect("they were just decoded")[from..to];
            let histograms = &self.histograms[from..to];
            let mut merge = |times: &[i64], histograms: &[Arc<Histogram>]| {
                self.conflicts.iter_mut().for_each(|found| found.find_histograms(columns, times, histograms));
                columns.merge_histograms(times, histograms);
            };
            match mask {
                Some((mask, ordinal)) => mask.visible(ordinal, times, histograms, merge),
                None => merge(times, histograms),
            }
            return Ok(());
        }
        if is_next && mask.is_none() && columns.histograms.timestamps.is_empty() {
            // Fast path for the usual chunk: decode the values directly into the output column.
            let times = self.page.times(at).expect("they were just decoded");
            columns.timestamps.extend_from_slice(&times[from..to]);
            let decoded = self.page.decode_values(at, from..to, &mut columns.values);
            if decoded.is_none() || columns.values.len() != columns.timestamps.len() {
                return Err(self.corrupt("values are damaged"));
            }
            return Ok(());
        }
        self.values.clear();
        let decoded = self.page.decode_values(at, from..to, &mut self.values);
        if decoded.is_none() || self.values.len() != to - from {
            return Err(self.corrupt("values are damaged"));
        }
        let times = &self.page.times(at).expect("they were just decoded")[from..to];
        let mut merge = |times: &[i64], values: &[f64]| {
            self.conflicts.iter_mut().for_each(|found| found.find(columns, times, values));
            columns.merge(times, values);
        };
        match mask {
            Some((mask, ordinal)) => mask.visible(ordinal, times, &self.values, merge),
            None => merge(times, &self.values),
        }
        Ok(())
    }

    /// Moves the cursor to the page with `series`, and returns the index of its first chunk there.
    fn find(&mut self, series: &SeriesKey) -> Result<Option<usize>, StorageError> {
        for _ in 0..STEPS_MAX {
            if let Some(found) = self.find_in_page(series) {
                return Ok(found);
            }
            if !matches!(self.position, CursorPosition::Chunk(_)) {
                break;
            }
            // The next page may be damaged, and hold only other series.
            self.rows.next();
            if self.rows.status().is_err() {
                self.position = CursorPosition::BeforeFirst;
                break;
            }
            if !self.load()? {
                break;
            }
        }
        if let Some(found) = self.find_in_page(series) {
            return Ok(found);
        }
        if self.position == CursorPosition::End {
            return Ok(None);
        }
        // Seek forwards, because `seek_for_prev` would read the following file, which may be corrupt.
        self.rows.seek(&self.segment.data_key(*series, 0));
        self.load()?;
        Ok(self.find_in_page(series).flatten())
    }

    /// Searches the current page. Returns `None` if the series can only be in a later page, and `Some(None)`
    /// if it does not exist.
    fn find_in_page(&mut self, series: &SeriesKey) -> Option<Option<usize>> {
        let CursorPosition::Chunk(from) = self.position else {
            return None;
        };
        for at in from..self.page.len() {
            match self.page.compare(at, series) {
                Ordering::Less => {}
                Ordering::Equal => return Some(Some(at)),
                Ordering::Greater => return Some(None),
            }
        }
        None
    }

    /// Moves to the next page. Returns whether there is one.
    fn step(&mut self) -> Result<bool, StorageError> {
        self.rows.next();
        self.load()
    }

    fn load(&mut self) -> Result<bool, StorageError> {
        let Some(bytes) = self.rows.value() else {
            self.position = CursorPosition::End;
            return self.check_status().map(|()| false);
        };
        self.bytes_read += bytes.len() as u64;
        if self.page.parse_directory(bytes).is_none() {
            self.position = CursorPosition::End;
            return Err(self.corrupt("a page is damaged"));
        }
        self.position = CursorPosition::Chunk(0);
        Ok(true)
    }

    fn check_status(&self) -> Result<(), StorageError> {
        match self.rows.status() {
            // The block cache lacks a block.
            Err(error) if error.kind() == ErrorKind::Incomplete && !inline::may_block() => {
                Err(StorageError::Cancelled)
            }
            Err(error) if is_damage(&error) => Err(self.corrupt(&error.into_string())),
            status => status.map_err(|error| self.rocks.error("read", error)),
        }
    }

    fn corrupt(&self, what: &str) -> StorageError {
        if matches!(self.rows, PageSource::Table(_)) {
            self.rocks.suspects.add_segment(self.segment);
        }
        let SegmentKey { window, segment, shard } = self.segment;
        let page = self.rows.key().map(hex::encode).unwrap_or_default();
        self.rocks.inconsistent(format!(
            "{what} in segment {segment} of shard {shard}, {} to {} ms, page {page}",
            window.start(),
            self.end - 1
        ))
    }
}
