//! Aggregation pushdown: a node that holds the shards computes a partial aggregate, and returns groups
//! instead of samples.

use std::collections::BTreeSet;
use std::time::Duration;

use bytes::Bytes;
use futures::{StreamExt as _, TryStreamExt as _, stream};
use saturn_cluster::{Cluster, PeerResponse};
use saturn_model::{QueryWindows, Selection, ShardId};
use saturn_promql::{PartialAggregate, SelectorAggregate};
use saturn_proto::peer;
use saturn_replication::{ReadPosition, ReplicaPosition};
use saturn_ring::NodeId;
use serde::{Deserialize, Serialize};
use tracing::{Instrument as _, info_span};

/// Chunk size of a response.
const CHUNK_BYTES: usize = 1 << 20;
/// Larger requests are decoded on a blocking thread.
const INLINE_BYTES_MAX: usize = 16 << 10;

/// A request to aggregate the selected series of some shards.
#[derive(Serialize, Deserialize)]
pub(crate) struct PushdownRequest {
    pub(crate) selection: Selection,
    /// The evaluation windows of the selection, which it does not serialize itself.
    pub(crate) windows: Option<QueryWindows>,
    pub(crate) aggregate: SelectorAggregate,
    pub(crate) shards: BTreeSet<ShardId>,
    pub(crate) series_max: usize,
    /// Version of the member list by which the shards were chosen.
    pub(crate) members: u64,
    pub(crate) age_max: Duration,
    /// The tenant's shuffle shard size for writes, if other nodes aggregate some of its shards. The request
    /// fails if it finds a series in a shard that writes would not choose.
    #[serde(default)]
    pub(crate) written_shards: Option<u16>,
    /// The number of shards in the generation to which `written_shards` applies.
    #[serde(default)]
    pub(crate) cluster_shards: u16,
}

/// The partial aggregate of a [`PushdownRequest`].
#[derive(Serialize, Deserialize)]
struct PushdownResponse {
    /// The nodes whose replicas were read.
    nodes: BTreeSet<NodeId>,
    groups: Vec<u8>,
    /// Confirms the check of [`PushdownRequest::written_shards`]. Version 0.2.0 does not check, and its
    /// responses fail to decode for lack of this field. It must stay behind the others, where that version
    /// ignores it.
    written_shards: Option<u16>,
    /// The process, time and epochs of the position of each of `nodes`.
    positions: Vec<Option<[u64; 3]>>,
}

/// Has another node compute a partial aggregate. `None` means that the shards must be read normally.
pub(crate) async fn call(
    cluster: &Cluster,
    node: &NodeId,
    request: &PushdownRequest,
    position: Option<&ReadPosition>,
) -> Option<PartialAggregate> {
    let query = peer::QueryRequest { part: serde_json::to_vec(request).ok()?.into(), ..Default::default() };
    let call = cluster.forward_query(node, query).instrument(info_span!("aggregation pushdown", %node));
    let PeerResponse { status, body } = call.await?;
    if status != 200 {
        return None;
    }
    let body: Vec<Bytes> = body.try_collect().await.ok()?;
    let PushdownResponse { nodes, groups, written_shards, positions } =
        postcard::from_bytes(&body.concat()).ok()?;
    if written_shards != request.written_shards || positions.len() != nodes.len() {
        return None;
    }
    if let Some(position) = position {
        for (node, read_at) in nodes.into_iter().zip(positions) {
            position.add_node(
                node,
                read_at.map(|[process, at_us, epochs]| ReplicaPosition { process, at_us, epochs }),
            );
        }
    }
    PartialAggregate::from_bytes(&groups, &request.aggregate)
}

/// Decodes a request. Regular expressions can take long to compile, so that happens off the async threads.
pub(crate) async fn decode(request: Bytes) -> Option<PushdownRequest> {
    // The operators are encoded as "regex" and "not_regex".
    let is_quick =
        request.len() <= INLINE_BYTES_MAX && !std::str::from_utf8(&request).ok()?.contains("regex\"");
    let decode = move || serde_json::from_slice::<PushdownRequest>(&request);
    let mut request =
        if is_quick { decode() } else { tokio::task::spawn_blocking(decode).await.ok()? }.ok()?;
    request.selection.windows = request.windows;
    Some(request)
}

/// Encodes the response to a request.
pub(crate) fn respond(
    request: &PushdownRequest,
    position: &ReadPosition,
    groups: &PartialAggregate,
) -> Option<PeerResponse> {
    let read = position.nodes_read();
    let numbers = |ReplicaPosition { process, at_us, epochs }| [process, at_us, epochs];
    let response = PushdownResponse {
        positions: read.values().map(|position| position.map(numbers)).collect(),
        nodes: read.into_keys().collect(),
        groups: groups.to_bytes(),
        written_shards: request.written_shards,
    };
    let bytes = Bytes::from(postcard::to_allocvec(&response).ok()?);
    let chunks = (0..bytes.len()).step_by(CHUNK_BYTES);
    let chunks: Vec<_> = chunks.map(|at| Ok(bytes.slice(at..bytes.len().min(at + CHUNK_BYTES)))).collect();
    Some(PeerResponse { status: 200, body: stream::iter(chunks).boxed() })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn version_0_2_0_reads_new_responses_and_its_unchecked_ones_are_rejected() {
        type Released = (BTreeSet<NodeId>, Vec<u8>);
        let released: Released = (BTreeSet::new(), vec![1, 2]);
        let response = PushdownResponse {
            nodes: BTreeSet::new(),
            groups: vec![1, 2],
            written_shards: Some(8),
            positions: Vec::new(),
        };
        assert_eq!(postcard::from_bytes(&postcard::to_allocvec(&response).unwrap()), Ok(released.clone()));
        assert!(
            postcard::from_bytes::<PushdownResponse>(&postcard::to_allocvec(&released).unwrap()).is_err()
        );
    }
}
