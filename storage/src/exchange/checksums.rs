//! The checksums that replicas exchange to compare their samples without reading them: for repair, and for
//! queries. `head/shard/checksums.rs` says what a checksum is.

use std::sync::Arc;

use saturn_model::{ShardHashes, WINDOW_MS};

use crate::exchange::hash::mix;
use crate::head::recent_writes::{self, IN_FLIGHT_MS};
use crate::head::shard::Shard;
use crate::head::shard::checksums::Periods;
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
pub(crate) fn of_query(shard: &Shard, range: (i64, i64)) -> ShardHashes {
    weighted_sum([(shard, 1)].into_iter(), range)
}

/// See `Engine::summed_hashes`. Each shard has an odd factor, so that a sample in another shard makes a difference. Part
/// of the protocol between replicas.
pub(crate) fn sum_of_query(shards: &[Arc<Shard>], range: (i64, i64)) -> ShardHashes {
    weighted_sum(shards.iter().map(|shard| (&**shard, mix(shard.id.0.into()) | 1)), range)
}

/// A sum is known only if it is known in all shards.
fn weighted_sum<'a>(
    shards: impl Iterator<Item = (&'a Shard, u64)>,
    (start_ms, end_ms): (i64, i64),
) -> ShardHashes {
    let windows = Window::of(start_ms).zip(Window::of(end_ms)).filter(|(first, last)| first <= last);
    let mut total = ShardHashes::default();
    let mut periods = Periods::default();
    for (at, (shard, factor)) in shards.enumerate() {
        let add = |sums: &mut Vec<u64>, own: &mut dyn Iterator<Item = u64>| {
            let own = own.map(|sum| sum.wrapping_mul(factor));
            if at == 0 {
                return sums.extend(own);
            }
            let known = sums.iter_mut().zip(own).fold(0, |known, (sum, own)| {
                *sum = sum.wrapping_add(own);
                known + 1
            });
            sums.truncate(known);
        };

        let head = shard.head.lock();
        add(&mut total.recent_sums, &mut head.recent_sums(start_ms, end_ms));
        let Some((first, last)) = windows else { continue };
        let range = first.start()..last.end().min(first.start() + QUERY_WINDOWS_MAX * WINDOW_MS);
        head.sum_corrected(range, WINDOW_MS, &mut periods);
        add(&mut total.windows, &mut periods.checksums().map_while(|sum| sum));

        let tail = tail_start(end_ms);
        match head.checksum_before(tail, &mut periods) {
            Some(before) => {
                add(&mut total.tail_sums, &mut [before].into_iter().chain(head.recent_sums(tail, end_ms)))
            }
            None => total.tail_sums.clear(),
        }
    }
    total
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
