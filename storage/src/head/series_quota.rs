//! Per-tenant series limits. New series beyond a limit are rejected; existing series still accept samples.
//!
//! A backfill must not crowd out live series. So its series do not count against live ones in the tenant's series limits,
//! its hosts count only from their first recent sample, and it leaves a reserve in the limit of the node.

use std::collections::{HashMap, HashSet};

use roaring::RoaringBitmap;
use saturn_model::Labels;
use smart_default::SmartDefault;

use crate::head::index::TenantIndex;
use crate::head::memory_quota::MemoryQuota;
use crate::head::table::{INSTANCE, SeriesLoad, host_of};
use crate::head::usage_groups::{UsageGroups, UsageLabel};

/// A series is a backfill while all of its samples are older than this.
pub(crate) const BACKFILL_AGE_MS: i64 = 3_600_000;
/// A backfill leaves one in this many parts of a limit to live series.
const RESERVE_SHARE: u64 = 10;

/// Limits on a tenant's in-memory series.
#[derive(Clone, Copy, Debug, PartialEq, Eq, SmartDefault)]
pub struct SeriesLimits {
    /// Maximum number of series per shard.
    #[default(u64::MAX)]
    pub series: u64,
    /// Maximum number of series with the same metric name per shard.
    #[default(u64::MAX)]
    pub per_metric: u64,
    /// Maximum number of distinct hosts among the live series on this node.
    #[default(u64::MAX)]
    pub hosts: u64,
}

/// The limit that rejected a series.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SeriesLimit {
    /// `EngineOptions::series_max`, for all tenants together.
    Node,
    /// `EngineOptions::series_memory`, of which the tenant has too much.
    Memory,
    /// [`SeriesLimits::series`]
    Tenant,
    /// [`SeriesLimits::per_metric`]
    Metric,
    /// [`UsageLabel::limit_of`]
    Group,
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

/// The quota for the new series of an append.
#[derive(Clone, Copy, Debug)]
pub(crate) struct SeriesRoom {
    /// The series in this node's memory.
    pub(crate) node: SeriesLoad,
    pub(crate) node_series_max: u64,
    /// The series that fit into it.
    pub(crate) memory: SeriesLoad,
    pub(crate) limits: SeriesLimits,
    /// A series is a backfill while all of its samples are older than this.
    pub(crate) live_from_ms: i64,
}

/// The remaining quota of a shard for the new series of one batch.
pub(crate) struct SeriesQuota<'index, 'batch> {
    room: SeriesRoom,
    /// The tenant's existing series in the shard.
    existing: Option<&'index TenantIndex>,
    /// The shard's backfilled series.
    backfill: &'index RoaringBitmap,
    /// The tenant's series, with those of this batch. They are counted for the first new series.
    all: Option<Usage>,
    by_metric: HashMap<&'batch str, Usage>,
    groups: Option<(&'index UsageLabel, &'index UsageGroups)>,
    by_group: HashMap<&'batch str, Usage>,
    /// New hosts of this batch.
    hosts: HashSet<String>,
    memory: MemoryQuota<'index, 'batch>,
}

/// A number of series, and how many of them are backfilled.
#[derive(Clone, Copy, Default)]
struct Usage {
    series: u64,
    backfilled: u64,
}

impl Usage {
    fn of(series: &RoaringBitmap, backfill: &RoaringBitmap) -> Self {
        Self { series: series.len(), backfilled: series.intersection_len(backfill) }
    }

    /// The number that counts against a new series.
    fn against(self, is_backfill: bool) -> u64 {
        if is_backfill { self.series } else { self.series - self.backfilled }
    }

    fn add(&mut self, is_backfill: bool) {
        self.series += 1;
        self.backfilled += u64::from(is_backfill);
    }
}

impl<'index, 'batch> SeriesQuota<'index, 'batch> {
    pub(crate) fn new(
        room: SeriesRoom,
        existing: Option<&'index TenantIndex>,
        backfill: &'index RoaringBitmap,
        memory: MemoryQuota<'index, 'batch>,
    ) -> Self {
        Self {
            room,
            existing,
            backfill,
            all: None,
            by_metric: HashMap::new(),
            groups: None,
            by_group: HashMap::new(),
            hosts: HashSet::new(),
            memory,
        }
    }

    /// Also applies the limits of the tenant's groups.
    pub(crate) fn limit_groups(&mut self, label: &'index UsageLabel, groups: &'index UsageGroups) {
        self.groups = Some((label, groups));
    }

    /// Admits a new series, or returns the limit that rejects it. `newest_ms` is the time of its latest sample.
    pub(crate) fn admit(
        &mut self,
        labels: &'batch Labels,
        newest_ms: Option<i64>,
    ) -> Result<(), SeriesLimit> {
        let Self { room, existing, backfill, .. } = *self;
        let is_backfill = newest_ms.is_some_and(|newest_ms| !self.is_live(newest_ms));
        let of_tenant = || existing.map(|own| Usage::of(own.all(), backfill)).unwrap_or_default();
        let mut all = *self.all.get_or_insert_with(of_tenant);

        // A client that is merely late adds few such series, and may use the reserve.
        let is_large_backfill = is_backfill && all.backfilled * RESERVE_SHARE > all.series;
        let usable = |max: u64| if is_large_backfill { max - max / RESERVE_SHARE } else { max };
        if room.node.series >= usable(room.node_series_max) {
            return Err(SeriesLimit::Node);
        }
        let SeriesLoad { series, bytes } = room.memory;
        if self.memory.has_reached(SeriesLoad { series: usable(series), bytes: usable(bytes) }) {
            return Err(SeriesLimit::Memory);
        }
        if all.against(is_backfill) >= room.limits.series {
            return Err(SeriesLimit::Tenant);
        }

        let host = if is_backfill { None } else { self.new_host(labels)? };

        let metric = labels.metric_name();
        let usage = |own: &TenantIndex| {
            let (series, backfilled) = own.count_metric(metric, backfill);
            Usage { series, backfilled }
        };
        let of_metric =
            self.by_metric.entry(metric).or_insert_with(|| existing.map(usage).unwrap_or_default());
        if of_metric.against(is_backfill) >= room.limits.per_metric {
            return Err(SeriesLimit::Metric);
        }

        if let Some((label, groups)) = self.groups {
            let value = label.value_in(labels);
            let of_group = self.by_group.entry(value).or_insert_with(|| {
                let series = existing.and_then(|own| groups.series_of(&own.tenant, value));
                series.map(|series| Usage::of(series, backfill)).unwrap_or_default()
            });
            if of_group.against(is_backfill) >= label.limit_of(value) {
                return Err(SeriesLimit::Group);
            }
            of_group.add(is_backfill);
        }

        self.memory.add(labels);
        all.add(is_backfill);
        self.all = Some(all);
        of_metric.add(is_backfill);
        self.hosts.extend(host.map(String::from));
        Ok(())
    }

    /// Admits the first recent sample of a backfilled series, from which on its host counts.
    pub(crate) fn admit_as_live(&mut self, labels: &Labels) -> Result<(), SeriesLimit> {
        let host = self.new_host(labels)?;
        self.hosts.extend(host.map(String::from));
        Ok(())
    }

    pub(crate) fn is_live(&self, time_ms: i64) -> bool {
        time_ms >= self.room.live_from_ms
    }

    /// The host of a series, unless it already counts.
    fn new_host<'a>(&self, labels: &'a Labels) -> Result<Option<&'a str>, SeriesLimit> {
        let host = labels.get(INSTANCE).map(host_of).filter(|host| !self.hosts.contains(*host));
        match host.and_then(|host| self.existing.map_or(Some(0), |own| own.table.hosts_without(host))) {
            Some(others) if others + self.hosts.len() as u64 >= self.room.limits.hosts => {
                Err(SeriesLimit::Hosts)
            }
            others => Ok(others.and(host)),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use saturn_model::{Fingerprint, ShardId, TenantId};

    use super::*;
    use crate::head::index::Index;
    use crate::head::table::NewSeries;

    fn labels(metric: &str, instance: &str, n: u32) -> Labels {
        let n = n.to_string();
        Labels::from_pairs([("__name__", metric), ("instance", instance), ("n", &n)]).expect("valid")
    }

    fn room(node_series: u64, limits: SeriesLimits) -> SeriesRoom {
        let node = SeriesLoad { series: node_series, bytes: 0 };
        SeriesRoom { node, node_series_max: 100, memory: SeriesLoad::UNLIMITED, limits, live_from_ms: 1000 }
    }

    fn quota<'index, 'batch>(
        room: SeriesRoom,
        existing: Option<&'index TenantIndex>,
        backfill: &'index RoaringBitmap,
    ) -> SeriesQuota<'index, 'batch> {
        SeriesQuota::new(room, existing, backfill, MemoryQuota::new(room.node, room.memory, None, &[]))
    }

    #[test]
    fn existing_and_new_series_count_together() {
        let tenant = TenantId::new("t").expect("valid");
        let mut index = Index::new(ShardId(0), &Arc::default());
        let position = index.tenant_position(&tenant);
        for n in 0..3 {
            let labels = &labels("a", "one:1", n);
            index.add(
                position,
                [NewSeries { ordinal: n, fingerprint: Fingerprint(n.into()), labels, is_backfilled: false }]
                    .into_iter(),
            );
        }
        let backfill = RoaringBitmap::new();
        let new = [
            labels("a", "one:2", 5),
            labels("a", "two:1", 6),
            labels("b", "two:2", 7),
            labels("b", "three:1", 8),
        ];
        let taken = |limits: SeriesLimits| {
            let mut quota = quota(room(0, limits), index.tenant(&tenant), &backfill);
            new.each_ref().map(|labels| quota.admit(labels, None).err())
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
        let mut full = quota(room(100, none), None, &backfill);
        assert_eq!(full.admit(&new[0], None), Err(SeriesLimit::Node));
    }

    #[test]
    fn a_backfill_leaves_a_reserve_of_the_node() {
        let series = labels("a", "one:1", 0);
        let backfill = RoaringBitmap::new();
        let mut quota = quota(room(90, SeriesLimits::default()), None, &backfill);

        assert_eq!(quota.admit(&series, Some(999)), Ok(()));
        assert_eq!(quota.admit(&series, Some(999)), Err(SeriesLimit::Node));
        assert_eq!(quota.admit(&series, Some(1000)), Ok(()));
    }
}
