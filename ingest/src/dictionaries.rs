//! Cache of the series dictionaries that agents use in the compact protocol. An evicted dictionary costs its
//! agent a second request.

use std::sync::Arc;

use parking_lot::Mutex;
use saturn_formats::collection::{Dictionary, DictionaryStore};
use saturn_model::{BoundedCache, TenantId};

/// The cached dictionaries, by tenant and id.
pub(crate) struct DictionaryCache(Mutex<BoundedCache<(TenantId, u128), Arc<Dictionary>>>);

impl DictionaryCache {
    pub(crate) fn new(bytes_max: usize) -> Self {
        Self(Mutex::new(BoundedCache::new(bytes_max)))
    }
}

/// The view of one tenant, which cannot use the dictionaries of another.
pub(crate) struct TenantDictionaries<'a>(pub(super) &'a DictionaryCache, pub(super) &'a TenantId);

impl DictionaryStore for TenantDictionaries<'_> {
    fn get(&self, id: u128) -> Option<Arc<Dictionary>> {
        self.0.0.lock().get(&(self.1.clone(), id)).cloned()
    }

    fn insert(&self, dictionary: &Arc<Dictionary>, bytes: usize) {
        self.0.0.lock().insert((self.1.clone(), dictionary.id()), Arc::clone(dictionary), bytes);
    }
}
