//! Calls between nodes: connections, authentication, messages, and the local replica that serves reads and
//! writes.

pub(crate) mod appends;
pub(crate) mod arrivals;
pub(crate) mod clients;
pub(crate) mod comparison;
pub(crate) mod coordinator;
pub(crate) mod heartbeat;
pub(crate) mod listener;
pub(crate) mod placements;
pub(crate) mod relay;
pub(crate) mod replica;
pub(crate) mod rpc_auth;
pub(crate) mod secrets;
pub mod spans;
pub(crate) mod tls;
pub(crate) mod wire;
