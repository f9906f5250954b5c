//! The state of one shard: its series, its in-memory samples, and its live segments.
//!
//! There are three locks: `head` for the write path and the snapshot of a read, `index` for the slots of
//! series, and `auxiliary` for exemplars and metadata. Lock order: `head`, `index`, `auxiliary`, a series table. No
//! lock is ever held across an await, and `head` is never held during IO. A thread that holds one head never waits for another.
//!
//! An append builds its WAL record, enqueues it and inserts its samples under one acquisition of `head`.
//! Other modules rely on two consequences: the order of the WAL is the order in which series got their
//! ordinals, and a record enqueued before a WAL rotation has its samples in the head that is flushed after
//! that rotation.

pub(crate) mod append;
pub(crate) mod checksums;
pub(crate) mod freeze;
mod insert;
mod plan;
mod saved;
mod startup;
mod usage;

use std::collections::{BTreeSet, HashMap};
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use parking_lot::{Mutex, MutexGuard, RwLock};
use roaring::RoaringBitmap;
use saturn_model::{Fingerprint, InsertionOrderMap, Labels, ShardId, TenantId};

use crate::auxiliary::{AuxiliaryStore, DropCounts};
use crate::conflicts::Conflicts;
use crate::head::activity::{Activity, IdleThreshold, LIVE_FOR_MS};
use crate::head::copy::HeadCopy;
use crate::head::corrections::Corrections;
use crate::head::downsampling_watermark::DownsamplingWatermark;
use crate::head::flushed_times::FlushedTimes;
use crate::head::histograms::HistogramHead;
use crate::head::index::Index;
use crate::head::lateness::LateRun;
use crate::head::ordinal_history::OrdinalHistory;
use crate::head::recent_writes::RecentWrites;
use crate::head::samples::HeadSamples;
use crate::head::series_buffer::SeriesBuffer;
use crate::head::series_quota::SeriesLimit;
use crate::head::table::{NewSeries, SeriesTables};
use crate::head::usage_groups::UsageGroups;
use crate::segments::keys::{Segment, SegmentKey, TierSegment, Tombstone, touching};
use crate::segments::mask::remove_visible;

/// A virtual shard's data on this node.
#[derive(Debug)]
pub(crate) struct Shard {
    pub(crate) id: ShardId,
    pub(crate) head: Mutex<Head>,
    pub(crate) index: RwLock<Index>,
    pub(crate) auxiliary: Mutex<AuxiliaryStore>,
    /// The number of the last agreed deletion that this node has applied; 0 means none.
    deleted_through: AtomicU64,
    /// Shared by all shards. Grows with each change of segments or tombstones, while `head` is locked.
    disk_changes: Arc<AtomicU64>,
}

/// The shard state that the write path uses.
#[derive(Debug, Default)]
pub(crate) struct Head {
    /// The series in memory, by their fingerprints.
    series_refs: InsertionOrderMap<SeriesRef>,
    pub(crate) samples: HeadSamples,
    /// The samples that a flush is writing. Reads still include them.
    pub(crate) flushing: Option<Arc<HeadSamples>>,
    /// The native histogram samples.
    pub(crate) histograms: HistogramHead,
    /// Live flushed segments, ascending by window and flush.
    pub(crate) segments: Arc<Vec<Arc<Segment>>>,
    /// The live tier segments, which hold the downsampled data of live days, in [order](TierSegment::order).
    pub(crate) tier_data: Arc<Vec<TierSegment>>,
    /// Tombstones that affect any live segment.
    pub(crate) tombstones: Arc<Vec<Arc<Tombstone>>>,
    /// Series below this ordinal have their row in the database, or have been removed.
    persisted: u32,
    /// Ordinals below this one are never assigned again, regardless of the WAL's content.
    reserved: u32,
    activity: Activity,
    /// The series in memory that have only old samples (`series_quota.rs`), or that an ingest rule has ended.
    backfill: RoaringBitmap,
    groups: UsageGroups,
    /// Series that were evicted since the last successful flush.
    evicted: RoaringBitmap,
    /// The ordinal of the next series.
    next_ordinal: u32,
    /// The value of `next_ordinal` at earlier times.
    ordinal_history: OrdinalHistory,
    recent_writes: RecentWrites,
    corrections: Corrections,
    pub(crate) downsampling: DownsamplingWatermark,
    pub(crate) flushed: FlushedTimes,
    /// The sums from a checkpoint include this many of the first replayed WAL records of all shards.
    summed_records: u64,
}

#[derive(Clone, Copy, Debug)]
struct SeriesRef {
    ordinal: u32,
    /// Position in [`Index::tenants`].
    tenant: u32,
}

/// Approximate memory in bytes per unit of a histogram's weight.
const WEIGHT_BYTES: i64 = 16;

/// The result of an append to one shard.
#[derive(Debug, Default)]
pub(crate) struct ShardAppendResult {
    pub(crate) unknown: Vec<u32>,
    /// New series that a limit rejected.
    pub(crate) rejected: Vec<(u32, SeriesLimit)>,
    /// Whether a record was enqueued and must become durable before the acknowledgement.
    pub(crate) logged: bool,
    pub(crate) new_series: usize,
    /// Samples whose timestamp was not in the head.
    pub(crate) new_samples: usize,
    pub(crate) duplicates: usize,
    /// The ordinals of the series with conflicting values.
    pub(crate) conflicts: Vec<(u32, Conflicts)>,
    /// The ordinals of the series whose samples may have lost against other values.
    pub(crate) contested: RoaringBitmap,
    /// The ordinals of the series with new late samples.
    pub(crate) late: Vec<(u32, LateRun)>,
    /// Growth of the head in samples, counting histograms by their weight.
    pub(crate) grown: i64,
    /// Growth of the head in bytes. May be negative.
    pub(crate) grown_bytes: i64,
    pub(crate) dropped: DropCounts,
}

/// The data that was removed when a shard was cleared.
#[derive(Debug)]
pub(crate) struct ClearedShard {
    pub(crate) segments: Arc<Vec<Arc<Segment>>>,
    pub(crate) tier_data: Arc<Vec<TierSegment>>,
    /// The number of samples, counting histograms by their weight.
    pub(crate) samples: i64,
    /// Their size in bytes.
    pub(crate) bytes: i64,
}

impl Shard {
    pub(crate) fn new(id: ShardId, tables: &Arc<SeriesTables>, disk_changes: &Arc<AtomicU64>) -> Self {
        Self {
            id,
            head: Mutex::default(),
            index: RwLock::new(Index::new(id, tables)),
            auxiliary: Mutex::default(),
            deleted_through: AtomicU64::default(),
            disk_changes: Arc::clone(disk_changes),
        }
    }

    /// Locks the head for a change of its segments or tombstones.
    fn lock_for_disk_change(&self) -> MutexGuard<'_, Head> {
        let head = self.head.lock();
        self.disk_changes.fetch_add(1, Ordering::SeqCst);
        head
    }

    pub(crate) fn deleted_through(&self) -> u64 {
        self.deleted_through.load(Ordering::Acquire)
    }

    /// Records the number of a deletion that is durable.
    pub(crate) fn set_deleted_through(&self, through: u64) {
        self.deleted_through.fetch_max(through, Ordering::AcqRel);
    }

    fn add_series<'a>(
        &self,
        head: &mut Head,
        tenant: &TenantId,
        series: impl IntoIterator<Item = (Fingerprint, &'a Labels)>,
    ) -> usize {
        let before = head.next_ordinal;
        let mut index = self.index.write();
        let position = index.tenant_position(tenant);
        let numbered = series.into_iter().map(|(fingerprint, labels)| {
            let ordinal = head.next_ordinal;
            head.next_ordinal = ordinal.checked_add(1).expect("ordinals were checked when they were given");
            head.series_refs.insert(fingerprint.0, SeriesRef { ordinal, tenant: position });
            head.groups.add(tenant, ordinal, labels);
            NewSeries { ordinal, fingerprint, labels, is_backfilled: head.backfill.contains(ordinal) }
        });
        index.add(position, numbered);
        (head.next_ordinal - before) as usize
    }

    /// The series in memory, grouped by the time of their latest sample.
    pub(crate) fn series_by_activity(&self, now_ms: i64) -> Vec<(i64, RoaringBitmap)> {
        let head = self.head.lock();
        let all = self.index.read().ordinals().clone();
        let unflushed: RoaringBitmap = all.iter().filter(|ordinal| head.has_samples(*ordinal)).collect();

        let mut groups = head.activity.group(all - &unflushed);
        groups.insert(0, (now_ms, unflushed));
        groups
    }

    /// Keeps series in memory as if they had a sample at `at_ms`.
    pub(crate) fn mark_active(&self, series: &[Fingerprint], at_ms: i64, idle: IdleThreshold) {
        let mut head = self.head.lock();
        for fingerprint in series {
            if let Some(ordinal) = head.series_refs.get(fingerprint.0).map(|known| known.ordinal) {
                head.activity.insert(ordinal, at_ms.clamp(0, idle.now_ms.max(0)), idle);
            }
        }
    }

    /// Evicts idle series and series without samples from memory, except those with unflushed samples. A
    /// series that comes back gets a new ordinal; reads and compactions join both by their fingerprint. No
    /// flush may be running. Returns the number of series that had a sample in the last minutes.
    pub(crate) fn sweep(&self, idle: IdleThreshold) -> u64 {
        let mut head = self.head.lock();
        let next = head.next_ordinal;
        head.ordinal_history.add(idle.now_ms, next);
        head.evict(&mut self.index.write(), idle);
        let mut live = head.activity.live(idle.now_ms);
        live.extend(
            head.latest().filter(|(_, at)| *at >= idle.now_ms - LIVE_FOR_MS).map(|(series, _)| series),
        );
        live.len()
    }

    /// Evicts those of `series` that have no visible samples any more. Returns whether any were evicted. No
    /// flush may be running.
    pub(crate) fn evict_deleted(&self, series: &RoaringBitmap) -> bool {
        let mut head = self.head.lock();
        let mut index = self.index.write();
        let known = series & index.ordinals();
        let gone = &known - head.present(&known, i64::MIN, i64::MAX);
        let is_any = !gone.is_empty();
        head.remove_series(&mut index, gone);
        is_any
    }

    /// Takes a consistent copy of the in-memory samples, the live segments and the tombstones. No flush may
    /// be running.
    #[expect(clippy::type_complexity, reason = "a copy and two lists")]
    pub(crate) fn copy(&self) -> (HeadCopy, Arc<Vec<Arc<Segment>>>, Arc<Vec<Arc<Tombstone>>>) {
        let head = self.head.lock();
        let (samples, histograms) = (head.samples.clone(), head.histograms.copy());
        let mut ordinals: RoaringBitmap = samples.iter().map(|(ordinal, _)| ordinal).collect();
        ordinals.extend(histograms.times().map(|(ordinal, _)| ordinal));
        let mut series = HashMap::new();
        self.index.read().each(&ordinals, |known| {
            series.insert(known.ordinal(), (known.tenant().clone(), known.key(), known.labels()));
        });
        let copy = HeadCopy { samples, histograms, series };
        (copy, Arc::clone(&head.segments), Arc::clone(&head.tombstones))
    }

    /// The ordinal of a series in memory.
    pub(crate) fn ordinal_of(&self, fingerprint: Fingerprint) -> Option<u32> {
        self.head.lock().series_refs.get(fingerprint.0).map(|known| known.ordinal)
    }

    /// The approximate ordinal of the first series created after `time_ms`, or after the shard was opened if
    /// that is later.
    pub(crate) fn first_after(&self, time_ms: i64) -> u32 {
        self.head.lock().ordinal_history.first_after(time_ms)
    }

    /// The ordinal that the next series gets.
    pub(crate) fn next_ordinal(&self) -> u32 {
        self.head.lock().next_ordinal
    }

    /// Allocates `count` ordinals for series that are not in memory, if all are below `end`. Returns the
    /// first one.
    pub(crate) fn take_ordinals(&self, count: u32, end: u32) -> Option<u32> {
        let mut head = self.head.lock();
        let first = head.next_ordinal;
        head.next_ordinal = first.checked_add(count).filter(|next| *next <= end)?;
        Some(first)
    }

    /// Makes an imported segment visible to reads.
    pub(crate) fn add_segment(&self, segment: Arc<Segment>) {
        let mut head = self.lock_for_disk_change();
        head.recent_writes.invalidate(segment.last_ms);
        head.flushed.add_segment(segment.last_ms);
        let live = Arc::make_mut(&mut head.segments);
        live.push(segment);
        live.sort_unstable_by_key(|segment| segment.key);
    }

    /// Invalidates the sums of recent writes up to `last_ms`, because samples are being added other than by
    /// an append.
    pub(crate) fn invalidate_recent_writes(&self, last_ms: i64) {
        let mut head = self.head.lock();
        head.recent_writes.invalidate(last_ms);
        head.flushed.add_segment(last_ms);
    }

    /// Removes all data of the shard, but keeps its ordinal counters. No flush may be running.
    pub(crate) fn clear(&self) -> ClearedShard {
        let mut head = self.lock_for_disk_change();
        let mut index = self.index.write();
        let known = index.ordinals().clone();
        index.remove(&known);
        *self.auxiliary.lock() = AuxiliaryStore::default();
        let samples = to_i64(head.samples.len() + head.histograms.weight());
        let bytes = head.bytes();
        let (next_ordinal, reserved) = (head.next_ordinal, head.reserved);
        let before = std::mem::take(&mut *head);
        *head = Head { persisted: next_ordinal, next_ordinal, reserved, ..Head::default() };
        ClearedShard { segments: before.segments, tier_data: before.tier_data, samples, bytes }
    }

    /// Whether there are series or samples.
    pub(crate) fn holds_anything(&self) -> bool {
        let head = self.head.lock();
        let is_empty = head.series_refs.is_empty() && head.flushing.is_none() && head.segments.is_empty();
        !is_empty || self.index.read().len() > 0
    }

    /// The fingerprint of the in-memory series with each of these ordinals.
    pub(crate) fn fingerprints_of(&self, ordinals: &[u32]) -> Vec<Option<Fingerprint>> {
        let head = self.head.lock();
        let mut next = 0;
        let find = |ordinal: &u32| head.series_refs.find_sorted(*ordinal, |known| known.ordinal, &mut next);
        ordinals.iter().map(find).map(|found| found.map(Fingerprint)).collect()
    }

    /// The ordinal of each of these series that is in memory.
    pub(crate) fn ordinals_of(&self, series: &[Fingerprint]) -> Vec<Option<u32>> {
        let head = self.head.lock();
        let mut next = 0;
        series.iter().map(|series| Some(head.series_refs.get_next(series.0, &mut next)?.ordinal)).collect()
    }

    /// The live segments and tombstones.
    #[expect(clippy::type_complexity, reason = "two lists")]
    pub(crate) fn segments_and_tombstones(&self) -> (Arc<Vec<Arc<Segment>>>, Arc<Vec<Arc<Tombstone>>>) {
        let head = self.head.lock();
        (Arc::clone(&head.segments), Arc::clone(&head.tombstones))
    }

    /// Adds a tombstone, which hides its samples from all later reads.
    pub(crate) fn add_tombstone(&self, tombstone: Arc<Tombstone>) {
        let mut head = self.lock_for_disk_change();
        head.recent_writes.invalidate_deleted(tombstone.last_ms);
        head.corrections.forget(tombstone.first_ms, tombstone.last_ms);
        Arc::make_mut(&mut head.tombstones).push(tombstone);
    }

    /// Replaces the tombstone that has the same number.
    pub(crate) fn replace_tombstone(&self, tombstone: Arc<Tombstone>) {
        let mut head = self.head.lock();
        head.corrections.forget(tombstone.first_ms, tombstone.last_ms);
        let tombstones = Arc::make_mut(&mut head.tombstones);
        if let Some(old) = tombstones.iter_mut().find(|old| old.number == tombstone.number) {
            *old = tombstone;
        }
    }

    /// The live tier segments.
    pub(crate) fn tier_segments(&self) -> Arc<Vec<TierSegment>> {
        Arc::clone(&self.head.lock().tier_data)
    }

    /// Replaces segments, tier segments and tombstones, atomically for readers. Returns the removed segments,
    /// without the tier segments.
    pub(crate) fn replace_segments(
        &self,
        (removed, added): (&[SegmentKey], Vec<Arc<Segment>>),
        (tiers_removed, tiers_added): (&[TierSegment], Vec<TierSegment>),
        tombstones: Vec<Arc<Tombstone>>,
    ) -> Vec<Arc<Segment>> {
        let mut head = self.lock_for_disk_change();
        if !tiers_removed.is_empty() || !tiers_added.is_empty() {
            TierSegment::replace(Arc::make_mut(&mut head.tier_data), tiers_removed, tiers_added);
        }
        head.tombstones = Arc::new(tombstones);
        head.downsampling.observe(&added);
        head.flushed.forget_gaps();
        let live = Arc::make_mut(&mut head.segments);
        let removed: BTreeSet<&SegmentKey> = removed.iter().collect();
        let gone: Vec<_> = live.extract_if(.., |segment| removed.contains(&segment.key)).collect();
        let is_compacted = !added.is_empty();
        for new in &added {
            live.insert(live.partition_point(|other| other.key < new.key), Arc::clone(new));
        }
        // The checksums of a segment that is only added are simply part of the sum.
        for segment in
            gone.iter().chain(added.iter().filter(|new| !gone.is_empty() || new.checksums.is_none()))
        {
            head.corrections.forget(segment.key.window.start(), segment.end() - 1);
        }
        if !is_compacted {
            gone.iter().for_each(|segment| head.recent_writes.invalidate(segment.last_ms));
        }
        gone
    }

    /// The series whose rows must stay: those in memory, and those evicted since the last successful flush.
    pub(crate) fn needs_rows(&self) -> RoaringBitmap {
        let head = self.head.lock();
        &head.evicted | self.index.read().ordinals()
    }

    /// The number of in-memory chunks of these series, and the timestamps of their first and last in-memory sample.
    pub(crate) fn head_stats(&self, series: &RoaringBitmap) -> (u64, Option<(i64, i64)>) {
        let head = self.head.lock();
        let mut chunks = 0;
        let mut times: Option<(i64, i64)> = None;
        for ordinal in series {
            let buffers = head.buffers(ordinal).filter_map(SeriesBuffer::bounds);
            for (first, last) in buffers.chain(head.histograms.bounds(ordinal)) {
                chunks += 1;
                times = Some(times.map_or((first, last), |(a, b)| (a.min(first), b.max(last))));
            }
        }
        (chunks, times)
    }
}

impl Head {
    /// The size of the head's samples in bytes. Histogram sizes are approximate.
    fn bytes(&self) -> i64 {
        to_i64(self.samples.bytes()) + to_i64(self.histograms.weight()) * WEIGHT_BYTES
    }

    /// Whether the series has unflushed samples.
    fn has_samples(&self, ordinal: u32) -> bool {
        self.samples.buffer(ordinal).is_some() || !self.histograms.lacks(ordinal)
    }

    /// Whether there may be unflushed samples in a time range.
    pub(crate) fn touches(&self, range: &Range<i64>) -> bool {
        let (start, end) = (range.start, range.end - 1);
        self.flushing
            .iter()
            .map(|samples| &**samples)
            .chain([&self.samples])
            .any(|samples| samples.iter().any(|(_, buffer)| buffer.touches(start, end)))
            || self.histograms.latest().any(|(ordinal, _)| self.histograms.touches(ordinal, start, end))
    }

    /// The series with unflushed samples, each with its latest timestamp. A series with both floats and
    /// histograms appears twice.
    fn latest(&self) -> impl Iterator<Item = (u32, i64)> {
        let floats = self.samples.iter().filter_map(|(ordinal, buffer)| Some((ordinal, buffer.bounds()?.1)));
        floats.chain(self.histograms.latest())
    }

    fn record_activity(&mut self, idle: IdleThreshold) {
        let mut activity = std::mem::take(&mut self.activity);
        activity.record(self.latest(), idle);
        self.activity = activity;
    }

    /// The idle series that have no unflushed samples.
    fn idle_series(&self, index: &Index, idle: IdleThreshold) -> RoaringBitmap {
        let mut series = index.ordinals().clone();
        self.activity.retain_idle(&mut series, idle);
        series.retain(|ordinal| !self.has_samples(ordinal));
        series
    }

    fn evict(&mut self, index: &mut Index, idle: IdleThreshold) {
        let gone = self.idle_series(index, idle);
        self.activity.drop_old_buckets(idle);
        self.remove_series(index, gone);
    }

    fn remove_series(&mut self, index: &mut Index, gone: RoaringBitmap) {
        if !gone.is_empty() {
            index.remove(&gone);
            self.series_refs.retain(|known| !gone.contains(known.ordinal));
        }
        self.backfill -= &gone;
        self.groups.remove(&gone);
        self.flushed.evict(&gone);
        self.evicted |= gone;
    }

    /// The series of `wanted` that may have a sample from `start` to `end`, in memory or in a segment.
    pub(crate) fn present(&self, wanted: &RoaringBitmap, start: i64, end: i64) -> RoaringBitmap {
        let mut absent = wanted.clone();
        absent.remove_run_compression();
        for samples in self.flushing.as_deref().into_iter().chain([&self.samples]) {
            samples.remove_present(&mut absent, start, end);
        }
        if self.histograms.has_any() {
            absent.retain(|ordinal| !self.histograms.touches(ordinal, start, end));
        }
        for (_, segment) in touching(&self.segments, start, end) {
            if absent.is_empty() {
                break;
            }
            remove_visible(&mut absent, segment, &self.tombstones, start, end);
        }
        wanted - absent
    }

    /// The in-memory buffers of a series: the one that is being flushed, then the current one.
    pub(crate) fn buffers(&self, ordinal: u32) -> impl Iterator<Item = &SeriesBuffer> {
        let flushing = self.flushing.as_ref().and_then(|samples| samples.buffer(ordinal));
        flushing.into_iter().chain(self.samples.buffer(ordinal))
    }
}

fn to_i64(samples: usize) -> i64 {
    i64::try_from(samples).unwrap_or(i64::MAX)
}
