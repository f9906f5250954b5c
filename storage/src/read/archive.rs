//! Fetches the raw samples of downsampled days from the archive, for queries that need every sample.

use std::collections::HashSet;
use std::sync::Arc;

use saturn_model::{Days, Selection, TimestampMs, UnreadRange};

use crate::engine::archive::{ArchiveRows, ArchivedDay, ArchivedRow, SelectedRows};
use crate::error::{StorageError, check_may_block};
use crate::exchange::archived::{ArchivedName, read_names};
use crate::segments::disk_index;
use crate::segments::keys::{SeriesKey, Tombstone};

use super::archived_source::ArchivedSource;
use super::{Scan, SegmentSource};

/// The number of series whose pages are fetched together, for all days at once.
const SERIES_PER_FETCH: usize = 512;

impl<'a> Scan<'a> {
    fn open_archived(
        &self,
        source: &SegmentSource<'a>,
        SelectedRows { start, rows, deletions }: SelectedRows,
    ) -> Result<ArchivedSource<'a>, StorageError> {
        let segment = &source.segment;
        let tombstone = |deletion: Selection| {
            let (shard, first_ms, last_ms) = (self.shard.id, deletion.start.0, deletion.end.0);
            // The downsampled data may have nothing left in the deletion's own time range.
            let (start, end) = (TimestampMs(segment.first_ms), TimestampMs(segment.last_ms));
            let ordinals =
                disk_index::matching(self.store, &self.shard, &Selection { start, end, ..deletion })?;
            Ok(Arc::new(Tombstone { shard, number: u64::MAX, first_ms, last_ms, ordinals }))
        };
        let tombstones = deletions.into_iter().map(tombstone).collect::<Result<Vec<_>, StorageError>>()?;
        let (names, pages): (ArchiveRows, ArchiveRows) =
            rows.into_iter().partition(|(key, _)| ArchivedRow::of(key) == Some(ArchivedRow::Names));
        let mut named: Option<HashSet<SeriesKey>> = None;
        for (_, row) in &names {
            named.get_or_insert_default().extend(read_names(row)?.iter().map(ArchivedName::key));
        }
        let reader = self.store.rocks.archived_reader(segment, start.0, Arc::new(pages));
        Ok(ArchivedSource { reader, mask: source.mask.with_tombstones(tombstones), named })
    }

    fn mark_unread(&mut self, position: usize, offline: Days) {
        let SegmentSource { segment, unread, .. } = &mut self.sources[position];
        let span = (segment.first_ms.max(*self.range.start()), segment.last_ms.min(*self.range.end()));
        *unread = UnreadRange { span: Some(span), offline };
    }

    /// Fetches the archived pages of the next batch of series. For a day that the archive does not give, the local
    /// downsampled data is read instead, and the result reports the missing time range.
    pub(super) fn fetch_archived(&mut self) -> Result<(), StorageError> {
        let Some(archive) = self.store.archive.get().filter(|_| self.hints.needs_raw_samples()) else {
            return Ok(());
        };
        if self.at < self.fetched_to {
            return Ok(());
        }
        let next = &self.series[self.at..self.series.len().min(self.at + SERIES_PER_FETCH)];
        let mut next_end = self.at + next.len();
        // All ordinals of a series belong together.
        next_end +=
            self.series[next_end..].iter().take_while(|(key, _)| *key == self.series[next_end - 1].0).count();
        let next = &self.series[self.at..next_end];
        self.fetched_to = next_end;
        let (mut positions, mut days) = (Vec::new(), Vec::new());
        for (position, source) in
            self.sources.iter_mut().enumerate().filter(|(_, source)| source.segment.is_downsampled)
        {
            source.archived.clear();
            source.unread = UnreadRange::default();
            let segment = &source.segment;
            let of_day = next.iter().filter(|(_, ordinal)| segment.ordinals.contains(*ordinal));
            let mut series: Vec<SeriesKey> = of_day.map(|(key, _)| *key).collect();
            series.dedup();
            let day = TimestampMs(segment.key.window.start());
            if !series.is_empty() && archive.can_read(self.shard.id, day) {
                positions.push(position);
                days.push(ArchivedDay { day, series });
            }
        }
        if days.is_empty() {
            return Ok(());
        }
        check_may_block()?;
        match archive.pages(self.shard.id, &days) {
            Ok(pages) => {
                for ((position, wanted), objects) in positions.into_iter().zip(&days).zip(pages) {
                    let Some(objects) = objects else {
                        self.mark_unread(position, Days::from_iter([wanted.day.0]));
                        continue;
                    };
                    let opened =
                        objects.into_iter().map(|rows| self.open_archived(&self.sources[position], rows));
                    self.sources[position].archived = opened.collect::<Result<_, _>>()?;
                }
            }
            Err(error) => {
                positions.into_iter().for_each(|position| self.mark_unread(position, Days::default()));
                self.store.metrics.archive_failures.inc();
                tracing::debug!(
                    error,
                    shard = self.shard.id.0,
                    "archive read failed; using downsampled data instead"
                );
            }
        }
        Ok(())
    }
}
