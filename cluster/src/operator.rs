//! Operator commands and reports, as methods of the cluster handle.

pub(crate) mod api_keys;
pub(crate) mod backup;
pub(crate) mod blocked;
pub(crate) mod canary;
pub(crate) mod credentials;
pub(crate) mod deletions;
pub(crate) mod erasure;
pub(crate) mod expiring;
mod growth;
pub(crate) mod health;
pub(crate) mod ignored_flags;
pub(crate) mod members;
pub(crate) mod missing;
pub(crate) mod recovery;
mod regions;
pub(crate) mod ring_status;
pub(crate) mod shards;
pub(crate) mod spans;
mod tenant_deletion;
pub(crate) mod tenants;
pub(crate) mod usage;
mod widened_deletions;
