//! Handles the requests that other nodes send to this node as a shard leader, and runs the background tasks.

use std::sync::Arc;

use bytes::Bytes;
use futures::future::BoxFuture;
use prost::Message;
use saturn_cluster::{Leadership, Service, ServiceError, ServiceRequest};
use saturn_model::{ShardId, TenantId};

use crate::aggregate_writer;
use crate::aggregation::messages::AGGREGATION_REQUEST_PREFIX;
use crate::batch_builder::evict_idle_fingerprints;
use crate::deltas::journal;
use crate::error::IngestError;
use crate::leader_state::{LeaderCache, groups};
use crate::pushgateway::{self, GroupChange};
use crate::rpc::{GROUP_REQUEST_PREFIX, LeaderRequest, REQUEST_PREFIX, encode};
use crate::state::Ingest;
use crate::writer::TenantWriter;

impl Ingest {
    /// Runs the background tasks of the write path. Never returns.
    #[inline(never)]
    pub fn run(self) -> BoxFuture<'static, ()> {
        Box::pin(async move {
            tokio::join!(
                self.admission.adapt(),
                evict_idle_fingerprints(&self.fingerprints),
                self.leaders.evict_idle(),
                journal::expire(&self),
                pushgateway::keep_alive(&self),
                aggregate_writer::write_outputs(&self),
            );
        })
    }
}

impl Service for Ingest {
    fn handle(self: Arc<Self>, request: ServiceRequest) -> BoxFuture<'static, Result<Bytes, ServiceError>> {
        Box::pin(async move {
            let serving = self.state.serving().map_err(ServiceError::failed)?;
            let lead = serving.cluster.leadership(request.leader_shard()?).ok_or(ServiceError::NotLeader)?;
            let handling =
                self.workers.clone().spawn(async move { handle_as_leader(&self, lead, &request.body).await });
            handling.await.map_err(ServiceError::failed)?.map_err(|error| ServiceError::failed(error.message))
        })
    }

    fn changes_often(&self, key: &str) -> bool {
        key.starts_with(journal::KEY_PREFIX) || key.starts_with(groups::KEY_PREFIX)
    }

    fn entries_restored(&self, _shard: ShardId) {
        self.leaders.groups.reload();
    }

    fn tenant_deleted(&self, tenant: &TenantId) {
        self.leaders.forget(tenant);
        self.aggregator.led.forget(tenant);
    }
}

fn decode<M: Message + Default>(bytes: &[u8]) -> Result<M, IngestError> {
    M::decode(bytes).map_err(IngestError::unavailable)
}

async fn handle_as_leader(ingest: &Ingest, lead: Leadership, body: &[u8]) -> Result<Bytes, IngestError> {
    let LeaderCache { totals, pairs, groups } = &*ingest.leaders;
    if let Some(body) = body.strip_prefix(AGGREGATION_REQUEST_PREFIX) {
        return Ok(aggregate_writer::add(ingest, body)?.into());
    }
    if let Some(body) = body.strip_prefix(GROUP_REQUEST_PREFIX) {
        let change: GroupChange = decode(body)?;
        let writer =
            TenantWriter::new(ingest, &TenantId::new(&change.tenant).map_err(IngestError::unavailable)?)?;
        return Ok(groups.apply(&writer, lead, change).await?.encode_to_vec().into());
    }
    let ((tenant, request), extension): ((TenantId, LeaderRequest<'_>), _) =
        postcard::take_from_bytes(body.strip_prefix(REQUEST_PREFIX).unwrap_or_default())
            .map_err(IngestError::unavailable)?;
    let writer = TenantWriter::new(ingest, &tenant)?;
    match request {
        LeaderRequest::Add(deltas) => {
            encode(&[], &totals.add(&writer, lead, (deltas, decode(extension)?)).await?, &())
        }
        LeaderRequest::Elect(report) => {
            let (election, verdicts) =
                pairs.handle_report(&writer, lead, (report, decode(extension)?)).await?;
            encode(&[], &election, &verdicts)
        }
    }
}
