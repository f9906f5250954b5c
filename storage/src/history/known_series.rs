//! A cache of the ordinals of the series around the days that are being imported.
//!
//! The disk index cannot find a series by its fingerprint. An import needs that to read what is stored, and to give a series
//! the same ordinal on each day.

use std::collections::{BTreeSet, HashMap, HashSet};
use std::sync::Arc;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use roaring::RoaringBitmap;
use saturn_model::{Fingerprint, ShardId, TenantId};

use crate::segments::keys::Window;

/// The series of a tenant and shard are dropped after this long without an import.
const IDLE_MAX: Duration = Duration::from_secs(600);

/// Some series of one tenant and shard.
#[derive(Debug, Default)]
pub(crate) struct KnownSeries {
    /// Fingerprints are stored as bytes, which need no padding.
    ordinals: BTreeSet<([u8; 16], u32)>,
    pub(crate) loaded: RoaringBitmap,
    /// The days whose neighbors have been loaded.
    pub(crate) days: HashSet<Window>,
    used: Option<Instant>,
}

impl KnownSeries {
    pub(crate) fn insert(&mut self, fingerprint: Fingerprint, ordinal: u32) {
        self.ordinals.insert((fingerprint.to_bytes(), ordinal));
        self.loaded.insert(ordinal);
    }

    /// A series that has left memory and come back has several ordinals.
    pub(crate) fn ordinals(&self, fingerprint: Fingerprint) -> impl Iterator<Item = u32> {
        let bytes = fingerprint.to_bytes();
        self.ordinals.range((bytes, 0)..=(bytes, u32::MAX)).map(|(_, ordinal)| *ordinal)
    }

    /// Forgets all other series.
    pub(crate) fn retain(&mut self, kept: &RoaringBitmap) {
        self.ordinals.retain(|(_, ordinal)| kept.contains(*ordinal));
        self.loaded &= kept;
        self.days.clear();
    }
}

/// The known series of all tenants and shards with an import.
#[derive(Debug, Default)]
pub(crate) struct KnownSeriesCache(Mutex<HashMap<(TenantId, ShardId), SharedSeries>>);

type SharedSeries = Arc<Mutex<KnownSeries>>;

impl KnownSeriesCache {
    pub(crate) fn with<T>(
        &self,
        tenant: &TenantId,
        shard: ShardId,
        work: impl FnOnce(&mut KnownSeries) -> T,
    ) -> T {
        let shared = Arc::clone(self.0.lock().entry((tenant.clone(), shard)).or_default());
        let mut known = shared.lock();
        known.used = Some(Instant::now());
        work(&mut known)
    }

    pub(crate) fn remove_idle(&self) {
        let is_idle = |known: &KnownSeries| known.used.is_some_and(|used| used.elapsed() > IDLE_MAX);
        self.0.lock().retain(|_, known| !known.try_lock().is_some_and(|known| is_idle(&known)));
    }
}
