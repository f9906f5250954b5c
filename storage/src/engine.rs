//! The storage engine's public interface, which the rest of Saturn calls.
//!
//! Invariants: an append that returned is in the WAL, synced (except as described in `durability.rs`), and
//! visible to every later read. An invalid request changes nothing in its shard. After a WAL error, nothing
//! is acknowledged any more, while reads continue. This file connects the components; each component's own
//! file explains it.

pub(crate) mod admitted;
mod append;
pub(crate) mod archive;
pub(crate) mod change_tracker;
pub(crate) mod clock;
pub(crate) mod disk;
pub(crate) mod durability;
pub(crate) mod failpoints;
pub(crate) mod fair_limit;
pub(crate) mod head_pressure;
mod healing;
mod history;
pub(crate) mod maintenance;
pub(crate) mod metrics;
pub(crate) mod options;
pub(crate) mod parallel;
pub(crate) mod plain_files;
pub(crate) mod recent_backfills;
mod replicas;
pub(crate) mod signals;
pub(crate) mod start;
pub(crate) mod store;
mod tenant_copy;
pub(crate) mod usage;
pub(crate) mod watches;

use std::collections::{BTreeSet, HashSet};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::thread::JoinHandle;
use std::time::Duration;

use parking_lot::Mutex;
use saturn_model::{
    Cardinality, CardinalityFilter, Fingerprint, Labels, LimitedList, MetricMetadata, MetricWatch, Selection,
    SelectionEstimate, SeriesColumns, SeriesExemplars, ShardBatch, ShardId, TenantId, TimestampMs,
    WatchReport,
};

pub use self::append::AppendOutcome;
use crate::auxiliary::AuxiliaryStore;
use crate::cardinality;
use crate::check::CheckReport;
use crate::check::scrub;
use crate::checkpoint;
use crate::engine::archive::{ArchiveBackend, ReplicaAgreement};
use crate::engine::durability::Durability;
use crate::engine::options::{EngineStats, PerTenant, ReadLimits};
use crate::engine::store::Store;
use crate::error::StorageError;
use crate::exchange::drop_shard;
use crate::head::series_quota::SeriesLimits;
use crate::head::table::Listed;
use crate::labels;
use crate::read::{self, SeriesReader, SeriesStream};
use crate::segments::days::{self, DayState};
use crate::segments::disk_index::found::FoundSeries;
use crate::segments::flush;
use crate::segments::keys::Span;
use crate::segments::retention::Retention;
use crate::segments::tombstones::{self, AgreedDeletions};
use crate::wal::log_position::LogPosition;

/// The storage engine of one node. Clones are handles to the same engine; dropping the last one closes it.
#[derive(Clone, Debug)]
pub struct Engine {
    inner: Arc<Inner>,
}

#[derive(Debug)]
struct Inner {
    store: Arc<Store>,
    /// The background threads, until they are joined.
    threads: Mutex<Vec<JoinHandle<()>>>,
}

impl Engine {
    /// Starts the background threads of a store whose WAL is running.
    pub(crate) fn start(store: Store) -> Result<Self, StorageError> {
        let store = Arc::new(store);
        store.request_flush_if_due();
        let threads = vec![
            spawn(&store, "saturn-flush", flush::run_guarded)?,
            spawn(&store, "saturn-maintain", maintenance::run_guarded)?,
            spawn(&store, "saturn-checkpoint", checkpoint::write::run_guarded)?,
            spawn(&store, "saturn-urgent", maintenance::run_urgent_guarded)?,
            spawn(&store, "saturn-sweep", maintenance::run_sweeps_guarded)?,
            spawn(&store, "saturn-scrub", scrub::run_guarded)?,
        ];
        Ok(Self { inner: Arc::new(Inner { store, threads: Mutex::new(threads) }) })
    }

    /// Stores the batches. Resolves when the samples of every known series are in the WAL, synced, and
    /// visible to reads. The result is parallel to `batches`. If all batches belong to tenants with
    /// [`Durability::Interval`], it resolves before they are synced.
    ///
    /// If this returns an error or is dropped, any part of the batches may be stored; appending them again is
    /// harmless.
    ///
    /// # Errors
    /// `Invalid` describes the problem; `Overloaded` and `DiskFull` are retryable; `Failed` and `Closed` are final.
    pub async fn append(&self, batches: Vec<Arc<ShardBatch>>) -> Result<Vec<AppendOutcome>, StorageError> {
        append::append(&self.inner.store, &batches).await
    }

    /// Returns the samples of one shard's matching series, merged from memory and disk. Timestamps are
    /// ascending, unique and within the range. Series without a sample in the range are omitted. Series are
    /// in segment order (grouped by metric), not in label order. Blocks.
    ///
    /// # Errors
    /// `TooManySeries` if more than `series_max` series match; `Corrupt` if stored data is corrupt.
    pub fn select(
        &self,
        shard: ShardId,
        selection: &Selection,
        series_max: usize,
    ) -> Result<Vec<SeriesColumns>, StorageError> {
        self.select_stream(shard, selection, ReadLimits { series_max, bytes_max: u64::MAX })?.collect()
    }

    /// Streaming version of [`Engine::select`]: each call of `next` reads one series. A series contains all
    /// samples that were acknowledged before this call, and possibly later ones, so one series may be more
    /// recent than another. Blocks, as does each `next`.
    ///
    /// # Errors
    /// `TooManySeries` immediately. The stream itself may end with `TooManyBytes` or `Corrupt`.
    pub fn select_stream<'a>(
        &'a self,
        shard: ShardId,
        selection: &'a Selection,
        limits: ReadLimits,
    ) -> Result<SeriesStream<'a>, StorageError> {
        SeriesStream::open(self.reader(selection, None, limits), shard, None)
    }

    /// Finds the matching series of several shards in one search. Blocks, unless it is an
    /// [inline attempt](crate::inline).
    ///
    /// # Errors
    /// `Corrupt` if stored data is corrupt; `Cancelled` if the read is.
    pub fn search(&self, shards: &[ShardId], selection: &Selection) -> Result<FoundSeries, StorageError> {
        FoundSeries::search(&self.inner.store, shards, selection)
    }

    /// Returns a reader for the series that one search has found. It may omit the labels that are not among `names`, if
    /// those are given. The limits apply to each shard.
    pub fn reader<'a>(
        &'a self,
        selection: &'a Selection,
        names: Option<&'a [&'a str]>,
        limits: ReadLimits,
    ) -> SeriesReader<'a> {
        SeriesReader::new(&self.inner.store, selection, names, limits)
    }

    /// Estimates the number of series and samples of a selection in a shard. Reads the index, and only a few
    /// in-memory samples. Blocks.
    ///
    /// # Errors
    /// `Corrupt` if stored data is corrupt.
    pub fn estimate(&self, shard: ShardId, selection: &Selection) -> Result<SelectionEstimate, StorageError> {
        read::estimate(&self.inner.store, shard, selection)
    }

    /// Like [`Engine::select_stream`], but only for the matching series that have one of these fingerprints.
    ///
    /// # Errors
    /// As with [`Engine::select_stream`].
    pub fn select_fingerprints<'a>(
        &'a self,
        shard: ShardId,
        selection: &'a Selection,
        fingerprints: &HashSet<Fingerprint>,
        limits: ReadLimits,
    ) -> Result<SeriesStream<'a>, StorageError> {
        SeriesStream::open(self.reader(selection, None, limits), shard, Some(fingerprints))
    }

    /// Returns the fingerprint of each matching series in a shard, with the [`SeriesColumns::digest`] of its
    /// samples in the range. Blocks.
    ///
    /// # Errors
    /// As with [`Engine::select_stream`].
    pub fn digests(
        &self,
        shard: ShardId,
        selection: &Selection,
        limits: ReadLimits,
    ) -> Result<Vec<(Fingerprint, u64)>, StorageError> {
        self.reader(selection, Some(&[]), limits).digests(&self.search(&[shard], selection)?, shard)
    }

    /// Lists up to `limit` label sets of one shard's matching series that have samples in the range. On disk,
    /// the range is rounded to 2 h windows, or to whole days for days that have ended. If the range reaches
    /// the present, it includes all series in memory, as in Prometheus.
    ///
    /// # Errors
    /// As with [`Engine::select`]. The same applies to the other listing methods.
    pub fn series(
        &self,
        shard: ShardId,
        selection: &Selection,
        limit: usize,
    ) -> Result<LimitedList<Labels>, StorageError> {
        self.series_of((&self.search(&[shard], selection)?, shard), selection, limit)
    }

    /// Like [`Engine::series`], after a search for the selection.
    pub fn series_of(
        &self,
        found: (&FoundSeries, ShardId),
        selection: &Selection,
        limit: usize,
    ) -> Result<LimitedList<Labels>, StorageError> {
        labels::series(&self.inner.store, found, selection, limit)
    }

    /// Lists the label names of the matching series (see [`Engine::series`]) in several shards.
    pub fn label_names(
        &self,
        shards: &[ShardId],
        selection: &Selection,
        limit: usize,
    ) -> Result<LimitedList<String>, StorageError> {
        labels::strings(&self.inner.store, shards, selection, Listed::Names, limit)
    }

    /// Lists the values of label `name` on the matching series (see [`Engine::series`]) in several shards.
    pub fn label_values(
        &self,
        shards: &[ShardId],
        selection: &Selection,
        name: &str,
        limit: usize,
    ) -> Result<LimitedList<String>, StorageError> {
        labels::strings(&self.inner.store, shards, selection, Listed::ValuesOf(name), limit)
    }

    /// Computes cardinality statistics of the tenant's in-memory series in these shards. Each list holds its
    /// `top` entries. Blocks.
    ///
    /// # Errors
    /// If the read is cancelled.
    pub fn cardinality(
        &self,
        tenant: &TenantId,
        shards: &[ShardId],
        filter: &CardinalityFilter,
        top: usize,
    ) -> Result<Cardinality, StorageError> {
        cardinality::cardinality(&self.inner.store, tenant, shards, filter, top)
    }

    /// The tenants that have series in a shard, each with its number of in-memory series.
    pub fn series_by_tenant(&self, shard: ShardId) -> Vec<(TenantId, u64)> {
        let Some(shard) = self.inner.store.existing_shard(shard) else { return Vec::new() };
        let index = shard.index.read();
        index.tenants().map(|tenant| (tenant.tenant.clone(), tenant.all().len())).collect()
    }

    /// The tenants that have series in memory.
    pub fn tenants_in_memory(&self) -> BTreeSet<TenantId> {
        let mut tenants = BTreeSet::new();
        for shard in self.inner.store.all_shards() {
            tenants.extend(shard.index.read().tenants().map(|tenant| tenant.tenant.clone()));
        }
        tenants
    }

    /// The tenants that have flushed samples. It may include some whose samples were deleted. Blocks.
    ///
    /// # Errors
    /// If the index cannot be read.
    pub fn tenants_on_disk(&self) -> Result<BTreeSet<TenantId>, StorageError> {
        crate::segments::disk_index::tenants::all(&self.inner.store)
    }

    /// The number of distinct hosts among the tenant's live series (`SeriesLimits::hosts`).
    pub fn hosts(&self, tenant: &TenantId) -> u64 {
        self.inner.store.tables.get(tenant).map_or(0, |table| table.hosts())
    }

    /// The exemplars of one shard's matching series within the selection's range.
    ///
    /// # Errors
    /// If the read is cancelled.
    pub fn exemplars(
        &self,
        shard: ShardId,
        selection: &Selection,
    ) -> Result<Vec<SeriesExemplars>, StorageError> {
        let Some(shard) = self.inner.store.existing_shard(shard) else { return Ok(Vec::new()) };
        AuxiliaryStore::select_exemplars(&shard.auxiliary, selection)
    }

    /// The metadata that one shard has for the tenant's metrics, or for one metric. Covers at most `limit`
    /// metrics.
    pub fn metadata(
        &self,
        shard: ShardId,
        tenant: &TenantId,
        metric: Option<&str>,
        limit: usize,
    ) -> LimitedList<MetricMetadata> {
        let Some(shard) = self.inner.store.existing_shard(shard) else { return LimitedList::empty() };
        let (items, truncated) = shard.auxiliary.lock().metadata(tenant, metric, limit);
        LimitedList { items, truncated }
    }

    /// Writes the head to RocksDB and removes the WAL files that are no longer needed. Blocks.
    pub fn flush(&self) -> Result<(), StorageError> {
        flush::flush(&self.inner.store)
    }

    /// Writes a head checkpoint now, unless the disk is nearly full. Blocks.
    ///
    /// # Errors
    /// `Unavailable` on IO errors, `Failed` if the WAL has failed.
    pub fn checkpoint(&self) -> Result<(), StorageError> {
        checkpoint::write::write(&self.inner.store, &|| false)
    }

    /// Deletes the current samples of the tenant's matching series in the selection's range, in all shards of
    /// this node. When this returns, the deletion is durable and every read sees it; later compactions free
    /// the space. Samples that are appended after it returned stay, regardless of their timestamp; samples
    /// that are appended while it runs may be deleted permanently. Returns the number of affected series.
    /// Blocks.
    ///
    /// # Errors
    /// `Invalid` if the range is empty; otherwise the errors of a flush, and then nothing is deleted.
    pub fn delete_series(&self, selection: &Selection) -> Result<u64, StorageError> {
        tombstones::delete(&self.inner.store, selection)
    }

    /// Applies deletions that the replicas of shards have agreed on, as [`Engine::delete_series`] does, all
    /// at once. Durably stores the number of each shard's last deletion: [`Engine::deleted_through`]. A lower one
    /// applies from the next start. Blocks.
    ///
    /// # Errors
    /// As [`Engine::delete_series`].
    pub fn delete_agreed(&self, agreed: Vec<AgreedDeletions>) -> Result<u64, StorageError> {
        tombstones::delete_agreed(&self.inner.store, agreed)
    }

    /// The current read position: an ID for this run of the engine, and the time since it was opened. Reads
    /// that begin now see all earlier changes.
    pub fn read_position(&self) -> (u64, Duration) {
        let changes = &self.inner.store.changes;
        (changes.run_id(), changes.now())
    }

    /// The earliest timestamp at which samples of the tenant were added or removed since a read position of
    /// this engine. Returns the minimum timestamp if that is unknown, and `None` if nothing changed.
    pub fn changed_since(&self, tenant: &TenantId, position: Duration) -> Option<TimestampMs> {
        self.inner.store.changes.since(tenant, position).map(TimestampMs)
    }

    /// Starts or renews the tracking of late samples, and reports the recent ones.
    pub fn watch(&self, request: &MetricWatch) -> WatchReport {
        let store = &self.inner.store;
        let report = store.watches.watch(request, store.options.clock.now_ms());
        WatchReport { backfilled_from_ms: store.recent_backfills.start_of(&request.tenant), ..report }
    }

    /// The number of the last agreed deletion that this node has applied to a shard; 0 before the first.
    pub fn deleted_through(&self, shard: ShardId) -> u64 {
        self.inner.store.existing_shard(shard).map_or(0, |shard| shard.deleted_through())
    }

    /// Rewrites the windows with tombstones and the index, so that no file keeps deleted samples or the labels of deleted
    /// series. Blocks until that is done.
    ///
    /// # Errors
    /// `Unavailable` on IO errors, or if a read keeps old files; a retry may succeed. Corrupt windows are reported and skipped.
    pub fn clean_tombstones(&self) -> Result<(), StorageError> {
        maintenance::clean(&self.inner.store)
    }

    /// Whether a tombstone still hides samples.
    pub fn has_tombstones(&self) -> bool {
        self.inner.store.all_shards().iter().any(|shard| !shard.segments_and_tombstones().1.is_empty())
    }

    /// Whether [`Engine::use_latest_format`] was ever called for this directory.
    pub fn has_latest_format(&self) -> bool {
        self.inner.store.has_latest_format.load(Ordering::Acquire)
    }

    /// Switches to the storage format of this release, which earlier ones reject. Blocks.
    ///
    /// # Errors
    /// `Unavailable` on IO errors.
    pub fn use_latest_format(&self) -> Result<(), StorageError> {
        self.inner.store.rocks.set_version(crate::segments::keys::FORMAT_VERSION)?;
        self.inner.store.has_latest_format.store(true, Ordering::Release);
        Ok(())
    }

    /// Sets the tenants whose conflicting samples are intended, and therefore neither counted nor logged.
    pub fn set_expected_conflicts(&self, expected: PerTenant<bool>) {
        *self.inner.store.metrics.conflicts.expected.write() = expected;
    }

    /// Sets the retention, durability and series limits of all tenants.
    pub fn set_tenants(
        &self,
        retention: Retention,
        durability: PerTenant<Durability>,
        series: PerTenant<SeriesLimits>,
    ) {
        let store = &self.inner.store;
        *store.durability.write() = Arc::new(durability);
        *store.series_limits.write() = Arc::new(series);
        if *store.retention() != retention {
            *store.retention.write() = Arc::new(retention);
            store.retention_checked.lock().clear();
        }
    }

    /// Runs maintenance as if the time were `now`: drops expired samples, and compacts where there are too
    /// many segments. Blocks.
    ///
    /// # Errors
    /// `Unavailable` on IO errors; a retry may succeed. Corrupt windows are reported and skipped.
    pub fn maintain(&self, now: TimestampMs) -> Result<(), StorageError> {
        maintenance::maintain(&self.inner.store, now.0)
    }

    /// Runs one round of maintenance now, by the engine's own clock: retention, then all compactions that are due,
    /// including those of days that are still being filled. Blocks.
    ///
    /// # Errors
    /// As [`Engine::maintain`], and `Closed` if the engine closes before the round ends.
    pub fn compact(&self) -> Result<(), StorageError> {
        let store = &self.inner.store;
        store.sweep();
        maintenance::run_round(store, maintenance::Backfills::Compact)?;
        if store.maintenance_stop.is_stopping() { Err(StorageError::Closed) } else { Ok(()) }
    }

    /// Reads all data on disk and verifies its checksums, at the rate that the options allow. Returns a
    /// report of any corruption, which then waits for a salvage. Only one scrub runs at a time; a
    /// second one waits. Blocks.
    ///
    /// # Errors
    /// `Unavailable` on IO errors, `Closed` if the engine is closed meanwhile. Corruption is not an error.
    pub fn scrub(&self) -> Result<CheckReport, StorageError> {
        scrub::scrub(&self.inner.store)
    }

    /// The state of each day for which the shard has data on disk, ascending. Reads no samples.
    pub fn days(&self, shard: ShardId) -> Vec<DayState> {
        let Some(shard) = self.inner.store.existing_shard(shard) else { return Vec::new() };
        days::states(&shard.segments_and_tombstones().0, &shard.tier_segments())
    }

    /// Sets the replica check: from now on, a day is downsampled only after the replicas agree on it. Call
    /// this once.
    pub fn set_replicas(&self, replicas: Arc<dyn ReplicaAgreement>) {
        let _ = self.inner.store.replicas.set(replicas);
    }

    /// Sets the archive: from now on, raw samples are dropped only after the archive has them, and are then
    /// read from it. Call this once.
    pub fn set_archive(&self, archive: Arc<dyn ArchiveBackend>) {
        let _ = self.inner.store.archive.set(archive);
        self.recheck_retention();
    }

    /// Whether a read may wait for the archive.
    pub fn needs_archive(&self, selection: &Selection) -> bool {
        read::needs_archive(&self.inner.store, selection)
    }

    /// The first day from `from` on for which the shard has a compacted segment of raw samples on this disk.
    pub fn first_raw_day(&self, shard: ShardId, from: TimestampMs) -> Option<TimestampMs> {
        let (segments, _) = self.inner.store.existing_shard(shard)?.segments_and_tombstones();
        let days = segments.iter().filter(|day| day.span == Span::Day && !day.is_downsampled);
        days.map(|day| TimestampMs(day.key.window.start())).filter(|day| *day >= from).min()
    }

    /// The used percentage of the disk that holds the data directory.
    pub fn disk_used_percent(&self) -> u64 {
        self.inner.store.disk.used_percent()
    }

    /// Makes retention check all shards again. Call this when the archive's content or its early eviction
    /// boundary has changed.
    pub fn recheck_retention(&self) {
        self.inner.store.retention_checked.lock().clear();
    }

    /// Whether this node has any series or samples of the shard that [`Engine::drop_shards`] would remove.
    /// Reads no samples.
    pub fn holds_shard(&self, shard: ShardId) -> bool {
        self.inner.store.existing_shard(shard).is_some_and(|shard| shard.holds_anything())
    }

    /// Removes all data of these shards from this node: samples, series, exemplars, metadata and tombstones.
    /// The removal is durable when this returns; compactions free the space, or retention at the latest. Data
    /// that is appended or imported later is kept as in a new shard. Flushes all shards once beforehand.
    /// Blocks.
    ///
    /// # Errors
    /// Those of a flush, and `Unavailable` on IO errors: call it again. Each shard is then either intact or
    /// completely removed.
    pub fn drop_shards(&self, shards: &[ShardId]) -> Result<(), StorageError> {
        drop_shard::drop_shards(&self.inner.store, shards)
    }

    /// The durable position of the WAL: everything acknowledged (except with [`Durability::Interval`]) is
    /// before it. It grows over the lifetime of the directory, with every append and every time the engine is
    /// opened.
    pub fn durable_position(&self) -> LogPosition {
        self.inner.store.wal().durable_position()
    }

    /// The [`Engine::durable_position`] at the time the engine was opened: the end of the WAL on disk. If an
    /// earlier run had a larger position, the disk has lost acknowledged data.
    pub fn recovered_position(&self) -> LogPosition {
        self.inner.store.wal().recovered_position()
    }

    /// The duration of the latest sync of the WAL.
    pub fn last_sync_time(&self) -> Duration {
        self.inner.store.wal().last_sync_time()
    }

    /// The engine's current statistics.
    pub fn stats(&self) -> EngineStats {
        let store = &self.inner.store;
        let shards = store.shards.read();
        let index_bytes: usize = shards.values().map(|shard| shard.index.read().bytes()).sum();
        EngineStats {
            head_series: shards.values().map(|shard| shard.head.lock().samples.series() as u64).sum(),
            head_bytes: store.head_bytes(),
            series: shards.values().map(|shard| shard.index.read().len()).sum(),
            index_bytes: index_bytes as u64 + store.tables.bytes(),
            head_samples: store.samples_in_memory(),
            wal_bytes: store.wal().bytes(),
            disk_bytes: store.rocks.disk_bytes(),
            disk_samples: u64::try_from(store.metrics.disk_samples.get()).unwrap_or(0),
            flushed_segments: store.disk_segments.load(Ordering::Relaxed),
        }
    }

    /// The reason why appends are currently rejected, if any: `Failed`, `Closed`, `Overloaded` or `DiskFull`.
    pub fn rejection_reason(&self) -> Option<StorageError> {
        let store = &self.inner.store;
        store.wal().check().and_then(|()| store.check_load()).and_then(|()| store.check_disk()).err()
    }

    /// Whether the engine must be reopened to work fully again, because a write to the WAL or to the database
    /// has failed.
    pub fn has_stopped(&self) -> bool {
        self.inner.store.wal().check().is_err() || self.inner.store.rocks.has_failed()
    }

    /// Stops accepting writes, makes the accepted ones durable, stops the threads, and writes a checkpoint.
    /// Idempotent; reads continue. Blocks.
    ///
    /// # Errors
    /// `Failed` if the WAL failed at any time.
    pub fn close(&self) -> Result<(), StorageError> {
        self.inner.close()
    }
}

impl Inner {
    fn close(&self) -> Result<(), StorageError> {
        self.store.flush_signal.stop();
        self.store.maintenance_stop.stop();
        let mut threads = self.threads.lock();
        let is_first_call = !threads.is_empty();
        for thread in threads.drain(..) {
            thread.join().expect("the threads catch their panics");
        }

        let closed = self.store.wal().close();
        if is_first_call && closed.is_ok() {
            checkpoint::write::write_at_close(&self.store);
        }
        self.store.rocks.sync_write_counter();
        closed
    }
}

impl Drop for Inner {
    fn drop(&mut self) {
        // Any error was logged when it occurred.
        let _ = self.close();
    }
}

#[cfg(test)]
impl Engine {
    pub(crate) fn store(&self) -> &Store {
        &self.inner.store
    }
}

/// Niceness of the engine's background threads. Requests take priority, even those that run on threads with a
/// lowered priority themselves.
const NICENESS: i32 = 10;

/// Starts a thread of the engine.
fn spawn(store: &Arc<Store>, name: &str, run: fn(&Store)) -> Result<JoinHandle<()>, StorageError> {
    let own = Arc::clone(store);
    let thread = std::thread::Builder::new().name(name.into()).spawn(move || {
        // This affects only the current thread. If the call fails, all threads get equal shares of CPU time.
        let _ = rustix::process::setpriority_process(None, NICENESS);
        run(&own);
    });
    thread.map_err(|e| StorageError::io("start a thread for", &store.options.dir, e))
}
