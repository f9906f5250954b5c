//! Window digests, which two replicas compare to find where their samples differ.
//!
//! A digest covers one shard and window. It has 256 buckets of series. Each bucket is the wrapping sum of one
//! hash per sample, over its fingerprint, its timestamp and the bits of its value (for a native histogram, a
//! hash of its bytes). The digest covers the merged, visible samples from memory and disk, so it does not
//! depend on order, chunks, codec, flushes or compactions. The sum detects accidents, not attacks.

use std::ops::RangeInclusive;
use std::sync::Arc;

use saturn_model::{Fingerprint, SeriesColumns, ShardId, TimestampMs};

use crate::engine::store::Store;
use crate::error::StorageError;
use crate::exchange::hash::{SeriesHash, bucket_of, histogram_bits, mix};
use crate::head::shard::Shard;
use crate::read::Scan;
use crate::rocks::CacheHint;
use crate::segments::disk_index;
use crate::segments::keys::{WINDOW_MS, Window};

/// Buckets of a digest.
pub(crate) const BUCKETS: usize = 256;

/// See `Engine::digest_slices`. The slices' length divides the window's.
pub(crate) fn digest(
    store: &Store,
    shard: ShardId,
    window: Window,
    until: TimestampMs,
    slice_ms: i64,
) -> Result<Vec<[u64; BUCKETS]>, StorageError> {
    let slices = usize::try_from(WINDOW_MS / slice_ms).expect("a window has few slices");
    let mut digests = vec![[0_u64; BUCKETS]; slices];
    let Some(shard) = store.existing_shard(shard) else {
        return Ok(digests);
    };
    let range = window.start()..=window.end().min(until.0) - 1;
    if range.is_empty() {
        return Ok(digests);
    }
    // If the whole window is read as one slice, its hash is cached as a by-product.
    let reading =
        (slices == 1 && until.0 >= window.end()).then(|| store.window_hashes.begin(shard.id, window));
    let slice_of = |timestamp: i64| {
        let slice = if slices == 1 { 0 } else { (timestamp - window.start()) / slice_ms };
        usize::try_from(slice).expect("only samples of the window are read")
    };
    let mut scan = scan_all(store, shard, range)?;
    let mut columns = SeriesColumns::default();
    while let Some(fingerprint) = scan.next_into(&mut columns)? {
        let bucket = bucket_of(fingerprint);
        each_hash(fingerprint, &columns, |timestamp, hash| {
            let sum = &mut digests[slice_of(timestamp)][bucket];
            *sum = sum.wrapping_add(hash);
        });
    }
    if let Some(reading) = reading {
        store.window_hashes.end(&reading, hash_of(&digests[0]));
    }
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

/// Calls `each` with the timestamp and the hash of every sample.
fn each_hash(fingerprint: Fingerprint, columns: &SeriesColumns, mut each: impl FnMut(i64, u64)) {
    let hash = SeriesHash::of(fingerprint);
    for (timestamp, value) in columns.timestamps.iter().zip(&columns.values) {
        each(*timestamp, hash.sample(*timestamp, value.to_bits()));
    }
    let histograms = &columns.histograms;
    for (timestamp, histogram) in histograms.timestamps.iter().zip(&histograms.values) {
        each(*timestamp, hash.sample(*timestamp, histogram_bits(histogram)));
    }
}

/// One hash for the digest of a whole window.
fn hash_of(digest: &[u64; BUCKETS]) -> u64 {
    digest.iter().fold(0, |hash, sum| mix(hash ^ sum))
}

/// The sum of the hashes of a series' samples.
pub(crate) fn series_hash(fingerprint: Fingerprint, columns: &SeriesColumns) -> u64 {
    let mut all = 0_u64;
    each_hash(fingerprint, columns, |_, hash| all = all.wrapping_add(hash));
    all
}
