//! The engine's interface for dealing with damaged data.

use std::sync::atomic::Ordering;

use saturn_model::TimestampMs;

use super::Engine;
use crate::error::StorageError;
use crate::salvage::loss::Salvage;
use crate::salvage::segments;

impl Engine {
    /// Whether a read or the scrub has found damage in a segment that is not salvaged yet.
    pub fn has_damaged_segments(&self) -> bool {
        !self.inner.store.rocks.suspects.segments().is_empty()
    }

    /// Removes the unreadable series from those segments. Blocks.
    ///
    /// # Errors
    /// `Unavailable` on IO errors, or if a loss cannot be recorded. Those segments stay as they are.
    pub fn salvage_segments(&self, salvage: &mut Salvage<'_>) -> Result<(), StorageError> {
        segments::salvage_suspects(&self.inner.store, salvage)
    }

    /// Sets the number of salvaged segments whose lost series have not been fetched again. They count as damage.
    pub fn set_unhealed_segments(&self, count: usize) {
        let store = &self.inner.store;
        if store.unhealed_segments.swap(count as u64, Ordering::Relaxed) != count as u64 {
            segments::update_damage_metric(store);
        }
    }

    /// Describes damage of the database itself, if any was found. Only
    /// [`EngineOpener::open_salvaging`](crate::EngineOpener::open_salvaging) removes that.
    pub fn database_damage(&self) -> Option<String> {
        self.inner.store.rocks.suspects.database().map(str::to_owned)
    }

    /// The time before which the samples of all tenants have expired in all tiers.
    pub fn expired_before(&self) -> TimestampMs {
        let store = &self.inner.store;
        let retention = store.retention();
        let now_ms = store.options.clock.now_ms();
        let cutoffs =
            retention.policies().into_iter().map(|policy| retention.cutoffs(&policy, now_ms).everything);
        TimestampMs(cutoffs.min().unwrap_or(i64::MIN))
    }
}
