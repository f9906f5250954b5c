//! Reads one tenant's series for the comparison with another region, and for sending them there.

use std::collections::HashMap;
use std::ops::{ControlFlow, Range};
use std::sync::Arc;
use std::time::Duration;

use roaring::RoaringBitmap;
use saturn_model::{Matcher, Selection, SeriesColumns, ShardId, TenantId, TimestampMs};

use crate::engine::store::Store;
use crate::error::StorageError;
use crate::exchange::day_digest::counts_hash;
use crate::exchange::downsampled_days::{self, DownsampledDayReader};
use crate::exchange::hash::{SeriesHash, sample_hashes};
use crate::head::shard::Shard;
use crate::history::downsampled::DownsampledRecord;
use crate::history::lookup::{HistoryKey, day_at};
use crate::read::Scan;
use crate::rocks::CacheHint;
use crate::segments::keys::SeriesKey;
use crate::segments::retention::RetentionPolicy;
use crate::segments::{days, disk_index};

/// The number of series whose labels are in memory at once.
const SERIES_PER_LOOKUP: usize = 4096;

/// Some series of a tenant in a time range.
#[derive(Clone, Copy)]
pub struct CopyScope<'a> {
    /// The shard.
    pub shard: ShardId,
    /// The tenant.
    pub tenant: &'a TenantId,
    /// The tenant whose name determines the keys of the series. The other region may have another one.
    pub keyed_as: &'a TenantId,
    /// The time range.
    pub times: &'a Range<i64>,
    /// Selects the series.
    pub is_selected: &'a dyn Fn(HistoryKey) -> bool,
}

/// Hashes of a series in a time range. Part of the protocol between regions.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct SeriesDigest {
    /// The hash of what every tier preserves: the number of samples in each six hours, and the first and last timestamp.
    pub counts: u64,
    /// The hash of all samples, or 0 if downsampling has omitted some.
    pub raw: u64,
    /// The hash of the series if downsampling has omitted samples, or else 0.
    pub downsampled: u64,
}

impl SeriesDigest {
    /// The digest of a series that was read with its downsampled data.
    pub fn of(key: HistoryKey, series: &SeriesColumns) -> Self {
        let hash = SeriesHash::of(key.fingerprint());
        let floats = counts_hash(hash, &series.timestamps, &series.omitted);
        let histograms = counts_hash(hash, &series.histograms.timestamps, &series.histograms.omitted);
        let counts = floats.wrapping_add(histograms);

        if series.has_gaps() {
            return Self { counts, raw: 0, downsampled: hash.sample(0, 0) };
        }
        let raw =
            sample_hashes(key.fingerprint(), series).fold(0, |sum: u64, (_, hash)| sum.wrapping_add(hash));
        Self { counts, raw, downsampled: 0 }
    }
}

/// How long some series of a tenant are kept.
#[derive(Clone, Debug)]
pub struct RetentionHorizon {
    /// A series must satisfy all of these.
    pub matchers: Vec<Matcher>,
    /// Their retention.
    pub policy: RetentionPolicy,
    /// The time from which their raw samples are kept now.
    pub raw_from_ms: i64,
    /// The time from which any tier is kept now.
    pub from_ms: i64,
    /// The same, or the time from which the archive keeps samples if that is earlier.
    pub with_archive_from_ms: i64,
}

/// A window or a compacted day of a shard, with the samples of all tenants.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StoredPeriod {
    /// Its time range.
    pub times: Range<i64>,
    /// Changes when raw samples or downsampled series are added. Unlike a checksum, it is always known, and may ignore
    /// deletions. Replicas usually have the same sum.
    pub sum: u64,
    /// Changes with the segments on this node.
    pub version: u64,
    /// Whether some series have only downsampled data.
    pub is_downsampled: bool,
}

/// See `Engine::stored_periods`.
pub(crate) fn periods(shard: &Shard) -> Vec<StoredPeriod> {
    let head = shard.head.lock();
    let sums = head.change_sums();
    let segments = Arc::clone(&head.segments);
    drop(head);

    let period = |(times, sum): (Range<i64>, u64)| {
        let of_day = day_at(times.start).map_or(&[][..], |day| days::within(&segments, day));
        let downsampled = of_day.iter().filter(|segment| segment.is_downsampled);
        let series: u64 = downsampled.map(|segment| segment.ordinals.len()).sum();
        let version = days::version(of_day, times.clone());
        StoredPeriod { times, sum: sum.wrapping_add(series), version, is_downsampled: series > 0 }
    };
    sums.into_iter().map(period).collect()
}

/// See `Engine::retention_horizons`.
pub(crate) fn horizons(store: &Store, tenant: &TenantId) -> Vec<RetentionHorizon> {
    let retention = store.retention();
    let now_ms = store.options.clock.now_ms();
    let archive = store.archive.get().map_or(Some(Duration::ZERO), |archive| archive.retention());
    let horizon = |matchers: &[Matcher], policy: &RetentionPolicy| {
        let cutoffs = retention.cutoffs(policy, now_ms);
        RetentionHorizon {
            matchers: matchers.to_vec(),
            policy: *policy,
            raw_from_ms: cutoffs.samples,
            from_ms: cutoffs.everything,
            with_archive_from_ms: retention.kept_from_ms(policy, archive, now_ms),
        }
    };

    let of_series = retention.series.iter().filter(|series| series.tenant == *tenant);
    let others = horizon(&[], retention.tenants.get(tenant).unwrap_or(&retention.default));
    of_series.map(|series| horizon(&series.matchers, &series.policy)).chain([others]).collect()
}

/// The selected series that may have samples, in segment order.
fn select(store: &Store, shard: &Shard, scope: CopyScope<'_>) -> Result<Vec<(SeriesKey, u32)>, StorageError> {
    let selection = Selection {
        start: TimestampMs(scope.times.start),
        end: TimestampMs(scope.times.end - 1),
        ..Selection::whole_tenant(scope.tenant.clone())
    };
    let matched = disk_index::matching(store, shard, &selection)?;
    let present = shard.head.lock().present(&matched, selection.start.0, selection.end.0);

    if scope.keyed_as == scope.tenant {
        let mut series = disk_index::in_key_order(store, shard, &present, CacheHint::ReadOnce)?;
        series.retain(|(key, _)| (scope.is_selected)(HistoryKey(key.0)));
        return Ok(series);
    }

    let mut series = Vec::new();
    for some in Vec::from_iter(present).chunks(SERIES_PER_LOOKUP) {
        let ordinals = some.iter().copied().collect();
        let mut named = disk_index::some_labels_of(store, shard, &ordinals, None, CacheHint::ReadOnce)?;
        named.retain(|series| (scope.is_selected)(HistoryKey::new(scope.keyed_as, &series.labels)));
        series.extend(named.into_iter().map(|series| (series.key, series.ordinal)));
    }
    series.sort_unstable();
    Ok(series)
}

/// See `Engine::scan_copy`.
pub(crate) fn scan(
    store: &Store,
    scope: CopyScope<'_>,
    is_raw_only: bool,
    each: &mut dyn FnMut(HistoryKey, &mut SeriesColumns) -> ControlFlow<()>,
) -> Result<(), StorageError> {
    let Some(shard) = store.existing_shard(scope.shard) else { return Ok(()) };
    let series = select(store, &shard, scope)?;
    let times = scope.times.start..=scope.times.end - 1;
    let mut scan = Scan::new(store, shard, series, times, CacheHint::ReadOnce).with_raw_only(is_raw_only);

    let mut columns = SeriesColumns::default();
    while scan.next_into(&mut columns)?.is_some() {
        if each(HistoryKey::new(scope.keyed_as, &columns.labels), &mut columns).is_break() {
            break;
        }
    }
    Ok(())
}

/// See `Engine::scan_downsampled`.
pub(crate) fn scan_downsampled(
    store: &Store,
    scope: CopyScope<'_>,
    each: &mut dyn FnMut(DownsampledRecord) -> ControlFlow<()>,
) -> Result<(), StorageError> {
    let Some(shard) = store.existing_shard(scope.shard) else { return Ok(()) };
    let head = shard.head.lock();
    let segments = days::downsampled_of(&head.segments, day_at(scope.times.start)?.window);
    let tier_data = Arc::clone(&head.tier_data);
    let tombstones = Arc::clone(&head.tombstones);
    drop(head);
    if segments.is_empty() {
        return Ok(());
    }

    let reader = |day| DownsampledDayReader::new(store, day, (&tier_data, &tombstones));
    let mut readers = Vec::from_iter(segments.iter().map(reader));
    let mut series = select(store, &shard, scope)?;
    series.retain(|(_, ordinal)| segments.iter().any(|day| day.ordinals.contains(*ordinal)));
    series.dedup_by_key(|(key, _)| *key);

    for some in series.chunks(SERIES_PER_LOOKUP) {
        let ordinals: RoaringBitmap = some.iter().map(|(_, ordinal)| *ordinal).collect();
        let named = disk_index::some_labels_of(store, &shard, &ordinals, None, CacheHint::ReadOnce)?;
        let mut labels: HashMap<_, _> =
            named.into_iter().map(|series| (series.ordinal, series.labels)).collect();

        for (key, ordinal) in some {
            let day = readers.iter_mut().find(|day| day.ordinal_of(std::iter::once(*ordinal)).is_some());
            let Some((day, labels)) = day.zip(labels.remove(ordinal)) else { continue };
            let chunks = day.read(key, *ordinal)?.to_chunks();
            let chunks = chunks.ok_or_else(|| downsampled_days::corrupt(store, scope.shard))?;
            if !chunks.is_empty() && each(DownsampledRecord { labels, chunks }).is_break() {
                return Ok(());
            }
        }
    }
    Ok(())
}
