//! Days whose samples are gone here, and in an archive: for readers that look at each sample.

use std::sync::Arc;

use saturn_model::{Selection, TimestampMs};

use crate::engine::archive::ArchivedDay;
use crate::engine::store::Store;
use crate::error::StorageError;
use crate::segments::keys::{SeriesKey, Tombstone};
use crate::segments::past;

use super::{Look, Scan};

/// Series whose pages are fetched together, of all days at once.
const SERIES_TOGETHER: usize = 512;

/// See `Engine::needs_archive`.
pub(crate) fn needs_archive(store: &Store, selection: &Selection) -> bool {
    store.archive.get().is_some()
        && Look::of(selection.windows).is_at_all()
        && store.all_shards().iter().any(|shard| {
            let (segments, _) = shard.segments_and_tombstones();
            segments.iter().any(|day| day.is_thinned && day.touches(selection.start.0, selection.end.0))
        })
}

impl Scan<'_> {
    /// Fetches what the archive has of the next series. If it does not answer, what is kept here is read instead, and the reader learns which
    /// time it misses.
    pub(super) fn fetch_archived(&mut self) -> Result<(), StorageError> {
        let Some(archive) = self.store.archive.get().filter(|_| self.look.is_at_all()) else { return Ok(()) };
        if self.at < self.fetched_to {
            return Ok(());
        }
        let next = &self.series[self.at..self.series.len().min(self.at + SERIES_TOGETHER)];
        let mut next_end = self.at + next.len();
        // All ordinals of a series belong together.
        next_end +=
            self.series[next_end..].iter().take_while(|(key, _)| *key == self.series[next_end - 1].0).count();
        let next = &self.series[self.at..next_end];
        self.fetched_to = next_end;
        let (mut places, mut days) = (Vec::new(), Vec::new());
        for (place, source) in
            self.sources.iter_mut().enumerate().filter(|(_, source)| source.segment.is_thinned)
        {
            (source.archived, source.is_unread) = (None, false);
            let segment = &source.segment;
            let of_day = next.iter().filter(|(_, ordinal)| segment.ordinals.contains(*ordinal));
            let mut series: Vec<SeriesKey> = of_day.map(|(key, _)| *key).collect();
            series.dedup();
            let day = TimestampMs(segment.key.window.start());
            if let Some(deletions) =
                archive.pending_deletions(self.shard.id, day).filter(|_| !series.is_empty())
            {
                places.push((place, deletions));
                days.push(ArchivedDay { day, series });
            }
        }
        if days.is_empty() {
            return Ok(());
        }
        match archive.pages(self.shard.id, &days) {
            Ok(pages) => {
                for ((place, deletions), pages) in places.into_iter().zip(pages) {
                    let tombstone = |deletion: &Selection| {
                        let ordinals = past::matching(self.store, &self.shard, deletion)?;
                        let (shard, first_ms, last_ms) = (self.shard.id, deletion.start.0, deletion.end.0);
                        Ok(Arc::new(Tombstone { shard, number: u64::MAX, first_ms, last_ms, ordinals }))
                    };
                    let tombstones =
                        deletions.iter().map(tombstone).collect::<Result<Vec<_>, StorageError>>()?;
                    let source = &mut self.sources[place];
                    let reader = self.store.rocks.archived_reader(&source.segment, Arc::new(pages));
                    source.archived = Some((reader, source.mask.and(tombstones)));
                }
            }
            Err(error) => {
                places.into_iter().for_each(|(place, _)| self.sources[place].is_unread = true);
                self.store.metrics.archive_failures.inc();
                tracing::debug!(
                    error,
                    shard = self.shard.id.0,
                    "answering with kept samples instead of the archive's"
                );
            }
        }
        Ok(())
    }
}
