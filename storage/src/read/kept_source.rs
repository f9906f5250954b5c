//! Reads downsampled data instead of a day's raw samples, where the query's windows allow it or where the raw
//! samples are gone.

use std::ops::RangeInclusive;
use std::sync::Arc;

use saturn_model::{Figure, SeriesColumns, Windows};

use crate::engine::store::Store;
use crate::error::StorageError;
use crate::rocks::{Blocks, SegmentReader};
use crate::segments::kept::{Kind, unknown_times};
use crate::segments::keys::{KeptSegment, Segment, SeriesKey, Span};
use crate::segments::mask::Mask;

/// The windows that a query evaluates, and the tier that can serve them.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Look {
    /// `None` means that the read needs all stored samples.
    windows: Option<Windows>,
    /// The tier that can replace the raw samples, if any.
    kind: Option<Kind>,
}

impl Look {
    pub(super) fn of(windows: Option<Windows>) -> Self {
        Self { windows, kind: windows.as_ref().and_then(Kind::for_windows) }
    }

    pub(super) fn has_windows(self) -> bool {
        self.windows.is_some()
    }

    /// Whether the query explicitly needs every raw sample, including archived ones.
    pub(super) fn is_at_all(self) -> bool {
        self.windows.is_some_and(|windows| windows.figure == Some(Figure::Values))
    }

    /// The tier segments that may be read instead of the segment at `at`. `segments` are in window order. The
    /// first tier segment that has a series is used.
    pub(super) fn kept_of<'a>(
        self,
        (at, segments): (usize, &[Arc<Segment>]),
        kept: &'a [KeptSegment],
    ) -> Vec<&'a KeptSegment> {
        let day = &segments[at];
        let of_kind = |kind: Kind| KeptSegment::of_day(kept, kind, day).collect::<Vec<_>>();
        if day.is_thinned {
            // The 30-minute tier may have expired for some series but not for others.
            let kinds = Kind::by_preference(self.windows.as_ref()).into_iter().flat_map(of_kind);
            return kinds.filter(|kept| !kept.segment.ordinals.is_disjoint(&day.ordinals)).collect();
        }
        // A day with late samples is read raw until its next compaction.
        let is_of_day = |other: &&Arc<Segment>| Span::Day.first_window(other.key.window) == day.key.window;
        let (before, behind) = (segments[..at].iter().rev(), segments[at..].iter());
        let mut all = before.take_while(is_of_day).chain(behind.take_while(is_of_day));
        match self.kind {
            Some(kind) if all.all(|segment| segment.span == Span::Day) => of_kind(kind),
            _ => Vec::new(),
        }
    }
}

/// A cursor over one tier segment, which holds the downsampled data of one or several days.
pub(super) struct KeptSource<'a> {
    look: Look,
    kept: KeptSegment,
    reader: SegmentReader<'a>,
    is_damaged: bool,
    /// The series whose samples are in `columns`.
    series: Option<SeriesKey>,
    columns: SeriesColumns,
}

/// A series and the day to read it from.
#[derive(Clone, Copy)]
pub(super) struct OfDay<'a> {
    pub(super) key: &'a SeriesKey,
    pub(super) ordinal: u32,
    pub(super) day: &'a Segment,
    pub(super) mask: &'a Mask,
}

impl<'a> KeptSource<'a> {
    pub(super) fn new(store: &'a Store, look: Look, kept: &KeptSegment, blocks: Blocks) -> Self {
        Self {
            look,
            kept: kept.clone(),
            reader: store.rocks.segment_reader(&kept.segment, blocks),
            is_damaged: false,
            series: None,
            columns: SeriesColumns::default(),
        }
    }

    /// Sorts `positions` in `all` by the periods of their tiers, finest first.
    pub(super) fn finest_first(all: &[Self], places: &[usize]) -> Vec<usize> {
        let mut places = places.to_vec();
        places.sort_by_key(|at| all[*at].kept.kind.shape().resolution(0).period_ms);
        places
    }

    /// Whether this cursor reads the given tier segment.
    pub(super) fn is_of(&self, kept: &KeptSegment) -> bool {
        Arc::ptr_eq(&self.kept.segment, &kept.segment)
    }

    /// Whether the tier segment has samples of a series.
    pub(super) fn has(&self, ordinal: u32) -> bool {
        self.kept.segment.ordinals.contains(ordinal)
    }

    /// Adds the downsampled data of a series and day, and calls `read_all` for the raw samples where that is
    /// not enough. Returns `false`, and adds nothing, if the tier cannot serve the day. Series must be read
    /// in ascending order.
    pub(super) fn read(
        &mut self,
        OfDay { key, day, .. }: OfDay<'_>,
        range: &RangeInclusive<i64>,
        columns: &mut SeriesColumns,
        read_all: impl FnOnce(&RangeInclusive<i64>, &mut SeriesColumns) -> Result<(), StorageError>,
    ) -> Result<bool, StorageError> {
        if self.is_damaged {
            return Ok(false);
        }
        match self.load(key, range) {
            Err(StorageError::Corrupt { .. }) => {
                self.is_damaged = true;
                return Ok(false);
            }
            loaded => loaded?,
        }
        let Some(unknown) = self.unknown_times(day).flatten() else { return Ok(false) };
        let (first, last) = (day.key.window.start().max(*range.start()), (day.end() - 1).min(*range.end()));
        match unknown {
            None => self.add(first, last, columns),
            Some((unknown_first, unknown_last)) => {
                self.add(first, (unknown_first - 1).min(last), columns);
                let all = unknown_first.max(first)..=unknown_last.min(last);
                if !all.is_empty() {
                    read_all(&all, columns)?;
                }
                self.add((unknown_last + 1).max(first), last, columns);
            }
        }
        Ok(true)
    }

    /// Adds the downsampled data of a series for a day without raw samples. Returns whether this segment has
    /// the day, because a compacted tier segment may lack some days.
    pub(super) fn read_thinned(
        &mut self,
        OfDay { key, ordinal, day, mask }: OfDay<'_>,
        range: &RangeInclusive<i64>,
        columns: &mut SeriesColumns,
    ) -> Result<bool, StorageError> {
        if !self.has(ordinal) {
            return Ok(false);
        }
        self.load(key, range)?;
        let Some(unknown) = self.unknown_times(day) else { return Ok(false) };
        let shape = self.kept.kind.shape();
        // A query between two retained samples gets at least the first sample of the period, which shows that
        // samples were omitted.
        let seen_from = match self.look.windows {
            Some(_) => shape.around(*range.start(), *range.start()).0,
            None => *range.start(),
        };
        let (first, last) = (day.key.window.start().max(seen_from), (day.end() - 1).min(*range.end()));
        if mask.hides_some_of(ordinal) {
            let mut times = [&self.columns.timestamps[..], &self.columns.histograms.timestamps].concat();
            times.sort_unstable();
            for piece in mask.visible_periods(ordinal, &times, shape) {
                let (from, to) = (times[piece.start], times[piece.end - 1]);
                self.add(from.max(first), to.min(last), columns);
            }
        } else {
            self.add(first, last, columns);
        }
        let is_left_out = |times: &[i64], counts: &[u32]| {
            let from = times.partition_point(|time| *time < *range.start());
            let behind = times.partition_point(|time| *time <= last);
            counts.iter().take(behind + 1).skip(from).any(|count| *count > 0)
        };
        let SeriesColumns { timestamps, left_out, histograms, .. } = &self.columns;
        let is_any_left_out = is_left_out(timestamps, &left_out.counts)
            || is_left_out(&histograms.timestamps, &histograms.left_out.counts);
        if is_any_left_out && unknown != Some(None) {
            columns.left_out.resolutions.add(shape.resolution(day.end() - 1));
        }
        Ok(true)
    }

    /// See [`raw_range_needed`]. Returns `None` if the series has no downsampled data on the day.
    fn unknown_times(&self, day: &Segment) -> Option<Option<Option<(i64, i64)>>> {
        let (start, end) = (day.key.window.start(), day.end());
        let SeriesColumns { timestamps, left_out, histograms, .. } = &self.columns;
        let both = [(timestamps, left_out), (&histograms.timestamps, &histograms.left_out)];
        let of_day = both.into_iter().map(|(timestamps, left_out)| {
            let from = timestamps.partition_point(|time| *time < start);
            let to = from + timestamps[from..].partition_point(|time| *time < end);
            let figures = left_out.figures.get(from..to).unwrap_or_default();
            (&timestamps[from..to], &left_out.counts[from..to], figures)
        });
        let mut of_day = of_day.filter(|(timestamps, ..)| !timestamps.is_empty());
        let first = of_day.next()?;
        if of_day.next().is_some() {
            // On the day on which a series changes to histograms, the omitted samples cannot be described.
            return Some(None);
        }
        let windows = self.look.windows.as_ref();
        Some(windows.and_then(|windows| unknown_times(self.kept.kind.shape(), windows, (start, end), first)))
    }

    /// Loads the downsampled data of a series, once for all days.
    fn load(&mut self, key: &SeriesKey, range: &RangeInclusive<i64>) -> Result<(), StorageError> {
        if self.series.as_ref() == Some(key) {
            return Ok(());
        }
        self.series = None;
        self.columns.clear_samples();
        let figure = self.look.windows.and_then(|windows| windows.figure);
        self.reader.read_kept((key, range), figure, &mut self.columns)?;
        self.series = Some(*key);
        Ok(())
    }

    /// Adds the retained samples of a time range, both ends included.
    fn add(&self, first: i64, last: i64, columns: &mut SeriesColumns) {
        let within = |timestamps: &[i64]| {
            let from = timestamps.partition_point(|time| *time < first);
            from..timestamps.partition_point(|time| *time <= last).max(from)
        };
        let (own, range) = (&self.columns, within(&self.columns.timestamps));
        columns.left_out.add(columns.timestamps.len(), &own.left_out, range.clone());
        columns.timestamps.extend_from_slice(&own.timestamps[range.clone()]);
        columns.values.extend_from_slice(&own.values[range]);
        let (histograms, own) = (&mut columns.histograms, &own.histograms);
        let range = within(&own.timestamps);
        histograms.left_out.add(histograms.timestamps.len(), &own.left_out, range.clone());
        histograms.timestamps.extend_from_slice(&own.timestamps[range.clone()]);
        histograms.values.extend_from_slice(&own.values[range]);
    }
}
