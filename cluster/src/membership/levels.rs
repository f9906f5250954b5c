//! The level of metadata that the members use.
//!
//! Every version reads all older levels, and writes the highest level that all members support. Group 0 decides
//! that level ([`MemberChange::Speak`](saturn_ring::MemberChange::Speak)), so nodes can be upgraded one by one.
//! Level 1 brought protobuf, and level 2 commands about tenants. The bytes are in `metadata/raft/format.rs`.

use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};

/// The highest level that this version speaks.
pub(crate) const LEVEL: u32 = 7;
/// From this level on, there are API keys.
pub(crate) const LEVEL_OF_KEYS: u32 = 3;
/// From this level on, the replication factor can change.
pub(crate) const LEVEL_OF_REPLICATION: u32 = 4;
/// From this level on, shards' groups hold rows.
pub(crate) const LEVEL_OF_ROWS: u32 = 5;
/// From this level on, API keys have settings.
pub(crate) const LEVEL_OF_KEY_SETTINGS: u32 = 6;
/// From this level on, tenants have ingest settings.
pub(crate) const LEVEL_OF_INGEST: u32 = 7;

/// The level that all members support, as far as this node knows. It only grows. Clones share it.
#[derive(Clone, Debug, Default)]
pub(crate) struct Spoken(Arc<AtomicU32>);

impl Spoken {
    pub(crate) fn level(&self) -> u32 {
        self.0.load(Ordering::Acquire)
    }

    /// Somebody knows that all members speak this.
    pub(crate) fn raise(&self, level: u32) {
        self.0.fetch_max(level, Ordering::AcqRel);
    }
}
