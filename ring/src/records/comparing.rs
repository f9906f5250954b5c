//! State machine for one repair round: a node compares a shard with the other replicas and copies the samples
//! that it lacks.
//!
//! The code is pure, so that nodes (`cluster/src/shards/repair.rs`) and the simulator
//! (`replication/tests/sim/node/repair.rs`) share it. Samples are copied under the record with which the
//! round began, because samples that were deleted since then must not come back.

use crate::{NodeId, ShardRecord};

/// Progress of one repair round of a shard.
#[derive(Clone, Debug)]
pub struct Comparing {
    /// The nodes that are still to be compared with, the next one last.
    left: Vec<NodeId>,
    is_same: bool,
}

/// The outcome of a comparison with one replica.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Compared {
    /// The replica holds the same samples.
    Same,
    /// The replica had other samples, which were copied.
    Taken,
    /// The comparison failed or was not finished. The other nodes may have the missing samples.
    Unknown,
}

impl Comparing {
    /// Starts a round. Returns `None` if the node is not a replica of the shard or is the only one, or if a
    /// slot is moving.
    pub fn new(me: &NodeId, record: &ShardRecord) -> Option<Self> {
        let left: Vec<NodeId> = record.holders().rev().filter(|node| *node != me).cloned().collect();
        let is_compared = record.moving.is_none() && record.slots.contains(me) && !left.is_empty();
        is_compared.then_some(Self { left, is_same: true })
    }

    /// Returns the next node to compare with, or `None` if the round is over.
    pub fn next(&self) -> Option<&NodeId> {
        self.left.last()
    }

    /// Records the outcome for the node that [`Self::next`] returned.
    pub fn heard(&mut self, compared: Compared) {
        self.left.pop();
        self.is_same &= compared == Compared::Same;
    }

    /// Returns whether the round is over and all replicas hold the same samples.
    pub fn is_same(&self) -> bool {
        self.is_same && self.left.is_empty()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Epoch;
    use crate::testing::node;

    #[test]
    fn all_others_are_asked_and_must_hold_the_same() {
        let record = ShardRecord::stable(Epoch(3), ["a", "b", "c"].map(node).to_vec());
        assert!(Comparing::new(&node("x"), &record).is_none());
        assert!(Comparing::new(&node("a"), &record.begin(1, &node("d")).expect("begins")).is_none());
        assert!(Comparing::new(&node("a"), &ShardRecord::stable(Epoch(3), vec![node("a")])).is_none());
        for (second, is_same) in
            [(Compared::Same, true), (Compared::Taken, false), (Compared::Unknown, false)]
        {
            let mut comparing = Comparing::new(&node("b"), &record).expect("there are others");
            assert_eq!(comparing.next(), Some(&node("a")));
            comparing.heard(Compared::Same);
            assert!(!comparing.is_same(), "c is still to be asked");
            assert_eq!(comparing.next(), Some(&node("c")));
            comparing.heard(second);
            assert_eq!((comparing.next(), comparing.is_same()), (None, is_same));
        }
    }
}
