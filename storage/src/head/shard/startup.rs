//! Restores a shard at startup: from the database, and from the WAL.

use std::sync::Arc;

use saturn_model::Fingerprint;

use super::{Head, Shard, ShardAppendResult, to_i64};
use crate::auxiliary::{AuxiliaryLimits, DropCounts};
use crate::exchange::hash::SeriesHash;
use crate::head::activity::IdleThreshold;
use crate::head::histograms::by_series;
use crate::head::recent_writes::BatchSums;
use crate::head::samples::UnorderedSamples;
use crate::head::series_quota::BACKFILL_AGE_MS;
use crate::segments::keys::{Segment, SeriesRow, TierSegment, Tombstone};
use crate::wal::AppendRecord;

impl Shard {
    /// Applies a WAL record at startup. `number` counts the replayed records of all shards. The error describes an
    /// inconsistency.
    pub(crate) fn replay(
        &self,
        (number, mut record): (u64, AppendRecord),
        limits: AuxiliaryLimits,
    ) -> Result<ShardAppendResult, String> {
        record.expand_runs()?;
        let mut head = self.head.lock();
        self.replay_auxiliary(&record, limits);
        let next = head.next_ordinal;
        let first = record.first_new;
        if !record.new_series.is_empty() {
            // A gap is possible where a power cut lost series whose ordinals a flush had already reserved.
            if first > next.max(head.reserved) {
                return Err(format!("series {first} of shard {} before series {next}", self.id));
            }
            Self::skip_to(&mut head, first);
        }
        // A flush may already have written the rows of series whose records are replayed only now.
        let repeated = record.new_series.len().min((next - first.min(next)) as usize);
        for (ordinal, (fingerprint, _)) in (first..).zip(&record.new_series[..repeated]) {
            // A series that is not in memory had its samples flushed, or never got any.
            if self.index.read().get(ordinal).is_some_and(|known| known.fingerprint() != *fingerprint) {
                return Err(format!("series {ordinal} of shard {} is not {fingerprint}", self.id));
            }
        }
        let new = record.new_series[repeated..].iter().map(|(fingerprint, labels)| (*fingerprint, labels));
        let new_series = if new.len() > 0 { self.add_series(&mut head, &record.tenant, new) } else { 0 };
        let mut appended = ShardAppendResult { new_series, ..ShardAppendResult::default() };
        let before = head.bytes();
        let index = self.index.read();
        head.samples.prefetch(record.series.iter().map(|(ordinal, _)| *ordinal));
        let mut sums = BatchSums::default();
        let mut unordered = UnorderedSamples::default();
        let mut next = 0;
        let mut hash_of = |head: &Head, ordinal: u32| {
            let known =
                head.series_refs.find_sorted(ordinal, |known| known.ordinal, &mut next).map(Fingerprint);
            known.or_else(|| Some(index.get(ordinal)?.fingerprint())).map(SeriesHash::of)
        };
        let mut at = 0;
        for (ordinal, count) in record.series {
            let (timestamps, values) = (&record.timestamps[at..at + count], &record.values[at..at + count]);
            at += count;
            if ordinal >= head.next_ordinal {
                return Err(format!("unknown series {ordinal} of shard {}", self.id));
            }
            let Some(series) = hash_of(&head, ordinal) else { continue };
            sums.extend(series.floats((timestamps, values)));
            appended.new_samples +=
                head.samples.append_ordered(ordinal, (timestamps, values), None, &mut unordered);
        }
        appended.new_samples += head.samples.insert_unordered(unordered, |_, _, _| {});
        appended.grown = to_i64(appended.new_samples);
        let mut at = 0;
        let ranges = Vec::from_iter(record.histogram_series.iter().map(|(ordinal, count)| {
            at += count;
            (*ordinal, at - count..at)
        }));
        for (ordinal, timestamps, values) in
            by_series(&ranges, &record.histogram_timestamps, &record.histograms)
        {
            if ordinal >= head.next_ordinal {
                return Err(format!("unknown series {ordinal} of shard {}", self.id));
            }
            if let Some(series) = hash_of(&head, ordinal) {
                sums.extend(series.histograms((&timestamps, &values)));
                let weight = to_i64(head.histograms.weight());
                appended.new_samples += head.histograms.append(ordinal, &timestamps, &values);
                appended.grown += to_i64(head.histograms.weight()) - weight;
            }
        }
        if number >= head.summed_records {
            head.samples.sums.extend(sums.iter());
        }
        appended.grown_bytes = head.bytes() - before;
        Ok(appended)
    }

    /// Treats the ordinals that were assigned before a record as used, even if their records are lost.
    pub(crate) fn skip_lost_series(&self, record: &AppendRecord) {
        Self::skip_to(&mut self.head.lock(), record.first_new);
    }

    fn replay_auxiliary(&self, record: &AppendRecord, limits: AuxiliaryLimits) {
        let Some(logged) = &record.auxiliary else { return };
        let mut auxiliary = self.auxiliary.lock();
        // Drops were already counted when the record was first applied.
        let mut dropped = DropCounts::default();
        for (series, labels, exemplars) in &logged.exemplars {
            for exemplar in exemplars {
                auxiliary.add_exemplar(
                    &record.tenant,
                    (*series, labels),
                    exemplar.clone(),
                    limits,
                    &mut dropped,
                );
            }
        }
        for metadata in &logged.metadata {
            if !auxiliary.has_metadata(&record.tenant, metadata) {
                auxiliary.add_metadata(&record.tenant, metadata.clone(), limits, &mut dropped);
            }
        }
    }

    /// Restores a series that was in memory at the last flush. Rows must come in ordinal order.
    pub(crate) fn restore_series(&self, row: SeriesRow) {
        let mut head = self.head.lock();
        Self::skip_to(&mut head, row.ordinal);
        self.add_series(&mut head, &row.tenant, [(row.fingerprint, &row.labels)]);
    }

    /// Restores the number of ordinals that were assigned before the last flush.
    pub(crate) fn restore_ordinals(&self, ordinals: u32) {
        let mut head = self.head.lock();
        Self::skip_to(&mut head, ordinals);
        head.persisted = ordinals;
    }

    /// Marks the ordinals below this one as never to be assigned again.
    pub(crate) fn reserve_ordinals(&self, ordinals: u32) {
        self.head.lock().reserved = ordinals;
    }

    /// Completes startup after the WAL replay. All series in memory count as active from now.
    pub(crate) fn finish_restoring(&self, idle: IdleThreshold) {
        let mut head = self.head.lock();
        let reserved = head.reserved;
        Self::skip_to(&mut head, reserved);
        let index = self.index.read();
        head.activity.record_all(index.ordinals(), idle);
        let next = head.next_ordinal;
        head.ordinal_history.add(idle.now_ms, next);
        let live_from_ms = idle.now_ms.saturating_sub(BACKFILL_AGE_MS);
        head.backfill = index.ordinals() - head.present(index.ordinals(), live_from_ms, i64::MAX);
        index.set_backfilled(&head.backfill, true);
        let on_disk = head.segments.iter().map(|segment| segment.last_ms).max();
        if let Some(newest) = head.latest().map(|(_, at)| at).max().max(on_disk) {
            head.recent_writes.invalidate(newest);
        }
    }

    fn skip_to(head: &mut Head, ordinals: u32) {
        head.next_ordinal = head.next_ordinal.max(ordinals);
    }

    /// Restores the tombstones at startup.
    pub(crate) fn restore_tombstones(&self, tombstones: Vec<Arc<Tombstone>>) {
        self.lock_for_disk_change().tombstones = Arc::new(tombstones);
    }

    /// Restores the live tier segments at startup.
    pub(crate) fn restore_tier_segments(&self, mut tier_data: Vec<TierSegment>) {
        tier_data.sort_unstable_by_key(TierSegment::order);
        self.head.lock().tier_data = Arc::new(tier_data);
    }

    /// Restores the live segments at startup.
    pub(crate) fn restore_segments(&self, mut segments: Vec<Arc<Segment>>) {
        segments.sort_unstable_by_key(|segment| segment.key);
        let mut head = self.lock_for_disk_change();
        head.downsampling.observe(&segments);
        segments.iter().for_each(|segment| head.flushed.add_segment(segment.last_ms));
        head.segments = Arc::new(segments);
    }
}
