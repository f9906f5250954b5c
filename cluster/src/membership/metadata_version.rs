//! The metadata version that the members use.
//!
//! Every release reads all older metadata versions, and writes the highest one that all members support.
//! Group 0 decides that version
//! ([`MemberChange::SetMetadataVersion`](saturn_ring::MemberChange::SetMetadataVersion)), so nodes can be
//! upgraded one by one. Version 1 introduced protobuf, and version 2 the commands for tenants. The encoding
//! is in `metadata/raft/format.rs`.

use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};

/// The highest metadata version that this release supports.
pub(crate) const SUPPORTED_VERSION: u32 = saturn_ring::SAFE_DEFAULTS_VERSION;
/// The first version with tenant settings.
pub(crate) const TENANTS_VERSION: u32 = 2;
/// The first version with API keys.
pub(crate) const API_KEYS_VERSION: u32 = 3;
/// The first version in which the replication factor can change.
pub(crate) const REPLICATION_CHANGE_VERSION: u32 = 4;
/// The first version with shard stores.
pub(crate) const SHARD_STORE_VERSION: u32 = 5;
/// The first version in which API keys have settings.
pub(crate) const KEY_SETTINGS_VERSION: u32 = 6;
/// The first version in which tenants have ingest settings.
pub(crate) const INGEST_SETTINGS_VERSION: u32 = 7;
/// The first version with tenant deletion, blocked queries, selectors of API keys, and Raft messages in
/// chunks.
pub(crate) const TENANT_ISOLATION_VERSION: u32 = 8;
/// The first version with HA deduplication per series, origins of deltas, and Pushgateway groups.
pub(crate) const INGEST_STATE_VERSION: u32 = 9;

/// The metadata version that all members support, as far as this node knows. It only grows. Clones share it.
#[derive(Clone, Debug, Default)]
pub(crate) struct MetadataVersion(Arc<AtomicU32>);

impl MetadataVersion {
    pub(crate) fn get(&self) -> u32 {
        self.0.load(Ordering::Acquire)
    }

    /// Records that all members are known to support this version.
    pub(crate) fn raise(&self, version: u32) {
        self.0.fetch_max(version, Ordering::AcqRel);
    }
}
