//! The [`Peers`] trait, through which the coordinator calls replicas.

use saturn_model::{Selection, ShardHashes, ShardId, TenantId};
use saturn_ring::{NodeId, Placement};
use tokio::sync::mpsc;

use crate::SelectSink;
use crate::requests::{
    AppendRequest, BatchReply, CardinalityReply, CardinalityRequest, CompareReply, CompareRequest,
    LabelsRequest, LabelsResponse, PeerError, PositionRecorder, ReplicaChanges, ReplicaPosition, Replies,
    SelectRequest,
};

/// Calls to replicas, including this node's own. The caller handles timeouts: a call may take any time, and must
/// stop when its future is dropped.
pub trait Peers: Send + Sync + 'static {
    /// Stores batches. One reply per batch, in order; a batch is stored durably before its reply says so.
    fn append(
        &self,
        to: &NodeId,
        request: AppendRequest,
    ) -> impl Future<Output = Result<Vec<BatchReply>, PeerError>> + Send;

    /// Reads series. The sink receives one reply per shard as soon as that shard is complete, and size
    /// updates while the reply grows. The replica's position goes to `positions` before any reply.
    fn select(
        &self,
        to: &NodeId,
        request: SelectRequest,
        sink: SelectSink,
        positions: &PositionRecorder,
    ) -> impl Future<Output = Result<(), PeerError>> + Send;

    /// Reads label names, values or sets. One reply per shard goes to `replies`, small ones together. The
    /// replica's position goes to `positions` before any reply.
    fn labels(
        &self,
        to: &NodeId,
        request: LabelsRequest,
        replies: mpsc::Sender<Replies<LabelsResponse>>,
        positions: &PositionRecorder,
    ) -> impl Future<Output = Result<(), PeerError>> + Send;

    /// Compares shards with another replica.
    fn compare(
        &self,
        to: &NodeId,
        request: &CompareRequest,
    ) -> impl Future<Output = Result<CompareReply, PeerError>> + Send;

    /// Counts the series of some shards.
    fn cardinality(
        &self,
        to: &NodeId,
        request: CardinalityRequest,
    ) -> impl Future<Output = Result<CardinalityReply, PeerError>> + Send;

    /// Returns the earliest timestamp at which samples of these tenants were added or removed since an
    /// earlier position of the replica.
    fn changes(
        &self,
        to: &NodeId,
        tenants: &[TenantId],
        since: Option<ReplicaPosition>,
    ) -> impl Future<Output = Result<ReplicaChanges, PeerError>> + Send;

    /// Frees the space of deleted samples.
    fn clean_tombstones(&self, to: &NodeId) -> impl Future<Output = Result<(), PeerError>> + Send;

    /// Sends this node's placement to one that has an older one. It is durable there before this returns.
    fn push_placement(
        &self,
        to: &NodeId,
        placement: &Placement,
    ) -> impl Future<Output = Result<(), PeerError>> + Send;

    /// Returns the local replica's hashes for the selected time range, without reading samples.
    fn local_hashes(&self, shard: ShardId, selection: &Selection) -> ShardHashes;

    /// Like [`Self::local_hashes`], summed over shards.
    fn local_summed_hashes(&self, shards: &[ShardId], selection: &Selection) -> ShardHashes;

    /// Whether traffic to the node stays in this node's zone.
    fn is_in_same_zone(&self, node: &NodeId) -> bool {
        let _ = node;
        false
    }

    /// Returns whether the node seems to be alive. This only influences the order in which nodes are called.
    fn is_alive(&self, node: &NodeId) -> bool;

    /// Whether the node is too busy to serve its own clients in time.
    fn is_overloaded(&self, node: &NodeId) -> bool {
        let _ = node;
        false
    }
}
