//! Fingerprint cache: maps the raw label bytes of earlier write requests to series fingerprints.
//!
//! Clients repeat the labels of a series with every sample. Parsing, validating, encoding and hashing them
//! costs several times as much as storing the sample. Hashing the received bytes and looking them up costs
//! much less.
//!
//! The key is a 128-bit hash of the bytes (XXH3-128; a collision among a billion series has a probability
//! below 10^-20). Its seed is secret and differs between tenants, so that a client cannot forge bytes that
//! match another tenant's series. Entries were valid when they were added, so a tenant's entries are dropped
//! when its limits change.

use std::collections::HashMap;
use std::hash::{BuildHasher as _, RandomState};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};

use parking_lot::{Mutex, RwLock, RwLockReadGuard};
use xxhash_rust::xxh3::xxh3_128_with_seed;

use super::insertion_order_map::InsertionOrderMap;
use crate::{Fingerprint, Limits, TenantId};

/// For longer input, XXH3 first derives a table from the seed, which takes longer than hashing in chunks.
const CHUNK_BYTES: usize = 240;

/// A tenant's entries are copied to drop the unused ones only if those are at least one in this many.
const UNUSED_SHARE: usize = 16;

/// A full cache grows by at most one part in this many, for tenants that have less than an equal share.
const RESERVE_SHARE: usize = 8;

/// New entries wait for a moment without readers. Once there are this many, or they come from this many requests, a
/// request waits for the lock, which also stops all new readers.
const DEFERRED_ENTRIES_MAX: usize = 4096;
const DEFERRED_REQUESTS_MAX: usize = 64;

/// Bounded fingerprint cache that all requests share.
///
/// A full cache takes no new entries until unused ones are evicted. Clients send their series in cycles, so if
/// new entries replaced old ones, each would be gone before its next use. The exception is a tenant with less than
/// an equal share: it can still add entries, and the next eviction takes that space from the largest tenants.
#[derive(Debug)]
pub struct FingerprintCache {
    tenants: Mutex<HashMap<TenantId, Arc<TenantFingerprints>>>,
    capacity: Arc<Capacity>,
    secret: RandomState,
}

/// The number of entries of all tenants, and its limit.
#[derive(Debug)]
struct Capacity {
    used: AtomicUsize,
    max: usize,
    tenants: AtomicUsize,
}

impl Capacity {
    /// Whether a tenant that has `own` entries can add more.
    fn admits(&self, own: usize) -> bool {
        let is_below_share = own * self.tenants.load(Ordering::Relaxed) < self.max;
        let reserve = if is_below_share { self.max / RESERVE_SHARE } else { 0 };
        self.used.load(Ordering::Relaxed) < self.max + reserve
    }

    /// The highest limit per tenant under which tenants of these sizes fit into the cache.
    fn tenant_max(&self, mut sizes: Vec<usize>) -> usize {
        sizes.sort_unstable();
        let mut free = self.max;
        for (at, size) in sizes.iter().enumerate() {
            let share = free / (sizes.len() - at);
            if *size > share {
                return share;
            }
            free -= size;
        }
        self.max
    }
}

/// One tenant's part of the cache.
#[derive(Debug)]
pub struct TenantFingerprints {
    seed: u64,
    /// The limits that the cached series are within.
    limits: Limits,
    entries: RwLock<InsertionOrderMap<Entry>>,
    deferred: Mutex<Deferred>,
    /// Set during an eviction. Requests then add nothing, because waiting for the lock would block all others.
    is_evicting: AtomicBool,
    capacity: Arc<Capacity>,
}

/// New entries of requests that finished while others were reading.
#[derive(Debug, Default)]
struct Deferred {
    entries: Vec<(u128, Fingerprint)>,
    requests: usize,
}

#[derive(Debug)]
struct Entry {
    /// As bytes, because the alignment of a number would double the size of the entry.
    fingerprint: [u8; 16],
    /// Whether it was used since the last eviction.
    is_used: AtomicBool,
}

/// One request's view of the cache.
#[derive(Debug)]
pub struct RequestFingerprints<'a> {
    tenant: &'a TenantFingerprints,
    cached: RwLockReadGuard<'a, InsertionOrderMap<Entry>>,
    /// The expected position of the next series.
    next: usize,
    /// Entries to add when the request finishes.
    pending: Vec<(u128, Fingerprint)>,
}

/// Cache key: the hash of the raw label bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LabelBytesKey(u128);

impl FingerprintCache {
    /// Creates a cache for at most about `entries_max` series. Each entry takes about 40 bytes.
    pub fn new(entries_max: usize) -> Self {
        let capacity = Arc::new(Capacity { used: 0.into(), max: entries_max, tenants: 0.into() });
        Self { tenants: Mutex::default(), capacity, secret: RandomState::new() }
    }

    /// Drops the entries that were not used since the last call, and those by which the largest tenants overfill
    /// the cache. Blocks.
    pub fn evict_unused(&self) {
        let tenants: Vec<_> = self.tenants.lock().values().cloned().collect();
        let max =
            self.capacity.tenant_max(tenants.iter().map(|tenant| tenant.entries.read().len()).collect());
        tenants.iter().for_each(|tenant| tenant.evict_unused(max));
        self.tenants
            .lock()
            .retain(|_, tenant| tenant.entries.try_read().is_none_or(|entries| !entries.is_empty()));
    }

    /// Returns the tenant's part of the cache, for series that are within `limits`.
    pub fn for_tenant(&self, tenant: &TenantId, limits: &Limits) -> Arc<TenantFingerprints> {
        let mut tenants = self.tenants.lock();
        if let Some(known) = tenants.get(tenant).filter(|known| known.limits == *limits) {
            return Arc::clone(known);
        }
        self.capacity.tenants.fetch_add(1, Ordering::Relaxed);
        let new = Arc::new(TenantFingerprints {
            seed: self.secret.hash_one(tenant.as_str()),
            limits: limits.clone(),
            entries: RwLock::default(),
            deferred: Mutex::default(),
            is_evicting: AtomicBool::new(false),
            capacity: Arc::clone(&self.capacity),
        });
        tenants.insert(tenant.clone(), Arc::clone(&new));
        new
    }
}

impl TenantFingerprints {
    /// Returns a view for one request. While it exists, other requests can read the cache but not add to it.
    pub fn for_request(&self) -> RequestFingerprints<'_> {
        RequestFingerprints { tenant: self, cached: self.entries.read(), next: 0, pending: Vec::new() }
    }

    fn add(&self, new: Vec<(u128, Fingerprint)>) {
        let mut deferred = self.deferred.lock();
        deferred.entries.extend(new);
        deferred.requests += 1;

        let entries = self.entries.try_write();
        let can_wait =
            deferred.entries.len() < DEFERRED_ENTRIES_MAX && deferred.requests < DEFERRED_REQUESTS_MAX;
        if entries.is_none() && can_wait {
            return;
        }
        let new = std::mem::take(&mut *deferred).entries;
        drop(deferred);

        let mut entries = entries.unwrap_or_else(|| self.entries.write());
        let before = entries.len();
        // Another request may have added some of these entries already.
        for (key, fingerprint) in new {
            entries
                .insert(key, Entry { fingerprint: fingerprint.to_bytes(), is_used: AtomicBool::new(true) });
        }
        self.capacity.used.fetch_add(entries.len() - before, Ordering::Relaxed);
    }

    fn evict_unused(&self, max: usize) {
        self.is_evicting.store(true, Ordering::Relaxed);
        let entries = self.entries.read();
        let used = entries.iter().filter(|(_, entry)| entry.is_used.load(Ordering::Relaxed)).count().min(max);
        let mut kept = ((entries.len() - used) * UNUSED_SHARE >= entries.len())
            .then(|| InsertionOrderMap::with_capacity(used));
        for (key, entry) in entries.iter().filter(|(_, entry)| entry.is_used.swap(false, Ordering::Relaxed)) {
            if let Some(kept) = kept.as_mut().filter(|kept| kept.len() < max) {
                kept.insert(key, Entry { fingerprint: entry.fingerprint, is_used: AtomicBool::new(false) });
            }
        }
        drop(entries);
        if let Some(kept) = kept {
            self.capacity.used.fetch_add(kept.len(), Ordering::Relaxed);
            let before = std::mem::replace(&mut *self.entries.write(), kept);
            self.capacity.used.fetch_sub(before.len(), Ordering::Relaxed);
        }
        self.is_evicting.store(false, Ordering::Relaxed);
    }
}

impl Drop for TenantFingerprints {
    fn drop(&mut self) {
        self.capacity.tenants.fetch_sub(1, Ordering::Relaxed);
        self.capacity.used.fetch_sub(self.entries.get_mut().len(), Ordering::Relaxed);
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
        let entry = self.cached.get_next(key.0, &mut self.next)?;
        if !entry.is_used.load(Ordering::Relaxed) {
            entry.is_used.store(true, Ordering::Relaxed);
        }
        Some(Fingerprint::from_bytes(entry.fingerprint))
    }

    /// Caches the fingerprint of valid labels for later requests.
    pub fn put(&mut self, key: LabelBytesKey, fingerprint: Fingerprint) {
        self.pending.push((key.0, fingerprint));
    }

    /// Ends the request and stores its new entries. Without this call, nothing is added to the cache.
    pub fn finish(self) {
        let Self { tenant, cached, pending, .. } = self;
        let is_admitted = tenant.capacity.admits(cached.len());
        drop(cached);
        if pending.is_empty() || !is_admitted || tenant.is_evicting.load(Ordering::Relaxed) {
            return;
        }
        tenant.add(pending);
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
        let of_tenant = FingerprintCache::new(10).for_tenant(&tenant("a"), &Limits::default());
        let request = of_tenant.for_request();
        let texts = ["a", "aa", "aaa", "ab", "ba", "bb", "aab", "aba", "baa"];
        let long = |text: &str| text.bytes().flat_map(|byte| [byte; CHUNK_BYTES]).collect::<Vec<_>>();
        let keys = std::collections::BTreeSet::from(texts.map(|text| request.key(&long(text)).0));
        assert_eq!(keys.len(), texts.len());
    }

    /// Looks up the series in one request, as a client's write would.
    fn get(cache: &FingerprintCache, tenant: &TenantId, series: &[u128]) -> Vec<Option<Fingerprint>> {
        let of_tenant = cache.for_tenant(tenant, &Limits::default());
        let mut request = of_tenant.for_request();
        let found = series.iter().map(|series| request.get(request.key(&series.to_le_bytes()))).collect();
        request.finish();
        found
    }

    fn put(cache: &FingerprintCache, tenant: &TenantId, series: impl IntoIterator<Item = u128>) {
        let of_tenant = cache.for_tenant(tenant, &Limits::default());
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
        let key = |tenant| cache.for_tenant(tenant, &Limits::default()).for_request().key(b"labels");
        assert_ne!(key(&a), key(&b));
        assert_eq!(get(&cache, &b, &[7]), [None]);
    }

    #[test]
    fn new_series_do_not_wait_for_other_requests() {
        let (cache, tenant) = (FingerprintCache::new(1000), tenant("a"));
        let of_tenant = cache.for_tenant(&tenant, &Limits::default());
        let slow_request = of_tenant.for_request();
        put(&cache, &tenant, [7]);
        slow_request.finish();

        put(&cache, &tenant, [8]);
        assert_eq!(get(&cache, &tenant, &[7, 8]), [Some(Fingerprint(7)), Some(Fingerprint(8))]);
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
        let forgotten = cache.for_tenant(&tenant, &Limits::default());
        cache.evict_unused();
        let mut late = forgotten.for_request();
        late.put(late.key(b"late"), Fingerprint(3));
        late.finish();
        drop(forgotten);
        assert_eq!(cache.capacity.used.load(Ordering::Relaxed), 0);
    }

    #[test]
    fn a_full_cache_keeps_its_entries_until_they_are_unused() {
        let (cache, tenant) = (FingerprintCache::new(100), tenant("a"));
        let hits = |series: std::ops::Range<u128>| {
            get(&cache, &tenant, &Vec::from_iter(series)).iter().flatten().count()
        };
        (0..150).for_each(|series| put(&cache, &tenant, [series]));
        assert_eq!((hits(0..100), hits(100..150)), (100, 0));
        cache.evict_unused();
        assert_eq!(hits(0..50), 50);
        cache.evict_unused();
        put(&cache, &tenant, 100..150);
        assert_eq!((hits(0..100), hits(100..150)), (50, 50));
    }

    #[test]
    fn a_tenant_that_fills_the_cache_gives_way_to_others() {
        let (cache, [large, small]) = (FingerprintCache::new(800), ["large", "small"].map(tenant));
        // Sends one series per request, and returns the number of hits.
        let send = |tenant, count: u128| {
            let hits = get(&cache, tenant, &Vec::from_iter(0..count)).iter().flatten().count();
            (0..count).for_each(|series| put(&cache, tenant, [series]));
            assert!(cache.capacity.used.load(Ordering::Relaxed) <= 900);
            hits
        };
        send(&large, 2000);
        send(&small, 300);
        assert_eq!((send(&large, 2000), send(&small, 300)), (800, 100));
        for _ in 0..3 {
            cache.evict_unused();
            send(&large, 2000);
            send(&small, 300);
        }
        assert_eq!((send(&large, 2000), send(&small, 300)), (500, 300));
    }

    #[test]
    fn new_limits_drop_only_the_entries_of_their_tenant() {
        let (cache, tenants) = (FingerprintCache::new(100), ["a", "b"].map(tenant));
        tenants.iter().for_each(|tenant| put(&cache, tenant, [7]));
        cache.for_tenant(&tenants[0], &Limits { labels_per_series_max: 1, ..Limits::default() });
        assert_eq!(tenants.map(|tenant| get(&cache, &tenant, &[7])), [[None], [Some(Fingerprint(7))]]);
        assert_eq!(cache.capacity.used.load(Ordering::Relaxed), 1);
    }
}
