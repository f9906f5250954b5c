//! Reads a tenant store from this node's replica when its shard has no quorum, and therefore no leader.

use std::sync::Arc;

use saturn_api::ApiError;
use saturn_cluster::store::{ShardStore, StoreError};
use saturn_cluster::{CallError, Reply};
use saturn_model::{TenantId, work};
use saturn_ruler::alertmanager::notifier::AlertSource;
use serde::de::DeserializeOwned;

use crate::rpc::TenantRequest;
use crate::tenant_store::TenantStore;
use crate::tenant_store::context::NotificationContext;

/// The nodes that may serve a read of a tenant store.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ReadConsistency {
    /// Only the leader of its shard.
    Leader,
    /// The leader, or this node's replica if the shard has no quorum.
    LeaderOrReplica,
}

/// Sends a read-only request to a tenant store.
pub(crate) async fn read_tenant_store<T: DeserializeOwned>(
    context: &Arc<NotificationContext>,
    tenant: &TenantId,
    request: TenantRequest,
    consistency: ReadConsistency,
) -> Result<T, ApiError> {
    let serving = context.client.state.serving()?;
    let replica = ShardStore::without_quorum(&serving.cluster, serving.tenant_shard(tenant));
    let Some((store, _)) = replica.filter(|_| consistency == ReadConsistency::LeaderOrReplica) else {
        return Ok(context.client.call_tenant_store(tenant, request).await??);
    };
    let unavailable = |error: StoreError| ApiError::unavailable(error.to_string());
    let tenant_store =
        work::unmetered(|| TenantStore::open(Arc::clone(context), Arc::new(store), tenant.clone()))
            .map_err(unavailable)?;
    let response = Arc::new(tenant_store).handle(request, AlertSource::Client).await.map_err(unavailable)?;
    let Reply(outcome) = serde_json::from_slice(&response).map_err(CallError::from)?;
    Ok(outcome?)
}
