//! Cache of recent confirmations that another replica has the same samples as the local one.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use saturn_model::{Selection, ShardId, TenantId, TimestampMs};
use saturn_ring::Epoch;
use tokio::time::Instant;

/// The latest confirmation of each tenant.
#[derive(Default)]
pub(crate) struct ConfirmationCache(Mutex<HashMap<TenantId, Arc<Confirmation>>>);

/// The shards for which another replica matches the local one within a time range.
pub(crate) struct Confirmation {
    pub(crate) at: Instant,
    pub(crate) range: (TimestampMs, TimestampMs),
    pub(crate) shards: BTreeMap<ShardId, Epoch>,
}

impl ConfirmationCache {
    /// Returns a confirmation that covers the selected time range and is younger than `age_max`.
    pub(crate) fn get(&self, selection: &Selection, age_max: Duration) -> Option<Arc<Confirmation>> {
        let mut all = self.0.lock();
        // No caller accepts older confirmations.
        all.retain(|_, confirmed| confirmed.at.elapsed() < age_max);
        let confirmed = all.get(&selection.tenant)?;
        let (start, end) = confirmed.range;
        (start <= selection.start && selection.end <= end).then(|| Arc::clone(confirmed))
    }

    pub(crate) fn put(&self, tenant: TenantId, confirmed: Arc<Confirmation>) {
        self.0.lock().insert(tenant, confirmed);
    }
}
