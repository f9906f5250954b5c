//! Tracks recently rejected new series by metric, and the number of distinct values of each of their labels.
//! This identifies the label that causes too many series.

use std::collections::HashMap;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use saturn_model::{Cardinality, Distinct, LabelCardinality, Labels, RefusedSeries, TenantId};

/// Length of a tracking period. Rejected series are tracked for one to two periods.
const REMEMBERED_FOR: Duration = Duration::from_secs(30 * 60);
/// Maximum number of metrics, and of label names, that are counted per tenant.
const NAMES_MAX: usize = 1000;

/// Statistics of the recently rejected series of all tenants.
#[derive(Debug, Default)]
pub(crate) struct Refused {
    tenants: Mutex<HashMap<TenantId, OfTenant>>,
}

/// One tenant's counts for the current and the previous period.
#[derive(Debug)]
struct OfTenant {
    since: Instant,
    times: [Counts; 2],
}

#[derive(Debug, Default)]
struct Counts {
    /// Distinct series by metric.
    metrics: HashMap<String, Distinct>,
    /// Distinct values by label.
    labels: HashMap<String, Distinct>,
}

impl Counts {
    fn add(&mut self, labels: &Labels) {
        note(&mut self.metrics, labels.metric_name(), Cardinality::pair_hash("", labels.as_encoded()));
        for (name, value) in labels.iter() {
            note(&mut self.labels, name, Cardinality::pair_hash(name, value));
        }
    }
}

fn note(counts: &mut HashMap<String, Distinct>, name: &str, hash: u64) {
    if let Some(known) = counts.get_mut(name) {
        known.note(hash);
    } else if counts.len() < NAMES_MAX {
        counts.entry(name.to_owned()).or_default().note(hash);
    }
}

impl Refused {
    /// Records rejected series of a tenant.
    pub(crate) fn add<'a>(&self, tenant: &TenantId, series: impl Iterator<Item = &'a Labels>) {
        let mut tenants = self.tenants.lock();
        let new = || OfTenant { since: Instant::now(), times: Default::default() };
        let found = tenants.entry(tenant.clone()).or_insert_with(new);
        if found.since.elapsed() > REMEMBERED_FOR {
            found.since = Instant::now();
            found.times.swap(0, 1);
            found.times[0] = Counts::default();
        }
        for labels in series {
            found.times[0].add(labels);
        }
        tenants.retain(|_, of| of.since.elapsed() < 2 * REMEMBERED_FOR);
    }

    /// The statistics of a tenant's rejected series, with the `top` entries of each list.
    pub(crate) fn of(&self, tenant: &TenantId, top: usize) -> RefusedSeries {
        let tenants = self.tenants.lock();
        let mut all = RefusedSeries::default();
        let Some(found) = tenants.get(tenant).filter(|found| found.since.elapsed() < 2 * REMEMBERED_FOR)
        else {
            return all;
        };
        let listed = |counts: &HashMap<String, Distinct>| -> Vec<LabelCardinality> {
            let listed = |(name, values): (&String, &Distinct)| LabelCardinality {
                name: name.clone(),
                values: values.clone().noted(),
                value_bytes: 0,
            };
            counts.iter().map(listed).collect()
        };
        for Counts { metrics, labels } in &found.times {
            all.merge(RefusedSeries { metrics: listed(metrics), labels: listed(labels) }, top);
        }
        all
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_series_that_is_refused_again_and_again_counts_once() {
        let (refused, tenant) = (Refused::default(), TenantId::new("t").expect("valid"));
        let labels = |metric: &str, request: u32| {
            let request = request.to_string();
            Labels::from_pairs([("__name__", metric), ("job", "x"), ("request", &request)]).expect("valid")
        };
        let series: Vec<Labels> = (0..900).map(|n| labels(if n < 700 { "many" } else { "few" }, n)).collect();
        for _ in 0..5 {
            refused.add(&tenant, series.iter());
        }
        let found = refused.of(&tenant, 2);
        let counts = |listed: &[LabelCardinality]| -> Vec<(String, u64)> {
            listed.iter().map(|label| (label.name.clone(), label.values.count())).collect()
        };
        assert_eq!(counts(&found.metrics), [("many".to_owned(), 700), ("few".to_owned(), 200)]);
        assert_eq!(counts(&found.labels), [("request".to_owned(), 900), ("__name__".to_owned(), 2)]);
        assert_eq!(refused.of(&TenantId::new("other").expect("valid"), 2), RefusedSeries::default());
    }
}
