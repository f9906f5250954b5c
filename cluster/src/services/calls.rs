//! Typed JSON calls to a service on another node.

use bytes::Bytes;
use saturn_model::ShardId;
use saturn_model::work::{self, OverWork};
use saturn_ring::NodeId;
use serde::de::{DeserializeOwned, Error as _};
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use serde_json::value::RawValue;

use crate::handle::{Cluster, ClusterError};
use crate::node_state::NotReady;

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

/// A service's rejection of a user's request. Retrying does not help.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{message}")]
pub struct Rejection {
    /// The HTTP status for the user.
    pub status: u16,
    /// The error message for the user.
    pub message: String,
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
    /// Sends a JSON request to the leader of a shard. The request may arrive twice.
    ///
    /// # Errors
    ///
    /// If no leader responds, or its response is not a `T`.
    pub async fn call_leader_json<T: DeserializeOwned>(
        &self,
        shard: ShardId,
        request: &(impl Serialize + Sync),
    ) -> Result<T, CallError> {
        match self.call_leader(shard, encode_json(request)).await {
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
        request: &(impl Serialize + Sync),
    ) -> Result<Vec<(NodeId, Result<T, CallError>)>, ClusterError> {
        let decode = |response: Result<Bytes, ClusterError>| decode_json(&response?);
        let responses = self.call_members(encode_json(request)).await?;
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
