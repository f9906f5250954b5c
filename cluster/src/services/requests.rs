//! The names, encodings and errors of the requests between the services of nodes.

use std::fmt::Display;

use bytes::Bytes;
use prost::Message;
use serde::de::DeserializeOwned;

use crate::metadata::raft::{Leadership, Rejection};

/// A part of a node that handles requests from other nodes.
#[derive(Clone, Copy, Debug)]
pub struct Service {
    pub(crate) name: &'static str,
    pub(crate) former_prefix: &'static [u8],
    pub(crate) runs_on_workers: bool,
}

impl Service {
    /// Describes a service. Nodes of different releases exchange its name, so that must never change.
    pub const fn new(name: &'static str) -> Self {
        Self { name, former_prefix: b"", runs_on_workers: false }
    }

    /// Sets the bytes that release 0.4.0 sends before each request. The handler does not receive them.
    #[must_use]
    pub const fn with_prefix(self, former_prefix: &'static [u8]) -> Self {
        Self { former_prefix, ..self }
    }

    /// Runs the handler on the threads for writes, instead of those for HTTP.
    #[must_use]
    pub const fn on_workers(self) -> Self {
        Self { runs_on_workers: true, ..self }
    }
}

/// The form in which a handler receives its requests.
pub trait Decode: Sized + Send + 'static {
    /// Decodes a request.
    ///
    /// # Errors
    ///
    /// If this version does not know the request.
    fn decode(body: Bytes) -> Result<Self, String>;
}

/// A JSON request.
pub struct Json<T>(pub T);

/// A protobuf request.
pub struct Protobuf<T>(pub T);

impl<T: DeserializeOwned + Send + 'static> Decode for Json<T> {
    fn decode(body: Bytes) -> Result<Self, String> {
        serde_json::from_slice(&body).map(Self).map_err(|error| error.to_string())
    }
}

impl<T: Message + Default + 'static> Decode for Protobuf<T> {
    fn decode(body: Bytes) -> Result<Self, String> {
        T::decode(body).map(Self).map_err(|error| error.to_string())
    }
}

/// For a handler whose requests borrow from their bytes.
impl Decode for Bytes {
    fn decode(body: Bytes) -> Result<Self, String> {
        Ok(body)
    }
}

/// How a request was addressed: to the leader of a shard, or to this node.
#[derive(Clone, Copy, Debug)]
pub struct ServiceCall(pub(crate) Option<Leadership>);

impl ServiceCall {
    /// This node's leadership of the request's shard.
    ///
    /// # Errors
    ///
    /// If the request was not sent to a shard leader.
    pub fn leadership(self) -> Result<Leadership, ServiceError> {
        self.0.ok_or_else(|| ServiceError::unavailable("the request must be sent to the shard leader"))
    }
}

/// The reason why a service could not handle a request.
#[derive(Debug, thiserror::Error)]
pub enum ServiceError {
    /// The caller does not retry, and passes the status on to its client.
    #[error(transparent)]
    Rejected(#[from] Rejection),
    /// This node has lost the leadership of the shard. The caller tries the next leader.
    #[error("another node leads the shard now")]
    NotLeader,
    /// The caller retries. The request may have taken effect.
    #[error("{0}")]
    Unavailable(String),
}

impl ServiceError {
    /// Wraps a temporary error.
    pub fn unavailable(error: impl Display) -> Self {
        Self::Unavailable(format!("{error:#}"))
    }
}

/// The outcome of a handler, which is usually an encoded response.
pub type ServiceResult<T = Bytes> = Result<T, ServiceError>;
