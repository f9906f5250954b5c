//! State that Raft groups replicate, and the per-node state machines for moves and repair that follow from
//! it.

pub(crate) mod api_keys;
pub(crate) mod archive_index;
pub(crate) mod cluster_meta;
pub(crate) mod concealing;
mod handover;
pub(crate) mod json_only;
pub(crate) mod missing;
pub(crate) mod moves;
pub(crate) mod record;
pub(crate) mod record_step;
pub(crate) mod region_changes;
mod region_deletions;
pub(crate) mod regions;
pub(crate) mod repair;
mod retired_secrets;
pub(crate) mod revoked_sessions;
pub(crate) mod settings_log;
pub(crate) mod shard_generations;
pub(crate) mod shard_meta;
mod shard_size_history;
pub(crate) mod tenant_controls;
pub(crate) mod tenant_retention;
pub(crate) mod tenants;
mod usage_label;
