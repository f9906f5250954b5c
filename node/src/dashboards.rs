//! Dashboards in Grafana's JSON format.
//!
//! `api.rs` forwards each request to the leader of the tenant's shard, where `store.rs` handles it.

pub(crate) mod api;
mod built_in;
mod store;

use std::collections::HashMap;
use std::sync::Arc;

use bytes::Bytes;
use futures::future::BoxFuture;
use parking_lot::Mutex;
use saturn_api::{ApiError, Warnings};
use saturn_cluster::documents::Documents;
use saturn_cluster::store::{ShardStore, StoreError};
use saturn_cluster::{CallError, NodeContext, Reply, Service, ServiceError, ServiceRequest};
use saturn_model::{ShardId, TenantId, TimestampMs};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use crate::dashboards::store::DashboardStore;
use store::DashboardRequest;

/// A request to the leader of a tenant's shard. The nesting is that of all requests about a tenant's documents.
#[derive(Serialize, Deserialize)]
enum LeaderRequest {
    #[serde(rename = "Desk")]
    Documents { tenant: TenantId, request: DocumentsRequest },
}

#[derive(Serialize, Deserialize)]
enum DocumentsRequest {
    Dashboards(DashboardRequest),
}

/// The dashboard service of a node.
pub(crate) struct Dashboards {
    node: NodeContext,
    /// The store of each shard that this node has led. Its lock serializes the shard's requests.
    stores: Mutex<HashMap<ShardId, Arc<tokio::sync::Mutex<Option<ShardStore>>>>>,
}

impl Dashboards {
    /// Creates the service.
    pub(crate) fn new(node: NodeContext) -> Self {
        Self { node, stores: Mutex::default() }
    }

    /// Sends a request to the leader of the tenant's shard.
    async fn call<T: DeserializeOwned>(
        &self,
        tenant: &TenantId,
        request: DashboardRequest,
    ) -> Result<T, ApiError> {
        Ok(self.call_leader(tenant, request).await?.0?)
    }

    async fn call_leader<T: DeserializeOwned>(
        &self,
        tenant: &TenantId,
        request: DashboardRequest,
    ) -> Result<Reply<T>, ApiError> {
        let serving = self.node.state.serving()?;
        let request = LeaderRequest::Documents {
            tenant: tenant.clone(),
            request: DocumentsRequest::Dashboards(request),
        };
        Ok(serving.cluster.call_leader_json(serving.tenant_shard(tenant), &request).await?)
    }

    /// Handles a read-only request. Without a quorum, this node's replica responds with a warning, because
    /// dashboards are needed most when nodes are down.
    async fn read<T: DeserializeOwned>(
        &self,
        tenant: &TenantId,
        request: DashboardRequest,
    ) -> Result<(Reply<T>, Warnings), ApiError> {
        let serving = self.node.state.serving()?;
        let Some((store, warning)) =
            ShardStore::without_quorum(&serving.cluster, serving.tenant_shard(tenant))
        else {
            return Ok((self.call_leader(tenant, request).await?, Warnings::default()));
        };
        let response = self
            .execute(&store, tenant, request)
            .await
            .map_err(|error| ApiError::unavailable(error.to_string()))?;
        let reply = serde_json::from_slice(&response).map_err(CallError::from)?;
        Ok((reply, Warnings { missing: vec![warning], ..Warnings::default() }))
    }

    async fn execute(
        &self,
        store: &ShardStore,
        tenant: &TenantId,
        request: DashboardRequest,
    ) -> Result<Bytes, StoreError> {
        DashboardStore(Documents { store, tenant })
            .handle(request, TimestampMs(self.node.clock.now_ms()))
            .await
    }
}

impl Service for Dashboards {
    fn handle(self: Arc<Self>, call: ServiceRequest) -> BoxFuture<'static, Result<Bytes, ServiceError>> {
        Box::pin(async move {
            let LeaderRequest::Documents { tenant, request: DocumentsRequest::Dashboards(request) } =
                call.json()?;
            let (cluster, shard) = (self.node.state.cluster()?, call.leader_shard()?);
            let cached = Arc::clone(self.stores.lock().entry(shard).or_default());
            let mut cached = cached.lock().await;
            let leadership = cluster.leadership(shard).ok_or(ServiceError::NotLeader)?;
            let store = match cached.take().filter(|store| store.is_current(leadership)) {
                Some(store) => store,
                None => ShardStore::open(cluster, leadership).await?,
            };
            Ok(self.execute(cached.insert(store), &tenant, request).await?)
        })
    }
}

#[cfg(test)]
mod tests {
    use saturn_cluster::encode_json;

    use super::*;

    #[test]
    fn requests_keep_their_released_encoding() {
        let set = r#"{"Set":{"dashboard":{"uid":"u","title":"t","tags":[],"document":{"version":0,"at":0,"by":"b","text":"x"}},"based_on":1}}"#;
        for request in [
            r#""List""#,
            r#"{"Show":{"uid":"u","version":null}}"#,
            r#"{"Delete":{"uid":"u","by":"b"}}"#,
            r#"{"Versions":"u"}"#,
            set,
        ] {
            let json = format!(r#"{{"Desk":{{"tenant":"a","request":{{"Dashboards":{request}}}}}}}"#);
            assert_eq!(encode_json(&serde_json::from_str::<LeaderRequest>(&json).expect("valid")), json);
        }
    }
}
