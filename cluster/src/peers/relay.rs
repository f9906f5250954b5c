//! Sends Raft messages, proposals and service requests to a node, through a third one if the direct link is cut.
//!
//! Samples are not relayed: a node that reaches a quorum reads and writes without the remaining replicas.

use bytes::Bytes;
use saturn_proto::peer::relay_request::Call;
use saturn_proto::peer::{RelayReply, RelayRequest};
use saturn_ring::NodeId;
use tonic::Status;

use crate::peers::rpc_auth::RpcClient;

/// The way to a node.
pub(crate) enum Route {
    Direct(RpcClient),
    Relayed { relay: RpcClient, cluster: Bytes, target: NodeId },
}

impl Route {
    /// Returns a reply in which only the field for `call` is set.
    pub(crate) async fn send(&mut self, call: Call) -> Result<RelayReply, Status> {
        let client = match self {
            Self::Direct(client) => client,
            Self::Relayed { relay, cluster, target } => {
                let request =
                    RelayRequest { cluster: cluster.clone(), target: target.to_string(), call: Some(call) };
                return Ok(relay.relay(request).await?.into_inner());
            }
        };

        let mut reply = RelayReply::default();
        match call {
            Call::Raft(request) => reply.raft = Some(client.raft(request).await?.into_inner()),
            Call::Propose(request) => reply.propose = Some(client.propose(request).await?.into_inner()),
            Call::Ask(request) => reply.ask = Some(client.ask(request).await?.into_inner()),
        }
        Ok(reply)
    }
}
