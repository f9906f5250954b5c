//! The checksums that replicas exchange to compare their samples without reading them: for repair, and for
//! queries. `head/shard/checksums.rs` says what a checksum is.

use std::sync::Arc;

use saturn_model::{ShardHashes, WINDOW_MS};

use crate::exchange::hash::mix;
use crate::head::recent_writes::{self, IN_FLIGHT_MS};
use crate::head::shard::Shard;
use crate::segments::keys::{MINUTE_MS, Window};

/// A query over more windows is compared by checksums only in this many first ones.
const QUERY_WINDOWS_MAX: i64 = 1200;

/// The checksums of one 2 h window of a shard. Replicas with equal checksums have equal samples.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct WindowChecksums {
    /// The checksum of the whole window. It is unknown for downsampled days. For deleted samples and for segments
    /// of earlier releases, it is unknown until a digest has read the window.
    pub total: Option<u64>,
    /// The checksum of each minute. Empty if any is unknown, as in compacted days, or if there are no samples.
    pub minutes: Vec<u64>,
}

impl WindowChecksums {
    /// The length of the periods of [`WindowChecksums::minutes`], in milliseconds.
    pub const MINUTE_MS: i64 = MINUTE_MS;
    /// The checksums of a window without samples.
    pub const EMPTY: Self = Self { total: Some(0), minutes: Vec::new() };
}

/// See `Engine::checksums`.
pub(crate) fn of_window(shard: &Shard, window: Window) -> WindowChecksums {
    let (head, range) = (shard.head.lock(), window.start()..window.end());
    match head.checksums(range.clone(), WINDOW_MS)[0] {
        Some(0) => WindowChecksums::EMPTY,
        total => {
            let minutes: Option<Vec<u64>> = head.checksums(range, MINUTE_MS).into_iter().collect();
            WindowChecksums { total, minutes: minutes.unwrap_or_default() }
        }
    }
}

fn round_down(timestamp: i64, period_ms: i64) -> i64 {
    timestamp - timestamp.rem_euclid(period_ms)
}

/// The minute from which the end of a query is compared by the second, because samples may be in flight.
fn tail_start(end_ms: i64) -> i64 {
    round_down(end_ms - IN_FLIGHT_MS, MINUTE_MS)
}

/// See `Engine::shard_hashes`.
pub(crate) fn of_query(shard: &Shard, (start_ms, end_ms): (i64, i64)) -> ShardHashes {
    let head = shard.head.lock();
    let recent_sums = head.recent_sums(start_ms, end_ms);
    let Some((first, last)) =
        Window::of(start_ms).zip(Window::of(end_ms)).filter(|(first, last)| first <= last)
    else {
        return ShardHashes { recent_sums, ..ShardHashes::default() };
    };

    let range = first.start()..last.end().min(first.start() + QUERY_WINDOWS_MAX * WINDOW_MS);
    let tail = tail_start(end_ms);
    let with_seconds = |before_tail| [&[before_tail][..], &head.recent_sums(tail, end_ms)].concat();
    ShardHashes {
        windows: head.checksums(range, WINDOW_MS).into_iter().map_while(|sum| sum).collect(),
        tail_sums: head.checksum_before(tail).map(with_seconds).unwrap_or_default(),
        recent_sums,
    }
}

/// See `Engine::summed_hashes`. A sum is known only if it is known in all shards. Each shard has an odd factor, so
/// that a sample in another shard makes a difference. Part of the protocol between replicas.
pub(crate) fn sum_of_query(shards: impl Iterator<Item = Arc<Shard>>, range: (i64, i64)) -> ShardHashes {
    let mut total: Option<ShardHashes> = None;
    for shard in shards {
        let factor = mix(shard.id.0.into()) | 1;
        let mut own = of_query(&shard, range);
        lists_of(&mut own).into_iter().flatten().for_each(|sum| *sum = sum.wrapping_mul(factor));

        if let Some(earlier) = &mut total {
            for (sums, earlier) in lists_of(&mut own).into_iter().zip(lists_of(earlier)) {
                sums.truncate(earlier.len());
                sums.iter_mut().zip(earlier).for_each(|(sum, earlier)| *sum = sum.wrapping_add(*earlier));
            }
        }
        total = Some(own);
    }
    total.unwrap_or_default()
}

fn lists_of(hashes: &mut ShardHashes) -> [&mut Vec<u64>; 3] {
    [&mut hashes.windows, &mut hashes.tail_sums, &mut hashes.recent_sums]
}

/// See `Engine::same_before`.
pub(crate) fn same_before(
    (start_ms, end_ms): (i64, i64),
    own: &ShardHashes,
    remote: &ShardHashes,
) -> Option<i64> {
    let by_seconds = recent_writes::same_before((start_ms, end_ms), &own.recent_sums, &remote.recent_sums);
    let Some((first, _)) = Window::of(start_ms).zip(Window::of(end_ms)) else { return by_seconds };
    let windows = own.windows.iter().zip(&remote.windows).take_while(|(own, remote)| own == remote);
    let (mut same, tail) = (windows.fold(first.start(), |start, _| start + WINDOW_MS), tail_start(end_ms));
    if let ([own, own_seconds @ ..], [remote, remote_seconds @ ..]) =
        (&own.tail_sums[..], &remote.tail_sums[..])
        && own == remote
        && same >= round_down(tail, WINDOW_MS)
    {
        same =
            same.max(recent_writes::same_before((tail, end_ms), own_seconds, remote_seconds).unwrap_or(tail));
    }
    by_seconds.max((same > start_ms).then_some(same))
}
