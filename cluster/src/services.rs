//! The interface for a node's services, such as alerting and ingestion: requests between nodes, and a
//! key-value store in each shard's Raft group.

pub(crate) mod entries;
pub(crate) mod queries;
mod query_forwarding;
pub(crate) mod registry;
