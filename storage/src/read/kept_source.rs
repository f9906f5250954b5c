//! Reads kept samples instead of all samples of a day: where a reader's windows allow it, and where nothing else is left.

use std::ops::RangeInclusive;
use std::sync::Arc;

use saturn_model::{Figure, SeriesColumns, Windows};

use crate::engine::store::Store;
use crate::error::StorageError;
use crate::rocks::{Blocks, SegmentReader};
use crate::segments::kept::{Kind, unknown_times};
use crate::segments::keys::{KeptSegment, Segment, SeriesKey, Span};
use crate::segments::mask::Mask;

/// What a reader looks at.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Look {
    /// `None`: at all samples.
    windows: Option<Windows>,
    /// The kept samples that stand for all of them.
    kind: Option<Kind>,
}

impl Look {
    pub(super) fn of(windows: Option<Windows>) -> Self {
        Self { windows, kind: windows.as_ref().and_then(Kind::for_windows) }
    }

    pub(super) fn has_windows(self) -> bool {
        self.windows.is_some()
    }

    /// Whether it looks at each sample, and not only at some times.
    pub(super) fn is_at_all(self) -> bool {
        self.windows.is_some_and(|windows| windows.figure == Some(Figure::Values))
    }

    /// The kept samples to read of the segment at `at`, if they may stand for all of it. `segments` are in the order of their
    /// windows. The first one that has a series counts.
    pub(super) fn kept_of<'a>(
        self,
        (at, segments): (usize, &[Arc<Segment>]),
        kept: &'a [KeptSegment],
    ) -> Vec<&'a KeptSegment> {
        let day = &segments[at];
        let of_kind = |kind: Kind| KeptSegment::of_day(kept, kind, day).collect::<Vec<_>>();
        if day.is_thinned {
            // Half-hours may be gone for some series, and still there for others.
            let kinds = Kind::by_preference(self.windows.as_ref()).into_iter().flat_map(of_kind);
            return kinds.filter(|kept| !kept.segment.ordinals.is_disjoint(&day.ordinals)).collect();
        }
        // Late samples wait for the next merge of the day.
        let is_of_day = |other: &&Arc<Segment>| Span::Day.first_window(other.key.window) == day.key.window;
        let (before, behind) = (segments[..at].iter().rev(), segments[at..].iter());
        let mut all = before.take_while(is_of_day).chain(behind.take_while(is_of_day));
        match self.kind {
            Some(kind) if all.all(|segment| segment.span == Span::Day) => of_kind(kind),
            _ => Vec::new(),
        }
    }
}

/// A cursor over the kept samples of a day, or of several.
pub(super) struct KeptSource<'a> {
    look: Look,
    kept: KeptSegment,
    reader: SegmentReader<'a>,
    is_damaged: bool,
    /// Whose samples `columns` has.
    series: Option<SeriesKey>,
    columns: SeriesColumns,
}

/// A series, and the day of which it is read.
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

    /// Sorts some places in `all` by the periods of their tiers.
    pub(super) fn finest_first(all: &[Self], places: &[usize]) -> Vec<usize> {
        let mut places = places.to_vec();
        places.sort_by_key(|at| all[*at].kept.kind.shape().resolution(0).period_ms);
        places
    }

    /// Whether it reads this segment.
    pub(super) fn is_of(&self, kept: &KeptSegment) -> bool {
        Arc::ptr_eq(&self.kept.segment, &kept.segment)
    }

    /// Whether it has samples of a series.
    pub(super) fn has(&self, ordinal: u32) -> bool {
        self.kept.segment.ordinals.contains(ordinal)
    }

    /// Adds what is kept of a series and day, and all samples where that is not enough: those `read_all` adds. Whether that was
    /// possible; otherwise nothing was added. To be called with ascending series.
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

    /// Adds what is kept of a series and day, of which nothing else is left. Whether it has the day: joined days may lack some.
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
        // Who looks between two kept samples sees at least the first one of the period, and so learns that there were others.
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

    /// See [`unknown_times`]. `None` if the series has no kept samples on the day.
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
            // On the day on which a series changes to histograms, nothing is known of the samples between.
            return Some(None);
        }
        let windows = self.look.windows.as_ref();
        Some(windows.and_then(|windows| unknown_times(self.kept.kind.shape(), windows, (start, end), first)))
    }

    /// Reads what there is of a series, once for all days.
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

    /// Adds the kept samples of a time range, both ends included.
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
