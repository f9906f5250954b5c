//! Forwards a query to another member, streams its response, and detects when waiting for it is futile.

use std::collections::BTreeSet;
use std::time::Duration;

use bytes::Bytes;
use futures::future::{BoxFuture, join_all};
use futures::{StreamExt as _, TryStreamExt as _, stream};
use saturn_model::ShardId;
use saturn_proto::peer;
use saturn_ring::{NodeId, ShardRecord};

use crate::handle::Cluster;
use crate::services::queries::PeerResponse;

/// The interval at which a node that has not responded yet is probed, and the timeout of each probe.
const PROBE_INTERVAL: Duration = Duration::from_millis(500);
/// The interval at which a node that serves another node's query probes the replicas. A query can meet such a node twice:
/// when it is forwarded, and for a scan.
const REPLICA_PROBE_INTERVAL: Duration = Duration::from_millis(250);

impl Cluster {
    /// Forwards a query to another member. Returns `None` if that member does not respond, in which case
    /// another one can serve the query.
    #[inline(never)]
    pub fn forward_query<'a>(
        &'a self,
        node: &'a NodeId,
        query: peer::QueryRequest,
    ) -> BoxFuture<'a, Option<PeerResponse>> {
        Box::pin(async move {
            let placement = self.leader_client().ok()?.placement.load();
            let address = self.0.view.borrow().member(node)?.member.grpc_addr;
            let cluster = Bytes::copy_from_slice(placement.cluster.0.as_bytes());
            let mut client = self.0.connections.reader(address);
            let query = peer::QueryRequest { cluster, ..query };
            let forwarding = async {
                let mut pieces = client.query(query).await.ok()?.into_inner();
                let first = pieces.message().await.ok()??;
                Some((first, pieces))
            };
            // A query may legitimately take long, so probes distinguish it from a node that hangs.
            let hanging = async { while self.probe_later(node).await.is_some() {} };
            let (first, others) = tokio::select! {
                response = forwarding => response?,
                () = hanging => return None,
            };
            let status = u16::try_from(first.status).ok()?;
            let others = others.map_ok(|piece| piece.body).map_err(|error| error.message().to_owned());
            Some(PeerResponse { status, body: stream::iter([Ok(first.body)]).chain(others).boxed() })
        })
    }

    /// Returns when another member waits for its disk, and this node does not.
    #[inline(never)]
    pub fn until_disk_stalls<'a>(&'a self, node: &'a NodeId) -> BoxFuture<'a, ()> {
        Box::pin(async move {
            loop {
                let is_stalled = self.probe_later(node).await.is_some_and(|reply| reply.is_disk_stalled);
                if is_stalled && !self.0.peer_health.disk().probes().is_slow() {
                    return;
                }
            }
        })
    }

    /// Returns when this node cannot reach a quorum of one of these shards that it stores. Heartbeats and keepalives
    /// need several seconds to notice that.
    #[inline(never)]
    pub fn until_cut_off<'a>(&'a self, shards: &'a [ShardId]) -> BoxFuture<'a, ()> {
        Box::pin(async move {
            loop {
                tokio::time::sleep(REPLICA_PROBE_INTERVAL).await;
                if !self.reaches_quorums(shards).await {
                    return;
                }
            }
        })
    }

    async fn reaches_quorums(&self, shards: &[ShardId]) -> bool {
        let Ok(client) = self.leader_client() else { return false };
        let placement = client.placement.load();
        let records = shards.iter().filter_map(|shard| placement.record(*shard));
        let own = Vec::from_iter(records.filter(|record| record.readers().any(|node| node == self.id())));

        let replicas = BTreeSet::from_iter(own.iter().flat_map(|record| record.readers()));
        let probes = replicas.into_iter().map(|node| async move {
            let responds = node == self.id() || self.probe(node).await.is_some();
            responds.then_some(node)
        });
        let reachable = BTreeSet::from_iter(join_all(probes).await.into_iter().flatten());

        let has_quorum = |record: &ShardRecord| {
            record.readers().filter(|node| reachable.contains(node)).count() >= record.quorum()
        };
        own.into_iter().all(has_quorum)
    }

    async fn probe_later(&self, node: &NodeId) -> Option<peer::ChangesReply> {
        tokio::time::sleep(PROBE_INTERVAL).await;
        self.probe(node).await
    }

    /// Sends a request that needs no work. Returns `None` without a timely response.
    async fn probe(&self, node: &NodeId) -> Option<peer::ChangesReply> {
        let placement = self.leader_client().ok()?.placement.load();
        let address = self.0.view.borrow().member(node)?.member.grpc_addr;
        let cluster = Bytes::copy_from_slice(placement.cluster.0.as_bytes());

        let mut client = self.0.connections.reader(address);
        let probing = client.changes(peer::ChangesRequest { cluster, ..Default::default() });
        Some(tokio::time::timeout(PROBE_INTERVAL, probing).await.ok()?.ok()?.into_inner())
    }
}
