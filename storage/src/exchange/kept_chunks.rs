//! Reads and writes the downsampled data of days whose raw samples are gone, series by series.

use std::path::PathBuf;
use std::sync::Arc;

use roaring::RoaringBitmap;
use saturn_model::ShardId;

use crate::codec::ThinnedPart;
use crate::engine::store::Store;
use crate::error::StorageError;
use crate::head::shard::Shard;
use crate::rocks::{Blocks, SegmentReader};
use crate::segments::kept::{Kept, Kind};
use crate::segments::keys::{KeptSegment, Segment, SegmentKey, SeriesKey, Span, Tombstone, Window};
use crate::segments::mask::Mask;
use crate::segments::tiers::{Downsampled, KeptChunk};
use crate::segments::writer::{LazyTable, SegmentWriter};

/// A cursor over a downsampled day.
pub(crate) struct ThinnedDay<'a> {
    store: &'a Store,
    day: Arc<Segment>,
    mask: Mask,
    readers: Vec<(KeptSegment, SegmentReader<'a>)>,
}

impl<'a> ThinnedDay<'a> {
    pub(crate) fn new(
        store: &'a Store,
        day: &Arc<Segment>,
        (kept, tombstones): (&[KeptSegment], &[Arc<Tombstone>]),
    ) -> Self {
        let of_day = Kind::ALL.into_iter().flat_map(|kind| KeptSegment::of_day(kept, kind, day));
        let reader =
            |kept: &KeptSegment| (kept.clone(), store.rocks.segment_reader(&kept.segment, Blocks::ReadOnce));
        let (mask, readers) = (Mask::new(tombstones, day), of_day.map(reader).collect());
        Self { store, day: Arc::clone(day), mask, readers }
    }

    /// The ordinal under which the day has a series.
    pub(crate) fn ordinal_of(&self, mut ordinals: impl Iterator<Item = u32>) -> Option<u32> {
        ordinals.find(|ordinal| self.day.ordinals.contains(*ordinal))
    }

    /// Reads the downsampled data of a series, without deleted periods. Series must be read in ascending
    /// order.
    pub(crate) fn read(&mut self, key: &SeriesKey, ordinal: u32) -> Result<Downsampled, StorageError> {
        let mut parts = Vec::new();
        for (kept, reader) in
            self.readers.iter_mut().filter(|(kept, _)| kept.segment.ordinals.contains(ordinal))
        {
            reader.copy_chunks(key, |chunk| {
                let part = chunk.between(self.day.key.window.start(), self.day.end());
                parts.extend((!part.range.is_empty()).then_some((kept.kind, part)));
            })?;
        }
        let mut downsampled =
            Downsampled::from_parts(parts).ok_or_else(|| damaged(self.store, self.day.key.shard))?;
        self.mask.ranges(ordinal).for_each(|(first_ms, last_ms)| downsampled.delete(first_ms, last_ms));
        Ok(downsampled)
    }
}

/// The error for stored downsampled data that cannot be decoded.
pub(crate) fn damaged(store: &Store, shard: ShardId) -> StorageError {
    store.rocks.inconsistent(format!("downsampled data of shard {shard} is damaged"))
}

/// Whether all chunks are valid and lie in the day that begins with this window.
pub(crate) fn fit(chunks: &[KeptChunk], window: Window) -> bool {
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
pub(crate) struct Written {
    pub(crate) segments: Vec<Arc<Segment>>,
    pub(crate) kept: Vec<KeptSegment>,
    pub(crate) paths: Vec<PathBuf>,
}

/// The downsampled data of a series and day.
pub(crate) struct KeptSeries {
    pub(crate) key: SeriesKey,
    pub(crate) ordinal: u32,
    pub(crate) kept: Downsampled,
}

/// How many segment numbers [`write`] uses.
pub(crate) const NUMBERS: u64 = 1 + Kind::ALL.len() as u64;

/// Writes the downsampled data of a day. It uses `number` and the following numbers as a compaction would.
pub(crate) fn write(
    store: &Store,
    shard: &Shard,
    (day, number): (Window, u64),
    series: &[KeptSeries],
) -> Result<Written, StorageError> {
    let mut written = Written::default();
    let key = |segment| SegmentKey { window: day, segment, shard: shard.id };
    let (mut first_ms, mut last_ms, mut ordinals) = (i64::MAX, i64::MIN, RoaringBitmap::new());
    let has_come = |kind: &Kind| series.iter().any(|series| series.kept.has(*kind));
    for kind in Kind::ALL.into_iter().filter(|kind| Kind::USUAL.contains(kind) || has_come(kind)) {
        let number = kind.number(number);
        let mut table = LazyTable::new(&store.rocks, store.table_path(day, number), day);
        let mut writer = SegmentWriter::new(&mut table, key(number), Span::Day);
        for KeptSeries { key, ordinal, kept } in series {
            let parts = kept.parts(kind).cloned();
            let (histograms, floats): (Vec<_>, Vec<_>) = parts.partition(ThinnedPart::has_histograms);
            let mut place = 0;
            for (parts, of_histograms) in [(floats, false), (histograms, true)] {
                let mut joined = Kept::default();
                if parts.is_empty() {
                    continue;
                }
                joined.join(&parts, of_histograms).ok_or_else(|| damaged(store, shard.id))?;
                place = writer.push_kept((*key, place), *ordinal, &joined)?;
            }
        }
        let segment = writer.finish_kept()?;
        if !segment.ordinals.is_empty() {
            (first_ms, last_ms) = (first_ms.min(segment.first_ms), last_ms.max(segment.last_ms));
            ordinals |= &segment.ordinals;
        }
        written.kept.push(KeptSegment { kind, segment: Arc::new(segment) });
        if let Some((path, bytes)) = table.finish()? {
            store.metrics.imported_bytes.inc_by(bytes);
            written.paths.push(path);
        }
    }
    if ordinals.is_empty() {
        return Ok(Written::default());
    }
    ordinals.optimize();
    let (key, span) = (key(number), Span::Day);
    let thinned = Segment { key, span, samples: 0, first_ms, last_ms, ordinals, is_thinned: true };
    written.segments.push(Arc::new(thinned));
    Ok(written)
}
