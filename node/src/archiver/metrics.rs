//! Metrics of the archiver.

use std::sync::atomic::AtomicU64;

use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::registry::{Registry, Unit};
use saturn_ring::ArchivedObject;

/// The counters and gauges of uploads, evictions and restores.
#[derive(Default)]
pub(super) struct ArchiveMetrics {
    uploaded_bytes: Counter,
    uploaded_samples: Counter,
    /// Rounds that failed.
    pub(super) failures: Counter,
    /// Days whose early eviction this node requested.
    pub(super) evicted_days: Counter,
    /// Days and windows that wait to be archived.
    pub(super) waiting: Gauge,
    /// Days and windows that the store has lost, and that the nodes cannot replace.
    pub(super) lost: Gauge,
    /// Whether a restore is unfinished.
    pub(super) restoring: Gauge,
    /// When the archive was last up to date.
    pub(super) done: Gauge<f64, AtomicU64>,
    /// The time before which it has all samples of the shards that this node leads.
    pub(super) covered: Gauge<f64, AtomicU64>,
    pub(super) lag_max: Gauge<f64, AtomicU64>,
}

impl ArchiveMetrics {
    pub(super) fn new(registry: &mut Registry) -> Self {
        let metrics = Self::default();
        registry.register_with_unit(
            "saturn_archive_uploaded",
            "Bytes of sample objects uploaded to the archive",
            Unit::Bytes,
            metrics.uploaded_bytes.clone(),
        );
        registry.register(
            "saturn_archive_uploaded_samples",
            "Samples uploaded to the archive",
            metrics.uploaded_samples.clone(),
        );
        registry.register(
            "saturn_archive_failures",
            "Archiving rounds that failed and will be retried",
            metrics.failures.clone(),
        );
        registry.register(
            "saturn_archive_early_releases",
            "Archived days evicted from local storage early because the disk was nearly full",
            metrics.evicted_days.clone(),
        );
        registry.register(
            "saturn_archive_waiting_objects",
            "Days and 2h windows that this node has yet to upload to the archive",
            metrics.waiting.clone(),
        );
        registry.register(
            "saturn_archive_lost_objects",
            "Archive objects that are lost or damaged and cannot be rebuilt from the nodes",
            metrics.lost.clone(),
        );
        registry.register(
            "saturn_archive_restoring",
            "1 while this node has an unfinished restore from the archive",
            metrics.restoring.clone(),
        );
        registry.register_with_unit(
            "saturn_archive_done_timestamp",
            "Unix time at which this node last had no pending uploads, or its start time",
            Unit::Seconds,
            metrics.done.clone(),
        );
        registry.register_with_unit(
            "saturn_archive_covered_timestamp",
            "Unix time before which the archive has all samples of the shards that this node leads, or its start time",
            Unit::Seconds,
            metrics.covered.clone(),
        );
        registry.register_with_unit(
            "saturn_archive_lag_max",
            "The value of --archive.lag-max",
            Unit::Seconds,
            metrics.lag_max.clone(),
        );
        metrics
    }

    pub(super) fn record_upload(&self, object: &ArchivedObject) {
        self.uploaded_bytes.inc_by(object.bytes);
        self.uploaded_samples.inc_by(object.samples);
    }
}
