//! Cache of the series dictionaries that agents use in the compact protocol. An evicted dictionary costs its
//! agent a second request.

use std::sync::Arc;

use parking_lot::Mutex;
use saturn_model::{Cache, TenantId};
use saturn_proto::rounds::{Dictionary, KnownDictionaries};

/// The cached dictionaries, by tenant and id.
pub(crate) struct Dictionaries(Mutex<Cache<(TenantId, u128), Arc<Dictionary>>>);

impl Dictionaries {
    pub(crate) fn new(bytes_max: usize) -> Self {
        Self(Mutex::new(Cache::new(bytes_max)))
    }
}

/// The view of one tenant, which cannot use the dictionaries of another.
pub(super) struct OfTenant<'a>(pub(super) &'a Dictionaries, pub(super) &'a TenantId);

impl KnownDictionaries for OfTenant<'_> {
    fn get(&self, id: u128) -> Option<Arc<Dictionary>> {
        self.0.0.lock().get(&(self.1.clone(), id)).cloned()
    }

    fn keep(&self, dictionary: &Arc<Dictionary>, bytes: usize) {
        self.0.0.lock().insert((self.1.clone(), dictionary.id()), Arc::clone(dictionary), bytes);
    }
}
