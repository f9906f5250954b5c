//! Operator commands and reports, as methods of the cluster handle.

pub(crate) mod api_keys;
pub(crate) mod deletions;
pub(crate) mod health;
pub(crate) mod members;
pub(crate) mod recovery;
pub(crate) mod shards;
pub(crate) mod spans;
pub(crate) mod tenants;
