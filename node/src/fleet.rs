//! Fleet management: the inventory of a tenant's agents, and their remote configurations.
//!
//! `api.rs` forwards each request to the leader of the tenant's inventory, where `leader.rs` handles it. A large
//! inventory has several partitions, which `primary.rs` coordinates, and `batches.rs` combines its heartbeats.
//! `inventory.rs`, `listing.rs`, `rollout.rs` and `series.rs` hold the logic, without I/O. `standby.rs` serves a
//! standby region.

pub(crate) mod api;
mod batches;
mod inventory;
mod leader;
mod listing;
mod partitions;
mod primary;
mod rollout;
mod series;
mod standby;
mod wire;

use std::collections::HashSet;
use std::sync::Arc;

use anyhow::bail;
use bytes::Bytes;
use parking_lot::Mutex;
use saturn_alerting::{Alerting, Outage, Outages};
use saturn_cluster::families::{Backup, EntryKind, KeyFamily, Quota, Standby, family};
use saturn_cluster::{
    LeaderMap, Leadership, NodeContext, ServiceCall, ServiceError, Serving, StandbyService,
};
use saturn_formats::fleet::Heartbeat;
use saturn_ingest::{Appender, Ingest};
use saturn_model::{Fingerprint, Matcher, ShardId, TenantId};
use serde::de::DeserializeOwned;
use serde_json::value::{RawValue, to_raw_value};

use crate::fleet::batches::{Batch, Batches};
use crate::fleet::inventory::{FleetRequest, Inventory, InventoryError};
use crate::fleet::partitions::{PARTITIONS_MAX, partition_of};
use crate::fleet::series::AgentSeries;
use crate::fleet::wire::{SERVICE, decode_request, decode_response, encode_request, encode_response};

/// The prefix of the keys that list the tenants with a fleet.
const FLEETS: &str = "fleets/";
const ENTRIES: [KeyFamily; 2] = [
    family("fleet/TENANT/**", Quota::Of(EntryKind::Agents), Backup::OnChange, Standby::Exported),
    family("fleets/TENANT", Quota::BoundedBy("one entry for each shard"), Backup::OnChange, Standby::Local),
];

/// The fleet service of a node.
pub(crate) struct Fleet {
    node: NodeContext,
    ingest: Ingest,
    appender: Appender,
    alerting: Arc<Alerting>,
    outages: Arc<Outages>,
    /// The inventories that this node leads.
    loaded: LeaderMap<TenantId, LoadedFleet>,
    /// Keeps a tick from reopening partitions while the inventory is cleared.
    coordinating: LeaderMap<TenantId, ()>,
    /// The partitions that this node calls directly, because their primary has handed them over.
    handed_over: Mutex<HashSet<(TenantId, u16)>>,
    batches: Batches,
}

/// The shards of a tenant's partitions: that of the primary, and the following ones.
#[derive(Clone, Copy)]
struct PartitionShards {
    primary: u32,
    cluster_shards: u32,
}

impl PartitionShards {
    fn of(serving: &Serving, tenant: &TenantId) -> Self {
        let shards = serving.initial_shard_count(tenant);
        Self {
            primary: Fingerprint::of(tenant, FLEETS).shard(shards).0.into(),
            cluster_shards: shards.into(),
        }
    }

    fn count(self) -> u16 {
        self.cluster_shards.min(PARTITIONS_MAX.into()) as u16
    }

    fn shard(self, partition: u16) -> ShardId {
        ShardId(((self.primary + u32::from(partition)) % self.cluster_shards) as u16)
    }

    fn partition(self, shard: ShardId) -> u16 {
        ((u32::from(shard.0) + self.cluster_shards - self.primary) % self.cluster_shards) as u16
    }
}

/// The loaded inventory of a tenant, or one partition of it.
struct LoadedFleet {
    leadership: Leadership,
    inventory: Inventory,
    series: Arc<Mutex<AgentSeries>>,
    /// Whether this leader has begun to write the agents' series.
    has_written: bool,
    /// The number of the last tick, modulo the number of ticks between two writes.
    phase: u16,
    /// The last outage whose gap in these series has been filled.
    bridged: Option<Outage>,
    /// The metrics that the tenant's SLOs read. Adaptive sampling begins once they are known.
    slo_inputs: Option<Vec<Matcher>>,
}

impl Fleet {
    /// Creates and registers the service.
    pub(crate) fn new(node: NodeContext, ingest: Ingest, alerting: Arc<Alerting>) -> Arc<Self> {
        let fleet = Arc::new(Self {
            loaded: node.services.leader_map(),
            coordinating: node.services.leader_map(),
            node,
            appender: ingest.appender(),
            ingest,
            outages: alerting.outages(),
            alerting,
            handed_over: Mutex::default(),
            batches: Batches::default(),
        });
        fleet.node.services.declare(&ENTRIES);
        fleet.node.services.register_standby_documents(StandbyService::Agents, fleet.clone());
        fleet.node.services.register(SERVICE, &fleet, |fleet, body, call| async move {
            fleet.handle(body, call).await.map_err(ServiceError::unavailable)
        });
        fleet
    }

    /// Sends a request to the partition that has its agent, or else to the primary. Returns the JSON response.
    async fn call_leader(
        &self,
        tenant: &TenantId,
        request: &FleetRequest,
    ) -> anyhow::Result<Result<Box<RawValue>, InventoryError>> {
        let shards = PartitionShards::of(&*self.node.state.serving()?, tenant);
        let key = (tenant.clone(), request.agent().map_or(0, |name| partition_of(name, shards.count())));
        let mut is_handed_over = self.handed_over.lock().contains(&key);
        if let (true, FleetRequest::Heartbeat(heartbeat)) = (is_handed_over, request)
            && let Some(response) = self.send_in_batch(tenant, shards.shard(key.1), heartbeat).await
            && !matches!(response, Err(InventoryError::Moved))
        {
            return Ok(response);
        }
        for _ in 0..3 {
            // Boxed, so that batched heartbeats do not pay for moving this large future.
            let partition = if is_handed_over { key.1 } else { 0 };
            let response = Box::pin(self.call_partition(tenant, partition, request)).await?;
            if !matches!(response, Err(InventoryError::Moved)) {
                return Ok(response);
            }
            is_handed_over = !is_handed_over;
            let mut known = self.handed_over.lock();
            if is_handed_over {
                known.insert(key.clone())
            } else {
                known.remove(&key)
            };
        }
        bail!("the agent is moving to another partition of the inventory: try again")
    }

    /// Passes a heartbeat to the leader of `shard`. Returns `None` if it must be sent on its own.
    async fn send_in_batch(
        &self,
        tenant: &TenantId,
        shard: ShardId,
        heartbeat: &Heartbeat,
    ) -> Option<Result<Box<RawValue>, InventoryError>> {
        let cluster = self.node.state.cluster().ok()?;
        if cluster.leadership(shard).is_none() {
            return self.batches.send(cluster, tenant, shard, heartbeat.clone()).await;
        }
        match self.try_heartbeat(tenant, shard, heartbeat.clone())? {
            Ok(response) => to_raw_value(&response).ok().map(Ok),
            Err(error) => Some(Err(error)),
        }
    }

    async fn call_partition<T: DeserializeOwned>(
        &self,
        tenant: &TenantId,
        partition: u16,
        request: &FleetRequest,
    ) -> anyhow::Result<Result<T, InventoryError>> {
        let serving = self.node.state.serving()?;
        let shard = PartitionShards::of(&serving, tenant).shard(partition);
        let response = serving.cluster.call_leader(SERVICE, shard, encode_request(tenant, request)?).await?;
        decode_response(&response)
    }

    async fn handle(&self, body: Bytes, call: ServiceCall) -> anyhow::Result<Bytes> {
        let (tenant, json) = decode_request(&body)?;
        let Ok(leadership) = call.leadership() else {
            let batch = serde_json::from_str::<Batch>(json)?.into_iter();
            let handle = |(shard, heartbeat)| self.try_heartbeat(&tenant, ShardId(shard), heartbeat);
            return encode_response(&Vec::from_iter(batch.map(handle)));
        };
        encode_response(&self.handle_with_partitions(&tenant, leadership, serde_json::from_str(json)?).await?)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn requests_keep_their_released_encoding() {
        let request = encode_request(&TenantId::new("a").expect("valid"), &FleetRequest::Clear);
        assert_eq!(request.expect("encodes"), "\x01a\x02\x07\"Clear\"");
    }
}
