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
}

impl ArchiveMetrics {
    pub(super) fn new(registry: &mut Registry) -> Self {
        let metrics = Self::default();
        registry.register_with_unit(
            "saturn_archive_uploaded",
            "Samples written to the archive, as bytes of their objects",
            Unit::Bytes,
            metrics.uploaded_bytes.clone(),
        );
        registry.register(
            "saturn_archive_uploaded_samples",
            "Samples written to the archive",
            metrics.uploaded_samples.clone(),
        );
        registry.register(
            "saturn_archive_failures",
            "Rounds of archiving that failed; they are repeated",
            metrics.failures.clone(),
        );
        registry.register(
            "saturn_archive_early_releases",
            "Days whose samples were left to the archive early, because this node's disk was nearly full",
            metrics.evicted_days.clone(),
        );
        registry.register(
            "saturn_archive_waiting_objects",
            "Days and 2 h windows that are to be archived by this node",
            metrics.waiting.clone(),
        );
        registry.register(
            "saturn_archive_lost_objects",
            "Objects that the store has lost or damaged, and whose samples the nodes no longer have",
            metrics.lost.clone(),
        );
        registry.register(
            "saturn_archive_restoring",
            "1 while this node has not finished a restore from the archive",
            metrics.restoring.clone(),
        );
        registry.register_with_unit(
            "saturn_archive_done_timestamp",
            "When this node had archived everything last, or when it started",
            Unit::Seconds,
            metrics.done.clone(),
        );
        metrics
    }

    pub(super) fn record_upload(&self, object: &ArchivedObject) {
        self.uploaded_bytes.inc_by(object.bytes);
        self.uploaded_samples.inc_by(object.samples);
    }
}
