//! Tracks recently rejected new series by metric, and the number of distinct values of each of their labels.
//! This identifies the label that causes too many series.

use std::collections::HashMap;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use saturn_model::{Cardinality, DistinctCounter, LabelCardinality, Labels, RejectedSeries, TenantId};

/// Length of a tracking period. Rejected series are tracked for one to two periods.
const PERIOD: Duration = Duration::from_secs(30 * 60);
/// Maximum number of metrics, and of label names, that are counted per tenant.
const NAMES_MAX: usize = 1000;
/// Once all tenants together have this many names, the limit of each is [`NAMES_MIN`].
const NODE_NAMES_MAX: usize = 8000;
const NAMES_MIN: usize = 8;
/// Longer names are cut off.
const NAME_BYTES_MAX: usize = 256;

/// Statistics of the recently rejected series of all tenants.
#[derive(Debug, Default)]
pub(crate) struct RejectionTracker {
    tenants: Mutex<HashMap<TenantId, TenantRejections>>,
}

/// One tenant's counts for the current and the previous period.
#[derive(Debug)]
struct TenantRejections {
    since: Instant,
    periods: [Counts; 2],
}

#[derive(Debug, Default)]
struct Counts {
    /// Distinct series by metric.
    metrics: HashMap<String, DistinctCounter>,
    /// Distinct values by label.
    labels: HashMap<String, DistinctCounter>,
}

impl Counts {
    fn names(&self) -> usize {
        self.metrics.len() + self.labels.len()
    }

    fn add(&mut self, labels: &Labels, names_max: usize) {
        let series = Cardinality::pair_hash("", labels.as_encoded());
        observe(&mut self.metrics, labels.metric_name(), series, names_max);
        for (name, value) in labels.iter() {
            observe(&mut self.labels, name, Cardinality::pair_hash(name, value), names_max);
        }
    }
}

fn observe(counts: &mut HashMap<String, DistinctCounter>, name: &str, hash: u64, names_max: usize) {
    let name = &name[..name.floor_char_boundary(NAME_BYTES_MAX)];
    if let Some(known) = counts.get_mut(name) {
        known.observe(hash);
    } else if counts.len() < names_max {
        counts.entry(name.to_owned()).or_default().observe(hash);
    }
}

impl RejectionTracker {
    /// Records rejected series of a tenant.
    pub(crate) fn add<'a>(&self, tenant: &TenantId, series: impl Iterator<Item = &'a Labels>) {
        let mut tenants = self.tenants.lock();
        let names: usize = tenants.values().flat_map(|of| &of.periods).map(Counts::names).sum();
        let names_max = if names < NODE_NAMES_MAX { NAMES_MAX } else { NAMES_MIN };
        let new = || TenantRejections { since: Instant::now(), periods: Default::default() };
        let rejections = tenants.entry(tenant.clone()).or_insert_with(new);
        if rejections.since.elapsed() > PERIOD {
            rejections.since = Instant::now();
            rejections.periods.swap(0, 1);
            rejections.periods[0] = Counts::default();
        }
        for labels in series {
            rejections.periods[0].add(labels, names_max);
        }
        tenants.retain(|_, of| of.since.elapsed() < 2 * PERIOD);
    }

    /// Removes the statistics of a tenant.
    pub(crate) fn forget(&self, tenant: &TenantId) {
        self.tenants.lock().remove(tenant);
    }

    /// The statistics of a tenant's rejected series, with the `top` entries of each list.
    pub(crate) fn for_tenant(&self, tenant: &TenantId, top: usize) -> RejectedSeries {
        let tenants = self.tenants.lock();
        let mut all = RejectedSeries::default();
        let Some(rejections) =
            tenants.get(tenant).filter(|rejections| rejections.since.elapsed() < 2 * PERIOD)
        else {
            return all;
        };
        let listed = |counts: &HashMap<String, DistinctCounter>| -> Vec<LabelCardinality> {
            let listed = |(name, values): (&String, &DistinctCounter)| LabelCardinality {
                name: name.clone(),
                values: values.clone().finish_observing(),
                value_bytes: 0,
            };
            counts.iter().map(listed).collect()
        };
        for Counts { metrics, labels } in &rejections.periods {
            all.merge(RejectedSeries { metrics: listed(metrics), labels: listed(labels) }, top);
        }
        all
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn many_tenants_share_a_limit_of_names() {
        let tracker = RejectionTracker::default();
        let labels = |n: usize| Labels::from_pairs([("__name__", format!("m{n}").as_str())]).expect("valid");
        let series: Vec<Labels> = (0..NAMES_MAX).map(labels).collect();
        let listed = Vec::from_iter((0..10).map(|n| {
            let tenant = TenantId::new(&format!("t{n}")).expect("valid");
            tracker.add(&tenant, series.iter());
            tracker.for_tenant(&tenant, NAMES_MAX).metrics.len()
        }));
        assert_eq!(listed[7..], [NAMES_MAX, NAMES_MIN, NAMES_MIN]);
    }

    #[test]
    fn repeatedly_rejected_series_counts_once() {
        let (tracker, tenant) = (RejectionTracker::default(), TenantId::new("t").expect("valid"));
        let labels = |metric: &str, request: u32| {
            let request = request.to_string();
            Labels::from_pairs([("__name__", metric), ("job", "x"), ("request", &request)]).expect("valid")
        };
        let series: Vec<Labels> = (0..900).map(|n| labels(if n < 700 { "many" } else { "few" }, n)).collect();
        for _ in 0..5 {
            tracker.add(&tenant, series.iter());
        }
        let rejections = tracker.for_tenant(&tenant, 2);
        let counts = |listed: &[LabelCardinality]| -> Vec<(String, u64)> {
            listed.iter().map(|label| (label.name.clone(), label.values.count())).collect()
        };
        assert_eq!(counts(&rejections.metrics), [("many".to_owned(), 700), ("few".to_owned(), 200)]);
        assert_eq!(counts(&rejections.labels), [("request".to_owned(), 900), ("__name__".to_owned(), 2)]);
        assert_eq!(tracker.for_tenant(&TenantId::new("other").expect("valid"), 2), RejectedSeries::default());
    }
}
