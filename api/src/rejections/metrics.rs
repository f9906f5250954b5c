//! Counters of rejected writes, by tenant and reason.

use std::collections::BTreeMap;

use parking_lot::Mutex;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::registry::Registry;
use saturn_model::TenantId;

use super::reason::RejectionReason;

/// Maximum number of series of each counter. A new one replaces the one that has been idle the longest.
const SERIES_MAX: usize = 2000;

type Labels = [(&'static str, String); 2];

pub(super) struct RejectionMetrics {
    requests: Family<Labels, Counter>,
    samples: Family<Labels, Counter>,
    /// When each series last changed, in Unix milliseconds.
    changed: Mutex<BTreeMap<Labels, i64>>,
}

impl RejectionMetrics {
    pub(super) fn new(registry: &mut Registry) -> Self {
        let metrics =
            Self { requests: Family::default(), samples: Family::default(), changed: Mutex::default() };
        let help = "Write requests rejected in part or as a whole, by tenant and reason";
        registry.register("saturn_tenant_rejected_writes", help, metrics.requests.clone());
        let help = "Samples rejected individually, by tenant and reason";
        registry.register("saturn_tenant_rejected_samples", help, metrics.samples.clone());
        metrics
    }

    pub(super) fn count(
        &self,
        tenant: Option<&TenantId>,
        reason: RejectionReason,
        samples: u64,
        now_ms: i64,
    ) {
        let tenant = tenant.map(ToString::to_string).unwrap_or_default();
        let labels = [("tenant", tenant), ("reason", reason.name.to_owned())];
        let mut changed = self.changed.lock();
        if changed.len() >= SERIES_MAX
            && !changed.contains_key(&labels)
            && let Some(idle) = changed.iter().min_by_key(|(_, ms)| **ms).map(|(labels, _)| labels.clone())
        {
            changed.remove(&idle);
            self.requests.remove(&idle);
            self.samples.remove(&idle);
        }

        self.requests.get_or_create(&labels).inc();
        if samples > 0 {
            self.samples.get_or_create(&labels).inc_by(samples);
        }
        changed.insert(labels, now_ms);
    }
}
