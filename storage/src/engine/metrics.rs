//! The storage engine's Prometheus metrics, registered in the registry that the node passes in.

use std::sync::atomic::AtomicU64;

use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::metrics::histogram::{Histogram, exponential_buckets};
use prometheus_client::registry::Registry;

use crate::conflicts::ConflictReporter;

/// The engine's metrics. The client library appends `_total` to counter names in the exposition.
#[derive(Debug)]
pub(crate) struct Metrics {
    pub(crate) appended_samples: Counter,
    pub(crate) duplicate_samples: Counter,
    pub(crate) conflicts: ConflictReporter,
    pub(crate) unknown_series: Counter,
    pub(crate) rejected_series: Counter,
    pub(crate) dropped_exemplars: Counter,
    pub(crate) dropped_metadata: Counter,
    pub(crate) series: Gauge,
    pub(crate) live_series: Gauge,
    pub(crate) block_cache_bytes: Gauge,
    pub(crate) head_samples: Gauge,
    pub(crate) head_bytes: Gauge,
    pub(crate) wal_fsync_duration: Histogram,
    pub(crate) wal_written_bytes: Counter,
    pub(crate) wal_group_bytes: Histogram,
    pub(crate) wal_failed: Gauge,
    pub(crate) wal_abandoned_log_files: Counter,
    pub(crate) flush_duration: Histogram,
    pub(crate) flushed_samples: Counter,
    pub(crate) flushed_bytes: Counter,
    pub(crate) flush_failures: Counter,
    pub(crate) checkpoint_duration: Histogram,
    pub(crate) checkpoint_bytes: Counter,
    pub(crate) checkpoint_failures: Counter,
    pub(crate) imported_samples: Counter,
    pub(crate) imported_bytes: Counter,
    pub(crate) compaction_duration: Histogram,
    pub(crate) compacted_samples: Counter,
    pub(crate) compacted_bytes: Counter,
    pub(crate) compaction_failures: Counter,
    pub(crate) expired_segments: Counter,
    pub(crate) retention_waiting: Gauge,
    pub(crate) compactions_pending: Gauge,
    pub(crate) maintenance_runs: Counter,
    pub(crate) maintenance_duration: Histogram,
    pub(crate) corrupt_reads: Counter,
    pub(crate) archive_failures: Counter,
    pub(crate) scrub_runs: Counter,
    pub(crate) scrub_bytes: Counter,
    pub(crate) scrub_corruptions: Gauge,
    pub(crate) disk_full: Gauge,
    pub(crate) disk_free_bytes: Gauge,
    pub(crate) disk_until_full: Gauge<f64, AtomicU64>,
    pub(crate) disk_bytes: Gauge,
    pub(crate) disk_samples: Gauge,
}

impl Metrics {
    pub(crate) fn new(registry: &mut Registry) -> Self {
        let metrics = Self {
            appended_samples: Counter::default(),
            duplicate_samples: Counter::default(),
            conflicts: ConflictReporter::new(registry),
            unknown_series: Counter::default(),
            rejected_series: Counter::default(),
            dropped_exemplars: Counter::default(),
            dropped_metadata: Counter::default(),
            series: Gauge::default(),
            live_series: Gauge::default(),
            block_cache_bytes: Gauge::default(),
            head_samples: Gauge::default(),
            head_bytes: Gauge::default(),
            wal_fsync_duration: Histogram::new(exponential_buckets(0.000_1, 2.0, 16)),
            wal_written_bytes: Counter::default(),
            wal_group_bytes: Histogram::new(exponential_buckets(256.0, 4.0, 8)),
            wal_failed: Gauge::default(),
            wal_abandoned_log_files: Counter::default(),
            flush_duration: Histogram::new(exponential_buckets(0.01, 2.0, 14)),
            flushed_samples: Counter::default(),
            flushed_bytes: Counter::default(),
            flush_failures: Counter::default(),
            checkpoint_duration: Histogram::new(exponential_buckets(0.01, 2.0, 14)),
            checkpoint_bytes: Counter::default(),
            checkpoint_failures: Counter::default(),
            imported_samples: Counter::default(),
            imported_bytes: Counter::default(),
            compaction_duration: Histogram::new(exponential_buckets(0.01, 2.0, 14)),
            compacted_samples: Counter::default(),
            compacted_bytes: Counter::default(),
            compaction_failures: Counter::default(),
            expired_segments: Counter::default(),
            retention_waiting: Gauge::default(),
            compactions_pending: Gauge::default(),
            maintenance_runs: Counter::default(),
            maintenance_duration: Histogram::new(exponential_buckets(0.001, 4.0, 10)),
            corrupt_reads: Counter::default(),
            archive_failures: Counter::default(),
            scrub_runs: Counter::default(),
            scrub_bytes: Counter::default(),
            scrub_corruptions: Gauge::default(),
            disk_full: Gauge::default(),
            disk_free_bytes: Gauge::default(),
            disk_until_full: Gauge::default(),
            disk_bytes: Gauge::default(),
            disk_samples: Gauge::default(),
        };
        metrics.disk_until_full.set(f64::INFINITY);
        registry.register(
            "saturn_storage_disk_until_full_seconds",
            "Estimated time until the disk is full, from the last day's growth; +Inf if usage is not \
             growing, and for a day after startup",
            metrics.disk_until_full.clone(),
        );
        metrics.register_counters(registry);
        metrics.register_gauges_and_histograms(registry);
        metrics
    }

    fn register_counters(&self, registry: &mut Registry) {
        let mut counter = |name: &str, help: &str, counter: &Counter| {
            registry.register(format!("saturn_storage_{name}"), help, counter.clone());
        };
        counter("appended_samples", "Samples stored, excluding duplicates", &self.appended_samples);
        counter("duplicate_samples", "Samples whose timestamp was already stored", &self.duplicate_samples);
        counter(
            "unknown_series",
            "Series sent by fingerprint only that had to be resent with their labels",
            &self.unknown_series,
        );
        counter(
            "refused_series",
            "New series rejected because of --storage.max-series",
            &self.rejected_series,
        );
        counter("dropped_exemplars", "Exemplars evicted by newer ones", &self.dropped_exemplars);
        counter(
            "dropped_metadata",
            "Metadata entries dropped because their tenant has too many metrics",
            &self.dropped_metadata,
        );
        counter(
            "wal_abandoned_log_files",
            "WAL files abandoned after a failed write or fdatasync",
            &self.wal_abandoned_log_files,
        );
        counter("wal_written_bytes", "Bytes written to the WAL", &self.wal_written_bytes);
        counter("flushed_samples", "Samples flushed from the head to RocksDB", &self.flushed_samples);
        counter("flushed_bytes", "Bytes of table files written by flushes", &self.flushed_bytes);
        counter("flush_failures", "Failed flushes, which are retried", &self.flush_failures);
        counter("checkpoint_written_bytes", "Bytes of head checkpoints written", &self.checkpoint_bytes);
        counter(
            "checkpoint_failures",
            "Head checkpoints that could not be written",
            &self.checkpoint_failures,
        );
        counter("imported_samples", "Samples imported from replicas or in bulk", &self.imported_samples);
        counter("imported_bytes", "Bytes of table files written by imports", &self.imported_bytes);
        counter("merged_samples", "Samples written by compaction", &self.compacted_samples);
        counter("merged_bytes", "Bytes of table files written by compaction", &self.compacted_bytes);
        counter(
            "merge_failures",
            "Failed compactions and retention runs, which are retried",
            &self.compaction_failures,
        );
        counter(
            "expired_segments",
            "Segments deleted or reduced to downsampled data by retention",
            &self.expired_segments,
        );
        counter("maintenance_runs", "Retention and compaction runs", &self.maintenance_runs);
        counter("corrupt_reads", "Reads and compactions that found damaged data", &self.corrupt_reads);
        counter("archive_failures", "Failed reads of samples from the archive", &self.archive_failures);
        counter("scrub_runs", "Completed scrubs of all data on disk", &self.scrub_runs);
        counter("scrub_bytes", "Bytes of rows and pages read by scrubs", &self.scrub_bytes);
    }

    fn register_gauges_and_histograms(&self, registry: &mut Registry) {
        let mut gauge = |name: &str, help: &str, gauge: &Gauge| {
            registry.register(format!("saturn_storage_{name}"), help, gauge.clone());
        };
        gauge(
            "retention_waiting_segments",
            "Segments past their retention that are waiting to be downsampled or archived",
            &self.retention_waiting,
        );
        gauge("compactions_pending", "Compactions that are due or running", &self.compactions_pending);
        gauge("series", "Series in memory", &self.series);
        gauge("live_series", "Series with a sample in the last five minutes", &self.live_series);
        let help = "Bytes of memory used by the cache of data blocks, indexes and filters";
        gauge("block_cache_bytes", help, &self.block_cache_bytes);
        gauge("head_samples", "Samples in memory", &self.head_samples);
        gauge("head_bytes", "Bytes of memory used by samples in the head", &self.head_bytes);
        gauge(
            "wal_failed",
            "1 if a WAL write failed; writes are rejected until the node restarts",
            &self.wal_failed,
        );
        gauge("disk_full", "1 while writes are rejected because the disk is almost full", &self.disk_full);
        gauge(
            "disk_free_bytes",
            "Free bytes on the file system of the data directory",
            &self.disk_free_bytes,
        );
        gauge("disk_bytes", "Bytes of samples and labels on disk, excluding the WAL", &self.disk_bytes);
        gauge("disk_samples", "Samples on disk, excluding the WAL", &self.disk_samples);
        gauge(
            "scrub_damage",
            "Corruptions that the last scrub has found, or that are not healed yet",
            &self.scrub_corruptions,
        );
        let mut histogram = |name: &str, help: &str, histogram: &Histogram| {
            registry.register(format!("saturn_storage_{name}"), help, histogram.clone());
        };
        histogram("wal_fsync_duration_seconds", "Duration of one WAL fdatasync", &self.wal_fsync_duration);
        histogram("wal_group_bytes", "Bytes written to the WAL per fdatasync", &self.wal_group_bytes);
        histogram("flush_duration_seconds", "Duration of one flush", &self.flush_duration);
        histogram(
            "checkpoint_duration_seconds",
            "Duration of writing one head checkpoint",
            &self.checkpoint_duration,
        );
        histogram(
            "maintenance_duration_seconds",
            "Duration of one run of retention and compaction",
            &self.maintenance_duration,
        );
        histogram(
            "merge_duration_seconds",
            "Duration of the compaction of one window",
            &self.compaction_duration,
        );
    }
}

/// Converts a count to a gauge value.
pub(crate) fn gauge(value: u64) -> i64 {
    i64::try_from(value).unwrap_or(i64::MAX)
}
