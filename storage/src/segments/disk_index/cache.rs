//! Cache of the disk index's matcher results, for all shards and days.

use std::sync::Arc;

use parking_lot::Mutex;
use roaring::RoaringBitmap;
use saturn_model::{BoundedCache, MatchOp};

use crate::segments::day_rows::DayRows;

/// Cached matcher results, with a size limit in bytes.
#[derive(Debug)]
pub(crate) struct DiskIndexCache(pub(super) Mutex<BoundedCache<MatcherCacheKey, Arc<RoaringBitmap>>>);

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct MatcherCacheKey {
    pub(super) rows: DayRows,
    /// Number of the newest segment of the day.
    pub(super) version: u64,
    pub(super) name: Box<str>,
    pub(super) op: MatchOp,
    pub(super) value: Box<str>,
}

impl DiskIndexCache {
    pub(crate) fn new(bytes_max: usize) -> Self {
        Self(Mutex::new(BoundedCache::new(bytes_max)))
    }
}
