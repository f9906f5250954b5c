//! What is kept of a day of which nothing else is left, for another replica: it could not make that anew.

use std::path::PathBuf;
use std::sync::Arc;

use roaring::RoaringBitmap;

use crate::codec::{Effort, Scratch, ThinnedPart};
use crate::engine::store::Store;
use crate::error::StorageError;
use crate::head::shard::Shard;
use crate::rocks::{Blocks, SegmentReader};
use crate::segments::kept::{Kept, Kind};
use crate::segments::keys::{
    KeptSegment, Segment, SegmentKey, SeriesKey, SeriesRow, Span, Tombstone, Window,
};
use crate::segments::mask::Mask;
use crate::segments::writer::{LazyTable, SegmentWriter};

/// Kept samples of a series and day.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct KeptChunk {
    pub(crate) kind: Kind,
    /// Milliseconds, ascending.
    pub(crate) timestamps: Vec<i64>,
    /// Values, and what is known of the others.
    pub(crate) bytes: Vec<u8>,
}

/// A thinned day that is given out.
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

    /// What is kept of a series. To be called with ascending series.
    pub(crate) fn read(&mut self, series: &[(SeriesKey, u32)]) -> Result<Vec<KeptChunk>, StorageError> {
        let mut chunks = Vec::new();
        let own = series.iter().find(|(_, ordinal)| self.day.ordinals.contains(*ordinal));
        let Some((key, ordinal)) = own else { return Ok(chunks) };
        for (kept, reader) in &mut self.readers {
            if !kept.segment.ordinals.contains(*ordinal) {
                continue;
            }
            let mut parts: Vec<ThinnedPart> = Vec::new();
            let (day, mask, ordinal) = (&self.day, &self.mask, *ordinal);
            reader.copy_chunks(key, |chunk| {
                let ranges = mask.visible_of_day(ordinal, &chunk.timestamps, day, kept.kind.shape());
                parts.extend(ranges.into_iter().map(|range| ThinnedPart { range, ..chunk.clone() }));
            })?;
            let (histograms, floats): (Vec<_>, Vec<_>) =
                parts.into_iter().partition(ThinnedPart::has_histograms);
            for (parts, of_histograms) in [(floats, false), (histograms, true)] {
                if parts.is_empty() {
                    continue;
                }
                let mut joined = Kept::default();
                joined.join(&parts, of_histograms).ok_or_else(|| {
                    let shard = self.day.key.shard;
                    self.store.rocks.inconsistent(format!("kept samples of shard {shard} are damaged"))
                })?;
                chunks.extend(chunks_of(kept.kind, &joined));
            }
        }
        Ok(chunks)
    }
}

fn chunks_of(kind: Kind, kept: &Kept) -> Vec<KeptChunk> {
    let (mut chunks, mut from) = (Vec::new(), 0);
    while from < kept.timestamps.len() {
        let len = kept.thinned.next_chunk(from, usize::MAX);
        let mut bytes = Vec::new();
        kept.thinned.encode((from, len), Effort::Recent, &mut Scratch::default(), &mut bytes);
        chunks.push(KeptChunk { kind, timestamps: kept.timestamps[from..from + len].to_vec(), bytes });
        from += len;
    }
    chunks
}

/// Whether chunks are of the day that begins with this window.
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

/// Segments that an import has written, with their files.
#[derive(Default)]
pub(crate) struct Written {
    pub(crate) segments: Vec<Arc<Segment>>,
    pub(crate) kept: Vec<KeptSegment>,
    pub(crate) paths: Vec<PathBuf>,
}

/// What came of a series and day.
pub(crate) struct KeptSeries<'a> {
    pub(crate) ordinal: u32,
    pub(crate) row: &'a SeriesRow,
    pub(crate) kept: &'a [KeptChunk],
}

/// Writes what is kept of a day. `number` and the next ones are those of a merge.
pub(crate) fn write(
    store: &Store,
    shard: &Shard,
    (day, number): (Window, u64),
    series: &[KeptSeries<'_>],
) -> Result<Written, StorageError> {
    let mut written = Written::default();
    let key = |segment| SegmentKey { window: day, segment, shard: shard.id };
    let (mut first_ms, mut last_ms, mut ordinals) = (i64::MAX, i64::MIN, RoaringBitmap::new());
    let has_come =
        |kind: &Kind| series.iter().flat_map(|series| series.kept).any(|chunk| chunk.kind == *kind);
    for kind in Kind::ALL.into_iter().filter(|kind| Kind::USUAL.contains(kind) || has_come(kind)) {
        let number = kind.number(number);
        let mut table = LazyTable::new(&store.rocks, store.table_path(day, number), day);
        let mut writer = SegmentWriter::new(&mut table, key(number), Span::Day);
        for KeptSeries { ordinal, row, kept } in series {
            let part = |chunk: &KeptChunk| ThinnedPart {
                timestamps: chunk.timestamps.as_slice().into(),
                bytes: chunk.bytes.as_slice().into(),
                range: 0..chunk.timestamps.len(),
            };
            let parts = kept.iter().filter(|chunk| chunk.kind == kind).map(part);
            let (histograms, floats): (Vec<_>, Vec<_>) = parts.partition(ThinnedPart::has_histograms);
            let mut place = 0;
            for (parts, of_histograms) in [(floats, false), (histograms, true)] {
                let mut joined = Kept::default();
                if parts.is_empty() {
                    continue;
                }
                joined.join(&parts, of_histograms).ok_or_else(|| StorageError::Invalid {
                    reason: format!("kept samples of {} are damaged", row.labels),
                })?;
                place = writer.push_kept((row.key_in_segments(), place), *ordinal, &joined)?;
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
