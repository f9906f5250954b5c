//! Remembers which series differ between replicas in the older part of long windows.
//!
//! Replicas have no checksums for downsampled days or deleted samples, so they read those to compare them. Without
//! this cache, that would cost more than the window cache saves.

use std::collections::BTreeSet;
use std::sync::Arc;

use parking_lot::Mutex;
use saturn_cluster::Serving;
use saturn_model::{BoundedCache, Fingerprint, Selection, ShardId};
use saturn_replication::ReadPosition;

use crate::scans::window_cache::{LIFE_MS, REWIND_MS};
use crate::scans::window_key::WindowKey;

const BYTES_MAX: usize = 4 << 20;
/// About the size of a [`ReadPosition`].
const POSITION_BYTES: usize = 1024;
/// A comparison is repeated once late samples have invalidated this much of its time range.
const INVALID_MS_MAX: i64 = 6 * 3_600_000;

/// The series for which another replica has different samples.
pub(super) type Differing = BTreeSet<(ShardId, Fingerprint)>;

/// The result of comparing this node with the rest of a quorum.
pub(super) struct Comparison {
    /// The first timestamp that was compared.
    pub(super) start_ms: i64,
    /// At `position`, the result still held for the samples before this time.
    pub(super) before_ms: i64,
    pub(super) position: ReadPosition,
    pub(super) differing: Differing,
}

pub(crate) struct ComparisonCache(Mutex<BoundedCache<WindowKey, Arc<Comparison>>>);

impl Default for ComparisonCache {
    fn default() -> Self {
        Self(Mutex::new(BoundedCache::new(BYTES_MAX)))
    }
}

impl ComparisonCache {
    /// Returns a comparison that covers most of `selection`, after asking its replicas what has changed.
    pub(super) async fn get(
        &self,
        key: &WindowKey,
        serving: &Serving,
        selection: &Selection,
    ) -> Option<Comparison> {
        let earlier = self.0.lock().get(key).cloned()?;
        let start_ms = earlier.start_ms;
        if !(start_ms..=start_ms + REWIND_MS + LIFE_MS).contains(&selection.start.0) {
            return None;
        }

        let tenants = std::slice::from_ref(&selection.tenant);
        let (position, changed_from) = serving.coordinator.begin_read(tenants, Some(&earlier.position)).await;
        let before_ms = earlier.before_ms.min(changed_from?.0);
        (before_ms >= selection.end.0 - INVALID_MS_MAX).then(|| Comparison {
            start_ms,
            before_ms,
            position,
            differing: earlier.differing.clone(),
        })
    }

    pub(super) fn insert(&self, key: WindowKey, comparison: Arc<Comparison>) {
        let series_bytes = 2 * comparison.differing.len() * size_of::<(ShardId, Fingerprint)>();
        let bytes = key.bytes() + POSITION_BYTES + series_bytes;
        self.0.lock().insert(key, comparison, bytes);
    }
}
