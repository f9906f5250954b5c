//! Exposes how much of their limits tenants use, for forecasts. Only the leader of the metadata does so, because the
//! values are those of the whole cluster.

use std::collections::HashMap;
use std::sync::atomic::AtomicU64;

use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::registry::Registry;
use saturn_cluster::Serving;
use saturn_model::{TenantId, TimestampMs};
use saturn_ring::{TenantConfigs, TenantSetting};

use super::UsageRecorder;

/// Only the highest ratios are exposed.
const SERIES_MAX: usize = 200;

/// The name of each limit, and the query for its usage.
const LIMITS: [(&str, &str); 3] = [
    ("series_max", "sum by (tenant) (saturn_usage_series)"),
    ("hosts_max", "max by (tenant) (saturn_usage_hosts)"),
    ("write_rate_max", "sum by (tenant) (sum_over_time(saturn_usage_samples[5m])) / 300"),
];

/// Returns one limit of a tenant. With thousands of tenants, resolving all their limits would delay requests.
pub(super) fn limit_of(configs: &TenantConfigs, tenant: &TenantId, name: &str) -> u64 {
    configs.value(Some(tenant), TenantSetting::by_name(name).expect("it is in the table"))
}

/// The gauges, by tenant and limit.
pub(crate) struct LimitUsage(Family<[(&'static str, String); 2], Gauge<f64, AtomicU64>>);

impl LimitUsage {
    pub(crate) fn new(registry: &mut Registry) -> Self {
        let (family, help) = (
            Family::default(),
            "Fraction of a limit that a tenant uses in the whole cluster, for the highest ones",
        );
        registry.register("saturn_tenant_limit_usage_ratio", help, family.clone());
        Self(family)
    }
}

impl UsageRecorder {
    /// Updates the gauges. `stored` has the disk usage of the tenants with a limit on it.
    pub(super) async fn report_limit_usage(&self, serving: &Serving, stored: &HashMap<TenantId, u64>) {
        let (configs, mut ratios) = (serving.coordinator.tenants(), Vec::new());
        let mut add = |tenant: &TenantId, limit: &'static str, used: f64| {
            let max = limit_of(&configs, tenant, limit);
            if (1..u64::MAX).contains(&max) {
                ratios.push((used / max as f64, tenant.to_string(), limit));
            }
        };
        if serving.cluster.leads_metadata() {
            let time = TimestampMs(self.node.clock.now_ms());
            for (limit, query) in LIMITS {
                // After an error, the gauges keep their values.
                let Ok(samples) = self.query_at(query.to_owned(), time).await else { return };
                for (labels, used) in samples {
                    if let Ok(tenant) = TenantId::new(labels.get("tenant").unwrap_or_default()) {
                        add(&tenant, limit, used);
                    }
                }
            }
            for (tenant, bytes) in stored {
                add(tenant, "stored_bytes_max", *bytes as f64);
            }
        }
        ratios.sort_by(|a, b| b.0.total_cmp(&a.0));
        self.limit_usage.0.clear();
        for (ratio, tenant, limit) in ratios.into_iter().take(SERIES_MAX) {
            self.limit_usage.0.get_or_create(&[("tenant", tenant), ("limit", limit.to_owned())]).set(ratio);
        }
    }
}
