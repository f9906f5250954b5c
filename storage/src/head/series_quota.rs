//! Per-tenant series limits. New series beyond a limit are rejected; existing series still accept samples.

use std::collections::{HashMap, HashSet};

use saturn_model::{Labels, METRIC_NAME};

use crate::head::index::{INSTANCE, TenantIndex, host_of};

/// Limits on a tenant's in-memory series.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SeriesLimits {
    /// Maximum number of series per shard.
    pub series: u64,
    /// Maximum number of series with the same metric name per shard.
    pub per_metric: u64,
    /// Maximum number of distinct hosts among the series on this node.
    pub hosts: u64,
}

impl Default for SeriesLimits {
    /// No limits.
    fn default() -> Self {
        Self { series: u64::MAX, per_metric: u64::MAX, hosts: u64::MAX }
    }
}

/// The limit that rejected a series.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SeriesLimit {
    /// `EngineOptions::series_max`, for all tenants together.
    Node,
    /// [`SeriesLimits::series`]
    Tenant,
    /// [`SeriesLimits::per_metric`]
    Metric,
    /// [`SeriesLimits::hosts`]
    Hosts,
    /// Not a limit: samples of the series lie in gaps of downsampled data. Its other samples are stored.
    Downsampled,
}

/// The series of a batch that are not stored, by their indexes.
#[derive(Debug, Default)]
pub(crate) struct UnstoredSeries {
    /// Unknown series that arrived without labels.
    pub(crate) unknown: Vec<u32>,
    /// New series that a limit rejected.
    pub(crate) rejected: Vec<(u32, SeriesLimit)>,
}

/// The remaining quota of a shard for the new series of one batch.
pub(crate) struct SeriesQuota<'index, 'batch> {
    /// Whether the node accepts no new series at all.
    is_full: bool,
    limits: SeriesLimits,
    /// The tenant's existing series in the shard.
    existing: Option<&'index TenantIndex>,
    /// New series of this batch.
    new: u64,
    /// Series by metric, with those of this batch.
    by_metric: HashMap<&'batch str, u64>,
    /// New hosts of this batch.
    hosts: HashSet<&'batch str>,
}

impl<'index, 'batch> SeriesQuota<'index, 'batch> {
    pub(crate) fn new(is_full: bool, limits: SeriesLimits, existing: Option<&'index TenantIndex>) -> Self {
        Self { is_full, limits, existing, new: 0, by_metric: HashMap::new(), hosts: HashSet::new() }
    }

    /// Admits a new series, or returns the limit that rejects it.
    pub(crate) fn admit(&mut self, labels: &'batch Labels) -> Result<(), SeriesLimit> {
        if self.is_full {
            return Err(SeriesLimit::Node);
        }
        let (limits, existing) = (self.limits, self.existing);
        if existing.map_or(0, |existing| existing.all().len()) + self.new >= limits.series {
            return Err(SeriesLimit::Tenant);
        }
        let host = labels.get(INSTANCE).map(host_of).filter(|host| !self.hosts.contains(host));
        let others =
            host.and_then(|host| existing.map_or(Some(0), |existing| existing.symbols.hosts_without(host)));
        if others.is_some_and(|others| others + self.hosts.len() as u64 >= limits.hosts) {
            return Err(SeriesLimit::Hosts);
        }
        let metric = labels.metric_name();
        let before = || existing.map_or(0, |existing| existing.count(METRIC_NAME, metric));
        let of_metric = self.by_metric.entry(metric).or_insert_with(before);
        if *of_metric >= limits.per_metric {
            return Err(SeriesLimit::Metric);
        }
        *of_metric += 1;
        self.hosts.extend(host.filter(|_| others.is_some()));
        self.new += 1;
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use saturn_model::{Fingerprint, TenantId};

    use super::*;
    use crate::head::index::Index;

    fn labels(metric: &str, instance: &str, n: u32) -> Labels {
        let n = n.to_string();
        Labels::from_pairs([("__name__", metric), ("instance", instance), ("n", &n)]).expect("valid")
    }

    #[test]
    fn existing_and_new_series_count_together() {
        let tenant = TenantId::new("t").expect("valid");
        let mut index = Index::new(&Arc::default());
        let position = index.tenant_position(&tenant);
        for n in 0..3 {
            index.add(position, n, Fingerprint(u128::from(n)), &labels("a", "one:1", n));
        }
        let quota = |limits| SeriesQuota::new(false, limits, index.tenant(&tenant));
        let new = [
            labels("a", "one:2", 5),
            labels("a", "two:1", 6),
            labels("b", "two:2", 7),
            labels("b", "three:1", 8),
        ];
        let taken = |limits: SeriesLimits| {
            let mut quota = quota(limits);
            new.each_ref().map(|labels| quota.admit(labels).err())
        };
        let none = SeriesLimits::default();
        assert_eq!(taken(none), [None; 4]);
        let over = Some(SeriesLimit::Tenant);
        assert_eq!(taken(SeriesLimits { series: 5, ..none }), [None, None, over, over]);
        let over = Some(SeriesLimit::Metric);
        assert_eq!(taken(SeriesLimits { per_metric: 4, ..none }), [None, over, None, None]);
        let over = Some(SeriesLimit::Hosts);
        assert_eq!(taken(SeriesLimits { hosts: 2, ..none }), [None, None, None, over]);
        assert_eq!(taken(SeriesLimits { hosts: 1, ..none }), [None, over, over, over]);
        let mut full = SeriesQuota::new(true, none, None);
        assert_eq!(full.admit(&new[0]), Err(SeriesLimit::Node));
    }
}
