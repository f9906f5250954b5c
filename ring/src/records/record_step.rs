//! The steps by which a shard's record changes.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use crate::NodeId;

/// A step of a move, or another change; see [`ShardRecord`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum RecordStep {
    /// Begins a move.
    Begin {
        /// The slot's index.
        slot: u8,
        /// The new owner.
        to: NodeId,
    },
    /// Lets the new node serve reads.
    Activate {
        /// The nodes that have stored the current epoch.
        fenced: BTreeSet<NodeId>,
        /// The nodes from which the new node has copied data.
        sources: BTreeSet<NodeId>,
    },
    /// Makes the new node the slot's owner.
    Finish {
        /// The nodes that have stored the current epoch.
        fenced: BTreeSet<NodeId>,
    },
    /// Aborts the move.
    Abort,
    /// Drops the deletions, which all replicas have applied.
    Settle {
        /// The nodes that have stored the current epoch.
        known: BTreeSet<NodeId>,
    },
    /// The same nodes fill another number of slots.
    Resize {
        /// The nodes of the slots from now on.
        slots: Vec<NodeId>,
    },
    /// Rejects reads from nodes with an older member list.
    RequireMembers {
        /// The oldest accepted version.
        version: u64,
    },
}
