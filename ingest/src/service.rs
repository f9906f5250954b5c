//! Handles the requests that other nodes send to this node as a shard leader.

use std::sync::Arc;

use bytes::Bytes;
use futures::future::BoxFuture;
use saturn_cluster::{Leadership, Service, ServiceError, ServiceRequest};
use saturn_model::TenantId;

use crate::error::IngestError;
use crate::leader_state::LeaderCache;
use crate::rpc::{LeaderRequest, REQUEST_PREFIX};
use crate::state::Ingest;
use crate::writer::TenantWriter;

impl Service for Ingest {
    fn handle(self: Arc<Self>, request: ServiceRequest) -> BoxFuture<'static, Result<Bytes, ServiceError>> {
        Box::pin(async move {
            let failed = |error: IngestError| ServiceError::failed(error.message);
            let body = request.body.strip_prefix(REQUEST_PREFIX).unwrap_or_default();
            let (tenant, decoded): (TenantId, LeaderRequest) =
                postcard::from_bytes(body).map_err(ServiceError::failed)?;
            let writer = TenantWriter::new(&self, &tenant).map_err(failed)?;
            let leadership =
                writer.serving.cluster.leadership(request.leader_shard()?).ok_or(ServiceError::NotLeader)?;
            let handling = self.workers.spawn(handle_as_leader(writer, leadership, decoded));
            handling.await.map_err(ServiceError::failed)?.map_err(failed)
        })
    }

    fn tenant_deleted(&self, tenant: &TenantId) {
        self.leaders.forget(tenant);
    }
}

async fn handle_as_leader(
    writer: TenantWriter,
    leadership: Leadership,
    request: LeaderRequest,
) -> Result<Bytes, IngestError> {
    let LeaderCache { totals, elections } = &*writer.ingest.leaders;
    let response = match request {
        LeaderRequest::Add(deltas) => postcard::to_allocvec(&totals.add(&writer, leadership, deltas).await?),
        LeaderRequest::Elect(report) => {
            postcard::to_allocvec(&elections.handle_report(&writer, leadership, report).await?)
        }
    };
    response.map(Bytes::from).map_err(IngestError::unavailable)
}
