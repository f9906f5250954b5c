//! Imports compacted days (`compacted_days.rs`): their pages are checked and stored as they are.
//!
//! Each segment is committed by itself, in the steps of `import.rs`, so an interrupted transfer keeps the
//! segments that have arrived. Values are not decoded: the source's block checksums and the checksums of the
//! frames protect them.

use std::collections::{BTreeMap, HashMap};
use std::path::PathBuf;
use std::sync::Arc;

use saturn_model::{Fingerprint, Tier, TimestampMs};

use super::pages::{PageReceiver, damaged};
use super::{ImportStats, Importer, IncomingSeries, rows};
use crate::error::StorageError;
use crate::exchange::archived::span_of;
use crate::exchange::compacted_days::{END, PAGE, RecordReader, SERIES};
use crate::exchange::downsampled_days::{self, DownsampledSeries};
use crate::exchange::snapshot::{ExportChunk, ExportedSeries};
use crate::segments::keys::{Segment, SegmentKey, SeriesKey, Span, TierSegment, Window, tier_number};
use crate::segments::live::{self, Replacement};
use crate::segments::tiers::DownsampledDay;
use crate::segments::writer::{LazyTable, SegmentWriter};

/// The series of a segment, and the files of their downsampled data.
#[derive(Default)]
struct ReceivedSeries {
    /// In segment order.
    series: Vec<IncomingSeries>,
    /// The ordinals of the series that the shard did not know.
    assigned: HashMap<Fingerprint, u32>,
    tiers: Vec<TierSegment>,
    paths: Vec<PathBuf>,
}

impl Importer<'_> {
    /// Stores the segments in the frames of [`ShardSnapshot::export_days`](crate::ShardSnapshot::export_days),
    /// until the frames end. Calls `stored` for each segment once it is durable and visible. A segment whose frames
    /// are incomplete is ignored. Blocks.
    ///
    /// # Errors
    /// As with [`Importer::ingest`].
    pub fn ingest_days(
        &mut self,
        frames: &mut dyn Iterator<Item = Vec<u8>>,
        mut stored: impl FnMut(ImportStats),
    ) -> Result<(), StorageError> {
        let mut records = RecordReader::new(frames);
        loop {
            match self.ingest_segment(&mut records) {
                Ok(stats) => stored(stats),
                Err(StorageError::Closed) => return self.store.wal().check(),
                Err(error) => return Err(error),
            }
        }
    }

    fn ingest_segment(&mut self, records: &mut RecordReader<'_>) -> Result<ImportStats, StorageError> {
        let store = self.store;
        let first = ExportChunk::from_bytes(records.next_of(SERIES)?.ok_or_else(|| damaged("no series"))?)?;
        let start = first.window_start;
        let (window, _) = span_of(start, TimestampMs(start.0.saturating_add(Span::Day.ms())))?;
        store.wal().check()?;
        store.check_disk()?;
        let _no_tier_compaction = store.day_imports.read();
        let numbers = {
            let mut next_segment = store.next_segment.lock();
            *next_segment += downsampled_days::NUMBERS;
            *next_segment - downsampled_days::NUMBERS..*next_segment
        };
        let key = SegmentKey { window, segment: numbers.start, shard: self.shard.id };
        let imported = self.receive_series(key, first, records).and_then(|series| {
            let (segment, path) = self.receive_pages(key, &series.series, records)?;
            self.commit((segment, path), series)
        });
        // The database has taken the files that are needed.
        numbers.for_each(|number| _ = std::fs::remove_file(store.table_path(window, number)));
        imported
    }

    /// Assigns ordinals to the series, and writes their downsampled data.
    fn receive_series(
        &self,
        key: SegmentKey,
        first: ExportChunk,
        records: &mut RecordReader<'_>,
    ) -> Result<ReceivedSeries, StorageError> {
        let (store, day, mut received) = (self.store, key.window, ReceivedSeries::default());
        let path = |tier: Tier| store.table_path(day, tier_number(tier, key.segment));
        let mut tables = Tier::ALL.map(|tier| LazyTable::new(&store.rocks, path(tier), day));
        let writer = |(tier, table): (Tier, _)| {
            (
                tier,
                SegmentWriter::new(
                    table,
                    SegmentKey { segment: tier_number(tier, key.segment), ..key },
                    Span::Day,
                ),
            )
        };
        let mut writers: Vec<_> = Tier::ALL.into_iter().zip(&mut tables).map(writer).collect();
        let (mut next, mut last_key) = (Some(first), None);
        while let Some(chunk) = next {
            for mut series in self.number_series(day, chunk, &mut received.assigned)? {
                let (key, chunks) = (series.row.key_in_segments(), std::mem::take(&mut series.tier_data));
                let is_next = last_key.replace(key) < Some(key) && downsampled_days::lie_in_day(&chunks, day);
                let tier_data = DownsampledDay::from_chunks(&chunks).filter(|_| is_next);
                let tier_data = tier_data.ok_or_else(|| damaged("invalid series"))?;
                let downsampled = DownsampledSeries { key, ordinal: series.ordinal, tier_data };
                for (tier, writer) in &mut writers {
                    downsampled_days::push_series(store, self.shard.id, (*tier, writer), &downsampled)?;
                }
                received.series.push(series);
            }
            next = records.next_of(SERIES)?.map(ExportChunk::from_bytes).transpose()?;
        }
        for (tier, writer) in writers {
            let segment = Arc::new(writer.finish_even_if_empty()?);
            if !tier.is_optional() || !segment.ordinals.is_empty() {
                received.tiers.push(TierSegment { tier, segment });
            }
        }
        for table in tables {
            if let Some((path, bytes)) = table.finish()? {
                store.metrics.imported_bytes.inc_by(bytes);
                received.paths.push(path);
            }
        }
        Ok(received)
    }

    /// Returns the series of a chunk with their ordinals, and adds new ordinals to `assigned`.
    fn number_series(
        &self,
        day: Window,
        chunk: ExportChunk,
        assigned: &mut HashMap<Fingerprint, u32>,
    ) -> Result<Vec<IncomingSeries>, StorageError> {
        if (chunk.shard, chunk.window_start.0) != (self.shard.id, day.start()) {
            return Err(damaged("series of another shard or day"));
        }
        let keyed = |series: ExportedSeries| {
            let labels = &series.columns.labels;
            (
                SeriesKey::new(labels.metric_name(), Fingerprint::of(&series.tenant, labels.as_encoded())),
                series,
            )
        };
        let series = BTreeMap::from([(day, chunk.series.into_iter().map(keyed).collect())]);
        let next_segment = self.store.next_segment.lock();
        let (mut days, new) = self.with_ordinals(series, *next_segment)?;
        drop(next_segment);
        assigned.extend(new);
        let (_, mut series) = days.swap_remove(0);
        self.use_ordinals_of_day(day, &mut series);
        Ok(series)
    }

    /// Writes the pages, after checking that they hold exactly these series and only timestamps of the day.
    fn receive_pages(
        &self,
        key: SegmentKey,
        series: &[IncomingSeries],
        records: &mut RecordReader<'_>,
    ) -> Result<(Segment, PathBuf), StorageError> {
        let (store, day) = (self.store, key.window);
        let mut table = LazyTable::new(&store.rocks, store.table_path(day, key.segment), day);
        let mut pages = PageReceiver::new(key, Span::Day, series);
        while let Some(bytes) = records.next_of(PAGE)? {
            pages.add(bytes, &mut table)?;
        }
        let segment = pages.finish(records.next_of(END)?.ok_or_else(|| damaged("pages are missing"))?)?;

        let (path, bytes) = table.finish()?.expect("there is a page");
        store.metrics.imported_bytes.inc_by(bytes);
        Ok((segment, path))
    }

    /// Makes a segment and its downsampled data live.
    fn commit(
        &mut self,
        (segment, path): (Segment, PathBuf),
        ReceivedSeries { series, assigned, mut tiers, mut paths }: ReceivedSeries,
    ) -> Result<ImportStats, StorageError> {
        let (store, day) = (self.store, segment.key.window);
        store.failpoint("import: pages written")?;
        let _no_commit = store.next_segment.lock();
        self.check_deletions()?;
        let (live, _) = self.shard.segments_and_tombstones();
        let overlaps = |own: &Arc<Segment>| {
            let has =
                |series| self.all_ordinals(series).into_iter().any(|ordinal| own.ordinals.contains(ordinal));
            own.span == Span::Day && own.key.window == day && series.iter().any(has)
        };
        // A day without downsampled data is compacted again, which merges the two copies of a series.
        if live.iter().any(overlaps) {
            (tiers, paths) = (Vec::new(), Vec::new());
        }
        paths.push(path);
        store.rocks.ingest(paths)?;
        store.failpoint("import: ingested")?;
        let stats = ImportStats { samples: segment.samples, segments: 1, new_series: assigned.len() as u64 };
        let last_ms = segment.last_ms;
        let replacement =
            Replacement { added: vec![Arc::new(segment)], tiers_added: tiers, ..Replacement::default() };
        let changes = vec![live::prepare_change(store, Arc::clone(&self.shard), replacement)];
        let days = [(day, series)];
        live::commit_with(store, &changes, rows(&self.shard, &days))?;
        store.failpoint("import: committed")?;
        self.ordinals.extend(assigned);
        self.shard.invalidate_recent_writes(last_ms);
        live::apply(store, changes);
        for same in days[0].1.chunk_by(|a, b| a.row.tenant == b.row.tenant) {
            store.changes.record(&same[0].row.tenant, day.start());
        }
        store.metrics.imported_samples.inc_by(stats.samples);
        Ok(stats)
    }
}
