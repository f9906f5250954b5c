//! Tracks which metrics queries and rules read, so that unused metrics can be found.

use std::collections::{HashMap, HashSet};
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use saturn_model::TenantId;

/// A metric is recorded once per interval, however often it is read.
const RECORD_INTERVAL: Duration = Duration::from_secs(3600);
/// Maximum number of tracked metrics per tenant. Beyond it, metrics are recorded more often.
const METRICS_MAX: usize = 100_000;

/// The metric names that each tenant has queried.
#[derive(Default)]
pub(crate) struct QueriedMetrics(Mutex<HashMap<TenantId, TenantMetricNames>>);

struct TenantMetricNames {
    since: Instant,
    /// The names that have been recorded in this interval.
    recorded: HashSet<String>,
    /// The names that have not been recorded yet.
    new: HashSet<String>,
}

impl QueriedMetrics {
    /// Notes the metrics whose series a query returned. Names that only appear in queries are ignored,
    /// because their number is unbounded.
    pub(crate) fn observe<'a>(&self, tenant: &TenantId, metrics: impl Iterator<Item = &'a str>) {
        // Series are sorted, so those of one metric are mostly adjacent.
        let mut metrics: Vec<&str> = metrics.collect();
        metrics.dedup();
        if metrics.is_empty() {
            return;
        }
        let mut tenants = self.0.lock();
        if !tenants.contains_key(tenant) {
            let new =
                TenantMetricNames { since: Instant::now(), recorded: HashSet::new(), new: HashSet::new() };
            tenants.insert(tenant.clone(), new);
        }
        let names = tenants.get_mut(tenant).expect("it is there");
        if names.since.elapsed() > RECORD_INTERVAL || names.recorded.len() > METRICS_MAX {
            (names.since, names.recorded) = (Instant::now(), HashSet::new());
        }
        for name in metrics {
            if !names.recorded.contains(name) && !names.new.contains(name) && names.new.len() < METRICS_MAX {
                names.new.insert(name.to_owned());
            }
        }
    }

    /// Returns the names that have not been recorded yet.
    pub(crate) fn take(&self) -> Vec<(TenantId, String)> {
        let mut taken = Vec::new();
        for (tenant, names) in &mut *self.0.lock() {
            for name in names.new.drain() {
                taken.push((tenant.clone(), name.clone()));
                names.recorded.insert(name);
            }
        }
        taken
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_queried_metric_is_recorded_once() {
        let (reads, tenant) = (QueriedMetrics::default(), TenantId::new("t").expect("valid"));
        let recorded = |found: &[&str]| {
            reads.observe(&tenant, found.iter().copied());
            let mut taken: Vec<String> = reads.take().into_iter().map(|(_, name)| name).collect();
            taken.sort();
            taken
        };
        assert_eq!(recorded(&[]), [""; 0]);
        assert_eq!(recorded(&["up"]), ["up"]);
        assert_eq!(recorded(&["up", "x1", "x1", "x2"]), ["x1", "x2"]);
        assert_eq!(recorded(&["x1"]), [""; 0]);
    }
}
