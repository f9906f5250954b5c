//! Tracks which metrics queries and rules read, so that unused metrics can be found.

use std::collections::{HashMap, HashSet};
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use saturn_model::TenantId;

/// A metric is recorded once per interval, however often it is read.
const TOLD_EVERY: Duration = Duration::from_secs(3600);
/// Maximum number of tracked metrics per tenant. Beyond it, metrics are recorded more often.
const METRICS_MAX: usize = 100_000;

/// The metric names that each tenant has queried.
#[derive(Default)]
pub(crate) struct Reads(Mutex<HashMap<TenantId, OfTenant>>);

struct OfTenant {
    since: Instant,
    /// The names that have been recorded in this interval.
    told: HashSet<String>,
    /// The names that have not been recorded yet.
    new: HashSet<String>,
}

impl Reads {
    /// Notes the metrics whose series a query returned. Names that only appear in queries are ignored,
    /// because their number is unbounded.
    pub(crate) fn note<'a>(&self, tenant: &TenantId, metrics: impl Iterator<Item = &'a str>) {
        // Series are sorted, so those of one metric are mostly adjacent.
        let mut metrics: Vec<&str> = metrics.collect();
        metrics.dedup();
        if metrics.is_empty() {
            return;
        }
        let mut tenants = self.0.lock();
        if !tenants.contains_key(tenant) {
            let new = OfTenant { since: Instant::now(), told: HashSet::new(), new: HashSet::new() };
            tenants.insert(tenant.clone(), new);
        }
        let of = tenants.get_mut(tenant).expect("it is there");
        if of.since.elapsed() > TOLD_EVERY || of.told.len() > METRICS_MAX {
            (of.since, of.told) = (Instant::now(), HashSet::new());
        }
        for name in metrics {
            if !of.told.contains(name) && !of.new.contains(name) && of.new.len() < METRICS_MAX {
                of.new.insert(name.to_owned());
            }
        }
    }

    /// Returns the names that have not been recorded yet.
    pub(crate) fn take(&self) -> Vec<(TenantId, String)> {
        let mut taken = Vec::new();
        for (tenant, of) in &mut *self.0.lock() {
            for name in of.new.drain() {
                taken.push((tenant.clone(), name.clone()));
                of.told.insert(name);
            }
        }
        taken
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_metric_that_was_found_is_told_once() {
        let (reads, tenant) = (Reads::default(), TenantId::new("t").expect("valid"));
        let told = |found: &[&str]| {
            reads.note(&tenant, found.iter().copied());
            let mut taken: Vec<String> = reads.take().into_iter().map(|(_, name)| name).collect();
            taken.sort();
            taken
        };
        assert_eq!(told(&[]), [""; 0]);
        assert_eq!(told(&["up"]), ["up"]);
        assert_eq!(told(&["up", "x1", "x1", "x2"]), ["x1", "x2"]);
        assert_eq!(told(&["x1"]), [""; 0]);
    }
}
