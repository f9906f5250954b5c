//! The engine's interface for bulk imports of history (`history.rs`).

use std::collections::BTreeMap;

use saturn_model::{Selection, ShardId, TenantId, TimestampMs};

use super::Engine;
use crate::error::StorageError;
use crate::exchange::import::history::{self, ShardHistory};
use crate::history::lookup::{self, HistoryKey, HistoryLookup, StoredHistory};
use crate::history::segments::HistoryEncoder;
use crate::segments::days;

impl Engine {
    /// Reads what a shard has of some series. Blocks.
    ///
    /// # Errors
    /// `TooManyBytes` if their encoded samples exceed `bytes_max`; `Corrupt` if stored data is corrupt.
    pub fn stored_history(
        &self,
        shard: ShardId,
        lookup: &HistoryLookup,
        series: &[HistoryKey],
        bytes_max: u64,
    ) -> Result<StoredHistory, StorageError> {
        lookup::stored(&self.inner.store, shard, lookup, series, bytes_max)
    }

    /// Returns an encoder for a tenant's samples of the day that contains `time`. This node need not store their shards.
    ///
    /// # Errors
    /// `Invalid` if the time is out of range.
    pub fn history_encoder(
        &self,
        tenant: &TenantId,
        time: TimestampMs,
    ) -> Result<HistoryEncoder, StorageError> {
        HistoryEncoder::new(&self.inner.store, tenant.clone(), time.0)
    }

    /// Stores segments of the day that contains `time`, bypassing the head, the WAL and series limits. `shards` must ascend.
    /// When this returns, the samples are durable and every read sees them. Blocks, also while a flush runs.
    ///
    /// # Errors
    /// As with [`Importer::ingest`](crate::Importer::ingest).
    pub fn import_history(
        &self,
        tenant: &TenantId,
        time: TimestampMs,
        shards: &[ShardHistory<'_>],
    ) -> Result<(), StorageError> {
        history::import(&self.inner.store, tenant, time.0, shards)
    }

    /// Counts the selected samples by metric, including stale markers and those that downsampling has omitted. Blocks.
    ///
    /// # Errors
    /// `Corrupt` if stored data is corrupt.
    pub fn count_samples(
        &self,
        shard: ShardId,
        selection: &Selection,
    ) -> Result<BTreeMap<String, u64>, StorageError> {
        lookup::count_samples(&self.inner.store, shard, selection)
    }

    /// The time from which deletions still wait for the end of their [interval](crate::EngineOptions::deletion_interval).
    pub fn deletions_wait_from(&self, now_ms: i64) -> Option<i64> {
        self.inner.store.deletion_batches.start_of(now_ms)
    }

    /// Whether a day has imported segments that wait for their compaction, and is not quiet yet.
    pub fn is_importing(&self, shard: ShardId, day: TimestampMs) -> bool {
        let store = &self.inner.store;
        let (Some(shard), Ok(day)) = (store.existing_shard(shard), lookup::day_at(day.0)) else {
            return false;
        };
        let (segments, _) = shard.segments_and_tombstones();
        days::has_uncompacted_imports(days::within(&segments, day), &shard.tier_segments())
            && store.written_windows.busy().contains(day)
    }
}
