//! Fleet management: the inventory of a tenant's agents, and their remote configurations.
//!
//! `api.rs` forwards each request to the leader of the tenant's inventory, where `leader.rs` handles it.
//! `inventory.rs` and `rollout.rs` hold the logic, without I/O.

pub(crate) mod api;
mod inventory;
mod leader;
mod rollout;

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Instant;

use bytes::Bytes;
use futures::future::BoxFuture;
use parking_lot::Mutex;
use saturn_alerting::{Outage, Outages};
use saturn_cluster::{Leadership, NodeContext, Service, ServiceError, ServiceRequest};
use saturn_ingest::{Appender, REQUEST_PREFIX};
use saturn_model::{Fingerprint, TenantId};
use serde_json::value::RawValue;
use tokio::runtime::Handle;

use crate::fleet::inventory::{FleetRequest, Inventory, InventoryError};

/// A request is [`REQUEST_PREFIX`] followed by the tenant, this number and a JSON string, encoded with postcard.
/// The response is a JSON string too, so that heartbeats can get new fields.
pub(crate) const REQUEST_VARIANT: u32 = 2;
/// The prefix of the keys that list the tenants with a fleet.
const FLEETS: &str = "fleets/";

/// The fleet service of a node.
pub(crate) struct Fleet {
    node: NodeContext,
    appender: Appender,
    outages: Arc<Outages>,
    workers: Handle,
    /// The inventories that this node leads.
    loaded: Mutex<HashMap<TenantId, Arc<tokio::sync::Mutex<Option<LoadedFleet>>>>>,
}

/// The loaded inventory of a tenant.
struct LoadedFleet {
    leadership: Leadership,
    inventory: Inventory,
    /// When the agents' series were last written.
    written_at: Option<Instant>,
    /// The last outage whose gap in these series has been filled.
    bridged: Option<Outage>,
}

impl Fleet {
    /// Creates the service. Requests are handled on `workers`.
    pub(crate) fn new(node: NodeContext, appender: Appender, outages: Arc<Outages>, workers: Handle) -> Self {
        Self { node, appender, outages, workers, loaded: Mutex::default() }
    }

    /// Sends a request to the leader of the tenant's inventory, and returns its JSON response.
    async fn call_leader(
        &self,
        tenant: &TenantId,
        request: &FleetRequest,
    ) -> anyhow::Result<Result<Box<RawValue>, InventoryError>> {
        let serving = self.node.state.serving()?;
        let shard = Fingerprint::of(tenant, FLEETS).shard(serving.shard_count(tenant));
        let response = serving.cluster.call_leader(shard, encode_request(tenant, request)?).await?;
        Ok(serde_json::from_str(postcard::from_bytes(&response)?)?)
    }
}

fn encode_request(tenant: &TenantId, request: &FleetRequest) -> anyhow::Result<Bytes> {
    let request = (tenant, REQUEST_VARIANT, serde_json::to_string(request)?);
    Ok(postcard::to_extend(&request, REQUEST_PREFIX.to_vec())?.into())
}

impl Service for Fleet {
    fn handle(self: Arc<Self>, request: ServiceRequest) -> BoxFuture<'static, Result<Bytes, ServiceError>> {
        Box::pin(async move {
            let leadership = self
                .node
                .state
                .cluster()?
                .leadership(request.leader_shard()?)
                .ok_or(ServiceError::NotLeader)?;
            let handling = self.workers.clone().spawn(async move {
                let body = request.body.strip_prefix(REQUEST_PREFIX).unwrap_or_default();
                let (tenant, _, json): (TenantId, u32, &str) = postcard::from_bytes(body)?;
                let response =
                    self.handle_as_leader(&tenant, leadership, serde_json::from_str(json)?).await?;
                anyhow::Ok(postcard::to_allocvec(&serde_json::to_string(&response)?)?.into())
            });
            handling.await.map_err(ServiceError::failed)?.map_err(ServiceError::failed)
        })
    }

    fn tenant_deleted(&self, tenant: &TenantId) {
        self.loaded.lock().remove(tenant);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn requests_keep_their_released_encoding() {
        let request = encode_request(&TenantId::new("a").expect("valid"), &FleetRequest::Clear);
        assert_eq!(request.expect("encodes"), "ingest 1\n\x01a\x02\x07\"Clear\"");
    }
}
