//! The write quorum tracker: counts acknowledgements until every shard of a write has its quorum, or one can
//! no longer reach it.
//!
//! The tracker is pure, so that `write` and the simulator (`tests/sim/`) share it. A shard's quorum is the
//! quorum of each of its series: all series of a batch go to the same replicas, and a replica counts only if
//! it has stored all of them. A slot that is moving counts only if both nodes have stored the batch.
//! Responses count within one epoch: if a shard is restarted under a newer record, earlier responses are
//! dropped.

use std::collections::BTreeMap;

use saturn_ring::{Epoch, NodeId, ShardRecord};

use crate::RejectedNewSeries;

/// Tracks the acknowledgements for the shards of one write, by their index in the request.
#[derive(Debug)]
pub struct QuorumTracker {
    shards: Vec<ShardProgress>,
}

#[derive(Debug)]
struct ShardProgress {
    epoch: Epoch,
    quorum: usize,
    /// Each node that is written to, with its slot.
    nodes: Vec<(NodeId, usize, NodeState)>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
enum NodeState {
    Waiting,
    Stored,
    /// The replica has permanently rejected some new series of the batch, and stored all others.
    Rejected(Vec<RejectedNewSeries>),
    Failed(String),
}

/// The quorum state of a write.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum QuorumState {
    /// More responses are needed.
    Pending,
    /// Every shard has its quorum.
    Acked,
    /// Some shard cannot reach its quorum any more.
    Impossible,
}

impl ShardProgress {
    fn new(record: &ShardRecord) -> Self {
        let slots = record.slot_members().enumerate();
        let nodes =
            slots.flat_map(|(slot, nodes)| nodes.map(move |node| (node.clone(), slot, NodeState::Waiting)));
        Self { epoch: record.epoch, quorum: record.quorum(), nodes: nodes.collect() }
    }

    /// The largest rejection of each tenant whose series no quorum has stored completely.
    fn rejected_series(&self) -> impl Iterator<Item = &RejectedNewSeries> {
        let mut largest = BTreeMap::new();
        for (_, _, state) in &self.nodes {
            let NodeState::Rejected(all) = state else { continue };
            for rejected in all {
                let known = largest.entry(&rejected.tenant).or_insert(rejected);
                if known.series < rejected.series {
                    *known = rejected;
                }
            }
        }

        largest.into_values().filter(|rejected| {
            let has_stored = |state: &NodeState| match state {
                NodeState::Rejected(all) => all.iter().all(|other| other.tenant != rejected.tenant),
                state => *state == NodeState::Stored,
            };
            let slots = self.nodes.chunk_by(|a, b| a.1 == b.1);
            slots.filter(|slot| slot.iter().all(|(_, _, state)| has_stored(state))).count() < self.quorum
        })
    }

    /// A slot has stored when all of its nodes have, and has failed when one of them has.
    fn state(&self) -> QuorumState {
        let slots = self.nodes.chunk_by(|a, b| a.1 == b.1);
        let (mut stored, mut open) = (0, 0);
        for slot in slots {
            if slot.iter().all(|(_, _, state)| matches!(state, NodeState::Stored | NodeState::Rejected(_))) {
                stored += 1;
            } else if !slot.iter().any(|(_, _, state)| matches!(state, NodeState::Failed(_))) {
                open += 1;
            }
        }
        if stored >= self.quorum {
            QuorumState::Acked
        } else if stored + open < self.quorum {
            QuorumState::Impossible
        } else {
            QuorumState::Pending
        }
    }
}

impl QuorumTracker {
    /// Creates a tracker for shards with these records.
    pub fn new<'a>(records: impl IntoIterator<Item = &'a ShardRecord>) -> Self {
        Self { shards: records.into_iter().map(ShardProgress::new).collect() }
    }

    /// Returns the epoch that responses for this shard must have.
    pub fn epoch(&self, index: usize) -> Epoch {
        self.shards[index].epoch
    }

    /// Records that `node` has stored the shard's whole batch.
    pub fn stored(&mut self, index: usize, node: &NodeId) {
        self.set(index, node, NodeState::Stored);
    }

    /// Records that `node` has stored the shard's batch, except for any new series that exceed a limit.
    pub fn rejected(&mut self, index: usize, node: &NodeId, series: Vec<RejectedNewSeries>) {
        self.set(
            index,
            node,
            if series.is_empty() { NodeState::Stored } else { NodeState::Rejected(series) },
        );
    }

    /// Returns whether a node that matches `predicate` has not responded yet.
    pub fn waits_for(&self, predicate: impl Fn(&NodeId) -> bool) -> bool {
        let mut nodes = self.shards.iter().flat_map(|shard| &shard.nodes);
        nodes.any(|(node, _, state)| *state == NodeState::Waiting && predicate(node))
    }

    /// Returns the series that have no quorum because replicas rejected them, by tenant and limit.
    pub fn rejected_series(&self) -> Vec<RejectedNewSeries> {
        let mut all: Vec<RejectedNewSeries> = Vec::new();
        for most in self.shards.iter().flat_map(ShardProgress::rejected_series) {
            match all.iter_mut().find(|known| known.tenant == most.tenant && known.limit == most.limit) {
                Some(known) => {
                    known.series += most.series;
                    known.samples += most.samples;
                }
                None => all.push(most.clone()),
            }
        }
        all
    }

    /// Records that `node` will not store the shard's batch, or that its response is lost.
    pub fn failed(&mut self, index: usize, node: &NodeId, reason: String) {
        self.set(index, node, NodeState::Failed(reason));
    }

    /// Starts a shard again under a newer record.
    pub fn restart(&mut self, index: usize, record: &ShardRecord) {
        self.shards[index] = ShardProgress::new(record);
    }

    fn set(&mut self, index: usize, node: &NodeId, state: NodeState) {
        let nodes = &mut self.shards[index].nodes;
        for (_, _, known) in nodes.iter_mut().filter(|(id, _, _)| id == node) {
            known.clone_from(&state);
        }
    }

    /// Returns the state of the whole write.
    pub fn state(&self) -> QuorumState {
        let mut all = QuorumState::Acked;
        for shard in &self.shards {
            match shard.state() {
                QuorumState::Impossible => return QuorumState::Impossible,
                QuorumState::Pending => all = QuorumState::Pending,
                QuorumState::Acked => {}
            }
        }
        all
    }

    /// Returns the shards without a quorum, by index, each with the errors of its replicas. `no_response`
    /// describes replicas that have not responded. Shards that can no longer reach a quorum come first, because
    /// error messages show only the first.
    pub fn missing(&self, no_response: &str) -> Vec<(usize, String)> {
        let in_state =
            |state| self.shards.iter().enumerate().filter(move |(_, shard)| shard.state() == state);
        let unacked = in_state(QuorumState::Impossible).chain(in_state(QuorumState::Pending));
        let describe = |shard: &ShardProgress| {
            let mut reasons = Vec::new();
            for (node, _, state) in &shard.nodes {
                match state {
                    NodeState::Stored | NodeState::Rejected(_) => {}
                    NodeState::Waiting => reasons.push(format!("{node}: {no_response}")),
                    NodeState::Failed(reason) => reasons.push(format!("{node}: {reason}")),
                }
            }
            reasons.sort();
            reasons.dedup();
            reasons.join("; ")
        };
        unacked.map(|(index, shard)| (index, describe(shard))).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn node(name: &str) -> NodeId {
        NodeId::new(name).expect("valid")
    }

    fn record(epoch: u64, nodes: &[&str]) -> ShardRecord {
        ShardRecord::stable(Epoch(epoch), nodes.iter().map(|name| node(name)).collect())
    }

    #[test]
    fn two_of_three_of_every_shard_ack() {
        let mut tracker = QuorumTracker::new(&[record(1, &["a", "b", "c"]), record(1, &["b", "c", "d"])]);
        tracker.stored(0, &node("a"));
        tracker.stored(0, &node("b"));
        tracker.stored(1, &node("b"));
        assert_eq!(tracker.state(), QuorumState::Pending);
        tracker.failed(1, &node("c"), "down".into());
        assert_eq!(tracker.state(), QuorumState::Pending);
        tracker.stored(1, &node("d"));
        assert_eq!(tracker.state(), QuorumState::Acked);
        assert!(tracker.missing("silent").is_empty());
    }

    #[test]
    fn node_counts_once_and_non_replicas_are_ignored() {
        let mut tracker = QuorumTracker::new(&[record(1, &["a", "b", "c"])]);
        tracker.stored(0, &node("a"));
        tracker.stored(0, &node("a"));
        tracker.stored(0, &node("z"));
        assert_eq!(tracker.state(), QuorumState::Pending);
    }

    #[test]
    fn two_failures_of_three_are_final() {
        let mut tracker = QuorumTracker::new(&[record(1, &["a", "b", "c"])]);
        tracker.failed(0, &node("a"), "down".into());
        assert_eq!(tracker.state(), QuorumState::Pending);
        tracker.failed(0, &node("c"), "full".into());
        assert_eq!(tracker.state(), QuorumState::Impossible);
        assert_eq!(tracker.missing("silent"), [(0, "a: down; b: silent; c: full".to_owned())]);
    }

    #[test]
    fn the_shard_that_failed_the_write_is_listed_first() {
        let mut tracker = QuorumTracker::new(&[record(1, &["a"]), record(1, &["b"])]);
        tracker.failed(1, &node("b"), "down".into());
        assert_eq!(tracker.missing("silent"), [(1, "b: down".to_owned()), (0, "a: silent".to_owned())]);
    }

    #[test]
    fn new_series_are_rejected_unless_a_quorum_accepts_them() {
        let rejected =
            |series| RejectedNewSeries { series, samples: 2 * series, ..RejectedNewSeries::default() };
        let mut tracker = QuorumTracker::new(&[record(1, &["a", "b", "c"])]);
        tracker.stored(0, &node("a"));
        tracker.rejected(0, &node("b"), vec![rejected(3)]);
        assert_eq!(tracker.state(), QuorumState::Acked);
        assert_eq!(tracker.rejected_series(), [rejected(3)]);
        tracker.stored(0, &node("c"));
        assert_eq!(tracker.rejected_series(), []);
    }

    #[test]
    fn each_tenant_of_a_shared_batch_has_its_own_quorum() {
        let rejected = |tenant| RejectedNewSeries {
            tenant: saturn_model::TenantId::new(tenant).ok(),
            series: 1,
            ..RejectedNewSeries::default()
        };
        let mut tracker = QuorumTracker::new(&[record(1, &["a", "b", "c"])]);

        tracker.rejected(0, &node("a"), vec![rejected("x")]);
        tracker.rejected(0, &node("b"), vec![rejected("y")]);
        assert_eq!(tracker.rejected_series(), [rejected("x"), rejected("y")]);

        tracker.rejected(0, &node("c"), vec![rejected("y")]);
        assert_eq!(tracker.rejected_series(), [rejected("y")]);
    }

    #[test]
    fn a_newer_record_starts_over() {
        let mut tracker = QuorumTracker::new(&[record(1, &["a", "b", "c"])]);
        tracker.stored(0, &node("a"));
        tracker.restart(0, &record(2, &["a", "b", "d"]));
        tracker.stored(0, &node("b"));
        assert_eq!((tracker.state(), tracker.epoch(0)), (QuorumState::Pending, Epoch(2)));
        tracker.stored(0, &node("d"));
        assert_eq!(tracker.state(), QuorumState::Acked);
    }

    #[test]
    fn a_moving_slot_counts_when_both_of_its_nodes_have_stored() {
        let begun = record(1, &["a", "b", "c"]).begin(2, &node("d")).expect("begins");
        let mut tracker = QuorumTracker::new([&begun]);
        tracker.stored(0, &node("c"));
        tracker.stored(0, &node("a"));
        assert_eq!(tracker.state(), QuorumState::Pending, "any two of four are not enough");
        tracker.stored(0, &node("d"));
        assert_eq!(tracker.state(), QuorumState::Acked);
        let mut tracker = QuorumTracker::new(&[begun]);
        tracker.failed(0, &node("d"), "down".into());
        tracker.failed(0, &node("c"), "down".into());
        assert_eq!(tracker.state(), QuorumState::Pending, "one slot failed, not two");
        tracker.failed(0, &node("b"), "down".into());
        assert_eq!(tracker.state(), QuorumState::Impossible);
    }

    #[test]
    fn a_node_counts_for_each_of_its_slots() {
        let mut tracker = QuorumTracker::new(&[record(1, &["a", "b", "a"])]);
        tracker.stored(0, &node("b"));
        assert_eq!(tracker.state(), QuorumState::Pending);
        assert_eq!(tracker.missing("silent"), [(0, "a: silent".to_owned())]);
        tracker.stored(0, &node("a"));
        assert_eq!(tracker.state(), QuorumState::Acked);
    }

    #[test]
    fn a_single_replica_is_its_own_quorum() {
        let mut tracker = QuorumTracker::new(&[record(1, &["a"])]);
        assert_eq!(tracker.state(), QuorumState::Pending);
        tracker.stored(0, &node("a"));
        assert_eq!(tracker.state(), QuorumState::Acked);
        assert_eq!(QuorumTracker::new(&[]).state(), QuorumState::Acked);
    }
}
