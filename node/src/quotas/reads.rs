//! Which metrics queries and rules have read, so that those that nobody reads can be found.

use std::collections::{HashMap, HashSet};
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use saturn_model::TenantId;

/// A metric is written down once in such a time, however often it is read.
const TOLD_EVERY: Duration = Duration::from_secs(3600);
/// Most metrics of a tenant that are remembered. More are written down more often.
const METRICS_MAX: usize = 100_000;

/// See the module's description.
#[derive(Default)]
pub(crate) struct Reads(Mutex<HashMap<TenantId, OfTenant>>);

struct OfTenant {
    since: Instant,
    /// Written down since then.
    told: HashSet<String>,
    /// To be written down.
    new: HashSet<String>,
}

impl Reads {
    /// A query has found series of these metrics. Names that only stand in queries do not count: they have no end.
    pub(crate) fn note<'a>(&self, tenant: &TenantId, metrics: impl Iterator<Item = &'a str>) {
        // Series are sorted, so those of a metric mostly follow each other.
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

    /// What is to be written down.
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
