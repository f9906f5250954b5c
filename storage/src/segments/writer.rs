//! Writes a segment: cuts one shard's samples of one span into chunks, and packs those into pages.
//!
//! Flushes and compactions both write through this file, so a segment's bytes depend only on its samples.
//! Series come in the order of their [`SeriesKey`].

use std::ops::Range;
use std::path::PathBuf;
use std::sync::Arc;

use roaring::RoaringBitmap;
use saturn_model::Histogram;

use crate::codec;
use crate::error::StorageError;
use crate::exchange::hash::SeriesHash;
use crate::rocks::{Rocks, TableWriter};
use crate::segments::downsampling::DownsampledSamples;
use crate::segments::keys::{Segment, SegmentFlags, SegmentKey, SeriesKey, Span, Window};
use crate::segments::page::{CHUNK_SAMPLES_MAX, EncodedValues, FinishedPage, PageWriter};

/// Maximum number of samples of one series in a segment: one per millisecond of a 2 h window. This lets pages
/// number its chunks.
pub(crate) const SERIES_SAMPLES_MAX: usize = if cfg!(test) { 20_000 } else { 7_200_000 };

/// The floats and histograms of one series. Timestamps are strictly ascending, and none occurs in both.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Samples<'a> {
    pub(crate) floats: (&'a [i64], &'a [f64]),
    pub(crate) histograms: (&'a [i64], &'a [Arc<Histogram>]),
}

impl<'a> Samples<'a> {
    pub(crate) fn of(columns: &'a saturn_model::SeriesColumns) -> Self {
        let histograms = &columns.histograms;
        Self {
            floats: (&columns.timestamps, &columns.values),
            histograms: (&histograms.timestamps, &histograms.values),
        }
    }
}

/// A table file that is only created with its first row. All of its segments have the same window.
pub(crate) struct LazyTable<'a> {
    file: LazyFile<'a>,
    pages: PageWriter,
}

struct LazyFile<'a> {
    rocks: &'a Rocks,
    path: PathBuf,
    table: Option<TableWriter<'a>>,
}

impl<'a> LazyTable<'a> {
    pub(crate) fn new(rocks: &'a Rocks, path: PathBuf, window: Window) -> Self {
        Self { file: LazyFile { rocks, path, table: None }, pages: PageWriter::new(window.start()) }
    }

    /// Adds a page that another node has written.
    pub(crate) fn put(&mut self, segment: SegmentKey, page: &FinishedPage) -> Result<(), StorageError> {
        self.file.put(segment, page)
    }

    /// Completes and syncs the file. Returns its path and size in bytes, or `None` if it had no rows.
    pub(crate) fn finish(self) -> Result<Option<(PathBuf, u64)>, StorageError> {
        self.file.table.map(TableWriter::finish).transpose()
    }
}

impl LazyFile<'_> {
    fn put(&mut self, segment: SegmentKey, page: &FinishedPage) -> Result<(), StorageError> {
        let table = match &mut self.table {
            Some(table) => table,
            None => self.table.insert(self.rocks.table(self.path.clone())?),
        };
        table.put(&segment.data_key(page.series, page.part), &page.bytes)
    }
}

/// Cuts all samples of a series into chunks, and passes each completed page to `put`.
pub(crate) fn push_samples(
    pages: &mut PageWriter,
    series: SeriesKey,
    samples: Samples<'_>,
    mut put: impl FnMut(FinishedPage) -> Result<(), StorageError>,
) -> Result<(), StorageError> {
    let mut part = 0;
    let (timestamps, values) = samples.floats;
    for (timestamps, values) in timestamps.chunks(CHUNK_SAMPLES_MAX).zip(values.chunks(CHUNK_SAMPLES_MAX)) {
        pages.push(series, part, timestamps, values).map_or(Ok(()), &mut put)?;
        part += 1;
    }
    let (mut timestamps, mut histograms) = samples.histograms;
    while !histograms.is_empty() {
        let (len, numbers) = codec::next_chunk(histograms);
        let chunk = (&timestamps[..len], &histograms[..len]);
        pages.push_histograms((series, part), chunk.0, chunk.1, numbers).map_or(Ok(()), &mut put)?;
        (timestamps, histograms) = (&timestamps[len..], &histograms[len..]);
        part += 1;
    }
    Ok(())
}

/// Sums the hashes of a segment's samples for each period of its span.
pub(crate) struct PeriodChecksums {
    start: i64,
    span: Span,
    /// `None` for a period without samples.
    sums: Vec<Option<u64>>,
}

impl PeriodChecksums {
    pub(crate) fn new(window: Window, span: Span) -> Self {
        Self { start: window.start(), span, sums: Vec::new() }
    }

    pub(crate) fn add(&mut self, series: SeriesKey, samples: Samples<'_>) {
        let hash = SeriesHash::of(series.fingerprint());
        let (floats, histograms) = (samples.floats, samples.histograms);
        let sum = |all: u64, (_, hash): (i64, u64)| all.wrapping_add(hash);
        self.add_sums(floats.0, |at| hash.floats((&floats.0[at.clone()], &floats.1[at])).fold(0, sum));
        self.add_sums(histograms.0, |at| {
            hash.histograms((&histograms.0[at.clone()], &histograms.1[at])).fold(0, sum)
        });
    }

    /// The timestamps must ascend. `sum_of` sums the hashes of the samples at some positions.
    fn add_sums(&mut self, timestamps: &[i64], sum_of: impl Fn(Range<usize>) -> u64) {
        let length = self.span.checksum_ms();
        let period_of = |offset: i64| usize::try_from(offset / length).expect("samples lie in the span");
        self.sums.resize(period_of(self.span.ms()), None);

        let mut from = 0;
        while let Some(first) = timestamps.get(from) {
            let end = first - (first - self.start) % length + length;
            let to = from + timestamps[from..].iter().take_while(|time| **time < end).count();
            let sum = self.sums[period_of(first - self.start)].get_or_insert(0);
            *sum = sum.wrapping_add(sum_of(from..to));
            from = to;
        }
    }

    /// The sums from the period of the first sample to that of the last, if there are any samples.
    pub(crate) fn finish<T: FromIterator<u64>>(self) -> Option<T> {
        let first = self.sums.iter().position(Option::is_some)?;
        let last = self.sums.iter().rposition(Option::is_some)?;
        Some(self.sums[first..=last].iter().map(|sum| sum.unwrap_or(0)).collect())
    }
}

/// Writes one segment into a table.
pub(crate) struct SegmentWriter<'t, 'a> {
    table: &'t mut LazyTable<'a>,
    written: Segment,
    checksums: PeriodChecksums,
}

impl<'t, 'a> SegmentWriter<'t, 'a> {
    pub(crate) fn new(table: &'t mut LazyTable<'a>, key: SegmentKey, span: Span) -> Self {
        let written = Segment {
            key,
            span,
            samples: 0,
            first_ms: i64::MAX,
            last_ms: i64::MIN,
            ordinals: RoaringBitmap::new(),
            is_downsampled: false,
            flags: SegmentFlags::default(),
            checksums: None,
        };
        Self { table, written, checksums: PeriodChecksums::new(key.window, span) }
    }

    /// Adds all samples of a series in the span, at least one and at most [`SERIES_SAMPLES_MAX`]. Series must
    /// come in ascending order.
    pub(crate) fn push(
        &mut self,
        series: SeriesKey,
        ordinal: u32,
        samples: Samples<'_>,
    ) -> Result<(), StorageError> {
        let LazyTable { file, pages } = &mut *self.table;
        push_samples(pages, series, samples, |page| file.put(self.written.key, &page))?;
        self.add_raw(series, ordinal, samples);
        Ok(())
    }

    /// Like [`Self::push`], but copies the values from `chunks`, which must hold exactly these samples.
    pub(crate) fn push_encoded(
        &mut self,
        series: SeriesKey,
        ordinal: u32,
        samples: Samples<'_>,
        chunks: &[EncodedValues],
    ) -> Result<(), StorageError> {
        let mut floats = 0..0;
        let mut histograms = 0..0;
        for (part, chunk) in (0..).zip(chunks) {
            let mut size = chunk.len;
            let timestamps = if codec::is_histograms(&chunk.bytes) {
                histograms = histograms.end..histograms.end + chunk.len;
                size = codec::next_chunk(&samples.histograms.1[histograms.clone()]).1;
                &samples.histograms.0[histograms.clone()]
            } else {
                floats = floats.end..floats.end + chunk.len;
                &samples.floats.0[floats.clone()]
            };

            if let Some(page) = self.table.pages.push_encoded(series, part, timestamps, &chunk.bytes, size) {
                self.table.file.put(self.written.key, &page)?;
            }
        }

        self.add_raw(series, ordinal, samples);
        Ok(())
    }

    fn add_raw(&mut self, series: SeriesKey, ordinal: u32, samples: Samples<'_>) {
        self.add(ordinal, samples.floats.0);
        self.add(ordinal, samples.histograms.0);
        self.checksums.add(series, samples);
    }

    /// Adds the downsampled data of a series in the span, starting at `part`. Series must come in ascending
    /// order, with floats before histograms. Returns the next part number.
    pub(crate) fn push_downsampled(
        &mut self,
        (series, mut part): (SeriesKey, u16),
        ordinal: u32,
        downsampled: &DownsampledSamples,
    ) -> Result<u16, StorageError> {
        for chunk in downsampled.chunks() {
            let columns = (&downsampled.columns, chunk.start);
            let timestamps = &downsampled.timestamps[chunk];
            if let Some(page) = self.table.pages.push_downsampled((series, part), timestamps, columns) {
                self.table.file.put(self.written.key, &page)?;
            }
            part += 1;
        }
        self.add(ordinal, &downsampled.timestamps);
        Ok(part)
    }

    /// Updates the segment's statistics with samples of a series.
    fn add(&mut self, ordinal: u32, timestamps: &[i64]) {
        if let (Some(first), Some(last)) = (timestamps.first(), timestamps.last()) {
            self.written.samples += timestamps.len() as u64;
            self.written.first_ms = self.written.first_ms.min(*first);
            self.written.last_ms = self.written.last_ms.max(*last);
            self.written.ordinals.insert(ordinal);
        }
    }

    /// Adds another ordinal of the series that was pushed last.
    pub(crate) fn add_ordinal(&mut self, ordinal: u32) {
        self.written.ordinals.insert(ordinal);
    }

    /// Completes the segment. Returns `None` if nothing was added.
    pub(crate) fn finish(self) -> Result<Option<Segment>, StorageError> {
        let written = self.finish_even_if_empty()?;
        Ok((!written.ordinals.is_empty()).then_some(written))
    }

    /// Completes the segment, even if nothing was added.
    pub(crate) fn finish_even_if_empty(mut self) -> Result<Segment, StorageError> {
        if let Some(page) = self.table.pages.finish(None) {
            self.table.file.put(self.written.key, &page)?;
        }
        self.written.ordinals.optimize();
        self.written.checksums = self.checksums.finish();
        Ok(self.written)
    }
}
