//! Encodes the samples of one shard and day as segments, once for all replicas. Pages contain no ordinals, so they are
//! valid on any node.
//!
//! The encoding is a sequence of sections, and its CRC-32C. *Bytes* have their length (varint) before them.
//!
//! | kind (1 byte) | content |
//! |---|---|
//! | `r` | a raw segment: its span (1), its start (zigzag varint), and the bytes of its labels, pages and checksums. Labels and pages are sequences of bytes |
//! | `k` | the bytes of an [`ExportChunk`] with the downsampled data of one series |

use std::collections::BTreeMap;
use std::sync::Arc;

use saturn_model::varint::put_zigzag;
use saturn_model::{Labels, SeriesColumns, ShardId, TenantId, TimestampMs};

use crate::engine::store::Store;
use crate::error::StorageError;
use crate::exchange::downsampled_days;
use crate::exchange::snapshot::{ExportChunk, ExportCursor, ExportedSeries};
use crate::history::batch::SourceResolution;
use crate::history::columns::put_bytes;
use crate::history::downsampled::DownsampledRecord;
use crate::history::lookup::{HistoryKey, day_at};
use crate::segments::compaction::plan::is_closed;
use crate::segments::keys::{CompactionScope, SeriesKey, Span, Window};
use crate::segments::page::PageWriter;
use crate::segments::retention::Retention;
use crate::segments::tiers::DownsampledDay;
use crate::segments::writer::{PeriodChecksums, Samples, push_samples};
use crate::wire::Reader;

const RAW: u8 = b'r';
const DOWNSAMPLED: u8 = b'k';

/// Encodes a tenant's samples of one day for [`Engine::import_history`](crate::Engine::import_history), shard by shard.
pub struct HistoryEncoder {
    tenant: TenantId,
    day: CompactionScope,
    /// The span of the raw segments. A day that is still open has windows, like those of flushes.
    span: Span,
    retention: Arc<Retention>,
    raw: BTreeMap<Window, RawSegment>,
    sections: Vec<u8>,
}

struct RawSegment {
    writer: PageWriter,
    labels: Vec<u8>,
    pages: Vec<u8>,
    checksums: PeriodChecksums,
}

impl HistoryEncoder {
    pub(crate) fn new(store: &Store, tenant: TenantId, time_ms: i64) -> Result<Self, StorageError> {
        let day = day_at(time_ms)?;
        let retention = store.retention();
        let span = if is_closed(day, store.options.clock.now_ms()) {
            retention.longest_span()
        } else {
            Span::Window
        };

        Ok(Self { tenant, day, span, retention, raw: BTreeMap::new(), sections: Vec::new() })
    }

    /// Whether the day can take downsampled data: it is over, and retention keeps whole days.
    pub fn accepts_downsampled(&self) -> bool {
        self.span == Span::Day
    }

    /// Adds raw samples of the day. The keys of a shard must be strictly ascending.
    pub fn push(&mut self, key: HistoryKey, series: &SeriesColumns) {
        let key = SeriesKey(key.0);
        let step = usize::try_from(self.span.ms()).expect("it is positive");
        for start in self.day.range().step_by(step) {
            let end = start + self.span.ms();
            let within = |times: &[i64]| {
                times.partition_point(|time| *time < start)..times.partition_point(|time| *time < end)
            };
            let floats = within(&series.timestamps);
            let histograms = within(&series.histograms.timestamps);
            if floats.is_empty() && histograms.is_empty() {
                continue;
            }

            let samples = Samples {
                floats: (&series.timestamps[floats.clone()], &series.values[floats]),
                histograms: (
                    &series.histograms.timestamps[histograms.clone()],
                    &series.histograms.values[histograms],
                ),
            };
            let window = Window::of(start).expect("it lies in the day");
            let segment = self.raw.entry(window).or_insert_with(|| RawSegment {
                writer: PageWriter::new(start),
                labels: Vec::new(),
                pages: Vec::new(),
                checksums: PeriodChecksums::new(window, self.span),
            });

            put_bytes(&mut segment.labels, series.labels.as_encoded().as_bytes());
            segment.checksums.add(key, samples);
            let pushed = push_samples(&mut segment.writer, key, samples, |page| {
                put_bytes(&mut segment.pages, &page.bytes);
                Ok(())
            });
            pushed.expect("writing to memory does not fail");
        }
    }

    /// Adds only the downsampled data of these samples. The keys of a shard must be strictly ascending.
    pub fn push_downsampled(&mut self, shard: ShardId, series: &SeriesColumns, resolution: SourceResolution) {
        // The samples that reproduce aggregates have neither their distribution nor a finer resolution.
        let mut plan = self.retention.tier_plan(&self.tenant, &series.labels);
        plan.tiers.retain(|tier| !tier.is_optional() || tier.period_ms() >= resolution.ms());
        plan.has_sketches &= resolution == SourceResolution::Raw;

        let chunks = DownsampledDay::chunks_of_raw(series, &plan);
        self.push_record(shard, DownsampledRecord { labels: series.labels.clone(), chunks });
    }

    /// Adds downsampled data as it is. The keys of a shard must be strictly ascending.
    pub fn push_record(&mut self, shard: ShardId, record: DownsampledRecord) {
        let exported = ExportedSeries {
            tenant: self.tenant.clone(),
            columns: SeriesColumns { labels: record.labels, ..SeriesColumns::default() },
            tier_data: record.chunks,
        };

        let window_start = TimestampMs(self.day.window.start());
        let next = ExportCursor::at(window_start).expect("a window begins there");
        self.sections.push(DOWNSAMPLED);
        put_bytes(
            &mut self.sections,
            &ExportChunk { shard, window_start, series: vec![exported], next }.to_bytes(),
        );
    }

    /// The size of the current shard's segments so far.
    pub fn bytes(&self) -> usize {
        self.sections.len()
            + self.raw.values().map(|segment| segment.labels.len() + segment.pages.len()).sum::<usize>()
    }

    /// Returns the segments of the current shard, and begins the next one.
    pub fn finish_shard(&mut self) -> Vec<u8> {
        let mut out = std::mem::take(&mut self.sections);
        for (window, segment) in &mut self.raw {
            let Some(last) = segment.writer.finish(None) else { continue };
            put_bytes(&mut segment.pages, &last.bytes);
            let checksums =
                std::mem::replace(&mut segment.checksums, PeriodChecksums::new(*window, self.span));
            let checksums: Vec<u64> = checksums.finish().expect("a page has samples");

            out.extend([RAW, self.span.to_byte()]);
            put_zigzag(&mut out, window.start());
            put_bytes(&mut out, &std::mem::take(&mut segment.labels));
            put_bytes(&mut out, &std::mem::take(&mut segment.pages));
            put_bytes(&mut out, &Vec::from_iter(checksums.into_iter().flat_map(u64::to_le_bytes)));
        }

        if !out.is_empty() {
            out.extend(crc32c::crc32c(&out).to_le_bytes());
        }
        out
    }
}

/// The segments of one shard, as a replica receives them.
#[derive(Default)]
pub(crate) struct ReceivedHistory<'a> {
    pub(crate) raw: Vec<ReceivedSegment<'a>>,
    pub(crate) downsampled: Vec<ExportedSeries>,
}

pub(crate) struct ReceivedSegment<'a> {
    pub(crate) scope: CompactionScope,
    pub(crate) labels: Vec<Labels>,
    pub(crate) pages: Vec<&'a [u8]>,
    pub(crate) checksums: &'a [u8],
}

impl<'a> ReceivedHistory<'a> {
    /// Returns `None` if the bytes are damaged, or belong to another day.
    pub(crate) fn parse(bytes: &'a [u8], day: CompactionScope) -> Option<Self> {
        let (sections, checksum) = bytes.split_last_chunk()?;
        if crc32c::crc32c(sections) != u32::from_le_bytes(*checksum) {
            return None;
        }

        let mut received = Self::default();
        let mut reader = Reader::new(sections);
        while let Some(kind) = reader.u8() {
            match kind {
                RAW => received.raw.push(ReceivedSegment::parse(&mut reader)?),
                DOWNSAMPLED => {
                    received.downsampled.extend(ExportChunk::from_bytes(reader.bytes()?).ok()?.series)
                }
                _ => return None,
            }
        }

        let is_in_day = received.raw.iter().all(|raw| CompactionScope::day_of(raw.scope.window) == day)
            && received
                .downsampled
                .iter()
                .all(|series| downsampled_days::lie_in_day(&series.tier_data, day.window));
        is_in_day.then_some(received)
    }

    pub(crate) fn labels(&self) -> impl Iterator<Item = &Labels> {
        let raw = self.raw.iter().flat_map(|segment| &segment.labels);
        raw.chain(self.downsampled.iter().map(|series| &series.columns.labels))
    }
}

impl<'a> ReceivedSegment<'a> {
    fn parse(reader: &mut Reader<'a>) -> Option<Self> {
        let span = Span::from_bytes(reader.take(1)?).filter(|span| *span <= Span::Day)?;
        let window = span.first_window(Window::of(reader.zigzag()?)?);
        let labels = items(reader.bytes()?)?
            .into_iter()
            .map(|labels| Labels::from_encoded(std::str::from_utf8(labels).ok()?).ok());
        Some(Self {
            scope: CompactionScope { span, window },
            labels: labels.collect::<Option<_>>()?,
            pages: items(reader.bytes()?)?,
            checksums: reader.bytes()?,
        })
    }
}

fn items(sequence: &[u8]) -> Option<Vec<&[u8]>> {
    let mut reader = Reader::new(sequence);
    std::iter::from_fn(|| (!reader.is_empty()).then(|| reader.bytes())).collect()
}
