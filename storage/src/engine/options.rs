//! The options and statistics of an engine.

use std::collections::BTreeMap;
use std::num::{NonZero, NonZeroU64};
use std::path::PathBuf;
use std::time::Duration;

use saturn_encryption::Encryption;
use saturn_model::TenantId;

use crate::engine::clock::StorageClock;
use crate::engine::durability::Durability;
use crate::engine::failpoints::FailpointHook;
use crate::head::table::SeriesLoad;
use crate::segments::retention::Retention;

/// The default of [`EngineOptions::threads`] on a host with more cores.
const THREADS_MAX: usize = 8;

/// The size of the head per series that holds about 50 samples of each. The first sample takes half of it.
const HEAD_BYTES_PER_SERIES: u64 = 256;

/// An option with a default and per-tenant overrides.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PerTenant<T> {
    /// The value for tenants without an override.
    pub default: T,
    /// The overrides.
    pub tenants: BTreeMap<TenantId, T>,
}

impl<T> PerTenant<T> {
    /// The effective value for a tenant.
    pub fn get(&self, tenant: &TenantId) -> &T {
        self.tenants.get(tenant).unwrap_or(&self.default)
    }

    /// A copy of that value.
    pub fn of(&self, tenant: &TenantId) -> T
    where
        T: Copy,
    {
        *self.get(tenant)
    }
}

/// The data directory, limits and intervals of an engine.
#[derive(Clone, Debug)]
pub struct EngineOptions {
    /// The data directory; created if it does not exist.
    pub dir: PathBuf,
    /// The encryption of its files.
    pub encryption: Encryption,
    /// Size at which a new WAL segment starts, in bytes. A segment may exceed it by one group.
    pub wal_segment_bytes: u64,
    /// Maximum bytes written per fdatasync. A larger record forms its own group.
    pub group_commit_bytes_max: usize,
    /// Maximum bytes queued for the WAL writer; beyond this, appenders wait.
    pub wal_queue_bytes_max: usize,
    /// The initial durability of tenants.
    pub durability: PerTenant<Durability>,
    /// Maximum time between the write of a record to the WAL and its sync.
    pub sync_interval: Duration,
    /// Head size in bytes at which a flush starts. At twice this size, appends are rejected as overload.
    pub flush_head_bytes_max: usize,
    /// With so many series that a flush would write only a few samples of each, the head may grow to this size
    /// before a flush starts.
    pub large_head_bytes_max: usize,
    /// WAL size in bytes at which a flush starts, unless there are many series.
    pub flush_wal_bytes_max: u64,
    /// WAL growth in bytes at which a head checkpoint is written, unless the head is large. With `None`, checkpoints are
    /// neither written nor used.
    pub checkpoint_wal_bytes: Option<u64>,
    /// A flush or compaction divides its shards into groups of at least this many bytes, which get their own
    /// table files.
    pub group_bytes: u64,
    /// Number of threads of a flush, of a compaction and of startup.
    pub threads: usize,
    /// Compactions that only remove deleted samples wait for the end of such an interval. With zero, they do not wait.
    pub deletion_interval: Duration,
    /// Longest time between flushes.
    pub flush_interval: Duration,
    /// Time between maintenance rounds, which run retention and due compactions, and between sweeps, which
    /// evict idle series and update the gauges.
    pub maintenance_interval: Duration,
    /// Time between scrubs, which verify the checksums of all data on disk. `None` means only on request.
    pub scrub_interval: Option<Duration>,
    /// Maximum read rate of a scrub. `None` means unlimited.
    pub scrub_bytes_per_second: Option<NonZeroU64>,
    /// The initial retention.
    pub retention: Retention,
    /// The clock for retention and compaction.
    pub clock: StorageClock,
    /// Free disk space in bytes below which appends are rejected.
    pub reserve_bytes: u64,
    /// Size of RocksDB's block cache, in bytes.
    pub block_cache_bytes: usize,
    /// Size of the disk index cache, which serves lookups of series that are not in memory, in bytes.
    pub index_cache_bytes: usize,
    /// How long a series stays in memory after its last sample arrived.
    pub series_idle: Duration,
    /// Maximum number of series in memory. Beyond it, new series are rejected; existing series still accept
    /// samples.
    pub series_max: u64,
    /// The series that fit into memory. At this size, the tenants that have grown most get no new ones.
    pub series_memory: SeriesLoad,
    /// The memory for exemplars per shard, in bytes. Metadata gets half as much.
    pub exemplar_bytes_per_shard: u64,
    /// Maximum number of exemplars per tenant and shard. Zero disables exemplars.
    pub exemplars_per_shard_max: usize,
    /// Maximum number of metrics with metadata per tenant and shard.
    pub metadata_per_shard_max: usize,
    /// Maximum number of table files that RocksDB keeps open.
    pub open_files_max: i32,
    /// Failpoint hook, for tests that make an operation fail.
    pub failpoints: FailpointHook,
}

impl EngineOptions {
    /// The defaults for a data directory.
    pub fn new(dir: impl Into<PathBuf>) -> Self {
        Self {
            dir: dir.into(),
            encryption: Encryption::default(),
            wal_segment_bytes: 64 << 20,
            group_commit_bytes_max: 2 << 20,
            wal_queue_bytes_max: 16 << 20,
            durability: PerTenant::default(),
            sync_interval: Duration::from_millis(200),
            flush_head_bytes_max: 512 << 20,
            large_head_bytes_max: 0,
            flush_wal_bytes_max: 512 << 20,
            checkpoint_wal_bytes: Some(64 << 20),
            group_bytes: 128 << 20,
            threads: std::thread::available_parallelism().map_or(1, NonZero::get).min(THREADS_MAX),
            deletion_interval: Duration::ZERO,
            flush_interval: Duration::from_secs(30 * 60),
            maintenance_interval: Duration::from_secs(60),
            scrub_interval: Some(Duration::from_secs(24 * 3600)),
            scrub_bytes_per_second: NonZeroU64::new(32 << 20),
            retention: Retention::default(),
            clock: StorageClock::default(),
            reserve_bytes: 64 << 20,
            block_cache_bytes: 128 << 20,
            index_cache_bytes: 32 << 20,
            series_idle: Duration::from_secs(60 * 60),
            series_max: u64::MAX,
            series_memory: SeriesLoad::UNLIMITED,
            exemplar_bytes_per_shard: u64::MAX,
            exemplars_per_shard_max: 2000,
            metadata_per_shard_max: 2000,
            open_files_max: 512,
            failpoints: FailpointHook::default(),
        }
    }

    /// The options for a tool that does not know the node's settings, and must not compact or expire anything.
    pub fn without_maintenance(dir: impl Into<PathBuf>) -> Self {
        Self {
            maintenance_interval: Duration::from_secs(365 * 86_400),
            checkpoint_wal_bytes: None,
            scrub_interval: None,
            scrub_bytes_per_second: None,
            exemplars_per_shard_max: usize::MAX,
            metadata_per_shard_max: usize::MAX,
            ..Self::new(dir)
        }
    }

    /// The head size at which a flush starts, with this many series in memory.
    pub(crate) fn full_head_bytes(&self, series: u64) -> u64 {
        let large = (series * HEAD_BYTES_PER_SERIES).min(self.large_head_bytes_max as u64);
        large.max(self.flush_head_bytes_max as u64)
    }

    /// The head size at which appends are rejected.
    pub(crate) fn overload_head_bytes(&self, series: u64) -> u64 {
        // A flush frees a large head group by group, so that needs less room to grow.
        (2 * self.flush_head_bytes_max as u64).max(self.full_head_bytes(series) / 2 * 3)
    }
}

/// Limits of one read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ReadLimits {
    /// Maximum number of series per shard.
    pub series_max: usize,
    /// Maximum bytes returned per shard, counting 16 for each sample, plus the labels.
    pub bytes_max: u64,
}

/// A snapshot of the engine's statistics.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct EngineStats {
    /// Series in memory, across all tenants and shards.
    pub series: u64,
    /// Approximate size of the labels and postings of the in-memory series, in bytes.
    pub index_bytes: u64,
    /// Samples in memory, including those being flushed.
    pub head_samples: u64,
    /// Memory used by these samples in bytes: the compressed chunks and the record of each series.
    pub head_bytes: u64,
    /// Series that have samples in memory, excluding samples being flushed.
    pub head_series: u64,
    /// Bytes of the WAL's segment files.
    pub wal_bytes: u64,
    /// Bytes of RocksDB's table files.
    pub disk_bytes: u64,
    /// Samples in the table files, as counted within the last minutes.
    pub disk_samples: u64,
    /// Segments on disk. Each flush writes one per shard and 2 h window; compactions combine them, finally
    /// into one per day.
    pub flushed_segments: u64,
}
