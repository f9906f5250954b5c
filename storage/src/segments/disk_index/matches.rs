//! Finds the series of a query or listing. The labels of a series never change, so the matches among the same
//! segments are cached for all their days together, whichever series leave memory later.

use std::sync::Arc;

use roaring::RoaringBitmap;
use saturn_model::Selection;

use crate::engine::store::Store;
use crate::error::StorageError;
use crate::head::index::Index;
use crate::head::shard::{Head, Shard};
use crate::segments::disk_index::cache::{Lookup, Scope, touched};
use crate::segments::disk_index::{matching, unmatched, without_runs};
use crate::segments::keys::Segment;

/// The series of a shard that satisfy the matchers of a selection.
pub(crate) struct Matches {
    /// Those that are in the touched ones of `segments`.
    flushed: Arc<RoaringBitmap>,
    segments: Arc<Vec<Arc<Segment>>>,
    /// At least those that are in memory.
    others: RoaringBitmap,
}

impl Matches {
    pub(crate) fn find(store: &Store, shard: &Shard, selection: &Selection) -> Result<Self, StorageError> {
        let cache = &store.disk_index_cache;
        let head = shard.head.lock();
        let segments = Arc::clone(&head.segments);
        let next_ordinal = head.next_ordinal();
        drop(head);

        let is_unchanged = || Arc::ptr_eq(&segments, &shard.head.lock().segments);
        let key = Scope::of(&segments, selection)
            .map(|scope| cache.key(&Lookup::Selector(scope, &selection.matchers)));

        if let Some(flushed) = key.and_then(|key| cache.get::<RoaringBitmap>(key)) {
            let others = Index::matching(&shard.index, &selection.tenant, &selection.matchers)?;
            if is_unchanged() {
                if flushed.is_empty() && others.is_empty() {
                    unmatched::record(store, shard.id, selection, &segments, next_ordinal);
                }
                return Ok(Self { flushed, segments, others });
            }
        }

        let others = matching(store, shard, selection)?;
        let mut flushed = RoaringBitmap::new();
        for segment in touched(&segments, selection) {
            flushed |= without_runs(&(&others & &segment.ordinals));
        }

        let flushed = Arc::new(flushed);
        if others.is_empty() {
            unmatched::record(store, shard.id, selection, &segments, next_ordinal);
        }
        if let Some(key) = key.filter(|_| is_unchanged()) {
            cache.insert(key, &flushed, 2 * flushed.serialized_size());
        }
        Ok(Self { flushed, segments, others })
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.flushed.is_empty() && self.others.is_empty()
    }

    /// The same as [`matching`].
    pub(crate) fn all(self) -> RoaringBitmap {
        self.others | &*self.flushed
    }

    /// The same as [`Head::present`] for the time range of the selection.
    pub(crate) fn present(self, head: &Head, selection: &Selection) -> RoaringBitmap {
        let Selection { start, end, .. } = selection;
        if !head.tombstones.is_empty() || !Arc::ptr_eq(&self.segments, &head.segments) {
            return head.present(&self.all(), start.0, end.0);
        }

        let mut present = Arc::unwrap_or_clone(self.flushed);
        head.add_unflushed(&self.others, start.0, end.0, &mut present);
        present
    }
}
