//! Fingerprint cache: maps the raw label bytes of earlier write requests to series fingerprints.
//!
//! Clients repeat the labels of a series with every sample. Parsing, validating, encoding and hashing them
//! costs several times as much as storing the sample. Hashing the received bytes and looking them up costs
//! much less.
//!
//! The key is a 128-bit hash of the bytes (XXH3-128; a collision among a billion series has a probability
//! below 10^-20). Its seed is secret and differs between tenants, so that a client cannot forge bytes that
//! match another tenant's series. Entries were valid when they were added, so a cache must not outlive a
//! change of the limits.

use std::collections::HashMap;
use std::hash::{BuildHasher as _, RandomState};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use parking_lot::{Mutex, RwLock, RwLockReadGuard};
use xxhash_rust::xxh3::xxh3_128_with_seed;

use super::insertion_order_map::InsertionOrderMap;
use crate::{Fingerprint, TenantId};

/// For longer input, XXH3 first derives a table from the seed, which takes longer than hashing in chunks.
const CHUNK_BYTES: usize = 240;

/// Bounded fingerprint cache that all requests share. When it is full, entries without recent use are
/// evicted.
#[derive(Debug)]
pub struct FingerprintCache {
    tenants: Mutex<HashMap<TenantId, Arc<TenantFingerprints>>>,
    entries_max: usize,
    /// The number of entries in the young generations of all tenants.
    young: Arc<AtomicUsize>,
    secret: RandomState,
}

/// One tenant's part of the cache.
#[derive(Debug)]
pub struct TenantFingerprints {
    seed: u64,
    generations: RwLock<Generations>,
    /// The counter of young entries, shared with the [`FingerprintCache`].
    all_young: Arc<AtomicUsize>,
}

/// The two cache generations: entries used since the last eviction (`young`), and entries used before it
/// (`old`).
#[derive(Debug, Default)]
struct Generations {
    young: InsertionOrderMap<Fingerprint>,
    old: InsertionOrderMap<Fingerprint>,
}

/// One request's view of the cache.
#[derive(Debug)]
pub struct RequestFingerprints<'a> {
    tenant: &'a TenantFingerprints,
    cached: RwLockReadGuard<'a, Generations>,
    /// The expected position of the next series in each generation.
    next_young: usize,
    next_old: usize,
    /// Entries to add to the young generation when the request finishes.
    pending: Vec<(u128, Fingerprint)>,
}

/// Cache key: the hash of the raw label bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LabelBytesKey(u128);

impl FingerprintCache {
    /// Creates a cache for at most about `entries_max` series. Each entry takes about 40 to 75 bytes.
    pub fn new(entries_max: usize) -> Self {
        let (tenants, young) = (Mutex::default(), Arc::default());
        Self { tenants, entries_max, young, secret: RandomState::new() }
    }

    /// Drops the entries that were not used since the last call.
    pub fn evict_unused(&self) {
        self.tenants.lock().retain(|_, tenant| {
            let mut generations = tenant.generations.write();
            let as_many = InsertionOrderMap::with_capacity(generations.young.len());
            generations.old = std::mem::replace(&mut generations.young, as_many);
            !generations.old.is_empty()
        });
        // This also resets the count of a request whose tenant is evicted while it runs.
        self.young.store(0, Ordering::Relaxed);
    }

    /// Returns the tenant's part of the cache.
    pub fn for_tenant(&self, tenant: &TenantId) -> Arc<TenantFingerprints> {
        if self.young.load(Ordering::Relaxed) >= self.entries_max / 2 {
            self.evict_unused();
        }
        let mut tenants = self.tenants.lock();
        if let Some(known) = tenants.get(tenant) {
            return Arc::clone(known);
        }
        let (seed, all_young) = (self.secret.hash_one(tenant.as_str()), Arc::clone(&self.young));
        let new = Arc::new(TenantFingerprints { seed, generations: RwLock::default(), all_young });
        tenants.insert(tenant.clone(), Arc::clone(&new));
        new
    }
}

impl TenantFingerprints {
    /// Returns a view for one request. While it exists, other requests can read the cache but not add to it.
    pub fn for_request(&self) -> RequestFingerprints<'_> {
        let known = self.generations.read();
        RequestFingerprints { tenant: self, cached: known, next_young: 0, next_old: 0, pending: Vec::new() }
    }
}

impl RequestFingerprints<'_> {
    /// Computes the cache key for raw label bytes.
    pub fn key(&self, label_bytes: &[u8]) -> LabelBytesKey {
        let chain = |key: u128, chunk| key ^ xxh3_128_with_seed(chunk, self.tenant.seed ^ key as u64);
        LabelBytesKey(label_bytes.chunks(CHUNK_BYTES).fold(0, chain))
    }

    /// Returns the fingerprint if an earlier request cached it and it has not been evicted.
    pub fn get(&mut self, key: LabelBytesKey) -> Option<Fingerprint> {
        if let Some(fingerprint) = self.cached.young.get_next(key.0, &mut self.next_young) {
            return Some(*fingerprint);
        }
        let fingerprint = *self.cached.old.get_next(key.0, &mut self.next_old)?;
        self.pending.push((key.0, fingerprint));
        Some(fingerprint)
    }

    /// Caches the fingerprint of valid labels for later requests.
    pub fn put(&mut self, key: LabelBytesKey, fingerprint: Fingerprint) {
        self.pending.push((key.0, fingerprint));
    }

    /// Ends the request and stores its new entries. Without this call, nothing is added to the cache.
    pub fn finish(self) {
        let Self { tenant, cached: known, pending: found, .. } = self;
        drop(known);
        if !found.is_empty() {
            let young = &mut tenant.generations.write().young;
            let before = young.len();
            // Another request may have added some of these entries already.
            found.into_iter().for_each(|(key, fingerprint)| young.insert(key, fingerprint));
            tenant.all_young.fetch_add(young.len() - before, Ordering::Relaxed);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn tenant(name: &str) -> TenantId {
        TenantId::new(name).expect("valid")
    }

    #[test]
    fn keys_of_long_labels_depend_on_every_chunk_and_on_their_order() {
        let of_tenant = FingerprintCache::new(10).for_tenant(&tenant("a"));
        let request = of_tenant.for_request();
        let texts = ["a", "aa", "aaa", "ab", "ba", "bb", "aab", "aba", "baa"];
        let long = |text: &str| text.bytes().flat_map(|byte| [byte; CHUNK_BYTES]).collect::<Vec<_>>();
        let keys = std::collections::BTreeSet::from(texts.map(|text| request.key(&long(text)).0));
        assert_eq!(keys.len(), texts.len());
    }

    /// Looks up the series in one request, as a client's write would.
    fn get(cache: &FingerprintCache, tenant: &TenantId, series: &[u128]) -> Vec<Option<Fingerprint>> {
        let of_tenant = cache.for_tenant(tenant);
        let mut request = of_tenant.for_request();
        let found = series.iter().map(|series| request.get(request.key(&series.to_le_bytes()))).collect();
        request.finish();
        found
    }

    fn put(cache: &FingerprintCache, tenant: &TenantId, series: impl IntoIterator<Item = u128>) {
        let of_tenant = cache.for_tenant(tenant);
        let mut request = of_tenant.for_request();
        for series in series {
            request.put(request.key(&series.to_le_bytes()), Fingerprint(series));
        }
        request.finish();
    }

    #[test]
    fn entries_are_visible_only_to_their_tenant() {
        let cache = FingerprintCache::new(1000);
        let (a, b) = (tenant("a"), tenant("b"));
        assert_eq!(get(&cache, &a, &[7]), [None]);
        put(&cache, &a, [7]);
        assert_eq!(get(&cache, &a, &[7, 8]), [Some(Fingerprint(7)), None]);
        let key = |tenant| cache.for_tenant(tenant).for_request().key(b"labels");
        assert_ne!(key(&a), key(&b));
        assert_eq!(get(&cache, &b, &[7]), [None]);
    }

    #[test]
    fn series_are_found_in_any_order() {
        let (cache, tenant) = (FingerprintCache::new(10_000), tenant("a"));
        put(&cache, &tenant, 0..100);
        put(&cache, &tenant, (50..150).chain(0..10));
        let mut series: Vec<u128> = (0..150).collect();
        for step in [1, 7, 149] {
            series.sort_by_key(|series| series * step % 151);
            let all: Vec<_> = series.iter().map(|series| Some(Fingerprint(*series))).collect();
            assert_eq!(get(&cache, &tenant, &series), all, "by {step}");
            cache.evict_unused();
        }
        assert_eq!(get(&cache, &tenant, &[3, 999, 4]), [Some(Fingerprint(3)), None, Some(Fingerprint(4))]);
    }

    #[test]
    fn unused_entries_are_evicted() {
        let (cache, tenant) = (FingerprintCache::new(6400), tenant("a"));
        put(&cache, &tenant, [1, 2]);
        for _ in 0..3 {
            cache.evict_unused();
            assert_eq!(get(&cache, &tenant, &[1]), [Some(Fingerprint(1))]);
        }
        assert_eq!(get(&cache, &tenant, &[2]), [None]);
        cache.evict_unused();
        cache.evict_unused();
        assert!(cache.tenants.lock().is_empty(), "tenants are forgotten, too");
        let forgotten = cache.for_tenant(&tenant);
        cache.evict_unused();
        let mut late = forgotten.for_request();
        late.put(late.key(b"late"), Fingerprint(3));
        late.finish();
        cache.evict_unused();
        assert_eq!(cache.young.load(Ordering::Relaxed), 0);
    }

    #[test]
    fn cache_is_bounded_and_keeps_used_entries() {
        let (cache, tenant) = (FingerprintCache::new(6400), tenant("a"));
        for n in 0..100_000 {
            put(&cache, &tenant, [n]);
            if n >= 10 {
                assert_eq!(get(&cache, &tenant, &[5]), [Some(Fingerprint(5))], "after {n}");
            }
        }
        let of_tenant = cache.for_tenant(&tenant);
        let generations = of_tenant.generations.read();
        let entries = generations.young.len() + generations.old.len();
        assert!((3200..=6400).contains(&entries), "{entries}");
        drop(generations);
        assert_eq!(get(&cache, &tenant, &[99_999, 6]), [Some(Fingerprint(99_999)), None]);
    }
}
