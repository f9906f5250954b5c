//! Reads and writes the downsampled data of days whose raw samples are gone, series by series.

use std::path::PathBuf;
use std::sync::Arc;

use roaring::RoaringBitmap;
use saturn_model::{ShardId, Tier};

use crate::codec::DownsampledPart;
use crate::engine::store::Store;
use crate::error::StorageError;
use crate::head::shard::Shard;
use crate::rocks::{CacheHint, SegmentReader};
use crate::segments::downsampling::DownsampledSamples;
use crate::segments::keys::{
    Segment, SegmentFlags, SegmentKey, SeriesKey, Span, TierSegment, Tombstone, Window, tier_number,
};
use crate::segments::mask::TombstoneMask;
use crate::segments::tiers::{DownsampledChunk, DownsampledDay};
use crate::segments::writer::{LazyTable, SegmentWriter};

/// A cursor over a downsampled day.
pub(crate) struct DownsampledDayReader<'a> {
    store: &'a Store,
    day: Arc<Segment>,
    mask: TombstoneMask,
    readers: Vec<(TierSegment, SegmentReader<'a>)>,
}

impl<'a> DownsampledDayReader<'a> {
    pub(crate) fn new(
        store: &'a Store,
        day: &Arc<Segment>,
        (tier_data, tombstones): (&[TierSegment], &[Arc<Tombstone>]),
    ) -> Self {
        let of_day = Tier::ALL.into_iter().flat_map(|tier| TierSegment::of_day(tier_data, tier, day));
        let reader = |tier_data: &TierSegment| {
            (tier_data.clone(), store.rocks.segment_reader(&tier_data.segment, CacheHint::ReadOnce))
        };
        let (mask, readers) = (TombstoneMask::new(tombstones, day), of_day.map(reader).collect());
        Self { store, day: Arc::clone(day), mask, readers }
    }

    /// The ordinal under which the day has a series.
    pub(crate) fn ordinal_of(&self, mut ordinals: impl Iterator<Item = u32>) -> Option<u32> {
        ordinals.find(|ordinal| self.day.ordinals.contains(*ordinal))
    }

    /// Reads the downsampled data of a series, without deleted periods. Series must be read in ascending
    /// order.
    pub(crate) fn read(&mut self, key: &SeriesKey, ordinal: u32) -> Result<DownsampledDay, StorageError> {
        let mut parts = Vec::new();
        for (tier_data, reader) in
            self.readers.iter_mut().filter(|(tier_data, _)| tier_data.segment.ordinals.contains(ordinal))
        {
            reader.copy_chunks(key, |chunk| {
                let part = chunk.between(self.day.key.window.start(), self.day.end());
                parts.extend((!part.range.is_empty()).then_some((tier_data.tier, part)));
            })?;
        }
        let mut downsampled =
            DownsampledDay::from_parts(parts).ok_or_else(|| corrupt(self.store, self.day.key.shard))?;
        self.mask.ranges(ordinal).for_each(|(first_ms, last_ms)| downsampled.delete(first_ms, last_ms));
        Ok(downsampled)
    }
}

/// The error for stored downsampled data that cannot be decoded.
pub(crate) fn corrupt(store: &Store, shard: ShardId) -> StorageError {
    store.rocks.inconsistent(format!("downsampled data of shard {shard} is damaged"))
}

/// Whether all chunks are valid and lie in the day that begins with this window.
pub(crate) fn lie_in_day(chunks: &[DownsampledChunk], window: Window) -> bool {
    let day = window.start()..window.start() + Span::Day.ms();
    Span::Day.first_window(window) == window
        && chunks.iter().all(|chunk| {
            let times = &chunk.timestamps;
            !times.is_empty()
                && times.is_sorted_by(|a, b| a < b)
                && times.iter().all(|time| day.contains(time))
        })
}

/// Segments that an import or a compaction has written, with their files.
#[derive(Default)]
pub(crate) struct WrittenSegments {
    pub(crate) segments: Vec<Arc<Segment>>,
    pub(crate) tier_data: Vec<TierSegment>,
    pub(crate) paths: Vec<PathBuf>,
}

/// The downsampled data of a series and day.
pub(crate) struct DownsampledSeries {
    pub(crate) key: SeriesKey,
    pub(crate) ordinal: u32,
    pub(crate) tier_data: DownsampledDay,
}

/// How many segment numbers [`write`] uses.
pub(crate) const NUMBERS: u64 = 1 + Tier::COUNT as u64;

/// Adds one tier of a series to the segment of that tier.
pub(crate) fn push_series(
    store: &Store,
    shard: ShardId,
    (tier, writer): (Tier, &mut SegmentWriter<'_, '_>),
    DownsampledSeries { key, ordinal, tier_data }: &DownsampledSeries,
) -> Result<(), StorageError> {
    let parts = tier_data.parts(tier).cloned();
    let (histograms, floats): (Vec<_>, Vec<_>) = parts.partition(DownsampledPart::has_histograms);
    let mut next_part = 0;
    for (parts, of_histograms) in [(floats, false), (histograms, true)] {
        let mut joined = DownsampledSamples::default();
        if parts.is_empty() {
            continue;
        }
        joined.concatenate(&parts, of_histograms).ok_or_else(|| corrupt(store, shard))?;
        next_part = writer.push_downsampled((*key, next_part), *ordinal, &joined)?;
    }
    Ok(())
}

/// Writes the downsampled data of a day. It uses `number` and the following numbers as a compaction would.
pub(crate) fn write(
    store: &Store,
    shard: &Shard,
    (day, number): (Window, u64),
    series: &[DownsampledSeries],
) -> Result<WrittenSegments, StorageError> {
    let mut tables = TierTables::new(store, day, number);
    let written = tables.add(shard.id, series)?;
    Ok(WrittenSegments { paths: tables.finish()?, ..written })
}

/// The table files for the downsampled data of a day, which several shards can share.
pub(crate) struct TierTables<'a> {
    store: &'a Store,
    day: Window,
    number: u64,
    tables: [LazyTable<'a>; Tier::COUNT],
}

impl<'a> TierTables<'a> {
    pub(crate) fn new(store: &'a Store, day: Window, number: u64) -> Self {
        let table =
            |tier: Tier| LazyTable::new(&store.rocks, store.table_path(day, tier_number(tier, number)), day);
        Self { store, day, number, tables: Tier::ALL.map(table) }
    }

    /// Writes the series of a shard. Shards must ascend. The result has no paths.
    pub(crate) fn add(
        &mut self,
        shard: ShardId,
        series: &[DownsampledSeries],
    ) -> Result<WrittenSegments, StorageError> {
        let key = SegmentKey { window: self.day, segment: self.number, shard };
        let mut day = Segment {
            key,
            span: Span::Day,
            samples: 0,
            first_ms: i64::MAX,
            last_ms: i64::MIN,
            ordinals: RoaringBitmap::new(),
            is_downsampled: true,
            flags: SegmentFlags::default(),
            checksums: None,
        };

        let mut tier_data = Vec::new();
        for (tier, table) in Tier::ALL.into_iter().zip(&mut self.tables) {
            if tier.is_optional() && !series.iter().any(|series| series.tier_data.has(tier)) {
                continue;
            }

            let mut writer = SegmentWriter::new(
                table,
                SegmentKey { segment: tier_number(tier, self.number), ..key },
                Span::Day,
            );
            for series in series {
                push_series(self.store, shard, (tier, &mut writer), series)?;
            }
            let segment = writer.finish_even_if_empty()?;

            day.first_ms = day.first_ms.min(segment.first_ms);
            day.last_ms = day.last_ms.max(segment.last_ms);
            day.ordinals |= &segment.ordinals;
            tier_data.push(TierSegment { tier, segment: Arc::new(segment) });
        }
        if day.ordinals.is_empty() {
            return Ok(WrittenSegments::default());
        }

        day.ordinals.optimize();
        Ok(WrittenSegments { segments: vec![Arc::new(day)], tier_data, paths: Vec::new() })
    }

    /// Completes the files, and returns their paths.
    pub(crate) fn finish(self) -> Result<Vec<PathBuf>, StorageError> {
        let mut paths = Vec::new();
        for table in self.tables {
            if let Some((path, bytes)) = table.finish()? {
                self.store.metrics.imported_bytes.inc_by(bytes);
                paths.push(path);
            }
        }
        Ok(paths)
    }
}
