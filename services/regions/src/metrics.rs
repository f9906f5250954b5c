//! Metrics of the replication to a standby region.

use std::sync::atomic::AtomicU64;

use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::registry::Registry;

#[derive(Default)]
pub(crate) struct Metrics {
    /// By tenant, peer and role.
    pub(crate) lag_seconds: Family<[(&'static str, String); 3], Gauge<f64, AtomicU64>>,
    /// By tenant and peer.
    pub(crate) verification_overdue_seconds: Family<[(&'static str, String); 2], Gauge<f64, AtomicU64>>,
    pub(crate) repaired_series: Counter,
    pub(crate) sent_samples: Counter,
    pub(crate) received_samples: Counter,
}

impl Metrics {
    pub(crate) fn new(registry: &mut Registry) -> Self {
        let metrics = Self::default();
        let registry = registry.sub_registry_with_prefix("saturn_region");
        let help = "Age of the newest time before which a tenant's standby has everything that the primary acknowledged";
        registry.register("replication_lag_seconds", help, metrics.lag_seconds.clone());
        let help = "Time since the verification of a replicated tenant was due, until it has ended";
        registry.register("verification_overdue_seconds", help, metrics.verification_overdue_seconds.clone());
        let help = "Time ranges of series that a verification has sent to another region again";
        registry.register("repaired_series", help, metrics.repaired_series.clone());
        registry.register(
            "sent_samples",
            "Samples replicated to another region",
            metrics.sent_samples.clone(),
        );
        registry.register(
            "received_samples",
            "Samples replicated from another region",
            metrics.received_samples.clone(),
        );
        metrics
    }
}
