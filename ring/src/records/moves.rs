//! State machines for a node's part in moves: receiving a shard, and deleting the copy of a shard that moved
//! away.
//!
//! [`IncomingMove`] and [`ReplicaCleanup`] are pure: they return the next step, and the caller reports the
//! result. Nodes (`cluster/src/shards/moves.rs`) and the simulator (`replication/tests/sim/node/mover.rs`)
//! run the same code. Every step can be repeated: after a crash or an error, the node starts again with the
//! current record. `record.rs` explains the order of the steps.

use std::collections::BTreeSet;

use crate::{MoveError, MoveStep, NodeId, RecordStep, ShardRecord, SlotMove};

/// Progress of one phase of a move on its target node.
#[derive(Clone, Debug)]
pub struct IncomingMove {
    record: ShardRecord,
    moving: SlotMove,
    /// The nodes that have stored the record, or `None` if it has not been sent yet.
    fenced: Option<BTreeSet<NodeId>>,
    /// The nodes that the shard is still to be copied from, the next one last.
    remaining: Vec<NodeId>,
    sources: BTreeSet<NodeId>,
}

/// The next step of an [`IncomingMove`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum IncomingMoveStep {
    /// Send the record to the nodes of the shard's slots, and report which of them have stored it.
    Fence,
    /// Copy all of this node's data for the shard.
    Fetch(NodeId),
    /// Propose this step to the shard's Raft group.
    Propose(RecordStep),
}

impl IncomingMove {
    /// Starts the phase that `record` requires of node `me`. Returns `None` if no slot of the shard moves to
    /// it.
    pub fn new(me: &NodeId, record: ShardRecord) -> Option<Self> {
        let moving = record.moving.clone().filter(|moving| moving.to == *me)?;
        // A node that fills another slot has that slot's data.
        let sources = record.slots.iter().filter(|node| *node == me).cloned().collect();
        Some(Self { record, moving, fenced: None, remaining: Vec::new(), sources })
    }

    /// Returns the record that contains the move.
    pub fn record(&self) -> &ShardRecord {
        &self.record
    }

    /// Returns the phase of the move.
    pub fn step(&self) -> MoveStep {
        self.moving.step
    }

    /// Returns the slot's old owner.
    pub fn old_owner(&self) -> &NodeId {
        &self.record.slots[usize::from(self.moving.slot)]
    }

    /// Returns the next step.
    pub fn next(&self) -> IncomingMoveStep {
        let Some(fenced) = self.fenced.clone() else { return IncomingMoveStep::Fence };
        match (self.moving.step, self.remaining.last()) {
            (MoveStep::Begun, Some(source)) => IncomingMoveStep::Fetch(source.clone()),
            (MoveStep::Begun, None) => {
                IncomingMoveStep::Propose(RecordStep::Activate { fenced, sources: self.sources.clone() })
            }
            (MoveStep::Activated, _) => IncomingMoveStep::Propose(RecordStep::Finish { fenced }),
        }
    }

    /// Reports the nodes that have stored the record. The shard is copied from the node that gives up the slot,
    /// or, if that is not among them, from all others that are.
    ///
    /// # Errors
    /// If a quorum could still be found under an older record.
    pub fn record_fenced(&mut self, nodes: BTreeSet<NodeId>) -> Result<(), MoveError> {
        self.record.check_fenced(&nodes)?;
        let others =
            self.record.holders().rev().filter(|node| nodes.contains(*node) && **node != self.moving.to);
        self.remaining = if nodes.contains(self.old_owner()) {
            vec![self.old_owner().clone()]
        } else {
            others.cloned().collect()
        };
        self.fenced = Some(nodes);
        Ok(())
    }

    /// Reports that all data of the node in [`IncomingMoveStep::Fetch`] is durable on this node.
    pub fn record_fetched(&mut self) {
        self.sources.extend(self.remaining.pop());
    }
}

/// Decides whether a node can delete its copy of a shard that moved away, which is safe once all current
/// owners hold the same data. `D` is the summary that each owner reports of its copy.
#[derive(Clone, Debug)]
pub struct ReplicaCleanup<D> {
    /// The owners that are still to be checked, the next one last.
    remaining: Vec<NodeId>,
    first: Option<D>,
}

/// The next step of a [`ReplicaCleanup`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum CleanupStep {
    /// Request this node's summary of the shard.
    Check(NodeId),
    /// Delete the copy, unless the shard has another record by now.
    Delete,
}

impl<D: PartialEq> ReplicaCleanup<D> {
    /// Returns `None` while the node must keep the shard, or may still need it.
    pub fn new(me: &NodeId, record: &ShardRecord) -> Option<Self> {
        let has_moved_away = record.moving.is_none() && !record.is_writer(me);
        has_moved_away.then(|| Self { remaining: record.holders().rev().cloned().collect(), first: None })
    }

    /// Returns the next step.
    pub fn next(&self) -> CleanupStep {
        self.remaining.last().cloned().map_or(CleanupStep::Delete, CleanupStep::Check)
    }

    /// Records the summary of the node in [`CleanupStep::Check`].
    ///
    /// # Errors
    ///
    /// Returns the first node's summary if this one differs. The copy must then be kept for now.
    pub fn record_summary(&mut self, summary: D) -> Result<(), &D> {
        self.remaining.pop();
        if self.first.is_none() {
            self.first = Some(summary);
            return Ok(());
        }
        let first = self.first.as_ref().expect("it was there");
        if *first == summary { Ok(()) } else { Err(first) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Epoch;
    use crate::testing::{node, set};

    fn moving() -> ShardRecord {
        let slots = ["a", "b", "c"].map(node).to_vec();
        ShardRecord::stable(Epoch(3), slots).begin(1, &node("d")).expect("begins")
    }

    #[test]
    fn shard_is_fetched_from_old_owner_and_then_activated() {
        assert!(IncomingMove::new(&node("b"), moving()).is_none(), "it comes to another node");
        let mut incoming = IncomingMove::new(&node("d"), moving()).expect("it comes here");
        assert_eq!(incoming.next(), IncomingMoveStep::Fence);
        incoming.record_fenced(set(&["a"])).expect_err("b and c could still form a quorum");
        assert_eq!(incoming.next(), IncomingMoveStep::Fence);
        incoming.record_fenced(set(&["a", "b"])).expect("enough");
        assert_eq!(incoming.next(), IncomingMoveStep::Fetch(node("b")));
        incoming.record_fetched();
        let IncomingMoveStep::Propose(step) = incoming.next() else { panic!("{:?}", incoming.next()) };
        let next = incoming.record().apply_step(&step).expect("it follows");

        let mut incoming = IncomingMove::new(&node("d"), next).expect("it comes here");
        incoming.record_fenced(set(&["a", "c"])).expect("enough");
        let IncomingMoveStep::Propose(step) = incoming.next() else { panic!("{:?}", incoming.next()) };
        let done = incoming.record().apply_step(&step).expect("it follows");
        assert_eq!((done.moving, done.slots), (None, ["a", "d", "c"].map(node).to_vec()));
    }

    #[test]
    fn all_other_replicas_are_needed_without_old_owner() {
        let mut incoming = IncomingMove::new(&node("d"), moving()).expect("it comes here");
        incoming.record_fenced(set(&["a", "c"])).expect("enough");
        for source in ["a", "c"] {
            assert_eq!(incoming.next(), IncomingMoveStep::Fetch(node(source)));
            incoming.record_fetched();
        }
        let IncomingMoveStep::Propose(step) = incoming.next() else { panic!("{:?}", incoming.next()) };
        incoming.record().apply_step(&step).expect("it follows");
    }

    #[test]
    fn copy_is_deleted_when_all_owners_match() {
        let record = ShardRecord::stable(Epoch(3), ["a", "b", "c"].map(node).to_vec());
        assert!(ReplicaCleanup::<u8>::new(&node("a"), &record).is_none(), "it holds the shard");
        assert!(ReplicaCleanup::<u8>::new(&node("x"), &moving()).is_none(), "the shard moves");
        let mut leaving = ReplicaCleanup::new(&node("x"), &record).expect("others hold it");
        for holder in ["a", "b", "c"] {
            assert_eq!(leaving.next(), CleanupStep::Check(node(holder)));
            leaving.record_summary(7).expect("the same");
        }
        assert_eq!(leaving.next(), CleanupStep::Delete);
        let mut leaving = ReplicaCleanup::new(&node("x"), &record).expect("others hold it");
        leaving.record_summary(7).expect("the first");
        assert_eq!(leaving.record_summary(8), Err(&7));
    }
}
