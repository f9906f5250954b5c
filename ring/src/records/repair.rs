//! State machine for one repair round: a node compares a shard with the other replicas and copies the samples
//! that it lacks.
//!
//! The code is pure, so that nodes (`cluster/src/shards/repair.rs`) and the simulator
//! (`replication/tests/sim/node/repair.rs`) share it. Samples are copied under the record with which the
//! round began, because samples that were deleted since then must not come back.

use crate::{NodeId, ShardRecord};

/// Progress of one repair round of a shard.
#[derive(Clone, Debug)]
pub struct RepairRound {
    /// The nodes that are still to be compared with, the next one last.
    remaining: Vec<NodeId>,
    is_same: bool,
}

/// The outcome of a comparison with one replica.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ComparisonOutcome {
    /// The replica holds the same samples.
    Same,
    /// The replica had other samples, which were copied.
    Copied,
    /// The comparison failed or was not finished. The other nodes may have the missing samples.
    Unknown,
}

impl RepairRound {
    /// Starts a round. Returns `None` if the node is not a replica of the shard or is the only one, or if a
    /// slot is moving.
    pub fn new(me: &NodeId, record: &ShardRecord) -> Option<Self> {
        let remaining: Vec<NodeId> = record.holders().rev().filter(|node| *node != me).cloned().collect();
        let is_compared = record.moving.is_none() && record.slots.contains(me) && !remaining.is_empty();
        is_compared.then_some(Self { remaining, is_same: true })
    }

    /// Returns the next node to compare with, or `None` if the round is over.
    pub fn next(&self) -> Option<&NodeId> {
        self.remaining.last()
    }

    /// Records the outcome for the node that [`Self::next`] returned.
    pub fn record_outcome(&mut self, outcome: ComparisonOutcome) {
        self.remaining.pop();
        self.is_same &= outcome == ComparisonOutcome::Same;
    }

    /// Returns whether the round is over and all replicas hold the same samples.
    pub fn is_same(&self) -> bool {
        self.is_same && self.remaining.is_empty()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Epoch;
    use crate::testing::node;

    #[test]
    fn all_other_replicas_are_compared_and_must_match() {
        let record = ShardRecord::stable(Epoch(3), ["a", "b", "c"].map(node).to_vec());
        assert!(RepairRound::new(&node("x"), &record).is_none());
        assert!(RepairRound::new(&node("a"), &record.begin(1, &node("d")).expect("begins")).is_none());
        assert!(RepairRound::new(&node("a"), &ShardRecord::stable(Epoch(3), vec![node("a")])).is_none());
        for (second, is_same) in [
            (ComparisonOutcome::Same, true),
            (ComparisonOutcome::Copied, false),
            (ComparisonOutcome::Unknown, false),
        ] {
            let mut comparing = RepairRound::new(&node("b"), &record).expect("there are others");
            assert_eq!(comparing.next(), Some(&node("a")));
            comparing.record_outcome(ComparisonOutcome::Same);
            assert!(!comparing.is_same(), "c is still to be asked");
            assert_eq!(comparing.next(), Some(&node("c")));
            comparing.record_outcome(second);
            assert_eq!((comparing.next(), comparing.is_same()), (None, is_same));
        }
    }
}
