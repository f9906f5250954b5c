//! Tracks which metrics queries and rules read, and which of their labels, so that unused ones can be found.

use std::collections::{HashMap, HashSet};
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use saturn_model::TenantId;

use crate::label_usage::LabelUsage;

/// A metric is recorded once per interval, and again when a query needs more of its labels.
const RECORD_INTERVAL: Duration = Duration::from_secs(3600);
/// Maximum number of tracked metrics per tenant. Beyond it, metrics are recorded more often.
pub(crate) const METRICS_MAX: usize = 100_000;

/// The metrics that each tenant has queried.
#[derive(Default)]
pub(crate) struct QueriedMetrics(Mutex<HashMap<TenantId, TenantMetrics>>);

struct TenantMetrics {
    since: Instant,
    /// The usage of each metric in this interval.
    usages: HashMap<String, LabelUsage>,
    /// The metrics whose usage has not been recorded yet.
    new: HashSet<String>,
}

impl QueriedMetrics {
    /// Notes the metrics whose series a query returned. Names that only appear in queries are ignored,
    /// because their number is unbounded.
    pub(crate) fn observe<'a>(
        &self,
        tenant: &TenantId,
        metrics: impl Iterator<Item = &'a str>,
        usage: &LabelUsage,
    ) {
        // Series are sorted, so those of one metric are mostly adjacent.
        let mut metrics: Vec<&str> = metrics.collect();
        metrics.dedup();
        if metrics.is_empty() {
            return;
        }
        let mut tenants = self.0.lock();
        if !tenants.contains_key(tenant) {
            let new = TenantMetrics { since: Instant::now(), usages: HashMap::new(), new: HashSet::new() };
            tenants.insert(tenant.clone(), new);
        }
        let TenantMetrics { since, usages, new } = tenants.get_mut(tenant).expect("it is there");
        if since.elapsed() > RECORD_INTERVAL || usages.len() > 2 * METRICS_MAX {
            *since = Instant::now();
            usages.retain(|name, _| new.contains(name));
        }
        for name in metrics {
            let known = usages.get(name);
            let both = known.map_or_else(|| usage.clone(), |known| known.union(usage));
            if known != Some(&both) && new.len() < METRICS_MAX {
                usages.insert(name.to_owned(), both);
                new.insert(name.to_owned());
            }
        }
    }

    /// Returns the usages that have not been recorded yet.
    pub(crate) fn take(&self) -> Vec<(TenantId, String, LabelUsage)> {
        let mut taken = Vec::new();
        for (tenant, TenantMetrics { usages, new, .. }) in &mut *self.0.lock() {
            for name in new.drain() {
                let usage = usages.get(&name).cloned().unwrap_or(LabelUsage::ALL);
                taken.push((tenant.clone(), name, usage));
            }
        }
        taken
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_queried_metric_is_recorded_again_only_for_more_labels() {
        let (reads, tenant) = (QueriedMetrics::default(), TenantId::new("t").expect("valid"));
        let recorded = |found: &[&str], usage: &str| {
            reads.observe(&tenant, found.iter().copied(), &LabelUsage::parse(usage));
            let mut taken =
                Vec::from_iter(reads.take().into_iter().map(|(_, name, usage)| format!("{name} {usage}")));
            taken.sort();
            taken
        };
        assert_eq!(recorded(&[], ""), [""; 0]);
        assert_eq!(recorded(&["up"], ""), ["up "]);
        assert_eq!(recorded(&["up", "x1", "x1", "x2"], "by:a"), ["x1 by:a", "x2 by:a"]);
        assert_eq!(recorded(&["x1"], "by:"), [""; 0]);
        assert_eq!(recorded(&["x1"], "by:b"), ["x1 by:a,b"]);
    }
}
