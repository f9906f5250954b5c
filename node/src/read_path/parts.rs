//! Aggregation pushdown: a node that holds the shards computes a partial aggregate, and returns groups
//! instead of samples.

use std::collections::BTreeSet;
use std::time::Duration;

use bytes::Bytes;
use futures::{StreamExt as _, TryStreamExt as _, stream};
use saturn_cluster::{Cluster, PeerAnswer};
use saturn_model::{Selection, ShardId, Windows};
use saturn_promql::{PartialGroups, SelectorAggregate};
use saturn_proto::peer;
use saturn_replication::Moment;
use saturn_ring::NodeId;
use serde::{Deserialize, Serialize};
use tracing::{Instrument as _, info_span};

/// Chunk size of a response.
const PIECE_BYTES: usize = 1 << 20;

/// A request to aggregate the selected series of some shards.
#[derive(Serialize, Deserialize)]
pub(crate) struct Part {
    pub(crate) selection: Selection,
    /// The evaluation windows of the selection, which it does not serialize itself.
    pub(crate) windows: Option<Windows>,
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
}

/// The partial aggregate of a [`PushdownRequest`].
#[derive(Serialize, Deserialize)]
struct Found {
    /// The nodes whose replicas were read.
    nodes: BTreeSet<NodeId>,
    groups: Vec<u8>,
    /// Confirms the check of [`PushdownRequest::written_shards`]. Version 0.2.0 does not check, and its
    /// responses fail to decode for lack of this field. It must stay behind the others, where that version
    /// ignores it.
    written_shards: Option<u16>,
}

/// Has another node compute a partial aggregate. `None` means that the shards must be read normally.
pub(crate) async fn ask(
    cluster: &Cluster,
    node: &NodeId,
    part: &Part,
    moment: Option<&Moment>,
) -> Option<PartialGroups> {
    let query = peer::QueryRequest { part: serde_json::to_vec(part).ok()?.into(), ..Default::default() };
    let asking = cluster.query(node, query).instrument(info_span!("aggregate where the samples are", %node));
    let PeerAnswer { status, body } = asking.await?;
    if status != 200 {
        return None;
    }
    let body: Vec<Bytes> = body.try_collect().await.ok()?;
    let Found { nodes, groups, written_shards } = postcard::from_bytes(&body.concat()).ok()?;
    if written_shards != part.written_shards {
        return None;
    }
    if let Some(moment) = moment {
        moment.note(nodes);
    }
    PartialGroups::from_bytes(&groups, &part.aggregate)
}

/// Encodes the response to a request.
pub(crate) fn answer(part: &Part, moment: &Moment, groups: &PartialGroups) -> Option<PeerAnswer> {
    let found =
        Found { nodes: moment.read(), groups: groups.to_bytes(), written_shards: part.written_shards };
    let bytes = Bytes::from(postcard::to_allocvec(&found).ok()?);
    let pieces = (0..bytes.len()).step_by(PIECE_BYTES);
    let pieces: Vec<_> = pieces.map(|at| Ok(bytes.slice(at..bytes.len().min(at + PIECE_BYTES)))).collect();
    Some(PeerAnswer { status: 200, body: stream::iter(pieces).boxed() })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn version_0_2_0_reads_new_responses_and_its_unchecked_ones_are_rejected() {
        type Released = (BTreeSet<NodeId>, Vec<u8>);
        let released: Released = (BTreeSet::new(), vec![1, 2]);
        let found = Found { nodes: BTreeSet::new(), groups: vec![1, 2], written_shards: Some(8) };
        assert_eq!(postcard::from_bytes(&postcard::to_allocvec(&found).unwrap()), Ok(released.clone()));
        assert!(postcard::from_bytes::<Found>(&postcard::to_allocvec(&released).unwrap()).is_err());
    }
}
