//! Tests cluster membership: joins, departures, shard moves, recovery and conflicting settings.

mod admitted_series;
pub(crate) mod cells;
pub(crate) mod cluster_secret;
pub(crate) mod formats;
pub(crate) mod joining;
pub(crate) mod listening;
pub(crate) mod move_failpoints;
pub(crate) mod moves;
pub(crate) mod recovery;
pub(crate) mod replication;
pub(crate) mod roles;
pub(crate) mod settings;
pub(crate) mod startup_errors;
pub(crate) mod tenant_settings;
pub(crate) mod wal_replay;
