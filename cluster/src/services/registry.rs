//! Passes opaque requests between nodes to the services outside this crate that handle them, such as
//! alerting.

use bytes::Bytes;
use saturn_model::ShardId;
use tokio::sync::{mpsc, oneshot};

use crate::metadata::leader_client::LeaderClient;
use crate::metadata::raft::{GroupId, ProposeError};

/// A request from a node, possibly this one, to a service on this node.
#[derive(Debug)]
pub struct ServiceRequest {
    /// The shard whose leader must handle the request. With `None`, any node can.
    pub shard: Option<ShardId>,
    /// The encoded request.
    pub body: Bytes,
    /// Receives the response, or the reason why the service is unavailable.
    pub response: oneshot::Sender<Result<Bytes, String>>,
}

/// Passes a request to this node's services. Fails if it is for a shard that this node does not lead.
pub(crate) async fn dispatch(
    leader_client: &LeaderClient,
    service_requests: &mpsc::Sender<ServiceRequest>,
    shard: Option<ShardId>,
    body: Bytes,
) -> Result<Bytes, ProposeError> {
    if let Some(shard) = shard {
        let status = leader_client.groups.status(GroupId::from(shard));
        if status.as_ref().is_none_or(|status| !status.is_leader) {
            let leader = status.and_then(|status| status.leader);
            return Err(ProposeError::NotLeader(leader_client.groups.name_of(leader)));
        }
    }
    let (response, receiver) = oneshot::channel();
    let ended = || ProposeError::Unavailable("this node is stopping".to_owned());
    service_requests.send(ServiceRequest { shard, body, response }).await.map_err(|_| ended())?;
    receiver.await.map_err(|_| ended())?.map_err(ProposeError::Unavailable)
}
