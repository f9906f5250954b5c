//! The storage engine's Prometheus metrics, registered in the registry that the node passes in.

use std::sync::atomic::AtomicU64;

use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::metrics::histogram::{Histogram, exponential_buckets};

use crate::conflicts::ConflictReporter;

saturn_model::metrics! {
    /// The engine's metrics.
    #[derive(Debug)]
    pub(crate) struct Metrics {
        /// Samples stored, excluding duplicates.
        pub(crate) appended_samples: Counter => "saturn_storage_appended_samples",
        /// Samples whose timestamp was already stored.
        pub(crate) duplicate_samples: Counter => "saturn_storage_duplicate_samples",
        pub(crate) conflicts: ConflictReporter,
        /// Series sent by fingerprint only that had to be resent with their labels.
        pub(crate) unknown_series: Counter => "saturn_storage_unknown_series",
        /// New series rejected because of --storage.max-series, or for lack of memory.
        pub(crate) rejected_series: Counter => "saturn_storage_refused_series",
        /// Exemplars evicted by newer ones.
        pub(crate) dropped_exemplars: Counter => "saturn_storage_dropped_exemplars",
        /// Metadata entries dropped because their tenant has too many metrics.
        pub(crate) dropped_metadata: Counter => "saturn_storage_dropped_metadata",
        /// Series in memory.
        pub(crate) series: Gauge => "saturn_storage_series",
        /// Bytes of memory that the labels of the series count against its limit.
        pub(crate) series_bytes: Gauge => "saturn_storage_series_bytes",
        /// Series with a sample in the last five minutes.
        pub(crate) live_series: Gauge => "saturn_storage_live_series",
        /// Bytes of memory used by the cache of data blocks, indexes and filters.
        pub(crate) block_cache_bytes: Gauge => "saturn_storage_block_cache_bytes",
        /// Samples in memory.
        pub(crate) head_samples: Gauge => "saturn_storage_head_samples",
        /// Bytes of memory used by samples in the head.
        pub(crate) head_bytes: Gauge => "saturn_storage_head_bytes",
        /// Duration of one WAL fdatasync.
        pub(crate) wal_fsync_duration: Histogram => "saturn_storage_wal_fsync_duration_seconds"
            = Histogram::new(exponential_buckets(0.000_1, 2.0, 16)),
        /// Bytes written to the WAL.
        pub(crate) wal_written_bytes: Counter => "saturn_storage_wal_written_bytes",
        /// Bytes written to the WAL per fdatasync.
        pub(crate) wal_group_bytes: Histogram => "saturn_storage_wal_group_bytes"
            = Histogram::new(exponential_buckets(256.0, 4.0, 8)),
        /// 1 if a WAL write failed; writes are rejected until the node restarts.
        pub(crate) wal_failed: Gauge => "saturn_storage_wal_failed",
        /// WAL files abandoned after a failed write or fdatasync.
        pub(crate) wal_abandoned_log_files: Counter => "saturn_storage_wal_abandoned_log_files",
        /// Duration of one flush.
        pub(crate) flush_duration: Histogram => "saturn_storage_flush_duration_seconds"
            = Histogram::new(exponential_buckets(0.01, 2.0, 14)),
        /// Samples flushed from the head to RocksDB.
        pub(crate) flushed_samples: Counter => "saturn_storage_flushed_samples",
        /// Bytes of table files written by flushes.
        pub(crate) flushed_bytes: Counter => "saturn_storage_flushed_bytes",
        /// Failed flushes, which are retried.
        pub(crate) flush_failures: Counter => "saturn_storage_flush_failures",
        /// Duration of writing one head checkpoint.
        pub(crate) checkpoint_duration: Histogram => "saturn_storage_checkpoint_duration_seconds"
            = Histogram::new(exponential_buckets(0.01, 2.0, 14)),
        /// Bytes of head checkpoints written.
        pub(crate) checkpoint_bytes: Counter => "saturn_storage_checkpoint_written_bytes",
        /// Head checkpoints that could not be written.
        pub(crate) checkpoint_failures: Counter => "saturn_storage_checkpoint_failures",
        /// Samples imported from replicas or in bulk.
        pub(crate) imported_samples: Counter => "saturn_storage_imported_samples",
        /// Bytes of table files written by imports.
        pub(crate) imported_bytes: Counter => "saturn_storage_imported_bytes",
        /// Duration of the compaction of one window.
        pub(crate) compaction_duration: Histogram => "saturn_storage_merge_duration_seconds"
            = Histogram::new(exponential_buckets(0.01, 2.0, 14)),
        /// Samples written by compaction.
        pub(crate) compacted_samples: Counter => "saturn_storage_merged_samples",
        /// Bytes of table files written by compaction.
        pub(crate) compacted_bytes: Counter => "saturn_storage_merged_bytes",
        /// Failed compactions and retention runs, which are retried.
        pub(crate) compaction_failures: Counter => "saturn_storage_merge_failures",
        /// Segments deleted or reduced to downsampled data by retention.
        pub(crate) expired_segments: Counter => "saturn_storage_expired_segments",
        /// Segments past their retention that are waiting to be downsampled or archived.
        pub(crate) retention_waiting: Gauge => "saturn_storage_retention_waiting_segments",
        /// Compactions that are due or running.
        pub(crate) compactions_pending: Gauge => "saturn_storage_compactions_pending",
        /// Retention and compaction runs.
        pub(crate) maintenance_runs: Counter => "saturn_storage_maintenance_runs",
        /// Duration of one run of retention and compaction.
        pub(crate) maintenance_duration: Histogram => "saturn_storage_maintenance_duration_seconds"
            = Histogram::new(exponential_buckets(0.001, 4.0, 10)),
        /// Reads and compactions that found damaged data.
        pub(crate) corrupt_reads: Counter => "saturn_storage_corrupt_reads",
        /// Failed reads of samples from the archive.
        pub(crate) archive_failures: Counter => "saturn_storage_archive_failures",
        /// Completed scrubs of all data on disk.
        pub(crate) scrub_runs: Counter => "saturn_storage_scrub_runs",
        /// Bytes of rows and pages read by scrubs.
        pub(crate) scrub_bytes: Counter => "saturn_storage_scrub_bytes",
        /// Corruptions that the last scrub has found, or that are not healed yet.
        pub(crate) scrub_corruptions: Gauge => "saturn_storage_scrub_damage",
        /// 1 while writes are rejected because the disk is almost full.
        pub(crate) disk_full: Gauge => "saturn_storage_disk_full",
        /// Free bytes on the file system of the data directory.
        pub(crate) disk_free_bytes: Gauge => "saturn_storage_disk_free_bytes",
        /// Estimated time until the disk is full, from the last day's growth; +Inf if usage is not growing,
        /// and for a day after startup.
        pub(crate) disk_until_full: Gauge<f64, AtomicU64> => "saturn_storage_disk_until_full_seconds" = infinite(),
        /// Bytes of samples and labels on disk, excluding the WAL.
        pub(crate) disk_bytes: Gauge => "saturn_storage_disk_bytes",
        /// Samples on disk, excluding the WAL.
        pub(crate) disk_samples: Gauge => "saturn_storage_disk_samples",
    }
}

fn infinite() -> Gauge<f64, AtomicU64> {
    let gauge = Gauge::default();
    gauge.set(f64::INFINITY);
    gauge
}

/// Converts a count to a gauge value.
pub(crate) fn gauge(value: u64) -> i64 {
    i64::try_from(value).unwrap_or(i64::MAX)
}
