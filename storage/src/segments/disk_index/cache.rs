//! Cache of the disk index's lookups, for all shards and days.

use std::any::Any;
use std::hash::{BuildHasher as _, Hash, RandomState};
use std::sync::Arc;

use parking_lot::Mutex;
use saturn_model::{BoundedCache, Matcher, Selection, ShardId, TenantId};

use crate::exchange::hash::mix;
use crate::segments::day_rows::DayRows;
use crate::segments::keys::Segment;

/// Approximate memory of an entry besides its value, in bytes.
const ENTRY_BYTES: usize = 256;

/// Cached lookups, with a size limit in bytes.
#[derive(Debug)]
pub(crate) struct DiskIndexCache {
    entries: Mutex<BoundedCache<CacheKey, Arc<dyn Any + Send + Sync>>>,
    /// Their keys are secret, so a client cannot craft a lookup that collides with another.
    hashers: [RandomState; 2],
}

/// Everything that the result of a lookup depends on.
#[derive(Hash)]
pub(super) enum Lookup<'a> {
    /// One matcher on one day, and a hash of the numbers of its segments.
    Matcher {
        rows: &'a DayRows,
        version: u64,
        matcher: Option<&'a Matcher>,
    },
    Selector(Scope<'a>, &'a [Matcher]),
    /// The shards in which a selector matches nothing.
    Unmatched(&'a TenantId, &'a [Matcher]),
    /// The postings of the label with this name.
    Postings(Scope<'a>, &'a str),
    /// The labels of the series with these ordinals.
    Labels(ShardId, &'a [u32]),
}

/// One tenant's series in some segments of a shard.
#[derive(Hash)]
pub(super) struct Scope<'a> {
    shard: ShardId,
    tenant: &'a TenantId,
    segments: u64,
}

impl<'a> Scope<'a> {
    /// The segments that a selection touches. Returns `None` if there are none.
    pub(super) fn of(segments: &[Arc<Segment>], selection: &'a Selection) -> Option<Self> {
        let mut touched = touched(segments, selection).peekable();
        let shard = touched.peek()?.key.shard;
        let segments = touched.fold(0, |hash, segment| {
            // A downsampled segment keeps its key when it loses series.
            let series = if segment.is_downsampled { segment.ordinals.len() } else { 0 };
            let numbers = [segment.key.window.start().cast_unsigned(), segment.key.segment, series];
            numbers.into_iter().fold(hash, |hash, number| mix(hash ^ number))
        });
        Some(Self { shard, tenant: &selection.tenant, segments })
    }
}

pub(super) fn touched<'a>(
    segments: &'a [Arc<Segment>],
    selection: &Selection,
) -> impl Iterator<Item = &'a Arc<Segment>> {
    segments.iter().filter(|segment| segment.touches(selection.start.0, selection.end.0))
}

/// The hash of a [`Lookup`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) struct CacheKey([u64; 2]);

impl DiskIndexCache {
    pub(crate) fn new(bytes_max: usize) -> Self {
        Self { entries: Mutex::new(BoundedCache::new(bytes_max)), hashers: Default::default() }
    }

    pub(super) fn key(&self, lookup: &Lookup<'_>) -> CacheKey {
        CacheKey(self.hashers.each_ref().map(|hasher| hasher.hash_one(lookup)))
    }

    pub(super) fn get<T: Any + Send + Sync>(&self, key: CacheKey) -> Option<Arc<T>> {
        Arc::clone(self.entries.lock().get(&key)?).downcast().ok()
    }

    pub(super) fn insert<T: Any + Send + Sync>(&self, key: CacheKey, value: &Arc<T>, bytes: usize) {
        self.entries.lock().insert(key, Arc::<T>::clone(value), bytes + ENTRY_BYTES);
    }
}
