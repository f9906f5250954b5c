//! Runs recording and alerting rules and the built-in Alertmanager, and serves their HTTP API.
//!
//! `saturn-ruler` makes the decisions. This crate gives it the clock, the storage and the network. All state is
//! kept in shard stores (`stored.rs`), and the leader of a shard runs what is stored there (`leader.rs`):
//!
//! - `tenant_store.rs`: a tenant's rule groups, Alertmanager configuration, silences and notifications, in a
//!   shard that follows from the tenant's name. `sender.rs` delivers the notifications.
//! - `evaluator.rs`: one rule group, in a shard that follows from the group's name, so that a tenant's groups
//!   are spread over the nodes. `balancer.rs` moves groups away from busy nodes.
//! - `late_samples.rs`: tells the evaluators of SLOs and aggregates which of their intervals to recompute.
//! - `cleanup.rs`: the rules that were removed from a group. `rule_index.rs` connects them to their successors.
//!
//! All of them ask `outages.rs` whether data may be missing only because the cluster was down.
//!
//! Any node serves the HTTP API (`api/`). It calls the leaders through `rpc.rs`, and `service.rs` handles the calls.

mod ack_link;
mod aggregation;
mod api;
mod balancer;
mod cleanup;
mod config;
mod erasure;
mod error;
mod evaluator;
mod late_samples;
mod leader;
mod metrics;
mod networks;
mod notifier;
mod outages;
mod querier;
mod quorum_loss;
mod removals;
mod rpc;
mod rule_index;
mod sender;
mod service;
mod source_tenants;
mod stored;
mod tenant_store;
mod timing;
mod ui_links;
mod waits;

pub use config::{AlertingConfig, QuorumLossConfig};
pub use networks::AllowedNetworks;
pub use outages::Outages;
pub use outages::tracker::Outage;
pub use quorum_loss::QuorumLossAlert;
pub use service::{Alerting, DataPaths};
