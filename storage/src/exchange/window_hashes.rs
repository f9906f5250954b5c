//! Cache of the hashes of windows that have not changed since they were read. Two replicas with equal hashes
//! know that their samples are equal without reading these windows.
//!
//! Replica comparison reads whole windows anyway ([`digest`](super::digest)), and stores the hashes here.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicI64, Ordering};

use parking_lot::Mutex;
use saturn_model::{ShardBatch, ShardId};

use crate::segments::keys::Window;

/// Maximum number of cached windows. The oldest windows are evicted first.
const WINDOWS_MAX: usize = 100_000;

/// The cached hashes of all shards' windows. Any write to a window invalidates its hash.
#[derive(Debug)]
pub(crate) struct WindowHashCache {
    /// All cached windows end before this time. Most samples are later, so they skip the lookup.
    end: AtomicI64,
    state: Mutex<State>,
}

#[derive(Debug, Default)]
struct State {
    windows: BTreeMap<(Window, ShardId), CachedHash>,
    reads: u64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum CachedHash {
    /// The read with this number will supply the hash, unless the window changes meanwhile.
    Reading(u64),
    Hash(u64),
}

/// Token for a read of a whole window that is in progress.
#[derive(Debug)]
pub(crate) struct WindowRead {
    key: (Window, ShardId),
    number: u64,
}

impl Default for WindowHashCache {
    fn default() -> Self {
        Self { end: AtomicI64::new(i64::MIN), state: Mutex::default() }
    }
}

impl WindowHashCache {
    /// Registers a read. Call this before reading the window.
    pub(crate) fn begin(&self, shard: ShardId, window: Window) -> WindowRead {
        let mut state = self.state.lock();
        state.reads += 1;
        let reading = WindowRead { key: (window, shard), number: state.reads };
        state.windows.insert(reading.key, CachedHash::Reading(reading.number));
        if state.windows.len() > WINDOWS_MAX {
            state.windows.pop_first();
        }
        // An append that follows the read's view of the shard sees this update, because the shard's lock
        // orders them.
        self.end.fetch_max(window.end(), Ordering::Relaxed);
        reading
    }

    /// Stores the hash that a read computed, unless the window changed meanwhile.
    pub(crate) fn end(&self, reading: &WindowRead, hash: u64) {
        if let Some(cached) = self.state.lock().windows.get_mut(&reading.key)
            && *cached == CachedHash::Reading(reading.number)
        {
            *cached = CachedHash::Hash(hash);
        }
    }

    /// Invalidates the windows that a batch wrote to. Call this after reads see the samples and before they
    /// are acknowledged.
    pub(crate) fn invalidate_batch(&self, batch: &ShardBatch) {
        let end = self.end.load(Ordering::Relaxed);
        let times = batch.timestamps.iter().chain(&batch.histograms.timestamps);
        let mut late = times.copied().filter(|time| *time < end).peekable();
        if late.peek().is_none() {
            return;
        }
        let mut state = self.state.lock();
        let mut last = None;
        for window in late.filter_map(Window::of) {
            if last.replace(window) != Some(window) {
                state.windows.remove(&(window, batch.shard));
            }
        }
    }

    /// Invalidates a window that received samples other than by an append.
    pub(crate) fn invalidate(&self, shard: ShardId, window: Window) {
        self.state.lock().windows.remove(&(window, shard));
    }

    /// Invalidates all windows.
    pub(crate) fn invalidate_all(&self) {
        self.state.lock().windows.clear();
    }

    /// The hashes of the shard's consecutive windows from the one containing `from_ms` to the one containing
    /// `to_ms`. Stops at the first window without a cached hash.
    pub(crate) fn hashes(&self, shard: ShardId, (from_ms, to_ms): (i64, i64)) -> Vec<u64> {
        let Some((first, last)) = Window::of(from_ms).zip(Window::of(to_ms)) else { return Vec::new() };
        let state = self.state.lock();
        let cached =
            (first.0..=last.0).map_while(|window| match state.windows.get(&(Window(window), shard)) {
                Some(CachedHash::Hash(hash)) => Some(*hash),
                _ => None,
            });
        cached.collect()
    }
}

#[cfg(test)]
mod tests {
    use saturn_model::{Fingerprint, Sample, TenantId, TimestampMs, WINDOW_MS};

    use super::*;

    fn batch(shard: ShardId, times: &[i64]) -> ShardBatch {
        let mut batch = ShardBatch::new(TenantId::new("a").expect("valid"), shard);
        batch.push_series(Fingerprint(1));
        times.iter().for_each(|time| batch.push_sample(Sample { timestamp: TimestampMs(*time), value: 1.0 }));
        batch
    }

    #[test]
    fn hash_is_cached_until_the_window_changes() {
        let (cached, shard) = (WindowHashCache::default(), ShardId(3));
        let window = |number: i64| Window::of(number * WINDOW_MS).expect("in range");
        for number in 10..15 {
            let reading = cached.begin(shard, window(number));
            cached.end(&reading, number.cast_unsigned());
        }
        let from = |number: i64| cached.hashes(shard, (number * WINDOW_MS + 5, i64::from(i32::MAX)));
        assert_eq!(from(10), [10, 11, 12, 13, 14]);
        assert_eq!(cached.hashes(shard, (10 * WINDOW_MS, 11 * WINDOW_MS)), [10, 11]);
        assert!(from(9).is_empty() && cached.hashes(ShardId(4), (10 * WINDOW_MS, 11 * WINDOW_MS)).is_empty());

        cached.invalidate_batch(&batch(shard, &[15 * WINDOW_MS, 16 * WINDOW_MS]));
        cached.invalidate_batch(&batch(ShardId(4), &[12 * WINDOW_MS]));
        assert_eq!(from(10).len(), 5, "nothing of these has changed");
        cached.invalidate_batch(&batch(shard, &[12 * WINDOW_MS, 20 * WINDOW_MS]));
        assert_eq!((from(10), from(13)), (vec![10, 11], vec![13, 14]));
        cached.invalidate(shard, window(13));
        assert_eq!((from(13), from(14)), (vec![], vec![14]));
        cached.invalidate_all();
        assert!(from(10).is_empty());
    }

    #[test]
    fn window_that_changes_during_the_read_is_not_cached() {
        let (cached, shard) = (WindowHashCache::default(), ShardId(0));
        let window = Window::of(0).expect("in range");
        let hashes = || cached.hashes(shard, (0, 1));
        let reading = cached.begin(shard, window);
        cached.invalidate_batch(&batch(shard, &[7]));
        cached.end(&reading, 1);
        assert!(hashes().is_empty());
        let (reading, later) = (cached.begin(shard, window), cached.begin(shard, window));
        cached.end(&reading, 2);
        assert!(hashes().is_empty(), "the later read decides");
        cached.end(&later, 3);
        assert_eq!(hashes(), [3]);
    }
}
