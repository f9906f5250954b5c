//! Removes the unreadable series of segments in which a read or the scrub has found damage.
//!
//! A reader looks only for the series that a segment's row lists. So only that row changes, and the damaged block
//! stays in its file until the next compaction.

use std::collections::BTreeSet;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use roaring::RoaringBitmap;
use saturn_model::{Fingerprint, SeriesColumns};

use crate::bad_sectors;
use crate::engine::metrics::gauge;
use crate::engine::store::Store;
use crate::error::StorageError;
use crate::exchange::checksums;
use crate::head::shard::Shard;
use crate::rocks::{CacheHint, Rocks};
use crate::salvage::loss::{Loss, Salvage, SegmentLoss};
use crate::segments::compaction::{self, CompactionOutcome};
use crate::segments::disk_index;
use crate::segments::keys::{CompactionScope, Segment, SegmentKey, Span, TierSegment, WINDOW_MS, Window};
use crate::segments::live::{self, Replacement};
use crate::segments::mask::{TombstoneMask, visible_ordinals};

/// The result of reading each series of a segment.
struct Probe {
    /// The segment without its unreadable series.
    readable: Segment,
    /// The unreadable series, with all their ordinals.
    lost: Vec<(Fingerprint, u32)>,
    /// The first error.
    reason: String,
    /// Whether the disk has returned an error, rather than wrong bytes.
    has_read_errors: bool,
}

impl Probe {
    fn lost_ordinals(&self) -> RoaringBitmap {
        self.lost.iter().map(|(_, ordinal)| *ordinal).collect()
    }

    /// The lost series that have one of `ordinals`.
    fn lost_among(&self, ordinals: &RoaringBitmap) -> Vec<Fingerprint> {
        let among = self.lost.iter().filter(|(_, ordinal)| ordinals.contains(*ordinal));
        among.map(|(series, _)| *series).collect::<BTreeSet<_>>().into_iter().collect()
    }
}

/// See `Engine::salvage_segments`.
pub(crate) fn salvage_suspects(store: &Store, salvage: &mut Salvage<'_>) -> Result<(), StorageError> {
    let mut outcome = Ok(());
    for key in store.rocks.suspects.segments() {
        let salvaged = match store.existing_shard(key.shard) {
            Some(shard) => salvage_segment(store, &shard, key, salvage),
            None => Ok(()),
        };
        match salvaged {
            Ok(()) => store.rocks.suspects.clear_segment(key),
            Err(error) => outcome = Err(error),
        }
    }
    update_damage_metric(store);
    outcome
}

/// Once nothing waits for a salvage, only the segments that are not healed yet count as damage.
pub(crate) fn update_damage_metric(store: &Store) {
    if store.rocks.suspects.is_empty() {
        store.metrics.scrub_corruptions.set(gauge(store.unhealed_segments.load(Ordering::Relaxed)));
    }
}

fn salvage_segment(
    store: &Store,
    shard: &Arc<Shard>,
    key: SegmentKey,
    salvage: &mut Salvage<'_>,
) -> Result<(), StorageError> {
    if let Some(tier) = shard.tier_segments().iter().find(|tier| tier.segment.key == key) {
        return salvage_tier(store, shard, tier, salvage);
    }

    let _no_compaction = store.compacting.lock_all();
    let (segments, _) = shard.segments_and_tombstones();
    let Some(segment) = segments.iter().find(|segment| segment.key == key && !segment.is_downsampled) else {
        return Ok(());
    };
    let probe = probe(store, &store.rocks, shard, segment, false)?;
    // The pages of a day are sent to other nodes as they are, including those that its row no longer lists.
    store.needs_recompaction.lock().insert((shard.id, CompactionScope::of(segment.span, segment)));
    store.quarantine.lock().retain(|(quarantined, _)| *quarantined != shard.id);
    if probe.lost.is_empty() && probe.readable.samples == segment.samples {
        return Ok(());
    }

    let _no_commit = store.next_segment.lock();
    let (live, _) = shard.segments_and_tombstones();
    if !live.iter().any(|live| Arc::ptr_eq(live, segment)) {
        return Ok(());
    }
    keep_files(store, key, salvage)?;
    report(store, shard, segment, &probe, salvage)?;
    let added = (!probe.readable.ordinals.is_empty()).then(|| Arc::new(probe.readable)).into_iter().collect();
    replace(store, shard, Replacement { removed: vec![key], added, ..Replacement::default() })
}

/// Rebuilds the downsampled data of days that have raw samples. The other days lose the unreadable series.
fn salvage_tier(
    store: &Store,
    shard: &Arc<Shard>,
    tier: &TierSegment,
    salvage: &mut Salvage<'_>,
) -> Result<(), StorageError> {
    // The block cache may still have the intact data, which would hide the damage.
    let uncached = Rocks::open_damaged(&store.options.dir.join("rocks"), &store.options.encryption)?;
    let probe = probe(store, &uncached, shard, &tier.segment, true)?;
    if probe.lost.is_empty() {
        return Ok(());
    }
    store.quarantine.lock().retain(|(quarantined, _)| *quarantined != shard.id);
    recompact_raw_days(store, shard, tier)?;

    let _no_compaction = store.compacting.lock_all();
    let _no_commit = store.next_segment.lock();
    if !shard.tier_segments().contains(tier) {
        return Ok(());
    }
    keep_files(store, tier.segment.key, salvage)?;

    let lost = probe.lost_ordinals();
    let mut replacement = Replacement { tiers_removed: vec![tier.clone()], ..Replacement::default() };
    let (segments, _) = shard.segments_and_tombstones();
    for day in segments.iter().filter(|day| tier.covers(day) && !day.ordinals.is_disjoint(&lost)) {
        report(store, shard, day, &probe, salvage)?;
        let left = Segment { ordinals: &day.ordinals - &lost, ..Segment::clone(day) };
        replacement.removed.push(day.key);
        replacement.added.extend((!left.ordinals.is_empty()).then(|| Arc::new(left)));
    }

    let is_left = |day: &&Arc<Segment>| tier.covers(day) && !day.ordinals.is_subset(&lost);
    if segments.iter().any(|day| is_left(&day)) {
        replacement.tiers_added.push(TierSegment { tier: tier.tier, segment: Arc::new(probe.readable) });
    }
    replace(store, shard, replacement)
}

/// Compacts the raw days of a tier segment again, so that they get downsampled data of their own.
fn recompact_raw_days(store: &Store, shard: &Shard, tier: &TierSegment) -> Result<(), StorageError> {
    loop {
        let (segments, _) = shard.segments_and_tombstones();
        let Some(day) = segments.iter().find(|day| tier.covers(day) && !day.is_downsampled) else {
            return Ok(());
        };
        let scope = CompactionScope::of(Span::Day, day);
        if compaction::compact_scope(store, shard.id, scope)? == CompactionOutcome::Idle {
            let action = format!("compact the day at {} ms of shard {}", scope.window.start(), shard.id);
            return Err(StorageError::Unavailable {
                action,
                source: "its raw samples are damaged too".into(),
            });
        }
    }
}

/// Reads the series a second time after a write if the disk may only have been unavailable (`bad_sectors.rs`).
fn probe(
    store: &Store,
    rocks: &Rocks,
    shard: &Shard,
    segment: &Segment,
    is_tier: bool,
) -> Result<Probe, StorageError> {
    let first = read_series(store, rocks, shard, segment, is_tier)?;
    if !first.has_read_errors {
        return Ok(first);
    }
    store.rocks.probe_disk()?;
    read_series(store, rocks, shard, segment, is_tier)
}

fn read_series(
    store: &Store,
    rocks: &Rocks,
    shard: &Shard,
    segment: &Segment,
    is_tier: bool,
) -> Result<Probe, StorageError> {
    let series = disk_index::in_key_order(store, shard, &segment.ordinals, CacheHint::ReadOnce)?;
    let nothing = Segment { samples: 0, ordinals: RoaringBitmap::new(), checksums: None, ..segment.clone() };
    let mut probe =
        Probe { readable: nothing, lost: Vec::new(), reason: String::new(), has_read_errors: false };

    let all_time = i64::MIN..=i64::MAX;
    let mask = TombstoneMask::new(&[], segment);
    let mut reader = rocks.segment_reader(segment, CacheHint::ReadOnce);
    let mut columns = SeriesColumns::default();
    let (mut first_ms, mut last_ms) = (i64::MAX, i64::MIN);
    for same in series.chunk_by(|a, b| a.0 == b.0) {
        if store.maintenance_stop.is_stopping() {
            return Err(StorageError::Closed);
        }
        let (key, ordinal) = same[0];
        columns.clear_samples();
        let read = if is_tier {
            reader.read_downsampled((&key, &all_time), None, &mut columns)
        } else {
            reader.read(&key, ordinal, &all_time, &mask, &mut columns)
        };

        match read {
            Ok(()) => {
                probe.readable.ordinals.extend(same.iter().map(|(_, ordinal)| *ordinal));
                for times in [&columns.timestamps, &columns.histograms.timestamps] {
                    probe.readable.samples += times.len() as u64;
                    first_ms = first_ms.min(times.first().copied().unwrap_or(i64::MAX));
                    last_ms = last_ms.max(times.last().copied().unwrap_or(i64::MIN));
                }
            }
            Err(StorageError::Corrupt { reason, .. }) => {
                probe.has_read_errors |= reason.contains(bad_sectors::ERROR_TEXT);
                if probe.lost.is_empty() {
                    probe.reason = reason;
                }
                probe.lost.extend(same.iter().map(|(key, ordinal)| (key.fingerprint(), *ordinal)));
                reader = rocks.segment_reader(segment, CacheHint::ReadOnce);
            }
            Err(error) => return Err(error),
        }
    }

    if first_ms <= last_ms {
        probe.readable.first_ms = first_ms;
        probe.readable.last_ms = last_ms;
    }
    Ok(probe)
}

/// Reports the samples that a segment loses, unless all of them were deleted.
fn report(
    store: &Store,
    shard: &Shard,
    segment: &Segment,
    probe: &Probe,
    salvage: &mut Salvage<'_>,
) -> Result<(), StorageError> {
    let (_, tombstones) = shard.segments_and_tombstones();
    let series = probe.lost_among(&visible_ordinals(segment, &tombstones, i64::MIN, i64::MAX));
    if series.is_empty() {
        return Ok(());
    }

    let range = if segment.span == Span::Day {
        segment.key.window.start()..segment.end()
    } else {
        segment.first_ms..segment.last_ms + 1
    };
    let description = format!("{} series are unreadable: {}", series.len(), probe.reason);
    let lost = SegmentLoss {
        series,
        series_before: segment.ordinals.len(),
        has_read_errors: probe.has_read_errors,
        checksums: known_checksums(shard, &range),
        was_downsampled: segment.is_downsampled,
    };
    salvage.report(Loss { shard: Some(shard.id), range, description, segment: Some(lost) })?;
    store.unhealed_segments.fetch_add(1, Ordering::Relaxed);
    Ok(())
}

fn known_checksums(shard: &Shard, range: &Range<i64>) -> Vec<(i64, u64)> {
    let starts =
        (range.start.div_euclid(WINDOW_MS)..=(range.end - 1).div_euclid(WINDOW_MS)).map(|n| n * WINDOW_MS);
    starts.filter_map(|start| Some((start, checksums::of_window(shard, Window::of(start)?).total?))).collect()
}

fn keep_files(store: &Store, key: SegmentKey, salvage: &Salvage<'_>) -> Result<(), StorageError> {
    for file in store.rocks.data_files()?.iter().filter(|file| file.holds(key)) {
        salvage.keep("tables", &store.options.dir.join("rocks").join(&file.name))?;
    }
    Ok(())
}

/// Commits a change that removes samples. The caller holds the `next_segment` lock.
fn replace(store: &Store, shard: &Arc<Shard>, replacement: Replacement) -> Result<(), StorageError> {
    let changes = vec![live::prepare_change(store, Arc::clone(shard), replacement)];
    live::commit(store, &changes)?;
    live::apply(store, changes);

    let (segments, _) = shard.segments_and_tombstones();
    shard.invalidate_recent_writes(segments.iter().map(|segment| segment.last_ms).max().unwrap_or(i64::MIN));
    store.changes.invalidate_all();
    store.day_digests.forget(shard.id);
    store.verification.forget(shard.id);
    Ok(())
}
