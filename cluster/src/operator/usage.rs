//! Measures a node's share of the usage of each tenant. The shares of all nodes add up to the tenant's total, also while a
//! replica is down.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::time::{Duration, Instant};

use saturn_model::{ShardId, TenantId};
use saturn_ring::{NodeId, ShardRecord};
use saturn_storage::UsageLabel;

use crate::handle::{Cluster, ClusterError};
use crate::metadata::tenant_sync::usage_label_of;

/// Queries find the last reported series of a node for this long. The others take over its share afterwards.
const LOOKBACK: Duration = Duration::from_secs(300);

/// One node's share of a tenant's usage.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct TenantUsage {
    /// Active series.
    pub series: f64,
    /// The hosts of all its series on this node.
    pub hosts: u64,
    /// By the value of its usage label.
    pub groups: BTreeMap<String, GroupShare>,
}

/// One node's share of the usage of a group.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct GroupShare {
    /// Active series.
    pub series: f64,
    /// The samples that were stored since the last measurement.
    pub samples: f64,
}

/// Takes the regular measurements of a node.
#[derive(Debug, Default)]
pub struct UsageMeter {
    /// The members that store nothing, each with the time when that was first seen.
    absent: HashMap<NodeId, Instant>,
}

/// The part of a shard that one replica reports. A replica that is cut off leaves everything to the others.
fn share_of(record: &ShardRecord, me: &NodeId, absent: &BTreeSet<&NodeId>) -> f64 {
    let present = Vec::from_iter(record.slots.iter().filter(|node| !absent.contains(node)));
    if present.contains(&me) && present.len() >= record.quorum() { 1.0 / present.len() as f64 } else { 0.0 }
}

impl UsageMeter {
    /// Returns the usage since the last call. Blocks.
    ///
    /// # Errors
    /// If this node does not serve yet.
    pub fn measure(&mut self, cluster: &Cluster) -> Result<BTreeMap<TenantId, TenantUsage>, ClusterError> {
        let (me, placement) = (cluster.id(), cluster.leader_client()?.placement.load());
        let engine = &cluster.serving()?.handles.replica.engine;
        let rejecting = cluster.0.peer_health.rejecting_writes();
        let is_absent = |node: &&NodeId| {
            rejecting.contains(node) || *node != me && !cluster.0.view.borrow().is_alive(node)
        };
        let absent = BTreeSet::from_iter(placement.members.iter().map(|member| &member.id).filter(is_absent));

        self.absent.retain(|node, _| absent.contains(node));
        let is_down_for_long = |node: &&NodeId| {
            self.absent.entry((*node).clone()).or_insert_with(Instant::now).elapsed() >= LOOKBACK
        };
        let down_for_long = absent.iter().copied().filter(is_down_for_long).collect();

        let mut all: BTreeMap<TenantId, TenantUsage> = BTreeMap::new();
        for (shard, record) in (0..).map(ShardId).zip(&placement.shards) {
            let (of_series, of_samples) =
                (share_of(record, me, &down_for_long), share_of(record, me, &absent));
            for in_shard in engine.take_usage(shard).into_iter().filter(|_| of_series > 0.0) {
                let usage = all.entry(in_shard.tenant).or_default();
                usage.series += in_shard.series as f64 * of_series;
                for group in in_shard.groups {
                    let share = usage.groups.entry(group.value).or_default();
                    share.series += group.series as f64 * of_series;
                    share.samples += group.samples as f64 * of_samples;
                }
            }
        }
        all.iter_mut().for_each(|(tenant, usage)| usage.hosts = engine.hosts(tenant));
        Ok(all)
    }
}

impl Cluster {
    /// The number of copies of each sample.
    ///
    /// # Errors
    /// If this node has not joined a cluster yet.
    pub fn replication_factor(&self) -> Result<u8, ClusterError> {
        Ok(self.leader_client()?.placement.load().replication_factor)
    }

    /// The usage label of a tenant, with the series limits of its groups.
    pub fn usage_label(&self, tenant: &TenantId) -> Option<UsageLabel> {
        let configs = self.serving().ok()?.handles.coordinator.tenants();
        usage_label_of(&configs, Some(tenant), self.0.options.parsers)
    }
}

#[cfg(test)]
mod tests {
    use saturn_ring::Epoch;

    use super::*;

    #[test]
    fn the_shares_of_a_shard_add_up_to_one() {
        let [a, b, c, other] = ["a", "b", "c", "other"].map(|name| NodeId::new(name).expect("valid"));
        let record = ShardRecord::stable(Epoch(1), vec![a.clone(), b.clone(), c.clone()]);
        assert_eq!(share_of(&record, &a, &[].into()), 1.0 / 3.0);
        assert_eq!(share_of(&record, &a, &[&c, &other].into()), 0.5);
        assert_eq!(share_of(&record, &c, &[&a, &b].into()), 0.0);
        assert_eq!(share_of(&record, &other, &[].into()), 0.0);
    }
}
