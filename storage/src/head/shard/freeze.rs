//! A shard's part in a flush: sets the head aside, and later replaces it with segments or takes it back.

use std::sync::Arc;

use roaring::RoaringBitmap;

use super::{Shard, WEIGHT_BYTES, to_i64};
use crate::auxiliary::AuxiliaryRow;
use crate::head::activity::{Eviction, IdleThreshold};
use crate::head::histograms::HistogramBuffers;
use crate::head::samples::HeadSamples;
use crate::segments::keys::{Segment, SeriesRow, Span, TierSegment};

/// The size of the labels of the series rows that are built per acquisition of the index lock.
const ROW_BYTES_PER_LOCK: usize = 256 << 10;

/// The data that a flush has set aside from a shard's head.
#[derive(Debug)]
pub(crate) struct FrozenHead {
    pub(crate) samples: Arc<HeadSamples>,
    pub(crate) histograms: Arc<HistogramBuffers>,
    /// Series whose row is not in the database yet.
    pub(crate) new_series: RoaringBitmap,
    /// Ordinals below this have their row once these are written.
    pub(crate) ordinals: u32,
    /// The series in memory.
    pub(crate) resident: RoaringBitmap,
    /// The evicted series. Their rows are removed unless a segment has samples of them.
    pub(crate) evicted: RoaringBitmap,
    /// Exemplars and metadata that changed.
    pub(crate) auxiliary: Vec<AuxiliaryRow>,
}

impl FrozenHead {
    /// The number of frozen samples in memory accounting, counting histograms by their weight.
    pub(crate) fn samples(&self) -> i64 {
        to_i64(self.samples.len() + self.histograms.weight())
    }

    /// The size of the frozen samples in memory accounting, in bytes.
    pub(crate) fn bytes(&self) -> i64 {
        to_i64(self.samples.bytes()) + to_i64(self.histograms.weight()) * WEIGHT_BYTES
    }
}

impl Shard {
    /// Whether a flush has series or samples to write, or series to evict.
    pub(crate) fn needs_flush(&self, idle: IdleThreshold) -> bool {
        let head = self.head.lock();
        head.persisted < head.next_ordinal
            || !head.samples.is_empty()
            || !head.histograms.is_empty()
            || self.auxiliary.lock().is_changed()
            || !head.evicted.is_empty()
            || !head.idle_series(&self.index.read(), idle).is_empty()
    }

    /// Sets the head aside for a flush. Returns `None` if there is nothing to flush.
    ///
    /// Idle series are evicted; see [`Shard::sweep`].
    pub(crate) fn begin_flush(&self, eviction: Eviction) -> Option<FrozenHead> {
        let mut head = self.head.lock();
        let mut index = self.index.write();
        if let Eviction::Idle(idle) = eviction {
            head.record_activity(idle);
            head.evict(&mut index, idle);
        }
        let mut new_series = index.ordinals().clone();
        new_series.remove_range(..head.persisted);
        let nothing = head.samples.is_empty() && head.histograms.is_empty();
        let auxiliary = self.auxiliary.lock().take_changed(self.id);
        if nothing && new_series.is_empty() && head.evicted.is_empty() && auxiliary.is_empty() {
            return None;
        }
        let newest: Vec<(u32, i64)> = head.latest().collect();
        head.flushed.add_flush(&newest);
        let next = HeadSamples::with_capacity_of(&head.samples);
        let samples = Arc::new(std::mem::replace(&mut head.samples, next));
        head.flushing = Some(Arc::clone(&samples));
        // The sums from a checkpoint leave with the samples.
        head.summed_records = 0;
        let histograms = head.histograms.begin_flush();
        let (resident, evicted) = (index.ordinals().clone(), head.evicted.clone());
        let ordinals = head.next_ordinal;
        Some(FrozenHead { samples, histograms, new_series, ordinals, resident, evicted, auxiliary })
    }

    /// The rows of these in-memory series. They are built a few at a time, without holding a lock in between.
    pub(crate) fn series_rows(&self, series: &RoaringBitmap) -> impl Iterator<Item = SeriesRow> {
        let mut left = series.iter();
        let next = move || {
            let index = self.index.read();
            let (mut rows, mut bytes) = (Vec::new(), 0);
            while bytes < ROW_BYTES_PER_LOCK
                && let Some(series) = left.find_map(|ordinal| index.get(ordinal))
            {
                let labels = series.labels();
                bytes += labels.as_encoded().len();
                rows.push(SeriesRow {
                    shard: self.id,
                    ordinal: series.ordinal(),
                    fingerprint: series.fingerprint(),
                    tenant: series.tenant().clone(),
                    labels,
                });
            }
            (!rows.is_empty()).then_some(rows)
        };
        std::iter::from_fn(next).flatten()
    }

    /// The size of the unflushed samples in bytes.
    pub(crate) fn head_bytes(&self) -> u64 {
        self.head.lock().bytes().unsigned_abs()
    }

    /// Completes a durable flush: its segments replace the frozen head, atomically for readers.
    pub(crate) fn finish_flush(
        &self,
        frozen: &FrozenHead,
        segments: Vec<Arc<Segment>>,
        tier_data: Vec<TierSegment>,
    ) {
        let mut head = self.lock_for_disk_change();
        head.flushing = None;
        head.corrections.add(frozen.samples.sums.iter());
        let written = segments.iter().flat_map(|segment| segment.timed_checksums());
        head.corrections.add(written.map(|(start, sum)| (start, sum.wrapping_neg())));
        for day in segments.iter().filter(|segment| segment.span != Span::Window) {
            // It has no checksums of minutes.
            head.corrections.forget(day.key.window.start(), day.end() - 1);
        }
        head.histograms.finish_flush();
        head.persisted = head.persisted.max(frozen.ordinals);
        head.evicted -= &frozen.evicted;
        if !tier_data.is_empty() {
            TierSegment::replace(Arc::make_mut(&mut head.tier_data), &[], tier_data);
        }
        let live = Arc::make_mut(&mut head.segments);
        live.extend(segments);
        live.sort_unstable_by_key(|segment| segment.key);
        drop(head);
        self.index.write().optimize();
    }

    /// Merges the frozen head back after a failed flush. Returns by how many samples and bytes the merged
    /// head is smaller than its two parts were together.
    pub(crate) fn abort_flush(&self, frozen: &FrozenHead) -> (i64, i64) {
        let mut head = self.head.lock();
        self.auxiliary.lock().mark_changed(&frozen.auxiliary);
        head.flushing = None;
        let samples = head.samples.len() + frozen.samples.len();
        let bytes = head.samples.bytes() + frozen.samples.bytes();
        head.samples.merge(&frozen.samples);
        let repeated = to_i64(samples - head.samples.len());
        let weight = to_i64(head.histograms.weight() + frozen.histograms.weight());
        head.histograms.abort_flush();
        let lighter = weight - to_i64(head.histograms.weight());
        let smaller = to_i64(bytes) - to_i64(head.samples.bytes());
        (repeated + lighter, smaller + lighter * WEIGHT_BYTES)
    }
}
