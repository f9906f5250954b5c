//! Tests cluster membership: joins, departures, shard moves, recovery and conflicting settings.

pub(crate) mod formats;
pub(crate) mod guests;
pub(crate) mod joining;
pub(crate) mod listening;
pub(crate) mod move_steps;
pub(crate) mod moves;
pub(crate) mod recovery;
pub(crate) mod refusals;
pub(crate) mod replication;
pub(crate) mod roles;
pub(crate) mod settings;
pub(crate) mod start;
pub(crate) mod tenants;
