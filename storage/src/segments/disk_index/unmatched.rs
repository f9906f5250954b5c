//! Remembers the shards in which a selector has matched nothing, so that a repeated query skips them with one lookup.
//!
//! A shard can gain a match only through a new segment or a new series. New series are frequent, so the matchers that
//! list their values are tried on them.

use std::ops::RangeInclusive;
use std::sync::{Arc, Weak};

use parking_lot::Mutex;
use saturn_model::{Selection, ShardId};

use crate::engine::store::Store;
use crate::head::shard::Shard;
use crate::segments::disk_index::cache::{CacheKey, Lookup};
use crate::segments::keys::Segment;

/// The state of a shard in which nothing matched.
struct NoMatch {
    segments: Weak<Vec<Arc<Segment>>>,
    next_ordinal: u32,
    /// A selection within these times touches only segments that were searched.
    times: RangeInclusive<i64>,
}

/// By shard number.
type NoMatches = Mutex<Vec<Option<NoMatch>>>;

fn key_of(store: &Store, selection: &Selection) -> CacheKey {
    store.disk_index_cache.key(&Lookup::Unmatched(&selection.tenant, &selection.matchers))
}

/// Records that a search found nothing. `segments` and `next_ordinal` are from before it.
pub(super) fn record(
    store: &Store,
    shard: ShardId,
    selection: &Selection,
    segments: &Arc<Vec<Arc<Segment>>>,
    next_ordinal: u32,
) {
    let Selection { start, end, .. } = selection;
    if start > end {
        return;
    }
    let earlier =
        segments.iter().filter(|segment| segment.last_ms < start.0).map(|segment| segment.last_ms + 1);
    let later =
        segments.iter().filter(|segment| segment.first_ms > end.0).map(|segment| segment.first_ms - 1);
    let times = earlier.max().unwrap_or(i64::MIN)..=later.min().unwrap_or(i64::MAX);

    let key = key_of(store, selection);
    let known = store.disk_index_cache.get::<NoMatches>(key).unwrap_or_default();
    let mut shards = known.lock();
    let at = usize::from(shard.0);
    if shards.len() <= at {
        let count = (at + 1).next_power_of_two();
        shards.reserve_exact(count - at);
        shards.resize_with(count, || None);
        store.disk_index_cache.insert(key, &known, shards.capacity() * size_of::<Option<NoMatch>>());
    }
    shards[at] = Some(NoMatch { segments: Arc::downgrade(segments), next_ordinal, times });
}

/// See `Engine::unmatched_shards`.
pub(crate) fn among(store: &Store, ids: &[ShardId], selection: &Selection) -> Vec<bool> {
    let known = store.disk_index_cache.get::<NoMatches>(key_of(store, selection)).unwrap_or_default();
    let mut known = known.lock();
    let shards = store.shards.read();

    let is_unmatched = |id: &ShardId| match (shards.get(id), known.get_mut(usize::from(id.0))) {
        (None, _) => true,
        (Some(shard), Some(Some(no_match))) => no_match.still_holds(shard, selection),
        (Some(_), _) => false,
    };
    ids.iter().map(is_unmatched).collect()
}

impl NoMatch {
    fn still_holds(&mut self, shard: &Shard, selection: &Selection) -> bool {
        let is_covered = self.times.contains(&selection.start.0) && self.times.contains(&selection.end.0);
        let Some(head) = shard.head.try_lock().filter(|_| is_covered) else { return false };
        if self.segments.as_ptr() != Arc::as_ptr(&head.segments) {
            return false;
        }

        if self.next_ordinal != head.next_ordinal()
            && let Some(index) = shard.index.try_read()
            && index.literals_exclude_all(&selection.tenant, &selection.matchers)
        {
            self.next_ordinal = head.next_ordinal();
        }
        self.next_ordinal == head.next_ordinal()
    }
}
