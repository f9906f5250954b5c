//! Ingestion state that one node must hold for the whole cluster, because clients write to any node: the
//! running totals of deltas, and the elected replica of each HA pair.
//!
//! That node is the leader of a shard's Raft group, so a majority confirms at most one.

pub(super) mod cache;
pub(super) mod deltas;
mod election;
pub(super) mod fleet;
pub(super) mod ha_tracker;
pub(super) mod inventory;
pub(super) mod rollout;
mod total;

use bytes::Bytes;
use saturn_model::{Fingerprint, ShardId, TenantId};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use crate::leader_state::LeaderCache;
use super::Ingest;
use super::writer::{IngestError, TenantWriter};


/// The prefix of these requests. They are encoded with postcard; all other service requests are JSON.
pub(crate) const PREFIX: &[u8] = b"ingest 1\n";

#[derive(Serialize, Deserialize)]
enum LeaderRequest {
    Add(deltas::AddDeltas),
    Elect(ha_tracker::ReplicaReport),
    /// JSON, like its answer: heartbeats get new fields.
    Fleet(String),
}

/// Sends a request to the leader of the shard of `key`. A request may be delivered twice.
async fn call_leader<A: DeserializeOwned>(
    writer: &TenantWriter,
    key: Fingerprint,
    request: &LeaderRequest,
) -> Result<A, IngestError> {
    let request = postcard::to_extend(&(&writer.tenant.id, request), PREFIX.to_vec())
        .map_err(IngestError::unavailable)?;
    let response = writer
        .serving
        .cluster
        .call_leader(key.shard(writer.tenant.write_shards.cluster_shards()), request.into())
        .await;
    postcard::from_bytes(&response.map_err(IngestError::unavailable)?).map_err(IngestError::unavailable)
}

/// Handles a request as the leader of a shard.
pub(crate) async fn handle(
    ingest: &Ingest,
    shard: Option<ShardId>,
    question: &[u8],
) -> Result<Bytes, String> {
    let (tenant, question): (TenantId, LeaderRequest) =
        postcard::from_bytes(question).map_err(|error| error.to_string())?;
    let writer = TenantWriter::new(ingest, &tenant).map_err(|refused| refused.message)?;
    let lead = writer.serving.cluster.leaderships().into_iter().find(|lead| Some(lead.shard) == shard);
    let lead = lead.ok_or("another node leads the shard now")?;
    let handling = async move {
        let LeaderCache { totals, elections, .. } = &*writer.ingest.leaders;
        let response = match question {
            LeaderRequest::Add(addition) => {
                postcard::to_allocvec(&totals.add(&writer, lead, addition).await?)
            }
            LeaderRequest::Fleet(request) => {
                postcard::to_allocvec(&fleet::answer(&writer, lead, &request).await?)
            }
            LeaderRequest::Elect(report) => {
                postcard::to_allocvec(&elections.handle_report(&writer, lead, report).await?)
            }
        };
        response.map(Bytes::from).map_err(IngestError::unavailable)
    };
    ingest
        .workers
        .spawn(handling)
        .await
        .map_err(|error| error.to_string())?
        .map_err(|refused| refused.message)
}
