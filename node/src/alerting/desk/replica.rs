//! Reads a tenant store from this node's replica when its shard has no quorum, and therefore no leader.

use std::sync::Arc;

use saturn_model::TenantId;

use super::Desk;
use crate::alerting::Alerting;
use crate::alerting::ledger::Ledger;
use crate::alerting::questions::{Reply, Request, Source};
use crate::alerting::stored::desk_shard;
use crate::api::answer::Warnings;
use crate::api::error::ApiError;

impl Alerting {
    /// Sends a read-only request to a tenant store. A warning says if a replica responded.
    pub(in crate::alerting) async fn read_desk(
        self: &Arc<Self>,
        tenant: &TenantId,
        request: Request,
        source: Source,
    ) -> Result<(Reply, Warnings), ApiError> {
        let (cluster, shard) = (self.now.cluster()?, desk_shard(tenant, self.shards(tenant)?));
        let Some(lead) = cluster.stand_in(shard).filter(|_| source == Source::OwnerOrReplica) else {
            return Ok((self.ask_desk(tenant, request).await?, Warnings::default()));
        };
        let ledger = Arc::new(Ledger::new(Arc::clone(self), cluster.clone(), lead));
        let desk = Desk::open(ledger, tenant.clone()).map_err(ApiError::unavailable)?;
        let reply = desk.answer(request).await.map_err(ApiError::unavailable)?;
        let warning = format!("shard {shard} has no quorum: the answer may lack the last changes");
        Ok((reply, Warnings { missing: vec![warning], ..Warnings::default() }))
    }
}
