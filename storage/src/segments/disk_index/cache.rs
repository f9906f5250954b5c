//! Cache of the disk index's lookups, for all shards and days.

use std::any::Any;
use std::hash::{BuildHasher as _, Hash, Hasher, RandomState};
use std::sync::Arc;

use parking_lot::Mutex;
use saturn_model::{BoundedCache, Matcher, Selection, ShardId, TenantId};

use crate::error::StorageError;
use crate::exchange::hash::mix;
use crate::segments::day_rows::Day;
use crate::segments::keys::{Segment, touching};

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
    /// The shards with series that are not in memory, on one day with this version, after so many removals.
    Evicted { day: Day, version: u64, removals: u64, shards: &'a [ShardId] },
    /// One matcher on the day with this version.
    Matcher { tenant: &'a TenantId, version: u64, shards: &'a [ShardId], matcher: Option<&'a Matcher> },
    /// All matchers on the days with these versions and shards.
    Selector {
        tenant: &'a TenantId,
        matchers: &'a [Matcher],
        days: &'a [(u64, &'a [ShardId])],
        removals: u64,
    },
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
    touching(segments, selection.start.0, selection.end.0).map(|(_, segment)| segment)
}

/// Collects what would be hashed. A hasher is much faster with one long input than with many short ones.
struct Bytes(Vec<u8>);

impl Hasher for Bytes {
    fn write(&mut self, bytes: &[u8]) {
        self.0.extend_from_slice(bytes);
    }

    fn finish(&self) -> u64 {
        unreachable!("only the bytes are used")
    }
}

/// The hash of a [`Lookup`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) struct CacheKey([u64; 2]);

impl DiskIndexCache {
    pub(crate) fn new(bytes_max: usize) -> Self {
        Self { entries: Mutex::new(BoundedCache::new(bytes_max)), hashers: Default::default() }
    }

    pub(super) fn key(&self, lookup: &Lookup<'_>) -> CacheKey {
        let mut bytes = Bytes(Vec::with_capacity(512));
        lookup.hash(&mut bytes);
        CacheKey(self.hashers.each_ref().map(|hasher| hasher.hash_one(&bytes.0)))
    }

    pub(super) fn get<T: Any + Send + Sync>(&self, key: CacheKey) -> Option<Arc<T>> {
        Arc::clone(self.entries.lock().get(&key)?).downcast().ok()
    }

    /// Returns the cached result of a lookup, or else caches the one that `compute` returns after its size in bytes.
    pub(super) fn get_or_compute<T: Any + Send + Sync>(
        &self,
        lookup: &Lookup<'_>,
        compute: impl FnOnce() -> Result<(usize, T), StorageError>,
    ) -> Result<Arc<T>, StorageError> {
        let key = self.key(lookup);
        if let Some(known) = self.get(key) {
            return Ok(known);
        }
        let (bytes, value) = compute()?;
        let value = Arc::new(value);
        self.insert(key, &value, bytes);
        Ok(value)
    }

    pub(super) fn insert<T: Any + Send + Sync>(&self, key: CacheKey, value: &Arc<T>, bytes: usize) {
        self.entries.lock().insert(key, Arc::<T>::clone(value), bytes + ENTRY_BYTES);
    }
}
