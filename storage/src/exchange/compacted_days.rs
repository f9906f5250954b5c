//! Exports compacted days for another replica, without decoding their raw samples.
//!
//! Pages contain no ordinals, so they are valid on any node. The export is a stream of records, cut into frames
//! of kind `d` (`export_format.rs`) at arbitrary positions. A record is its kind (1 byte), its length (4 bytes)
//! and its content. Each segment has these records, in this order:
//!
//! | kind | count | content |
//! |---|---|---|
//! | `s` | one or more | an [`ExportChunk`] with the labels and the downsampled data of series, in segment order |
//! | `p` | one or more | a page (`page.rs`) |
//! | `e` | one | the segment's checksums; empty if it has none |

use std::sync::Arc;

use saturn_model::{SeriesColumns, TimestampMs};

use crate::engine::store::Store;
use crate::error::StorageError;
use crate::exchange::downsampled_days::{self, DownsampledDayReader};
use crate::exchange::export_format::{EXPORT_BYTES_MAX, EXPORT_CHUNK_BYTES_MAX, pack, unpack};
use crate::exchange::snapshot::{ExportChunk, ExportCursor, ExportedSeries, ShardSnapshot};
use crate::head::shard::Shard;
use crate::segments::keys::{CompactionScope, Segment, Span, TierSegment, Tombstone};

const FRAME_KIND: u8 = b'd';
pub(super) const SERIES: u8 = b's';
pub(super) const PAGE: u8 = b'p';
pub(super) const END: u8 = b'e';
/// Length of a record's kind and length.
const HEADER_BYTES: usize = 5;
/// Maximum length of a record. No page is as large.
const RECORD_BYTES_MAX: usize = EXPORT_BYTES_MAX;

/// Whether a segment is a compacted day with its downsampled data, and without deleted samples.
fn is_exportable(segment: &Segment, tier_data: &[TierSegment], tombstones: &[Arc<Tombstone>]) -> bool {
    segment.span == Span::Day
        && !segment.is_downsampled
        && TierSegment::has_standard_tiers(tier_data, segment)
        && !tombstones.iter().any(|tombstone| tombstone.affects(segment))
}

/// See `Engine::exportable_days`.
pub(crate) fn exportable_days(store: &Store, shard: &Shard) -> Vec<TimestampMs> {
    let ((segments, tombstones), tier_data) = (shard.segments_and_tombstones(), shard.tier_segments());
    let exportable = segments.iter().filter(|segment| is_exportable(segment, &tier_data, &tombstones));
    // After a salvage, the damaged pages remain until the day is compacted again.
    let to_recompact = store.needs_recompaction.lock();
    let exportable = exportable
        .filter(|segment| !to_recompact.contains(&(shard.id, CompactionScope::of(Span::Day, segment))));
    let mut days: Vec<_> = exportable.map(|segment| TimestampMs(segment.key.window.start())).collect();
    days.dedup();
    days
}

/// Cuts records into frames.
struct RecordWriter<F> {
    pending: Vec<u8>,
    send: F,
}

impl<E, F: FnMut(Vec<u8>) -> Result<(), E>> RecordWriter<F> {
    fn put(&mut self, kind: u8, content: &[u8]) -> Result<(), E> {
        self.pending.push(kind);
        self.pending.extend(u32::try_from(content.len()).expect("a record is small").to_le_bytes());
        self.pending.extend_from_slice(content);
        while self.pending.len() >= EXPORT_CHUNK_BYTES_MAX || kind == END && !self.pending.is_empty() {
            let len = self.pending.len().min(EXPORT_CHUNK_BYTES_MAX);
            (self.send)(pack(FRAME_KIND, &self.pending[..len]))?;
            self.pending.drain(..len);
        }
        Ok(())
    }
}

/// Joins frames into records.
pub(super) struct RecordReader<'f> {
    frames: &'f mut dyn Iterator<Item = Vec<u8>>,
    pending: Vec<u8>,
    /// The position of the next record in `pending`.
    at: usize,
}

impl<'f> RecordReader<'f> {
    pub(super) fn new(frames: &'f mut dyn Iterator<Item = Vec<u8>>) -> Self {
        Self { frames, pending: Vec::new(), at: 0 }
    }

    /// The content of the next record, if that has this kind.
    ///
    /// # Errors
    /// `Closed` if the frames end before the record does; `Invalid` if they are damaged.
    pub(super) fn next_of(&mut self, kind: u8) -> Result<Option<&[u8]>, StorageError> {
        let header: [u8; HEADER_BYTES] = *self.fill(HEADER_BYTES)?.first_chunk().expect("it was filled");
        let [actual, len @ ..] = header;
        let len = u32::from_le_bytes(len) as usize;
        if actual != kind {
            return Ok(None);
        }
        if len > RECORD_BYTES_MAX {
            let reason = format!("record of {len} bytes exceeds the limit of {RECORD_BYTES_MAX}");
            return Err(StorageError::Invalid { reason });
        }
        self.fill(HEADER_BYTES + len)?;
        self.at += HEADER_BYTES + len;
        Ok(Some(&self.pending[self.at - len..self.at]))
    }

    /// Reads frames until at least `len` bytes are pending, and returns these.
    fn fill(&mut self, len: usize) -> Result<&[u8], StorageError> {
        while self.pending.len() - self.at < len {
            let frame = self.frames.next().ok_or(StorageError::Closed)?;
            self.pending.drain(..std::mem::take(&mut self.at));
            self.pending.extend_from_slice(&unpack(FRAME_KIND, &frame)?);
        }
        Ok(&self.pending[self.at..])
    }
}

impl ShardSnapshot<'_> {
    /// Passes the compacted segments of these days to `send`, as frames for
    /// [`Importer::ingest_days`](crate::Importer::ingest_days). Segments with deleted samples, and samples that
    /// arrived after the compaction, are omitted. `days` must ascend.
    ///
    /// # Errors
    /// `Corrupt` if stored data is corrupt; the errors of `send`.
    pub fn export_days<E: From<StorageError>>(
        &self,
        days: &[TimestampMs],
        send: impl FnMut(Vec<u8>) -> Result<(), E>,
    ) -> Result<(), E> {
        let mut records = RecordWriter { pending: Vec::new(), send };
        for segment in self.segments.iter() {
            if days.binary_search(&TimestampMs(segment.key.window.start())).is_ok()
                && is_exportable(segment, &self.tier_data, &self.tombstones)
            {
                self.export_series(segment, |chunk| records.put(SERIES, &chunk.to_bytes()))?;
                self.store.rocks.each_page(segment, |page| records.put(PAGE, page))?;
                records.put(END, &segment.encode_checksums().unwrap_or_default())?;
            }
        }
        Ok(())
    }

    /// Passes the labels and the downsampled data of a segment's series to `each`.
    fn export_series<E: From<StorageError>>(
        &self,
        segment: &Arc<Segment>,
        mut each: impl FnMut(&ExportChunk) -> Result<(), E>,
    ) -> Result<(), E> {
        let (store, shard, mut rows) = (self.store, self.shard, Vec::new());
        store.rocks.series_rows_at(&self.rows, shard, &segment.ordinals, |row| {
            rows.push((row.key_in_segments(), row));
        })?;
        if rows.len() as u64 != segment.ordinals.len() {
            return Err(store.rocks.inconsistent(format!("a series of shard {shard} is missing")).into());
        }
        rows.sort_unstable_by_key(|(key, _)| *key);
        rows.dedup_by_key(|(key, _)| *key);
        let window_start = TimestampMs(segment.key.window.start());
        let next = ExportCursor::at(window_start).expect("a window begins there");
        let (mut chunk, mut bytes) = (ExportChunk { shard, window_start, series: Vec::new(), next }, 0);
        let mut tiers = DownsampledDayReader::new(store, segment, (&self.tier_data, &self.tombstones));
        for (key, row) in rows {
            if bytes >= EXPORT_CHUNK_BYTES_MAX {
                each(&chunk)?;
                (chunk.series, bytes) = (Vec::new(), 0);
            }
            let tier_data = tiers.read(&key, row.ordinal)?.to_chunks();
            let tier_data = tier_data.ok_or_else(|| downsampled_days::corrupt(store, shard))?;
            bytes += row.labels.as_encoded().len();
            bytes +=
                tier_data.iter().map(|chunk| chunk.bytes.len() + 8 * chunk.timestamps.len()).sum::<usize>();
            let columns = SeriesColumns { labels: row.labels, ..SeriesColumns::default() };
            chunk.series.push(ExportedSeries { tenant: row.tenant, columns, tier_data });
        }
        each(&chunk)
    }
}
