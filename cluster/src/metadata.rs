//! The cluster's metadata: the Raft groups, their reconciler, and the client that reaches their leaders.

pub(crate) mod leader_client;
pub(crate) mod raft;
pub(crate) mod reconciler;
mod series_retention;
pub(crate) mod stalled_voters;
pub(crate) mod tenant_sync;
