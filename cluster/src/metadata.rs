//! The cluster's metadata: the Raft groups, their reconciler, and the client that reaches their leaders.

pub(crate) mod authority;
pub(crate) mod questions;
pub(crate) mod raft;
pub(crate) mod shepherd;
pub(crate) mod tenants;
