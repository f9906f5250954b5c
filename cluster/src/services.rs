//! The interface for a node's services, such as alerting and ingestion.
//!
//! - `registry.rs`: the [`Service`](registry::Service) trait, and the dispatch of incoming requests.
//! - `entries.rs`: leadership of shards, and raw access to their key-value stores and leaders.
//! - `quota.rs`: per-tenant limits on these stores.
//! - `calls.rs`: typed JSON calls to a service on another node.
//! - [`store`] and [`documents`]: JSON entries and versioned documents in a shard that this node leads.
//! - `queries.rs` and `query_forwarding.rs`: queries that one node runs for another.

pub(crate) mod calls;
pub mod documents;
pub(crate) mod entries;
pub(crate) mod queries;
mod query_forwarding;
pub(crate) mod quota;
pub(crate) mod registry;
pub mod store;
