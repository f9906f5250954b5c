//! Writes the late samples of an archived day as the object of a window.
//!
//! That object has no timestamp that the day's own object has. So the counts of a day's objects add up, which shows
//! whether a rewrite has lost samples.

use std::ops::RangeInclusive;
use std::sync::Arc;

use roaring::RoaringBitmap;
use saturn_model::{Selection, SeriesColumns, TimestampMs};

use super::union::UnionSeries;
use super::{ArchivedStats, is_selected, span_of};
use crate::engine::archive::{ArchivedDay, SelectedRows, StoredObject};
use crate::error::StorageError;
use crate::exchange::digest::series_hash;
use crate::exchange::snapshot::ShardSnapshot;
use crate::rocks::SegmentReader;
use crate::segments::keys::{Segment, SegmentFlags, SegmentKey, SeriesKey, Span, Window};
use crate::segments::mask::TombstoneMask;

/// The number of series whose pages are fetched together.
const SERIES_PER_FETCH: usize = 512;

/// Fetches the pages of some series from the object of a day. They must have whole keys.
pub type FetchPages<'a> = &'a dyn Fn(&ArchivedDay) -> Result<SelectedRows, StorageError>;

impl ShardSnapshot<'_> {
    /// Like [`ShardSnapshot::archive`] for a window, but without the samples of its compacted day, and those in that
    /// day's object. Returns `None` if a late sample changes a value in that object, which only a rewrite can store.
    ///
    /// # Errors
    /// As with [`ShardSnapshot::archive`]; those of `fetch`.
    pub fn archive_late(
        mut self,
        (start, end): (TimestampMs, TimestampMs),
        replaced: &[StoredObject],
        fetch: FetchPages<'_>,
        put: impl FnMut(&[u8], &[u8]) -> Result<(), StorageError>,
    ) -> Result<Option<ArchivedStats>, StorageError> {
        Arc::make_mut(&mut self.segments).retain(|segment| segment.span != Span::Day);

        let (window, _) = span_of(start, end)?;
        let times = start.0..=end.0 - 1;
        let late = self.of_windows(Vec::new()).open_span(window, times.clone(), false)?.keys();
        let mut day =
            ArchivedSamples { snapshot: &self, fetch, window, times, unfetched: &late, fetched: None };

        let mut has_conflict = false;
        let subtract = |series: &mut UnionSeries| {
            if late.binary_search(&series.key).is_ok() {
                let archived = day.read(series)?;
                has_conflict |= !remove_archived(series, archived);
            }
            Ok(())
        };
        let stats = self.archive_with((start, end), replaced, subtract, put)?;
        Ok((!has_conflict).then_some(stats))
    }
}

/// Removes the samples with archived timestamps from a series. Returns `false` if one would have changed its value.
fn remove_archived(series: &mut UnionSeries, mut archived: SeriesColumns) -> bool {
    let mut times = [&archived.timestamps[..], &archived.histograms.timestamps].concat();
    times.sort_unstable();
    let is_archived = |time: i64| times.binary_search(&time).is_ok();

    let mut repeated = series.raw.clone();
    repeated.retain(is_archived);
    series.raw.retain(|time| !is_archived(time));

    let hash_before = series_hash(series.key.fingerprint(), &archived);
    archived.merge(&repeated.timestamps, &repeated.values);
    archived.merge_histograms(&repeated.histograms.timestamps, &repeated.histograms.values);
    series_hash(series.key.fingerprint(), &archived) == hash_before
}

/// A cursor over the samples that the object of a day has in one window.
struct ArchivedSamples<'s, 'a> {
    snapshot: &'s ShardSnapshot<'a>,
    fetch: FetchPages<'s>,
    window: Window,
    times: RangeInclusive<i64>,
    /// The series that may still be read, after those of `fetched`.
    unfetched: &'s [SeriesKey],
    fetched: Option<FetchedPages<'a>>,
}

struct FetchedPages<'a> {
    reader: SegmentReader<'a>,
    deletions: Vec<Selection>,
}

impl<'a> ArchivedSamples<'_, 'a> {
    /// Series must be read in ascending order.
    fn read(&mut self, series: &UnionSeries) -> Result<SeriesColumns, StorageError> {
        while self.unfetched.first().is_some_and(|next| *next <= series.key) {
            self.fetched = Some(self.fetch_next()?);
        }
        let FetchedPages { reader, deletions } = self.fetched.as_mut().expect("the series is a late one");

        let mut archived = SeriesColumns::default();
        if reader.contains(&series.key)? {
            reader.read(&series.key, 0, &self.times, &TombstoneMask::default(), &mut archived)?;
        }
        for deletion in
            deletions.iter().filter(|deletion| is_selected(deletion, &series.tenant, &series.raw.labels))
        {
            archived.retain(|time| time < deletion.start.0 || deletion.end.0 < time);
        }
        Ok(archived)
    }

    fn fetch_next(&mut self) -> Result<FetchedPages<'a>, StorageError> {
        let (series, rest) = self.unfetched.split_at(self.unfetched.len().min(SERIES_PER_FETCH));
        self.unfetched = rest;

        let first = Span::Day.first_window(self.window);
        let wanted = ArchivedDay { day: TimestampMs(first.start()), series: series.to_vec() };
        let SelectedRows { start, rows, deletions } = (self.fetch)(&wanted)?;

        // A reader names its segment in errors.
        let day = Segment {
            key: SegmentKey { window: first, segment: 0, shard: self.snapshot.shard },
            span: Span::Day,
            samples: 0,
            first_ms: *self.times.start(),
            last_ms: *self.times.end(),
            ordinals: RoaringBitmap::new(),
            is_downsampled: true,
            flags: SegmentFlags::default(),
            checksums: None,
        };
        Ok(FetchedPages {
            reader: self.snapshot.store.rocks.archived_reader(&day, start.0, Arc::new(rows)),
            deletions,
        })
    }
}
