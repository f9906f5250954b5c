//! Relabels and drops the series of collections. The work is done once per dictionary, not once per sample.

use std::collections::HashMap;
use std::sync::Arc;

use saturn_formats::collection::{Collection, Dictionary, DictionaryEntry};

use crate::exposition::layout::DictionaryPool;

/// A cache of one value per source, which is invalidated when the source's dictionary changes.
pub(super) struct SourceCache<T>(pub(super) HashMap<u64, (u128, T)>);

impl<T> Default for SourceCache<T> {
    fn default() -> Self {
        Self(HashMap::new())
    }
}

impl<T> SourceCache<T> {
    pub(super) fn get(&mut self, collection: &Collection, make: impl FnOnce() -> T) -> &mut T {
        if self.0.get(&collection.source).is_some_and(|(id, _)| *id != collection.dictionary.id()) {
            self.0.remove(&collection.source);
        }
        &mut self.0.entry(collection.source).or_insert_with(|| (collection.dictionary.id(), make())).1
    }
}

/// The dictionary of the remaining series, and their indexes in the original.
pub(super) struct Rewrite(Arc<Dictionary>, Box<[u32]>);

impl Rewrite {
    pub(super) fn new(
        collection: &Collection,
        pool: &DictionaryPool,
        change: impl Fn(DictionaryEntry) -> Option<DictionaryEntry>,
    ) -> Self {
        let kept = (0_u32..)
            .zip(collection.dictionary.iter())
            .filter_map(|(at, series)| Some((at, change(series)?)));
        let (indexes, series): (Vec<_>, _) = kept.unzip();
        Self(pool.dictionary(series), indexes.into())
    }

    pub(super) fn apply(&self, collection: &Collection) -> Collection {
        collection.subset_with(Arc::clone(&self.0), self.1.iter().map(|at| *at as usize))
    }
}
