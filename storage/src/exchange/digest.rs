//! Window digests, which two replicas compare to find where their samples differ.
//!
//! A digest covers one shard and window. It has 256 buckets of series. Each bucket is the wrapping sum of one
//! hash per sample, over its fingerprint, its timestamp and the bits of its value (for a native histogram, a
//! hash of its bytes). The digest covers the merged, visible samples from memory and disk, so it does not
//! depend on order, chunks, codec, flushes or compactions. The sum detects accidents, not attacks.

use std::ops::{Range, RangeInclusive};
use std::sync::Arc;

use saturn_model::{Fingerprint, SeriesColumns, ShardId};

use crate::engine::store::Store;
use crate::error::StorageError;
use crate::exchange::hash::{SeriesHash, bucket_of};
use crate::head::shard::Shard;
use crate::read::Scan;
use crate::rocks::CacheHint;
use crate::segments::disk_index;
use crate::segments::keys::{MINUTE_MS, WINDOW_MS, Window};

/// Buckets of a digest.
pub(crate) const BUCKETS: usize = 256;

/// See `Engine::digest_slices`. The slices' length divides the window's. Corrects the shard's checksums.
pub(crate) fn digest(
    store: &Store,
    shard: ShardId,
    window: Window,
    times: Range<i64>,
    slice_ms: i64,
) -> Result<Vec<[u64; BUCKETS]>, StorageError> {
    let position = |timestamp: i64, period_ms: i64| {
        usize::try_from((timestamp - window.start()) / period_ms)
            .expect("only samples of the window are read")
    };
    let mut digests = vec![[0_u64; BUCKETS]; position(window.end(), slice_ms)];
    let times = times.start.max(window.start())..times.end.min(window.end());
    let Some(shard) = store.existing_shard(shard).filter(|_| !times.is_empty()) else {
        return Ok(digests);
    };
    let (before, mut minutes) =
        (shard.uncorrected_sums(window), vec![0_u64; position(window.end(), MINUTE_MS)]);
    let mut scan = scan_all(store, Arc::clone(&shard), times.start..=times.end - 1)?;
    let mut columns = SeriesColumns::default();
    while let Some(fingerprint) = scan.next_into(&mut columns)? {
        let bucket = bucket_of(fingerprint);
        sample_hashes(fingerprint, &columns).for_each(|(timestamp, hash)| {
            let slice = if slice_ms == WINDOW_MS { 0 } else { position(timestamp, slice_ms) };
            for sum in [&mut digests[slice][bucket], &mut minutes[position(timestamp, MINUTE_MS)]] {
                *sum = sum.wrapping_add(hash);
            }
        });
    }
    shard.correct_checksums(&before, times, &minutes);
    Ok(digests)
}

/// A cursor over all series of a shard, without their labels.
pub(crate) fn scan_all(
    store: &Store,
    shard: Arc<Shard>,
    range: RangeInclusive<i64>,
) -> Result<Scan<'_>, StorageError> {
    let present = {
        let head = shard.head.lock();
        let mut all = shard.index.read().ordinals().clone();
        head.segments.iter().for_each(|segment| all |= &segment.ordinals);
        head.present(&all, *range.start(), *range.end())
    };
    let series = disk_index::in_key_order(store, &shard, &present, CacheHint::ReadOnce)?;
    Ok(Scan::new(store, shard, series, range, CacheHint::ReadOnce).without_labels())
}

/// The timestamp and the hash of every sample.
fn sample_hashes(fingerprint: Fingerprint, columns: &SeriesColumns) -> impl Iterator<Item = (i64, u64)> {
    let (hash, histograms) = (SeriesHash::of(fingerprint), &columns.histograms);
    hash.floats((&columns.timestamps, &columns.values))
        .chain(hash.histograms((&histograms.timestamps, &histograms.values)))
}

/// The sum of the hashes of a series' samples.
pub(crate) fn series_hash(fingerprint: Fingerprint, columns: &SeriesColumns) -> u64 {
    sample_hashes(fingerprint, columns).fold(0, |all, (_, hash)| all.wrapping_add(hash))
}
