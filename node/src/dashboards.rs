//! Dashboards in Grafana's JSON format, and the link templates of graphs.
//!
//! `api.rs` forwards each request to the leader of the tenant's shard, where `store.rs` handles it.

pub(crate) mod api;
mod built_in;
mod links;
mod responses;
mod store;

use std::collections::BTreeSet;
use std::sync::Arc;

use bytes::Bytes;
use saturn_api::{ApiError, Warnings, WorkPool};
use saturn_cluster::documents::Documents;
use saturn_cluster::store::{ShardStore, StoreError};
use saturn_cluster::{CallError, Json, LeaderMap, NodeContext, Reply, Service, ServiceCall, ServiceResult};
use saturn_model::{TenantId, TimestampMs};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use store::DashboardRequest;

use crate::dashboards::built_in::BUILT_IN;
use crate::dashboards::store::{Dashboard, DashboardStore};

const SERVICE: Service = Service::new("dashboards");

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
    pool: WorkPool,
    /// One lock for each tenant with requests in progress.
    locks: LeaderMap<TenantId, ()>,
}

impl Dashboards {
    /// Creates and registers the service.
    pub(crate) fn new(node: NodeContext, pool: WorkPool) -> Arc<Self> {
        let this = Arc::new(Self { locks: node.services.leader_map(), node, pool });
        this.node.services.declare(&store::ENTRIES);
        this.node.services.register(SERVICE, &this, Self::handle);
        this
    }

    /// The uids of the tenant's dashboards and of the built-in ones.
    pub(crate) async fn uids(&self, tenant: &TenantId) -> Result<BTreeSet<String>, ApiError> {
        let own: Vec<Dashboard> = self.call(tenant, DashboardRequest::List).await?;
        Ok(own
            .into_iter()
            .map(|own| own.uid)
            .chain(BUILT_IN.iter().map(|built_in| built_in.uid.clone()))
            .collect())
    }

    /// The JSON of a dashboard, as it was stored.
    pub(crate) async fn json(&self, tenant: &TenantId, uid: &str) -> Result<serde_json::Value, ApiError> {
        let reply =
            self.call_leader(tenant, DashboardRequest::Show { uid: uid.to_owned(), version: None }).await?;
        let (text, _) = api::stored_or_built_in(reply, uid, None)?;
        serde_json::from_str(&text).map_err(|error| ApiError::internal(error.to_string()))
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
        let is_change = matches!(
            request,
            DashboardRequest::Set { .. }
                | DashboardRequest::Delete { .. }
                | DashboardRequest::SetLinks { .. }
        );
        if let Some(error) = serving.coordinator.tenant(tenant).standby_error().filter(|_| is_change) {
            return Err(ApiError::conflict(error));
        }
        let request = LeaderRequest::Documents {
            tenant: tenant.clone(),
            request: DocumentsRequest::Dashboards(request),
        };
        Ok(serving.cluster.call_leader_json(SERVICE, serving.tenant_shard(tenant), &request).await?)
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

    async fn handle(self: Arc<Self>, Json(request): Json<LeaderRequest>, call: ServiceCall) -> ServiceResult {
        let LeaderRequest::Documents { tenant, request: DocumentsRequest::Dashboards(request) } = request;
        let _one_at_a_time = self.locks.lock_or_create(call.leadership()?, tenant.clone(), || ()).await;
        let store = ShardStore::open(self.node.state.cluster()?, call.leadership()?).await?;
        let (this, own) = (Arc::clone(&self), tenant.clone());
        Ok(self.pool.run(&tenant, async move { this.execute(&store, &own, request).await }).await?)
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
