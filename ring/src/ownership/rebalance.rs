//! Rebalancing decisions for the leader of the member list: which moves to begin within the concurrency
//! limits, and how to resolve moves whose target does not come back.
//!
//! The functions are pure. Only a change of the member list causes moves; a member that is down does not.

use std::collections::{BTreeMap, BTreeSet};

use saturn_model::ShardId;

use crate::{MoveStep, NodeId, Placement, PlannedMove};

/// Maximum number of concurrent moves in the cluster.
const MOVES_MAX: usize = 16;
/// Maximum number of concurrent moves to one node.
const MOVES_TO_NODE_MAX: usize = 4;
/// Maximum number of shards that are resized at a time.
const RESIZED_MAX: usize = 16;

/// A change that the rebalancer proposes for a shard.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum RebalanceAction {
    /// Move this slot to this node.
    Begin {
        /// The slot's index in the shard.
        slot: u8,
        /// The new owner.
        to: NodeId,
    },
    /// Abort the move.
    Abort,
    /// Finish a move whose target is gone but has begun to serve reads. The shard's other nodes must be
    /// fenced first.
    Finish,
    /// Replace the shard's slots with these.
    Resize(Vec<NodeId>),
}

impl Placement {
    /// Returns the next batch of shards that can be resized to the replication factor.
    pub fn shards_to_resize(&self) -> Vec<(ShardId, RebalanceAction)> {
        let records = (0..).map(ShardId).zip(&self.shards).filter(|(_, record)| record.moving.is_none());
        let resized = records.filter_map(|(shard, record)| {
            Some((shard, RebalanceAction::Resize(record.resized(self.replication_factor)?)))
        });
        resized.take(RESIZED_MAX).collect()
    }

    /// The next moves of a plan of [`Placement::plan_towards`], within the budget, by shard. Moves away from dead
    /// nodes come first, and there are none to a dead node.
    pub fn moves_to_begin(
        &self,
        plan: &[PlannedMove],
        is_alive: impl Fn(&NodeId) -> bool,
    ) -> Vec<(ShardId, RebalanceAction)> {
        let mut incoming: BTreeMap<&NodeId, usize> = BTreeMap::new();
        for moving in self.shards.iter().filter_map(|record| record.moving.as_ref()) {
            *incoming.entry(&moving.to).or_default() += 1;
        }
        let mut under_way: usize = incoming.values().sum();
        let mut chosen: BTreeSet<ShardId> = BTreeSet::new();
        let mut begun = Vec::new();
        let (urgent, rest): (Vec<_>, Vec<_>) = plan.iter().partition(|planned| !is_alive(&planned.from));
        for planned in urgent.into_iter().chain(rest) {
            if under_way >= MOVES_MAX {
                break;
            }
            let record = &self.shards[usize::from(planned.shard.0)];
            let is_busy = record.moving.is_some() || record.resized(self.replication_factor).is_some();
            let to_node = incoming.entry(&planned.to).or_default();
            if is_busy || *to_node >= MOVES_TO_NODE_MAX || !is_alive(&planned.to) {
                continue;
            }
            if chosen.insert(planned.shard) {
                *to_node += 1;
                under_way += 1;
                let next = RebalanceAction::Begin { slot: planned.slot, to: planned.to.clone() };
                begun.push((planned.shard, next));
            }
        }
        begun
    }

    /// Returns the actions for moves in progress whose target is gone or is no longer in the desired
    /// placement.
    ///
    /// `desired` is the result of [`Placement::desired`].
    pub fn resolve_stuck_moves(
        &self,
        desired: &Self,
        is_gone: impl Fn(&NodeId) -> bool,
    ) -> Vec<(ShardId, RebalanceAction)> {
        let records = (0..).map(ShardId).zip(self.shards.iter().zip(&desired.shards));
        let unstuck = records.filter_map(|(shard, (record, wanted))| {
            let moving = record.moving.as_ref()?;
            let is_gone = is_gone(&moving.to);
            match moving.step {
                MoveStep::Begun if is_gone || !wanted.slots.contains(&moving.to) => {
                    Some((shard, RebalanceAction::Abort))
                }
                MoveStep::Activated if is_gone => Some((shard, RebalanceAction::Finish)),
                MoveStep::Begun | MoveStep::Activated => None,
            }
        });
        unstuck.collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::{member, placement};

    fn begin_all(placement: &mut Placement, steps: Vec<(ShardId, RebalanceAction)>) {
        for (shard, step) in steps {
            let RebalanceAction::Begin { slot, to } = step else { panic!("{step:?}") };
            let record = &mut placement.shards[usize::from(shard.0)];
            *record = record.begin(slot, &to).expect("begins");
        }
    }

    #[test]
    fn a_node_is_sent_four_shards_at_a_time() {
        let mut placement = placement(&["a", "b", "c"], 3);
        placement.members.push(member("a9", "a"));
        let plan = placement.plan().expect("enough nodes");
        let target = member("a9", "a").id;
        let sent = |steps: &[(ShardId, RebalanceAction)]| {
            let to_target =
                |step: &RebalanceAction| matches!(step, RebalanceAction::Begin { to, .. } if *to == target);
            steps.iter().filter(|(_, step)| to_target(step)).count()
        };
        let begun = placement.moves_to_begin(&plan, |_| true);
        assert_eq!(sent(&begun), MOVES_TO_NODE_MAX);
        begin_all(&mut placement, begun);
        let plan = placement.plan().expect("enough nodes");
        assert_eq!(sent(&placement.moves_to_begin(&plan, |_| true)), 0);
    }

    #[test]
    fn the_cluster_moves_sixteen_shards_at_a_time_and_each_shard_once() {
        let mut placement = placement(&["a", "b", "c"], 3);
        for zone in ["a", "b", "c"] {
            (6..9).for_each(|i| placement.members.push(member(&format!("{zone}{i}"), zone)));
        }
        let plan = placement.plan().expect("enough nodes");
        let begun = placement.moves_to_begin(&plan, |_| true);
        assert_eq!(begun.len(), MOVES_MAX);
        let shards: BTreeSet<ShardId> = begun.iter().map(|(shard, _)| *shard).collect();
        assert_eq!(shards.len(), MOVES_MAX);
    }

    #[test]
    fn no_moves_to_down_nodes_and_moves_from_them_go_first() {
        let mut placement = placement(&["a", "b", "c"], 3);
        placement.members.push(member("a9", "a"));
        let plan = placement.plan().expect("enough nodes");
        let down = member("a2", "a").id;
        let begun = placement.moves_to_begin(&plan, |node| *node != down);
        let moves: Vec<&PlannedMove> = begun
            .iter()
            .map(|(shard, _)| plan.iter().find(|planned| planned.shard == *shard).expect("of the plan"))
            .collect();
        let to_target = moves.iter().filter(|planned| planned.to.as_str() == "a9");
        assert!(
            to_target.clone().count() == MOVES_TO_NODE_MAX
                && to_target.clone().all(|planned| planned.from == down)
        );
        assert!(moves.iter().all(|planned| planned.to != down));
        assert!(plan.iter().any(|planned| planned.to == down), "the plan tests nothing");
    }

    /// Returns a placement with two shards moving to a new node: one move is begun, the other activated.
    fn begun_and_activated() -> (Placement, ShardId, ShardId) {
        let mut placement = placement(&["a", "b", "c"], 3);
        placement.members.push(member("a9", "a"));
        let plan = placement.plan().expect("enough nodes");
        let begun = placement.moves_to_begin(&plan, |node| node.as_str() != "a2");
        let to_target = |(_, step): &&(ShardId, RebalanceAction)| matches!(step, RebalanceAction::Begin { to, .. } if to.as_str() == "a9");
        let shards: Vec<ShardId> = begun.iter().filter(to_target).map(|(shard, _)| *shard).collect();
        begin_all(&mut placement, begun);
        let record = &mut placement.shards[usize::from(shards[1].0)];
        let all: BTreeSet<NodeId> = record.slots.iter().cloned().collect();
        *record = record.activate(&all, &all).expect("activates");
        (placement, shards[0], shards[1])
    }

    fn unstuck(placement: &Placement, gone: &str) -> BTreeMap<ShardId, RebalanceAction> {
        let desired = placement.desired().expect("enough nodes");
        placement.resolve_stuck_moves(&desired, |node| node.as_str() == gone).into_iter().collect()
    }

    #[test]
    fn move_to_lost_node_is_aborted_if_begun_and_finished_if_activated() {
        let (placement, begun, activated) = begun_and_activated();
        assert_eq!(unstuck(&placement, "nobody"), BTreeMap::new());
        let unstuck = unstuck(&placement, "a9");
        assert_eq!(unstuck[&begun], RebalanceAction::Abort);
        assert_eq!(unstuck[&activated], RebalanceAction::Finish);
    }

    #[test]
    fn move_to_unwanted_node_is_aborted_unless_activated() {
        let (mut placement, begun, activated) = begun_and_activated();
        placement.members.retain(|known| known.id.as_str() != "a9");
        let unstuck = unstuck(&placement, "nobody");
        assert_eq!(unstuck[&begun], RebalanceAction::Abort);
        assert_eq!(unstuck.get(&activated), None);
    }
}
