//! What operators ask of the cluster.

pub(crate) mod deletions;
pub(crate) mod health;
pub(crate) mod keys;
pub(crate) mod members;
pub(crate) mod recovery;
pub(crate) mod shards;
pub(crate) mod spans;
pub(crate) mod tenants;
