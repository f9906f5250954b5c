//! State that Raft groups replicate, and the per-node state machines for moves and repair that follow from
//! it.

pub(crate) mod archive;
pub(crate) mod cluster_meta;
pub(crate) mod comparing;
pub(crate) mod keys;
pub(crate) mod record;
pub(crate) mod record_step;
pub(crate) mod shard_meta;
pub(crate) mod taking;
pub(crate) mod tenant_settings;
pub(crate) mod tenants;
