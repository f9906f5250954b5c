//! The state that the engine's threads share: shards, WAL, database, and the locks that order changes to
//! them.

use std::collections::{HashMap, HashSet};
use std::fs;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, AtomicI64, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};

use parking_lot::{Mutex, RwLock};
use saturn_model::{ShardId, TenantId};

use crate::engine::archive::{ArchiveBackend, ReplicaAgreement};
use crate::engine::change_tracker::ChangeTracker;
use crate::engine::disk::DiskMonitor;
use crate::engine::durability::Durability;
use crate::engine::head_pressure::{HeadLoad, HeadPressure};
use crate::engine::metrics::{Metrics, gauge};
use crate::engine::options::{EngineOptions, PerTenant};
use crate::engine::signals::{FlushSignal, StopSignal};
use crate::error::StorageError;
use crate::exchange::day_cache::{DayDigestCache, VerificationCache};

use crate::auxiliary::AuxiliaryLimits;
use crate::conflicts::Conflicts;
use crate::engine::recent_backfills::RecentBackfills;
use crate::engine::watches::Watches;
use crate::head::activity::IdleThreshold;
use crate::head::lateness::LateRun;
use crate::head::rejected_series::RejectionTracker;
use crate::head::series_quota::{BACKFILL_AGE_MS, SeriesLimit, SeriesLimits, SeriesRoom};
use crate::head::shard::{Shard, ShardAppendResult};
use crate::head::table::{SeriesLoad, SeriesTables};
use crate::head::usage_groups::UsageLabel;
use crate::history::known_series::KnownSeriesCache;
use crate::rocks::{Meta, Rocks};
use crate::segments::compaction::lock::CompactionLock;
use crate::segments::day_rows::Day;
use crate::segments::deletion_batches::DeletionBatches;
use crate::segments::disk_index::cache::DiskIndexCache;
use crate::segments::keys::{CompactionScope, FORMAT_VERSION, Segment, Window};
use crate::segments::retention::{Retention, RetentionCheckpoint};
use crate::segments::stored_days::{StoredDays, Summary};
use crate::segments::written_windows::WrittenWindows;
use crate::wal::log_position::LogPosition;
use crate::wal::{self, Wal};

/// Average head samples per series above which the head holds a backfill. This equals three samples a second
/// for half an hour, or a little less than a day at 15 seconds.
const LIVE_SAMPLES_PER_SERIES_MAX: i64 = 5400;

/// The size of the WAL per series that holds about 60 samples of each.
const WAL_BYTES_PER_SERIES: u64 = 512;

/// Everything that the engine's threads share.
#[derive(Debug)]
pub(crate) struct Store {
    pub(crate) options: EngineOptions,
    pub(crate) shards: RwLock<foldhash::HashMap<ShardId, Arc<Shard>>>,
    /// The labels of the in-memory series of all shards.
    pub(crate) tables: Arc<SeriesTables>,
    pub(crate) stored_days: StoredDays,
    /// Cached lookups of series that are not in memory.
    pub(crate) disk_index_cache: DiskIndexCache,
    pub(crate) rocks: Rocks,
    pub(crate) disk: DiskMonitor,
    /// Whether the directory has [`FORMAT_VERSION`], which the last release cannot read.
    pub(crate) has_latest_format: AtomicBool,
    /// Set once the WAL is replayed.
    wal: OnceLock<Wal>,
    /// The WAL position before which the checkpoint has all records, if there is a valid one.
    pub(crate) checkpoint_position: Mutex<Option<LogPosition>>,
    /// The number of series that were created since the last checkpoint began.
    pub(crate) unsaved_series: AtomicU64,
    pub(crate) metrics: Arc<Metrics>,
    pub(crate) flush_signal: FlushSignal,
    pub(crate) maintenance_stop: StopSignal,
    /// Number of the next flush, compaction or tombstone. Every change to the list of live segments holds
    /// this lock.
    pub(crate) next_segment: Mutex<u64>,
    pub(crate) disk_segments: AtomicU64,
    /// Segments that are no longer live, but whose files may still be read.
    pub(crate) obsolete_segments: Mutex<Vec<Arc<Segment>>>,
    pub(crate) compacting: CompactionLock,
    /// Held shared by imports of archived samples, and exclusively by a tier compaction. A compacted tier
    /// segment covers all days with lower numbers, so no import of such a day may be in progress.
    pub(crate) day_imports: RwLock<()>,
    /// Held by a round of maintenance.
    pub(crate) maintaining: Mutex<()>,
    /// Data that compactions skip, because it is corrupt or too dense.
    pub(crate) quarantine: Mutex<HashSet<(ShardId, CompactionScope)>>,
    /// The number of samples of dropped shards that remain in table files which other shards need, counted
    /// since the engine was opened.
    pub(crate) dropped: Mutex<HashMap<CompactionScope, u64>>,
    /// Shards in which retention has nothing to do until they change or more samples expire.
    pub(crate) retention_checked: Mutex<HashMap<ShardId, RetentionCheckpoint>>,
    /// The number of salvaged segments whose lost series have not been fetched again.
    pub(crate) unhealed_segments: AtomicU64,
    /// Days to compact again, because some of their series have expired or are damaged.
    pub(crate) needs_recompaction: Mutex<HashSet<(ShardId, CompactionScope)>>,
    pub(crate) known_series: KnownSeriesCache,
    pub(crate) written_windows: WrittenWindows,
    pub(crate) deletion_batches: DeletionBatches,
    /// The retention of all tenants.
    pub(crate) retention: RwLock<Arc<Retention>>,
    /// The durability level of each tenant.
    pub(crate) durability: RwLock<Arc<PerTenant<Durability>>>,
    /// The series limits of each tenant.
    pub(crate) series_limits: RwLock<Arc<PerTenant<SeriesLimits>>>,
    pub(crate) usage_labels: RwLock<Arc<PerTenant<Option<UsageLabel>>>>,
    /// Recent additions and removals of samples, per tenant.
    pub(crate) changes: ChangeTracker,
    pub(crate) watches: Watches,
    pub(crate) recent_backfills: RecentBackfills,
    /// The days whose label lists are up to date, each with the version of its segments.
    pub(crate) listed_days: Mutex<HashMap<Day, u64>>,
    /// The archive, which holds raw samples that were dropped locally.
    pub(crate) archive: OnceLock<Arc<dyn ArchiveBackend>>,
    /// The other replicas of this node's shards.
    pub(crate) replicas: OnceLock<Arc<dyn ReplicaAgreement>>,
    /// The results of comparisons with the archive and with the replicas.
    pub(crate) verification: VerificationCache,
    pub(crate) day_digests: DayDigestCache,
    /// Held by retention from its decision to downsample days until reads see that.
    pub(crate) downsampling: Mutex<()>,
    /// New series that were rejected recently.
    pub(crate) rejected: RejectionTracker,
    /// Held by a running scrub.
    pub(crate) scrubbing: Mutex<()>,
    /// The number of samples in the head. Signed, because a flush may subtract samples before their append
    /// has added them.
    head_samples: AtomicI64,
    /// The size of the head in bytes. Signed for the same reason.
    head_bytes: AtomicI64,
    pub(crate) head_pressure: HeadPressure,
}

impl Store {
    /// Creates a store without shards or WAL.
    pub(crate) fn new(options: EngineOptions, rocks: Rocks, metrics: Arc<Metrics>, meta: &Meta) -> Self {
        Self {
            disk: DiskMonitor::new(options.dir.clone(), options.reserve_bytes),
            disk_index_cache: DiskIndexCache::new(options.index_cache_bytes),
            retention: RwLock::new(Arc::new(options.retention.clone())),
            durability: RwLock::new(Arc::new(options.durability.clone())),
            known_series: KnownSeriesCache::default(),
            written_windows: WrittenWindows::new(options.maintenance_interval),
            deletion_batches: DeletionBatches::new(options.deletion_interval),
            series_limits: RwLock::default(),
            usage_labels: RwLock::default(),
            changes: ChangeTracker::new(),
            watches: Watches::default(),
            recent_backfills: RecentBackfills::load(&options.dir, &options.encryption),
            listed_days: Mutex::default(),
            archive: OnceLock::new(),
            replicas: OnceLock::new(),
            verification: VerificationCache::default(),
            day_digests: DayDigestCache::default(),
            downsampling: Mutex::default(),
            rejected: RejectionTracker::default(),
            options,
            shards: RwLock::default(),
            tables: Arc::default(),
            stored_days: StoredDays::default(),
            rocks,
            has_latest_format: AtomicBool::new(meta.version == Some(FORMAT_VERSION)),
            wal: OnceLock::new(),
            checkpoint_position: Mutex::default(),
            unsaved_series: AtomicU64::default(),
            metrics,
            flush_signal: FlushSignal::default(),
            maintenance_stop: StopSignal::default(),
            next_segment: Mutex::new(meta.next_segment),
            disk_segments: AtomicU64::new(meta.segments.len() as u64),
            obsolete_segments: Mutex::default(),
            compacting: CompactionLock::default(),
            day_imports: RwLock::default(),
            maintaining: Mutex::default(),
            quarantine: Mutex::default(),
            dropped: Mutex::default(),
            retention_checked: Mutex::default(),
            unhealed_segments: AtomicU64::new(0),
            needs_recompaction: Mutex::default(),
            scrubbing: Mutex::default(),
            head_samples: AtomicI64::new(0),
            head_bytes: AtomicI64::new(0),
            head_pressure: HeadPressure::default(),
        }
    }

    /// Takes over the series and samples of a checkpoint. The store must have no shards yet.
    pub(crate) fn install(&mut self, tables: Arc<SeriesTables>, shards: HashMap<ShardId, Arc<Shard>>) {
        for shard in shards.values() {
            self.change_head_samples(shard.head_samples());
            self.change_head_bytes(shard.head_bytes().cast_signed());
        }

        self.tables = tables;
        *self.shards.get_mut() = shards.into_iter().collect();
    }

    /// The current retention of all tenants.
    pub(crate) fn retention(&self) -> Arc<Retention> {
        Arc::clone(&self.retention.read())
    }

    /// Installs the WAL, after the replay.
    pub(crate) fn start_wal(&self, wal: Wal) {
        self.wal.set(wal).expect("a log is started once");
    }

    pub(crate) fn wal(&self) -> &Wal {
        self.wal.get().expect("the log is started before anybody has the engine")
    }

    pub(crate) fn temporary_dir(&self) -> PathBuf {
        temporary_dir(&self.options.dir)
    }

    /// The temporary path at which the table file for this window and number is written.
    pub(crate) fn table_path(&self, window: Window, number: u64) -> PathBuf {
        self.temporary_dir().join(format!("{number:08}-{:08x}.sst", window.0))
    }

    /// Like [`Store::table_path`], for the group of shards that begins with `first`.
    pub(crate) fn group_table_path(&self, window: Window, number: u64, first: ShardId) -> PathBuf {
        self.table_path(window, number).with_extension(format!("{first}.sst"))
    }

    pub(crate) fn existing_shard(&self, shard: ShardId) -> Option<Arc<Shard>> {
        self.shards.read().get(&shard).cloned()
    }

    /// All shards, ascending.
    pub(crate) fn all_shards(&self) -> Vec<Arc<Shard>> {
        let mut shards: Vec<Arc<Shard>> = self.shards.read().values().cloned().collect();
        shards.sort_unstable_by_key(|shard| shard.id);
        shards
    }

    /// The current segments of all shards, by day.
    pub(crate) fn days(&self) -> Arc<Summary> {
        self.stored_days
            .summary(|| self.all_shards().iter().map(|shard| shard.segments_and_tombstones()).collect())
    }

    /// A failpoint at which tests can make an operation fail; see `failpoints.rs`.
    pub(crate) fn failpoint(&self, step: &'static str) -> Result<(), StorageError> {
        self.options.failpoints.pass(step)
    }

    /// Returns the shard, creating it if needed.
    pub(crate) fn shard(&self, shard: ShardId) -> Arc<Shard> {
        let new = || Arc::new(Shard::new(shard, &self.tables, self.stored_days.changes()));
        let added = || Arc::clone(self.shards.write().entry(shard).or_insert_with(new));
        self.existing_shard(shard).unwrap_or_else(added)
    }

    pub(crate) fn samples_in_memory(&self) -> u64 {
        u64::try_from(self.head_samples.load(Ordering::Relaxed)).unwrap_or(0)
    }

    pub(crate) fn head_bytes(&self) -> u64 {
        u64::try_from(self.head_bytes.load(Ordering::Relaxed)).unwrap_or(0)
    }

    /// The number of series in memory.
    pub(crate) fn series(&self) -> u64 {
        u64::try_from(self.metrics.series.get()).unwrap_or(0)
    }

    /// Whether the head has reached the size at which a flush starts.
    fn is_head_full(&self) -> bool {
        self.head_bytes() >= self.options.full_head_bytes(self.series())
    }

    /// Whether the head holds more samples per series than arrive in real time between two flushes.
    pub(crate) fn holds_backfill(&self) -> bool {
        self.metrics.head_samples.get() > self.metrics.series.get() * LIVE_SAMPLES_PER_SERIES_MAX
    }

    /// Whether the head holds old samples that maintenance flushes within seconds.
    pub(crate) fn receives_history(&self) -> bool {
        self.holds_backfill() && !self.recent_backfills.is_empty()
    }

    /// The quota for the new series of a tenant with these limits. WAL replay ignores this.
    pub(crate) fn series_room(&self, limits: SeriesLimits, now_ms: i64) -> SeriesRoom {
        SeriesRoom {
            node: SeriesLoad { series: self.series(), bytes: self.tables.bytes() },
            node_series_max: self.options.series_max,
            memory: self.options.series_memory,
            limits,
            live_from_ms: now_ms.saturating_sub(BACKFILL_AGE_MS),
        }
    }

    pub(crate) fn head_load(&self) -> HeadLoad {
        let (options, series) = (&self.options, self.series());
        HeadLoad {
            bytes: self.head_bytes(),
            full: options.full_head_bytes(series),
            max: options.overload_head_bytes(series),
        }
    }

    /// Fails if the head has reached the size at which the appends of some tenant are rejected.
    pub(crate) fn check_load(&self) -> Result<(), StorageError> {
        let HeadLoad { bytes, max, .. } = self.head_load();
        if bytes >= max { Err(StorageError::Overloaded { bytes, max }) } else { Ok(()) }
    }

    /// Like [`Store::check_load`], for one tenant.
    pub(crate) fn check_load_of(&self, tenant: &TenantId) -> Result<(), StorageError> {
        if self.head_pressure.rejects(tenant, self.head_load()) { self.check_load() } else { Ok(()) }
    }

    pub(crate) fn check_disk(&self) -> Result<(), StorageError> {
        self.disk.check(&self.metrics)
    }

    pub(crate) fn count_append(&self, appended: &ShardAppendResult) {
        self.count_replay(appended);
        self.metrics.appended_samples.inc_by(appended.new_samples as u64);
        self.metrics.duplicate_samples.inc_by(appended.duplicates as u64);
        self.metrics.unknown_series.inc_by(appended.unknown.len() as u64);
        let for_memory = appended
            .rejected
            .iter()
            .filter(|(_, limit)| matches!(limit, SeriesLimit::Node | SeriesLimit::Memory));
        self.metrics.rejected_series.inc_by(for_memory.count() as u64);
        self.metrics.series.inc_by(gauge(appended.new_series as u64));
        self.metrics.dropped_exemplars.inc_by(appended.dropped.exemplars);
        self.metrics.dropped_metadata.inc_by(appended.dropped.metadata);
    }

    /// Reports the conflicts of a series that is in memory. Returns `false` if it is not.
    pub(crate) fn report_conflicts(&self, shard: &Shard, ordinal: u32, conflicts: Conflicts) -> bool {
        let index = shard.index.read();
        let Some(series) = index.get(ordinal) else { return false };
        if !self.watches.is_recomputed(series.tenant(), &series.metric()) {
            self.metrics.conflicts.report(series.tenant(), conflicts, || series.labels());
        }
        true
    }

    /// Records the late samples of series that are in memory.
    pub(crate) fn record_late(&self, shard: &Shard, late: &[(u32, LateRun)]) {
        let index = shard.index.read();
        for (ordinal, run) in late {
            if let Some(series) = index.get(*ordinal) {
                self.watches.record(series.tenant(), &series.metric(), *run);
            }
        }
    }

    pub(crate) fn auxiliary_limits(&self) -> AuxiliaryLimits {
        AuxiliaryLimits {
            exemplars: self.options.exemplars_per_shard_max,
            metrics: self.options.metadata_per_shard_max,
            exemplar_bytes: self.options.exemplar_bytes_per_shard,
            metadata_bytes: self.options.exemplar_bytes_per_shard / 2,
        }
    }

    /// The current threshold for idle series.
    pub(crate) fn idle_threshold(&self) -> IdleThreshold {
        IdleThreshold { now_ms: self.options.clock.now_ms(), after: self.options.series_idle }
    }

    /// Evicts idle series from memory and updates the gauges. Waits for a running flush.
    pub(crate) fn sweep(&self) {
        let _no_flush = self.next_segment.lock();
        let idle = self.idle_threshold();
        let live = self.all_shards().iter().map(|shard| shard.sweep(idle)).sum();
        self.metrics.live_series.set(gauge(live));
        self.changes.sweep();
        self.watches.sweep();
        self.recent_backfills.sweep();
        self.known_series.remove_idle();
        self.metrics.block_cache_bytes.set(gauge(self.rocks.cache_bytes()));
        self.disk.free(&self.metrics);
        self.metrics.disk_bytes.set(gauge(self.rocks.disk_bytes()));
        let samples = |shard: &Arc<Shard>| -> u64 {
            let segments = Arc::clone(&shard.head.lock().segments);
            segments.iter().map(|segment| segment.samples).sum()
        };
        self.metrics.disk_samples.set(gauge(self.all_shards().iter().map(samples).sum()));
        self.count_series();
    }

    /// Recomputes the series gauge, after series were added or removed other than by an append.
    pub(crate) fn count_series(&self) {
        let series: u64 = self.shards.read().values().map(|shard| shard.index.read().len()).sum();
        self.metrics.series.set(gauge(series));
        self.metrics.series_bytes.set(gauge(self.tables.bytes()));
    }

    /// Accounts for the head growth that an append or a replayed record caused.
    pub(crate) fn count_replay(&self, appended: &ShardAppendResult) {
        if appended.new_series > 0 {
            self.unsaved_series.fetch_add(appended.new_series as u64, Ordering::Relaxed);
            self.metrics.series_bytes.set(gauge(self.tables.bytes()));
        }
        self.change_head_samples(appended.grown);
        self.change_head_bytes(appended.grown_bytes);
    }

    /// Accounts for samples and bytes that left the head.
    pub(crate) fn release_head(&self, samples: i64, bytes: i64) {
        self.change_head_samples(-samples);
        self.change_head_bytes(-bytes);
    }

    fn change_head_samples(&self, by: i64) {
        let before = self.head_samples.fetch_add(by, Ordering::Relaxed);
        self.metrics.head_samples.set(before + by);
    }

    pub(crate) fn change_head_bytes(&self, by: i64) {
        let before = self.head_bytes.fetch_add(by, Ordering::Relaxed);
        self.metrics.head_bytes.set(before + by);
    }

    /// Requests a flush if the head or the WAL has reached its limit.
    pub(crate) fn request_flush_if_due(&self) {
        let wal_bytes_max = (self.series() * WAL_BYTES_PER_SERIES).max(self.options.flush_wal_bytes_max);
        if self.is_head_full() || self.wal().bytes() >= wal_bytes_max {
            self.flush_signal.request();
        }
    }
}

pub(crate) fn temporary_dir(dir: &Path) -> PathBuf {
    dir.join("tmp")
}

/// Creates a directory and makes its name durable.
pub(crate) fn create_dir(dir: &Path) -> Result<(), StorageError> {
    let io = |e| StorageError::io("create", dir, e);
    fs::create_dir_all(dir).map_err(io)?;
    let parent = dir.parent().filter(|parent| !parent.as_os_str().is_empty()).unwrap_or(Path::new("."));
    wal::sync_dir(parent).map_err(io)
}
