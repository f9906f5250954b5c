//! Calls to a service on a shard leader or on members, which may be this node.

use std::time::Duration;

use bytes::Bytes;
use futures::future::BoxFuture;
use prost::Message;
use saturn_model::ShardId;
use saturn_model::work::{self, OverWork};
use saturn_ring::NodeId;
use serde::de::{DeserializeOwned, Error as _};
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use serde_json::value::RawValue;

use crate::handle::{Cluster, ClusterError};
use crate::metadata::raft::{ProposeError, Rejection};
use crate::node_state::NotReady;
use crate::services::requests::Service;

/// Timeout of a service request.
const SERVICE_TIMEOUT: Duration = Duration::from_secs(10);

/// The response of each member to a service request.
type MemberResponses = Vec<(NodeId, Result<Bytes, ClusterError>)>;

/// The reason why a call to a service has no result.
#[derive(Debug, thiserror::Error)]
pub enum CallError {
    /// This node has not joined its cluster yet.
    #[error(transparent)]
    NotReady(#[from] NotReady),
    /// The call failed.
    #[error(transparent)]
    Cluster(#[from] ClusterError),
    /// No leader of the shard handled the request.
    #[error(
        "the leader of shard {shard} is not responding: {reason}; see `saturnctl ring status` \
         (err-saturn-shard-leader-unavailable)"
    )]
    LeaderUnavailable {
        /// The shard.
        shard: ShardId,
        /// The error of the last attempt.
        reason: String,
    },
    /// The response cannot be decoded.
    #[error("cannot decode the response from another node: {0}")]
    InvalidResponse(#[from] serde_json::Error),
    /// This node has no memory for the response.
    #[error(transparent)]
    OverWork(#[from] OverWork),
}

/// The outcome of a user's request. It is encoded as an HTTP status and a body, which is the value for
/// status 200, and otherwise the error message.
#[derive(Debug, PartialEq, Eq)]
pub struct Reply<T>(pub Result<T, Rejection>);

#[derive(Serialize, Deserialize)]
struct EncodedReply<B> {
    status: u16,
    body: B,
}

const STATUS_OK: u16 = 200;

impl<T: Serialize> Serialize for Reply<T> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        match &self.0 {
            Ok(body) => EncodedReply { status: STATUS_OK, body }.serialize(serializer),
            Err(Rejection { status, message }) => {
                EncodedReply { status: *status, body: message }.serialize(serializer)
            }
        }
    }
}

impl<'de, T: DeserializeOwned> Deserialize<'de> for Reply<T> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let EncodedReply { status, body } = EncodedReply::<Box<RawValue>>::deserialize(deserializer)?;
        let outcome = match status {
            STATUS_OK => serde_json::from_str(body.get()).map(Ok),
            _ => serde_json::from_str(body.get()).map(|message| Err(Rejection { status, message })),
        };
        outcome.map(Self).map_err(D::Error::custom)
    }
}

/// Encodes a request or response as JSON.
pub fn encode_json(value: &impl Serialize) -> Bytes {
    serde_json::to_vec(value).expect("messages between nodes have string keys").into()
}

/// Decodes a response, and reserves the memory that the decoded form and the client's copy take.
fn decode_json<T: DeserializeOwned>(response: &[u8]) -> Result<T, CallError> {
    work::reserve_bytes(3 * response.len())?;
    Ok(serde_json::from_slice(response)?)
}

impl Cluster {
    /// Sends a service request to the leader of a shard's Raft group. The request may arrive twice.
    ///
    /// # Errors
    ///
    /// If the service rejects the request, or no leader responds.
    #[inline(never)]
    pub fn call_leader(
        &self,
        service: Service,
        shard: ShardId,
        request: Bytes,
    ) -> BoxFuture<'_, Result<Bytes, ClusterError>> {
        Box::pin(async move {
            let leader_client = self.leader_client()?;
            let call = |node| self.call_node(service, node, Some(shard), request.clone(), SERVICE_TIMEOUT);
            leader_client.call_leader(shard.into(), call).await.map_err(ClusterError::from)
        })
    }

    /// Sends a service request to all live members concurrently. It waits only briefly for those that hang.
    ///
    /// # Errors
    ///
    /// If this node has not joined a cluster yet.
    #[inline(never)]
    pub fn call_members(
        &self,
        service: Service,
        request: Bytes,
    ) -> BoxFuture<'_, Result<MemberResponses, ClusterError>> {
        Box::pin(async move {
            let leader_client = &self.leader_client()?;
            let placement = leader_client.placement.load();
            let is_alive = |id: &&NodeId| **id == leader_client.me || self.0.view.borrow().is_alive(id);
            let members =
                Vec::from_iter(placement.members.iter().map(|member| &member.id).filter(is_alive).cloned());

            let responses = members.into_iter().map(|node| {
                let calling = self.call_node(service, node.clone(), None, request.clone(), SERVICE_TIMEOUT);
                async move {
                    let response = tokio::select! {
                        response = calling => response,
                        error = leader_client.until_unresponsive(&node) => Err(error),
                    };
                    (node, response.map_err(ClusterError::from))
                }
            });
            Ok(futures::future::join_all(responses).await)
        })
    }

    /// Sends a service request to one member.
    ///
    /// # Errors
    ///
    /// If it does not respond.
    pub async fn call_member(
        &self,
        service: Service,
        node: NodeId,
        request: Bytes,
    ) -> Result<Bytes, ClusterError> {
        self.call_member_within(service, node, request, SERVICE_TIMEOUT).await
    }

    /// Like [`Self::call_member`], with another timeout.
    ///
    /// # Errors
    ///
    /// If the member does not respond.
    pub async fn call_member_within(
        &self,
        service: Service,
        node: NodeId,
        request: Bytes,
        timeout: Duration,
    ) -> Result<Bytes, ClusterError> {
        Ok(self.call_node(service, node, None, request, timeout).await?)
    }

    #[inline(never)]
    fn call_node(
        &self,
        service: Service,
        node: NodeId,
        shard: Option<ShardId>,
        request: Bytes,
        timeout: Duration,
    ) -> BoxFuture<'_, Result<Bytes, ProposeError>> {
        Box::pin(async move {
            let groups =
                self.leader_client().map_err(|error| ProposeError::Unavailable(error.to_string()))?.groups;
            if node == *self.id() {
                return self.0.node.services.dispatch(&groups, service.name, shard, request).await;
            }
            groups.control().call_service(&node, service.name, shard, request, timeout).await
        })
    }

    /// Sends a protobuf request to the leader of a shard. The request may arrive twice.
    ///
    /// # Errors
    ///
    /// If the service rejects the request, no leader responds, or its response is not a `T`.
    pub async fn call_leader_protobuf<T: Message + Default>(
        &self,
        service: Service,
        shard: ShardId,
        request: &impl Message,
    ) -> Result<T, ClusterError> {
        let response = self.call_leader(service, shard, request.encode_to_vec().into()).await?;
        T::decode(response).map_err(|error| ClusterError::Unavailable(error.to_string()))
    }

    /// Sends a JSON request to the leader of a shard. The request may arrive twice.
    ///
    /// # Errors
    ///
    /// If no leader responds, or its response is not a `T`.
    pub async fn call_leader_json<T: DeserializeOwned>(
        &self,
        service: Service,
        shard: ShardId,
        request: &(impl Serialize + Sync),
    ) -> Result<T, CallError> {
        match self.call_leader(service, shard, encode_json(request)).await {
            Ok(response) => decode_json(&response),
            Err(ClusterError::Unavailable(reason)) => Err(CallError::LeaderUnavailable { shard, reason }),
            Err(error) => Err(error.into()),
        }
    }

    /// Sends a JSON request to all live members concurrently, and returns the outcome for each.
    ///
    /// # Errors
    ///
    /// If this node has not joined a cluster yet.
    pub async fn call_members_json<T: DeserializeOwned>(
        &self,
        service: Service,
        request: &(impl Serialize + Sync),
    ) -> Result<Vec<(NodeId, Result<T, CallError>)>, ClusterError> {
        let decode = |response: Result<Bytes, ClusterError>| decode_json(&response?);
        let responses = self.call_members(service, encode_json(request)).await?;
        Ok(responses.into_iter().map(|(node, response)| (node, decode(response))).collect())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn replies_keep_their_released_encoding() {
        let rejection = Rejection { status: 404, message: "no".into() };
        for (reply, json) in [
            (Reply(Ok(vec![1])), r#"{"status":200,"body":[1]}"#),
            (Reply(Err(rejection)), r#"{"status":404,"body":"no"}"#),
        ] {
            assert_eq!(encode_json(&reply), json);
            assert_eq!(serde_json::from_str::<Reply<Vec<u8>>>(json).expect("valid"), reply);
        }
        assert_eq!(encode_json(&Reply(Ok(()))), r#"{"status":200,"body":null}"#);
    }
}
