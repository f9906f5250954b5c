//! Asynchronous replication of tenants to a standby region, failover, and the admin API of regions. Queries
//! across regions are in `saturn_query_frontend`, and the HTTP client is in `saturn_api`.
//!
//! - `sender.rs`: the leader of each shard finds the samples that the peer lacks (`scan.rs`), and sends them
//!   (`codec.rs`). `receiver.rs` stores them.
//! - `pairing.rs`: the leader of a tenant's shard reads the peer's state, and follows it. In the standby it
//!   applies deletions, and copies rules, silences and dashboards (`documents.rs`).
//! - `api.rs`: the endpoints for other regions. `admin.rs`, `promotion.rs` and `deletion.rs`: operator commands.
//! - `service.rs`: the background tasks, and the requests between the nodes of a region.
//!
//! Samples are pushed. All other state is pulled, so a region acts only on the responses of regions that its
//! operator has registered.

mod admin;
mod api;
mod codec;
mod deletion;
mod documents;
mod error;
mod metrics;
mod pairing;
mod promotion;
mod receiver;
mod report;
mod scan;
mod sender;
mod service;
mod state;

pub use state::Replicator;
