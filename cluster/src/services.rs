//! The foundation of a node's services, such as alerting and ingestion.
//!
//! - `requests.rs`: the names, encodings and errors of requests. `calls.rs` sends them, and `registry.rs` passes them to
//!   their handlers.
//! - `leader_map.rs` and `leader_tasks.rs`: the state and the background work of a shard leader.
//! - `leadership.rs`: who leads a shard. `entries.rs`: raw access to their key-value stores. [`store`] and [`documents`]: JSON
//!   entries and versioned documents in these.
//! - [`families`]: the declarations of all stored entries. `quota.rs`, `accounting.rs` and `standby.rs` act on them.
//! - `queries.rs` and `query_forwarding.rs`: queries that one node runs for another.
//! - [`tenant_directory`]: the list of all tenants. `tenant_cache.rs` has a node's copy.

mod accounting;
pub(crate) mod calls;
pub mod documents;
pub(crate) mod entries;
pub(crate) mod erasure;
pub mod families;
pub mod imports;
pub(crate) mod leader_map;
pub(crate) mod leader_tasks;
mod leadership;
pub(crate) mod queries;
mod query_forwarding;
pub(crate) mod quota;
pub(crate) mod registry;
pub(crate) mod requests;
mod standby;
pub mod store;
pub(crate) mod tenant_cache;
pub mod tenant_directory;
