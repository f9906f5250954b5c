//! The read path of one shard: merges the samples of its series, one series at a time.
//!
//! A [`Scan`] visits the series in segment order, with a cursor in each segment that the range touches. So it
//! reads a segment once, from front to back, and holds only one series in memory. For a few series at a time,
//! it copies the in-memory samples and the list of live segments under the shard's lock. It reads segments
//! without any lock, because they never change. A flush replaces the head with segments atomically, and each
//! series is read at one point in time, so no sample is missed or duplicated.

mod archive;
mod archived_source;
mod downsampled_source;
mod estimate;
mod stream;
mod tier_choice;

use std::ops::{Range, RangeInclusive};
use std::sync::Arc;

use roaring::RoaringBitmap;
use saturn_model::{Fingerprint, Labels, QueryWindows, SeriesColumns, Tier, UnreadRange, is_retraction};

use crate::engine::store::Store;
use crate::error::StorageError;
use crate::head::excerpt::{Excerpt, Segments, merge_samples};
use crate::head::shard::{Head, Shard};
use crate::head::table::Projection;
use crate::rocks::{CacheHint, SegmentReader};
use crate::segments::disk_index;
use crate::segments::keys::{CompactionScope, Segment, SeriesKey, Span, TierSegment, Tombstone, touching};
use crate::segments::mask::TombstoneMask;
use archived_source::ArchivedSource;
pub(crate) use archived_source::needs_archive;
use downsampled_source::{DownsampledSource, ReadHints, SeriesDay};
pub(crate) use estimate::estimate;
pub use stream::{NeededSamples, SeriesReader, SeriesStream};

/// The number of series that are copied from memory per acquisition of the shard's lock.
const SERIES_PER_LOCK: usize = 64;
/// The number of series whose labels are looked up together.
const SERIES_PER_LOOKUP: usize = 1024;

/// A cursor over merged, visible samples.
pub(crate) struct Scan<'a> {
    store: &'a Store,
    shard: Arc<Shard>,
    range: RangeInclusive<i64>,
    blocks: CacheHint,
    /// The series in segment order. A series that was evicted and came back has one entry per ordinal.
    series: Vec<(SeriesKey, u32)>,
    /// The index of the next series.
    at: usize,
    /// The in-memory samples of the series from `at` to `copied_to`.
    excerpt: Excerpt,
    copied_to: usize,
    /// Those of the current series.
    in_memory: SeriesColumns,
    /// Whether older samples than the newest of a series may be omitted.
    only_newest: bool,
    /// Builds the labels of in-memory series, if all have the same tenant.
    projection: Option<Projection>,
    /// Whether in-memory series need their labels otherwise.
    needs_labels: bool,
    /// The windows that the query evaluates, and the tier that serves them.
    hints: ReadHints,
    /// Labels of the series from `labels_from` on. `None` for series that retention has removed.
    labels: Vec<Option<Labels>>,
    labels_from: usize,
    segments: Arc<Vec<Arc<Segment>>>,
    tombstones: Arc<Vec<Arc<Tombstone>>>,
    sources: Vec<SegmentSource<'a>>,
    /// The index of the first series whose archived pages have not been fetched.
    fetched_to: usize,
    /// Cursors over the downsampled data of the days of `sources`.
    tiers: Vec<DownsampledSource<'a>>,
    /// The raw samples of a series on days on which it is downsampled.
    late: SeriesColumns,
    /// Whether the segments that have only downsampled data are ignored.
    is_raw_only: bool,
}

struct SegmentSource<'a> {
    segment: Arc<Segment>,
    mask: TombstoneMask,
    /// The segment's reader, opened on first use.
    reader: Option<SegmentReader<'a>>,
    /// Indexes of the [`Scan::tiers`] that may replace the raw samples. The first one that has a series is
    /// used.
    tiers: Vec<usize>,
    /// The other sources of the same day, if this one or they span the whole day.
    same_day: Vec<usize>,
    /// The raw samples that the archive has of a downsampled day, in each of its objects.
    archived: Vec<ArchivedSource<'a>>,
    /// Set if the read needs this day's raw samples from the archive, and did not get them.
    unread: UnreadRange,
}

impl<'a> Scan<'a> {
    /// Creates a scan over those of `series` (in segment order) that have samples in `range` (milliseconds).
    pub(crate) fn new(
        store: &'a Store,
        shard: Arc<Shard>,
        series: Vec<(SeriesKey, u32)>,
        range: RangeInclusive<i64>,
        blocks: CacheHint,
    ) -> Self {
        Self {
            store,
            shard,
            range,
            blocks,
            series,
            at: 0,
            excerpt: Excerpt::default(),
            copied_to: 0,
            in_memory: SeriesColumns::default(),
            only_newest: false,
            projection: None,
            needs_labels: true,
            hints: ReadHints::default(),
            labels: Vec::new(),
            labels_from: 0,
            segments: Arc::default(),
            tombstones: Arc::default(),
            sources: Vec::new(),
            fetched_to: 0,
            tiers: Vec::new(),
            late: SeriesColumns::default(),
            is_raw_only: false,
        }
    }

    /// Skips the labels of in-memory series, for callers that identify series by fingerprint.
    pub(crate) fn without_labels(self) -> Self {
        Self { needs_labels: false, ..self }
    }

    /// Sets whether the segments that have only downsampled data are ignored.
    pub(crate) fn with_raw_only(self, is_raw_only: bool) -> Self {
        Self { is_raw_only, ..self }
    }

    /// Sets the windows that the query evaluates, which allows reading downsampled data.
    fn with_windows(self, windows: Option<QueryWindows>) -> Self {
        Self { hints: ReadHints::of(windows), ..self }
    }

    /// Moves to another shard, and keeps the buffers. The caller then adds the series.
    fn restart(&mut self, shard: Arc<Shard>, blocks: CacheHint) {
        (self.shard, self.blocks, self.only_newest) = (shard, blocks, false);
        (self.at, self.copied_to, self.labels_from) = (0, 0, 0);
        self.series.clear();
        self.labels.clear();
    }

    /// Replaces `columns` with the next series that has samples. Returns `None` at the end.
    pub(crate) fn next_into(
        &mut self,
        columns: &mut SeriesColumns,
    ) -> Result<Option<Fingerprint>, StorageError> {
        while let Some((key, _)) = self.series.get(self.at).copied() {
            if self.at >= self.labels_from + self.labels.len() {
                self.look_up_labels()?;
            }
            if self.at >= self.copied_to {
                self.copy_from_memory();
            }
            let same = self.at..self.at + same_series(&self.series[self.at..]);
            columns.clear_samples();
            self.in_memory.clear_samples();
            if self.excerpt.take(same.end, &self.range, &mut self.in_memory) == Segments::Needed
                && !self.sources.is_empty()
            {
                self.read_segments(same.clone(), columns)?;
            }
            if columns.is_empty() {
                std::mem::swap(columns, &mut self.in_memory);
            } else {
                merge_samples(columns, &self.in_memory);
            }
            self.at = same.end;
            if columns.is_empty() {
                continue;
            }
            columns.pad_omitted();
            // A series that retention has removed may still have samples. It has no labels and is skipped.
            let labels = &mut self.labels[same.start - self.labels_from..same.end - self.labels_from];
            if let Some(labels) = labels.iter_mut().find_map(Option::take) {
                columns.labels = labels;
                return Ok(Some(key.fingerprint()));
            }
        }
        Ok(None)
    }

    /// Looks up the labels of the next batch of series.
    fn look_up_labels(&mut self) -> Result<(), StorageError> {
        let mut to = self.series.len().min(self.at + SERIES_PER_LOOKUP);
        to += same_series(&self.series[to - 1..]) - 1;
        let some = &self.series[self.at..to];
        self.labels.clear();
        self.labels_from = self.at;

        let mut unknown = RoaringBitmap::from_iter(some.iter().map(|(_, ordinal)| *ordinal));
        if !self.needs_labels {
            unknown -= self.shard.index.read().ordinals();
        }
        let projection = self.projection.as_mut();
        let described =
            disk_index::some_labels_of(self.store, &self.shard, &unknown, projection, CacheHint::ReadAgain)?;
        let empty = Labels::default();
        self.labels.extend(some.iter().map(|(_, ordinal)| {
            match described.binary_search_by_key(ordinal, |series| series.ordinal) {
                Ok(at) => Some(described[at].labels.clone()),
                Err(_) => (!unknown.contains(*ordinal)).then(|| empty.clone()),
            }
        }));
        Ok(())
    }

    /// Copies the in-memory samples of the next batch of series, and the list of live segments at the same
    /// point in time.
    fn copy_from_memory(&mut self) {
        let mut to = self.series.len().min(self.at + SERIES_PER_LOCK);
        // All ordinals of a series must be copied at the same point in time.
        to += same_series(&self.series[to - 1..]) - 1;
        let some = &self.series[self.at..to];
        self.copied_to = to;
        self.excerpt.clear();

        let head = self.shard.head.lock();
        let newest_range = self.only_newest.then(|| after_segments(&head, &self.range));
        let ordinals = some.iter().map(|(_, ordinal)| *ordinal);
        if self.only_newest {
            head.samples.prefetch_newest(ordinals);
        } else {
            head.samples.prefetch(ordinals.clone());
            head.samples.prefetch_blocks(ordinals, *self.range.start());
        }
        let mut number = self.at;
        for same in some.chunk_by(|a, b| a.0 == b.0) {
            match newest_range.as_ref().and_then(|range| newest_sample(&head, same, range)) {
                Some(sample) => self.excerpt.add_newest(number, sample),
                None => same
                    .iter()
                    .for_each(|(_, ordinal)| self.excerpt.add(number, &head, *ordinal, &self.range)),
            }
            number += same.len();
        }

        let is_current =
            Arc::ptr_eq(&self.segments, &head.segments) && Arc::ptr_eq(&self.tombstones, &head.tombstones);
        if self.at == 0 || !is_current {
            self.segments = Arc::clone(&head.segments);
            self.tombstones = Arc::clone(&head.tombstones);
            let tiers = Arc::clone(&head.tier_data);
            drop(head);
            self.open_sources(&tiers);
        }
    }

    /// Replaces the cursors with those of the current segments.
    fn open_sources(&mut self, tiers: &[TierSegment]) {
        let (start, end) = (*self.range.start(), *self.range.end());
        self.sources.clear();
        self.fetched_to = self.at;
        self.tiers.clear();
        // Segments are in time order, so most merges of columns only append.
        for (at, segment) in touching(&self.segments, start, end) {
            if self.is_raw_only && segment.is_downsampled {
                continue;
            }

            let mut position = |tiers: &TierSegment| {
                let known = self.tiers.iter().rposition(|source| source.reads_segment(tiers));
                known.unwrap_or_else(|| {
                    self.tiers.push(DownsampledSource::new(self.store, self.hints, tiers, self.blocks));
                    self.tiers.len() - 1
                })
            };
            let tiers = self.hints.tier_segments_for((at, &self.segments), tiers);
            let tiers = tiers.into_iter().map(&mut position).collect();
            let (segment, mask) = (Arc::clone(segment), TombstoneMask::new(&self.tombstones, segment));
            let (position, mut same_day) = (self.sources.len(), Vec::new());
            let earlier = self.sources.iter_mut().enumerate().rev();
            for (at, other) in earlier.take_while(|(_, other)| {
                CompactionScope::of(Span::Day, &other.segment) == CompactionScope::of(Span::Day, &segment)
            }) {
                if other.segment.span == Span::Day || segment.span == Span::Day {
                    other.same_day.push(position);
                    same_day.push(at);
                }
            }
            self.sources.push(SegmentSource {
                segment,
                mask,
                reader: None,
                tiers,
                same_day,
                archived: Vec::new(),
                unread: UnreadRange::default(),
            });
        }
    }

    /// Adds the samples that segments have of the series with these ordinals.
    fn read_segments(&mut self, same: Range<usize>, columns: &mut SeriesColumns) -> Result<(), StorageError> {
        let position = same.start - self.labels_from..same.end - self.labels_from;
        let times = [self.in_memory.timestamps.first(), self.in_memory.histograms.timestamps.first()];
        // Downsampled data cannot be used from the first in-memory sample on, because that sample may be
        // late.
        let first_in_memory = times.into_iter().flatten().copied().min().unwrap_or(i64::MAX);
        self.fetch_archived()?;
        self.late.clear_samples();
        // The end of the last day on which the series is downsampled, and whether any such day has raw samples, too.
        let (mut downsampled_until, mut is_mixed) = (i64::MIN, false);
        for at in 0..self.sources.len() {
            let series = &self.series[same.clone()];
            let own = |source: &SegmentSource<'_>| {
                series.iter().find(|(_, ordinal)| source.segment.ordinals.contains(*ordinal)).copied()
            };
            let Some((key, ordinal)) = own(&self.sources[at]) else { continue };
            let others = self.sources[at]
                .same_day
                .iter()
                .map(|other| &self.sources[*other])
                .filter(|other| own(other).is_some());
            let (is_shared, is_late) = others
                .fold((false, false), |(_, is_late), other| (true, is_late || other.segment.is_downsampled));
            let source = &self.sources[at];
            let has_more = is_shared || first_in_memory < source.segment.end();
            let read = if source.segment.is_downsampled {
                let has_raw = has_more || !source.archived.is_empty();
                (downsampled_until, is_mixed) = (source.segment.end(), is_mixed || has_raw);
                self.read_downsampled(at, (&key, ordinal), has_raw, columns)
            } else if is_late {
                let range = whole_periods(&self.range);
                self.sources[at].read_all((self.store, self.blocks), (&key, ordinal), &range, &mut self.late)
            } else {
                self.read_raw(at, (&key, ordinal), has_more, columns)
            };
            read.map_err(|error| {
                if matches!(error, StorageError::Corrupt { .. }) {
                    self.store.metrics.corrupt_reads.inc();
                }
                let in_memory = self.shard.index.read().get(ordinal).map(|known| known.labels());
                let labels = self.labels[position.clone()].iter().flatten().next();
                match in_memory.as_ref().or(labels) {
                    Some(labels) => error.with_series(labels),
                    None => error,
                }
            })?;
        }
        if first_in_memory < downsampled_until {
            merge_samples(&mut self.late, &self.in_memory);
            self.in_memory.clear_samples();
        }
        if is_mixed {
            columns.merge_downsampled(&self.late);
            columns.clip(*self.range.start(), *self.range.end(), self.hints.has_windows());
        }
        Ok(())
    }

    /// Adds the samples of a raw segment, or the downsampled data that replaces them. `has_more` says whether
    /// the series has other samples on that day.
    fn read_raw(
        &mut self,
        at: usize,
        (key, ordinal): (&SeriesKey, u32),
        has_more: bool,
        columns: &mut SeriesColumns,
    ) -> Result<(), StorageError> {
        let SegmentSource { segment, mask, reader, tiers, .. } = &mut self.sources[at];
        let mut read_all = |range: &RangeInclusive<i64>, columns: &mut SeriesColumns| {
            let reader = reader.get_or_insert_with(|| self.store.rocks.segment_reader(segment, self.blocks));
            reader.read(key, ordinal, range, mask, columns)
        };
        let tiers = tiers.iter().copied().find(|at| self.tiers[*at].has(ordinal));
        if let Some(tiers) = tiers.filter(|_| !has_more && !mask.hides_some_of(ordinal))
            && self.tiers[tiers].read(
                SeriesDay { key, ordinal, day: segment, mask },
                &self.range,
                columns,
                &mut read_all,
            )?
        {
            return Ok(());
        }
        read_all(&self.range, columns)
    }

    /// Adds the downsampled data of a day. Its raw samples from the archive go to [`Scan::late`]. `has_raw`
    /// says whether there may be any raw samples; distinguishing those from duplicates requires whole periods
    /// of the finest tier.
    fn read_downsampled(
        &mut self,
        at: usize,
        (key, ordinal): (&SeriesKey, u32),
        has_raw: bool,
        columns: &mut SeriesColumns,
    ) -> Result<(), StorageError> {
        let SegmentSource { segment, mask, tiers, archived, unread, .. } = &mut self.sources[at];
        columns.omitted.unread.join(unread);
        let range = if has_raw { whole_periods(&self.range) } else { self.range.clone() };
        for object in archived {
            object.read((key, ordinal), &range, &mut self.late)?;
        }
        let finest_first;
        let tiers = if has_raw || mask.hides_some_of(ordinal) {
            finest_first = DownsampledSource::finest_first(&self.tiers, tiers);
            &finest_first
        } else {
            &*tiers
        };
        for at in tiers {
            if self.tiers[*at].read_downsampled_only(
                SeriesDay { key, ordinal, day: segment, mask },
                &range,
                columns,
            )? {
                break;
            }
        }
        Ok(())
    }
}

impl<'a> SegmentSource<'a> {
    fn read_all(
        &mut self,
        (store, blocks): (&'a Store, CacheHint),
        (key, ordinal): (&SeriesKey, u32),
        range: &RangeInclusive<i64>,
        columns: &mut SeriesColumns,
    ) -> Result<(), StorageError> {
        let reader = self.reader.get_or_insert_with(|| store.rocks.segment_reader(&self.segment, blocks));
        reader.read(key, ordinal, range, &self.mask, columns)
    }
}

/// The part of a time range that follows all its segments.
fn after_segments(head: &Head, range: &RangeInclusive<i64>) -> RangeInclusive<i64> {
    let ends = touching(&head.segments, *range.start(), *range.end()).map(|(_, segment)| segment.last_ms + 1);
    ends.fold(*range.start(), i64::max)..=*range.end()
}

/// The newest sample of a series, if it lies in `range` and no other in-memory sample can replace it.
fn newest_sample(
    head: &Head,
    ordinals: &[(SeriesKey, u32)],
    range: &RangeInclusive<i64>,
) -> Option<(i64, f64)> {
    let [(_, ordinal)] = *ordinals else { return None };
    let (timestamp, value) = head.samples.buffer(ordinal)?.last()?;
    let flushing = head.flushing.as_ref().and_then(|samples| samples.buffer(ordinal)?.last_timestamp());
    let has_histograms = head.histograms.has_any() && head.histograms.touches(ordinal, i64::MIN, i64::MAX);

    let is_alone = flushing < Some(timestamp) && !has_histograms;
    (is_alone && range.contains(&timestamp) && !is_retraction(value)).then_some((timestamp, value))
}

/// A time range, widened so that it cuts no gap of any tier.
fn whole_periods(range: &RangeInclusive<i64>) -> RangeInclusive<i64> {
    let (first, last) = Tier::SIX_HOURS.around(*range.start(), *range.end());
    first.min(*range.start())..=last.max(*range.end())
}

/// The number of leading entries that belong to the first series.
fn same_series(series: &[(SeriesKey, u32)]) -> usize {
    series.iter().take_while(|(key, _)| *key == series[0].0).count()
}
