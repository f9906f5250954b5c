//! Settings of the storage engine, except those of tenants.

use std::num::NonZeroU64;
use std::path::PathBuf;
use std::time::Duration;

use saturn_cluster::SecretFile;
use saturn_storage::{EngineOptions, SeriesLoad};

use super::settings::{
    CLUSTER_SHARDS, DELETION_INTERVAL, DURABILITY_INTERVAL, EXEMPLARS_MAX, HEAD_CHECKPOINTS, INDEX_CACHE,
    METADATA_METRICS_MAX, SCRUB_INTERVAL, SCRUB_RATE, SERIES_IDLE, SERIES_MAX,
};
use super::value::Value;
use super::{ConfigError, RawSettings};

const MIB: u64 = 1 << 20;
/// Default memory per series: its labels and postings, its samples until a flush and its cached fingerprint, and
/// some room for requests.
pub(super) const SERIES_BYTES: u64 = 768;
/// The labels and postings of the series may take one part in this many of the memory.
const LABELS_PART: u64 = 3;

/// The configurable options of the storage engine.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct StorageConfig {
    sync_interval: Duration,
    series_idle: Duration,
    /// The limit that the operator has set.
    series_max: Option<NonZeroU64>,
    memory_bytes_max: Option<u64>,
    index_cache_bytes: usize,
    shards: usize,
    exemplars_per_shard_max: usize,
    metadata_per_shard_max: usize,
    has_checkpoints: bool,
    deletion_interval: Duration,
    scrub_interval: Option<Duration>,
    scrub_bytes_per_second: Option<NonZeroU64>,
}

impl StorageConfig {
    /// Reads the settings.
    pub(super) fn read(raw: &RawSettings, memory_bytes_max: Option<u64>) -> Result<Self, ConfigError> {
        let interval = raw.value(SCRUB_INTERVAL).duration()?;
        let index_cache = raw.value(INDEX_CACHE);
        let shards: usize = raw.value(CLUSTER_SHARDS).integer()?;
        let share = |flag| Ok::<_, ConfigError>(raw.value(flag).integer::<usize>()?.div_ceil(shards));
        let bytes = usize::try_from(index_cache.integer::<u64>()? * MIB);
        Ok(Self {
            sync_interval: raw.value(DURABILITY_INTERVAL).duration()?,
            series_idle: raw.value(SERIES_IDLE).duration()?,
            series_max: NonZeroU64::new(raw.value(SERIES_MAX).integer()?),
            shards,
            memory_bytes_max,
            index_cache_bytes: bytes
                .map_err(|_| index_cache.invalid("a size that fits into the address space"))?,
            exemplars_per_shard_max: share(EXEMPLARS_MAX)?,
            metadata_per_shard_max: share(METADATA_METRICS_MAX)?,
            has_checkpoints: raw.value(HEAD_CHECKPOINTS).switch()?,
            deletion_interval: raw.value(DELETION_INTERVAL).duration()?,
            scrub_interval: Some(interval).filter(|interval| !interval.is_zero()),
            scrub_bytes_per_second: NonZeroU64::new(raw.value(SCRUB_RATE).integer::<u64>()? * MIB),
        })
    }

    /// The options of an engine in `dir`. It keeps all samples until it gets the tenants' settings.
    pub(crate) fn engine_options(&self, dir: PathBuf) -> EngineOptions {
        let default = EngineOptions::new(dir);
        let part =
            |of: u64| self.memory_bytes_max.map(|bytes| usize::try_from(bytes / of).unwrap_or(usize::MAX));
        // A small node uses a fraction of its memory instead of the default.
        let at_most = |of: u64, default: usize| part(of).map_or(default, |bytes| bytes.min(default));
        EngineOptions {
            sync_interval: self.sync_interval,
            series_idle: self.series_idle,
            // Samples leave memory with a flush, and idle series only after it.
            flush_interval: default.flush_interval.min(self.series_idle),
            flush_head_bytes_max: at_most(8, default.flush_head_bytes_max),
            large_head_bytes_max: part(10).map_or(usize::MAX, |tenth| 3 * tenth),
            block_cache_bytes: at_most(16, default.block_cache_bytes).max(part(32).unwrap_or(0)),
            wal_segment_bytes: part(32).map_or(u64::MAX, |bytes| bytes as u64).min(default.wal_segment_bytes),
            wal_queue_bytes_max: at_most(64, default.wal_queue_bytes_max),
            series_max: self.series_max.map_or(u64::MAX, NonZeroU64::get),
            series_memory: self.memory_bytes_max.map_or(SeriesLoad::UNLIMITED, |bytes| SeriesLoad {
                series: if self.series_max.is_some() { u64::MAX } else { bytes / SERIES_BYTES },
                bytes: bytes / LABELS_PART,
            }),
            index_cache_bytes: at_most(16, self.index_cache_bytes),
            exemplar_bytes_per_shard: part(32).map_or(u64::MAX, |bytes| (bytes / self.shards) as u64),
            exemplars_per_shard_max: self.exemplars_per_shard_max,
            metadata_per_shard_max: self.metadata_per_shard_max,
            checkpoint_wal_bytes: default.checkpoint_wal_bytes.filter(|_| self.has_checkpoints),
            deletion_interval: self.deletion_interval,
            scrub_interval: self.scrub_interval,
            scrub_bytes_per_second: self.scrub_bytes_per_second,
            ..default
        }
    }
}

pub(super) fn read_key(value: &Value) -> Result<SecretFile, ConfigError> {
    SecretFile::read(value.path()?).map_err(|problem| {
        value.invalid(format!(
            "a file with the encryption secret, but this file {problem} (err-saturn-encryption-key)"
        ))
    })
}
