//! Collects the progress of the replication from the nodes, for the peer and for operators.

use std::collections::BTreeSet;
use std::sync::Arc;

use saturn_cluster::store::{key, read};
use saturn_cluster::{Intervals, Serving};
use saturn_model::TenantId;
use saturn_proto::region::node_request::Request;
use saturn_proto::region::{Empty, NodeReport, node_report};
use saturn_proto::region_report::{RegionsReport, ReplicationReport};
use saturn_ring::{Replication, ReplicationRole};
use serde::{Deserialize, Serialize};
use tokio::time::Instant;

use crate::error::Result;
use crate::state::{KEY_ROOT, Replicator, call_members, progress_id};

/// The stored time before which both regions have everything that either acknowledged, so it outlasts a promotion.
/// Both keep it, so that each knows the lag while the other is down.
#[derive(Serialize, Deserialize)]
pub(crate) struct Received {
    /// The ids of the two copies.
    pub(crate) of: (u64, u64),
    pub(crate) at_ms: i64,
}

impl Received {
    pub(crate) fn key(tenant: &TenantId) -> String {
        key([KEY_ROOT, tenant.as_str(), "received"])
    }

    /// Reads the time from the local replica of the tenant's shard. It is 0 until the first copy is complete.
    pub(crate) fn read(serving: &Serving, tenant: &TenantId, state: &Replication) -> i64 {
        let entries = serving
            .cluster
            .read_entries(serving.tenant_shard(tenant), &Self::key(tenant))
            .unwrap_or_default();
        let stored = entries.first().and_then(|(_, value)| read::<Self>("", value).ok());
        stored.filter(|stored| stored.of == (state.id, state.peer_id)).map_or(0, |stored| stored.at_ms)
    }
}

/// The report of a tenant whose standby is complete up to `received_ms`.
pub(crate) fn describe(
    tenant: &TenantId,
    state: &Replication,
    (received_ms, now_ms): (i64, i64),
    problem: &str,
) -> ReplicationReport {
    let role = match state.role {
        ReplicationRole::Primary => "primary",
        ReplicationRole::Standby => "standby",
        ReplicationRole::Promoting => "promoting",
    };
    let since_ms = if received_ms > 0 { received_ms } else { state.since_ms };
    ReplicationReport {
        tenant: tenant.to_string(),
        role: role.to_owned(),
        peer: state.peer.clone(),
        home: state.home.clone(),
        lag_seconds: (now_ms - since_ms).max(0) as f64 / 1000.0,
        is_first_copy: received_ms == 0,
        is_returning: state.is_returning,
        problem: (!problem.is_empty()).then(|| problem.to_owned()),
    }
}

impl Replicator {
    /// The progress of the shards and tenants that this node leads.
    pub(crate) fn node_report(&self, serving: &Serving) -> NodeReport {
        let configs = serving.coordinator.tenants();
        let led = configs
            .replications()
            .filter(|(tenant, _)| serving.cluster.leadership(serving.tenant_shard(tenant)).is_some());
        let tenants = led.map(|(tenant, state)| node_report::Tenant {
            tenant: tenant.to_string(),
            received_ms: Received::read(serving, tenant, state),
            problem: self.pair(tenant).any_problem(),
        });
        NodeReport {
            region: self.name().unwrap_or_default().to_owned(),
            tenants: tenants.collect(),
            senders: self.senders.lock().values().cloned().collect(),
        }
    }

    /// The reports of the members that respond. All tenants share them for a short time.
    async fn node_reports(&self, serving: &Serving) -> Result<Arc<[NodeReport]>> {
        let mut cached = self.reports.lock().await;
        if let Some((_, reports)) =
            cached.as_ref().filter(|(at, _)| at.elapsed() < Intervals::get().region_poll / 5)
        {
            return Ok(Arc::clone(reports));
        }
        let reports = call_members(serving, None, Request::Report(Empty {})).await?;
        Ok(Arc::clone(&cached.insert((Instant::now(), reports.into_iter().flatten().collect())).1))
    }

    /// The time before which the peer has all samples of this region, or 0 if that is unknown. Also returns why a shard
    /// cannot send its samples.
    pub(crate) async fn sent(
        &self,
        serving: &Serving,
        tenant: &TenantId,
        state: &Replication,
    ) -> Result<(i64, Option<String>)> {
        let reports = self.node_reports(serving).await?;
        let senders = reports.iter().flat_map(|report| &report.senders);
        let own: Vec<_> = senders
            .filter(|sender| sender.tenant == tenant.as_str() && sender.progress_id == progress_id(state))
            .collect();
        let of_shard =
            |shard: u32| own.iter().filter(|sender| sender.shard == shard).map(|sender| sender.sent_ms).max();
        let shards = serving.coordinator.tenant(tenant).read_shards.ids();
        let sent_ms =
            shards.into_iter().map(|shard| of_shard(shard.0.into()).unwrap_or(0)).min().unwrap_or(0);
        let failing = own.iter().find(|sender| !sender.problem.is_empty());
        Ok((sent_ms, failing.map(|sender| format!("shard {}: {}", sender.shard, sender.problem))))
    }

    /// The status of the regions and of all replicated tenants.
    pub(crate) async fn report(&self) -> Result<RegionsReport> {
        let (serving, name) = (self.node.state.serving()?, self.name().ok());
        let (configs, links) = (serving.coordinator.tenants(), self.regions.links());
        let mut report = RegionsReport { name: name.map(str::to_owned), ..RegionsReport::default() };
        if links.is_empty() && configs.replications().next().is_none() {
            return Ok(report);
        }
        report.regions = links.iter().map(|link| link.report()).collect();
        let (nodes, now_ms) = (self.node_reports(&serving).await?, self.node.clock.now_ms());
        let names: BTreeSet<&str> = nodes.iter().map(|node| node.region.as_str()).collect();
        if names.len() > 1 || name.is_none() {
            report.problems.push(format!(
                "all nodes need the same --cluster.region, but they have {names:?} (err-saturn-region-name)"
            ));
        }
        let unknown = node_report::Tenant {
            problem: "the leader of the tenant's shard does not respond".into(),
            ..Default::default()
        };
        for (tenant, state) in configs.replications() {
            let led = nodes
                .iter()
                .flat_map(|node| &node.tenants)
                .find(|led| led.tenant == tenant.as_str())
                .unwrap_or(&unknown);
            report.tenants.push(describe(tenant, state, (led.received_ms, now_ms), &led.problem));
        }
        Ok(report)
    }

    /// Updates the lag metric of the tenants whose shards this node leads.
    pub(crate) fn measure_lag(&self, serving: &Serving) {
        let (configs, now_ms) = (serving.coordinator.tenants(), self.node.clock.now_ms());
        let led = configs
            .replications()
            .filter(|(tenant, _)| serving.cluster.leadership(serving.tenant_shard(tenant)).is_some());
        let reports: Vec<_> = led
            .map(|(tenant, state)| {
                describe(tenant, state, (Received::read(serving, tenant, state), now_ms), "")
            })
            .collect();
        self.metrics.lag_seconds.clear();
        for ReplicationReport { tenant, peer, role, lag_seconds, .. } in reports {
            self.metrics
                .lag_seconds
                .get_or_create(&[("tenant", tenant), ("peer", peer), ("role", role)])
                .set(lag_seconds);
        }
    }
}
