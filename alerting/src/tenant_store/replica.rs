//! Reads a tenant store from this node's replica when its shard has no quorum, and therefore no leader.

use std::sync::Arc;

use saturn_model::TenantId;
use saturn_cluster::services::shard_store::ShardStore;
use saturn_api::{ApiError, Warnings};

use super::TenantStore;
use crate::Alerting;
use crate::rpc::{ReadConsistency, Reply, TenantRequest};
use crate::stored::tenant_shard;



impl Alerting {
    /// Sends a read-only request to a tenant store. A warning says if a replica responded.
    pub(crate) async fn read_tenant_store(
        self: &Arc<Self>,
        tenant: &TenantId,
        request: TenantRequest,
        consistency: ReadConsistency,
    ) -> Result<(Reply, Warnings), ApiError> {
        let (cluster, shard) = (self.state.cluster()?, tenant_shard(tenant, self.shards(tenant)?));
        let Some(lead) =
            cluster.read_only_access(shard).filter(|_| consistency == ReadConsistency::LeaderOrReplica)
        else {
            return Ok((self.call_tenant_store(tenant, request).await?, Warnings::default()));
        };
        let store = Arc::new(ShardStore::new(Arc::clone(self), cluster.clone(), lead));
        let tenant_store = TenantStore::open(store, tenant.clone()).map_err(ApiError::unavailable)?;
        let reply = tenant_store.handle(request).await.map_err(ApiError::unavailable)?;
        let warning = format!("shard {shard} has no quorum: the answer may lack the last changes");
        Ok((reply, Warnings { missing: vec![warning], ..Warnings::default() }))
    }
}
