//! Asynchronous replication of tenants to a standby region, failover, and the admin API of regions. Queries
//! across regions are in `saturn_query_frontend`, and the HTTP client is in `saturn_api`.
//!
//! - `sender.rs`: the leader of each shard finds the samples that the peer lacks (`scan.rs`), and sends them. It also
//!   verifies the peer's copy. `digests.rs` answers its comparisons, and `receiver.rs` stores what it sends.
//! - `pairing.rs`: the leader of a tenant's shard reads the state of the peer (`peer.rs`), and follows it. In the standby
//!   it applies deletions (`deletion.rs`), copies `documents.rs` and `settings.rs`, and removes the rule results of a
//!   `superseded.rs` primary. `coverage.rs` records how complete the copy is, and `recovery.rs` handles restores.
//! - `api.rs`: the endpoints for other regions. `admin.rs`, `promotion.rs` and `report.rs`: operator commands.
//! - `service.rs`: the background tasks, and the requests between the nodes of a region.
//!
//! Samples are pushed. All other state is pulled, so a region acts only on the responses of regions that its
//! operator has registered.

mod admin;
mod api;
mod codec;
mod coverage;
mod deletion;
mod digests;
mod documents;
mod error;
mod horizons;
mod metrics;
mod pairing;
mod peer;
mod promotion;
mod receiver;
mod recovery;
mod report;
mod scan;
mod sender;
mod service;
mod settings;
mod state;
mod superseded;

pub use state::Replicator;
