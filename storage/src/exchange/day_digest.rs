//! Digests of whole days, by which replicas compare downsampled data.
//!
//! Replicas downsample at different times, and one may have merged in late samples that another had from the
//! start. So they cannot compare their stored bytes. They compare the values that every tier preserves: for
//! each series and six-hour period, the number of samples and the timestamps of the first and the last one.
//! Series that are raw on both sides are also compared sample by sample.

use std::collections::HashSet;

use roaring::RoaringBitmap;
use saturn_model::{Fingerprint, OmittedSamples, SeriesColumns, ShardId, Tier, TimestampMs};

use crate::engine::store::Store;
use crate::error::StorageError;
use crate::exchange::archived::span_of;
use crate::exchange::day_cache::DayDigest;
use crate::exchange::digest::{scan_all, series_hash};
use crate::exchange::hash::{SeriesHash, mix};
use crate::head::shard::Shard;
use crate::rocks::CacheHint;
use crate::segments::keys::{CompactionScope, Span};
use crate::segments::{days, disk_index};

/// See `Engine::day_digest`.
pub(crate) fn compute(store: &Store, shard: ShardId, day: TimestampMs) -> Result<DayDigest, StorageError> {
    let (window, span) = span_of(day, TimestampMs(day.0.saturating_add(Span::Day.ms())))?;
    let (scope, Some(shard)) = (CompactionScope { span, window }, store.existing_shard(shard)) else {
        return Ok(DayDigest::default());
    };
    let before = version(&shard, scope);
    let cached = store.day_digests.0.lock().get(&(shard.id, scope)).copied();
    if let Some((_, digest)) = cached.filter(|(version, _)| Some(*version) == before) {
        return Ok(digest);
    }
    let downsampled = days::downsampled_of(&shard.segments_and_tombstones().0, window);
    let downsampled = downsampled.iter().fold(RoaringBitmap::new(), |all, day| all | &day.ordinals);
    let downsampled = disk_index::in_key_order(store, &shard, &downsampled, CacheHint::ReadOnce)?;
    let downsampled: HashSet<Fingerprint> =
        downsampled.into_iter().map(|(key, _)| key.fingerprint()).collect();
    let mut scan = scan_all(store, shard.clone(), window.start()..=scope.end() - 1)?;
    let (mut digest, mut columns) = (DayDigest::default(), SeriesColumns::default());
    while let Some(series) = scan.next_into(&mut columns)? {
        let (hash, histograms) = (SeriesHash::of(series), &columns.histograms);
        for (times, omitted) in
            [(&columns.timestamps, &columns.omitted), (&histograms.timestamps, &histograms.omitted)]
        {
            digest.counts = digest.counts.wrapping_add(counts_hash(hash, times, omitted));
        }
        if downsampled.contains(&series) {
            digest.downsampled = digest.downsampled.wrapping_add(hash.sample(0, 0));
        } else {
            digest.raw = digest.raw.wrapping_add(series_hash(series, &columns));
        }
    }
    if let Some(version) = version(&shard, scope).filter(|version| Some(*version) == before) {
        store.day_digests.0.lock().insert((shard.id, scope), (version, digest));
    }
    Ok(digest)
}

pub(crate) fn counts_hash(hash: SeriesHash, times: &[i64], omitted: &OmittedSamples) -> u64 {
    let (mut sum, mut from) = (0_u64, 0);
    while let Some(first) = times.get(from) {
        let (_, end) = Tier::SIX_HOURS.around(*first, *first);
        let to = from + times[from..].partition_point(|time| *time <= end);
        let omitted: u64 =
            omitted.counts.get(from..to).unwrap_or_default().iter().map(|count| u64::from(*count)).sum();
        sum = sum.wrapping_add(hash.sample(*first, hash.sample(times[to - 1], (to - from) as u64 + omitted)));
        from = to;
    }
    sum
}

/// A number that changes with everything that a read of the day sees. `None` while the day has samples in
/// memory.
fn version(shard: &Shard, day: CompactionScope) -> Option<u64> {
    let head = shard.head.lock();
    let of_day = || head.segments.iter().filter(|segment| CompactionScope::of(Span::Day, segment) == day);
    let tombstones =
        head.tombstones.iter().filter(|tombstone| of_day().any(|segment| tombstone.affects(segment)));
    let tier_data =
        head.tier_data.iter().filter(|tier_data| of_day().any(|segment| tier_data.covers(segment)));
    let numbers = tombstones
        .map(|tombstone| tombstone.number)
        .chain(tier_data.map(|tier_data| tier_data.segment.key.segment));
    let version =
        numbers.fold(days::version(&head.segments, day.range()), |version, number| mix(version ^ number));
    (!head.touches(&day.range())).then_some(version)
}
