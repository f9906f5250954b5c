//! Black-box tests of rules, alerts and notifications, including real third-party tools.

pub(crate) mod acknowledgement;
pub(crate) mod backfill;
pub(crate) mod config_api;
pub(crate) mod failover;
mod grafana;
pub(crate) mod http_settings;
mod intervals;
pub(crate) mod late_samples;
pub(crate) mod latency;
mod mock_services;
pub(crate) mod outage;
mod quorum_loss;
mod recomputation;
mod side_by_side;
mod slos;
mod standing_plans;
mod system;

pub(crate) use saturn_chaos_tests::alerting::{WebhookReceiver, configure, set_rules, signal};
