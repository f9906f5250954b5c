//! Digests of whole days, by which replicas compare downsampled data.
//!
//! Replicas downsample at different times, and one may have merged in late samples that another had from the
//! start. So they cannot compare their stored bytes. They compare the values that every tier preserves: for
//! each series and six-hour period, the number of samples and the timestamps of the first and the last one.
//! Series that are raw on both sides are also compared sample by sample.

use std::collections::HashSet;

use roaring::RoaringBitmap;
use saturn_model::{Fingerprint, LeftOut, SeriesColumns, ShardId, TimestampMs};

use crate::engine::store::Store;
use crate::error::StorageError;
use crate::exchange::archived::span_of;
use crate::exchange::digest::{scan_all, series_hash};
use crate::exchange::hash::{SeriesHash, mix};
use crate::exchange::known_days::DayDigest;
use crate::head::shard::Shard;
use crate::rocks::Blocks;
use crate::segments::kept::Kind;
use crate::segments::keys::{Scope, Span};
use crate::segments::{days, past};

/// See `Engine::day_digest`.
pub(crate) fn of(store: &Store, shard: ShardId, day: TimestampMs) -> Result<DayDigest, StorageError> {
    let (window, span) = span_of(day, TimestampMs(day.0.saturating_add(Span::Day.ms())))?;
    let (scope, Some(shard)) = (Scope { span, window }, store.known_shard(shard)) else {
        return Ok(DayDigest::default());
    };
    let before = version(&shard, scope);
    let known = store.day_digests.0.lock().get(&(shard.id, scope)).copied();
    if let Some((_, digest)) = known.filter(|(version, _)| Some(*version) == before) {
        return Ok(digest);
    }
    let downsampled = days::downsampled_of(&shard.segments_and_tombstones().0, window);
    let downsampled = downsampled.iter().fold(RoaringBitmap::new(), |all, day| all | &day.ordinals);
    let downsampled = past::in_key_order(store, &shard, &downsampled, Blocks::ReadOnce)?;
    let downsampled: HashSet<Fingerprint> =
        downsampled.into_iter().map(|(key, _)| key.fingerprint()).collect();
    let mut scan = scan_all(store, shard.clone(), window.start()..=scope.end() - 1)?;
    let (mut digest, mut columns) = (DayDigest::default(), SeriesColumns::default());
    while let Some(series) = scan.next_into(&mut columns)? {
        let (hash, histograms) = (SeriesHash::of(series), &columns.histograms);
        for (times, left_out) in
            [(&columns.timestamps, &columns.left_out), (&histograms.timestamps, &histograms.left_out)]
        {
            digest.counts = digest.counts.wrapping_add(counts_hash(hash, times, left_out));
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

fn counts_hash(hash: SeriesHash, times: &[i64], left_out: &LeftOut) -> u64 {
    let (mut sum, mut from) = (0_u64, 0);
    while let Some(first) = times.get(from) {
        let (_, end) = Kind::QuarterDays.shape().around(*first, *first);
        let to = from + times[from..].partition_point(|time| *time <= end);
        let left_out: u64 =
            left_out.counts.get(from..to).unwrap_or_default().iter().map(|count| u64::from(*count)).sum();
        sum =
            sum.wrapping_add(hash.sample(*first, hash.sample(times[to - 1], (to - from) as u64 + left_out)));
        from = to;
    }
    sum
}

/// A number that changes with everything that a read of the day sees. `None` while the day has samples in
/// memory.
fn version(shard: &Shard, day: Scope) -> Option<u64> {
    let head = shard.head.lock();
    let of_day = || head.segments.iter().filter(|segment| Scope::of(Span::Day, segment) == day);
    let tombstones =
        head.tombstones.iter().filter(|tombstone| of_day().any(|segment| tombstone.concerns(segment)));
    let kept = head.kept.iter().filter(|kept| of_day().any(|segment| kept.is_of(segment)));
    let numbers =
        tombstones.map(|tombstone| tombstone.number).chain(kept.map(|kept| kept.segment.key.segment));
    let version =
        numbers.fold(days::version(&head.segments, day.range()), |version, number| mix(version ^ number));
    (!head.touches(&day.range())).then_some(version)
}
