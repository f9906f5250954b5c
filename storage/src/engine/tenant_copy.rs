//! The engine's interface for the replication of a tenant to another region (`exchange/tenant_copy.rs`).

use std::ops::ControlFlow;

use saturn_model::{SeriesColumns, ShardId, TenantId, TimestampMs};

use super::Engine;
use crate::error::StorageError;
use crate::exchange::tenant_copy::{self, CopyScope, RetentionHorizon, StoredPeriod};
use crate::history::downsampled::DownsampledRecord;
use crate::history::lookup::HistoryKey;

impl Engine {
    /// The windows and compacted days in which the shard has samples on this node, in ascending order. Reads no samples.
    pub fn stored_periods(&self, shard: ShardId) -> Vec<StoredPeriod> {
        self.inner.store.existing_shard(shard).map(|shard| tenant_copy::periods(&shard)).unwrap_or_default()
    }

    /// The retention of a tenant's series. The first entry that matches a series applies, and the last one matches all.
    pub fn retention_horizons(&self, tenant: &TenantId) -> Vec<RetentionHorizon> {
        tenant_copy::horizons(&self.inner.store, tenant)
    }

    /// Whether queries can read the raw samples of a day from the archive.
    pub fn is_day_archived(&self, shard: ShardId, day: TimestampMs) -> bool {
        self.inner.store.archive.get().is_some_and(|archive| archive.can_read(shard, day))
    }

    /// Passes each series to `each`, until that breaks. Unless `is_raw_only`, it includes the finest downsampled data.
    /// The keys ascend if they are the tenant's own. Blocks.
    ///
    /// # Errors
    /// `Corrupt` if stored data is corrupt.
    pub fn scan_copy(
        &self,
        scope: CopyScope<'_>,
        is_raw_only: bool,
        each: &mut dyn FnMut(HistoryKey, &mut SeriesColumns) -> ControlFlow<()>,
    ) -> Result<(), StorageError> {
        tenant_copy::scan(&self.inner.store, scope, is_raw_only, each)
    }

    /// Passes the tiers of each series whose raw samples are gone to `each`, until that breaks. They cover the whole day in
    /// which the scope begins. Blocks.
    ///
    /// # Errors
    /// `Corrupt` if stored data is corrupt.
    pub fn scan_downsampled(
        &self,
        scope: CopyScope<'_>,
        each: &mut dyn FnMut(DownsampledRecord) -> ControlFlow<()>,
    ) -> Result<(), StorageError> {
        tenant_copy::scan_downsampled(&self.inner.store, scope, each)
    }
}
