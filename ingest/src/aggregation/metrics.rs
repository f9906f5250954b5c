//! Metrics of the aggregation rules that drop their input.

use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::registry::Registry;
use saturn_model::TenantId;

type TenantLabel = [(&'static str, String); 1];

#[derive(Default)]
pub(crate) struct AggregationMetrics {
    pub(crate) samples: Family<TenantLabel, Counter>,
    pub(crate) late_samples: Family<TenantLabel, Counter>,
    pub(crate) failed_writes: Family<TenantLabel, Counter>,
    pub(crate) input_series: Family<TenantLabel, Gauge>,
}

pub(crate) fn label(tenant: &TenantId) -> TenantLabel {
    [("tenant", tenant.to_string())]
}

impl AggregationMetrics {
    pub(crate) fn new(registry: &mut Registry) -> Self {
        let (metrics, registry) = (Self::default(), registry.sub_registry_with_prefix("saturn_aggregation"));
        for (name, help, counter) in [
            ("samples", "Samples that aggregation rules received instead of the storage", &metrics.samples),
            ("late_samples", "Samples that arrived after their aggregate was written", &metrics.late_samples),
            ("failed_writes", "Writes of aggregates that were rejected or given up", &metrics.failed_writes),
        ] {
            registry.register(name, help, counter.clone());
        }
        registry.register(
            "input_series",
            "Series that aggregation rules track in memory",
            metrics.input_series.clone(),
        );
        metrics
    }
}
