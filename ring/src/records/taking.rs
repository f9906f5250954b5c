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
pub struct Taking {
    record: ShardRecord,
    moving: SlotMove,
    /// The nodes that have stored the record, or `None` if it has not been sent yet.
    fenced: Option<BTreeSet<NodeId>>,
    /// The nodes that the shard is still to be copied from, the next one last.
    left: Vec<NodeId>,
    sources: BTreeSet<NodeId>,
}

/// The next step of an [`IncomingMove`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum TakingStep {
    /// Send the record to the nodes of the shard's slots, and report which of them have stored it.
    Fence,
    /// Copy all of this node's data for the shard.
    Fetch(NodeId),
    /// Propose this step to the shard's Raft group.
    Decide(RecordStep),
}

impl Taking {
    /// Starts the phase that `record` requires of node `me`. Returns `None` if no slot of the shard moves to
    /// it.
    pub fn new(me: &NodeId, record: ShardRecord) -> Option<Self> {
        let moving = record.moving.clone().filter(|moving| moving.to == *me)?;
        // A node that fills another slot has that slot's data.
        let sources = record.slots.iter().filter(|node| *node == me).cloned().collect();
        Some(Self { record, moving, fenced: None, left: Vec::new(), sources })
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
    pub fn from(&self) -> &NodeId {
        &self.record.slots[usize::from(self.moving.slot)]
    }

    /// Returns the next step.
    pub fn next(&self) -> TakingStep {
        let Some(fenced) = self.fenced.clone() else { return TakingStep::Fence };
        match (self.moving.step, self.left.last()) {
            (MoveStep::Begun, Some(source)) => TakingStep::Fetch(source.clone()),
            (MoveStep::Begun, None) => {
                TakingStep::Decide(RecordStep::Activate { fenced, sources: self.sources.clone() })
            }
            (MoveStep::Activated, _) => TakingStep::Decide(RecordStep::Finish { fenced }),
        }
    }

    /// Reports the nodes that have stored the record. The shard is copied from the node that gives up the slot,
    /// or, if that is not among them, from all others that are.
    ///
    /// # Errors
    /// If a quorum could still be found under an older record.
    pub fn fenced(&mut self, nodes: BTreeSet<NodeId>) -> Result<(), MoveError> {
        self.record.check_fenced(&nodes)?;
        let others =
            self.record.holders().rev().filter(|node| nodes.contains(*node) && **node != self.moving.to);
        self.left =
            if nodes.contains(self.from()) { vec![self.from().clone()] } else { others.cloned().collect() };
        self.fenced = Some(nodes);
        Ok(())
    }

    /// Reports that all data of the node in [`IncomingMoveStep::Fetch`] is durable on this node.
    pub fn fetched(&mut self) {
        self.sources.extend(self.left.pop());
    }
}

/// Decides whether a node can delete its copy of a shard that moved away, which is safe once all current
/// owners hold the same data. `D` is the summary that each owner reports of its copy.
#[derive(Clone, Debug)]
pub struct Leaving<D> {
    /// The owners that are still to be checked, the next one last.
    left: Vec<NodeId>,
    first: Option<D>,
}

/// The next step of a [`ReplicaCleanup`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum LeavingStep {
    /// Request this node's summary of the shard.
    Ask(NodeId),
    /// Delete the copy, unless the shard has another record by now.
    Delete,
}

impl<D: PartialEq> Leaving<D> {
    /// Returns `None` while the node must keep the shard, or may still need it.
    pub fn new(me: &NodeId, record: &ShardRecord) -> Option<Self> {
        let is_others = record.moving.is_none() && !record.is_writer(me);
        is_others.then(|| Self { left: record.holders().rev().cloned().collect(), first: None })
    }

    /// Returns the next step.
    pub fn next(&self) -> LeavingStep {
        self.left.last().cloned().map_or(LeavingStep::Delete, LeavingStep::Ask)
    }

    /// Records the summary of the node in [`CleanupStep::Check`].
    ///
    /// # Errors
    ///
    /// Returns the first node's summary if this one differs. The copy must then be kept for now.
    pub fn heard(&mut self, held: D) -> Result<(), &D> {
        self.left.pop();
        if self.first.is_none() {
            self.first = Some(held);
            return Ok(());
        }
        let first = self.first.as_ref().expect("it was there");
        if *first == held { Ok(()) } else { Err(first) }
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
    fn a_shard_is_fetched_from_whom_gives_it_away_and_then_answered_for() {
        assert!(Taking::new(&node("b"), moving()).is_none(), "it comes to another node");
        let mut taking = Taking::new(&node("d"), moving()).expect("it comes here");
        assert_eq!(taking.next(), TakingStep::Fence);
        taking.fenced(set(&["a"])).expect_err("b and c could still form a quorum");
        assert_eq!(taking.next(), TakingStep::Fence);
        taking.fenced(set(&["a", "b"])).expect("enough");
        assert_eq!(taking.next(), TakingStep::Fetch(node("b")));
        taking.fetched();
        let TakingStep::Decide(step) = taking.next() else { panic!("{:?}", taking.next()) };
        let next = taking.record().after(&step).expect("it follows");

        let mut taking = Taking::new(&node("d"), next).expect("it comes here");
        taking.fenced(set(&["a", "c"])).expect("enough");
        let TakingStep::Decide(step) = taking.next() else { panic!("{:?}", taking.next()) };
        let done = taking.record().after(&step).expect("it follows");
        assert_eq!((done.moving, done.slots), (None, ["a", "d", "c"].map(node).to_vec()));
    }

    #[test]
    fn without_whom_gives_it_away_all_others_are_needed() {
        let mut taking = Taking::new(&node("d"), moving()).expect("it comes here");
        taking.fenced(set(&["a", "c"])).expect("enough");
        for source in ["a", "c"] {
            assert_eq!(taking.next(), TakingStep::Fetch(node(source)));
            taking.fetched();
        }
        let TakingStep::Decide(step) = taking.next() else { panic!("{:?}", taking.next()) };
        taking.record().after(&step).expect("it follows");
    }

    #[test]
    fn a_copy_goes_when_all_who_hold_the_shard_hold_the_same() {
        let record = ShardRecord::stable(Epoch(3), ["a", "b", "c"].map(node).to_vec());
        assert!(Leaving::<u8>::new(&node("a"), &record).is_none(), "it holds the shard");
        assert!(Leaving::<u8>::new(&node("x"), &moving()).is_none(), "the shard moves");
        let mut leaving = Leaving::new(&node("x"), &record).expect("others hold it");
        for holder in ["a", "b", "c"] {
            assert_eq!(leaving.next(), LeavingStep::Ask(node(holder)));
            leaving.heard(7).expect("the same");
        }
        assert_eq!(leaving.next(), LeavingStep::Delete);
        let mut leaving = Leaving::new(&node("x"), &record).expect("others hold it");
        leaving.heard(7).expect("the first");
        assert_eq!(leaving.heard(8), Err(&7));
    }
}
