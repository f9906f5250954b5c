//! Plans moves: compares the current placement with the one that the member list requires.
//!
//! Pure. A slot stays in its zone when its new node can be found there. After a change of the replication factor, the plan
//! is for the slots that the shard [gets](ShardRecord::resized): first for more replicas, last for fewer.

use std::collections::BTreeMap;

use saturn_model::ShardId;
use serde::Serialize;

use crate::{NodeId, Placement, PlacementError, ShardRecord, Zone};

/// A planned move of one slot.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct PlannedMove {
    /// The shard.
    #[serde(serialize_with = "as_number")]
    pub shard: ShardId,
    /// The slot's index in the shard.
    pub slot: u8,
    /// The current owner.
    pub from: NodeId,
    /// The new owner.
    pub to: NodeId,
}

fn as_number<S: serde::Serializer>(shard: &ShardId, serializer: S) -> Result<S::Ok, S::Error> {
    serializer.serialize_u16(shard.0)
}

impl Placement {
    /// Computes the placement that the member list requires.
    ///
    /// # Errors
    ///
    /// If fewer nodes can hold shards than there are replicas.
    pub fn desired(&self) -> Result<Self, PlacementError> {
        Self::form_generations(self.cluster, &self.members, &self.shard_counts(), self.replication_factor)
    }

    /// The moves that lead to the desired placement, by shard. Moves in progress count as done. Empty if the
    /// placement is as desired.
    ///
    /// # Errors
    /// As [`Placement::desired`].
    pub fn plan(&self) -> Result<Vec<PlannedMove>, PlacementError> {
        Ok(self.plan_towards(&self.desired()?))
    }

    /// Like [`Placement::plan`], for a caller that already has the desired placement. [`Placement::desired`]
    /// is expensive.
    pub fn plan_towards(&self, desired: &Self) -> Vec<PlannedMove> {
        let zones: BTreeMap<&NodeId, &Zone> =
            self.members.iter().map(|member| (&member.id, &member.zone)).collect();
        let records = self.shards.iter().zip(&desired.shards);
        let moves = (0_u16..).map(ShardId).zip(records);
        moves.flat_map(|(shard, (now, then))| plan_shard(shard, now, then, &zones)).collect()
    }
}

fn plan_shard(
    shard: ShardId,
    now: &ShardRecord,
    desired: &ShardRecord,
    zones: &BTreeMap<&NodeId, &Zone>,
) -> Vec<PlannedMove> {
    let replication_factor = u8::try_from(desired.slots.len()).unwrap_or(u8::MAX);
    let mut after = ShardRecord::stable(now.epoch, now.slots.clone());
    if let Some(moving) = &now.moving {
        after.slots[usize::from(moving.slot)].clone_from(&moving.to);
    }
    if let Some(slots) = after.resized(replication_factor) {
        after.slots = slots;
    }
    let mut arriving: Vec<&NodeId> = desired.slots.iter().cycle().take(after.slots.len()).collect();
    let mut leaving: Vec<(u8, NodeId)> = Vec::new();
    for (slot, node) in (0_u8..).zip(&after.slots) {
        match arriving.iter().position(|wanted| *wanted == node) {
            Some(at) => _ = arriving.remove(at),
            None => leaving.push((slot, node.clone())),
        }
    }
    let mut moves = Vec::new();
    for same_zone in [true, false] {
        leaving.retain(|(slot, from)| {
            let fits = |to: &&NodeId| !same_zone || zones.get(from) == zones.get(*to);
            // With fewer replicas, the shard may get fewer slots before all of them have moved.
            let is_done = after.resized(replication_factor).is_some();
            let Some(at) = arriving.iter().position(fits).filter(|_| !is_done) else { return true };
            let to = arriving.remove(at).clone();
            after.slots[usize::from(*slot)].clone_from(&to);
            moves.push(PlannedMove { shard, slot: *slot, from: from.clone(), to });
            false
        });
    }
    moves
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;
    use crate::MemberStatus;
    use crate::testing::{member, placement};

    /// Resizes every shard that can be resized to the replication factor.
    fn resize(placement: &mut Placement) {
        for record in &mut placement.shards {
            if let Some(slots) = record.resized(placement.replication_factor) {
                *record = record.resize(&slots).expect("the same quorums");
            }
        }
    }

    /// Carries the plan out; panics if it breaks a rule on the way.
    fn carry_out(placement: &mut Placement) -> usize {
        let plan = placement.plan().expect("enough nodes");
        resize(placement);
        for step in &plan {
            let record = &mut placement.shards[usize::from(step.shard.0)];
            assert_eq!(record.slots[usize::from(step.slot)], step.from);
            let begun = record.begin(step.slot, &step.to).expect("begins");
            let all: BTreeSet<NodeId> = begun.slots.iter().cloned().collect();
            let done = begun.activate(&all, &all).and_then(|active| active.finish(&all));
            *record = done.expect("finishes");
            placement.validate().expect("stays valid");
        }
        resize(placement);
        assert_eq!(placement.plan().expect("enough nodes"), []);
        plan.len()
    }

    #[test]
    fn balanced_placement_needs_no_moves() {
        assert_eq!(placement(&["a", "b", "c"], 3).plan().expect("enough nodes"), []);
    }

    #[test]
    fn a_joining_node_gets_its_share_from_its_zone() {
        let mut placement = placement(&["a", "b", "c"], 3);
        placement.members.push(member("a9", "a"));
        let plan = placement.plan().expect("enough nodes");
        assert!(
            plan.iter().all(|step| step.from.as_str().starts_with('a') && step.to.as_str().starts_with('a'))
        );
        // Its share is 24; the bound on loads moves a few more.
        let moved = carry_out(&mut placement);
        assert!((24..=34).contains(&moved), "{moved} of 96 moved");
        assert_eq!(placement.slots_of(&member("a9", "a").id), 24);
    }

    #[test]
    fn shards_follow_another_replication_factor() {
        let mut placement = placement(&["a", "b", "c", "d", "e"], 1);
        let shards = placement.shards.len();
        for factor in [1, 3, 5, 3, 1, 5] {
            placement.replication_factor = factor;
            let moved = carry_out(&mut placement);
            assert!(moved <= 4 * shards, "{moved} moves to {factor} replicas of {shards} shards");
            for record in &placement.shards {
                assert_eq!((record.slots.len(), record.holders().count()), (factor.into(), factor.into()));
            }
        }
    }

    #[test]
    fn a_drained_node_holds_nothing_in_the_end() {
        let mut placement = placement(&["a", "b", "c"], 2);
        placement.members[0].standing = MemberStatus::Draining;
        assert_eq!(carry_out(&mut placement), 48);
        assert_eq!(placement.slots_of(&placement.members[0].id), 0);
    }

    #[test]
    fn draining_zone_hands_its_slots_to_other_zones() {
        let mut placement = placement(&["a", "b", "c"], 2);
        placement.members[0].standing = MemberStatus::Draining;
        placement.members[1].standing = MemberStatus::Draining;
        carry_out(&mut placement);
        let (drained, others) = placement.members.split_at(2);
        assert!(
            drained
                .iter()
                .all(|member| member.zone == drained[0].zone && placement.slots_of(&member.id) == 0)
        );
        let slots: usize = others.iter().map(|member| placement.slots_of(&member.id)).sum();
        assert_eq!(slots, 3 * placement.shards.len());
    }

    #[test]
    fn a_replaced_node_that_holds_shards_again_gets_its_share_beside_the_new_one() {
        let mut placement = placement(&["a", "b", "c"], 1);
        placement.members.push(member("a9", "a"));
        placement.members[0].standing = MemberStatus::Draining;
        placement.members[3].replaces = Some(placement.members[0].id.clone());
        assert_eq!(carry_out(&mut placement), 96);
        placement.members[0].standing = MemberStatus::Active;
        assert_eq!(carry_out(&mut placement), 48);
        assert_eq!(placement.slots_of(&placement.members[0].id), 48);
    }

    #[test]
    fn a_move_under_way_is_not_planned_again() {
        let mut placement = placement(&["a", "b", "c"], 2);
        placement.members[0].standing = MemberStatus::Draining;
        let plan = placement.plan().expect("enough nodes");
        let first = &plan[0];
        let record = &mut placement.shards[usize::from(first.shard.0)];
        *record = record.begin(first.slot, &first.to).expect("begins");
        assert_eq!(placement.plan().expect("enough nodes"), plan[1..]);
    }

    #[test]
    fn too_few_nodes_are_an_error() {
        let mut placement = placement(&["a", "b", "c"], 1);
        placement.members[0].standing = MemberStatus::Draining;
        assert!(matches!(
            placement.plan(),
            Err(PlacementError::TooFewNodes { nodes: 2, replication_factor: 3 })
        ));
    }
}
