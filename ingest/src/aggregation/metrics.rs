//! Metrics of the aggregation rules that drop their input.

use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::registry::Registry;
use saturn_model::TenantId;

type TenantLabel = [(&'static str, String); 1];

#[derive(Default)]
pub(crate) struct AggregationMetrics {
    samples: Family<TenantLabel, Counter>,
    late_samples: Family<TenantLabel, Counter>,
    pub(crate) failed_writes: Family<TenantLabel, Counter>,
    lost_states: Family<TenantLabel, Counter>,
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
            (
                "lost_states",
                "Shards whose new leader could not continue the state of aggregation rules",
                &metrics.lost_states,
            ),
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

    /// Counts the samples of a request. The other counters start at zero, so that their first increase is visible.
    pub(crate) fn count_samples(&self, tenant: &TenantId, accepted: u64, late: u64) {
        let tenant = label(tenant);
        self.samples.get_or_create(&tenant).inc_by(accepted);
        self.late_samples.get_or_create(&tenant).inc_by(late);
        self.failed_writes.get_or_create(&tenant).inc_by(0);
        self.lost_states.get_or_create(&tenant).inc_by(0);
    }

    pub(crate) fn count_lost_state(&self, tenant: &TenantId) {
        self.lost_states.get_or_create(&label(tenant)).inc();
    }
}
