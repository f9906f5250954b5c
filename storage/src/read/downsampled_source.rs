//! Reads downsampled data instead of a day's raw samples, where the query's windows allow it or where the raw
//! samples are gone.

use std::ops::RangeInclusive;
use std::sync::Arc;

use saturn_model::{GapAggregate, QueryWindows, SeriesColumns, Tier};

use super::tier_choice;
use crate::engine::store::Store;
use crate::error::StorageError;
use crate::rocks::{CacheHint, SegmentReader};
use crate::segments::downsampling::{effective_tier, raw_range_needed};
use crate::segments::keys::{Segment, SeriesKey, Span, TierSegment};
use crate::segments::mask::TombstoneMask;

/// The windows that a query evaluates.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct ReadHints {
    /// `None` means that the read needs all stored samples.
    windows: Option<QueryWindows>,
}

impl ReadHints {
    pub(super) fn of(windows: Option<QueryWindows>) -> Self {
        Self { windows }
    }

    pub(super) fn has_windows(self) -> bool {
        self.windows.is_some()
    }

    /// Whether the query explicitly needs every raw sample, including archived ones.
    pub(super) fn needs_raw_samples(self) -> bool {
        self.windows.is_some_and(|windows| windows.aggregate == Some(GapAggregate::Values))
    }

    /// The tier segments that may be read instead of the segment at `at`. `segments` are in window order. The
    /// first tier segment that has a series is used.
    pub(super) fn tier_segments_for<'a>(
        self,
        (at, segments): (usize, &[Arc<Segment>]),
        tier_data: &'a [TierSegment],
    ) -> Vec<&'a TierSegment> {
        let day = &segments[at];
        let of_tier = |tier: Tier| TierSegment::of_day(tier_data, tier, day).collect::<Vec<_>>();
        if day.is_downsampled {
            // A tier may have expired for some series but not for others.
            let tiers = tier_choice::without_raw(self.windows.as_ref()).into_iter().flat_map(of_tier);
            return tiers
                .filter(|tier_data| !tier_data.segment.ordinals.is_disjoint(&day.ordinals))
                .collect();
        }
        // A day with late samples is read raw until its next compaction.
        let is_of_day = |other: &&Arc<Segment>| Span::Day.first_window(other.key.window) == day.key.window;
        let (before, after) = (segments[..at].iter().rev(), segments[at..].iter());
        let mut all = before.take_while(is_of_day).chain(after.take_while(is_of_day));
        match &self.windows {
            Some(windows) if all.all(|segment| segment.span == Span::Day) => {
                tier_choice::instead_of_raw(windows).into_iter().flat_map(of_tier).collect()
            }
            _ => Vec::new(),
        }
    }
}

/// A cursor over one tier segment, which holds the downsampled data of one or several days.
pub(super) struct DownsampledSource<'a> {
    hints: ReadHints,
    tier_data: TierSegment,
    reader: SegmentReader<'a>,
    is_corrupt: bool,
    /// The series whose samples are in `columns`.
    series: Option<SeriesKey>,
    columns: SeriesColumns,
}

/// A series and the day to read it from.
#[derive(Clone, Copy)]
pub(super) struct SeriesDay<'a> {
    pub(super) key: &'a SeriesKey,
    pub(super) ordinal: u32,
    pub(super) day: &'a Segment,
    pub(super) mask: &'a TombstoneMask,
}

impl<'a> DownsampledSource<'a> {
    pub(super) fn new(
        store: &'a Store,
        hints: ReadHints,
        tier_data: &TierSegment,
        blocks: CacheHint,
    ) -> Self {
        Self {
            hints,
            tier_data: tier_data.clone(),
            reader: store.rocks.segment_reader(&tier_data.segment, blocks),
            is_corrupt: false,
            series: None,
            columns: SeriesColumns::default(),
        }
    }

    /// Sorts `positions` in `all` by the periods of their tiers, finest first.
    pub(super) fn finest_first(all: &[Self], positions: &[usize]) -> Vec<usize> {
        let mut positions = positions.to_vec();
        positions.sort_by_key(|at| all[*at].tier_data.tier.period_ms());
        positions
    }

    /// Whether this cursor reads the given tier segment.
    pub(super) fn reads_segment(&self, tier_data: &TierSegment) -> bool {
        Arc::ptr_eq(&self.tier_data.segment, &tier_data.segment)
    }

    /// Whether the tier segment has samples of a series.
    pub(super) fn has(&self, ordinal: u32) -> bool {
        self.tier_data.segment.ordinals.contains(ordinal)
    }

    /// Adds the downsampled data of a series and day, and calls `read_all` for the raw samples where that is
    /// not enough. Returns `false`, and adds nothing, if the tier cannot serve the day. Series must be read
    /// in ascending order.
    pub(super) fn read(
        &mut self,
        SeriesDay { key, day, .. }: SeriesDay<'_>,
        range: &RangeInclusive<i64>,
        columns: &mut SeriesColumns,
        read_all: impl FnOnce(&RangeInclusive<i64>, &mut SeriesColumns) -> Result<(), StorageError>,
    ) -> Result<bool, StorageError> {
        if self.is_corrupt {
            return Ok(false);
        }
        match self.load(key, range) {
            Err(StorageError::Corrupt { .. }) => {
                self.is_corrupt = true;
                return Ok(false);
            }
            loaded => loaded?,
        }
        let Some(unknown) = self.raw_range_needed(day).flatten() else { return Ok(false) };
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
    pub(super) fn read_downsampled_only(
        &mut self,
        SeriesDay { key, ordinal, day, mask }: SeriesDay<'_>,
        range: &RangeInclusive<i64>,
        columns: &mut SeriesColumns,
    ) -> Result<bool, StorageError> {
        if !self.has(ordinal) {
            return Ok(false);
        }
        self.load(key, range)?;
        let Some(unknown) = self.raw_range_needed(day) else { return Ok(false) };
        let tier = self.tier_of(day);
        // A query between two retained samples gets at least the first sample of the period, which shows that
        // samples were omitted.
        let seen_from = match self.hints.windows {
            Some(_) => tier.around(*range.start(), *range.start()).0,
            None => *range.start(),
        };
        let (first, last) = (day.key.window.start().max(seen_from), (day.end() - 1).min(*range.end()));
        if mask.hides_some_of(ordinal) {
            let mut times = [&self.columns.timestamps[..], &self.columns.histograms.timestamps].concat();
            times.sort_unstable();
            for piece in mask.visible_periods(ordinal, &times, tier) {
                let (from, to) = (times[piece.start], times[piece.end - 1]);
                self.add(from.max(first), to.min(last), columns);
            }
        } else {
            self.add(first, last, columns);
        }
        let has_omitted = |times: &[i64], counts: &[u32]| {
            let from = times.partition_point(|time| *time < *range.start());
            let after = times.partition_point(|time| *time <= last);
            counts.iter().take(after + 1).skip(from).any(|count| *count > 0)
        };
        let SeriesColumns { timestamps, omitted, histograms, .. } = &self.columns;
        let has_any_omitted = has_omitted(timestamps, &omitted.counts)
            || has_omitted(&histograms.timestamps, &histograms.omitted.counts);
        if has_any_omitted && unknown != Some(None) {
            columns.omitted.resolutions.add(tier.resolution(day.end() - 1));
        }
        Ok(true)
    }

    /// The tier whose samples the loaded series has on a day.
    fn tier_of(&self, day: &Segment) -> Tier {
        let histograms = &self.columns.histograms;
        let from = histograms.timestamps.partition_point(|time| *time < day.key.window.start());
        let to = histograms.timestamps.partition_point(|time| *time < day.end());
        if from == to {
            return self.tier_data.tier;
        }
        effective_tier(
            self.tier_data.tier,
            &histograms.timestamps[from..to],
            &histograms.omitted.counts[from..to],
        )
    }

    /// See [`raw_range_needed`]. Returns `None` if the series has no downsampled data on the day.
    fn raw_range_needed(&self, day: &Segment) -> Option<Option<Option<(i64, i64)>>> {
        let (start, end) = (day.key.window.start(), day.end());
        let SeriesColumns { timestamps, omitted, histograms, .. } = &self.columns;
        let both = [(timestamps, omitted), (&histograms.timestamps, &histograms.omitted)];
        let of_day = both.into_iter().map(|(timestamps, omitted)| {
            let from = timestamps.partition_point(|time| *time < start);
            let to = from + timestamps[from..].partition_point(|time| *time < end);
            let aggregates = omitted.aggregates.get(from..to).unwrap_or_default();
            (&timestamps[from..to], &omitted.counts[from..to], aggregates)
        });
        let mut of_day = of_day.filter(|(timestamps, ..)| !timestamps.is_empty());
        let first = of_day.next()?;
        if of_day.next().is_some() {
            // On the day on which a series changes to histograms, the omitted samples cannot be described.
            return Some(None);
        }
        let windows = self.hints.windows.as_ref();
        Some(windows.and_then(|windows| raw_range_needed(self.tier_of(day), windows, (start, end), first)))
    }

    /// Loads the downsampled data of a series, once for all days.
    fn load(&mut self, key: &SeriesKey, range: &RangeInclusive<i64>) -> Result<(), StorageError> {
        if self.series.as_ref() == Some(key) {
            return Ok(());
        }
        self.series = None;
        self.columns.clear_samples();
        let aggregate = self.hints.windows.and_then(|windows| windows.aggregate);
        self.reader.read_downsampled((key, range), aggregate, &mut self.columns)?;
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
        columns.omitted.add(columns.timestamps.len(), &own.omitted, range.clone());
        columns.timestamps.extend_from_slice(&own.timestamps[range.clone()]);
        columns.values.extend_from_slice(&own.values[range]);
        let (histograms, own) = (&mut columns.histograms, &own.histograms);
        let range = within(&own.timestamps);
        histograms.omitted.add(histograms.timestamps.len(), &own.omitted, range.clone());
        histograms.timestamps.extend_from_slice(&own.timestamps[range.clone()]);
        histograms.values.extend_from_slice(&own.values[range]);
    }
}
